//! The options of the front door, and how the command starts and drains it.

use std::time::Duration;

use swimring::front::{ACCESS_LOG_TARGET, Door, FrontSettings};
use swimring_runtime::options::given::InvalidValue;
use swimring_runtime::options::table::NodeOptions;
use tracing::Level;
use tracing_subscriber::filter::Targets;

pub(super) fn settings(options: &NodeOptions) -> Result<FrontSettings, InvalidValue> {
    let mut settings = FrontSettings::default();
    settings.app = options.app.optional(str::parse)?;
    settings.health = options.app_health.optional(str::parse)?;
    settings.requests_max = options.app_max_requests;
    settings.answer_timeout = Duration::from_secs(options.app_timeout);
    settings.keys = options.key.list(str::parse)?;
    settings.session_cookie = options.session_cookie.optional(str::parse)?;
    settings.session_header = options.session_header.optional(str::parse)?;
    settings.trusted_proxies = options.trust_proxy.list(str::parse)?;
    settings.proxy_protocol = options.proxy_protocol;
    settings.client_connections_max = options.client_max_connections;
    settings.client_requests_max = options.client_max_requests;
    settings.access_log = options.access_log;
    settings.drain = Duration::from_secs(options.drain);
    Ok(settings)
}

/// Checks the options. `has_listener` says whether this node accepts clients at a front door.
pub(super) fn check(settings: &FrontSettings, has_listener: bool) -> Result<(), String> {
    let options = [
        ("--session-cookie", settings.session_cookie.is_some()),
        ("--session-header", settings.session_header.is_some()),
        ("--key", !settings.keys.is_empty()),
        ("--trust-proxy", !settings.trusted_proxies.is_empty()),
        ("--client-max-connections", settings.client_connections_max.is_some()),
        ("--client-max-requests", settings.client_requests_max.is_some()),
        ("--access-log", settings.access_log),
    ];
    // A node with only an application may share its options with the nodes that have listeners.
    if !has_listener
        && settings.app.is_none()
        && let Some((option, _)) = options.iter().find(|(_, is_given)| *is_given)
    {
        return Err(format!("{option} has no effect without --front or --front-tls"));
    }
    if settings.health.is_some() && settings.app.is_none() {
        return Err("--app-health needs --app <HOST:PORT>".into());
    }
    if settings.proxy_protocol && settings.trusted_proxies.is_empty() {
        return Err("--proxy-protocol needs --trust-proxy with the addresses of the load balancers".into());
    }
    if let Some(header) = &settings.session_header
        && format!("header:{header}").parse().is_ok_and(|rule| settings.keys.contains(&rule))
    {
        return Err(format!(
            "--key header:{header} would send sessions to other instances than --session-header: remove it"
        ));
    }
    Ok(())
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
