//! When the present crashes and cuts began. Members are suspected some time after that, and declared dead later still.

use std::ops::Range;
use std::time::Duration;

/// About how long after a crash or a cut the first member is suspected.
pub(super) const SUSPECTED_AFTER: Duration = Duration::from_millis(1_500);
/// About how long after a write its copy is sent, at the latest.
const COPIED_WITHIN: Duration = Duration::from_millis(10);

/// The first sign of the present crashes and cuts.
#[derive(Debug, Default)]
pub(crate) struct Trouble {
    has_suspects: bool,
    /// Whether this node was paused or cut off itself, and so may hear of a crash long after it.
    was_away: bool,
    /// The HLC time at which they began.
    since: Option<u64>,
    /// When the store had last heard any peer by the first suspicion. For a lone node, that is the time of the cut.
    heard_at: u64,
    /// The HLC time of the first suspicion, or of the oldest write whose copy had no answer by then.
    unanswered_since: u64,
    /// From that time to the last loss of a member. This store's writes did not reach the lost members meanwhile.
    unanswered: Range<u64>,
}

impl Trouble {
    /// `heard_at`: when the store has last heard any peer. `waited`: how long its oldest copy has had no answer.
    pub(super) fn note_suspects(&mut self, time: u64, has_suspects: bool, heard_at: u64, waited: Duration) {
        if has_suspects && !self.has_suspects {
            self.since = Some(self.began(time));
            self.heard_at = heard_at;
            self.unanswered_since = time.saturating_sub((waited + COPIED_WITHIN).as_nanos() as u64);
        }
        self.has_suspects = has_suspects;
    }

    /// About when a member that is lost at this HLC time has crashed or was cut off.
    fn began(&self, time: u64) -> u64 {
        match self.since {
            Some(since) if self.has_suspects => since,
            _ => time.saturating_sub(SUSPECTED_AFTER.as_nanos() as u64),
        }
    }

    pub(super) fn note_absence(&mut self) {
        self.was_away = true;
    }

    pub(super) fn was_away(&self) -> bool {
        self.was_away
    }

    /// Until when a member that is lost at this HLC time has run, as far as this node can tell.
    pub(super) fn end_of_member(&self, time: u64, heard_at: u64) -> u64 {
        if self.was_away { heard_at } else { heard_at.max(self.began(time)) }
    }

    /// About when this node was cut off, if it has noticed anything.
    pub(super) fn cut_at(&self) -> Option<u64> {
        self.since.map(|since| since.max(self.heard_at))
    }

    pub(super) fn note_loss(&mut self, time: u64) {
        if self.has_suspects {
            self.unanswered = self.unanswered_since..time;
        }
    }

    /// Since when this store's writes have not reached a member that was last heard at `heard_at`. That is earlier if a
    /// cut blocks one direction, because the member's requests still arrive.
    pub(super) fn unreached_since(&self, heard_at: u64) -> u64 {
        if self.unanswered.contains(&heard_at) { self.unanswered.start } else { heard_at }
    }

    /// Forgets trouble that is over. The store calls this late: a node that was cut off may learn of its removal only after it has
    /// reached the others again.
    pub(super) fn end(&mut self) {
        self.was_away = false;
        if !self.has_suspects {
            self.since = None;
        }
    }
}
