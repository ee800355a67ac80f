//! The receiver's side: what it wants of each source, and the pulls that fetch it piece by piece.
//!
//! What calls wait for comes first, in their order. The rest gets as much of a link as builds no queue there.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use swimring_membership::{Instance, Instant, codec};

use super::Transfers;
use super::collections::Arriving;
use super::manifest::{Comparison, Manifest, Named, Outdated, Scope, Unit};
use super::message::{Piece, PieceRequest, Shipped};
use crate::replica::stored::Stored;
use crate::replica::stored::budget::Level;
use crate::replica::stored::encoding::{Item, LONG_BYTES, append_part};
use crate::replica::stored::entries::{Entry, Room};
use crate::replica::stored::requests::held_up_for;
use crate::replica::stored::view::ClusterView;

/// Even the smallest full piece is too long for a lane, so QUIC sends the small calls of clients before it.
const PIECE_BYTES_MIN: usize = 96 << 10;
pub(super) const PIECE_BYTES_MAX: usize = 512 << 10;
/// Pieces shrink while they take this much longer than the quickest one.
const QUEUE_TIME_MAX: Duration = Duration::from_millis(40);
/// A piece may also take so many further round trips without any queue: one for QUIC's pacing, and one for a lost packet.
const FURTHER_ROUND_TRIPS: u32 = 2;
/// If a piece takes longer, even small ones keep the queue of the link full, and that drops the packets of other connections.
const SLOW_PIECE: Duration = Duration::from_millis(400);
/// A pull for which calls wait begins while its source has fewer in flight. Any other needs the second and third limit.
const URGENT_PER_SOURCE_MAX: usize = 8;
const PER_SOURCE_MAX: usize = 2;
const IN_FLIGHT_MAX: usize = 12;
/// Most units in one pull, unless they are of one manifest.
const UNITS_MAX: usize = 4_096;
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(50);

#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct WantId(u64);

#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(crate) enum Priority {
    /// Calls wait for it.
    Urgent,
    Background,
}

/// The end of a want.
#[derive(Debug)]
pub(crate) struct Arrival {
    pub(crate) want: WantId,
    /// The entries of the manifest, stored or staged. `None`: the pull has failed.
    pub(crate) entries: Option<Vec<Named>>,
    /// Whether these have the very values of the manifest just now. Either store may have changed during the pull.
    pub(crate) is_exact: bool,
}

/// What the store lacks of one manifest.
#[derive(Debug)]
struct Want {
    id: WantId,
    scope: Scope,
    checksum: u64,
    lacked: BTreeSet<Unit>,
    outdated: Outdated,
    lacked_bytes: usize,
    entries: Vec<Named>,
}

#[derive(Debug)]
pub(super) struct Pull {
    id: u64,
    /// By group.
    wants: BTreeMap<u16, Want>,
    priority: Priority,
    next_piece: u32,
    piece_bytes: usize,
    asked_at: Instant,
    /// The beginning of a part.
    partial: Vec<u8>,
    collection: Option<Box<Arriving>>,
}

#[derive(Debug)]
struct Source {
    urgent: VecDeque<Want>,
    background: VecDeque<Want>,
    /// The pulls between two pieces.
    begun: VecDeque<Pull>,
    in_flight: usize,
    asked_at: Instant,
    piece_bytes: usize,
    quickest: Duration,
    /// The shortest round trip of a listing. These are short, so it tells a long link from a slow one.
    distance: Option<Duration>,
    paused_until: Instant,
    /// After a slow piece, background pulls go one by one, and leave the link idle until then.
    rests_until: Option<Instant>,
}

#[derive(Debug, Default)]
pub(super) struct Pulls {
    sources: BTreeMap<Instance, Source>,
    arrivals: VecDeque<Arrival>,
}

impl Priority {
    pub(crate) fn urgent_if(is_awaited: bool) -> Self {
        if is_awaited { Self::Urgent } else { Self::Background }
    }
}

impl Transfers {
    /// Gets the entries of a manifest. If the store has them all, the [arrival](Self::poll_arrival) is there at once.
    pub(crate) fn want<W>(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        from: Instance,
        manifest: Manifest,
        priority: Priority,
    ) -> WantId {
        let id = WantId(self.next_id(now));
        if !manifest.scope.is_valid(stored) {
            self.pulls.arrivals.push_back(Arrival::failure(id));
            return id;
        }
        let Comparison { matched, lacked, outdated, lacked_bytes } = self.compare(now, stored, &manifest);
        if lacked.is_empty() {
            self.pulls.arrivals.push_back(Arrival { want: id, entries: Some(matched), is_exact: true });
            return id;
        }
        let Manifest { scope, checksum, .. } = manifest;
        let source = self.pulls.sources.entry(from).or_insert_with(Source::new);
        source.queue(priority).push_back(Want {
            id,
            scope,
            checksum,
            lacked,
            outdated,
            lacked_bytes,
            entries: matched,
        });
        id
    }

    pub(crate) fn compare<W>(&mut self, now: Instant, stored: &mut Stored<W>, manifest: &Manifest) -> Comparison {
        self.note_activity(now);
        let comparison = manifest.compare(stored, &self.staging);
        stored.note_moved(manifest.bytes - comparison.lacked_bytes);
        comparison
    }

    /// Calls now wait for this want.
    pub(crate) fn hurry(&mut self, from: Instance, id: WantId) {
        if let Some(source) = self.pulls.sources.get_mut(&from)
            && let Ok(at) = source.background.binary_search_by_key(&id, |want| want.id)
        {
            source.urgent.extend(source.background.remove(at));
            self.may_have_requests = true;
        }
    }

    /// Whether the budget has room for so many bytes, besides those of all wants that have not arrived yet.
    pub(crate) fn has_room_to_pull<W>(&self, stored: &Stored<W>, bytes: usize, level: Level) -> bool {
        let in_flight = self.in_flight.values().filter_map(|(_, asked)| match asked {
            super::Asked::Piece(pull) => Some(pull),
            _ => None,
        });
        let begun = self.pulls.sources.values().flat_map(|source| &source.begun).chain(in_flight);
        let queued = self.pulls.sources.values().flat_map(|source| source.urgent.iter().chain(&source.background));
        let wants = begun.flat_map(|pull| pull.wants.values()).chain(queued);
        let wanted_bytes: usize = wants.map(|want| want.lacked_bytes).sum();
        stored.entries.fits_budget(Room::for_bytes(wanted_bytes + bytes), level)
    }

    /// Gives up wants. What they have brought stays staged.
    pub(crate) fn cancel(&mut self, is_meant: impl Fn(WantId) -> bool) {
        let in_flight = self.in_flight.values_mut().filter_map(|(_, asked)| match asked {
            super::Asked::Piece(pull) => Some(pull),
            _ => None,
        });
        for pull in self.pulls.sources.values_mut().flat_map(|source| &mut source.begun).chain(in_flight) {
            pull.wants.retain(|_, want| !is_meant(want.id));
        }
        for source in self.pulls.sources.values_mut() {
            source.urgent.retain(|want| !is_meant(want.id));
            source.background.retain(|want| !is_meant(want.id));
        }
    }

    pub(crate) fn poll_arrival(&mut self) -> Option<Arrival> {
        self.pulls.arrivals.pop_front()
    }

    /// Returns the entries that it has staged.
    pub(super) fn handle_piece<W>(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        from: Instance,
        mut pull: Pull,
        piece: Option<Piece<'_>>,
    ) -> Vec<Named> {
        let staged = piece.as_ref().and_then(|piece| self.stage(now, stored, &mut pull, piece));
        let source = self.pulls.sources.get_mut(&from).expect("a source stays while it has requests");
        source.in_flight -= 1;
        source.note_round_trip(now, now.since(pull.asked_at));
        let Some((piece, staged)) = piece.zip(staged) else {
            source.paused_until = now + PAUSE_AFTER_FAILURE;
            self.pulls.abandon(pull);
            return Vec::new();
        };
        self.scans.note_piece(now, from, piece.bytes.0.len());
        if piece.is_last {
            for Want { id, checksum, entries, .. } in pull.wants.into_values() {
                let is_exact = self.staging.checksum(stored, &entries) == checksum;
                self.pulls.arrivals.push_back(Arrival { want: id, entries: Some(entries), is_exact });
            }
        } else if !pull.wants.is_empty() {
            source.begun.push_back(pull);
        }
        staged
    }

    /// `None` if the piece is malformed, or has edits for a version that is gone.
    fn stage<W>(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        pull: &mut Pull,
        piece: &Piece<'_>,
    ) -> Option<Vec<Named>> {
        let behind = Duration::from_nanos(stored.time(now).saturating_sub(piece.time));
        let clock = Duration::from_millis(piece.clock_ms) + held_up_for(behind.min(now.since(pull.asked_at)));
        stored.note_moved(piece.bytes.0.len());
        append_part(&mut pull.partial, piece.bytes.0);
        let mut rest = &pull.partial[..];
        let mut staged = Vec::new();
        let change_of = |stored: &Stored<W>, item: Item<'_>| {
            let expires = item.ttl_ms.map(|deadline| now + Duration::from_millis(deadline).saturating_sub(clock));
            item.has_valid_key().then(|| stored.change_of(&item, expires))
        };
        while let Ok((shipped, after)) = codec::decode_huge_prefix(rest) {
            rest = after;
            let mut complete = None;
            match shipped {
                Shipped::Whole(item) => complete = Some(Entry::of(change_of(stored, item)?)),
                Shipped::Begin { head, whole_bytes, from } => {
                    let head = change_of(stored, head)?;
                    pull.collection = Some(Box::new(match from {
                        Some(earlier) => Arriving::from_earlier(stored, &self.staging, earlier, head, whole_bytes)?,
                        None => Arriving::from_nothing(stored, head, whole_bytes)?,
                    }));
                }
                Shipped::Elements(edits) => pull.collection.as_mut()?.add_elements(stored, edits.0),
                Shipped::Edits(base, edits) => pull.collection.as_mut()?.edit(base, edits.0),
                Shipped::End => complete = Some(pull.collection.take()?.finish()?),
            }
            if let Some(entry) = complete
                && let Some(want) = pull.wants.get_mut(&stored.group(entry.key_hash()))
            {
                let named = self.staging.put(stored, entry);
                want.entries.push(named);
                staged.push(named);
            }
        }
        let decoded_bytes = pull.partial.len() - rest.len();
        pull.partial.drain(..decoded_bytes);
        if decoded_bytes > LONG_BYTES {
            pull.partial.shrink_to_fit();
        }
        let is_complete = pull.partial.is_empty() && pull.collection.is_none();
        (!piece.is_last || is_complete).then_some(staged)
    }
}

impl Arrival {
    fn failure(want: WantId) -> Self {
        Self { want, entries: None, is_exact: false }
    }
}

impl Pulls {
    /// `room`: how many bytes the disk can take.
    pub(super) fn poll_pull(&mut self, now: Instant, room: usize) -> Option<(Instance, Pull)> {
        let in_flight: usize = self.sources.values().map(|source| source.in_flight).sum();
        let expected_bytes: usize = self.sources.values().map(|source| source.in_flight * source.piece_bytes).sum();
        let allows_bulk = expected_bytes < room && in_flight < IN_FLIGHT_MAX;
        for source in self.sources.values_mut().filter(|_| allows_bulk) {
            source.piece_bytes = source.piece_bytes.min(room).max(PIECE_BYTES_MIN);
        }
        // Sources take turns. A prefill would give up on one that has to wait until the others are done.
        let mut sources = Vec::from_iter(self.sources.iter_mut().filter(|(_, source)| source.has_work()));
        sources.sort_by_key(|(_, source)| source.asked_at);
        sources.into_iter().find_map(|(process, source)| Some((*process, source.poll_pull(now, allows_bulk)?)))
    }

    pub(super) fn note_listing(&mut self, from: Instance, took: Duration) {
        let source = self.sources.entry(from).or_insert_with(Source::new);
        source.distance = Some(source.distance.map_or(took, |distance| distance.min(took)));
    }

    /// Whether large pieces of this source arrive without building a queue.
    pub(super) fn is_fast(&self, source: Instance) -> bool {
        self.sources.get(&source).is_some_and(|source| source.piece_bytes >= PIECE_BYTES_MAX / 2)
    }

    pub(super) fn abandon(&mut self, pull: Pull) {
        self.arrivals.extend(pull.wants.values().map(|want| Arrival::failure(want.id)));
    }

    pub(super) fn follow(&mut self, view: &ClusterView) {
        self.sources.retain(|process, source| {
            let is_present = view.has_other(*process);
            if !is_present {
                let begun = source.begun.iter().flat_map(|pull| pull.wants.values());
                let wants = source.urgent.iter().chain(&source.background).chain(begun);
                self.arrivals.extend(wants.map(|want| Arrival::failure(want.id)));
            }
            is_present
        });
    }

    pub(super) fn has_work(&self) -> bool {
        self.sources.values().any(Source::has_work)
    }

    pub(super) fn has_work_at(&self, source: Instance) -> bool {
        self.sources.get(&source).is_some_and(Source::has_work)
    }

    pub(super) fn has_backlog_at(&self, source: Instance) -> bool {
        self.sources.get(&source).is_some_and(|source| !source.background.is_empty())
    }
}

impl Source {
    fn new() -> Self {
        Self {
            urgent: VecDeque::new(),
            background: VecDeque::new(),
            begun: VecDeque::new(),
            in_flight: 0,
            asked_at: Instant::ORIGIN,
            piece_bytes: PIECE_BYTES_MIN,
            quickest: Duration::MAX,
            distance: None,
            paused_until: Instant::ORIGIN,
            rests_until: None,
        }
    }

    fn queue(&mut self, priority: Priority) -> &mut VecDeque<Want> {
        match priority {
            Priority::Urgent => &mut self.urgent,
            Priority::Background => &mut self.background,
        }
    }

    fn has_work(&self) -> bool {
        self.in_flight + self.urgent.len() + self.background.len() + self.begun.len() > 0
    }

    fn poll_pull(&mut self, now: Instant, allows_bulk: bool) -> Option<Pull> {
        if now < self.paused_until || self.in_flight >= URGENT_PER_SOURCE_MAX {
            return None;
        }
        // Calls may have begun to wait for any pull, so one that has begun continues whenever the disk allows it.
        let mut pull = if allows_bulk && let Some(pull) = self.begun.pop_front() {
            pull
        } else if !self.urgent.is_empty() {
            self.begin(Priority::Urgent)?
        } else if allows_bulk && self.has_room_for_background(now) {
            self.begin(Priority::Background)?
        } else {
            return None;
        };
        let is_first_for_calls = pull.priority == Priority::Urgent && pull.next_piece == 0;
        pull.piece_bytes =
            if is_first_for_calls { self.piece_bytes.max(PIECE_BYTES_MAX / 2) } else { self.piece_bytes };
        pull.asked_at = now;
        self.asked_at = now;
        self.in_flight += 1;
        Some(pull)
    }

    fn has_room_for_background(&self, now: Instant) -> bool {
        match self.rests_until {
            Some(until) => until <= now && self.in_flight == 0,
            None => self.in_flight < PER_SOURCE_MAX,
        }
    }

    /// Takes as many wants as fit into one piece, or one larger want.
    fn begin(&mut self, priority: Priority) -> Option<Pull> {
        let piece_bytes = self.piece_bytes;
        let queue = self.queue(priority);
        let id = queue.front()?.id.0;
        let mut wants = BTreeMap::new();
        let mut bytes = 0;
        let mut units = 0;
        while let Some(want) = queue.pop_front() {
            bytes += want.lacked_bytes;
            units += want.lacked.len();
            let fits = bytes <= piece_bytes && units <= UNITS_MAX && !wants.contains_key(&want.scope.group);
            if !fits && !wants.is_empty() {
                queue.push_front(want);
                break;
            }
            wants.insert(want.scope.group, want);
        }
        Some(Pull {
            id,
            wants,
            priority,
            next_piece: 0,
            piece_bytes,
            asked_at: Instant::ORIGIN,
            partial: Vec::new(),
            collection: None,
        })
    }

    fn note_round_trip(&mut self, now: Instant, took: Duration) {
        self.rests_until = (took > SLOW_PIECE).then(|| now + took.min(2 * SLOW_PIECE) / 2);
        self.quickest = self.quickest.min(took);
        let further_round_trips = (FURTHER_ROUND_TRIPS * self.distance.unwrap_or_default()).min(SLOW_PIECE / 2);
        let has_queued = took > self.quickest + QUEUE_TIME_MAX.max(further_round_trips);
        let piece_bytes = if has_queued { self.piece_bytes / 2 } else { self.piece_bytes + self.piece_bytes / 4 };
        self.piece_bytes = piece_bytes.clamp(PIECE_BYTES_MIN, PIECE_BYTES_MAX);
    }
}

impl Pull {
    pub(super) fn next_request(&mut self) -> PieceRequest {
        let number = self.next_piece;
        self.next_piece += 1;
        let unasked = self.wants.values_mut().filter(|_| number == 0);
        let wanted = unasked.map(|want| (want.scope.clone(), std::mem::take(&mut want.lacked))).collect();
        let outdated = self.wants.values_mut().flat_map(|want| std::mem::take(&mut want.outdated)).collect();
        PieceRequest { pull: self.id, number, bytes_max: self.piece_bytes, wanted, outdated }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn piece_bytes_after(distance_ms: u64, pieces_ms: u64) -> usize {
        let distance = Some(Duration::from_millis(distance_ms));
        let mut source = Source { quickest: Duration::from_millis(90), distance, ..Source::new() };
        for _ in 0..20 {
            source.note_round_trip(Instant::ORIGIN, Duration::from_millis(pieces_ms));
        }
        source.piece_bytes
    }

    #[test]
    fn pieces_grow_on_a_long_link_that_loses_packets_but_not_behind_a_queue() {
        assert_eq!(piece_bytes_after(80, 200), PIECE_BYTES_MAX);
        assert_eq!(piece_bytes_after(80, 300), PIECE_BYTES_MIN);
        assert_eq!(piece_bytes_after(1, 200), PIECE_BYTES_MIN);
    }
}
