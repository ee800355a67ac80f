//! How much room the holders of copies have, and what an owner does when they have none.
//!
//! A holder says so in its answers to copies. The owner then admits no write that grows there, unless it evicts as much. If a
//! takeover has filled the holder all the same, the owner serves the values without the copies, and offers these again now and then.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use swimring_membership::{Backoff, Instant, NodeId};
use swimring_ring::KeyHash;

use super::Moving;
use super::comparing::PUSHED_BYTES_MAX;
use super::hold_off::HoldOff;
use super::message::Request;
use super::peer::Kind;
use super::requests::Sent;
use crate::replica::stored::Stored;
use crate::replica::stored::budget::{Level, PROBED_EVERY};
use crate::replica::stored::encoding::encode;
use crate::replica::stored::entries::{COPIES_MAX, Entries, Room};
use crate::replica::stored::versions::written_at;

/// The versions of the writes of one step exceed its HLC time by less.
const STEP_LASTS_NS: u64 = 1_000_000;
/// The pauses between repairs that a holder refuses.
const REPAIR_BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));

/// Nodes send this to each other, so new variants come at the end.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) enum Vacancy {
    #[default]
    Ample,
    /// What is left is for the writes in flight, and for takeovers.
    Scarce,
    /// A copy in the request has not fitted, and the holder has nothing that may be evicted.
    Exhausted,
}

impl Vacancy {
    /// Of a store that has taken all copies.
    pub(super) fn of(entries: &Entries) -> Self {
        let one_more = Room { entries: 1, bytes: 0 };
        let is_ample =
            entries.fits_limits(one_more, Level::WholeReserve) && entries.fits_budget(one_more, Level::HalfReserve);
        if is_ample { Self::Ample } else { Self::Scarce }
    }
}

/// What an owner knows of the room at one peer.
#[derive(Debug, Default)]
pub(super) struct Shortage {
    /// `None`: the peer has room.
    probe_at: Option<Instant>,
    pub(super) repairs: HoldOff,
    /// Whether it has refused replicas since it last had room.
    lacks_replicas: bool,
    /// The HLC time up to which this node has admitted writes that grow there.
    admitted_until: u64,
}

impl Shortage {
    fn exists(&self) -> bool {
        self.probe_at.is_some()
    }

    pub(super) fn lacks_replicas(&self) -> bool {
        self.lacks_replicas
    }

    /// A write that needs no room at its owner may still be a whole new value for a holder that lacks replicas. If its message is
    /// long, a full holder cannot take it first and say so afterwards.
    pub(super) fn may_refuse(&self, version: u64, message_bytes: usize) -> bool {
        let may_lack_it = self.lacks_replicas || self.exists() && message_bytes > PUSHED_BYTES_MAX;
        may_lack_it && written_at(version) > self.admitted_until
    }
}

impl<W> Moving<W> {
    pub(crate) fn full_holders(&self, key_hash: KeyHash, copies: u8) -> SmallVec<[NodeId; COPIES_MAX]> {
        let mut holders = self.holders(key_hash, copies);
        holders.retain(|node| self.peers.get(node).is_some_and(|peer| peer.shortage.exists()));
        holders
    }

    /// This node has evicted values for a full holder, for the writes at this HLC time.
    pub(crate) fn note_room_made(&mut self, holder: NodeId, time: u64) {
        if let Some(peer) = self.peers.get_mut(&holder) {
            peer.shortage.admitted_until = time + STEP_LASTS_NS;
        }
    }

    pub(super) fn note_vacancy(&mut self, now: Instant, time: u64, sent: &Sent, vacancy: Vacancy) {
        let Some(peer) = self.peers.get_mut(&sent.to) else { return };
        if vacancy == Vacancy::Ample {
            peer.shortage.probe_at = None;
            peer.shortage.lacks_replicas = false;
        } else if !peer.shortage.exists() {
            peer.shortage.admitted_until = time + STEP_LASTS_NS;
            peer.shortage.probe_at = Some(now + PROBED_EVERY);
            self.requests.note_ready_at(now + PROBED_EVERY, sent.to);
        }
        peer.shortage.lacks_replicas |= vacancy == Vacancy::Exhausted;
        match (sent.kind, vacancy) {
            (Kind::Repair, Vacancy::Exhausted) => {
                let again_at = peer.shortage.repairs.fail(now, REPAIR_BACKOFF);
                self.requests.note_ready_at(again_at, sent.to);
            }
            (Kind::Repair, _) if peer.shortage.repairs.is_over(now) => peer.shortage.repairs.succeed(),
            _ => {}
        }
    }

    /// An empty list of copies, if it is time to ask a peer for its room.
    pub(super) fn probe_request(&mut self, now: Instant, stored: &Stored<W>, node: NodeId) -> Option<(Sent, Vec<u8>)> {
        let peer = self.peers.get_mut(&node).filter(|peer| peer.may_send(now, Kind::Change))?;
        let probe_at = peer.shortage.probe_at.as_mut().filter(|at| **at <= now)?;
        *probe_at = now + PROBED_EVERY;
        self.requests.note_ready_at(*probe_at, node);
        let request = Request::Copy { time: stored.time(now), items: Vec::new() };
        Some((self.sent(now, node, Kind::Change), encode(&request)))
    }
}
