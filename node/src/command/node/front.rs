//! The options of the front door, and how the command starts and drains it.

use std::net::SocketAddr;
use std::time::Duration;

use clap::Args;
use swimring::front::{AppAddress, CookieName, Door, FrontSettings, HealthPath, KeyRule, Network};

use super::args::address;
use crate::command::values::{seconds, whole};

#[derive(Args)]
#[command(next_help_heading = "Front door")]
pub(super) struct FrontArgs {
    /// Address of the HTTP application beside this node; the front doors of all nodes send it requests
    #[arg(long, env = "SWIMRING_APP", value_name = "HOST:PORT")]
    pub(super) app: Option<AppAddress>,
    /// Path that the application answers with 2xx or 3xx while it is well; by default, it is well while it accepts connections
    #[arg(long, env = "SWIMRING_APP_HEALTH", value_name = "PATH", requires = "app")]
    app_health: Option<HealthPath>,
    /// Most requests and WebSockets that the application beside this node gets at once; an eighth is reserved for requests
    #[arg(long, env = "SWIMRING_APP_MAX_REQUESTS", default_value_t = FrontSettings::default().requests_max, value_name = "N", value_parser = whole::<usize>(1..=usize::MAX))]
    app_max_requests: usize,
    /// Seconds that an application may take to begin its answer
    #[arg(long, env = "SWIMRING_APP_TIMEOUT", default_value_t = FrontSettings::default().answer_timeout.as_secs(), value_name = "SECONDS", value_parser = seconds(1..=86_400))]
    app_timeout: u64,
    /// Address to take HTTP requests and WebSockets on, for the applications of all nodes; by default, none
    #[arg(long, env = "SWIMRING_FRONT", value_name = "IP:PORT", value_parser = address)]
    pub(super) front: Option<SocketAddr>,
    /// The same with HTTPS; needs --tls-cert and --tls-key
    #[arg(long, env = "SWIMRING_FRONT_TLS", value_name = "IP:PORT", value_parser = address)]
    pub(super) front_tls: Option<SocketAddr>,
    /// Name of the application's session cookie; later requests of a session go to the instance that has set it
    #[arg(long, env = "SWIMRING_SESSION_COOKIE", value_name = "NAME", conflicts_with = "key")]
    session_cookie: Option<CookieName>,
    /// Where requests have the key that decides their instance: header:NAME, query:NAME, or path:N for the Nth segment of the path; of
    /// several, the first that a request has counts
    #[arg(long, env = "SWIMRING_KEY", value_name = "WHERE", value_delimiter = ',')]
    key: Vec<KeyRule>,
    /// Address or network of a proxy in front of this node, whose X-Forwarded-For and similar fields count; can be repeated
    #[arg(long, env = "SWIMRING_TRUST_PROXY", value_name = "IP[/BITS]", value_delimiter = ',')]
    trust_proxy: Vec<Network>,
    /// Seconds that requests may go on once this node leaves, or their key has moved
    #[arg(long, env = "SWIMRING_DRAIN", default_value_t = FrontSettings::default().drain.as_secs(), value_name = "SECONDS", value_parser = seconds(0..=3_600))]
    drain: u64,
}

impl FrontArgs {
    pub(super) fn settings(&self) -> FrontSettings {
        let mut settings = FrontSettings::default();
        (settings.app, settings.health, settings.requests_max) =
            (self.app.clone(), self.app_health.clone(), self.app_max_requests);
        (settings.keys, settings.session_cookie) = (self.key.clone(), self.session_cookie.clone());
        (settings.drain, settings.answer_timeout) =
            (Duration::from_secs(self.drain), Duration::from_secs(self.app_timeout));
        settings.trusted_proxies.clone_from(&self.trust_proxy);
        settings
    }

    /// Checks the options. `has_listener`: this node takes requests.
    pub(super) fn check(&self, has_listener: bool) -> Result<(), String> {
        let routes = self.session_cookie.is_some() || !self.key.is_empty() || !self.trust_proxy.is_empty();
        if routes && !has_listener && self.app.is_none() {
            return Err(
                "--session-cookie, --key and --trust-proxy have no effect without --front or --front-tls".into()
            );
        }
        Ok(())
    }
}

/// Waits until the application has finished its requests, and says so.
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
