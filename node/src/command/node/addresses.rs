//! Where a node listens by default, and which address it advertises.
//!
//! The container image has to listen on all addresses. It cannot set `SWIMRING_LISTEN`, which would override the user's
//! configuration file, so it replaces the default of `--listen` with `SWIMRING_DEFAULT_LISTEN`.

use std::net::Ipv4Addr;
use std::sync::LazyLock;

use swimring::system::{OperatingSystem, System};
use swimring_runtime::host::Advertise;
use swimring_runtime::options::advertise::{Resolved, resolve, resolve_host};
use swimring_runtime::options::row::Row;
use swimring_runtime::options::table::NodeOptions;
use swimring_runtime::options::variables::set_variables;

/// `None` outside the image.
pub(super) fn default_listen() -> Option<&'static str> {
    static OF_IMAGE: LazyLock<Option<String>> = LazyLock::new(|| set_variables().remove("SWIMRING_DEFAULT_LISTEN"));
    OF_IMAGE.as_deref()
}

/// The default of an option in this process.
pub(super) fn default_of(row: &Row) -> Option<&'static str> {
    if row.id == "listen" { default_listen().or(row.default) } else { row.default }
}

/// The address to advertise. The default leaves it to the node, which takes the one that it listens on, or the one on
/// the route to its seeds.
pub(super) async fn advertised(options: &NodeOptions) -> Result<Resolved, String> {
    if let Some(host) = &options.advertise {
        return resolve(host, options.listen).await;
    }
    if !options.advertises_host_name() {
        return Ok(Resolved::default());
    }
    // Container runtimes write the container's address and host name into /etc/hosts, if it has a network.
    let address = match resolve_host(&OperatingSystem.host_name(), options.listen).await {
        Ok(addresses) => addresses[0],
        Err(problem) => {
            tracing::warn!(%problem, "the host name has no address: set --advertise, so that other nodes can join");
            Ipv4Addr::LOCALHOST.into()
        }
    };
    Ok(Resolved { advertise: Advertise::Guessed(address), port: None })
}

/// Like [`advertised`], and fails if a node would have to wait for the address.
pub(super) async fn check_advertised(options: &NodeOptions) -> Result<(), String> {
    let Advertise::Place(place) = advertised(options).await?.advertise else { return Ok(()) };
    let found = place.address(&OperatingSystem, options.listen);
    found.map(drop).map_err(|why| format!("--advertise {place}: {why}"))
}
