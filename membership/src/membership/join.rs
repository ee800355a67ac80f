//! Joining a cluster through its seeds, and admitting joiners without giving one name to two live processes.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::net::SocketAddr;

use super::founding::Founder;
use super::purpose::Purpose;
use super::{Destination, Membership, Outgoing, Timer};
use crate::codec::{Blob, Malformed};
use crate::event::Event;
use crate::roster::{Admitted, Roster};
use crate::rumours::Rumours;
use crate::wire::{Message, ROWS_MAX, RowBody};
use crate::{Backoff, Config, Incarnation, Instant, NodeId, Peer, Record, Rng, State};

/// Most bytes of rows in one message. A longer list takes several messages.
const ROWS_BYTES_MAX: usize = 48 * 1_024;
/// How many known members and how many saved contacts are asked besides the seeds.
const OTHERS_ASKED: usize = 3;
/// Most seeds whose member lists are assembled at the same time.
const LISTS_MAX: usize = 16;
/// How many seeds are asked in the first attempt. Each further attempt asks twice as many, because every seed answers
/// with its whole member list.
const SEEDS_ASKED: usize = 16;
/// After how many attempts this node forms a cluster with other joiners. On slow networks, the first connection takes
/// as long as these attempts.
const SEED_ATTEMPTS_FIRST: u32 = 2;

/// How this node looks for its cluster.
#[derive(Debug)]
pub(super) struct Joiner {
    pub(super) seeds: Vec<SocketAddr>,
    pub(super) joined: bool,
    pub(super) founder: Founder,
    pub(super) attempts: u32,
    turn: usize,
    /// See [`Membership::ask_met_members`].
    has_asked_members: bool,
    /// When a connection to a seed was made on which it has not answered yet.
    connected_at: BTreeMap<Peer, Instant>,
    /// The parts of each seed's member list that have arrived so far.
    lists: BTreeMap<Peer, (u64, BTreeSet<u16>)>,
    /// The seeds that have sent parts since the last attempt. They are not asked again while their lists arrive.
    sending: BTreeSet<SocketAddr>,
    rng: Rng,
}

/// Splits rows into batches that each fit one message. Returns at least one batch.
pub(super) fn split_rows(rows: Vec<RowBody>) -> Vec<Vec<RowBody>> {
    let size = |row: &RowBody| 48 + row.record.as_ref().map_or(0, |record| record.0.len());
    let mut batches = alloc::vec![Vec::new()];
    let mut bytes = 0;
    for row in rows {
        let last = batches.last_mut().expect("there is always a batch");
        if last.len() == ROWS_MAX || bytes + size(&row) > ROWS_BYTES_MAX {
            batches.push(Vec::new());
            bytes = 0;
        }
        bytes += size(&row);
        batches.last_mut().expect("there is always a batch").push(row);
    }
    batches
}

/// Which part of a seed's member list a reply carries.
#[derive(Copy, Clone, Debug)]
pub(super) struct ListPart {
    /// Tells the lists of one seed apart.
    pub(super) list: u64,
    /// The number of this part, from 0.
    pub(super) part: u16,
    /// How many parts the list has.
    pub(super) parts: u16,
}

impl Joiner {
    pub(super) fn new(rng: Rng) -> Self {
        Self {
            seeds: Vec::new(),
            joined: false,
            founder: Founder::default(),
            attempts: 0,
            turn: 0,
            has_asked_members: false,
            connected_at: BTreeMap::new(),
            lists: BTreeMap::new(),
            sending: BTreeSet::new(),
            rng,
        }
    }

    /// Records a part of a seed's member list. Returns whether the list is complete.
    fn add_part(&mut self, from: Peer, ListPart { list, part, parts }: ListPart) -> bool {
        if self.lists.len() >= LISTS_MAX && !self.lists.contains_key(&from) {
            self.lists.pop_first();
        }
        let (held, seen) = self.lists.entry(from).or_default();
        if *held != list {
            *held = list;
            *seen = BTreeSet::new();
        }
        if seen.insert(part) && self.seeds.contains(&from.address) {
            self.sending.insert(from.address);
        }
        seen.len() == usize::from(parts)
    }

    /// Whether this node may form a cluster with other joiners. It first gives seeds that are in a cluster enough time
    /// to answer.
    pub(super) fn may_settle_for_joiners(&self, now: Instant, config: &Config) -> bool {
        // Opening a connection can take as long as the first attempts.
        self.attempts > SEED_ATTEMPTS_FIRST
            && self.connected_at.values().all(|connected_at| now.since(*connected_at) > config.join_retry)
    }

    /// Starts the wait for an answer if `peer` is a seed, because requests are sent on the new connection.
    pub(super) fn on_connected(&mut self, now: Instant, peer: Peer) {
        if !self.joined && self.seeds.contains(&peer.address) {
            self.connected_at.insert(peer, now);
        }
    }

    pub(super) fn next_seed(&mut self) -> Option<SocketAddr> {
        self.turn = self.turn.wrapping_add(1);
        self.seeds.get(self.turn % self.seeds.len().max(1)).copied()
    }
}

impl Membership {
    pub(super) fn on_seeds(&mut self, now: Instant, seeds: &[SocketAddr]) {
        self.note_silent_seeds();
        let before = core::mem::replace(&mut self.joiner.seeds, seeds.to_vec());
        self.joiner.rng.shuffle(&mut self.joiner.seeds);
        if self.joiner.joined {
            return;
        }
        if seeds.is_empty() {
            self.on_joined(now);
        } else if self.joiner.attempts == 0 {
            self.timers.set(Timer::Join, now);
        } else {
            // Discovery may report seeds one by one. Ask the new ones now, without restarting the attempts.
            let new = self.joiner.seeds.iter().filter(|seed| !before.contains(seed)).take(SEEDS_ASKED);
            let new: Vec<SocketAddr> = new.copied().collect();
            for seed in new {
                self.ask_seed(Destination::Seed(seed));
            }
        }
    }

    /// Asks the next seeds in turn, more of them in each attempt. One answer is enough.
    pub(super) fn on_join_due(&mut self, now: Instant) {
        if self.joiner.joined || self.me.stopped {
            return;
        }
        let asked = (SEEDS_ASKED << self.joiner.attempts.min(16)).min(self.joiner.seeds.len());
        let sending = core::mem::take(&mut self.joiner.sending);
        for _ in 0..asked {
            let seed = self.joiner.next_seed().filter(|seed| !sending.contains(seed));
            if let Some(seed) = seed {
                self.ask_seed(Destination::Seed(seed));
            }
        }
        if self.joiner.may_settle_for_joiners(now, &self.config) {
            // No seed answers, so also ask members that this node has met and contacts from earlier.
            let known = self.pick_neighbours(OTHERS_ASKED, None);
            let before = self.contacts.next_few(OTHERS_ASKED);
            for peer in known.into_iter().chain(before) {
                self.ask_seed(Destination::Peer(peer));
            }
        }
        let backoff = Backoff::new(self.config.join_retry, self.config.join_retry_max);
        let wait = self.joiner.rng.jitter(backoff.pause(self.joiner.attempts.saturating_sub(1)));
        if self.joiner.attempts > 0 {
            self.events.push_back(Event::JoinRetrying { attempts: self.joiner.attempts, wait });
        }
        self.joiner.attempts += 1;
        self.timers.set(Timer::Join, now + wait);
    }

    /// Asks members that this joiner has met for their lists, without waiting for its seeds. For a node that knows them to
    /// be its cluster. Only the first call has an effect.
    #[doc(hidden)]
    pub fn ask_met_members(&mut self) {
        if self.joiner.joined || self.me.stopped || core::mem::replace(&mut self.joiner.has_asked_members, true) {
            return;
        }
        for peer in self.pick_neighbours(OTHERS_ASKED, None) {
            self.ask_seed(Destination::Peer(peer));
        }
    }

    pub(super) fn ask_seed(&mut self, to: Destination) {
        let record = Blob(self.me.record.bytes().to_vec());
        self.outbox.push_back((to, Outgoing::Stream(Message::JoinRequest { record })));
    }

    pub(super) fn on_joined(&mut self, now: Instant) {
        if !self.joiner.joined {
            self.joiner.joined = true;
            self.me.boots.join(now);
            // Earlier probes failed because there was no cluster yet, not because of this node.
            self.reset_health();
            self.prober.reset(now + self.config.period(self.roster.present_count()));
            self.joiner.lists.clear();
            self.joiner.sending.clear();
            self.joiner.connected_at.clear();
            self.timers.cancel(Timer::Join);
            self.events.push_back(Event::Joined);
        }
    }

    /// Starts this node as a long-standing member of a cluster. `all` lists all members, this node included.
    ///
    /// For simulations of clusters that are too large to join one by one. Every node must be started this way.
    pub fn begin_among(&mut self, now: Instant, all: &Roster) {
        debug_assert_eq!(all.get(self.me.id).map(|member| &member.record), Some(&self.me.record));
        self.roster = all.clone();
        self.rumours = Rumours::default();
        self.overlay.set_mesh(self.roster.present_count() <= self.config.mesh_max);
        let others = self.roster.iter().filter(|(id, member)| *id != self.me.id && member.state.is_present());
        for (id, _) in others {
            _ = self.overlay.add(id);
        }
        let observed =
            if self.overlay.is_mesh() { self.overlay.neighbour_ids(&self.roster) } else { self.overlay.observed() };
        for id in observed {
            self.prober.add(id);
        }
        self.on_joined(now);
    }

    /// Handles a joiner's request. If another process holds the name, it is probed first. If the joiner's boot was used
    /// before, it is told the last one.
    pub(super) fn on_join_request(&mut self, now: Instant, from: Peer, record: Blob) -> Result<(), Malformed> {
        let record =
            self.record_cache.parse_once(&self.me.cluster, record.0).inspect_err(|_| self.stats.malformed += 1)?;
        if record.peer() != from {
            self.stats.malformed += 1;
            return Err(Malformed::OutOfRange("record of another node"));
        }
        if from.id == self.me.id {
            // Of two joiners with one name that ask each other, only one must yield: the one with the lower process id.
            let asks_it = !self.joiner.joined && self.joiner.seeds.contains(&from.address);
            if asks_it && self.me.process_id < record.process_id() {
                return Ok(());
            }
            // This process is alive and holds the name.
            self.stats.names_refused += 1;
            let holder = self.me.record.peer();
            self.send_by_stream(from, Message::JoinRefused { holder });
            return Ok(());
        }
        // A holder that is considered dead is probed too, because a partition may just have ended.
        if let Some(member) = self.roster.get(from.id).filter(|member| member.state != State::Left)
            && member.record.process_id() != record.process_id()
            && member.record.peer() != from
        {
            let holder = member.record.peer();
            self.start_probe(now, holder, Purpose::Claim { claimant: from });
            self.hold_claim(from, record);
            return Ok(());
        }
        self.admit_joiner(now, from, record);
        Ok(())
    }

    fn hold_claim(&mut self, from: Peer, record: Record) {
        // Each name has one pending claim, that of the last joiner.
        self.reconciler.claims.insert(from.id, record);
        if self.reconciler.claims.len() > ROWS_MAX {
            self.reconciler.claims.pop_first();
            self.stats.shed += 1;
        }
    }

    /// Admits the claimant, because the process that held the name did not answer.
    pub(super) fn on_name_free(&mut self, now: Instant, claimant: Peer, holder: Peer) {
        let Some(record) = self.reconciler.claims.remove(&claimant.id) else { return };
        let held = self.roster.present(claimant.id).map(|member| member.record.peer());
        if record.peer() != claimant || held.is_some_and(|held| held != holder && held != claimant) {
            // Another process claims or holds the name now. A joiner that still wants it asks again.
            return;
        }
        self.admit_joiner(now, claimant, record);
    }

    /// Refuses the claimant, because the process that holds the name has answered.
    pub(super) fn on_name_held(&mut self, claimant: Peer, holder: Peer) {
        self.reconciler.claims.remove(&claimant.id);
        self.stats.names_refused += 1;
        self.send_by_stream(claimant, Message::JoinRefused { holder });
    }

    fn admit_joiner(&mut self, now: Instant, from: Peer, record: Record) {
        let held_life = self.roster.get(from.id).map(|member| member.record.process_id());
        if let Some((state, held)) = self.roster.belief(from.id) {
            let same_process = held_life == Some(record.process_id()) && state != State::Left;
            if !same_process && record.incarnation().boot <= held.boot {
                return self.send_by_stream(from, Message::JoinHeld { incarnation: held });
            }
        }
        if !self.has_room_for(from.id) {
            return;
        }
        self.admit_and_spread(now, record);
        let settled = self.joiner.joined;
        self.found_if_due(now);
        let others = self.roster.iter().map(|(id, _)| id).filter(|id| *id != from.id);
        let rows: Vec<RowBody> = others.filter_map(|id| self.row(id)).collect();
        let list = self.roster.version();
        let batches = split_rows(rows);
        let parts = u16::try_from(batches.len()).expect("65,536 members take far fewer parts");
        for (part, rows) in (0..).zip(batches) {
            let fence = self.fence_heard();
            self.send_by_stream(from, Message::JoinReply { list, part, parts, settled, fence, rows });
        }
    }

    /// Raises this node's boot above `incarnation`, at which the seed knows its name, and asks again.
    pub(super) fn on_join_held(&mut self, now: Instant, from: Peer, incarnation: Incarnation) {
        if self.joiner.joined || incarnation.boot < self.me.incarnation.boot {
            return;
        }
        let own = self.me.incarnation.boot;
        self.refute(now, Incarnation::new(incarnation.boot, u32::MAX), State::Left);
        // A high boot may take several steps, because the number of steps at once is limited.
        if self.me.incarnation.boot > own {
            self.joiner.on_connected(now, from);
            self.ask_seed(Destination::Peer(from));
        }
    }

    /// Handles a refusal because `holder` has this node's name. Only the holder itself can prove that.
    pub(super) fn on_join_refused(&mut self, now: Instant, from: Peer, holder: Peer) {
        if holder.id != self.me.id || holder.address == self.me.profile.gossip || self.joiner.joined {
            return;
        }
        if from == holder { self.on_name_taken(holder) } else { self.start_probe(now, holder, Purpose::Holder) }
    }

    /// Stops this node, because a live process holds its name.
    pub(super) fn on_name_taken(&mut self, holder: Peer) {
        if !self.joiner.joined {
            self.give_up_name(Event::NameTaken { holder });
        }
    }

    /// Handles a part of a seed's member list.
    ///
    /// A joining node takes over the list as it is. For a node that has joined already, the list is an ordinary merge.
    /// `settled` says whether the seed itself is in a cluster.
    pub(super) fn on_join_reply(
        &mut self,
        now: Instant,
        from: Peer,
        part: ListPart,
        settled: bool,
        rows: Vec<RowBody>,
    ) {
        if self.joiner.joined {
            return self.on_rows(now, from, rows);
        }
        let mut is_read = true;
        for row in rows {
            is_read &= self.on_listed(now, from.id, &row);
        }
        // A node that cannot read some members' records does not join, because it would take over their keys.
        let whole = is_read && self.joiner.add_part(from, part);
        if whole {
            self.joiner.connected_at.remove(&from);
        }
        if whole && settled {
            self.on_joined(now);
        } else if whole {
            self.found_if_due(now);
        }
    }

    /// Admits a row of a seed's list. Returns whether its record could be read.
    fn on_listed(&mut self, now: Instant, from: NodeId, row: &RowBody) -> bool {
        let Ok(record) = self.parse_row(row) else { return !row.state.is_present() };
        let Some(record) = record else { return true };
        if row.id == self.me.id {
            self.on_own_record(now, &record);
            return true;
        }
        if !self.has_room_for(row.id) {
            return true;
        }
        let before = self.roster.belief(row.id);
        let mut changed = matches!(self.roster.admit_record(now, &record), Admitted::Changed(_));
        // The member was gone before this node joined.
        if matches!(row.state, State::Down | State::Left) {
            let gone = self.roster.admit_state(now, row.id, row.state, row.incarnation);
            changed |= matches!(gone, Admitted::Changed(_));
        }
        if changed {
            self.on_member_changed(now, row.id, before);
        }
        if row.state == State::Suspect {
            self.suspect(now, row.id, row.incarnation, from);
        }
        true
    }

    /// Parses the record of a row, which must belong to the row's subject.
    ///
    /// An unreadable record does not invalidate the other rows, because it may be of a later version.
    pub(super) fn parse_row(&mut self, row: &RowBody) -> Result<Option<Record>, Malformed> {
        let Some(Blob(bytes)) = &row.record else {
            return Ok(None);
        };
        let record =
            self.record_cache.parse_once(&self.me.cluster, bytes.clone()).inspect_err(|_| self.stats.malformed += 1)?;
        if record.id() != row.id {
            self.stats.malformed += 1;
            return Err(Malformed::OutOfRange("row with the record of another node"));
        }
        Ok(Some(record))
    }
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use super::*;
    use crate::Phase;
    use crate::testing::{address, cluster, node, profile};

    const ONLY_PART: ListPart = ListPart { list: 1, part: 0, parts: 1 };

    #[test]
    fn a_node_started_among_members_is_like_one_that_has_met_them() {
        let now = Instant::from_millis(1_000);
        for others in [20, 300] {
            let mut joined_normally = node("a");
            let mut started_among = node("a");
            let mut all = Roster::default();
            all.admit_record(now, started_among.record());
            for port in 2..others {
                let profile = profile(&alloc::format!("n{port}"), port);
                let record = Record::mint(&cluster(), &profile, Incarnation::new(1, 0), Phase::Ready, 1);
                joined_normally.merge_record(now, record.id(), record.bytes()).expect("the record is valid");
                all.admit_record(now, &record);
            }
            started_among.begin_among(now, &all);
            assert!(started_among.is_joined() && !started_among.has_news() && joined_normally.has_news());
            assert_eq!(started_among.roster().digest(), joined_normally.roster().digest());
            assert_eq!(started_among.is_mesh(), joined_normally.is_mesh());
            let neighbours = |node: &Membership| node.neighbours().map(|peer| peer.id).collect::<Vec<_>>();
            assert_eq!(neighbours(&started_among), neighbours(&joined_normally));
        }
    }

    #[test]
    fn a_reaped_member_whose_next_process_a_seed_lists_as_dead_is_reaped_again() {
        let mut joiner = node("a");
        let mut now = Instant::ORIGIN;
        for boot in [1, 2] {
            let incarnation = Incarnation::new(boot, 0);
            let record = Record::mint(&cluster(), &profile("b", 2), incarnation, Phase::Ready, 1);
            let id = record.id();
            let row = RowBody { id, state: State::Down, incarnation, record: Some(Blob(record.bytes().to_vec())) };
            joiner.on_listed(now, NodeId::MAX, &row);
            assert!(joiner.member(id).is_some());
            now = now + joiner.config.reap_after;
            joiner.handle_timeout(now);
            assert!(joiner.member(id).is_none(), "boot {boot}");
        }
    }

    #[test]
    fn new_seeds_are_asked_at_once_without_counting_as_an_attempt() {
        let mut joiner = node("a");
        let now = Instant::ORIGIN;
        let asked = |joiner: &mut Membership, now| {
            joiner.handle_timeout(now);
            let mut to = Vec::new();
            while let Some(transmit) = joiner.poll_transmit(&mut Vec::new()) {
                to.push(transmit.to);
            }
            to
        };
        joiner.join(now, &[address(2)]);
        assert_eq!(asked(&mut joiner, now), [Destination::Seed(address(2))]);
        joiner.join(now, &[address(2), address(3)]);
        assert_eq!(asked(&mut joiner, now), [Destination::Seed(address(3))]);
        assert_eq!(joiner.joiner.attempts, 1);
    }

    #[test]
    fn each_attempt_without_an_answer_asks_more_seeds() {
        let mut joiner = node("a");
        let seeds: Vec<SocketAddr> = (2..102).map(address).collect();
        joiner.join(Instant::ORIGIN, &seeds);
        let mut asked = Vec::new();
        for second in 0..20 {
            let now = Instant::ORIGIN + Duration::from_secs(second * 60);
            joiner.handle_timeout(now);
            let transmits = core::iter::from_fn(|| joiner.poll_transmit(&mut Vec::new()));
            asked.push(transmits.filter(|transmit| matches!(transmit.to, Destination::Seed(_))).count());
        }
        assert_eq!(asked[..5], [16, 32, 64, 100, 100]);
    }

    #[test]
    fn a_joiner_is_refused_only_when_the_holder_itself_answers() {
        let mut joiner = node("a");
        let now = Instant::ORIGIN;
        let holder = Peer { id: joiner.id(), address: address(9) };
        let third_party = Peer { id: NodeId::from_u128(9), address: address(2) };
        joiner.join(now, &[third_party.address]);
        joiner.on_join_refused(now, third_party, holder);
        assert!(!joiner.me.stopped, "a third party cannot prove it");
        let transmits = core::iter::from_fn(|| joiner.poll_transmit(&mut Vec::new()));
        assert!(
            transmits.last().is_some_and(|transmit| transmit.to == Destination::Peer(holder)),
            "the holder is probed"
        );
        let header = joiner.header(None, false);
        joiner.on_ping(now, holder, 1, header);
        assert!(joiner.poll_transmit(&mut Vec::new()).is_none(), "the joiner sends the holder no answer");
        joiner.on_join_refused(now, holder, holder);
        assert!(joiner.me.stopped);
    }

    #[test]
    fn of_two_joiners_with_one_name_that_ask_each_other_one_is_refused() {
        let mut joiner = node("a");
        let now = Instant::ORIGIN;
        let twin = profile("a", 2);
        joiner.join(now, &[twin.gossip]);
        let mut refuses = |process_id| {
            let record = Record::mint(&cluster(), &twin, Incarnation::new(1, 0), Phase::Joining, process_id);
            let refused = joiner.stats.names_refused;
            joiner.on_join_request(now, record.peer(), Blob(record.bytes().to_vec())).expect("the record is valid");
            joiner.stats.names_refused > refused
        };
        let own = node("a").me.process_id;
        assert_eq!([refuses(own - 1), refuses(own + 1)], [true, false]);
    }

    #[test]
    fn a_joiner_waits_for_a_seed_it_has_just_connected_to() {
        let mut joiner = node("a");
        let other = node("b");
        let seed = Peer { id: NodeId::from_u128(9), address: address(2) };
        joiner.join(Instant::ORIGIN, &[seed.address]);
        let now = Instant::ORIGIN + Duration::from_secs(2);
        for second in 0..3 {
            joiner.handle_timeout(Instant::ORIGIN + Duration::from_secs(second));
        }
        joiner.handle_connected(now, seed);
        let asks = |joiner: &mut Membership, at| {
            let record = Blob(other.record().bytes().to_vec());
            joiner.on_join_request(at, other.record().peer(), record).expect("the record is valid");
            joiner.is_joined()
        };
        assert!(!asks(&mut joiner, now), "the seed may be in a cluster");
        let later = now + joiner.config.join_retry + Duration::from_millis(1);
        assert!(asks(&mut joiner, later), "the seed does not answer, so the two joiners form a cluster");
    }

    #[test]
    fn a_node_that_cannot_read_a_members_record_does_not_join() {
        let mut joiner = node("a");
        let seed = node("b");
        let now = Instant::from_millis(100);
        joiner.join(Instant::ORIGIN, &[address(2)]);
        let row = |record: &Record, bytes: &[u8]| RowBody {
            id: record.id(),
            state: State::Alive,
            incarnation: record.incarnation(),
            record: Some(Blob(bytes.to_vec())),
        };
        let known = seed.record().clone();
        let later = node("c").record().clone();
        let mut reply = |bytes: &[u8]| {
            let rows = alloc::vec![row(&known, known.bytes()), row(&later, bytes)];
            joiner.on_join_reply(now, known.peer(), ONLY_PART, true, rows);
            joiner.is_joined()
        };
        assert!(!reply(&[0xff; 9]), "a later release may write such a record");
        assert!(reply(later.bytes()));
    }

    #[test]
    fn a_node_is_healthy_after_joining_however_long_it_took() {
        let mut joiner = node("a");
        let other = node("b");
        let now = Instant::ORIGIN + Duration::from_secs(9);
        joiner.join(Instant::ORIGIN, &[address(2)]);
        joiner.worsen(7);
        let rows = alloc::vec![RowBody {
            id: other.id(),
            state: State::Alive,
            incarnation: other.record().incarnation(),
            record: Some(Blob(other.record().bytes().to_vec())),
        }];
        joiner.on_join_reply(now, other.record().peer(), ONLY_PART, true, rows);
        assert!(joiner.is_joined());
        assert_eq!(joiner.health(), 0);
    }

    #[test]
    fn a_list_is_complete_when_all_parts_have_arrived_in_any_order() {
        let mut joiner = Joiner::new(Rng::new(1));
        let seed =
            |number: u16| Peer { id: NodeId::from_u128(u128::from(number)), address: ([127, 0, 0, 1], number).into() };
        assert!(
            !joiner.add_part(seed(1), ListPart { list: 7, part: 2, parts: 3 })
                && !joiner.add_part(seed(1), ListPart { list: 7, part: 0, parts: 3 })
                && !joiner.add_part(seed(2), ListPart { list: 7, part: 1, parts: 3 })
        );
        assert!(!joiner.add_part(seed(1), ListPart { list: 7, part: 2, parts: 3 }), "a repeated part counts once");
        assert!(joiner.add_part(seed(1), ListPart { list: 7, part: 1, parts: 3 }));
        assert!(
            !joiner.add_part(seed(1), ListPart { list: 8, part: 1, parts: 3 }),
            "a part of another list starts a new one"
        );
        assert!(joiner.add_part(seed(3), ListPart { list: 7, part: 0, parts: 1 }));
        for number in 10..100 {
            assert!(!joiner.add_part(seed(number), ListPart { list: 7, part: 0, parts: 2 }));
        }
        assert!(joiner.lists.len() <= LISTS_MAX);
    }
}
