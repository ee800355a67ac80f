//! The gaps that have ended without their values: the members came back empty, or were given up.

use std::collections::BTreeSet;
use std::time::Duration;

use swimring_membership::{Instant, NodeId};
use swimring_proto::member_report::LostValues;

use super::gaps::{EndedGap, Lost};

/// For how long a loss is reported.
const REPORTED_FOR: Duration = Duration::from_secs(600);

#[derive(Debug)]
struct Loss {
    gap: EndedGap,
    at: Instant,
    is_logged: bool,
}

#[derive(Debug, Default)]
pub(super) struct RecentLosses(Vec<Loss>);

impl Loss {
    fn names(&self) -> impl Iterator<Item = String> {
        self.gap.members.values().map(|lost| lost.name.clone())
    }
}

impl RecentLosses {
    /// Several stores may have told of the same crashes, under different rings. These count once.
    pub(super) fn add(&mut self, now: Instant, gap: EndedGap) {
        let is_in_gap = |(node, lost): (&NodeId, &Lost)| gap.members.get(node).is_some_and(|new| new.life == lost.life);
        let Some(known) = self.0.iter_mut().find(|known| known.gap.members.iter().any(is_in_gap)) else {
            return self.0.push(Loss { gap, at: now, is_logged: false });
        };
        known.at = now;
        known.gap.copies_max = known.gap.copies_max.max(gap.copies_max);
        known.gap.members.extend(gap.members);
    }

    pub(super) fn include(&self, node: NodeId) -> bool {
        self.0.iter().any(|loss| loss.gap.members.contains_key(&node))
    }

    pub(super) fn expire(&mut self, now: Instant) {
        self.0.retain(|loss| now.since(loss.at) < REPORTED_FOR);
    }

    /// The recent losses of values with so many copies, as one.
    pub(super) fn report(&self, now: Instant, copies: u8) -> Option<LostValues> {
        let losses = self.0.iter().filter(|loss| copies <= loss.gap.copies_max);
        let ago_s = now.since(losses.clone().map(|loss| loss.at).max()?).as_secs();
        Some(LostValues { members: losses.flat_map(Loss::names).collect(), ago_s })
    }

    /// The members of the next loss that is not logged yet.
    pub(super) fn poll_unlogged(&mut self, copies: u8) -> Option<BTreeSet<String>> {
        let loss = self.0.iter_mut().find(|loss| !loss.is_logged && copies <= loss.gap.copies_max)?;
        loss.is_logged = true;
        Some(loss.names().collect())
    }
}
