//! Reconciling two views by exchanging only their differences, without removing healthy members.
//!
//! Views that differ for longer than rumours take to spread are compared range by range, then member by member. If a
//! peer considers a member dead that is alive here, the member is probed so that it can refute. A member that is
//! unknown or lost here is listed only after it has answered this node.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use super::join::split_rows;
use super::purpose::Purpose;
use super::{Membership, Timer};
use crate::codec::Blob;
use crate::roster::Admitted;
use crate::wire::{Message, RANGES_MAX, ROWS_MAX, Range, RowBody, SUMMARIES_MAX, Summary};
use crate::{Incarnation, Instant, Member, NodeId, Peer, Record, State};

/// A range with at most this many members on both sides together is compared member by member.
const LEAF_MEMBERS: u32 = 64;
/// The number of parts into which a range is split.
const SPLIT: u128 = 16;

/// How many members that a peer does not list are probed at once.
const UNLISTED_PROBES_MAX: usize = 8;

/// How many digests of other views are remembered.
const DIGESTS_MAX: usize = 16;

/// A peer whose view differs from this node's.
#[derive(Copy, Clone, Debug)]
struct Differing {
    since: Instant,
    /// The digest of its view when it was last heard.
    digest: u128,
    /// Whether it was probed out of turn to learn whether its view still differs. Done only once, because the
    /// difference may last.
    asked: bool,
}

/// Tracks which peers' views differ and since when, and which joiners wait for a name.
#[derive(Debug, Default)]
pub(super) struct Reconciler {
    differing: BTreeMap<NodeId, Differing>,
    /// The digests of other views and when each was first seen, the oldest first.
    other_digests: VecDeque<(u128, Instant)>,
    pub(super) claims: BTreeMap<NodeId, Record>,
    /// Records that were announced because they are too long for a datagram, and that this node has requested, with the time
    /// after which it may ask again. They are treated like rumours when they arrive.
    announced: BTreeMap<NodeId, (Incarnation, Instant)>,
    /// The incarnations at which this node had removed members that are present again, until it has told them.
    untold_removals: BTreeMap<NodeId, Incarnation>,
}

impl Reconciler {
    pub(super) fn forget(&mut self, id: NodeId) {
        self.differing.remove(&id);
        self.untold_removals.remove(&id);
    }

    /// Notes an announcement. Returns whether to request the record: not if an earlier request may still be answered within
    /// `patience`. A node that was paused reads hundreds of announcements of one record at once.
    fn announce(&mut self, now: Instant, id: NodeId, incarnation: Incarnation, patience: Duration) -> bool {
        if self.announced.get(&id).is_some_and(|(requested, until)| incarnation <= *requested && now < *until) {
            return false;
        }
        if self.announced.len() >= ROWS_MAX {
            self.announced.pop_first();
        }
        self.announced.insert(id, (incarnation, now + patience));
        true
    }

    /// Whether this record was requested after an announcement. Clears the request.
    fn was_announced(&mut self, record: &Record) -> bool {
        self.announced.remove(&record.id()).is_some_and(|(announced, _)| record.incarnation() >= announced)
    }

    /// Records that a peer's view differs. Returns since when, either for this peer or for this digest, whichever is
    /// earlier.
    fn note_difference(&mut self, now: Instant, peer: NodeId, digest: u128) -> Instant {
        let held = self.differing.entry(peer).or_insert(Differing { since: now, digest, asked: false });
        held.digest = digest;
        let of_peer = held.since;
        let met = self.other_digests.iter().find(|(other, _)| *other == digest).map(|(_, since)| *since);
        let of_view = met.unwrap_or_else(|| {
            if self.other_digests.len() >= DIGESTS_MAX {
                self.other_digests.pop_front();
            }
            self.other_digests.push_back((digest, now));
            now
        });
        of_peer.min(of_view)
    }

    /// Records that a peer has the same view as this node, or that the views cannot be compared yet.
    fn note_agreement(&mut self, peer: NodeId, digest: u128) {
        self.differing.remove(&peer);
        self.other_digests.retain(|(other, _)| *other != digest);
    }

    /// Records that a comparison with `peer` has begun. Other peers with the same view are not compared at the same
    /// time.
    fn note_comparison(&mut self, now: Instant, peer: NodeId) {
        self.differing.entry(peer).and_modify(|held| held.since = now);
        self.other_digests.clear();
    }

    /// The peer whose view has differed from `own` for the longest time, among those not probed yet.
    fn next(&mut self, own: u128) -> Option<(NodeId, &mut Differing)> {
        let note_difference = |(_, held): &(&NodeId, &mut Differing)| !held.asked && held.digest != own;
        let next = self.differing.iter_mut().filter(note_difference).min_by_key(|(_, held)| held.since);
        next.map(|(id, held)| (*id, held))
    }
}

impl Membership {
    /// Handles the digest in an answer to this node's probe.
    pub(super) fn on_digest(&mut self, now: Instant, from: Peer, digest: u128) {
        if digest == self.roster.digest() || !self.joiner.joined {
            self.reconciler.note_agreement(from.id, digest);
            return;
        }
        if self.roster.present(from.id).is_none() {
            return;
        }
        let since = self.reconciler.note_difference(now, from.id, digest);
        let reconcile_delay = self.reconcile_delay();
        if now.since(since) >= reconcile_delay {
            self.reconcile(now, from);
        } else if !self.overlay.is_mesh() {
            // In a larger cluster, this peer's next turn may be far off, and other peers' digests say nothing about it.
            self.timers.set_earlier(Timer::Compare, now + reconcile_delay);
        }
    }

    /// How long views may differ before they are compared.
    fn reconcile_delay(&self) -> Duration {
        self.config.reconcile_after.max(self.dissemination())
    }

    /// Probes the peer whose view has differed for the longest time, to learn whether it still does.
    pub(super) fn on_compare_due(&mut self, now: Instant) {
        let own = self.roster.digest();
        let reconcile_delay = self.reconcile_delay();
        let Some((id, held)) = self.reconciler.next(own) else { return };
        if now.since(held.since) >= reconcile_delay {
            held.asked = true;
            if let Some(member) = self.roster.present(id) {
                self.start_probe(now, member.record.peer(), Purpose::Confirm);
            }
        }
        // Other peers' views may still differ.
        if let Some((_, held)) = self.reconciler.next(own) {
            let due = (held.since + reconcile_delay).max(now + self.config.rumour_period);
            self.timers.set_earlier(Timer::Compare, due);
        }
    }

    /// Handles the digest in a peer's ping. The peer compares the views itself, so only equal digests matter here.
    pub(super) fn on_digest_of_pinger(&mut self, from: Peer, digest: u128) {
        if digest == self.roster.digest() {
            self.reconciler.note_agreement(from.id, digest);
        }
    }

    /// Starts to compare this node's view with that of `peer`.
    pub(super) fn reconcile(&mut self, now: Instant, peer: Peer) {
        self.reconciler.note_comparison(now, peer.id);
        self.stats.reconciliations += 1;
        let ranges = self.summarise_all();
        self.send_by_stream(peer, Message::Ranges { ranges });
    }

    /// A summary of this node's whole view, in a few ranges.
    pub(super) fn summarise_all(&self) -> Vec<Range> {
        split(NodeId::MIN, NodeId::MAX).into_iter().map(|(low, high)| self.summarise(low, high)).collect()
    }

    fn summarise(&self, low: NodeId, high: NodeId) -> Range {
        let present = self.roster.range(low, high).filter(|(_, member)| member.state.is_present());
        let (count, digest) =
            present.fold((0, 0u128), |(count, sum), (_, member)| (count + 1, sum.wrapping_add(member.record.hash())));
        Range { low, high, count, digest }
    }

    pub(super) fn on_ranges(&mut self, from: Peer, theirs: &[Range]) {
        let mut finer = Vec::new();
        let mut leaves = Vec::new();
        let mut members = Vec::new();
        for range in in_order(theirs, |range| (range.low, range.high)) {
            let mine = self.summarise(range.low, range.high);
            if mine == *range {
                continue;
            }
            let small = mine.count.saturating_add(range.count) <= LEAF_MEMBERS
                || range.high.to_u128() - range.low.to_u128() < SPLIT;
            if small && members.len() + mine.count as usize <= SUMMARIES_MAX {
                leaves.push((range.low, range.high));
                members.extend(self.summaries(range.low, range.high));
            } else if !small && finer.len() + SPLIT as usize <= RANGES_MAX {
                finer.extend(split(range.low, range.high).into_iter().map(|(low, high)| self.summarise(low, high)));
            }
        }
        if !leaves.is_empty() {
            self.send_by_stream(from, Message::Summaries { ranges: leaves, members });
        }
        if !finer.is_empty() {
            self.send_by_stream(from, Message::Ranges { ranges: finer });
        }
    }

    fn summaries(&self, low: NodeId, high: NodeId) -> Vec<Summary> {
        let present = self.roster.range(low, high).filter(|(_, member)| member.state.is_present());
        present
            .map(|(id, member)| Summary {
                id,
                incarnation: member.record.incarnation(),
                hash: member.record.hash_prefix(),
            })
            .collect()
    }

    /// Handles the list of the peer's members in some ranges. Sends rows that the peer lacks and requests those that
    /// are missing here.
    pub(super) fn on_summaries(&mut self, now: Instant, from: Peer, ranges: &[(NodeId, NodeId)], theirs: &[Summary]) {
        let listed: BTreeMap<NodeId, &Summary> = theirs.iter().map(|summary| (summary.id, summary)).collect();
        let mut rows = Vec::new();
        let mut want = Vec::new();
        let mut unlisted = Vec::new();
        // Handles each member once, even if it is listed repeatedly.
        for summary in listed.values() {
            let Some((state, incarnation)) = self.roster.belief(summary.id) else {
                want.push(summary.id);
                continue;
            };
            let record = self.roster.get(summary.id).map(|member| &member.record);
            let same = record.is_some_and(|record| record.hash_prefix() == summary.hash);
            if state.is_present() && same {
                continue;
            }
            let behind =
                record.is_some_and(|r| (r.incarnation(), r.hash_prefix()) < (summary.incarnation, summary.hash));
            if summary.incarnation > incarnation || behind {
                want.push(summary.id);
            } else {
                rows.extend(self.row(summary.id));
                // The member is present there and lost here. The record has the address at which to probe it.
                if !state.is_present() {
                    want.push(summary.id);
                }
            }
        }
        for &(low, high) in in_order(ranges, |range| *range) {
            if rows.len() >= SUMMARIES_MAX {
                break;
            }
            let missing =
                self.roster.range(low, high).filter(|(id, m)| m.state.is_present() && !listed.contains_key(id));
            let ids: Vec<NodeId> = missing.map(|(id, _)| id).collect();
            rows.extend(ids.iter().filter_map(|id| self.row(*id)));
            unlisted.extend(ids);
        }
        if self.overlay.is_mesh() {
            self.probe_unlisted(now, unlisted);
        }
        if !rows.is_empty() {
            rows.truncate(SUMMARIES_MAX);
            self.send_rows(from, rows);
        }
        for ids in want.chunks(ROWS_MAX).take(SUMMARIES_MAX / ROWS_MAX) {
            self.send_by_stream(from, Message::Want { ids: ids.to_vec() });
        }
    }

    /// Probes members that a peer does not list. They may have died before the peer joined, and then no other node
    /// probes them.
    fn probe_unlisted(&mut self, now: Instant, unlisted: Vec<NodeId>) {
        let reconcile_delay = self.reconcile_delay();
        // A member that joined recently is still being announced to the peer.
        let is_old = |member: &Member| member.state == State::Alive && now.since(member.since) >= reconcile_delay;
        let is_doubted = |id: &NodeId| *id != self.me.id && self.roster.get(*id).is_some_and(is_old);
        let mut doubted: Vec<NodeId> = unlisted.into_iter().filter(is_doubted).collect();
        self.rng.shuffle(&mut doubted);
        for id in doubted.into_iter().take(UNLISTED_PROBES_MAX) {
            self.probe_soon(now, id);
        }
    }

    /// What this node believes of `id`, as a row for a message.
    pub(super) fn row(&self, id: NodeId) -> Option<RowBody> {
        let (state, incarnation) = self.roster.belief(id)?;
        let record = self.roster.get(id).map(|member| Blob(member.record.bytes().to_vec()));
        Some(RowBody { id, state, incarnation, record })
    }

    /// A process that this node had removed is present again. Through a third node, it may have heard only of a suspicion.
    pub(super) fn note_return(&mut self, id: NodeId, removed: Incarnation) {
        if self.overlay.is_neighbour(id) {
            self.reconciler.untold_removals.insert(id, removed);
        }
    }

    /// Waits for a message of the peer, because there may be no connection to it before.
    pub(super) fn tell_of_removal(&mut self, peer: Peer) {
        if let Some(incarnation) = self.reconciler.untold_removals.remove(&peer.id) {
            self.send_rows(peer, alloc::vec![RowBody { id: peer.id, state: State::Down, incarnation, record: None }]);
        }
    }

    fn send_rows(&mut self, to: Peer, rows: Vec<RowBody>) {
        for rows in split_rows(rows) {
            self.send_by_stream(to, Message::Rows { fence: self.fence_heard(), rows });
        }
    }

    pub(super) fn on_want(&mut self, from: Peer, ids: &[NodeId]) {
        let once: BTreeSet<NodeId> = ids.iter().copied().collect();
        let rows: Vec<RowBody> = once.into_iter().filter_map(|id| self.row(id)).collect();
        if !rows.is_empty() {
            self.send_rows(from, rows);
        }
    }

    /// Handles rows of a peer's view.
    pub(super) fn on_rows(&mut self, now: Instant, from: Peer, mut rows: Vec<RowBody>) {
        if !self.overlay.is_mesh() {
            // Only some of the members can be probed at once, and the nodes should not all start with the same ones.
            self.rng.shuffle(&mut rows);
        }
        let mut gone = Vec::new();
        for row in rows {
            let Ok(record) = self.parse_row(&row) else { continue };
            if row.id == self.me.id {
                match &record {
                    // The row proves a later boot than its record does, so it stems from another process whose boot
                    // this node must exceed.
                    Some(record) if row.incarnation.boot > record.incarnation().boot => {
                        self.on_own_tombstone(now, row.state, row.incarnation);
                    }
                    Some(record) => {
                        self.note_removal(row.state, row.incarnation);
                        self.on_own_record(now, record);
                    }
                    None => self.on_own_tombstone(now, row.state, row.incarnation),
                }
                continue;
            }
            match row.state {
                State::Suspect if record.is_none() => self.on_silent_row(now, from, &row),
                State::Alive | State::Suspect => {
                    self.on_present_row(now, from, record);
                    // The peer lists a member that is gone here. Tell it, so that it probes the member again.
                    let is_behind = self.roster.belief(row.id).is_some_and(|(state, held)| {
                        !state.is_present() && held >= row.incarnation && row.id != from.id
                    });
                    if is_behind {
                        gone.extend(self.row(row.id));
                    }
                }
                State::Down | State::Left => self.on_absent_row(now, from, &row),
            }
        }
        if !gone.is_empty() {
            self.send_rows(from, gone);
        }
    }

    /// Handles the announcement of a record that is too long for a datagram. Requests the record if it is newer than
    /// the known one.
    pub(super) fn on_notice(&mut self, now: Instant, from: Peer, id: NodeId, incarnation: Incarnation) {
        let record = self.roster.get(id).map(|member| member.record.incarnation());
        let held = record.or_else(|| self.roster.tombstone(id).map(|tombstone| tombstone.incarnation));
        let is_new = id != self.me.id && held.is_none_or(|held| incarnation > held);
        if is_new && self.reconciler.announce(now, id, incarnation, self.config.rumour_period / 2) {
            self.send_by_stream(from, Message::Want { ids: alloc::vec![id] });
        }
    }

    fn on_present_row(&mut self, now: Instant, from: Peer, record: Option<Record>) {
        let Some(record) = record else { return };
        let is_news = self.reconciler.was_announced(&record);
        if is_news || self.roster.present(record.id()).is_some() || record.id() == from.id {
            self.on_record(now, from.id, record);
        } else if self.has_room_for(record.id()) {
            // The ping carries what this node believes of the member, so that the member can refute it.
            let named_by = Some((from, record.incarnation()));
            self.start_probe(now, record.peer(), Purpose::Candidate { named_by });
        }
    }

    /// Tells `by` that a member on its list did not answer this node. If nearly all members are new, no other node
    /// probes it.
    pub(super) fn on_candidate_silent(&mut self, by: Peer, id: NodeId, incarnation: Incarnation) {
        let listed = self.roster.present(id).is_some();
        if !listed && self.roster.present(by.id).is_some() {
            self.send_rows(by, alloc::vec![RowBody { id, state: State::Suspect, incarnation, record: None }]);
        }
    }

    /// Handles a peer's report that a member did not answer it. The peer knew of the member only from this node.
    fn on_silent_row(&mut self, now: Instant, from: Peer, row: &RowBody) {
        let Some(member) = self.roster.present(row.id).filter(|member| member.incarnation == row.incarnation) else {
            return;
        };
        if self.is_suspected(row.id, row.incarnation) {
            self.on_unlisted(now, row.id, row.incarnation, from.id);
        } else {
            let accusation = (State::Suspect, row.incarnation);
            self.start_probe(now, member.record.peer(), Purpose::Challenge { accusation, by: from.id });
        }
    }

    /// Records that a member did not answer `by`, which does not list it.
    pub(super) fn on_unlisted(&mut self, now: Instant, id: NodeId, incarnation: Incarnation, by: NodeId) {
        self.suspect(now, id, incarnation, by);
        let two_periods = self.config.period(self.roster.present_count()) * 2;
        // Two nodes that are cut off together get no answer from any other member.
        let cut_off = self.overlay.is_mesh() && !self.last_heard.other_since(by, now - two_periods);
        if let Some(suspicion) = self.suspicions.get_mut(&id)
            && !suspicion.unlisted
            && !cut_off
        {
            suspicion.unlisted = true;
            self.arm_suspicion(now, id);
        }
    }

    fn on_absent_row(&mut self, now: Instant, from: Peer, row: &RowBody) {
        let Some(member) = self.roster.present(row.id) else {
            // The member is not present here either. Of the two states, the more final one is kept.
            if self.is_plausible(now, row.id, row.incarnation)
                && let Admitted::Changed(_) = self.roster.admit_state(now, row.id, row.state, row.incarnation)
            {
                self.forget_lease(row.id);
            }
            return;
        };
        let peer = member.record.peer();
        let held = member.incarnation;
        let accusation = (row.state, row.incarnation);
        if row.incarnation < held || !self.is_plausible(now, row.id, row.incarnation) {
            return;
        }
        if row.state == State::Down && self.has_timed_out(now, row.id, row.incarnation) {
            return self.start_final_probe(now, row.id);
        }
        if row.state == State::Down && self.overlay.is_mesh() && self.is_suspected(row.id, row.incarnation) {
            // The peer no longer lists the member, so it cannot confirm a suspicion. The rumour of the death may have
            // ended before this node joined.
            return self.on_unlisted(now, row.id, row.incarnation, from.id);
        }
        self.start_probe(now, peer, Purpose::Challenge { accusation, by: from.id });
    }
}

/// The ranges that are in order and do not overlap. Peers send only such ranges; handling others would cost more than
/// one pass over the members.
fn in_order<T>(ranges: &[T], bounds: impl Fn(&T) -> (NodeId, NodeId)) -> impl Iterator<Item = &T> {
    let mut end = None;
    ranges.iter().filter(move |range| {
        let (low, high) = bounds(range);
        let follows = low <= high && end.is_none_or(|end| end < low);
        end = if follows { Some(high) } else { end };
        follows
    })
}

/// Splits the range from `low` to `high` into at most [`SPLIT`] parts.
fn split(low: NodeId, high: NodeId) -> Vec<(NodeId, NodeId)> {
    let low = low.to_u128();
    let high = high.to_u128();
    let step = ((high - low) / SPLIT).max(1);
    let mut parts = Vec::new();
    let mut start = low;
    while parts.len() as u128 + 1 < SPLIT && high - start > step {
        parts.push((NodeId::from_u128(start), NodeId::from_u128(start + step - 1)));
        start += step;
    }
    parts.push((NodeId::from_u128(start), NodeId::from_u128(high)));
    parts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Phase;
    use crate::membership::{Delivery, Destination, Outgoing};
    use crate::rumours::RECORD_DATAGRAM_BYTES_MAX;
    use crate::testing::{cluster, node, profile};

    /// A record of at most 256 bytes. With `again`, it is the second one of its node.
    fn record(number: u16, again: bool) -> Record {
        let name = alloc::format!("node-{number}");
        let mut local = profile(&name, number);
        local.tags = ["one", "two"].map(|key| (key.into(), "x".repeat(80))).into();
        Record::mint(&cluster(), &local, Incarnation::new(1, u32::from(again)), Phase::Ready, u64::from(number))
    }

    /// Delivers all messages between the two nodes until both are idle. Returns the number of bytes.
    fn exchange(now: Instant, local: &mut Membership, other: &mut Membership) -> usize {
        let mut bytes = 0;
        for _ in 0..20 {
            for turn in 0..2 {
                let (from, to) = if turn == 0 { (&mut *local, &mut *other) } else { (&mut *other, &mut *local) };
                let sender = from.record().peer();
                let receiver = Destination::Peer(to.record().peer());
                let mut message = Vec::new();
                while let Some(transmit) = from.poll_transmit(&mut message) {
                    if transmit.to == receiver {
                        bytes += message.len();
                        to.handle_message(now, sender, &message).unwrap();
                    }
                    message.clear();
                }
            }
        }
        bytes
    }

    #[test]
    fn one_different_record_in_a_thousand_is_reconciled_with_four_kilobytes() {
        let now = Instant::ORIGIN;
        let mut local = node("a");
        let mut other = node("b");
        local.join(now, &[]);
        other.join(now, &[]);
        let records = [local.record().clone(), other.record().clone()];
        for node in [&mut local, &mut other] {
            for record in records.iter().cloned().chain((2..1_000).map(|number| record(number, false))) {
                node.merge_record(now, record.id(), record.bytes()).unwrap();
            }
        }
        assert_eq!(local.roster().digest(), other.roster().digest());
        assert_eq!(local.roster().len(), 1_000);
        let newer = record(500, true);
        assert!((200..=256).contains(&newer.bytes().len()));
        other.merge_record(now, newer.id(), newer.bytes()).unwrap();
        // Deliver the pending rumours first, so that they do not reconcile the views.
        exchange(now, &mut local, &mut other);
        assert_ne!(local.roster().digest(), other.roster().digest());
        local.reconcile(now, other.record().peer());
        let bytes = exchange(now, &mut local, &mut other);
        assert_eq!(local.roster().digest(), other.roster().digest());
        assert!(bytes <= 4_096, "{bytes} bytes");
    }

    #[test]
    fn a_member_with_a_long_record_is_listed_without_a_probe() {
        let now = Instant::from_millis(1_000);
        let mut local = node("a");
        let mut other = node("b");
        let mut newcomer = profile("c", 7);
        newcomer.tags = (0..5).map(|tag| (alloc::format!("tag-{tag}"), "x".repeat(60))).collect();
        let newcomer = Record::mint(&cluster(), &newcomer, Incarnation::new(1, 0), Phase::Ready, 7);
        assert!(newcomer.bytes().len() > RECORD_DATAGRAM_BYTES_MAX);
        let records = [local.record().clone(), other.record().clone()];
        for node in [&mut local, &mut other] {
            node.join(now, &[]);
            for record in &records {
                node.merge_record(now, record.id(), record.bytes()).unwrap();
            }
        }
        local.merge_record(now, newcomer.id(), newcomer.bytes()).unwrap();
        let asked = other.stats().probes;
        local.send(records[1].peer(), Outgoing::Rumours { introduce: false, delivery: Delivery::Datagram });
        exchange(now, &mut local, &mut other);
        assert!(other.roster().present(newcomer.id()).is_some() && other.has_news());
        assert_eq!(other.stats().probes, asked);
    }

    #[test]
    fn a_record_that_many_members_announce_is_requested_from_one_at_a_time() {
        let mut local = node("a");
        let now = Instant::from_millis(1_000);
        let subject = record(99, false).id();
        let later = now + local.config.rumour_period;
        let mut requests = |now, count| {
            local.outbox.clear();
            for from in 2..50 {
                local.on_notice(now, record(from, false).peer(), subject, Incarnation::new(1, count));
            }
            local.outbox.len()
        };
        assert_eq!(requests(now, 0), 1);
        assert_eq!(requests(now, 1), 1, "the member that was asked may lack the newer record");
        assert_eq!(requests(later, 1), 1, "the member that was asked has not answered");
    }

    #[test]
    fn a_peer_with_another_view_is_probed_again_unless_updates_have_made_the_views_equal() {
        let now = Instant::from_millis(1_000);
        let peer = record(2, false);
        let newer = record(2, true);
        for has_news in [false, true] {
            let mut local = node("a");
            let mut other = node("a");
            local.join(now, &[]);
            local.overlay.set_mesh(false);
            local.merge_record(now, peer.id(), peer.bytes()).unwrap();
            other.merge_record(now, newer.id(), newer.bytes()).unwrap();
            local.on_digest(now, peer.peer(), other.roster().digest());
            if has_news {
                local.merge_record(now, newer.id(), newer.bytes()).unwrap();
            }
            let asked = local.stats().probes;
            let due = local.timers.deadline(Timer::Compare).expect("another comparison is scheduled");
            assert!(due <= now + local.reconcile_delay());
            local.on_compare_due(due);
            assert_eq!(local.stats().probes > asked, !has_news);
        }
    }

    #[test]
    fn a_member_that_a_peer_considers_dead_is_probed_after_a_comparison() {
        let now = Instant::ORIGIN;
        let mut local = node("a");
        let mut other = node("b");
        local.join(now, &[]);
        other.join(now, &[]);
        let records = [local.record().clone(), other.record().clone()];
        let gone = record(7, false);
        for node in [&mut local, &mut other] {
            for record in records.iter().chain([&gone]) {
                node.merge_record(now, record.id(), record.bytes()).unwrap();
            }
        }
        other.declare_gone(now, gone.id(), State::Down, gone.incarnation());
        let asked = local.stats().probes;
        local.reconcile(now, records[1].peer());
        exchange(now, &mut local, &mut other);
        assert_eq!(local.stats().probes, asked + 1, "the node that lists the member probes it");
        assert!(local.roster().present(gone.id()).is_some(), "a report alone removes no member");
    }

    #[test]
    fn a_suspect_that_a_peer_considers_dead_gets_the_minimum_timeout() {
        let mut local = node("a");
        let now = Instant::from_millis(1_000);
        local.join(now, &[]);
        let peer = record(2, false);
        let gone = record(3, false);
        let other = record(4, false);
        for record in &[&peer, &gone, &other] {
            local.merge_record(now, record.id(), record.bytes()).unwrap();
        }
        let row = |incarnation| RowBody { id: gone.id(), state: State::Down, incarnation, record: None };
        local.suspect(now, gone.id(), gone.incarnation(), peer.id());
        local.on_absent_row(now, peer.peer(), &row(Incarnation::new(1, 1)));
        assert!(!local.suspicions[&gone.id()].unlisted, "the row is of another incarnation");
        local.last_heard.note(now, other.id());
        local.on_absent_row(now, peer.peer(), &row(gone.incarnation()));
        assert!(local.suspicions[&gone.id()].unlisted);
        assert_eq!(local.suspicions[&gone.id()].deadline(), now + local.config.suspicion_timeout(4).min);
    }

    #[test]
    fn a_node_probes_a_listed_member_that_did_not_answer_a_new_member() {
        let mut local = node("a");
        let mut newcomer = node("b");
        let now = Instant::from_millis(1_000);
        local.join(now, &[]);
        newcomer.join(now, &[]);
        let records = [local.record().clone(), newcomer.record().clone()];
        let silent = record(7, false);
        for node in [&mut local, &mut newcomer] {
            for record in &records {
                node.merge_record(now, record.id(), record.bytes()).unwrap();
            }
        }
        local.merge_record(now, silent.id(), silent.bytes()).unwrap();
        let asked = local.stats().probes;
        newcomer.on_candidate_silent(records[0].peer(), silent.id(), silent.incarnation());
        exchange(now, &mut local, &mut newcomer);
        assert_eq!(local.stats().probes, asked + 1);
        newcomer.on_candidate_silent(records[0].peer(), silent.id(), Incarnation::new(9, 9));
        exchange(now, &mut local, &mut newcomer);
        assert_eq!(local.stats().probes, asked + 1, "a report about another incarnation is ignored");
    }

    #[test]
    fn a_split_covers_the_range_without_gaps() {
        for (low, high) in [(0, u128::MAX), (5, 6), (7, 7), (10, 300)] {
            let parts = split(NodeId::from_u128(low), NodeId::from_u128(high));
            assert_eq!(parts[0].0.to_u128(), low);
            assert_eq!(parts[parts.len() - 1].1.to_u128(), high);
            assert!(parts.len() as u128 <= SPLIT);
            assert!(parts.windows(2).all(|pair| pair[0].1.to_u128() + 1 == pair[1].0.to_u128()));
        }
    }
}
