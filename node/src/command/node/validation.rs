//! Checks how the options of a node fit together. `swimring node` and `swimring config check` both run this.

use std::net::SocketAddr;

use swimring::server::redis::needs_password;
use swimring_runtime::development::require_loopback;
use swimring_runtime::options::given::Source;
use swimring_runtime::options::table::NodeOptions;

use super::args::NodeArgs;
use super::passed_listeners::Service;

/// The services that a development node may open to other machines: they need a password, or change nothing.
const PUBLISHABLE: [&str; 3] = ["redis", "redis-tls", "metrics"];

/// `services` has each address at which the node serves clients, also those that the service manager passes.
pub(super) fn check(args: &NodeArgs, services: &[Service]) -> Result<(), String> {
    args.options.check()?;
    // A variable or a file may have been forgotten on a server.
    let is_dev_intended = args.given.setting("dev").source == Source::CommandLine;
    for Service { name, address } in services {
        let may_publish = is_dev_intended && PUBLISHABLE.contains(name);
        if let Some(address) = address.filter(|_| args.options.dev && !may_publish) {
            require_loopback(name, address).map_err(|problem| problem.to_string())?;
        }
    }
    check_tls(&args.options, services)?;
    let has_front = addresses_of(services, &["front", "front-tls"]).next().is_some();
    super::front::check(&args.front, has_front)?;
    check_password(&args.options, services)
}

fn addresses_of(services: &[Service], names: &[&str]) -> impl Iterator<Item = (&'static str, SocketAddr)> {
    let named = services.iter().filter(|service| names.contains(&service.name));
    named.filter_map(|service| Some((service.name, service.address?)))
}

fn check_tls(options: &NodeOptions, services: &[Service]) -> Result<(), String> {
    let files = options.tls_cert.iter().chain(&options.tls_key).count();
    match addresses_of(services, &["redis-tls", "front-tls"]).next() {
        Some((name, _)) if files < 2 => {
            Err(format!("--{name} needs both --tls-cert and --tls-key; if one file holds both, give it twice"))
        }
        None if files > 0 => Err("--tls-cert and --tls-key have no effect without --redis-tls or --front-tls; \
                                  --redis and --front never use TLS"
            .into()),
        _ => Ok(()),
    }
}

fn check_password(options: &NodeOptions, services: &[Service]) -> Result<(), String> {
    match addresses_of(services, &["redis", "redis-tls"]).find(|(_, address)| needs_password(*address)) {
        Some((name, _)) if options.redis_password.is_none() && options.redis_password_file.is_none() => Err(format!(
            "other machines can reach the --{name} address: set SWIMRING_REDIS_PASSWORD or --redis-password-file, or listen on 127.0.0.1"
        )),
        _ => Ok(()),
    }
}
