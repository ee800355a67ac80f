//! The options of the front door, and how the command starts and drains it.

use std::net::SocketAddr;
use std::time::Duration;

use clap::Args;
use clap::builder::FalseyValueParser;
use swimring::front::{
    ACCESS_LOG_TARGET, AppAddress, CookieName, Door, FrontSettings, HealthPath, KeyRule, Network, SessionHeader,
};
use swimring_runtime::options::numbers::{seconds, whole};
use swimring_runtime::options::parsers::address;
use tracing::Level;
use tracing_subscriber::filter::Targets;

#[derive(Args)]
#[command(next_help_heading = "Front door")]
pub(super) struct FrontArgs {
    /// Address of the HTTP application beside this node; the front doors of all nodes send it requests
    #[arg(long, env = "SWIMRING_APP", value_name = "HOST:PORT")]
    pub(super) app: Option<AppAddress>,
    /// Path that the application answers with 2xx or 3xx while it is healthy; by default, it is healthy while it accepts connections
    #[arg(long, env = "SWIMRING_APP_HEALTH", value_name = "PATH")]
    app_health: Option<HealthPath>,
    /// Most requests and WebSockets that the application beside this node gets at once; an eighth is reserved for requests
    #[arg(long, env = "SWIMRING_APP_MAX_REQUESTS", default_value_t = FrontSettings::default().requests_max, value_name = "N", value_parser = whole::<usize>(1..=usize::MAX))]
    app_max_requests: usize,
    /// Seconds that an application may take to begin its response
    #[arg(long, env = "SWIMRING_APP_TIMEOUT", default_value_t = FrontSettings::default().answer_timeout.as_secs(), value_name = "SECONDS", value_parser = seconds(1..=86_400))]
    app_timeout: u64,
    /// Address to accept HTTP requests and WebSockets on, for the applications of all nodes; by default, none
    #[arg(long, env = "SWIMRING_FRONT", value_name = "IP:PORT", value_parser = address)]
    pub(super) front: Option<SocketAddr>,
    /// Like --front, with HTTPS; needs --tls-cert and --tls-key
    #[arg(long, env = "SWIMRING_FRONT_TLS", value_name = "IP:PORT", value_parser = address)]
    pub(super) front_tls: Option<SocketAddr>,
    /// Name of the application's session cookie; later requests of a session go to the instance that has set it
    #[arg(long, env = "SWIMRING_SESSION_COOKIE", value_name = "NAME")]
    session_cookie: Option<CookieName>,
    /// Name of a header in which the application hands out sessions, such as Mcp-Session-Id; later requests of a session go to the same
    /// instance
    #[arg(long, env = "SWIMRING_SESSION_HEADER", value_name = "NAME")]
    session_header: Option<SessionHeader>,
    /// Where requests have the key that decides their instance: header:NAME, query:NAME, or path:N for the Nth segment of the path; of
    /// several, the first that a request has counts, and a key wins over a session
    #[arg(long, env = "SWIMRING_KEY", value_name = "WHERE", value_delimiter = ',')]
    key: Vec<KeyRule>,
    /// Address or network of a proxy in front of this node, whose X-Forwarded-For and similar headers are trusted; can be repeated
    #[arg(long, env = "SWIMRING_TRUST_PROXY", value_name = "IP[/BITS]", value_delimiter = ',')]
    trust_proxy: Vec<Network>,
    /// Expect a header of the PROXY protocol, version 1 or 2, on each connection from --trust-proxy, and take the client's address from it
    #[arg(long, env = "SWIMRING_PROXY_PROTOCOL", value_parser = FalseyValueParser::new())]
    proxy_protocol: bool,
    /// Most connections of one client address to this node; by default, no limit
    #[arg(long, env = "SWIMRING_CLIENT_MAX_CONNECTIONS", value_name = "N", value_parser = whole::<usize>(1..=usize::MAX))]
    client_max_connections: Option<usize>,
    /// Most requests and WebSockets of one client address at this node at once; by default, no limit
    #[arg(long, env = "SWIMRING_CLIENT_MAX_REQUESTS", value_name = "N", value_parser = whole::<usize>(1..=usize::MAX))]
    client_max_requests: Option<usize>,
    /// Write a line to the log for each request at the front door, without its query, cookies or credentials
    #[arg(long, env = "SWIMRING_ACCESS_LOG", value_parser = FalseyValueParser::new())]
    pub(super) access_log: bool,
    /// Seconds that requests and the processes of `swimring run` may continue once this node leaves, and requests once their key has moved
    #[arg(long, env = "SWIMRING_DRAIN", default_value_t = FrontSettings::default().drain.as_secs(), value_name = "SECONDS", value_parser = seconds(0..=3_600))]
    drain: u64,
}

impl FrontArgs {
    pub(super) fn settings(&self) -> FrontSettings {
        let mut settings = FrontSettings::default();
        settings.app.clone_from(&self.app);
        settings.health.clone_from(&self.app_health);
        settings.requests_max = self.app_max_requests;
        settings.answer_timeout = Duration::from_secs(self.app_timeout);
        settings.keys.clone_from(&self.key);
        settings.session_cookie.clone_from(&self.session_cookie);
        settings.session_header.clone_from(&self.session_header);
        settings.trusted_proxies.clone_from(&self.trust_proxy);
        settings.proxy_protocol = self.proxy_protocol;
        settings.client_connections_max = self.client_max_connections;
        settings.client_requests_max = self.client_max_requests;
        settings.access_log = self.access_log;
        settings.drain = self.drain_time();
        settings
    }

    pub(super) fn drain_time(&self) -> Duration {
        Duration::from_secs(self.drain)
    }

    /// Checks the options. `has_listener` says whether this node accepts clients at a front door.
    pub(super) fn check(&self, has_listener: bool) -> Result<(), String> {
        let options = [
            ("--session-cookie", self.session_cookie.is_some()),
            ("--session-header", self.session_header.is_some()),
            ("--key", !self.key.is_empty()),
            ("--trust-proxy", !self.trust_proxy.is_empty()),
            ("--client-max-connections", self.client_max_connections.is_some()),
            ("--client-max-requests", self.client_max_requests.is_some()),
            ("--access-log", self.access_log),
        ];
        // A node with only an application may share its options with the nodes that have listeners.
        if !has_listener
            && self.app.is_none()
            && let Some((option, _)) = options.iter().find(|(_, is_given)| *is_given)
        {
            return Err(format!("{option} has no effect without --front or --front-tls"));
        }
        // Not clap's `requires`, which does not see the configuration file.
        if self.app_health.is_some() && self.app.is_none() {
            return Err("--app-health needs --app <HOST:PORT>".into());
        }
        if self.proxy_protocol && self.trust_proxy.is_empty() {
            return Err("--proxy-protocol needs --trust-proxy with the addresses of the load balancers".into());
        }
        if let Some(header) = &self.session_header
            && format!("header:{header}").parse().is_ok_and(|rule| self.key.contains(&rule))
        {
            return Err(format!(
                "--key header:{header} would send sessions to other instances than --session-header: remove it"
            ));
        }
        Ok(())
    }
}

/// Lets the access log pass a filter, whatever its level.
pub(super) fn log_filter(filter: Targets, has_access_log: bool) -> Targets {
    if has_access_log { filter.with_target(ACCESS_LOG_TARGET, Level::INFO) } else { filter }
}

/// Waits until the application has finished its requests, and logs the result.
pub(super) async fn drain(door: &Door, has_app: bool) {
    match door.drain().await {
        0 if has_app => tracing::info!(event = "app_drained", "the application has finished its requests, and may end"),
        0 => {}
        running => tracing::warn!(
            event = "app_drained",
            running,
            "--drain is over: the application may end, although it still has requests"
        ),
    }
}
