//! Counts the hits of each key at its owner, and forwards requests over the program's own gRPC port.
//!
//! Start it in several shells. Each instance prints its address:
//!
//! ```sh
//! SWIMRING_DEV=1 cargo run
//! ```

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use counter::counter_client::CounterClient;
use counter::counter_server::{Counter, CounterServer};
use counter::{Count, Everything, Hit};
use swimring::cluster::{Peer, PeerChange};
use swimring::published::{PublishError, Published, Watch};
use swimring::{Builder, Swimring};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Channel, Server};
use tonic::{Request, Response, Status};

const ROLE: &str = "counter";
const HITS: Published<u64> = Published::new("hits");
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_AFTER: Duration = Duration::from_millis(10);

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let listen = std::env::args().nth(1).unwrap_or("127.0.0.1:0".into());
    let incoming = TcpIncoming::bind(listen.parse()?)?.with_nodelay(Some(true));
    let address = incoming.local_addr()?;
    let mut terminate = signal(SignalKind::terminate())?;

    let node = Builder::from_env()?.role(ROLE).tag("grpc", address.port().to_string()).not_ready().start().await?;
    let service = CounterServer::new(Instance::new(&node)?);
    let (stop, stopped) = oneshot::channel::<()>();
    let serving = Server::builder().serve_with_incoming_shutdown(service, incoming, async { _ = stopped.await });
    let server = tokio::spawn(serving);
    node.set_ready(true).await; // from now on, peers send requests to that port
    println!("{address}");

    tokio::select! {
        _ = terminate.recv() => {}
        interrupted = tokio::signal::ctrl_c() => interrupted?,
    }
    node.hand_over().await; // returns once no peer sends further requests
    drop(stop);
    server.await??; // finishes the requests in flight
    node.leave(Duration::from_secs(10)).await;
    Ok(())
}

struct Instance {
    node: Swimring,
    channels: Channels,
    counts: Mutex<Counts>,
    /// How many hits each instance has counted.
    totals: Watch<u64>,
}

/// A key starts at 0 when it moves. To keep its count, store that in a map of the node, or in a database.
#[derive(Default)]
struct Counts {
    of_keys: HashMap<String, u64>,
    total: u64,
}

impl Instance {
    fn new(node: &Swimring) -> Result<Self, PublishError> {
        let channels = Channels::default();
        tokio::spawn(channels.clone().close_unused(node.clone()));
        Ok(Self { node: node.clone(), channels, counts: Mutex::default(), totals: node.watch_published(HITS, "")? })
    }

    async fn owner_of(&self, key: &str) -> Peer {
        loop {
            match self.node.owners_of(ROLE, key.as_bytes(), 1).pop() {
                Some(owner) => return owner,
                None => sleep(RETRY_AFTER).await,
            }
        }
    }

    fn count_here(&self, key: String) -> Result<Response<Count>, Status> {
        let Counts { of_keys, total } = &mut *self.counts.lock().expect("no request panics");
        *total += 1;
        self.node.publish(HITS, "total", total).map_err(|problem| Status::internal(problem.to_string()))?;
        let hits = of_keys.entry(key).or_default();
        *hits += 1;
        Ok(self.respond(*hits))
    }

    fn respond(&self, hits: u64) -> Response<Count> {
        Response::new(Count { instance: self.node.name().to_string(), hits })
    }
}

#[tonic::async_trait]
impl Counter for Instance {
    async fn hit(&self, request: Request<Hit>) -> Result<Response<Count>, Status> {
        let Hit { key, is_forwarded } = request.into_inner();
        if is_forwarded {
            return self.count_here(key);
        }
        let owner = timeout(CALL_TIMEOUT, self.owner_of(&key)).await;
        let owner = owner.map_err(|_| Status::unavailable("no instance is ready"))?;
        if owner.is_local() {
            return self.count_here(key);
        }
        CounterClient::new(self.channels.to(&owner)?).hit(Hit { key, is_forwarded: true }).await
    }

    async fn total(&self, _: Request<Everything>) -> Result<Response<Count>, Status> {
        let entries = timeout(CALL_TIMEOUT, self.totals.entries()).await.ok().flatten();
        let entries = entries.ok_or_else(|| Status::unavailable("an instance has not sent its state"))?;
        Ok(self.respond(entries.iter().map(|(_peer, _key, hits)| hits).sum()))
    }
}

/// One channel to each peer that has got a request, by its URL.
#[derive(Clone, Default)]
struct Channels(Arc<Mutex<HashMap<String, Channel>>>);

impl Channels {
    fn to(&self, peer: &Peer) -> Result<Channel, Status> {
        let url = url_of(peer).ok_or_else(|| Status::internal("the owner has no valid tag `grpc`"))?;
        let mut channels = self.0.lock().expect("no request panics");
        if let Some(channel) = channels.get(&url) {
            return Ok(channel.clone());
        }
        let endpoint = Channel::from_shared(url.clone()).map_err(|problem| Status::internal(problem.to_string()))?;
        let channel = endpoint.timeout(CALL_TIMEOUT).connect_lazy();
        channels.insert(url, channel.clone());
        Ok(channel)
    }

    async fn close_unused(self, node: Swimring) {
        let mut peers = node.peers();
        while let Some(change) = peers.next().await {
            if let PeerChange::Removed(peer) = change
                && let Some(url) = url_of(&peer)
            {
                self.0.lock().expect("no request panics").remove(&url);
            }
        }
    }
}

fn url_of(peer: &Peer) -> Option<String> {
    let mut address = peer.address();
    address.set_port(peer.tag("grpc")?.parse().ok()?);
    Some(format!("http://{address}"))
}
