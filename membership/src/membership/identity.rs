//! This node's own name and record: publishing changes, refuting accusations, and yielding to another process of the
//! same name.
//!
//! Incarnations are minted only here, and only for this node.

use core::net::SocketAddr;
use core::time::Duration;

use super::boots::Boots;
use super::purpose::Purpose;
use super::{Delivery, Membership, Outgoing, Start, Timer};
use crate::event::Event;
use crate::record::{Appended, InvalidProfile};
use crate::rumours::{Rumours, record_update};
use crate::token_bucket::TokenBucket;
use crate::wire::{Belief, Message, Update};
use crate::{Commitments, Impairment, Incarnation, Instant, Name, NodeId, Offers, Peer, Phase, Profile, Record, State};

/// How many members get a goodbye on a stream. The others get a datagram, and the rumour in any case.
const GOODBYE_STREAMS: usize = 16;
/// Most members that are told at once that this node leaves or owns other keys. The others hear the rumour.
const ANNOUNCED_TO_MAX: usize = 256;
/// How many such announcements may follow each other directly. After that, one is allowed every
/// [`ANNOUNCEMENT_INTERVAL`].
const ANNOUNCEMENT_BURST: u32 = 4;
const ANNOUNCEMENT_INTERVAL: Duration = Duration::from_secs(1);
/// How many members are asked to confirm this process after a stall.
const CONFIRMING_PEERS: usize = 3;

/// What this node publishes about itself, and whether it may still do so.
#[derive(Debug)]
pub(super) struct LocalNode {
    pub(super) id: NodeId,
    pub(super) cluster: Name,
    pub(super) profile: Profile,
    appended: Appended,
    pub(super) incarnation: Incarnation,
    pub(super) phase: Phase,
    pub(super) process_id: u64,
    pub(super) record: Record,
    /// Whether the node has left, was refused or was superseded. It sends nothing any more.
    pub(super) stopped: bool,
    /// Whether this process can be sure that the other members still consider it alive.
    pub(super) confirmed: bool,
    stalled_at: Instant,
    /// The last incarnation at which other members are known to have considered this node dead.
    removed_incarnation: Option<Incarnation>,
    pub(super) boots: Boots,
    /// Limits announcements to all neighbours outside the rumour rounds.
    announcements: TokenBucket,
}

impl LocalNode {
    pub(super) fn new(start: Start) -> Self {
        let incarnation = Incarnation::new(start.boot.max(1), 0);
        let record = Record::mint(&start.cluster, &start.profile, incarnation, Phase::Joining, start.process_id);
        Self {
            id: record.id(),
            cluster: start.cluster,
            profile: start.profile,
            appended: Appended::default(),
            incarnation,
            phase: Phase::Joining,
            process_id: start.process_id,
            record,
            stopped: false,
            confirmed: true,
            stalled_at: Instant::ORIGIN,
            removed_incarnation: None,
            boots: Boots::new(),
            announcements: TokenBucket::new(ANNOUNCEMENT_BURST, ANNOUNCEMENT_INTERVAL),
        }
    }

    fn mint(&self) -> Record {
        let Self { cluster, profile, appended, incarnation, phase, process_id, .. } = self;
        Record::mint_with(cluster, profile, appended, *incarnation, *phase, *process_id)
    }

    fn belief(&self) -> (State, Incarnation) {
        (State::Alive, self.incarnation)
    }
}

impl Membership {
    /// Publishes the phase, which decides whether this node owns keys.
    pub fn set_phase(&mut self, now: Instant, phase: Phase) {
        self.set_phase_and_impairment(now, phase, self.me.appended.impairment);
    }

    /// Publishes both in one record. An ejection counts only in another phase than [`Phase::Ready`].
    pub fn set_phase_and_impairment(&mut self, now: Instant, phase: Phase, impairment: Option<Impairment>) {
        self.announce(now, phase, impairment, self.me.appended.commitments);
    }

    /// Like [`set_phase_and_impairment`](Self::set_phase_and_impairment), with the commitments in the same record.
    pub fn announce(&mut self, now: Instant, phase: Phase, impairment: Option<Impairment>, commitments: Commitments) {
        let appended = &mut self.me.appended;
        let is_news =
            self.me.phase != phase || appended.impairment != impairment || appended.commitments != commitments;
        if is_news && !self.me.stopped {
            self.me.phase = phase;
            appended.impairment = impairment;
            appended.commitments = commitments;
            self.restate(now);
            self.tell_neighbours(now);
        }
    }

    /// Publishes changed tags, or a changed zone or weight. Changes of the name and the addresses are ignored.
    ///
    /// # Errors
    /// If the profile breaks a limit. Nothing has changed then.
    pub fn update_profile(&mut self, now: Instant, change: impl FnOnce(&mut Profile)) -> Result<(), InvalidProfile> {
        let mut profile = Profile { weight: self.me.record.service_weight(), ..self.me.profile.clone() };
        change(&mut profile);
        profile.validate()?;
        // A member that stays out of the ring has its weight in its offers.
        if self.me.appended.offers.services_only_weight.is_some() {
            let weight = core::mem::take(&mut profile.weight);
            self.update_offers(now, |offers| offers.services_only_weight = Some(weight));
        }
        profile.name = self.me.profile.name.clone();
        profile.gossip = self.me.profile.gossip;
        profile.calls = self.me.profile.calls;
        if profile != self.me.profile && !self.me.stopped {
            let moves_keys = profile.weight != self.me.profile.weight || profile.zone != self.me.profile.zone;
            self.me.profile = profile;
            self.restate(now);
            if moves_keys {
                self.tell_neighbours(now);
            }
        }
        Ok(())
    }

    /// Publishes changed services or work.
    ///
    /// # Panics
    /// If the offers are not sorted, or break a limit.
    pub fn update_offers(&mut self, now: Instant, change: impl FnOnce(&mut Offers)) {
        let mut offers = self.me.appended.offers.clone();
        change(&mut offers);
        assert!(offers.is_valid(), "invalid offers: {offers:?}");
        if offers != self.me.appended.offers && !self.me.stopped {
            self.me.appended.offers = offers;
            self.restate(now);
            if self.is_joined() {
                self.tell_neighbours(now);
            }
        }
    }

    /// Makes this node look like one of an earlier release, to simulate an upgrade. Call it before the node joins.
    #[doc(hidden)]
    pub fn limit_formats(&mut self, now: Instant, of_release: crate::Formats) {
        self.me.appended.formats = self.me.appended.formats.intersection(of_release);
        self.restate(now);
    }

    /// Makes this node look like one of 0.1.4.
    #[doc(hidden)]
    pub fn hide_newest_formats(&mut self, now: Instant) {
        self.limit_formats(now, crate::Formats::OF_0_1_4);
    }

    /// Publishes new addresses at which other members reach this node.
    pub fn move_to(&mut self, now: Instant, gossip: SocketAddr, calls: SocketAddr) {
        let profile = Profile { gossip, calls, ..self.me.profile.clone() };
        if profile != self.me.profile && !self.me.stopped {
            self.me.profile = profile;
            self.restate(now);
            self.tell_neighbours(now);
        }
    }

    /// Publishes this node's current record at the next incarnation.
    pub(super) fn restate(&mut self, now: Instant) {
        let at = self.me.incarnation;
        _ = self.mint_above(now, at);
    }

    /// Publishes this node's record at an incarnation above `at`. Returns whether it did.
    ///
    /// It does not if the boot was raised too often lately. Peers that still believe a higher one will repeat it.
    fn mint_above(&mut self, now: Instant, at: Incarnation) -> bool {
        let own = self.me.incarnation;
        // Only this process raises its boot. A claim above it stems from an earlier process.
        let next = if at > own || own.count == u32::MAX {
            let Some(boot) = self.me.boots.next_boot(now, own.boot, at.boot) else {
                self.stats.implausible += 1;
                return false;
            };
            self.events.push_back(Event::Rebooted { boot });
            Incarnation::new(boot, 0)
        } else {
            Incarnation::new(own.boot, own.count + 1)
        };
        self.me.incarnation = next;
        self.me.record = self.me.mint();
        let record = self.me.record.clone();
        self.admit_and_spread(now, record);
        true
    }

    /// Reports that other members considered this node dead at an incarnation that is no longer its current one.
    pub(super) fn note_removal(&mut self, state: State, incarnation: Incarnation) {
        let own = self.me.incarnation;
        let old = incarnation.boot == own.boot && incarnation < own && self.me.removed_incarnation < Some(incarnation);
        if state == State::Down && old {
            self.me.removed_incarnation = Some(incarnation);
            self.events.push_back(Event::Removed { incarnation });
        }
    }

    /// Handles what `from` believes of this node. Returns whether to send `from` this node's own record.
    pub(super) fn on_belief(&mut self, now: Instant, from: Peer, belief: Belief) -> bool {
        let Some((state, incarnation)) = belief else {
            return true;
        };
        let own = self.me.incarnation;
        if incarnation.boot > own.boot {
            // The claim is about another process of this name. Ask for its record, which has its address.
            self.send_by_stream(from, Message::Want { ids: alloc::vec![self.me.id] });
            return false;
        }
        if incarnation.boot < own.boot {
            return true;
        }
        if state != State::Alive {
            self.on_own_accusation(now, state, incarnation);
            return true;
        }
        self.note_removal(state, incarnation);
        if incarnation > own {
            self.refute(now, incarnation, state);
        }
        incarnation != own
    }

    /// Refutes the claim that this node is `against` at `at`.
    pub(super) fn refute(&mut self, now: Instant, at: Incarnation, against: State) {
        if self.me.stopped {
            return;
        }
        let own = self.me.incarnation;
        if !self.mint_above(now, at) {
            return;
        }
        if against == State::Down {
            self.me.removed_incarnation = self.me.removed_incarnation.max(Some(at.min(own)));
        }
        self.stats.refutations += 1;
        self.worsen(1);
        self.events.push_back(Event::Refuted { incarnation: self.me.incarnation, against });
        if !self.me.confirmed {
            // Only a peer that knows of the refutation can confirm this process.
            self.ask_for_confirmation(now);
        }
    }

    /// Handles a record with this node's own name.
    ///
    /// Copies of its own record and records of earlier processes are ignored. A newer record may belong to a live
    /// rival, which is probed. If it does not, it is outdated or forged, and is refuted.
    pub(super) fn on_own_record(&mut self, now: Instant, record: &Record) {
        let theirs = (record.incarnation(), record.hash());
        if theirs <= (self.me.incarnation, self.me.record.hash()) {
            return;
        }
        if record.profile().gossip == self.me.profile.gossip {
            // No other process can have this address, so the record is of an earlier process.
            self.refute(now, Incarnation::new(record.incarnation().boot, u32::MAX), State::Alive);
        } else {
            self.start_probe(now, record.peer(), Purpose::Rival { incarnation: record.incarnation() });
        }
    }

    /// Handles a peer's row of this node without a record, which an earlier process has left.
    pub(super) fn on_own_tombstone(&mut self, now: Instant, state: State, incarnation: Incarnation) {
        self.note_removal(state, incarnation);
        if crate::Rank::of(state, incarnation) <= crate::Rank::of(State::Alive, self.me.incarnation) {
            return;
        }
        let above = if state == State::Left { Incarnation::new(incarnation.boot, u32::MAX) } else { incarnation };
        self.refute(now, above, state);
    }

    /// Gives up the name, because a newer process with it has answered.
    pub(super) fn on_rival_alive(&mut self, rival: Peer, incarnation: Incarnation) {
        if incarnation < self.me.incarnation {
            // This process has published a newer record since the probe was sent. Only one of the two may yield.
            return;
        }
        self.give_up_name(Event::Superseded { by: rival.address });
    }

    /// Stops this node permanently, because another process has its name.
    pub(super) fn give_up_name(&mut self, why: Event) {
        self.abandon_probes();
        self.me.stopped = true;
        self.me.confirmed = false;
        self.outbox.clear();
        self.rumours = Rumours::default();
        self.events.push_back(why);
    }

    /// Refutes the rival's record, because no live process answered at its address.
    pub(super) fn on_rival_silent(&mut self, now: Instant, incarnation: Incarnation) {
        if incarnation >= self.me.incarnation {
            self.refute(now, incarnation, State::Alive);
        }
    }

    /// Detects a stall of this process. Called first with every input.
    ///
    /// The process was stalled if its earliest deadline is overdue by more than the time after which other members
    /// remove a silent one.
    pub(super) fn detect_stall(&mut self, now: Instant) {
        let Some(next) = self.timers.next() else {
            return;
        };
        let late = now.since(next.max(self.me.stalled_at));
        if !late.is_zero() && late > self.stall_limit() && !self.me.stopped {
            self.on_stall(now, late);
        }
    }

    /// How long this process can be stalled before other members may have removed it.
    pub fn stall_limit(&self) -> Duration {
        self.config.suspicion_timeout(self.roster.present_count()).min
    }

    fn on_stall(&mut self, now: Instant, stall: Duration) {
        self.events.push_back(Event::Stalled { stall });
        self.me.stalled_at = now;
        self.me.confirmed = self.roster.present_count() == 1;
        self.restart_detection(now);
        let period = self.config.period(self.roster.present_count());
        self.timers.set(Timer::ProbeRound, now + period);
        self.prober.settled_at = now + period;
        // No probes ran during the stall, so the isolation timer restarts.
        self.prober.isolated_since = self.prober.isolated_since.map(|_| now);
        self.ask_for_confirmation(now);
    }

    fn ask_for_confirmation(&mut self, now: Instant) {
        for peer in self.pick_neighbours(CONFIRMING_PEERS, None) {
            self.start_probe(now, peer, Purpose::Confirm);
        }
    }

    /// Restarts failure detection after a time in which this node could not hear others. Probes and reports from then
    /// prove nothing, and each suspicion gets another period.
    pub(super) fn restart_detection(&mut self, now: Instant) {
        self.abandon_probes();
        self.discard_observer_reports();
        let period = self.config.period(self.roster.present_count());
        for id in self.suspicions.keys().copied().collect::<alloc::vec::Vec<_>>() {
            self.arm_suspicion(now + period, id);
        }
    }

    /// Handles an answer to a ping sent at `asked`, with the peer's belief about this node. It can confirm this process
    /// after a stall.
    pub(super) fn on_confirmation(&mut self, asked: Instant, belief: Belief) {
        let same = belief
            .is_some_and(|(state, incarnation)| state == State::Alive && incarnation.boot == self.me.incarnation.boot);
        if !self.me.confirmed && same && asked >= self.me.stalled_at && !self.me.stopped {
            self.confirm();
        }
    }

    /// Confirms this process if there is no other member to ask.
    pub(super) fn confirm_if_alone(&mut self) {
        if !self.me.confirmed && !self.me.stopped && self.roster.present_count() == 1 {
            self.confirm();
        }
    }

    fn confirm(&mut self) {
        self.me.confirmed = true;
        self.events.push_back(Event::Confirmed);
    }

    pub(super) fn on_leave(&mut self, now: Instant) {
        if self.me.stopped {
            return;
        }
        let id = self.me.id;
        let incarnation = self.me.incarnation;
        self.roster.admit_state(now, id, State::Left, incarnation);
        self.rumours.push(id, incarnation, Update::Left(id, incarnation));
        self.events.push_back(Event::Changed {
            id,
            before: Some(self.me.belief()),
            state: State::Left,
            incarnation,
            phase: self.me.phase,
        });
        for (index, peer) in self.pick_neighbours(ANNOUNCED_TO_MAX, None).into_iter().enumerate() {
            let delivery = if index < GOODBYE_STREAMS { Delivery::Stream } else { Delivery::Datagram };
            self.send(peer, Outgoing::Rumours { introduce: false, delivery });
        }
        self.abandon_probes();
        self.me.stopped = true;
    }

    /// Sends this node's own record to all neighbours at once, because the owners of keys have changed. Until the
    /// neighbours know, two nodes answer for the same key.
    ///
    /// After several announcements in a row, changes wait for the rumour rounds.
    pub(super) fn tell_neighbours(&mut self, now: Instant) {
        if self.me.announcements.take(now) {
            for peer in self.pick_neighbours(ANNOUNCED_TO_MAX, None) {
                self.send(peer, Outgoing::OwnRecord);
            }
        }
    }

    /// Admits a record and spreads it. Returns whether it changed the table.
    pub(super) fn admit_and_spread(&mut self, now: Instant, record: Record) -> bool {
        let crate::roster::Admitted::Changed(before) = self.roster.admit_record(now, &record) else {
            return false;
        };
        self.rumours.push(record.id(), record.incarnation(), record_update(&record));
        self.on_member_changed(now, record.id(), before);
        true
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;
    use crate::membership::boots::ANSWERS_AT_ONCE;
    use crate::membership::updates::BOOT_LEAP_MAX;
    use crate::testing::node;

    fn reported_removals(membership: &mut Membership) -> Vec<Incarnation> {
        let events = core::iter::from_fn(|| membership.poll_event());
        events
            .filter_map(|event| if let Event::Removed { incarnation } = event { Some(incarnation) } else { None })
            .collect()
    }

    #[test]
    fn a_removal_at_an_earlier_incarnation_is_reported_once() {
        let mut membership = node("a");
        let first = membership.record().incarnation();
        membership.restate(Instant::ORIGIN);
        let peer = Peer { id: NodeId::from_u128(7), address: crate::testing::address(9) };
        for _ in 0..2 {
            assert!(
                membership.on_belief(Instant::ORIGIN, peer, Some((State::Down, first))),
                "the peer is sent the record"
            );
        }
        assert_eq!(reported_removals(&mut membership), [first]);
    }

    #[test]
    fn a_node_that_takes_keys_tells_its_neighbours_at_once() {
        let mut local = node("a");
        let now = Instant::from_millis(1_000);
        local.join(now, &[]);
        for port in 2..100 {
            let profile = crate::testing::profile(&alloc::format!("n{port}"), port);
            let record = Record::mint(&crate::testing::cluster(), &profile, Incarnation::new(1, 0), Phase::Ready, 1);
            local.admit_and_spread(now, record);
        }
        let sent_messages = |local: &mut Membership| {
            let mut out = Vec::new();
            core::iter::from_fn(|| local.poll_transmit(&mut out)).count()
        };
        sent_messages(&mut local);
        local.set_phase(now, Phase::Ready);
        assert_eq!(sent_messages(&mut local), 98);
        for weight in 2..10 {
            local.update_profile(now, |profile| profile.weight = weight).unwrap();
        }
        assert_eq!(
            sent_messages(&mut local),
            98 * (ANNOUNCEMENT_BURST as usize - 1),
            "further changes wait for the rumour rounds"
        );
        assert!(local.rumours.has_news(1), "other rumours do not count as sent");
    }

    #[test]
    fn false_claims_about_earlier_processes_use_up_few_boots() {
        let mut membership = node("a");
        membership.join(Instant::ORIGIN, &[]);
        let now = Instant::ORIGIN + Duration::from_secs(60);
        for _ in 0..1_000 {
            membership.on_own_tombstone(now, State::Down, Incarnation::new(u32::MAX - 1, 0));
        }
        assert_eq!(membership.record().incarnation().boot, 1 + BOOT_LEAP_MAX * ANSWERS_AT_ONCE);
        assert!(membership.stats.implausible > 900, "ignored claims are counted");
    }

    #[test]
    fn a_forged_newer_record_of_this_process_is_refuted() {
        let mut membership = node("a");
        membership.join(Instant::ORIGIN, &[]);
        let own = membership.record().clone();
        let profile = Profile { weight: 0, ..own.profile().clone() };
        let above = Incarnation::new(own.incarnation().boot + 1, 0);
        let forged = Record::mint(membership.cluster(), &profile, above, own.phase(), own.process_id());
        membership.on_own_record(Instant::ORIGIN, &own);
        assert_eq!(membership.record(), &own, "its own record is ignored");
        membership.on_own_record(Instant::ORIGIN, &forged);
        assert!(membership.record().incarnation() > above && membership.record().profile().weight == 1);
    }

    #[test]
    fn before_joining_an_accusation_counts_as_one_of_an_earlier_process() {
        for joined in [false, true] {
            let mut node = node("a");
            if joined {
                node.join(Instant::ORIGIN, &[]);
            }
            let own = node.record().incarnation();
            node.on_accusation(Instant::ORIGIN, node.id(), State::Down, own, NodeId::from_u128(9));
            let after = node.record().incarnation();
            assert!(after > own);
            assert_eq!(after.boot > own.boot, !joined);
        }
    }

    #[test]
    fn a_refuted_removal_is_not_also_reported_as_a_removal() {
        let mut membership = node("a");
        let first = membership.record().incarnation();
        let peer = Peer { id: NodeId::from_u128(7), address: crate::testing::address(9) };
        membership.on_belief(Instant::ORIGIN, peer, Some((State::Down, first)));
        membership.on_belief(Instant::ORIGIN, peer, Some((State::Down, first)));
        assert_eq!(reported_removals(&mut membership), []);
        membership.on_belief(Instant::ORIGIN, peer, Some((State::Alive, first)));
        assert_eq!(reported_removals(&mut membership), []);
    }
}
