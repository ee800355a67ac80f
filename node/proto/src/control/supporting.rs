//! Connects the leases that voters end to membership, to the majority rule and to the gossip connections.

use std::time::Duration;

use swimring_membership::{Instant, NodeId, Peer, State};

use super::Control;
use crate::leases::{Tolerance, outlasting};
use crate::majority::{self, Remembered};
use crate::support::{Context, Message, Permission, Support};

impl Control {
    /// Lengthens the leases. Call it first, and with settings to which the tolerance has been applied.
    #[doc(hidden)]
    pub fn tolerate(&mut self, tolerance: Tolerance) {
        self.support.tolerate(tolerance);
    }

    /// Takes what the last process has stored of its votes.
    #[doc(hidden)]
    pub fn remember_votes(&mut self, now: Instant, stored: Remembered) {
        self.majority.remember(now, stored);
        if self.majority.standing().has_vote {
            self.support.note_restart(now);
        }
        self.process_events(now);
    }

    /// How far the voters allow this node to serve the keys of services, routers and the front door.
    #[doc(hidden)]
    pub fn permission_for_keys(&self) -> Permission {
        self.support.for_keys()
    }

    /// How far the voters allow this node to run tasks.
    #[doc(hidden)]
    pub fn permission_for_tasks(&self) -> Permission {
        self.support.for_tasks()
    }

    /// For how much longer this node's failover is slow because of a hiccup.
    #[doc(hidden)]
    pub fn fallback_left(&self, now: Instant) -> Duration {
        self.support.fallback_left(now)
    }

    pub(super) fn with_support(&mut self, run: impl FnOnce(&mut Support, Context<'_>)) {
        run(&mut self.support, Context { membership: &self.membership, majority: &self.majority });
    }

    pub(super) fn on_support_message(&mut self, now: Instant, from: Peer, message: Message) {
        if self.membership.roster().present(from.id).is_none() || !self.may_share_votes() {
            return;
        }
        if message.seat().is_some_and(|seat| self.majority.is_outdated_by(seat)) {
            self.majority.renew_soon(now);
        }
        self.with_support(|support, context| support.handle_message(now, context, from.id, message));
    }

    pub(super) fn remove_unsupported(&mut self, now: Instant) {
        while let Some(member) = self.support.poll_unsupported() {
            self.membership.remove_unsupported(now, member.node, member.boot);
        }
    }

    /// A node without the rule may pass requests on to members that obey it, and then has to wait for their leases too.
    pub(super) fn expect_leases(&mut self) {
        let obeys_rule = self.majority.lease_until().is_some();
        let is_beside_epochs = !obeys_rule && self.gate.are_epochs_on();
        let length = outlasting(self.support.tolerance().lease());
        self.membership.expect_leases(if obeys_rule || is_beside_epochs { length } else { Duration::ZERO });
        // Without epochs, values rely on the ring too.
        self.membership.allow_leaseholders(self.majority.follows_epochs() || is_beside_epochs);
    }

    /// Follows a change of another member's state or incarnation.
    pub(super) fn count_down_leases(&mut self, now: Instant, node: NodeId, state: State, has_restarted: bool) {
        if has_restarted && self.majority.voters().any(|voter| voter == node) {
            self.support.note_restart_of_voter(now);
        }
        if state == State::Suspect {
            self.support.note_suspicion(now, node);
        }
    }

    /// Tells membership which of its removed members may still have a lease.
    pub(super) fn follow_leaseholders(&mut self, now: Instant) {
        self.with_support(|support, context| support.follow_members(now, context));
        let leaseholders = self.support.leaseholders(&self.membership);
        if self.membership.follow_voters(leaseholders, self.support.is_trusted(now)) {
            self.majority.on_view_changed(now);
        }
        // Without a mesh, one node polls for all, at its own pace.
        if let Some(at) = self.support.awaits_majority_from().filter(|_| self.membership.is_mesh()) {
            self.majority.renew_soon(at);
        }
    }

    pub(super) fn follow_own_leases(&mut self, now: Instant) {
        self.with_support(|support, context| support.follow_own(now, context));
        if self.support.take_introduction(now) {
            self.majority.ask_all();
        }
        self.majority.set_supported_until(self.support.long_lease_until());
        if std::mem::replace(&mut self.is_suspended, self.support.is_suspended()) != self.is_suspended {
            self.membership.note_other_leases();
        }
    }

    pub(crate) fn is_suspended(&self) -> bool {
        self.is_suspended
    }

    pub(super) fn send_for_support(&mut self, now: Instant) {
        while let Some((node, message)) = self.support.poll_transmit() {
            if self.may_share_votes() {
                self.send_repeated(now, node, message.encode());
            }
        }
    }

    /// The quorums of new voters need not share a member with earlier ones. So open promises travel with each acceptance
    /// of other voters, and with each list.
    pub(super) fn add_bequest(&self, now: Instant, message: &mut majority::Message) {
        let staying: Option<Vec<NodeId>> = if message.has_voters() {
            Some(self.majority.voters().collect())
        } else {
            self.majority.staying_voters().filter(|_| message.is_answer())
        };
        if let Some(staying) = staying {
            message.bequest = self.support.bequest(now, staying.into_iter());
        }
    }

    /// Passes a message to the majority rule, and takes the promises that it bequeaths.
    pub(super) fn vote_and_inherit(&mut self, now: Instant, from: NodeId, mut message: majority::Message) {
        let bequest = std::mem::take(&mut message.bequest);
        let is_acceptance = message.is_answer() && !message.has_voters();
        let voters_before = self.majority.digest_of_voters();
        self.majority.handle_message(now, &self.membership, from, message);
        if is_acceptance || self.majority.digest_of_voters() != voters_before {
            self.support.inherit(now, &bequest);
        }
    }
}
