//! A node as the holder of its own leases: when it may use them, and whether it has had a hiccup.

use std::time::Duration;

use swimring_membership::{Incarnation, Instant, LeaseScope};

use super::lengths::span;
use super::message::Grant;

/// A lease for keys of which less is left counts as a hiccup. The next one may well remove the node.
const HICCUP_BELOW: Duration = Duration::from_millis(140);
/// For how long after a hiccup a node asks for long leases.
const FALLBACK_LASTS: Duration = Duration::from_secs(600);

/// How far a node may use a lease.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Permission {
    pub until: Instant,
    /// An older view may lack members that have a lease.
    pub from_view: u64,
}

impl Permission {
    /// That of a node which needs no support.
    pub const UNLIMITED: Self = Self { until: Instant::from_nanos(u64::MAX), from_view: 0 };

    fn extend(&mut self, now: Instant, until: Instant, view_version: u64) {
        if self.until <= now {
            self.from_view = view_version;
        }
        self.until = until;
    }
}

/// Whether the other holders know that this node owns keys.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
enum Ownership {
    /// It owns none.
    #[default]
    None,
    /// A member may have taken its keys, and lack its record of this incarnation.
    Unrecognised {
        incarnation: Incarnation,
        /// When the leases of such members will have ended.
        at_latest: Option<Instant>,
    },
    Recognised(Incarnation),
}

#[derive(Debug, Default)]
pub(super) struct Holding {
    /// The ends of the leases that this node has been granted.
    keys_until: Instant,
    tasks_until: Instant,
    /// The parts of those that it may use.
    for_keys: Permission,
    for_tasks: Permission,
    ownership: Ownership,
    /// Whether its lease for keys has had a gap, and it does not serve again yet.
    is_suspended: bool,
    fallback_until: Instant,
}

impl Holding {
    /// The node needs support from now on. If it serves by timers, it continues under the majority lease that it has.
    pub(super) fn begin(&mut self, served_until: Option<Instant>) {
        let until = served_until.unwrap_or_default();
        let permission = Permission { until, from_view: 0 };
        *self = Self {
            keys_until: until,
            tasks_until: until,
            for_keys: permission,
            for_tasks: permission,
            ownership: served_until.map_or(Ownership::None, |_| Ownership::Recognised(Incarnation::default())),
            is_suspended: false,
            fallback_until: self.fallback_until,
        };
    }

    pub(super) fn for_keys(&self) -> Permission {
        if self.awaited().is_some() { Permission::default() } else { self.for_keys }
    }

    pub(super) fn for_tasks(&self) -> Permission {
        self.for_tasks
    }

    /// The record that the other holders have to know before this node serves keys.
    pub(super) fn awaited(&self) -> Option<Incarnation> {
        match self.ownership {
            Ownership::Unrecognised { incarnation, .. } => Some(incarnation),
            Ownership::None | Ownership::Recognised(_) => None,
        }
    }

    pub(super) fn is_suspended(&self) -> bool {
        self.is_suspended
    }

    pub(super) fn fallback_left(&self, now: Instant) -> Duration {
        self.fallback_until.since(now)
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        let recognised_at = match self.ownership {
            Ownership::Unrecognised { at_latest, .. } => at_latest,
            Ownership::None | Ownership::Recognised(_) => None,
        };
        let is_in_use = self.for_keys.until > Instant::ORIGIN && !self.is_suspended;
        recognised_at.into_iter().chain(is_in_use.then_some(self.for_keys.until)).min()
    }

    /// Notes a hiccup, and a lapse. Call it before each renewal.
    pub(super) fn check_lease(&mut self, now: Instant) {
        let has_had_lease = self.keys_until > Instant::ORIGIN;
        if has_had_lease && self.keys_until < now + HICCUP_BELOW {
            self.fallback_until = now + FALLBACK_LASTS;
        }
        self.is_suspended |= self.for_keys.until > Instant::ORIGIN && self.for_keys.until <= now;
        if self.keys_until <= now
            && let Ownership::Recognised(incarnation) | Ownership::Unrecognised { incarnation, .. } = self.ownership
        {
            self.ownership = Ownership::Unrecognised { incarnation, at_latest: None };
        }
    }

    /// Follows the node's record, whose incarnation is `as_owner` if it takes keys. Returns whether it has just begun to.
    pub(super) fn follow(&mut self, now: Instant, as_owner: Option<Incarnation>) -> bool {
        self.check_lease(now);
        let before = self.ownership;
        self.ownership = match (as_owner, before) {
            (None, _) => Ownership::None,
            (Some(incarnation), Ownership::None) => Ownership::Unrecognised { incarnation, at_latest: None },
            (Some(_), Ownership::Unrecognised { at_latest, .. }) if at_latest.is_none_or(|at| now < at) => before,
            (Some(incarnation), _) => Ownership::Recognised(incarnation),
        };
        before == Ownership::None && as_owner.is_some()
    }

    /// Takes the leases of a poll that has begun at `polled_at` or later.
    pub(super) fn renew(&mut self, now: Instant, polled_at: Instant, grant: &Grant) {
        let keys_until = polled_at + grant.lengths.keys();
        self.keys_until = self.keys_until.max(keys_until);
        self.tasks_until = self.tasks_until.max(polled_at + grant.lengths.tasks());
        if let Ownership::Unrecognised { incarnation, at_latest } = &mut self.ownership
            && let Some(recognition) = grant.recognition
            && recognition.incarnation >= *incarnation
            && now < keys_until
        {
            let at = now + span(recognition.wait_ms);
            *at_latest = Some(at_latest.map_or(at, |earlier| earlier.min(at)));
        }
    }

    /// Puts the granted leases to use, as far as the view accounts for all other holders.
    pub(super) fn accept(&mut self, now: Instant, view_version: u64, is_accounted_for: impl Fn(LeaseScope) -> bool) {
        if self.for_keys.until < self.keys_until && is_accounted_for(LeaseScope::KeysAndTasks) {
            self.for_keys.extend(now, self.keys_until, view_version);
        }
        // Within a term, a new holder knows of this node, and asks it before it starts a task.
        let continues_term = now < self.for_tasks.until;
        if self.for_tasks.until < self.tasks_until && (continues_term || is_accounted_for(LeaseScope::Tasks)) {
            self.for_tasks.extend(now, self.tasks_until, view_version);
        }
        self.is_suspended &= self.for_keys().until <= now;
        debug_assert!(self.for_keys.until <= self.keys_until && self.for_tasks.until <= self.tasks_until);
    }
}
