//! What a crash costs the clients of three nodes, and those of Redis with a replica and three Sentinels.
//!
//! `.ci/long sentinel` runs this test, and its log has the figures.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::harness::redis::{Answer, REDIS, RedisClient, RedisServer};
use crate::harness::{TIMEOUT, Testbed, eventually, wait_until};

/// Clients that write at the same time.
const WRITERS: usize = 16;
const CRASHES: usize = 5;

/// A client that gives up on a silent server after five seconds.
fn connect(address: &str) -> Option<RedisClient> {
    let stream = RedisClient::connect(address)?.into_stream();
    stream.set_read_timeout(Some(Duration::from_secs(5))).ok()?;
    Some(RedisClient::over(stream))
}

/// An acknowledged `SET key number`.
struct Acknowledged {
    at: Instant,
    key: String,
    number: u32,
}

/// What the clients have seen of one crash.
struct CrashCost {
    acknowledged: usize,
    /// How many of the acknowledged writes are gone.
    lost: usize,
    /// The longest time without an acknowledgement.
    gap: Duration,
}

impl CrashCost {
    fn print(&self, name: &str) {
        let Self { acknowledged, lost, gap } = self;
        println!(
            "{name}: {acknowledged} writes acknowledged, {lost} of them lost, {:.1} s without any",
            gap.as_secs_f64()
        );
    }
}

/// Writes through the server that `find` names, while `crash` kills one.
fn write_through(find: impl Fn() -> Option<String> + Sync, crash: impl FnOnce()) -> CrashCost {
    let written = Mutex::new(Vec::new());
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for writer in 0..WRITERS {
            let find = &find;
            let written = &written;
            let is_over = &is_over;
            scope.spawn(move || {
                let mut connection = None::<RedisClient>;
                for number in 0.. {
                    if is_over.load(Ordering::Relaxed) {
                        return;
                    }
                    let key = format!("{writer}:{number}");
                    let answer = connection.as_mut().and_then(|open| open.try_ask(&format!("SET {key} {number}")));
                    match answer.as_deref() {
                        Some("+OK") => written.lock().expect("no writer panics").push(Acknowledged {
                            at: Instant::now(),
                            key,
                            number,
                        }),
                        // It has moved or is gone.
                        _ => {
                            connection = find().and_then(|address| connect(&address));
                            std::thread::sleep(Duration::from_millis(10));
                        }
                    }
                }
            });
        }
        wait_until("many writes have succeeded", || written.lock().expect("no writer panics").len() > 5_000);
        let crashed = Instant::now();
        let before = written.lock().expect("no writer panics").len();
        crash();
        eventually("writes succeed again", TIMEOUT * 2, || {
            let is_later = |write: &&Acknowledged| write.at.duration_since(crashed) > Duration::from_millis(500);
            let written = written.lock().expect("no writer panics");
            (written.len() > before && written.iter().rev().take_while(is_later).count() > 1_000).then_some(())
        });
        is_over.store(true, Ordering::Relaxed);
    });
    let mut written = written.into_inner().expect("no writer panics");
    written.sort_by_key(|write| write.at);
    let gap = written.windows(2).map(|pair| pair[1].at - pair[0].at).max().unwrap_or_default();
    let mut connection = find().and_then(|address| connect(&address)).expect("a server is there");
    let is_lost = |Acknowledged { key, number, .. }: &&Acknowledged| {
        connection.call(&["GET", key]) != Answer::Text(number.to_string())
    };
    CrashCost { acknowledged: written.len(), lost: written.iter().filter(is_lost).count(), gap }
}

/// Redis with a replica, and three Sentinels that watch them as long as Swimring watches a silent member.
fn crash_of_redis() -> CrashCost {
    let testbed = Testbed::new();
    let start_redis = |options: &[&str]| RedisServer::start("redis-server", &testbed, options);
    let mut primary = start_redis(&["--repl-diskless-sync-delay", "0"]);
    let port = primary.address.port().to_string();
    let _replica = start_redis(&["--repl-diskless-sync-delay", "0", "--replicaof", "127.0.0.1", &port]);
    wait_until("the replica follows", || primary.client.ask(&["WAIT", "1", "100"]) == ":1");
    let timeouts = "sentinel down-after-milliseconds it 3000\nsentinel failover-timeout it 10000";
    let mut sentinels = ["a.conf", "b.conf", "c.conf"].map(|name| {
        let file = testbed.write(name, format!("sentinel monitor it 127.0.0.1 {port} 2\n{timeouts}\n"));
        start_redis(&[&file, "--sentinel"])
    });
    let knows_all = || sentinels[0].client.ask(&["SENTINEL", "ckquorum", "it"]).starts_with("+OK 3 usable");
    wait_until("the Sentinels know each other", knows_all);
    let find = || {
        let mut sentinel = connect(&sentinels[0].address.to_string())?;
        Some(sentinel.call(&["SENTINEL", "get-master-addr-by-name", "it"]).texts().join(":"))
    };
    write_through(find, || drop(primary))
}

fn crash_of_swimring() -> CrashCost {
    let testbed = Testbed::new();
    // The default preset. Other tests take `local`, which detects a crash sooner.
    let [_a, b, c] = testbed.cluster(&[REDIS, &["--preset", "lan"]].concat());
    write_through(|| b.redis.clone(), || c.signal(Signal::KILL))
}

#[test]
#[ignore = "needs redis-server"]
fn a_crash_loses_no_acknowledged_write() {
    let mut lost = 0;
    for _ in 0..CRASHES {
        let ours = crash_of_swimring();
        ours.print("Swimring");
        lost += ours.lost;
        crash_of_redis().print("Redis with Sentinel");
    }
    assert_eq!(lost, 0);
}
