//! Until when each member may have a lease. A voter's record and the sum of a quorum's answers both have this form.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_membership::{Instant, LeaseScope, NodeId};

use super::lengths::Lengths;
use super::message::{Named, wish_of};
use crate::leases::{at_least, outlasting};

/// For how long a voter reports a promise after its end. The poller has to know whether it was open when the poll began.
pub(super) const REPORTED_FOR: Duration = Duration::from_secs(4);

#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Promise {
    /// The latest process that has got one. 0: unknown.
    pub(super) boot: u32,
    pub(super) keys_until: Instant,
    pub(super) tasks_until: Instant,
    /// Whether the last poll has asked for [quick](Lengths::quick) leases, and the member has not been removed since.
    pub(super) is_quick: bool,
}

impl Promise {
    fn beginning(now: Instant, boot: u32, lengths: Lengths) -> Self {
        Self {
            boot,
            keys_until: now + outlasting(lengths.keys()),
            tasks_until: now + outlasting(lengths.tasks()),
            is_quick: lengths.is_quick(),
        }
    }

    /// What the member may do under it at some time. `None`: it has ended.
    pub(super) fn scope_at(self, time: Instant) -> Option<LeaseScope> {
        if time < self.keys_until {
            Some(LeaseScope::KeysAndTasks)
        } else {
            (time < self.tasks_until).then_some(LeaseScope::Tasks)
        }
    }

    fn outlasts(self, other: Self) -> bool {
        self.keys_until > other.keys_until || self.tasks_until > other.tasks_until
    }

    fn extend(&mut self, other: Self) {
        self.boot = self.boot.max(other.boot);
        self.keys_until = self.keys_until.max(other.keys_until);
        self.tasks_until = self.tasks_until.max(other.tasks_until);
    }
}

/// By the clock of the node that keeps them.
#[derive(Clone, Debug, Default)]
pub(super) struct Promises(BTreeMap<NodeId, Promise>);

/// Promises in a message.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Report(Vec<Reported>);

/// The times that are left of a promise. They are negative after their end.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Reported {
    node: NodeId,
    boot: u32,
    keys_ms: i32,
    tasks_ms: i32,
}

impl Report {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Promises {
    pub(super) fn get(&self, node: NodeId) -> Option<Promise> {
        self.0.get(&node).copied()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (NodeId, Promise)> {
        self.0.iter().map(|(node, promise)| (*node, *promise))
    }

    /// Promises the leases that a poll asks for.
    pub(super) fn give(&mut self, now: Instant, named: &[Named]) {
        for Named { node, wish } in named {
            let given = Promise::beginning(now, wish.boot, wish.lengths);
            let promise = self.0.entry(*node).or_default();
            promise.extend(given);
            promise.is_quick = given.is_quick;
        }
    }

    /// A lease removes its member only once. After a pause, a node answers the polls that have waited for it, and so renews
    /// its promise to itself. Each verdict without that node's answer would then seem to end the lease again.
    pub(super) fn note_removal(&mut self, node: NodeId) {
        if let Some(promise) = self.0.get_mut(&node) {
            promise.is_quick = false;
        }
    }

    /// Notes promises that a restarted voter may have given.
    pub(super) fn assume(&mut self, nodes: impl Iterator<Item = NodeId>, until: Instant) {
        let assumed = Promise { keys_until: until, tasks_until: until, ..Promise::default() };
        for node in nodes {
            self.0.entry(node).or_default().extend(assumed);
        }
    }

    pub(super) fn forget_old(&mut self, now: Instant) {
        self.0.retain(|_, promise| now < promise.tasks_until + REPORTED_FOR);
    }

    pub(super) fn report(&self, now: Instant, is_wanted: impl Fn(NodeId, Promise) -> bool) -> Report {
        let wanted = self.iter().filter(|(node, promise)| is_wanted(*node, *promise));
        let reported = wanted.map(|(node, promise)| Reported {
            node,
            boot: promise.boot,
            keys_ms: millis_left(now, promise.keys_until),
            tasks_ms: millis_left(now, promise.tasks_until),
        });
        Report(reported.collect())
    }

    /// The promises that the poller cannot infer from its poll. A process that has left needs none.
    pub(super) fn report_beyond(
        &self,
        now: Instant,
        named: &[Named],
        has_left: impl Fn(NodeId, u32) -> bool,
    ) -> Report {
        self.report(now, |node, promise| {
            let given = wish_of(named, node).map(|wish| Promise::beginning(now, wish.boot, wish.lengths));
            given.is_none_or(|given| promise.outlasts(given)) && !has_left(node, promise.boot)
        })
    }

    pub(super) fn merge(&mut self, now: Instant, report: &Report) {
        for reported in &report.0 {
            let promise = Promise {
                boot: reported.boot,
                keys_until: end_of(now, reported.keys_ms),
                tasks_until: end_of(now, reported.tasks_ms),
                is_quick: false,
            };
            self.0.entry(reported.node).or_default().extend(promise);
        }
    }
}

/// Rounded up.
fn millis_left(now: Instant, end: Instant) -> i32 {
    if now < end {
        end.since(now).as_nanos().div_ceil(1_000_000).try_into().unwrap_or(i32::MAX)
    } else {
        -now.since(end).as_millis().try_into().unwrap_or(i32::MAX)
    }
}

/// Errs on the late side. An open promise has its margin already, but the sender's clock may overstate how long ago one
/// has ended.
fn end_of(now: Instant, millis_left: i32) -> Instant {
    let span = Duration::from_millis(millis_left.unsigned_abs().into());
    if millis_left < 0 { now - at_least(span) } else { now + span }
}
