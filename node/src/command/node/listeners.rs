//! The node's TCP and Unix listeners: HTTP, metrics and the admin endpoint. The library owns the sockets for gossip
//! and calls.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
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
use swimring::server::redis::{self, RedisListener, RedisSettings, needs_password};
use swimring::server::web::{self, WebLimits};
use swimring::server::{ServerCertificate, client_tcp, dashboard, http, local_host};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::args::{LogFormat, NodeArgs};
use super::passed_listeners::Service;

/// The longest path of a Unix socket, in bytes, that all systems accept.
const SOCKET_PATH_BYTES_MAX: usize = 100;
/// How many digits of the node's id a shortened socket name contains.
const ID_DIGITS: usize = 8;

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
    /// `None` if `--admin` was not given.
    admin: Option<AdminListener>,
}

/// The services that listen on TCP.
pub(super) fn services(args: &NodeArgs) -> [Service; 6] {
    [
        ("http", args.http),
        ("metrics", args.metrics),
        ("redis", args.redis),
        ("redis-tls", args.redis_tls),
        ("front", args.front.front),
        ("front-tls", args.front.front_tls),
    ]
}

impl Listeners {
    /// Opens those that the service manager has not `passed`.
    pub(super) async fn open(args: &NodeArgs, mut passed: Vec<(&str, std::net::TcpListener)>) -> anyhow::Result<Self> {
        let mut all: [Vec<TcpListener>; 6] = Default::default();
        for (listeners, (service, option)) in all.iter_mut().zip(services(args)) {
            for (_, listener) in passed.extract_if(.., |(assigned, _)| *assigned == service) {
                listeners.push(TcpListener::from_std(listener).context(service)?);
            }
            if let Some(address) = option.filter(|_| listeners.is_empty()) {
                let bound = bind(address).await;
                listeners.push(bound.with_context(|| format!("--{service}: cannot listen on {address} (TCP)"))?);
            }
        }
        let [http, metrics, redis, redis_tls, front, front_tls] = all;
        let files = args.tls_cert.as_ref().zip(args.tls_key.as_ref());
        let certificate = files.map(|(chain, key)| ServerCertificate::watch(chain, key)).transpose()?;
        let admin = match &args.admin {
            Some(address) => Some(listen_admin(address).await?),
            None => None,
        };
        Ok(Self { http, metrics, redis, redis_tls, front, front_tls, certificate, admin })
    }

    /// The address of the key-value service, if other machines can connect.
    pub(super) fn reachable_http(&self) -> Option<SocketAddr> {
        let mut addresses = self.http.iter().filter_map(|listener| listener.local_addr().ok());
        addresses.find(|address| !address.ip().is_loopback())
    }

    /// Checks that the options fit the listeners. Some of those may come from the service manager, without an option.
    pub(super) fn check(&self, args: &NodeArgs) -> Result<(), String> {
        let mut with_tls = [("--redis-tls", &self.redis_tls), ("--front-tls", &self.front_tls)]
            .into_iter()
            .filter(|(_, listeners)| !listeners.is_empty());
        match with_tls.next() {
            Some((option, _)) if self.certificate.is_none() => {
                return Err(format!(
                    "{option} needs both --tls-cert and --tls-key; if one file holds both, give it twice"
                ));
            }
            None if args.tls_cert.is_some() || args.tls_key.is_some() => {
                return Err("--tls-cert and --tls-key have no effect without --redis-tls or --front-tls; --redis and --front never use TLS".into());
            }
            _ => {}
        }
        args.front.check(self.has_front())?;
        for (option, listeners) in [("--redis", &self.redis), ("--redis-tls", &self.redis_tls)] {
            let is_reachable = listeners.iter().any(|listener| listener.local_addr().is_ok_and(needs_password));
            if is_reachable && args.redis_password.is_none() {
                return Err(format!(
                    "other machines can reach the {option} address: set SWIMRING_REDIS_PASSWORD, or listen on 127.0.0.1"
                ));
            }
        }
        Ok(())
    }

    pub(super) fn has_front(&self) -> bool {
        !self.front.is_empty() || !self.front_tls.is_empty()
    }

    /// Takes the listeners of the front door.
    fn take_front(&mut self) -> Vec<FrontListener> {
        let tls = self.front_tls.drain(..).zip(self.certificate.iter().cycle());
        let tls = tls.map(|(socket, certificate)| FrontListener::tls(socket, certificate));
        self.front.drain(..).map(FrontListener::plain).chain(tls).collect()
    }

    /// The addresses of those for clients.
    fn addresses(&self) -> std::io::Result<Addresses> {
        let all = [&self.http, &self.metrics, &self.redis, &self.redis_tls, &self.front, &self.front_tls];
        let [http, metrics, redis, redis_tls, front, front_tls] =
            all.map(|listeners| listeners.iter().map(TcpListener::local_addr).collect::<std::io::Result<_>>());
        Ok(Addresses {
            http: http?,
            metrics: metrics?,
            redis: redis?,
            redis_tls: redis_tls?,
            front: front?,
            front_tls: front_tls?,
        })
    }

    /// Takes the listeners for Redis clients.
    fn take_redis(&mut self) -> Vec<RedisListener> {
        let tls = self.redis_tls.drain(..).zip(self.certificate.iter().cycle());
        let tls = tls.map(|(socket, certificate)| RedisListener::tls(socket, certificate));
        self.redis.drain(..).map(RedisListener::plain).chain(tls).collect()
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

/// Whether this machine has IPv6.
async fn has_ipv6() -> bool {
    TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).await.is_ok()
}

async fn listen_admin(address: &AdminAddress) -> anyhow::Result<AdminListener> {
    let bound = address.bind().await;
    bound.with_context(|| format!("cannot open the admin endpoint at {address} (choose another address with --admin)"))
}

/// What serves applications. It ends before the node leaves, because a node that leaves makes no more calls.
#[derive(Default)]
pub(super) struct Doors {
    closing: CancellationToken,
    servers: TaskTracker,
    /// Set if the node has a front door or an application.
    pub(super) front: Option<Door>,
    /// That door has a time limit of its own.
    front_server: TaskTracker,
}

impl Doors {
    pub(super) fn new(front: Option<Door>) -> Self {
        Self { front, ..Self::default() }
    }

    /// Takes no more connections, and waits until those that there are have ended. Returns false if that takes longer than `grace`.
    pub(super) async fn close(&self, grace: Duration) -> bool {
        self.closing.cancel();
        self.servers.close();
        self.front_server.close();
        tokio::join!(tokio::time::timeout(grace, self.servers.wait()), self.front_server.wait()).0.is_ok()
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
    let router = router.layer(map_response(move |mut answer: Response| {
        if begun.is_cancelled() {
            // A client that keeps its connection open would use this node until it ends.
            answer.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        std::future::ready(answer)
    }));
    web::serve(listener, router, WebLimits::default(), ending)
}

/// Starts serving HTTP, metrics and the admin endpoint, and prints all addresses.
pub(super) async fn announce(
    args: &NodeArgs,
    (node, store): (&Swimring, Store),
    mut listeners: Listeners,
    state: &Path,
    (departure, doors): (&Departure, &Doors),
    (render, change_log): (&Arc<Render>, Arc<ChangeLog>),
) -> anyhow::Result<()> {
    let readiness = || readiness::router(node.clone(), departure.clone());
    let addresses = listeners.addresses()?;
    let for_redis = listeners.take_redis();
    let for_front = listeners.take_front();
    if let Some(door) = doors.front.clone() {
        doors.front_server.spawn(door.serve(for_front, doors.closing.clone()));
    }
    for listener in listeners.http {
        let router = local_host::guard(http::router(node.clone()), listener.local_addr()?).merge(readiness());
        doors.servers.spawn(serve_web(listener, router, departure, doors.closing.clone()));
    }
    if !for_redis.is_empty() {
        let settings = RedisSettings { password: args.redis_password.clone() };
        doors.servers.spawn(redis::serve_all(for_redis, node.clone(), settings, doors.closing.clone()));
    }
    for listener in listeners.metrics {
        let overviews = Overviews::new(node.clone(), args.expect);
        let open = metrics_router(Arc::clone(render)).merge(overviews.router()).merge(dashboard::router());
        let open = local_host::guard(open, listener.local_addr()?);
        departure.servers.spawn(serve_web(listener, open.merge(readiness()), departure, departure.over.clone()));
    }
    let listener = match listeners.admin {
        Some(listener) => listener,
        None => listen_admin(&default_admin(node, state)).await?,
    };
    let token = state.join("admin.token");
    let admin = Admin::new(node.clone(), args.expect, departure.clone()).metrics(Arc::clone(render)).store(store);
    let admin = admin.log(change_log);
    let admin = admin.serve(listener, &token).with_context(|| token.display().to_string())?;
    print_addresses(args.log_format, node, &addresses, (&admin, &token));
    Ok(())
}

fn print_addresses(format: LogFormat, node: &Swimring, addresses: &Addresses, (admin, token): (&AdminAddress, &Path)) {
    let gossip = node.gossip_address();
    let calls = node.calls_address();
    let Addresses { http, metrics, redis, redis_tls, front, front_tls } = addresses;
    match format {
        LogFormat::Json => {
            let line = serde_json::json!({
                "event": "listening",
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

fn default_admin(node: &Swimring, state: &Path) -> AdminAddress {
    let file = format!("swimring-{}-{}.sock", node.cluster(), node.name());
    let runtime = std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from).filter(|directory| directory.is_dir());
    let directory = runtime.unwrap_or_else(|| state.to_path_buf());
    // Commands can find an absolute path without being told.
    let absolute = std::path::absolute(&directory).map(|directory| directory.join(&file));
    let fits = |path: &PathBuf| path.as_os_str().len() <= SOCKET_PATH_BYTES_MAX;
    let path = absolute.ok().filter(fits).unwrap_or_else(|| directory.join(file));
    if fits(&path) {
        return AdminAddress::Socket(path);
    }
    let id = node.view().me().node.to_string();
    AdminAddress::Socket(path.with_file_name(format!("swimring-{}.sock", &id[..ID_DIGITS])))
}
