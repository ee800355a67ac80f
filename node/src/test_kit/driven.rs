//! A whole node for a simulator that has its own clock and network, as `swimring-sim` does.
//!
//! The simulator hands in datagrams and the time, and takes out the datagrams that the node has sent.

use std::fmt;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::task::AtomicWaker;
use swimring_membership::{Name, Rng};
use swimring_runtime::lock::Lock;
use tokio::runtime::Runtime;

use super::host::Clock;
use super::network::Network;
use super::panics::{Fatal, PanicWatch};
use super::system::SimulatedSystem;
use crate::status::compat::Situation;
use crate::status::{Assessment, Problem};
use crate::{Builder, StartError, Swimring};

pub mod values;

pub use super::disk::Disk;
pub use super::network::Datagram;

/// Where a process runs.
#[derive(Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Machine {
    /// The cluster in its certificate.
    pub cluster: Name,
    /// The node in its certificate.
    pub name: Name,
    /// The address for gossip. Calls use the next port.
    pub address: SocketAddr,
    /// Holds the state directory.
    pub disk: Disk,
    /// The source of all random numbers of the process.
    pub random: Rng,
}

/// A process with a node. Dropping it kills it.
pub struct Process {
    runtime: Runtime,
    node: Swimring,
    network: Network,
    /// Woken when no task of the runtime is ready.
    idle: Arc<AtomicWaker>,
    uptime: Duration,
}

impl fmt::Debug for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Process({})", self.node.name())
    }
}

impl Process {
    /// Starts a node at the time `now` of the simulation.
    ///
    /// # Errors
    /// If the node does not start.
    pub fn start(now: Duration, machine: Machine, app: impl FnOnce(Builder) -> Builder) -> Result<Self, StartError> {
        let idle = Arc::new(AtomicWaker::new());
        let parked = Arc::clone(&idle);
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_time().start_paused(true).on_thread_park(move || parked.wake());
        let runtime = runtime.build().expect("a runtime without sockets needs nothing of the system");
        let network = Network::with_outbox();
        let system = SimulatedSystem {
            cluster: machine.cluster,
            name: machine.name,
            address: machine.address.ip(),
            behind_vpn: None,
            network: network.clone(),
            clock: Clock::new(&runtime, now),
            quic_runtime: Arc::new(quinn::TokioRuntime),
            gossip_runtime: None,
            random: Lock::new(machine.random),
            disk: machine.disk,
            ahead_ms: Arc::default(),
        };
        let builder = app(Builder::new("identity").listen(machine.address).simulated(Arc::new(system)));
        let node = runtime.block_on(builder.start())?;
        Ok(Self { runtime, node, network, idle, uptime: Duration::ZERO })
    }

    /// The node. Its futures have to run in a [task of the process](Self::spawn).
    pub fn node(&self) -> &Swimring {
        &self.node
    }

    /// Adds a task, which begins in the next [`run`](Self::run).
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.runtime.spawn(task);
    }

    /// Puts a datagram into its socket.
    pub fn handle_datagram(&self, datagram: Datagram) {
        self.network.receive(datagram);
    }

    /// Moves the clock forward to `uptime` after the start, and runs tasks until none is ready.
    ///
    /// # Panics
    /// If a task has panicked.
    pub fn run(&mut self, uptime: Duration) {
        let passed = uptime.saturating_sub(self.uptime);
        self.uptime += passed;
        let panics = PanicWatch::begin(Fatal::All);
        self.runtime.block_on(async {
            tokio::time::advance(passed).await;
            let mut has_waited = false;
            poll_fn(|context| {
                if std::mem::replace(&mut has_waited, true) {
                    return Poll::Ready(());
                }
                self.idle.register(context.waker());
                Poll::Pending
            })
            .await;
        });
        if let Some(panic) = panics.take_fatal() {
            std::panic::resume_unwind(Box::new(panic.message));
        }
    }

    /// The datagrams that the node has sent since the last call.
    pub fn take_sent(&self) -> Vec<Datagram> {
        self.network.take_outbox()
    }
}

/// Asks all members for their reports, as `swimring status` does.
pub async fn survey(node: &Swimring, expected: usize) -> Situation {
    node.host.survey(expected).await.into()
}

/// Like [`survey`], and the first line of `swimring status`, which knows more than a `Situation` holds.
pub async fn survey_with_summary(node: &Swimring, expected: usize) -> (Situation, String) {
    let assessment = Assessment::from(node.host.survey(expected).await);
    let summary = assessment.summary(&assessment.problems());
    (assessment.into_survey().into(), summary)
}

/// Why `swimring check` would fail.
pub async fn restart_blockers(node: &Swimring, expected: usize) -> Vec<String> {
    Assessment::from(node.host.survey(expected).await).restart_blockers()
}

/// The problems that `swimring status` lists.
pub async fn problems(node: &Swimring) -> Vec<Problem> {
    Assessment::from(node.host.survey(1).await).problems()
}
