//! Where a node listens by default, and which address it advertises.
//!
//! The container image has to listen on all addresses. It cannot set `SWIMRING_LISTEN`, which would override the user's
//! configuration file, so it replaces the default of `--listen` with `SWIMRING_DEFAULT_LISTEN`.

use std::sync::LazyLock;

use swimring::system::{OperatingSystem, System};
use swimring_runtime::options::advertise::{Resolved, resolve};
use swimring_runtime::options::variables::set_variables;

use super::NodeArgs;

/// The default of `--listen`.
pub(super) fn default_listen() -> &'static str {
    static OF_IMAGE: LazyLock<Option<String>> = LazyLock::new(|| set_variables().remove("SWIMRING_DEFAULT_LISTEN"));
    OF_IMAGE.as_deref().unwrap_or("127.0.0.1:7946")
}

/// The address to advertise. `None` leaves it to the node, which takes the one that it listens on, or the one on the
/// route to its seeds.
pub(super) async fn advertised(args: &NodeArgs) -> Result<Option<Resolved>, String> {
    if let Some(host) = &args.advertise {
        return resolve(host, args.listen).await.map(Some);
    }
    let is_in_image = args.default_listen == Some(args.listen) && args.listen.ip().is_unspecified();
    if !is_in_image || args.has_seeds() {
        return Ok(None);
    }
    // Container runtimes write the container's address and host name into /etc/hosts, if it has a network.
    match resolve(&OperatingSystem.host_name(), args.listen).await {
        Ok(resolved) => Ok(Some(resolved)),
        Err(problem) => {
            tracing::warn!(%problem, "the host name has no address: set --advertise, so that other nodes can join");
            resolve("127.0.0.1", args.listen).await.map(Some)
        }
    }
}
