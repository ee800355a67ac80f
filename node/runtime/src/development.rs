//! The development mode: nodes of one user on one machine form a cluster without credentials, names or seeds.
//!
//! [`Project`] names the cluster, and its [`Registry`] has the secret and the running nodes. `host/development.rs`
//! starts a node with them.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

pub use self::project::Project;
pub(crate) use self::registry::{Addresses, Arrival, Entry};
pub use self::registry::{Registry, RunningNode, name_of, number_of};
use crate::host::StartError;

mod project;
mod registry;

/// Where a development node listens by default.
pub const ANY_PORT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// The error for a setting that suggests production, where the mode must never take effect.
pub(crate) fn refusal(setting: impl Into<String>) -> StartError {
    StartError::NotForDevelopment { setting: setting.into() }
}

pub fn require_loopback(flag: &str, address: SocketAddr) -> Result<(), StartError> {
    if address.ip().is_loopback() {
        return Ok(());
    }
    Err(refusal(format!("an address beyond loopback (--{flag} {address})")))
}
