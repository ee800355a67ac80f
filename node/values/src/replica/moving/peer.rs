//! What this node still has to tell another process about entries, and what is in flight to it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swimring_membership::{Instance, Instant};

use super::barrier::Stage;
use super::changes::Changes;
use super::claims::Seniority;
use super::comparing::Comparisons;
use super::group_set::GroupSet;
use super::hold_off::HoldOff;
use super::lookup_table::LookupTable;
use super::message::{self, Cursor};
use super::siblings::Unneeded;
use super::vacancy::Shortage;
use crate::replica::outages::silent_seeds::Seeds;
use crate::replica::stored::encoding::bytes_of;
use crate::replica::stored::entries::{Entry, Lacked, PeerId};
use crate::replica::stored::past::Coverage;
use crate::replica::stored::patch;

/// With so many bytes on their way to a peer, further long copies wait. Both nodes need memory for them, without a permit.
const IN_FLIGHT_BYTES_MAX: usize = 6 << 20;

/// The kinds of requests. Each has its own limit of requests in flight, so that none waits behind another.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    /// Claims of groups for which calls wait.
    UrgentClaim,
    /// Claims of other groups.
    Claim,
    /// Copies of recent changes.
    Change,
    /// Copies of recent changes that are too large for a lane.
    LargeChange,
    /// Copies that a node should have and has not.
    Repair,
    Offer,
    /// The question whether it has finished.
    Barrier,
}

impl Kind {
    pub(super) const ALL: [Self; 7] =
        [Self::UrgentClaim, Self::Claim, Self::Change, Self::LargeChange, Self::Repair, Self::Offer, Self::Barrier];

    /// Whether it moves values for which no caller waits, and so needs a slot in the [`Window`](super::window::Window).
    pub(super) fn can_wait(self) -> bool {
        matches!(self, Self::Claim | Self::Repair | Self::Offer)
    }

    fn in_flight_max(self) -> u8 {
        match self {
            Self::UrgentClaim => 16,
            // Calls for a group that is being claimed wait for these.
            Self::Claim => 3,
            Self::Repair => 8,
            Self::Change | Self::LargeChange => 4,
            Self::Offer | Self::Barrier => 1,
        }
    }
}

/// How far a peer is with the present claim of each group.
#[derive(Debug, Default)]
pub(super) struct PeerClaims {
    /// The groups for which its answer has been needed, and those that it has answered completely.
    pub(super) asked: GroupSet,
    pub(super) heard: GroupSet,
    /// The groups for which a request has to be sent, and those of them for which calls wait.
    unsent: GroupSet,
    urgent: GroupSet,
    /// Where to continue in groups that did not fit into one answer.
    cursors: BTreeMap<u16, Cursor>,
}

impl PeerClaims {
    pub(super) fn queue(&mut self, group: u16, cursor: Option<Cursor>, is_urgent: bool) {
        self.unsent.insert(group);
        if let Some(cursor) = cursor {
            self.cursors.insert(group, cursor);
        }
        if is_urgent {
            self.urgent.insert(group);
        }
    }

    pub(super) fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// Returns whether a request for the group has yet to be sent.
    pub(super) fn hurry(&mut self, group: u16) -> bool {
        let is_unsent = self.unsent.contains(group);
        if is_unsent {
            self.urgent.insert(group);
        }
        is_unsent
    }

    /// The next group for a request of this kind, and where to begin in it.
    pub(super) fn pop(&mut self, kind: Kind) -> Option<(u16, Option<Cursor>)> {
        let group = if kind == Kind::UrgentClaim { self.urgent.pop()? } else { self.unsent.pop()? };
        self.unsent.remove(group);
        self.urgent.remove(group);
        Some((group, self.cursors.remove(&group)))
    }

    /// Forgets the earlier claims of these groups.
    pub(super) fn forget(&mut self, groups: &GroupSet) {
        for set in [&mut self.asked, &mut self.heard, &mut self.unsent, &mut self.urgent] {
            set.remove_all(groups);
        }
        self.cursors.retain(|group, _| !groups.contains(*group));
    }
}

/// No path on earth is longer. Answers that take longer have waited for something else.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(super) struct Peer {
    pub(super) id: PeerId,
    pub(super) process: Instance,
    /// Whether it is joining, and will own keys soon.
    pub(super) joins: bool,
    /// Whether it shuts down.
    pub(super) stops: bool,
    /// What it said before this HLC time does not count any more: since then, it may have dropped what it had.
    pub(super) counts_since: u64,
    /// Which earlier values of its node it has, by its answer to the barrier. `None`: it saves nothing.
    pub(super) coverage: Option<Coverage>,
    /// Whether its release can keep copies. Assumed until it refuses a request.
    pub(super) is_able: bool,
    /// Whether its release takes the edits of collections instead of whole values.
    pub(super) takes_edits: bool,
    pub(super) takes_patches: bool,
    pub(super) has_transfers: bool,
    pub(super) shares_room: bool,
    /// Whether it has said that it has saved values from before this store began.
    pub(super) has_earlier_values: bool,
    pub(super) seniority: Seniority,
    pub(super) claims: PeerClaims,
    /// How many groups to claim at once: twice as many as have fitted into an answer.
    pub(super) groups_per_claim: usize,
    /// Changes that it has to copy.
    pub(super) changes: Changes,
    /// The groups with entries that it should have and may not have.
    pub(super) repairs: BTreeSet<u16>,
    pub(super) comparisons: Comparisons,
    /// The numbers of the keys whose long values it lacks, and has no room for.
    pub(super) unfitting: BTreeSet<u64>,
    pub(super) shortage: Shortage,
    /// The groups with entries that it owns, and that this node has to offer.
    pub(super) offers: BTreeSet<u16>,
    /// The groups with entries that it has asked for after an offer, and may not have yet.
    pub(super) wanted: BTreeSet<u16>,
    /// The versions that it no longer needs here, and that stay only for their siblings, by key. Forgetting one costs a message.
    pub(super) unneeded: BTreeMap<u64, Unneeded>,
    /// How far it is with the barrier, and whether to ask it again.
    pub(super) stage: Stage,
    pub(super) is_to_be_asked: bool,
    /// The silent seeds that all stores await for which it has answered the barrier. `None`: none of them knows.
    pub(super) silent_seeds: Option<Seeds>,
    /// The versions that are in flight, by key.
    pub(super) sent: LookupTable<u64, u64>,
    /// When it last answered a request.
    pub(super) answered: Instant,
    /// About the shortest time in which it has answered recently. `None` until it has.
    round_trip: Option<Duration>,
    in_flight: [u8; Kind::ALL.len()],
    in_flight_bytes: usize,
    /// Delays all requests after one has failed.
    pub(super) failed: HoldOff,
    /// Delays claims after it has answered that it has another ring.
    pub(super) other_ring: HoldOff,
    /// When the ring has changed, or it has said "later". For a while it is probably still moving the entries that it would be offered.
    pub(super) offers_paused_at: Instant,
}

impl Peer {
    pub(super) fn new(id: PeerId, process: Instance, joins: bool, counts_since: u64) -> Self {
        Self {
            id,
            process,
            joins,
            stops: false,
            counts_since,
            coverage: Some(Coverage::ALL),
            is_able: true,
            takes_edits: false,
            takes_patches: false,
            has_transfers: false,
            shares_room: false,
            unfitting: BTreeSet::new(),
            has_earlier_values: false,
            seniority: Seniority::Unknown,
            claims: PeerClaims::default(),
            groups_per_claim: 2_048,
            changes: Changes::default(),
            repairs: BTreeSet::new(),
            comparisons: Comparisons::default(),
            shortage: Shortage::default(),
            offers: BTreeSet::new(),
            wanted: BTreeSet::new(),
            unneeded: BTreeMap::new(),
            stage: Stage::Busy,
            is_to_be_asked: false,
            silent_seeds: None,
            sent: LookupTable::default(),
            answered: Instant::ORIGIN,
            round_trip: None,
            in_flight: Default::default(),
            in_flight_bytes: 0,
            failed: HoldOff::default(),
            other_ring: HoldOff::default(),
            offers_paused_at: Instant::ORIGIN,
        }
    }

    /// Notes an answer to a request that was sent at this time.
    pub(super) fn note_success(&mut self, now: Instant, sent_at: Instant) {
        self.failed.succeed();
        self.answered = now;
        let took = now.since(sent_at).min(ROUND_TRIP_MAX);
        // It rises slowly, because most slow answers are due to load.
        let risen = self.round_trip.map_or(took, |round_trip| round_trip + took.saturating_sub(round_trip) / 256);
        self.round_trip = Some(risen.min(took));
    }

    pub(super) fn round_trip(&self) -> Duration {
        self.round_trip.unwrap_or_default()
    }

    /// The edits that it can be sent instead of an entry.
    pub(super) fn lacks<'a>(&self, entry: &'a Entry) -> Option<&'a Lacked> {
        let lacked = entry.lacked_by(self.id)?;
        let is_understood = match entry.collection() {
            Some(_) => self.takes_edits,
            None => self.takes_patches && patch::is_patch(&lacked.edits),
        };
        is_understood.then_some(lacked)
    }

    /// At most about how many bytes the change of an entry takes in a message to it.
    pub(super) fn bytes_of(&self, entry: &Entry) -> usize {
        let whole = bytes_of(entry);
        self.lacks(entry).map_or(whole, |lacked| whole - entry.whole_bytes() + lacked.edits.len() + message::BASE_BYTES)
    }

    /// Notes that the process cannot keep entries of others, and drops what it should have been told.
    pub(super) fn give_up(&mut self) {
        self.is_able = false;
        self.claims = PeerClaims::default();
        self.changes = Changes::default();
        self.repairs.clear();
        self.offers.clear();
    }

    /// Whether the present claim of a group lacks its answer.
    pub(super) fn has_to_answer(&self, group: u16) -> bool {
        self.is_able && !self.claims.heard.contains(group)
    }

    /// Whether there is something to tell.
    pub(super) fn has_work(&self) -> bool {
        let has_groups = !(self.claims.unsent.is_empty() && self.repairs.is_empty() && self.offers.is_empty());
        has_groups || self.changes.are_ready() || self.is_to_be_asked
    }

    pub(super) fn in_flight(&self, kind: Kind) -> u8 {
        self.in_flight[kind as usize]
    }

    /// Whether a request of this kind may be sent now.
    pub(super) fn may_send(&self, now: Instant, kind: Kind) -> bool {
        if matches!(kind, Kind::UrgentClaim | Kind::Claim) && (self.other_ring.has_failed() || self.failed.has_failed())
        {
            // One claim is enough to find out whether it answers now.
            return self.other_ring.is_over(now) && self.in_flight(kind) == 0;
        }
        let is_paused = kind == Kind::Repair && !self.shortage.repairs.is_over(now);
        let is_laden = matches!(kind, Kind::LargeChange | Kind::Repair) && self.in_flight_bytes >= IN_FLIGHT_BYTES_MAX;
        !is_paused && !is_laden && self.in_flight[kind as usize] < kind.in_flight_max()
    }

    pub(super) fn note_sent(&mut self, kind: Kind, bytes: usize) {
        self.in_flight[kind as usize] += 1;
        self.in_flight_bytes += bytes;
    }

    pub(super) fn note_answered(&mut self, kind: Kind, bytes: usize) {
        self.in_flight[kind as usize] -= 1;
        self.in_flight_bytes -= bytes;
    }
}
