//! What the application and the data plane ask of the gossip thread.

use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use quinn::Connection;
use swimring_membership::{Incarnation, Instant, InvalidProfile, NodeId, Peer, Profile, StopStage, WorkOffer};
use swimring_proto::affiliation::{Lookup, Refused};
use swimring_proto::eligibility::Reason;
use tokio::sync::oneshot;

use super::Driver;
use crate::log_event;
use crate::telemetry::metrics;

/// A request of the application, or of the data plane.
pub(crate) enum ControlRequest {
    /// Merge a member record, which the given node sent as its reason for a refusal. Answered once it is in the
    /// published view.
    Merge(NodeId, Vec<u8>, oneshot::Sender<()>),
    /// Answered once everything that is known now is in the published view.
    Publish(oneshot::Sender<()>),
    /// The addresses to join through: those of the seeds, or else remembered ones.
    Seeds(Vec<SocketAddr>),
    /// What the configured seeds stand for.
    LookedUp(Box<Lookup>),
    /// The seeds may leave out members that are down, so one silent seed may stand for a whole cluster.
    SeedsAreListed,
    /// The node's store has a value.
    StoredValue,
    /// Publish how far the shutdown is. Answered once the published view says so.
    Stop(StopStage, oneshot::Sender<()>),
    /// Publish that the node stays after a hand-over.
    RevokeHandOver,
    /// Give up the keys permanently. Answered once the published view says so.
    Drain(oneshot::Sender<()>),
    /// Give up the keys while this is true. Answered once the published view says so.
    Cordon(bool, oneshot::Sender<()>),
    /// Begin or end a cordon that outlasts restarts. Answered with whether that has reached the state directory.
    KeepCordon(bool, oneshot::Sender<bool>),
    /// Stop waiting for a seed, and begin a cluster. The seeds are still tried afterwards.
    BeginAlone,
    /// Go on with the members that answer although they are no majority. Answered with false if they are one.
    ResetMajority(oneshot::Sender<bool>),
    /// Find out soon whether this node still reaches a majority.
    ConfirmMajority,
    /// Whether a reason not to serve holds.
    Report(Reason, bool),
    /// No task for a key was left under the record with this incarnation.
    TasksEnded(Incarnation),
    /// Return whether the node has joined its cluster, or begun one.
    IsJoined(oneshot::Sender<bool>),
    /// Return the peers that cannot be connected to for gossip.
    Unreached(oneshot::Sender<Vec<Peer>>),
    /// Return for how much longer this node has to be steady, if it is on probation.
    ProbationLeft(oneshot::Sender<Option<Duration>>),
    /// Return the seeds that keep this node from founding a cluster.
    RefusingSeeds(oneshot::Sender<Vec<SocketAddr>>),
    /// Return the recent refusals between this node and other clusters.
    OtherClusters(oneshot::Sender<Vec<Refused>>),
    /// Return the gossip connections.
    Connections(oneshot::Sender<Vec<Connection>>),
    Profile(Box<dyn FnOnce(&mut Profile) + Send>, oneshot::Sender<ProfileChanged>),
    /// List this work in the node's record. Answered once the published view says so.
    OfferWork(Vec<WorkOffer>, oneshot::Sender<()>),
    /// Take only higher fences from now on.
    RememberFence(u64),
    /// Write the records of jobs to the state directory.
    StoreJobs(Vec<swimring_proto::jobs::Record>),
    /// Take a higher fence now.
    RaiseFence(u64, oneshot::Sender<()>),
    /// Advertise these addresses for gossip and for calls. Answered once the published view says so.
    Move([SocketAddr; 2], oneshot::Sender<()>),
    /// Tell the other members that this node leaves. Answered when the messages were handed to the transport.
    Leave(oneshot::Sender<()>),
    /// End without telling the other members.
    Close,
}

/// The result of a profile change, or the panic of the closure that made it.
pub(crate) type ProfileChanged = std::thread::Result<Result<(), InvalidProfile>>;

impl Driver {
    pub(super) fn on_control_request(&mut self, request: ControlRequest) -> bool {
        let now = self.clock.now();
        match request {
            ControlRequest::Merge(from, record, done) => {
                if let Err(problem) =
                    self.control.command(now, |membership| membership.merge_record(now, from, &record))
                {
                    metrics::dropped("record");
                    if self.port.should_log_about(&from, &problem) {
                        log_event!(self.log, WARN, %problem, node = %from, "a node refused a call with an invalid member record as its reason");
                    }
                }
                self.publish_waiters.push(done);
            }
            ControlRequest::Report(reason, holds) => self.control.report(now, reason, holds),
            ControlRequest::Publish(done) => self.publish_waiters.push(done),
            ControlRequest::Unreached(reply) => _ = reply.send(self.control.unreached(now).into_iter().collect()),
            ControlRequest::ProbationLeft(reply) => _ = reply.send(self.control.probation_left(now)),
            ControlRequest::RefusingSeeds(reply) => _ = reply.send(self.control.membership().refusing_seeds()),
            ControlRequest::Seeds(seeds) => {
                self.control.command(now, |membership| membership.join(now, &seeds));
                self.seeds = seeds;
            }
            ControlRequest::LookedUp(lookup) => self.control.handle_lookup(now, *lookup),
            ControlRequest::OtherClusters(reply) => _ = reply.send(self.control.refusals(now)),
            ControlRequest::SeedsAreListed => self.control.note_listed_seeds(now),
            ControlRequest::StoredValue => self.control.handle_stored_value(),
            ControlRequest::Stop(stage, done) => {
                self.control.advance_stop(now, stage);
                self.publish_waiters.push(done);
            }
            ControlRequest::RevokeHandOver => self.control.revoke_hand_over(now),
            ControlRequest::Drain(done) => {
                self.control.command_majority(now, |majority| majority.begin_to_leave(now));
                self.control.report(now, Reason::Leaving, true);
                self.publish_waiters.push(done);
            }
            ControlRequest::Cordon(cordoned, done) => {
                self.control.take_keys(now, !cordoned);
                self.publish_waiters.push(done);
            }
            ControlRequest::KeepCordon(is_kept, stored) => {
                self.control.report(now, Reason::KeptCordon, is_kept);
                self.state.store_cordon(is_kept, stored);
            }
            ControlRequest::BeginAlone => self.begin_alone(now),
            ControlRequest::ResetMajority(reply) => _ = reply.send(self.reset_majority(now)),
            ControlRequest::ConfirmMajority => self.control.command_majority(now, |majority| majority.renew_soon(now)),
            ControlRequest::TasksEnded(incarnation) => self.control.handle_tasks_ended(now, incarnation),
            ControlRequest::IsJoined(reply) => {
                // The caller may ask next whether the node has moved.
                self.follow_past();
                _ = reply.send(self.control.membership().is_joined());
            }
            ControlRequest::Connections(done) => {
                let _ = done.send(self.conns.values().map(|conn| conn.connection.clone()).collect());
            }
            ControlRequest::Profile(change, done) => {
                // The application's closure may panic. The profile is unchanged then, and the node keeps running.
                let state = || self.control.command(now, |membership| membership.update_profile(now, change));
                let _ = done.send(catch_unwind(AssertUnwindSafe(state)));
            }
            ControlRequest::OfferWork(work, done) => {
                self.control.command(now, |membership| membership.update_offers(now, |offers| offers.work = work));
                self.publish_waiters.push(done);
            }
            ControlRequest::RememberFence(fence) => {
                self.control.command(now, |membership| membership.remember_fence(fence))
            }
            ControlRequest::RaiseFence(floor, done) => {
                if self.control.membership().fence() <= floor {
                    self.control.command(now, |membership| {
                        membership.remember_fence(floor);
                        membership.hold(true);
                    });
                }
                self.publish_waiters.push(done);
            }
            ControlRequest::StoreJobs(records) => self.state.store_jobs(records),
            ControlRequest::Move([gossip, calls], done) => {
                self.control.move_to(now, gossip, calls);
                tracing::info!(%gossip, %calls, "this node is now advertised at another address");
                self.publish_waiters.push(done);
            }
            ControlRequest::Leave(done) => {
                self.control.command(now, |membership| membership.leave(now));
                self.settle();
                let _ = done.send(());
            }
            ControlRequest::Close => return false,
        }
        true
    }

    fn begin_alone(&mut self, now: Instant) {
        self.control.command(now, |membership| {
            membership.join(now, &[]);
            membership.join(now, &self.seeds);
        });
    }

    fn reset_majority(&mut self, now: Instant) -> bool {
        let is_reset = self.control.reset_majority(now);
        if is_reset {
            log_event!(
                self.log,
                WARN,
                event = "majority_reset",
                "an operator has let this node continue without a majority"
            );
            if !self.control.membership().is_joined() {
                self.begin_alone(now);
            }
        }
        is_reset
    }
}
