//! How much room the holders of copies have, and what an owner does when they have none.
//!
//! A holder says so in its answers to copies. The owner then stops growing those values. If a takeover has filled the holder all
//! the same, the owner serves them without the copies, and offers these again now and then.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_membership::{Backoff, Instant, NodeId};
use swimring_ring::KeyHash;

use super::Moving;
use super::hold_off::HoldOff;
use super::message::Request;
use super::peer::Kind;
use super::requests::Sent;
use crate::replica::stored::Stored;
use crate::replica::stored::budget::Level;
use crate::replica::stored::encoding::encode;
use crate::replica::stored::entries::{Entries, Room};

/// How often an owner asks a holder without room whether that has changed.
const PROBED_EVERY: Duration = Duration::from_millis(250);
/// The pauses between repairs that a holder refuses.
const REPAIR_BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));

/// Nodes send this to each other, so new variants come at the end.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) enum Vacancy {
    #[default]
    Ample,
    /// What is left is for the writes in flight, and for takeovers.
    Scarce,
    /// A copy in the request has not fitted.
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
}

impl Shortage {
    fn exists(&self) -> bool {
        self.probe_at.is_some()
    }
}

impl<W> Moving<W> {
    /// Whether enough nodes have room for the copies of a further value.
    pub(crate) fn may_grow(&self, key_hash: KeyHash, copies: u8) -> bool {
        let has_room = |node: &NodeId| self.peers.get(node).is_none_or(|peer| !peer.shortage.exists());
        let holders = self.holders(key_hash, copies);
        holders.iter().all(has_room)
            || self.holders_and_spares(key_hash, copies).into_iter().filter(has_room).count() >= holders.len()
    }

    pub(super) fn note_vacancy(&mut self, now: Instant, sent: &Sent, vacancy: Vacancy) {
        let Some(peer) = self.peers.get_mut(&sent.to) else { return };
        if vacancy == Vacancy::Ample {
            peer.shortage.probe_at = None;
        } else if !peer.shortage.exists() {
            peer.shortage.probe_at = Some(now + PROBED_EVERY);
            self.requests.note_ready_at(now + PROBED_EVERY, sent.to);
        }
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
