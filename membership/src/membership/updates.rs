//! What peers report about other members: which updates are admitted, and what follows from them.

use core::time::Duration;

use super::purpose::Purpose;
use super::{Delivery, Membership, Outgoing, Timer};
use crate::codec::Blob;
use crate::event::Event;
use crate::roster::Admitted;
use crate::wire::{Belief, Header, Update};
use crate::{Incarnation, Instant, NodeId, Peer, Record, State};

/// The largest rise of a member's boot that is believed from a third party.
pub(super) const BOOT_LEAP_MAX: u32 = 1 << 12;
/// A rise of a member's boot by at most this much is always believed.
const BOOT_STEP_MAX: u32 = 16;
/// How many larger rises are believed in a row. If one was false, the subject is considered dead here until its boot
/// exceeds the false one.
pub(super) const LEAPS_AT_ONCE: u32 = 2;
/// After those, one larger rise is believed per interval.
pub(super) const LEAP_EVERY: Duration = Duration::from_secs(10);
/// The largest rise of an incarnation's count that is believed from a third party.
const COUNT_LEAP_MAX: u32 = 1 << 20;

impl Membership {
    /// Handles the header of a message from `from`. Returns whether to send `from` this node's own record.
    pub(super) fn on_header(&mut self, now: Instant, from: Peer, header: Header) -> bool {
        let fence = header.fence_heard.max(header.fence);
        // A fence counts only from a member. A sender that joins with this message is one after its updates, and a
        // sender that leaves is one before them.
        let was_present = self.roster.present(from.id).is_some();
        if was_present {
            self.note_fence(from.id, fence);
        }
        for update in header.updates {
            self.on_update(now, from, update);
        }
        if !was_present {
            self.note_fence(from.id, fence);
        }
        if header.digest == self.roster.digest() {
            self.share_fence(header.fence);
        }
        self.tell_of_removal(from);
        self.on_belief(now, from, header.belief)
    }

    fn on_update(&mut self, now: Instant, from: Peer, update: Update) {
        match update {
            Update::Alive(Blob(bytes)) => match self.record_cache.parse(&self.me.cluster, bytes) {
                Ok(record) => self.on_record(now, from.id, record),
                Err(_) => self.stats.malformed += 1,
            },
            Update::Notice(id, incarnation) => self.on_notice(now, from, id, incarnation),
            Update::Suspect(id, incarnation, by) => self.on_accusation(now, id, State::Suspect, incarnation, by),
            Update::Down(id, incarnation, marks) => self.on_down(now, from.id, id, incarnation, &marks),
            Update::Left(id, incarnation) => self.on_accusation(now, id, State::Left, incarnation, from.id),
        }
    }

    /// Handles a record from `from`, which may be its subject or another node.
    pub(super) fn on_record(&mut self, now: Instant, from: NodeId, record: Record) {
        let id = record.id();
        if id == self.me.id {
            return self.on_own_record(now, &record);
        }
        if self.roster.get(id).is_some_and(|member| member.record == record) {
            // Most rumours arrive many times.
            return;
        }
        if from != id && !self.is_plausible(now, id, record.incarnation()) {
            return self.ask_subject(now, record.peer());
        }
        if self.has_room_for(id) {
            self.admit_and_spread(now, record);
        }
    }

    /// Whether `id` is listed or the table has room for it. A reaped member needs room like any other.
    pub(super) fn has_room_for(&mut self, id: NodeId) -> bool {
        let has_room = self.roster.get(id).is_some() || self.roster.len() < self.config.members_max;
        self.stats.members_refused += u64::from(!has_room);
        has_room
    }

    /// Whether to believe this incarnation from a third party.
    ///
    /// It must not be too far above the known one, and larger rises are rate-limited. Otherwise many small false claims
    /// would add up to a large one.
    pub(super) fn is_plausible(&mut self, now: Instant, id: NodeId, incarnation: Incarnation) -> bool {
        let belief = self.roster.belief(id);
        let held = belief.map_or(Incarnation::default(), |(_, held)| held);
        let leap = incarnation.boot.saturating_sub(held.boot);
        let count = if leap == 0 { held.count } else { 0 };
        // A member that is new here may have restarted many times before. That needs no token, because it happens only
        // once per member.
        let is_step = leap <= BOOT_STEP_MAX || leap <= BOOT_LEAP_MAX && (belief.is_none() || self.boot_leaps.take(now));
        incarnation.count.saturating_sub(count) <= COUNT_LEAP_MAX && is_step
    }

    /// Asks the subject itself, because a third party's claim is not plausible.
    fn ask_subject(&mut self, now: Instant, subject: Peer) {
        self.stats.implausible += 1;
        self.start_probe(now, subject, Purpose::Candidate { named_by: None });
    }

    pub(super) fn on_accusation(
        &mut self,
        now: Instant,
        id: NodeId,
        state: State,
        incarnation: Incarnation,
        by: NodeId,
    ) {
        if id == self.me.id {
            return self.on_own_accusation(now, state, incarnation);
        }
        if state == State::Suspect && self.is_suspected(id, incarnation) {
            // Most suspicions arrive many times.
            return self.suspect(now, id, incarnation, by);
        }
        if self.is_believable(now, id, incarnation) {
            self.apply_accusation(now, id, state, incarnation, by);
        }
    }

    /// Whether to believe what a third party says of `id`. If not, the subject is probed. Uses up a token, so call it
    /// once per claim.
    pub(super) fn is_believable(&mut self, now: Instant, id: NodeId, incarnation: Incarnation) -> bool {
        let plausible = self.is_plausible(now, id, incarnation);
        if !plausible && let Some(peer) = self.roster.get(id).map(|member| member.record.peer()) {
            self.ask_subject(now, peer);
        }
        plausible
    }

    /// Applies a plausible accusation.
    pub(super) fn apply_accusation(
        &mut self,
        now: Instant,
        id: NodeId,
        state: State,
        incarnation: Incarnation,
        by: NodeId,
    ) {
        match (state, self.roster.get(id).map(|member| member.state)) {
            (State::Suspect, Some(_)) => self.suspect(now, id, incarnation, by),
            // A report alone removes no member. It gets a final probe from this node first.
            (State::Down, Some(State::Alive | State::Suspect)) => {
                // In a larger cluster, the sender only relays what observers found, so it does not count as a
                // confirmation.
                if self.overlay.is_mesh() || !self.is_suspected(id, incarnation) {
                    self.suspect(now, id, incarnation, by);
                }
                // An accusation at an older incarnation does not shorten the timeout of a newer suspicion.
                if self.is_suspected(id, incarnation) && self.overlay.observes(id) {
                    self.on_suspicion_due(now, id);
                }
            }
            (_, Some(_)) => self.declare_gone(now, id, state, incarnation),
            (_, None) => {
                self.roster.admit_state(now, id, state, incarnation);
            }
        }
    }

    pub(super) fn on_own_accusation(&mut self, now: Instant, state: State, incarnation: Incarnation) {
        self.note_removal(state, incarnation);
        let own = self.me.incarnation;
        if incarnation.boot != own.boot {
            // The claim is about an earlier process, or it came without a record. In that case the next header from a
            // peer repeats it.
            return;
        }
        if state == State::Left || !self.joiner.joined {
            // Few members know a node that has not joined yet, so the claim is about an earlier process of this name.
            self.refute(now, Incarnation::new(own.boot, u32::MAX), state);
        } else if incarnation >= own {
            self.refute(now, incarnation, state);
        }
    }

    /// Marks `id` as down or left, and spreads it.
    pub(super) fn declare_gone(&mut self, now: Instant, id: NodeId, state: State, incarnation: Incarnation) {
        let update = match state {
            State::Left => Update::Left(id, incarnation),
            State::Down => self.down(id, incarnation),
            State::Alive | State::Suspect => return,
        };
        if let Admitted::Changed(before) = self.roster.admit_state(now, id, state, incarnation) {
            self.rumours.push(id, incarnation, update);
            self.on_member_changed(now, id, before);
        }
    }

    /// Updates everything that depends on a member whose row has changed.
    pub(super) fn on_member_changed(&mut self, now: Instant, id: NodeId, before: Belief) {
        let Some(member) = self.roster.get(id) else {
            return;
        };
        let state = member.state;
        let incarnation = member.incarnation;
        let phase = member.record.phase();
        let peer = member.record.peer();
        self.events.push_back(Event::Changed { id, before, state, incarnation, phase });
        let mut suspicion = None;
        if state != State::Suspect {
            suspicion = self.suspicions.remove(&id);
            self.timers.cancel(Timer::Suspicion(id));
        }
        if state != State::Down {
            self.forget_lease(id);
        } else if let Some(suspicion) = &suspicion {
            self.await_lease(now, id, suspicion.started);
        }
        if before.is_some_and(|(state, _)| state == State::Alive) && state != State::Alive {
            self.limit_confirmations_to_living(now);
        }
        if state == State::Alive {
            self.observer_reports.forget(id);
            if self.joiner.joined && before.is_none_or(|(_, held)| incarnation.boot > held.boot) {
                // Kept until any suspicion of a member that died in the same period has ended.
                let remembered = self.detection_time() * 4;
                self.observer_reports.note_newcomer(now, id, remembered);
            }
        }
        if id != self.me.id {
            let was_present = before.is_some_and(|(state, _)| state.is_present());
            match (was_present, state.is_present()) {
                (false, true) => {
                    self.on_presence(now, id, true);
                    self.contacts.remove_present(peer);
                    self.timers.cancel(Timer::Reap(id));
                    if let Some((State::Down, removed)) = before
                        && removed.boot == incarnation.boot
                    {
                        self.note_return(id, removed);
                    }
                }
                // A joining node also learns of members that were gone before it could list them as present.
                (_, false) if was_present || self.timers.deadline(Timer::Reap(id)).is_none() => {
                    if was_present {
                        self.note_loss(id, suspicion.as_ref());
                        self.on_presence(now, id, false);
                    }
                    if state == State::Down {
                        self.contacts.add_lost(peer, self.config.contacts_max);
                    }
                    self.reconciler.forget(id);
                    self.timers.set(Timer::Reap(id), now + self.reap_after());
                }
                _ => {}
            }
        }
        self.send_rumours_soon(now);
    }

    pub(super) fn on_reap_due(&mut self, now: Instant, id: NodeId) {
        if let Some(member) = self.roster.reap(now, id, self.config.tombstones_max) {
            self.forget_lease(id);
            self.prober.forget(id);
            self.observer_reports.forget(id);
            self.events.push_back(Event::Reaped { id, incarnation: member.incarnation });
        }
    }

    /// Schedules a rumour round soon. Updates that arrive together share one round, and a steady stream of them at most
    /// doubles the number of rounds.
    pub(super) fn send_rumours_soon(&mut self, now: Instant) {
        let period = self.rumour_period();
        let due = (now + period / 10).max(self.rumours.last_round + period / 2);
        self.timers.set_earlier(Timer::Rumours, due);
    }

    pub(super) fn on_rumour_round(&mut self, now: Instant) {
        if !self.has_news() {
            return;
        }
        self.rumours.last_round = now;
        for peer in self.pick_neighbours(self.config.rumour_fanout, None) {
            self.send(peer, Outgoing::Rumours { introduce: false, delivery: Delivery::Datagram });
        }
        let period = self.rumour_period();
        self.timers.set_earlier(Timer::Rumours, now + self.rng.jitter(period));
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;
    use crate::testing::{cluster, node, profile};
    use crate::wire::Message;
    use crate::{Incarnation, Phase};

    #[test]
    fn a_down_report_at_a_later_boot_counts_as_one_claim() {
        let mut local = node("a");
        let now = Instant::from_millis(1_000);
        let ids = ["b", "c"].map(|name| {
            let record = Record::mint(&cluster(), &profile(name, 2), Incarnation::new(1, 0), Phase::Ready, 1);
            local.admit_and_spread(now, record.clone());
            record.id()
        });
        let later = Incarnation::new(100, 0);
        local.on_down(now, ids[1], ids[0], later, &[]);
        assert!(local.is_plausible(now, ids[1], later), "two claims in a row are believed");
        assert!(!local.is_plausible(now, ids[1], later));
    }

    #[test]
    fn many_small_false_claims_cannot_raise_a_boot_out_of_reach() {
        let mut local = node("a");
        let now = Instant::from_millis(1_000);
        let liar = Record::mint(&cluster(), &profile("b", 2), Incarnation::new(1, 0), Phase::Ready, 1);
        let member = Record::mint(&cluster(), &profile("c", 3), Incarnation::new(1, 0), Phase::Ready, 1);
        local.admit_and_spread(now, member.clone());
        for step in 1..1_000 {
            local.on_accusation(
                now,
                member.id(),
                State::Left,
                Incarnation::new(1 + BOOT_LEAP_MAX * step, 0),
                liar.id(),
            );
        }
        let (_, held) = local.roster.belief(member.id()).expect("the member is listed");
        assert!(held.boot <= 1 + BOOT_LEAP_MAX * LEAPS_AT_ONCE, "{held:?}");
    }

    #[test]
    fn new_members_with_high_boots_are_listed_without_a_probe() {
        let mut local = node("a");
        let now = Instant::from_millis(1_000);
        let teller = NodeId::from_u128(7);
        for port in 2..100 {
            let newcomer = profile(&alloc::format!("n{port}"), port);
            let record = Record::mint(&cluster(), &newcomer, Incarnation::new(1_000, 0), Phase::Ready, 1);
            local.on_record(now, teller, record);
        }
        assert_eq!(local.roster.len(), 99);
        assert_eq!(local.stats().probes, 0, "a whole cluster may have been restarted");
    }

    #[test]
    fn a_reaped_member_that_returns_counts_towards_the_member_limit() {
        let mut local = crate::testing::node_with("a", |settings| settings.members_max = 3);
        let now = Instant::from_millis(1_000);
        let record = |port| {
            let of = profile(&alloc::format!("n{port}"), port);
            Record::mint(&cluster(), &of, Incarnation::new(1, 1), Phase::Ready, 1)
        };
        for port in 2..9 {
            local.on_record(now, NodeId::from_u128(7), record(port));
            local.declare_gone(now, record(port).id(), State::Left, Incarnation::new(1, 1));
            local.on_reap_due(now, record(port).id());
        }
        assert_eq!(local.roster.len(), 1, "reaped members have tombstones but no rows");
        for port in 2..9 {
            let back = Record::mint(&cluster(), record(port).profile(), Incarnation::new(2, 0), Phase::Ready, 1);
            local.on_record(now, NodeId::from_u128(7), back);
        }
        assert_eq!(local.roster.len(), 3);
        assert_eq!(local.stats().members_refused, 5);
    }

    #[test]
    fn rumours_sent_to_a_suspect_do_not_count_as_sent() {
        let now = Instant::from_millis(1_000);
        let mut local = node("a");
        let records = [("b", 2), ("c", 3)].map(|(name, port)| {
            Record::mint(&cluster(), &profile(name, port), Incarnation::new(1, 0), Phase::Ready, 1)
        });
        let [suspect, other] = records.each_ref().map(Record::peer);
        for record in &records {
            _ = local.admit_and_spread(now, record.clone());
        }
        local.suspect(now, suspect.id, Incarnation::new(1, 0), other.id);
        let gets_updates = |local: &mut Membership, to| {
            let mut out = Vec::new();
            local.outbox.clear();
            local.send(to, Outgoing::Rumours { introduce: false, delivery: Delivery::Datagram });
            _ = local.poll_transmit(&mut out).expect("a message is queued");
            matches!(Message::decode(&out), Ok(Some(Message::Rumours { header })) if !header.updates.is_empty())
        };
        assert!(
            (0..100).all(|_| gets_updates(&mut local, suspect)),
            "a suspect may be alive, so it still gets updates"
        );
        assert!(local.has_news());
        assert!((0..100).filter(|_| gets_updates(&mut local, other)).count() < 10);
        assert!(!local.has_news());
    }
}
