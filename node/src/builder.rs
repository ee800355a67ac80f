//! The settings of a node, and the order in which its layers start.

use std::fmt::{self, Debug, Display, Formatter};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use swimring_forwarder::Limits;
use swimring_membership::{Name, Preset, Settings};
use swimring_proto::leases::Tolerance;
#[cfg(feature = "runtime")]
use swimring_redis::node::RedisSetup;
use swimring_ring::{Hashing, Placement};
use swimring_runtime::credentials::identity_source::IdentitySource;
use swimring_runtime::host::{Advertise, HostSettings};
use swimring_runtime::transport::tls::IdleTimeouts;
use swimring_values::node::ValuesSetup;
use swimring_work::InvalidWork;
use tokio_util::sync::CancellationToken;

use crate::certs::Token;
use crate::node_handle::NodeSlot;
use crate::system::System;
use crate::work::RegisteredWork;
use crate::{Journal, NodeHandle, StartError, Swimring};

/// The shortest idle timeout. QUIC takes zero for "never", and needs time for a few keep-alive packets.
const IDLE_MIN: Duration = Duration::from_secs(1);

/// Configures a node. [`start`](Self::start) starts it.
///
/// Only a [token](Self::from_token) or an [identity directory](Self::new) is required, and in [development](Self::dev) not even
/// that. A new node without [seeds](Self::seed) begins a cluster of its own.
///
/// Most programs need [`from_env`](Self::from_env), and what they register: [services](#services), [values](#values),
/// [actors](#virtual-actors), or [shards and jobs](#shards-and-jobs).
///
/// ```no_run
/// use swimring::Builder;
/// use swimring::cluster::Preset;
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let node = Builder::from_token_file("/run/secrets/swimring")
///     .listen("0.0.0.0:7946".parse()?)
///     .seed("10.0.0.1:7946")
///     .preset(Preset::Lan)
///     .start()
///     .await?;
/// # Ok(())
/// # }
/// ```
#[must_use = "a builder does nothing until it is started"]
pub struct Builder {
    pub(crate) host: HostSettings,
    pub(crate) values: ValuesSetup,
    /// `None` unless it was made by `from_env`.
    pub(crate) environment: Option<crate::environment::Deferred>,
    #[cfg(feature = "admin")]
    pub(crate) admin: crate::server::admin::embedded::AdminSettings,
    /// `start` reports the first error.
    pub(crate) work: Vec<Result<RegisteredWork, InvalidWork>>,
    pub(crate) keys: Vec<crate::actors::RegisteredKeys>,
    node: NodeSlot,
    /// The last service name that was invalid or taken. `start` reports it.
    pub(crate) invalid_service: Option<String>,
}

/// # Creating and starting a node
impl Builder {
    /// A node with the identity in this directory, which `swimring certs issue` or
    /// [`certs::issue`](crate::certs::issue) creates.
    pub fn new(identity: impl Into<PathBuf>) -> Self {
        Self::with_identity(IdentitySource::Directory(identity.into()))
    }

    /// A node that signs and renews its own certificate with the cluster's token, which `swimring certs token` prints. All nodes can
    /// have the same token, and each takes its [name](Self::name) from its host.
    pub fn from_token(token: Token) -> Self {
        Self::with_identity(IdentitySource::Token(token))
    }

    /// Like [`from_token`](Self::from_token), with the token in a file that other users cannot read. The node reads it again every
    /// minute, so the CA can be replaced without a restart.
    pub fn from_token_file(path: impl Into<PathBuf>) -> Self {
        Self::with_identity(IdentitySource::TokenFile(path.into()))
    }

    /// A node for development, which forms a cluster with the other instances of this program that the same user runs
    /// in the same project. [`from_env`](Self::from_env) does the same with `SWIMRING_DEV=1`.
    ///
    /// The node listens on free ports of the loopback interface, and takes the first free name of `n1`, `n2` and so on.
    /// The secret for mutual TLS is created on first use, in a private directory. [`start`](Self::start) fails if the node
    /// has a seed or an address beyond loopback. `docs/development.md` has the details.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// let node = swimring::Builder::dev().start().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn dev() -> Self {
        Self::for_development(None)
    }

    /// Like [`dev`](Self::dev), in the user's development cluster with this name, which any program and project may join.
    pub fn dev_cluster(cluster: Name) -> Self {
        Self::for_development(Some(cluster))
    }

    fn for_development(cluster: Option<Name>) -> Self {
        let builder = Self::with_identity(IdentitySource::Development(cluster));
        #[cfg(feature = "admin")]
        let builder = builder.admin();
        builder
    }

    fn with_identity(identity: IdentitySource) -> Self {
        HostSettings::new(identity).into()
    }

    /// The node that this builder will start, for a handler that is not given it: an effect, a long stream, or a service for bytes.
    pub fn node_handle(&self) -> NodeHandle {
        self.node.handle()
    }

    /// Starts the node: it listens, joins its cluster in the background, and then owns keys. [`Swimring::ready`]
    /// waits for that. Must be called within a tokio runtime, which the node uses for its calls.
    ///
    /// Metrics go to the recorder of the [`metrics`](https://docs.rs/metrics) facade, if one was installed before.
    ///
    /// # Errors
    /// If the identity or the token, an address, the state directory, a service, work or a setting is invalid or cannot be used.
    pub async fn start(self) -> Result<Swimring, StartError> {
        self.start_boxed().await
    }

    /// Each application would otherwise compile the whole start again.
    fn start_boxed(self) -> BoxFuture<'static, Result<Swimring, StartError>> {
        Box::pin(self.start_layers())
    }

    async fn start_layers(mut self) -> Result<Swimring, StartError> {
        self = self.with_alarms();
        if let Some(name) = self.invalid_service {
            return Err(StartError::Service(name));
        }
        let work: Vec<RegisteredWork> = self.work.into_iter().collect::<Result<_, _>>()?;
        if let Some(environment) = self.environment {
            environment.prepare(&mut self.host).await?;
        }
        self.host.check()?;
        self.values.check(&self.host.limits, self.host.majority.is_some())?;
        if self.host.is_for_development() && self.host.state.is_none() {
            // Saved values need the votes in the state directories, and the default ones last for one session only.
            self.host.state = self.values.save_directory();
        }
        let mut prepared = self.host.prepare(self.values.save_directory()).await?;
        self.values.prepare(&mut prepared).await?;
        #[cfg(feature = "runtime")]
        let redis = RedisSetup::prepare(&mut prepared, self.values.store.as_ref());
        let (node_work, tasks) = swimring_work::prepare(&mut prepared);
        let node = prepared.start(tasks, |host| {
            let values = self.values.start(host.clone());
            Swimring {
                #[cfg(feature = "runtime")]
                redis: redis.start(values.clone()),
                host,
                work: node_work,
                values,
            }
        })?;
        self.node.fill(&node);
        #[cfg(feature = "admin")]
        self.admin.open(&node).await?;
        for start in self.keys {
            start(node.clone());
        }
        for RegisteredWork { settings, runner_at } in work {
            node.work.offer(settings, runner_at(node.clone()), CancellationToken::new()).await?;
        }
        Ok(node)
    }
}

/// # Joining a cluster
impl Builder {
    /// The name of a node with a token. Default: the host name in lower case, with dashes for other characters than letters and
    /// digits. So several nodes on one machine each need a name.
    ///
    /// A node with an identity directory takes its name from the certificate, and does not start if this is another one.
    pub fn name(mut self, name: Name) -> Self {
        self.host.name = Some(name);
        self
    }

    /// The directory for what the node must remember across restarts: its boot counter, its fence, the members
    /// that it knew, its vote under the [majority rule](Self::majority), and the records of jobs. Under that rule, a
    /// cluster stops if it loses most of these directories. Default: `state` in the identity directory.
    ///
    /// With a token, the default is a directory for this node in `~/.local/state/swimring`, or below `$XDG_STATE_HOME`. If the node
    /// cannot write there, it takes one in the temporary directory or in `/dev/shm`, which a restart of the machine may empty.
    pub fn state(mut self, directory: impl Into<PathBuf>) -> Self {
        self.host.state = Some(directory.into());
        self
    }

    /// Makes [`start`](Self::start) fail unless [`init`](Self::init) or `swimring init` has prepared the state directory and
    /// the store's data directory, or a node has used them. Default: the node takes empty directories for a first start.
    ///
    /// Set it wherever a volume can be mounted late. If most nodes start without their volumes, they found an empty cluster.
    pub fn require_init(mut self) -> Self {
        self.host.requires_init = true;
        self
    }

    /// Prepares the directories of this builder for [`require_init`](Self::require_init), as `swimring init` does. It
    /// changes no state and no values.
    ///
    /// Call it only when an operator sets the node up, or has replaced a disk. A call at each start would also prepare the
    /// empty directories below a mount point.
    ///
    /// # Errors
    /// If a directory cannot be written, if the two were prepared for different nodes, or in the development mode.
    pub fn init(&self) -> Result<(), StartError> {
        let directories = self.host.directories(self.values.save_directory())?;
        directories.prepare(self.host.system.as_ref()).map(drop)
    }

    /// The UDP address to listen on for gossip. Default: 127.0.0.1:7946, which only nodes on the same machine can
    /// reach. With port 0, the system chooses the ports for gossip and for calls.
    pub fn listen(mut self, address: SocketAddr) -> Self {
        self.host.listen = address;
        self
    }

    /// The UDP address to listen on for calls. Default: the gossip address with the next port.
    pub fn listen_calls(mut self, address: SocketAddr) -> Self {
        self.host.listen_calls = Some(address);
        self
    }

    /// The IP address at which other nodes reach this node. Default: the one that it listens on.
    ///
    /// If that is `0.0.0.0` or `::`, the default is this machine's address on the route to the seeds. [`start`](Self::start) then waits
    /// for up to a minute until a seed has an address, and fails if the node has no seeds. It logs why it waits, to
    /// standard error if the program has no `tracing` subscriber. The node follows that route when it changes, but never
    /// replaces an address that is set here.
    pub fn advertise(mut self, address: IpAddr) -> Self {
        self.host.advertise = Advertise::Given(address);
        self
    }

    /// The ports at which other nodes reach this node for gossip and for calls, if a container or a router maps them.
    /// Default: the ports that the node listens on.
    pub fn advertise_ports(mut self, gossip: u16, calls: u16) -> Self {
        self.host.advertise_ports = Some([gossip, calls]);
        self
    }

    /// The gossip address of a cluster member to join through, as `HOST:PORT`. Can be called several times. Host
    /// names are resolved again every 10 s.
    ///
    /// Give all nodes the same few seeds, themselves included. A node without seeds looks for the members that its state directory
    /// remembers. It begins a cluster of its own if there are none, or if none of them answers within about 20 s.
    pub fn seed(mut self, seed: impl Into<String>) -> Self {
        self.host.seeds.push(seed.into());
        self
    }

    /// A function that lists seeds, for example from a cloud API or from SRV records. Each is a [`SocketAddr`], or `HOST:PORT` as text.
    /// They count in addition to those of [`seed`](Self::seed). Replaces an earlier function.
    ///
    /// The node calls it every 10 s, and takes the first 256 seeds. The last list stays in use if the function fails, panics, takes
    /// longer than 10 s, or returns no seeds or an invalid one. The node logs that. It never begins a cluster alone: like a node with
    /// seeds, it waits for a second one.
    ///
    /// ```no_run
    /// # async fn instances_in_group(_: &str) -> std::io::Result<Vec<std::net::SocketAddr>> { Ok(Vec::new()) }
    /// let builder = swimring::Builder::from_token_file("/run/secrets/swimring").discover(|| instances_in_group("web"));
    /// ```
    pub fn discover<F, S, E>(mut self, list: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Vec<S>, E>> + Send + 'static,
        S: ToString,
        E: Display,
    {
        self.host.discover = Some(Arc::new(move || {
            let listing = list();
            Box::pin(async move {
                let seeds = listing.await.map_err(|problem| format!("{problem:#}"))?;
                Ok(seeds.iter().map(ToString::to_string).collect())
            })
        }));
        self
    }

    /// The name of this cluster, such as `production`. Nodes with different labels refuse each other, even if they have the
    /// same token and their seeds lead to each other. So a copy of a cluster's volumes can run safely beside the original.
    ///
    /// Default: none. A node without a label accepts any, so a rolling restart can add one.
    pub fn label(mut self, label: Name) -> Self {
        self.host.label = Some(label);
        self
    }
}

/// # Consistency
impl Builder {
    /// Stops the minority of a partition. The side with more than half of the members serves, or that with half of them
    /// and the oldest one. Set it on all nodes. Default: both sides serve.
    ///
    /// Each key of the store is then linearizable or refused. `docs/guarantees.md` has the whole promise, and what it assumes.
    ///
    /// A node that has reached no majority for 4 s gives up its keys, is not [ready](Swimring::is_ready), runs no timers, and refuses
    /// calls as not executed. The other side takes over its services and work after that, and its values once it is
    /// declared dead. That side refuses the keys whose values [may be missing](crate::MapError::MayBeMissing).
    ///
    /// `expected_members` matters only for a new cluster, which begins once more than half of them are there. From then on, the
    /// members count each other as they join and leave, and remember that in their [state directories](Self::state).
    ///
    /// A cluster also stops if most of its members crash at once, until they return or an operator
    /// [resets](Swimring::reset_majority) it. So the rule needs at least three nodes to be of use.
    pub fn majority(mut self, expected_members: usize) -> Self {
        self.host.majority = Some(expected_members);
        self
    }

    /// Lets this node take keys even if the keys of its cluster then stop being linearizable. Default: a new member that lacks
    /// the [majority rule](Self::majority) or a store takes no keys in such a cluster, and is not ready.
    ///
    /// Use it to turn the rule off where a deploy replaces the nodes or their state directories, and remove it afterwards.
    pub fn end_linearizability(mut self) -> Self {
        self.host.ends_linearizability = true;
        self
    }

    /// How many members the cluster should have. Default: unknown.
    ///
    /// New nodes that reach only each other wait 30 s for their silent seeds, which may be a cluster. They begin at once
    /// if they are more than half of this number, and the silent seeds are fewer than half of it.
    pub fn expected_members(mut self, members: usize) -> Self {
        self.host.expected = members;
        self
    }

    /// Makes all fences higher than `floor`, such as the highest one in the application's database. At most 2^48. A new cluster begins by
    /// the time of day, so it needs this only if an earlier one had a clock in the future, or if fences came from another system.
    pub fn fence_above(mut self, floor: u64) -> Self {
        self.host.fence_above = self.host.fence_above.max(floor);
        self
    }
}

/// # This node's share of the keys
impl Builder {
    /// The node's failure domain, such as a data centre or a rack: 1 to 32 printable bytes. The first owners of a key
    /// are in different zones as far as possible. Default: none.
    pub fn zone(mut self, zone: impl Into<String>) -> Self {
        self.host.zone = Some(zone.into());
        self
    }

    /// The node's share of the keys relative to other nodes, from 0 to 1,024. Default: 1. A node with weight 0 owns no
    /// keys.
    pub fn weight(mut self, weight: u16) -> Self {
        self.host.weight = weight;
        self
    }

    /// Keeps this node out of the ring: it owns no values of maps or of Redis clients, and needs no store. It still takes its
    /// share, by [weight](Self::weight), of the services and the [work](Self::shards) that it registers, and can use maps.
    pub fn services_only(mut self) -> Self {
        self.host.services_only = true;
        self
    }

    /// Starts the node without keys, until [`Swimring::set_ready`] says that the application can serve them. Meanwhile it is a
    /// member, makes calls, and can publish and watch state.
    pub fn not_ready(mut self) -> Self {
        self.host.starts_ready = false;
        self
    }

    /// A key and a value that other members see in this node's profile. The front door uses `swimring.app`.
    /// At most 16 tags, each with a different key of 1 to 32 printable bytes and a value of at most 128.
    pub fn tag(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.host.tags.push((key.into(), value.into()));
        self
    }
}

/// # Tuning
impl Builder {
    /// Sets all membership timing for a kind of network. Default: [`Preset::Lan`]. Replaces earlier
    /// [`settings`](Self::settings).
    pub fn preset(self, preset: Preset) -> Self {
        self.settings(Settings::preset(preset))
    }

    /// Lets a member be paused or cut off for this long without losing its keys or tasks. Each failover takes longer
    /// accordingly, unless the member's host reports that its process is gone. Set it on all nodes.
    ///
    /// It is raised to 2 s, or lowered to 60 s. By default, the preset decides, and [majority mode](Self::majority) tolerates 0.5 s.
    pub fn tolerate(mut self, silence: Duration) -> Self {
        self.host.tolerance = Tolerance::of(silence);
        self
    }

    /// Sets each membership setting, if no preset fits. Default: those of [`Preset::Lan`].
    pub fn settings(mut self, settings: Settings) -> Self {
        self.host.membership = settings;
        self
    }

    /// How long a connection may be silent before it counts as lost, for gossip and calls alike. At least 1 s;
    /// shorter values are raised. Default: 10 min for gossip and 2 min for calls.
    ///
    /// Gossip connections need more than the time between two probes of the same member, because nothing else keeps
    /// them alive.
    pub fn idle_timeout(mut self, timeout: Duration) -> Self {
        let timeout = timeout.max(IDLE_MIN);
        self.host.idle = IdleTimeouts { gossip: timeout, calls: timeout };
        self
    }

    /// The number of arcs on the ring, as a power of two: 8 to 24. Default: 20 (1,048,576 arcs). Must be the same on
    /// all nodes of a cluster: others are refused.
    pub fn arcs_log2(mut self, arcs_log2: u32) -> Self {
        self.host.placement = Placement { arcs_log2 };
        self
    }

    /// How keys are hashed. Default: [`Hashing::Keyed`]. Must be the same on all nodes of a cluster: others are
    /// refused.
    pub fn hashing(mut self, hashing: Hashing) -> Self {
        self.host.hashing = hashing;
        self
    }

    /// How many calls and bytes this node accepts from other nodes, and how long the bodies of its own calls may be.
    /// A call above a limit is refused at once, and has not run. Default: [`Limits::default`], with bodies of up to
    /// 16 MiB. Bodies can have at most 128 MiB.
    pub fn limits(mut self, limits: Limits) -> Self {
        self.host.limits = limits;
        self
    }

    /// The source of sockets, time, randomness, files and threads. Default: the operating system. Tests can replace it.
    pub fn system(mut self, system: Arc<dyn System>) -> Self {
        self.host.system = system;
        self
    }

    /// A journal that the application fills from its log, for `swimring events`. The node then writes nothing to it. Default: the node
    /// keeps a journal of its own events and warnings.
    pub fn journal(mut self, journal: Journal) -> Self {
        self.host.journal = journal;
        self.host.log = Default::default();
        self
    }
}

/// For the settings that options stand for. Applications cannot name that type.
#[doc(hidden)]
impl From<HostSettings> for Builder {
    fn from(host: HostSettings) -> Self {
        Self {
            host,
            values: ValuesSetup::default(),
            environment: None,
            #[cfg(feature = "admin")]
            admin: Default::default(),
            work: Vec::new(),
            keys: Vec::new(),
            node: NodeSlot::new(),
            invalid_service: None,
        }
    }
}

impl Debug for Builder {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder")
            .field("identity", &self.host.identity)
            .field("listen", &self.host.listen)
            .field("seeds", &self.host.seeds)
            .finish_non_exhaustive()
    }
}
