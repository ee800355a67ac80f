//! Why a node does not start, and what helps.

use std::fmt::{self, Debug, Display, Formatter};
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use swimring_membership::{InvalidConfig, InvalidProfile, Name};
use swimring_ring::{ARCS_LOG2_MAX, ARCS_LOG2_MIN};

use crate::credentials::identity::IdentityError;
use crate::tasks::InvalidWork;
use crate::transport::tls::TlsError;

/// Why a node could not start. The cause is the configuration or the machine.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The identity directory or the token is incomplete or invalid.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The store is to sync its writes, and lacks a directory or the majority rule.
    #[error(
        "--save-sync needs --save and --majority (in the library, `Store::synced` needs `Store::saved_in` and `Builder::majority`)"
    )]
    SyncAlone,
    /// The certificate cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The certificate is for another node than `Builder::name` says.
    #[error("the certificate is for node {certified}, not {wanted}")]
    OtherNode {
        /// The name in the certificate.
        certified: Name,
        /// The name that was configured.
        wanted: Name,
    },
    /// The node has a token and no name, and none can be derived from the host name.
    #[error("the host name {host:?} has no letters or digits to name this node: set `--name` or `Builder::name`")]
    #[non_exhaustive]
    NoName {
        /// The host name.
        host: String,
    },
    /// Another node with the same token and the same name runs on this machine.
    #[error(
        "a node named {name} already runs on this machine: give each node its own name with SWIMRING_NAME, `--name` or `Builder::name`"
    )]
    #[non_exhaustive]
    NameInUse {
        /// The name.
        name: Name,
    },
    /// The node has a token and no state directory, and can write to none of the default ones.
    #[error("cannot create a state directory ({source}): choose one with `--state` or `Builder::state`")]
    #[non_exhaustive]
    NoStateDirectory {
        /// The directories, each with its cause.
        source: io::Error,
    },
    /// The node cannot listen for gossip on this address.
    #[error("cannot listen on {address} (UDP): {source}{}", hint(.source))]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The cause.
        source: io::Error,
    },
    /// The node cannot listen for calls on this address: the port after the gossip port, unless
    /// `Builder::listen_calls` says otherwise.
    #[error("cannot listen for calls on {address} (UDP): {source}{}", hint(.source))]
    ListenCalls {
        /// The address.
        address: SocketAddr,
        /// The cause.
        source: io::Error,
    },
    /// The state directory cannot be used.
    #[error("cannot use the state directory {path}: {source}; {}", state_advice(source))]
    State {
        /// The directory.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The saved values cannot be read.
    #[error(
        "cannot use the saved values in {path}: {source}; to start without them, choose another directory with `--save` or `Store::saved_in`"
    )]
    Saved {
        /// The directory.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The node requires prepared directories, and one is missing or empty.
    #[error(
        "{directory} is not prepared: mount its volume. Only if this node is new, or that disk was replaced, run \
         `swimring init` with the node's options"
    )]
    #[non_exhaustive]
    NotPrepared {
        /// Which one, in words.
        directory: String,
    },
    /// The node requires prepared directories, and they do not belong together, or not to this node.
    #[error("{why}: mount the right volumes. {otherwise}")]
    #[non_exhaustive]
    WrongDirectory {
        /// What does not match.
        why: String,
        /// What to do if the volumes are the right ones.
        otherwise: &'static str,
    },
    /// `swimring init` or `Builder::init` cannot write to a directory.
    #[error("cannot prepare {directory}: {source}")]
    #[non_exhaustive]
    CannotPrepare {
        /// Which one, in words.
        directory: String,
        /// The error of the operating system.
        source: io::Error,
    },
    /// A tag, the zone or the weight breaks its limit.
    #[error(transparent)]
    Profile(#[from] InvalidProfile),
    /// A membership setting is out of range.
    #[error(transparent)]
    Config(#[from] InvalidConfig),
    /// The number of arcs is out of range: 2^8 to 2^24 are possible.
    #[error("a ring cannot have 2^{0} arcs: 2^{ARCS_LOG2_MIN} to 2^{ARCS_LOG2_MAX} are possible")]
    Arcs(u32),
    /// The limit for bodies is above 128 MiB, which is all that may wait for one process.
    #[error("the limit for bodies is {0} bytes, but bodies can have at most 128 MiB")]
    Bodies(usize),
    /// The limit for bodies is below 1 MiB, which stores need to talk to each other.
    #[error("the limit for bodies is {0} bytes, but a node that keeps values needs at least 1 MiB")]
    BodiesForStore(usize),
    /// Two methods, two effects or two different declared maps have this name.
    #[error("{0:?} is registered twice: each method, effect and map needs a name of its own, such as \"cart.add\"")]
    Method(String),
    /// A service name is empty, longer than 64 bytes, used twice, or begins with `swimring.`.
    #[error(
        "invalid service name {0:?}: it must have 1 to 64 bytes, be unique on the node, and not begin with \"swimring.\""
    )]
    Service(String),
    /// Work or a job has an invalid name, number of shards or period.
    #[error(transparent)]
    Work(#[from] InvalidWork),
    /// A seed is not `HOST:PORT`.
    #[error("{0:?} is not a seed: expected one HOST:PORT")]
    Seed(String),
    /// The advertised address is one that no other node can reach, such as `0.0.0.0`.
    #[error("other nodes cannot reach {0}: set the address at which they can reach this node with `advertise`")]
    Unspecified(SocketAddr),
    /// The node listens on all addresses, and has found no seed within a minute whose route would show which one to advertise.
    #[error(
        "cannot tell from the seeds which address to advertise ({why}): correct them, or set `--advertise` or `Builder::advertise`"
    )]
    #[non_exhaustive]
    NoRoute {
        /// What is wrong with the seeds.
        why: String,
    },
    /// The node is to advertise an interface or a network, and its machine has got no address there within a minute.
    #[error("--advertise {place}: {why}")]
    #[non_exhaustive]
    NoAddress {
        /// The interface or the network.
        place: String,
        /// What the machine lacks.
        why: String,
    },
    /// The floor for fences is out of range.
    #[error(transparent)]
    Fence(#[from] super::FenceTooHigh),
    /// A development node has a setting of a node in production.
    #[error(
        "the development mode is for this machine only, and cannot be combined with {setting}: remove that setting, or \
         start a regular node, without --dev, SWIMRING_DEV or `Builder::dev`"
    )]
    #[non_exhaustive]
    NotForDevelopment {
        /// The setting, in words.
        setting: String,
    },
    /// The private directory of a development cluster cannot be used.
    #[error(
        "cannot use the development cluster in {path}: {source}; remove that directory if it is damaged, or choose another place with XDG_STATE_HOME"
    )]
    #[non_exhaustive]
    DevelopmentDirectory {
        /// The directory.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The operating system refused something else.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The message, because that is what `main` prints of an error.
impl Debug for StartError {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        Display::fmt(self, f)
    }
}

/// A node that leaves a full disk for another directory loses its vote and the members that it remembers.
fn state_advice(source: &io::Error) -> &'static str {
    match source.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => "free some space there",
        _ => "choose another one with `--state` or `Builder::state`",
    }
}

/// What helps if a port is taken. The operator names only one of a node's two ports, so two nodes on neighbouring
/// ports collide.
fn hint(source: &io::Error) -> &'static str {
    match source.kind() {
        io::ErrorKind::AddrInUse => {
            "; a node uses two UDP ports, one for gossip and the next one for calls, so leave a free port between two nodes on the \
             same machine; choose the port with SWIMRING_LISTEN, `--listen` or `Builder::listen`"
        }
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_is_no_reason_to_choose_another_state_directory() {
        let message = |kind: io::ErrorKind| StartError::State { path: "state".into(), source: kind.into() }.to_string();
        assert!(message(io::ErrorKind::StorageFull).ends_with("free some space there"));
        assert!(message(io::ErrorKind::PermissionDenied).contains("choose another one"));
    }
}
