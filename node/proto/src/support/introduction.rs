//! Makes a node that takes keys wait for their former owners, while no verdict can tell whether those have heard of it.
//!
//! An owner that is cut off serves under the lease that it has. So the node holds requests until each has answered it,
//! or has lost its lease.

use std::time::Duration;

use swimring_membership::{Instant, NodeId};

use super::Context;
use super::countdowns::Countdowns;
use super::regime::TRUSTED_AFTER;

/// The pauses between the polls that ask the owners. Each is as long as the wait so far, within these bounds.
const PAUSE_MIN: Duration = Duration::from_millis(40);
const PAUSE_MAX: Duration = Duration::from_millis(400);

#[derive(Debug, Default)]
pub(super) struct Introduction {
    /// When the node has announced that it takes keys. `None`: it has none.
    since: Option<Instant>,
    /// The members that may not know of that.
    awaited: Vec<NodeId>,
    poll_at: Instant,
}

impl Introduction {
    /// `former_owners` are the members that the node has to wait for if it has only now taken keys.
    pub(super) fn follow(
        &mut self,
        now: Instant,
        context: Context<'_>,
        countdowns: &Countdowns,
        former_owners: impl FnOnce() -> Vec<NodeId>,
    ) {
        let Context { membership, majority } = context;
        if !membership.member(membership.id()).is_some_and(|me| me.owns()) {
            *self = Self::default();
            return;
        }
        let Some(since) = self.since else {
            *self = Self { since: Some(now), awaited: former_owners(), poll_at: now + PAUSE_MIN };
            return;
        };
        // A member that stays present for so long talks to the others, and has heard of this node from them.
        let may_be_cut_off = |node| now < since + TRUSTED_AFTER && membership.roster().present(node).is_some();
        let may_serve = |node| countdowns.contains(node) || may_be_cut_off(node);
        self.awaited.retain(|node| may_serve(*node) && !majority.has_heard_of(*node, since));
    }

    pub(super) fn is_done(&self) -> bool {
        self.awaited.is_empty()
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        (!self.is_done()).then_some(self.poll_at)
    }

    /// Whether the node should ask the members now.
    pub(super) fn take_poll(&mut self, now: Instant) -> bool {
        let Some(since) = self.since.filter(|_| !self.is_done() && self.poll_at <= now) else { return false };
        self.poll_at = now + now.since(since).clamp(PAUSE_MIN, PAUSE_MAX);
        true
    }
}
