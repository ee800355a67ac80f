//! What a Redis client may ask of a node: no command or script makes it panic, hang or take much memory, and its store works afterwards.
//!
//! The fuzzer's options `-timeout` and `-rss_limit_mb` set the limits.
#![no_main]

use std::net::SocketAddr;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use libfuzzer_sys::{Corpus, fuzz_target};
use swimring::server::redis::{RedisSettings, serve};
use swimring::{Name, Store, StoreLimits, Swimring, certs};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio_util::sync::CancellationToken;

use self::requests::{KEYS, Request};

mod lua;
mod requests;

/// So few that all of them can run into their time limit before the fuzzer's.
const REQUESTS_MAX: usize = 12;
/// Slower inputs are not mutated further. Otherwise scripts that run into their time limit take nearly all of the time.
const SLOW: Duration = Duration::from_millis(10);
const STORE: StoreLimits = StoreLimits { entries_max: 10_000, bytes_max: 32 << 20 };

/// One node for all inputs, because starting one takes far longer than an input.
static NODE: LazyLock<(Runtime, SocketAddr)> = LazyLock::new(|| {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("there is a runtime");
    let address = runtime.block_on(start()).expect("the node starts");
    (runtime, address)
});

async fn start() -> Result<SocketAddr, Box<dyn std::error::Error>> {
    let directory = std::env::temp_dir().join(format!("swimring-fuzz-{}", std::process::id()));
    certs::make_authority(&Name::new("fuzz")?, &directory.join("ca"))?;
    certs::issue(&directory.join("ca"), &Name::new("a")?, &[], 1, &directory.join("a"))?;
    let builder = Swimring::builder(directory.join("a")).listen("127.0.0.1:0".parse()?);
    let node = builder.store(Store::with_limits(STORE)).start().await?;
    node.ready().await?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    tokio::spawn(serve(listener, node, RedisSettings::default(), CancellationToken::new()));
    Ok(address)
}

/// Sends requests on a new connection, and reads until the node closes it. Returns the first bytes of the answers.
async fn talk(address: SocketAddr, requests: &[u8]) -> Vec<u8> {
    let mut connection = TcpStream::connect(address).await.expect("the node listens");
    let (mut reader, mut writer) = connection.split();
    let mut answers = Vec::new();
    let send = async {
        writer.write_all(requests).await?;
        writer.shutdown().await
    };
    let receive = async {
        (&mut reader).take(100).read_to_end(&mut answers).await?;
        tokio::io::copy(&mut reader, &mut tokio::io::sink()).await
    };
    // The node may close the connection early, for example after `QUIT`.
    _ = tokio::join!(send, receive);
    answers
}

/// Deletes the usual keys, and checks that the store works. `FLUSHALL` takes longer than most inputs, so it waits until the store is full.
async fn clear_and_check(address: SocketAddr) {
    let check = format!("DEL {KEYS}\r\nEVAL 'return redis.call(\"INCRBY\", KEYS[1], 4711)' 1 t\r\n");
    if talk(address, check.as_bytes()).await.ends_with(b":4711\r\n") {
        return;
    }
    let answers = talk(address, format!("FLUSHALL\r\n{check}").as_bytes()).await;
    assert_eq!(String::from_utf8_lossy(&answers), "+OK\r\n:0\r\n:4711\r\n");
}

fuzz_target!(|requests: Vec<Request<'_>>| -> Corpus {
    let (runtime, address) = &*NODE;
    let mut bytes = Vec::new();
    requests.iter().take(REQUESTS_MAX).for_each(|request| request.encode(&mut bytes));
    let began = Instant::now();
    runtime.block_on(talk(*address, &bytes));
    let took = began.elapsed();
    runtime.block_on(clear_and_check(*address));
    if took < SLOW { Corpus::Keep } else { Corpus::Reject }
});
