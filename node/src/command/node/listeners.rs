//! The node's TCP and Unix listeners: HTTP, metrics, the Redis port, the front door and the admin endpoint. The library owns the
//! sockets for gossip and calls.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use axum::Router;
use axum::http::{HeaderValue, header};
use axum::middleware::map_response;
use axum::response::Response;
use axum::serve::ListenerExt;
use swimring::Swimring;
use swimring::front::{Door, FrontListener};
use swimring::server::admin::{Admin, AdminAddress, AdminListener, ChangeLog, Render, metrics_router};
use swimring::server::kv::Store;
use swimring::server::overview::Overviews;
use swimring::server::readiness::{self, Departure};
use swimring::server::redis::{self, RedisListener};
use swimring::server::web::{self, WebLimits};
use swimring::server::{ServerCertificate, client_tcp, dashboard, http, local_host};
use swimring_redis::clients::Passwords;
use swimring_runtime::options::table::{LogFormat, NodeOptions};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::args::NodeArgs;
use super::passed_listeners::{Assigned, Service};
use super::passwords;

/// Opened before the node starts. Otherwise a node that cannot listen would join, own keys, and have to leave at
/// once. The service manager may pass several for one service, such as one for IPv4 and one for IPv6.
pub(super) struct Listeners {
    http: Vec<TcpListener>,
    metrics: Vec<TcpListener>,
    redis: Vec<TcpListener>,
    redis_tls: Vec<TcpListener>,
    front: Vec<TcpListener>,
    front_tls: Vec<TcpListener>,
    /// From `--tls-cert` and `--tls-key`.
    certificate: Option<ServerCertificate>,
    /// `None`: Redis clients need not log in.
    passwords: Option<Passwords>,
    /// `None` if `--admin` was not given.
    admin: Option<AdminListener>,
}

/// The parts of a node that its servers use, and that a shutdown has to stop.
pub(super) struct RunningNode {
    pub(super) node: Swimring,
    pub(super) store: Store,
    pub(super) departure: Departure,
    pub(super) servers: ClientServers,
}

/// The services that listen on TCP.
pub(super) fn services(args: &NodeArgs) -> [Service; 6] {
    [
        Service { name: "http", address: args.options.http },
        Service { name: "metrics", address: args.options.metrics },
        Service { name: "redis", address: args.options.redis },
        Service { name: "redis-tls", address: args.options.redis_tls },
        Service { name: "front", address: args.options.front },
        Service { name: "front-tls", address: args.options.front_tls },
    ]
}

/// The services with the addresses at which they will listen. A listener that was `passed` replaces its option.
pub(super) fn services_with(args: &NodeArgs, passed: &[Assigned]) -> Vec<Service> {
    let mut all = services(args).to_vec();
    all.retain(|service| passed.iter().all(|assigned| assigned.service != service.name));
    all.extend(passed.iter().map(|assigned| Service { name: assigned.service, address: Some(assigned.address) }));
    all
}

pub(super) fn certificate(options: &NodeOptions) -> anyhow::Result<Option<ServerCertificate>> {
    match (&options.tls_cert, &options.tls_key) {
        (Some(chain), Some(key)) => Ok(Some(ServerCertificate::watch(chain, key)?)),
        _ => Ok(None),
    }
}

/// Takes the listeners that the service manager has passed for a service. If there are none, opens the address of its option.
async fn open_service(service: Service, passed: &mut Vec<Assigned>) -> anyhow::Result<Vec<TcpListener>> {
    let name = service.name;
    let mut listeners = Vec::new();
    for assigned in passed.extract_if(.., |assigned| assigned.service == name) {
        listeners.push(TcpListener::from_std(assigned.listener).context(name)?);
    }
    if listeners.is_empty()
        && let Some(address) = service.address
    {
        listeners.push(bind(address).await.with_context(|| format!("--{name}: cannot listen on {address} (TCP)"))?);
    }
    Ok(listeners)
}

impl Listeners {
    /// Opens the listeners that the service manager has not `passed`.
    pub(super) async fn open(args: &NodeArgs, mut passed: Vec<Assigned>) -> anyhow::Result<Self> {
        let [http, metrics, redis, redis_tls, front, front_tls] = services(args);
        let http = open_service(http, &mut passed).await?;
        let metrics = open_service(metrics, &mut passed).await?;
        let redis = open_service(redis, &mut passed).await?;
        let redis_tls = open_service(redis_tls, &mut passed).await?;
        let front = open_service(front, &mut passed).await?;
        let front_tls = open_service(front_tls, &mut passed).await?;
        let certificate = certificate(&args.options)?;
        let passwords = passwords::watch(&args.options)?;
        let admin = match &args.admin {
            Some(address) => Some(listen_admin(address).await?),
            None => None,
        };
        Ok(Self { http, metrics, redis, redis_tls, front, front_tls, certificate, passwords, admin })
    }

    /// The address of the key-value service, if other machines can connect.
    pub(super) fn reachable_http(&self) -> Option<SocketAddr> {
        let mut addresses = self.http.iter().filter_map(|listener| listener.local_addr().ok());
        addresses.find(|address| !address.ip().is_loopback())
    }

    pub(super) fn has_front(&self) -> bool {
        !self.front.is_empty() || !self.front_tls.is_empty()
    }

    fn take_front(&mut self) -> Vec<FrontListener> {
        let mut listeners: Vec<_> = self.front.drain(..).map(FrontListener::plain).collect();
        if let Some(certificate) = &self.certificate {
            listeners.extend(self.front_tls.drain(..).map(|socket| FrontListener::tls(socket, certificate)));
        }
        listeners
    }

    fn take_redis(&mut self) -> Vec<RedisListener> {
        let mut listeners: Vec<_> = self.redis.drain(..).map(RedisListener::plain).collect();
        if let Some(certificate) = &self.certificate {
            listeners.extend(self.redis_tls.drain(..).map(|socket| RedisListener::tls(socket, certificate)));
        }
        listeners
    }

    fn addresses(&self) -> std::io::Result<Addresses> {
        let of = |listeners: &[TcpListener]| -> std::io::Result<Vec<SocketAddr>> {
            listeners.iter().map(TcpListener::local_addr).collect()
        };
        Ok(Addresses {
            http: of(&self.http)?,
            metrics: of(&self.metrics)?,
            redis: of(&self.redis)?,
            redis_tls: of(&self.redis_tls)?,
            front: of(&self.front)?,
            front_tls: of(&self.front_tls)?,
        })
    }

    /// Starts a server on each listener, and prints all addresses.
    pub(super) async fn serve(
        mut self,
        args: &NodeArgs,
        running: &RunningNode,
        state: &Path,
        render: &Arc<Render>,
        change_log: Arc<ChangeLog>,
    ) -> anyhow::Result<()> {
        let RunningNode { node, store, departure, servers } = running;
        let readiness = || readiness::router(node.clone(), departure.clone());
        let addresses = self.addresses()?;
        let for_redis = self.take_redis();
        let for_front = self.take_front();
        if let Some(door) = servers.front.clone() {
            servers.front_task.spawn(door.serve(for_front, servers.closing.clone()));
        }
        for listener in self.http {
            let router = local_host::guard(http::router(node.clone()), listener.local_addr()?).merge(readiness());
            servers.tasks.spawn(serve_web(listener, router, departure, servers.closing.clone()));
        }
        if !for_redis.is_empty() {
            let serving = redis::serve_with_passwords(for_redis, node.clone(), self.passwords, servers.closing.clone());
            servers.tasks.spawn(serving);
        }
        for listener in self.metrics {
            let overviews = Overviews::new(node.clone(), args.options.expect);
            let router = metrics_router(Arc::clone(render)).merge(overviews.router()).merge(dashboard::router());
            let router = local_host::guard(router, listener.local_addr()?).merge(readiness());
            departure.servers.spawn(serve_web(listener, router, departure, departure.over.clone()));
        }
        let listener = match self.admin {
            Some(listener) => listener,
            None => listen_admin(&AdminAddress::default_of(node)).await?,
        };
        let token = state.join("admin.token");
        let admin = Admin::new(node.clone(), args.options.expect, departure.clone())
            .metrics(Arc::clone(render))
            .store(store.clone())
            .log(change_log);
        let admin_address = admin.serve(listener, &token).with_context(|| token.display().to_string())?;
        print_addresses(args.options.log_format, node, &addresses, &admin_address, &token);
        Ok(())
    }
}

/// Where a node serves clients.
struct Addresses {
    http: Vec<SocketAddr>,
    metrics: Vec<SocketAddr>,
    redis: Vec<SocketAddr>,
    redis_tls: Vec<SocketAddr>,
    front: Vec<SocketAddr>,
    front_tls: Vec<SocketAddr>,
}

async fn bind(address: SocketAddr) -> std::io::Result<TcpListener> {
    match TcpListener::bind(address).await {
        // Without IPv6, `[::]` stands for all addresses as well.
        Err(_) if address.ip() == Ipv6Addr::UNSPECIFIED && !has_ipv6().await => {
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).await
        }
        bound => bound,
    }
}

async fn has_ipv6() -> bool {
    TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).await.is_ok()
}

async fn listen_admin(address: &AdminAddress) -> anyhow::Result<AdminListener> {
    let bound = address.bind().await;
    bound.with_context(|| format!("cannot open the admin endpoint at {address} (choose another address with --admin)"))
}

/// The servers for applications. They stop before the node leaves, because a leaving node makes no more calls.
#[derive(Default)]
pub(super) struct ClientServers {
    closing: CancellationToken,
    /// The key-value service and the Redis port.
    tasks: TaskTracker,
    /// Set if the node has a front door or an application.
    pub(super) front: Option<Door>,
    /// Tracked separately, because the proxy has a time limit of its own.
    front_task: TaskTracker,
}

impl ClientServers {
    pub(super) fn new(front: Option<Door>) -> Self {
        Self { front, ..Self::default() }
    }

    /// Stops accepting connections, and waits until the open ones have ended. Returns false if that takes longer than `grace`.
    pub(super) async fn close(&self, grace: Duration) -> bool {
        self.closing.cancel();
        self.tasks.close();
        self.front_task.close();
        let (in_time, ()) = tokio::join!(tokio::time::timeout(grace, self.tasks.wait()), self.front_task.wait());
        in_time.is_ok()
    }
}

/// Serves HTTP until `ending` is cancelled.
fn serve_web(
    listener: TcpListener,
    router: Router,
    departure: &Departure,
    ending: CancellationToken,
) -> impl Future<Output = ()> + Send + use<> {
    let listener = listener.tap_io(|stream| client_tcp::prepare(stream));
    let begun = departure.begun.clone();
    let router = router.layer(map_response(move |mut response: Response| {
        if begun.is_cancelled() {
            // A client that keeps its connection open would use this node until it ends.
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        std::future::ready(response)
    }));
    web::serve(listener, router, WebLimits::default(), ending)
}

fn print_addresses(format: LogFormat, node: &Swimring, addresses: &Addresses, admin: &AdminAddress, token: &Path) {
    let gossip = node.gossip_address();
    let calls = node.calls_address();
    let Addresses { http, metrics, redis, redis_tls, front, front_tls } = addresses;
    match format {
        LogFormat::Json => {
            let line = serde_json::json!({
                "event": "listening",
                "name": node.name().as_str(),
                "gossip": gossip.to_string(),
                "calls": calls.to_string(),
                "http": http.first(),
                "metrics": metrics.first(),
                "redis": redis.first(),
                "redis_tls": redis_tls.first(),
                "front": front.first(),
                "front_tls": front_tls.first(),
                "admin": admin.to_string(),
            });
            outln!("{line}");
        }
        LogFormat::Text => {
            outln!("node {} of cluster {}", node.name(), node.cluster());
            outln!("gossip {gossip}  calls {calls}");
            for http in http {
                outln!("http   http://{http}/kv/");
            }
            for metrics in metrics {
                outln!("http   http://{metrics}/ (dashboard), http://{metrics}/metrics");
            }
            for redis in redis {
                outln!("redis  redis://{redis}");
            }
            for redis in redis_tls {
                outln!("redis  rediss://{redis}");
            }
            for front in front {
                outln!("front  http://{front}/");
            }
            for front in front_tls {
                outln!("front  https://{front}/");
            }
            match admin {
                AdminAddress::Tcp(_) => outln!("admin  {admin}, with the token in {}", token.display()),
                AdminAddress::Socket(_) => outln!("admin  {admin}"),
            }
        }
    }
}
