//! Whether a node may connect to a process that has its token. Both ends decide, and either can refuse.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use swimring_membership::Instant;

use super::Affiliation;
use super::introduction::{Introduction, Label, Standing};

/// Why two nodes with the same token stay apart.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Objection {
    #[error("the other end has the label {theirs}, and this node's cluster has the label {own}")]
    Label { own: Label, theirs: Label },
    /// It happens whenever an address is reused, and needs no operator.
    #[error("the other end is not in this node's cluster, and no seed leads from one to the other")]
    Stranger,
    #[error(
        "a seed leads to another cluster, but one end was restarted with new seeds, and has returned to its earlier cluster"
    )]
    Stray,
    #[error("a seed leads to a node that has moved to another cluster")]
    Moved,
    #[error("a seed leads to another cluster, and both have a running member of the same name")]
    Namesake,
}

impl Objection {
    /// The same objection, as the other end sees it.
    pub(crate) fn mirrored(self) -> Self {
        if let Self::Label { own, theirs } = self { Self::Label { own: theirs, theirs: own } } else { self }
    }
}

/// What a node knows of the other end of a new connection.
#[derive(Clone, Debug)]
pub(crate) struct Meeting {
    /// The one that this node has dialled, if it has, and the one that the other end advertises.
    pub(crate) addresses: Vec<SocketAddr>,
    pub(crate) introduction: Introduction,
    /// Whether this very process is in the member list.
    pub(crate) is_listed: bool,
    /// Whether a live member at another address has its name.
    pub(crate) has_namesake: bool,
}

impl Affiliation {
    pub(crate) fn judge(&self, now: Instant, meeting: &Meeting) -> Result<(), Objection> {
        let Introduction { standing: theirs, seeds_digest, follows_seed, .. } = meeting.introduction;
        self.compare_labels(&meeting.introduction)?;
        if meeting.is_listed {
            return Ok(());
        }
        let is_at_own_seed =
            self.follows_seed_to(&meeting.addresses) || self.seeds.are_shared_with(&meeting.addresses, seeds_digest);
        if self.admits_only_seeds(now, &meeting.introduction) {
            return if is_at_own_seed && !theirs.is_stray() { Ok(()) } else { Err(Objection::Stranger) };
        }
        if self.standing.cluster() == theirs.cluster() || [self.standing, theirs].contains(&Standing::Unknown) {
            return Ok(());
        }
        if !is_at_own_seed && !follows_seed {
            return Err(Objection::Stranger);
        }
        if !is_at_own_seed && theirs.joined_cluster().is_some() && self.prefers_own_seeds(now) {
            return Err(Objection::Stranger);
        }
        self.judge_other_cluster(meeting, is_at_own_seed)
    }

    fn compare_labels(&self, introduction: &Introduction) -> Result<(), Objection> {
        match (self.presented_label(), &introduction.label) {
            (Some(own), Some(theirs)) if own.label != theirs.label => {
                Err(Objection::Label { own: own.label, theirs: theirs.label.clone() })
            }
            _ => Ok(()),
        }
    }

    /// The earlier cluster of a node that was moved must not win it back. Nor must that of a copy with its own label.
    fn admits_only_seeds(&self, now: Instant, introduction: &Introduction) -> bool {
        let lacks_label = self.label.is_some() && !introduction.label.as_ref().is_some_and(|theirs| theirs.is_own);
        matches!(self.standing, Standing::Displaced(_))
            && (now < self.awaits_seeds_until || self.has_met_seed() || lacks_label)
    }

    /// A node may have got the address of another cluster's seed, whose members dial it as soon as it starts.
    fn prefers_own_seeds(&self, now: Instant) -> bool {
        now < self.prefers_seeds_until && !self.seeds.are_only_this_node()
    }

    /// A seed of one end leads to the other, which is in another cluster or in none. That lets a joiner in, and merges two
    /// clusters, unless a fact shows that the seed is wrong.
    fn judge_other_cluster(&self, meeting: &Meeting, is_at_own_seed: bool) -> Result<(), Objection> {
        let theirs = meeting.introduction.standing;
        if self.standing.is_stray() || theirs.is_stray() {
            return Err(Objection::Stray);
        }
        if !is_at_own_seed && self.memory.left.is_some_and(|left| theirs.cluster() == Some(left)) {
            return Err(Objection::Moved);
        }
        let would_merge = self.standing.joined_cluster().is_some() && theirs.joined_cluster().is_some();
        if would_merge && meeting.has_namesake { Err(Objection::Namesake) } else { Ok(()) }
    }
}
