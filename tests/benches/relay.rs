//! The floor for one Redis client: a server that sends the messages of a node, and does nothing else.
//!
//! `node/benches/lone_requests.py --relay` runs three of them. A relay passes two of three commands to another relay,
//! their *owner*, over bare quinn. The owner passes a write on to a *holder*. No relay parses a command, or stores a value.

use std::error::Error;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Parser;
use quinn::{AckFrequencyConfig, Endpoint, RecvStream, SendStream, TransportConfig};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Mutex;

mod tls;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const VALUE: [u8; 128] = [b'x'; 128];
/// Each command and each message arrives in one piece, because only one is in flight.
const MESSAGE_BYTES_MAX: usize = 1_024;
/// How long a relay waits for another one to start.
const START_TIMEOUT: Duration = Duration::from_secs(30);

type Outcome<T> = Result<T, Box<dyn Error + Send + Sync>>;

#[derive(Parser)]
struct Arguments {
    /// The position of this relay among the addresses.
    #[arg(long, requires = "addresses")]
    me: Option<u8>,
    /// The TCP port for clients.
    #[arg(long, default_value_t = 6379)]
    port: u16,
    /// The UDP addresses of all relays. They exchange their certificates through the working directory.
    addresses: Vec<SocketAddr>,
    /// Set by `cargo bench`.
    #[arg(long, hide = true)]
    bench: bool,
}

struct Relay {
    me: u8,
    /// A stream to each other relay, at its position.
    streams: Vec<Option<Mutex<(SendStream, RecvStream)>>>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Outcome<()> {
    let arguments = Arguments::parse();
    let Some(me) = arguments.me else {
        eprintln!("relay: skipped, because node/benches/lone_requests.py starts it");
        return Ok(());
    };
    let (mut config, certificate) = tls::server_config();
    config.transport_config(transport_config());
    let endpoint = Endpoint::server(config, arguments.addresses[usize::from(me)])?;
    std::fs::write(format!("{me}.new"), certificate)?;
    std::fs::rename(format!("{me}.new"), certificate_file(me))?;

    let (incoming, streams) =
        tokio::try_join!(accept(&endpoint, arguments.addresses.len() - 1), dial(&endpoint, me, &arguments.addresses))?;
    let relay = Arc::new(Relay { me, streams });
    for connection in incoming {
        let relay = Arc::clone(&relay);
        tokio::spawn(async move { relay.serve_peer(connection).await.expect("the peer stays connected") });
    }
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, arguments.port)).await?;
    loop {
        let (client, _) = listener.accept().await?;
        let relay = Arc::clone(&relay);
        tokio::spawn(async move { relay.serve_client(client).await.expect("the client gets its replies") });
    }
}

/// Acknowledgements are as rare as between nodes.
fn transport_config() -> Arc<TransportConfig> {
    let mut acknowledgements = AckFrequencyConfig::default();
    acknowledgements.ack_eliciting_threshold(10_u32.into()).max_ack_delay(Some(Duration::from_millis(5)));
    let mut config = TransportConfig::default();
    config.ack_frequency_config(Some(acknowledgements));
    Arc::new(config)
}

fn certificate_file(relay: u8) -> String {
    format!("{relay}.der")
}

async fn accept(endpoint: &Endpoint, peers: usize) -> Outcome<Vec<quinn::Connection>> {
    let mut connections = Vec::new();
    for _ in 0..peers {
        connections.push(endpoint.accept().await.ok_or("the endpoint has closed")?.await?);
    }
    Ok(connections)
}

async fn dial(
    endpoint: &Endpoint,
    me: u8,
    addresses: &[SocketAddr],
) -> Outcome<Vec<Option<Mutex<(SendStream, RecvStream)>>>> {
    let mut streams = Vec::new();
    for (peer, address) in (0..).zip(addresses) {
        if peer == me {
            streams.push(None);
            continue;
        }
        let deadline = Instant::now() + START_TIMEOUT;
        while !std::fs::exists(certificate_file(peer))? {
            if Instant::now() > deadline {
                return Err(format!("relay {peer} has not started within {START_TIMEOUT:?}").into());
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let mut config = tls::client_config(std::fs::read(certificate_file(peer))?.into());
        config.transport_config(transport_config());
        let connection = endpoint.connect_with(config, *address, tls::SERVER_NAME)?.await?;
        streams.push(Some(Mutex::new(connection.open_bi().await?)));
    }
    Ok(streams)
}

impl Relay {
    async fn serve_client(&self, mut client: TcpStream) -> Outcome<()> {
        client.set_nodelay(true)?;
        // A message is the position of the holder, and then the command.
        let mut message = [0; MESSAGE_BYTES_MAX];
        let relays = self.streams.len();
        for number in 0.. {
            let length = client.read(&mut message[1..]).await?;
            let owner = number % relays;
            let other = (owner + 1 + number / relays % (relays - 1)) % relays;
            let holder = match &message[1..=length] {
                command if command.starts_with(b"*3\r\n$3\r\nSET") => other,
                command if command.starts_with(b"*2\r\n$3\r\nGET") => owner,
                // The end of the stream, or a question about settings, without which redis-benchmark continues.
                _ => break,
            };
            message[0] = u8::try_from(holder)?;
            let message = &message[..=length];
            let reply =
                if owner == usize::from(self.me) { self.run(message).await? } else { self.ask(owner, message).await? };
            client.write_all(&reply).await?;
        }
        Ok(())
    }

    async fn serve_peer(&self, connection: quinn::Connection) -> Outcome<()> {
        let (mut send, mut recv) = connection.accept_bi().await?;
        while let Some(message) = recv.read_chunk(MESSAGE_BYTES_MAX, true).await? {
            send.write_chunk(self.run(&message.bytes).await?).await?;
        }
        Ok(())
    }

    async fn run(&self, message: &[u8]) -> Outcome<bytes::Bytes> {
        let holder = message[0];
        if holder != self.me {
            return self.ask(holder.into(), message).await;
        }
        let is_write = message[1..].starts_with(b"*3");
        Ok(if is_write { "+OK\r\n".into() } else { [b"$128\r\n", &VALUE[..], b"\r\n"].concat().into() })
    }

    async fn ask(&self, peer: usize, message: &[u8]) -> Outcome<bytes::Bytes> {
        let (send, recv) = &mut *self.streams[peer].as_ref().ok_or("a relay asks itself")?.lock().await;
        send.write_all(message).await?;
        Ok(recv.read_chunk(MESSAGE_BYTES_MAX, true).await?.ok_or("the stream has ended")?.bytes)
    }
}
