//! Finds the reasons why this node does not serve, and publishes what its [`Eligibility`] derives from them.

use std::time::Duration;

use swimring_membership::{
    BaseLease, Commitments, Fault, Founding, Impairment, Incarnation, Instant, Phase, StopStage,
};

use super::Control;
use crate::eligibility::crash_loop::CrashLoop;
use crate::eligibility::{Cause, Eligibility, Reason};
use crate::leases::InheritedLease;
use crate::rivals::Rivalry;

/// The part of this node's record that follows from its eligibility.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) struct Announcement {
    phase: Phase,
    impairment: Option<Impairment>,
    commitments: Commitments,
}

impl Announcement {
    /// What the first record of a process says.
    pub(super) fn first() -> Self {
        Self { phase: Phase::Joining, impairment: None, commitments: Commitments::default() }
    }
}

impl Control {
    /// The detector of each reason. It runs after each input, so it has to be cheap at a node that serves.
    fn detects(&self, now: Instant, reason: Reason) -> bool {
        let is_reported = self.reported.contains(reason);
        let fault = || self.ejection.impairment().map(|impairment| impairment.fault);
        match reason {
            Reason::NameLost
            | Reason::AwaitsSavedNodes
            | Reason::Leaving
            | Reason::Cordoned
            | Reason::DiskFails
            | Reason::Loading => is_reported,
            Reason::OtherCluster => is_reported && (self.seeks_seed() || !self.membership.refusing_seeds().is_empty()),
            Reason::SeedEmpty | Reason::SeedsUnresolved => is_reported && self.seeks_seed(),
            Reason::AwaitsSeeds => {
                !self.membership.is_joined() && matches!(self.membership.founding(), Founding::Awaits(_))
            }
            // Until then, the phase of a joiner says that the node does not know the members.
            Reason::NotReady | Reason::KeptCordon => is_reported && self.membership.is_joined(),
            Reason::SeedsSilent => !self.membership.is_joined(),
            Reason::StuckRuntime => fault() == Some(Fault::StuckRuntime),
            Reason::BlockedPort => fault() == Some(Fault::BlockedPort),
            Reason::Ejected => self.ejection.impairment().is_some_and(|impairment| impairment.is_ejected),
            Reason::NoMajority => self.majority.lease_until().is_some_and(|until| until <= now),
            Reason::LacksRule | Reason::LacksStore | Reason::ListFull => self.gate.refusal() == Some(reason),
            Reason::SilentStore => self.majority.is_on_probation(),
            Reason::Unreached => !self.reach.may_own(),
            Reason::CrashLoop => self.probation.cause() == Some(Cause::Crashes),
            Reason::Flapping => self.probation.cause() == Some(Cause::Removals),
            Reason::NoRoom => is_reported && self.membership.record().phase() != Phase::Ready && self.others_own_keys(),
            Reason::Preparing => self.is_preparing(is_reported),
            Reason::Unconfirmed => is_reported || !self.membership.is_confirmed() || !self.ejection.may_serve(),
        }
    }

    /// Whether the node has met no other member, and has never had a majority.
    fn seeks_seed(&self) -> bool {
        let has_had_majority = self.majority.lease_until() > Some(Instant::ORIGIN);
        self.is_joining(self.me) && self.membership.roster().iter().nth(1).is_none() && !has_had_majority
    }

    /// In a mass start, the rings and claims of a new owner would take the CPU from its handshakes.
    fn is_preparing(&self, lacks_ring: bool) -> bool {
        let is_next_step = self.membership.record().phase() == Phase::Joining && self.reach.may_own();
        is_next_step && (lacks_ring || self.peers.has_dials_queued()) && self.others_own_keys()
    }

    /// Returns whether that has changed the node's record.
    pub(super) fn update_eligibility(&mut self, now: Instant) -> bool {
        self.follow_rivals(now);
        self.join_through_voters(now);
        self.gate.follow(&self.majority, &self.membership);
        self.follow_probation(now);
        self.majority.set_abstains(self.gate.refusal().is_some());
        self.majority.set_disk_fails(self.reported.contains(Reason::DiskFails));
        let reasons = Reason::ALL.iter().copied().filter(|reason| self.detects(now, *reason)).collect();
        self.eligibility.follow(reasons);

        let phase = self.eligibility.phase();
        let owns_keys = phase == Phase::Ready && self.membership.record().profile().weight > 0;
        self.gate.note_ownership(owns_keys);
        if owns_keys {
            self.majority.note_ownership();
        }
        let mut commitments = Commitments::default();
        commitments.stops_tasks = self.eligibility.stops_tasks();
        // A new member says so when it takes keys, which saves a record.
        commitments.follows_epochs = self.majority.follows_epochs() && !self.majority.is_newcomer();
        commitments.stop_stage = self.stop_stage;
        if let Some(inherited) = self.inherited_lease {
            commitments.base_lease = self.membership.base_lease().max(inherited.at(now));
        }
        self.announce(now, Announcement { phase, impairment: self.ejection.impairment(), commitments })
    }

    /// Once its voters have answered, a node need not wait for silent seeds. Keys may be waiting for its files.
    fn join_through_voters(&mut self, now: Instant) {
        if self.majority.follows_epochs() && self.majority.lease_until() > Some(now) {
            self.membership.ask_met_members();
        }
    }

    fn follow_rivals(&mut self, now: Instant) {
        let before = self.rivalry();
        self.rivals.follow(now, &self.majority, &self.membership);
        if self.rivalry() != before {
            self.membership.note_other_leases();
        }
    }

    /// Takes what the last process has stored of [`crashes_with_this_one`](Self::crashes_with_this_one).
    #[doc(hidden)]
    pub fn remember_crashes(&mut self, crashes: u32) {
        self.crash_loop = CrashLoop::after(crashes);
    }

    /// Takes the base lease that the last process has published. This one publishes its own from now on.
    #[doc(hidden)]
    pub fn remember_lease(&mut self, now: Instant, base: BaseLease) {
        self.inherited_lease = Some(InheritedLease::new(now, base));
    }

    pub(crate) fn rivalry(&self) -> Rivalry {
        self.rivals.rivalry()
    }

    /// How many processes of this node will have crashed in quick succession, if this one crashes now.
    #[doc(hidden)]
    pub fn crashes_with_this_one(&self) -> u32 {
        self.crash_loop.crashes_with_this_one()
    }

    /// A driver may have set the phase itself. That stands until the eligibility changes, or the driver asks for keys.
    fn announce(&mut self, now: Instant, announcement: Announcement) -> bool {
        if self.announced.replace(announcement) == Some(announcement) {
            return false;
        }
        let Announcement { phase, impairment, commitments } = announcement;
        self.membership.announce(now, phase, impairment, commitments);
        true
    }

    #[doc(hidden)]
    pub fn eligibility(&self) -> &Eligibility {
        &self.eligibility
    }

    /// Sets a reason that only the driver can detect.
    #[doc(hidden)]
    pub fn report(&mut self, now: Instant, reason: Reason, holds: bool) {
        if self.reported.contains(reason) != holds {
            self.reported.set(reason, holds);
            self.process_events(now);
        }
    }

    /// For how long from now the node may run calls and work. After a pause of `pause_max`, others may have its keys.
    #[doc(hidden)]
    pub fn liveness_lease(&self, now: Instant, pause_max: Duration) -> Option<Duration> {
        // Without a majority the node has no keys, and still answers calls to members, such as those of `swimring status`.
        let of_majority = self.majority.lease_until().filter(|until| now < *until);
        let length = of_majority.map_or(pause_max, |until| until.since(now).min(pause_max));
        self.eligibility.may_renew_lease().then_some(length)
    }

    /// The driver runs tasks for keys, and calls [`handle_tasks_ended`](Self::handle_tasks_ended).
    #[doc(hidden)]
    pub fn expect_tasks(&mut self) {
        self.eligibility.expect_tasks();
    }

    /// No task for a key was left under the record with this incarnation.
    #[doc(hidden)]
    pub fn handle_tasks_ended(&mut self, now: Instant, incarnation: Incarnation) {
        if self.membership.record().incarnation() == incarnation {
            self.eligibility.handle_tasks_ended();
            self.process_events(now);
        }
    }

    /// Tells the other members how far this node's shutdown is.
    #[doc(hidden)]
    pub fn advance_stop(&mut self, now: Instant, stage: StopStage) {
        self.stop_stage = self.stop_stage.max(stage);
        self.process_events(now);
    }

    /// Tells the other members that this node stays, although it has handed its keys over.
    #[doc(hidden)]
    pub fn revoke_hand_over(&mut self, now: Instant) {
        if self.stop_stage == StopStage::ServesClients {
            self.stop_stage = StopStage::Stays;
            self.process_events(now);
        }
    }

    /// Lets this node take keys even if that ends the epochs of its cluster.
    #[doc(hidden)]
    pub fn allow_ending_epochs(&mut self) {
        self.gate.open();
    }

    /// Sets whether the application wants this node to own keys. The node owns keys once it has joined its cluster and
    /// another member has dialled it successfully.
    pub fn take_keys(&mut self, now: Instant, takes_keys: bool) {
        self.report_and_announce(now, Reason::Cordoned, !takes_keys);
    }

    /// Sets whether the driver still builds the ring in which this node owns keys, or connects to its members. Meanwhile the node takes
    /// no keys from other members, because their calls would wait.
    pub fn set_lacks_ring(&mut self, now: Instant, lacks_ring: bool) {
        self.report_and_announce(now, Reason::Preparing, lacks_ring);
    }

    /// Sets whether the node still lacks what it needs to serve keys. It stays a joining member meanwhile.
    pub fn withhold_keys(&mut self, now: Instant, withholds_keys: bool) {
        self.report_and_announce(now, Reason::Loading, withholds_keys);
    }

    fn report_and_announce(&mut self, now: Instant, reason: Reason, holds: bool) {
        self.reported.set(reason, holds);
        self.announced = None;
        self.process_events(now);
    }
}
