//! Fences: numbers that order the owners of a key over time.
//!
//! A node takes a fence above every one that it knows when its ring changes, or when others may have owned its keys for
//! a while. Nodes that see the same members share the highest of their fences. A new owner is therefore above all
//! earlier owners, even above one whose fence it did not know when it gained the key.

use super::Membership;
use crate::{Formats, NodeId};

/// How far one message can raise the highest known fence beyond `FENCE_MAX`. A false fence must leave room for higher ones.
const LEAP_MAX: u64 = 1 << 24;

/// The highest fence that a node believes at once. Those of 0.1.3 and earlier do so only while they join.
pub const FENCE_MAX: u64 = 1 << 48;

#[derive(Clone, Debug, Default)]
pub(super) struct Fences {
    /// The fence under which this node owns its keys.
    own: u64,
    /// The roster version for which `own` holds.
    version: Option<u64>,
    /// The highest known fence, this node's own included.
    heard: u64,
    /// The fence of the time of day at which this process started, until the node has taken it.
    of_start: Option<u64>,
    /// Whether an earlier process of this node has known other members.
    had_company: bool,
}

impl Membership {
    /// Restores the highest fence that an earlier process of this node knew.
    pub fn remember_fence(&mut self, fence: u64) {
        self.fences.heard = self.fences.heard.max(fence);
    }

    /// Makes a new cluster begin above all earlier ones, with a fence that stands for the time of day.
    #[doc(hidden)]
    pub fn begin_fences_at(&mut self, fence: u64, had_company: bool) {
        self.fences.of_start = Some(fence);
        self.fences.had_company = had_company;
    }

    /// Whether all members would follow a large step. A node that is alone may yet meet those of its last process.
    fn may_leap(&self) -> bool {
        self.is_joined()
            && (self.roster.present_count() > 1 || !self.fences.had_company)
            && self.roster.iter().all(|(_, member)| member.record.formats().contains(Formats::HIGH_FENCES))
    }

    /// Raises the highest known fence to one that `from` reports. Reports of non-members are ignored.
    pub(super) fn note_fence(&mut self, from: NodeId, fence: u64) {
        if fence <= self.fences.heard || self.roster.present(from).is_none() {
            return;
        }
        let highest = self.fences.heard.saturating_add(LEAP_MAX).max(FENCE_MAX);
        if fence > highest {
            self.stats.implausible += 1;
        }
        self.fences.heard = self.fences.heard.max(fence.min(highest));
    }

    /// Takes a fence from a seed. A joining node trusts it, as it trusts the seed's member list.
    pub(super) fn note_seed_fence(&mut self, from: NodeId, fence: u64) {
        if self.is_joined() {
            self.note_fence(from, fence);
        } else {
            self.fences.heard = self.fences.heard.max(fence.min(FENCE_MAX));
        }
    }

    /// Takes over the fence of a node that sees the same members, up to the highest known one.
    pub(super) fn share_fence(&mut self, fence: u64) {
        if self.fences.version == Some(self.roster.version()) {
            self.fences.own = self.fences.own.max(fence.min(self.fences.heard));
        }
    }

    /// Records that this node now owns keys according to its current view, and returns its fence.
    ///
    /// With `takes_new_fence`, the fence is a new one above all known ones, because the node may have gained keys since
    /// the last call.
    pub fn hold(&mut self, takes_new_fence: bool) -> u64 {
        if takes_new_fence {
            if let Some(fence) = self.fences.of_start
                && self.may_leap()
            {
                self.fences.of_start = None;
                self.remember_fence(fence);
            }
            self.fences.heard = self.fences.heard.saturating_add(1);
            self.fences.own = self.fences.heard;
        }
        self.fences.version = Some(self.roster.version());
        self.fences.own
    }

    /// The fence under which this node owns its keys.
    pub fn fence(&self) -> u64 {
        self.fences.own
    }

    /// The fence for the current view, or 0 if this node does not own keys by it yet.
    pub(super) fn fence_of_view(&self) -> u64 {
        if self.fences.version == Some(self.roster.version()) { self.fences.own } else { 0 }
    }

    /// The highest known fence, this node's own included.
    pub(super) fn fence_heard(&self) -> u64 {
        self.fences.heard
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;
    use crate::testing::{cluster, node, profile};
    use crate::wire::Message;
    use crate::{Incarnation, Instant, Phase, Record};

    #[test]
    fn one_false_fence_raises_the_known_one_by_a_limited_amount() {
        let mut node = node("a");
        let member = node.id();
        node.note_fence(member, u64::MAX);
        assert_eq!(node.fence_heard(), FENCE_MAX);
        node.note_fence(member, u64::MAX);
        assert_eq!(node.fence_heard(), FENCE_MAX + LEAP_MAX);
        assert_eq!(node.stats.implausible, 2);
        node.note_fence(member, 3);
        assert_eq!(node.hold(true), FENCE_MAX + LEAP_MAX + 1, "a new fence is above all known ones");
    }

    #[test]
    fn a_non_member_cannot_raise_the_fence() {
        let mut node = node("a");
        node.note_fence(NodeId::from_u128(7), 5);
        assert_eq!(node.fence_heard(), 0);
    }

    #[test]
    fn a_fence_is_shared_only_for_the_view_it_belongs_to() {
        let mut node = node("a");
        let own = node.hold(true);
        node.note_fence(node.id(), own + 9);
        node.share_fence(own + 5);
        assert_eq!(node.fence(), own + 5);
        assert_eq!(node.fence_of_view(), own + 5);
        node.restate(Instant::ORIGIN);
        node.share_fence(own + 9);
        assert_eq!(node.fence(), own + 5);
        assert_eq!(node.fence_of_view(), 0, "the new view is not published yet");
        assert_eq!(node.hold(true), own + 10);
    }

    #[test]
    fn member_lists_carry_the_highest_known_fence() {
        let mut node = node("a");
        let now = Instant::from_millis(1_000);
        let seed = Record::mint(&cluster(), &profile("b", 2), Incarnation::new(1, 0), Phase::Ready, 1);
        node.on_seeds(now, &[seed.profile().gossip]);
        let hears = |node: &mut Membership, message: Message| {
            let mut bytes = Vec::new();
            message.encode(&mut bytes);
            node.handle_message(now, seed.peer(), &bytes).expect("the message is valid");
            node.fence_heard()
        };
        let list = Message::JoinReply { list: 1, part: 0, parts: 1, settled: true, fence: 7, rows: Vec::new() };
        assert_eq!(hears(&mut node, list), 7);
        node.admit_and_spread(now, seed.clone());
        assert_eq!(hears(&mut node, Message::Rows { fence: 9, rows: Vec::new() }), 9);
    }
}
