//! Why a node is not ready. Health checks, errors of calls and responses of the router all take their reason from here.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use swimring_forwarder::wire::Refusal;
use swimring_forwarder::{NotExecuted, Outcome, Why};
use swimring_membership::{Fault, Founding, Phase};
use tokio::sync::watch;

use super::{CallResponse, Calls};
use crate::gossip::{Gossip, NameLost};
use crate::keeper::KeeperSlot;

/// Why a node is not ready.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum NotReady {
    NameLost,
    SeedsUnresolved,
    SeedsSilent,
    OtherCluster,
    AwaitsSavedNodes,
    NoMajority,
    Unreached,
    Cordoned,
    NoKeysYet,
    AwaitsSeeds,
    StuckRuntime,
    BlockedPort,
    DiskFails,
    SilentStore,
}

impl NotReady {
    /// Whether the node only owns no keys itself.
    fn forwards_calls(self) -> bool {
        matches!(self, Self::Unreached | Self::Cordoned | Self::NoKeysYet | Self::DiskFails)
    }

    /// Anonymous HTTP clients see this text, also in a header. So it is ASCII, and has no names or addresses.
    pub fn text(self) -> &'static str {
        match self {
            Self::NameLost => "another process has this node's name: give each node a name of its own",
            Self::SeedsUnresolved => {
                "no seed has let this node in yet: its seeds cannot be resolved; check their host names, or the source \
                 that lists them"
            }
            Self::SeedsSilent => {
                "no seed has let this node in yet: no other node has answered; start one, or check the seeds, their \
                 ports and the firewall (UDP)"
            }
            Self::OtherCluster => {
                "no seed has let this node in yet: a seed is in another cluster, or a certificate was refused; give \
                 all nodes the same token or CA and the same ring settings, and check their clocks"
            }
            Self::AwaitsSavedNodes => "the cluster waits for nodes with saved values",
            Self::NoMajority => "this node reaches no majority of its cluster",
            Self::Unreached => {
                "no other member has dialled both ports of this node yet: check --advertise, the port mapping and the \
                 firewall (UDP)"
            }
            Self::AwaitsSeeds => {
                "some seeds are silent and may have a cluster, so this node waits up to 30 s before it begins a new one"
            }
            Self::StuckRuntime => "the runtime of this node was stuck: it takes keys again once it has run for a while",
            Self::BlockedPort => {
                "most members have not answered this node on the port for calls: check the firewall (UDP)"
            }
            Self::DiskFails => "this node has to sync its writes, and its disk fails or hangs: see its log",
            Self::SilentStore => {
                "another member got no answer from this node's store: check the firewall (UDP) and the load"
            }
            Self::Cordoned => "this node is cordoned",
            Self::NoKeysYet => "this node does not take keys yet",
        }
    }
}

/// What other parts of the node know about its readiness, beyond the view.
pub(crate) struct Readiness {
    name_lost: watch::Receiver<Option<NameLost>>,
    has_met_other_cluster: Arc<AtomicBool>,
    /// A lookup has failed, and none has found another node.
    are_seeds_unresolved: AtomicBool,
    lacks_disk: AtomicBool,
    keeper: KeeperSlot,
}

impl Readiness {
    pub(crate) fn new(gossip: &Gossip) -> Self {
        Self {
            name_lost: gossip.name_lost.clone(),
            has_met_other_cluster: Arc::clone(&gossip.has_met_other_cluster),
            are_seeds_unresolved: AtomicBool::new(false),
            lacks_disk: AtomicBool::new(false),
            keeper: Arc::clone(&gossip.published.keeper),
        }
    }

    fn seed_mistake(&self) -> Option<NotReady> {
        if self.has_met_other_cluster.load(Ordering::Relaxed) {
            return Some(NotReady::OtherCluster);
        }
        self.are_seeds_unresolved.load(Ordering::Relaxed).then_some(NotReady::SeedsUnresolved)
    }
}

impl Calls {
    pub(crate) fn set_seeds_unresolved(&self, are_unresolved: bool) {
        self.readiness.are_seeds_unresolved.store(are_unresolved, Ordering::Relaxed);
    }

    pub(crate) fn set_lacks_disk(&self, lacks_disk: bool) {
        self.readiness.lacks_disk.store(lacks_disk, Ordering::Relaxed);
    }

    pub(crate) fn has_majority(&self) -> bool {
        self.majority.as_ref().is_none_or(|majority| majority.has_lease(self.clock.now()))
    }

    /// Of several reasons, returns the one that causes the others.
    pub fn why_not_ready(&self) -> Option<NotReady> {
        if self.readiness.name_lost.borrow().is_some() {
            return Some(NotReady::NameLost);
        }
        let view = self.view();
        let own = view.member(view.me().node).expect("a node lists itself");
        let phase = own.record.phase();
        let has_lost_majority = self.majority.as_ref().is_some_and(|majority| majority.is_lost());
        let seeks_seed = phase == Phase::Joining && view.members().nth(1).is_none() && !has_lost_majority;
        if seeks_seed && let Some(mistake) = self.readiness.seed_mistake() {
            return Some(mistake);
        }
        if self.readiness.keeper.get().is_some_and(|keeper| keeper.awaits_nodes()) {
            return Some(NotReady::AwaitsSavedNodes);
        }
        if matches!(view.founding(), Founding::Awaits(_)) {
            return Some(NotReady::AwaitsSeeds);
        }
        if let Some(impairment) = own.record.impairment() {
            let is_stuck = impairment.fault == Fault::StuckRuntime;
            return Some(if is_stuck { NotReady::StuckRuntime } else { NotReady::BlockedPort });
        }
        if !self.has_majority() {
            return Some(NotReady::NoMajority);
        }
        match phase {
            Phase::Ready if own.state.is_present() && self.is_confirmed_now(&view) => None,
            Phase::Ready => Some(NotReady::NoKeysYet),
            Phase::Joining if self.readiness.lacks_disk.load(Ordering::Relaxed) => Some(NotReady::DiskFails),
            Phase::Joining if self.majority.as_ref().is_some_and(|majority| majority.standing().is_on_probation) => {
                Some(NotReady::SilentStore)
            }
            Phase::Joining if seeks_seed => Some(NotReady::SeedsSilent),
            Phase::Joining => Some(NotReady::Unreached),
            Phase::Draining => Some(NotReady::Cordoned),
        }
    }

    /// Why this node is not ready, if that explains why a call or a stream has reached no owner.
    pub fn cause_of(&self, why: Why) -> Option<NotReady> {
        match why {
            Why::NoOwner => self.why_not_ready(),
            Why::Deadline | Why::Leaving | Why::Unsent(_) | Why::Refused(Refusal::NotOwner | Refusal::Unconfirmed) => {
                self.why_not_ready().filter(|cause| !cause.forwards_calls())
            }
            _ => None,
        }
    }

    /// Adds the [cause](Self::cause_of) to an error.
    pub fn explain(&self, error: NotExecuted) -> NotExecuted {
        self.cause_of(error.why()).map_or(error, |cause| error.caused_by(cause.text()))
    }

    pub(super) fn explained(&self, mut response: CallResponse) -> CallResponse {
        if let Outcome::NotExecuted(error) = &mut response.outcome {
            *error = self.explain(*error);
        }
        response
    }
}
