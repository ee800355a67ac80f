//! Probing members: one probe from its first ping to its result.
//!
//! Probes overlap: each round starts one, even while earlier ones are unanswered. A probe sends several pings, then
//! asks helpers and pings once more on a stream. A failed probe counts only if this node has no reason to doubt itself
//! (see `on_probe_timeout`).

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use self::hints::ShortProbe;
use super::health::Answers;
use super::purpose::Purpose;
use super::relay::Relay;
use super::suspicion::Suspicion;
use super::turns::Turns;
use super::{Delivery, Membership, Outgoing, Timer};
use crate::wire::{Belief, Header};
use crate::{Incarnation, Instant, NodeId, Peer, Rng, State};

mod hints;
mod search;

/// Most extra probes because of suspicions and stalled calls in a row. One more is allowed each period.
const EXTRA_PROBES_MAX: u32 = 8;
/// Most probes in flight.
const PROBES_MAX: usize = 1_024;
/// Most probes in flight to members that are not ring neighbours. Each may need a new connection.
pub(super) const NON_NEIGHBOUR_PROBES_MAX: usize = 32;
/// The least time that a probe gets when it may have to open a connection first.
pub(super) const DIAL_TIME: Duration = Duration::from_secs(1);
/// The fewest steps in a probe's timeout. The second ping follows after one step, and each further wait is twice as long.
const STEPS: u32 = 8;
/// Helpers are asked after this many steps, with the third direct ping. The other five steps are left for their answers.
const HELPERS_AT_STEP: u32 = 3;

/// A node loses packets if so many of its last 64 answered probes needed a second ping.
const REPEATS_OF_LOSSY_NODE: u32 = 3;

/// One probe in flight.
#[derive(Clone, Debug)]
struct Probe {
    target: Peer,
    purpose: Purpose,
    started: Instant,
    deadline: Instant,
    /// Other members must answer probes sent after this time before the target's silence counts.
    evidence_from: Instant,
    step: u32,
    /// How many pings the transport accepted.
    sent: u32,
    /// The helpers that have not reported failure yet.
    helpers: Vec<NodeId>,
    nacks: u32,
    helpers_asked: bool,
    was_extended: bool,
    /// Whether this node was isolated when the probe started or when it timed out.
    isolated: bool,
}

/// Chooses whom to probe next and keeps the probes in flight.
#[derive(Debug)]
pub(super) struct Prober {
    turns: Turns,
    seq: u32,
    probes: BTreeMap<u32, Probe>,
    pub(super) relays: BTreeMap<u32, Relay>,
    round_trips: BTreeMap<NodeId, Duration>,
    short_probes: BTreeMap<NodeId, ShortProbe>,
    /// How many rounds were skipped since the last probe because of poor local health.
    skipped_rounds: u32,
    /// The time of the last round, skipped ones included.
    last_round_at: Instant,
    /// How many members the last search probed. 0 unless this node heard no member for a period.
    search_width: usize,
    /// Whether any member was heard in the previous period.
    heard_last_period: bool,
    /// How many extra probes are allowed now.
    extra_probes: u32,
    /// One period after this node joined or recovered from a stall. It sends no extra probes before.
    pub(super) settled_at: Instant,
    /// Whether each of the last eight rounds was answered. The lowest bit is the newest.
    round_history: u8,
    /// Whether each of the last answered probes needed more than one ping. The lowest bit is the newest.
    repeat_history: u64,
    /// The last member that answered a round.
    last_answered_by: Option<NodeId>,
    pub(super) answers: Answers,
    /// Since when at most one of the last eight rounds was answered.
    pub(super) isolated_since: Option<Instant>,
}

impl Prober {
    pub(super) fn new(mut rng: Rng) -> Self {
        let seq = rng.next_u64() as u32;
        Self {
            turns: Turns::new(rng),
            seq,
            probes: BTreeMap::new(),
            relays: BTreeMap::new(),
            round_trips: BTreeMap::new(),
            short_probes: BTreeMap::new(),
            skipped_rounds: 0,
            last_round_at: Instant::ORIGIN,
            search_width: 0,
            heard_last_period: false,
            extra_probes: EXTRA_PROBES_MAX,
            settled_at: Instant::ORIGIN,
            round_history: u8::MAX,
            repeat_history: 0,
            last_answered_by: None,
            answers: Answers::default(),
            isolated_since: None,
        }
    }

    /// Starts afresh after joining: earlier rounds say nothing about the members of this cluster.
    pub(super) fn reset(&mut self, settled_at: Instant) {
        self.round_history = u8::MAX;
        self.isolated_since = None;
        self.settled_at = settled_at;
    }

    /// Adds a member to the probe rounds.
    pub(super) fn add(&mut self, id: NodeId) {
        self.turns.add(id);
    }

    /// Drops what is kept of a reaped member.
    pub(super) fn forget(&mut self, id: NodeId) {
        self.round_trips.remove(&id);
        self.short_probes.remove(&id);
    }

    pub(super) fn next_seq(&mut self) -> u32 {
        self.seq = self.seq.wrapping_add(1);
        self.seq
    }

    pub(super) fn sent(&mut self, seq: u32) {
        if let Some(probe) = self.probes.get_mut(&seq) {
            probe.sent += 1;
        }
    }

    pub(super) fn unsent(&mut self, seq: u32) {
        if let Some(probe) = self.probes.get_mut(&seq) {
            probe.sent -= 1;
        }
    }

    /// Updates the smoothed round-trip time. Each sample has a weight of an eighth, as in TCP.
    fn measure(&mut self, id: NodeId, sample: Duration) {
        let smooth = self.round_trips.entry(id).or_insert(sample);
        *smooth = (*smooth * 7 + sample) / 8;
    }

    /// Whether a member is silent, but other members have not answered enough for that to count.
    fn lacks_proof(&self) -> bool {
        self.probes.values().any(|probe| probe.helpers_asked && !self.answers.two_in_a_row_since(probe.evidence_from))
    }

    fn note_round(&mut self, now: Instant, answered: bool) {
        self.round_history = self.round_history << 1 | u8::from(answered);
        self.isolated_since = if self.is_answered() { None } else { self.isolated_since.or(Some(now)) };
    }

    /// Whether more than one of the last eight rounds was answered.
    fn is_answered(&self) -> bool {
        self.round_history.count_ones() > 1
    }

    /// Whether most of the last eight rounds were answered.
    pub(super) fn is_mostly_answered(&self) -> bool {
        self.round_history.count_ones() > u8::BITS / 2
    }

    /// Whether many members seem to be silent: at least half of the last eight rounds failed, or all of the last three.
    fn many_are_silent(&self) -> bool {
        !self.is_mostly_answered() || self.round_history & 0b111 == 0
    }

    /// How many final probes are in flight to members for which `is_counted` holds.
    pub(super) fn final_probes(&self, is_counted: impl Fn(NodeId) -> bool) -> usize {
        let is_final =
            |probe: &&Probe| matches!(probe.purpose, Purpose::FinalProbe { .. }) && is_counted(probe.target.id);
        self.probes.values().filter(is_final).count()
    }

    /// The number, target and purpose of each probe in flight.
    pub(super) fn in_flight(&self) -> impl Iterator<Item = (u32, NodeId, Purpose)> {
        self.probes.iter().map(|(seq, probe)| (*seq, probe.target.id, probe.purpose))
    }

    fn is_probing(&self, target: Peer, same: impl Fn(Purpose) -> bool) -> bool {
        self.probes.values().any(|probe| probe.target == target && same(probe.purpose))
    }
}

impl Membership {
    /// Whether this node's links lose more than a few percent of their packets.
    #[doc(hidden)]
    pub fn loses_packets(&self) -> bool {
        self.prober.repeat_history.count_ones() >= REPEATS_OF_LOSSY_NODE
    }

    pub(super) fn on_probe_round(&mut self, now: Instant) {
        self.confirm_if_alone();
        // The timer keeps its pace even when rounds are skipped, because a late timer reveals a stall.
        let period = self.config.period(self.roster.present_count());
        self.timers.set(Timer::ProbeRound, now + period);
        self.prober.extra_probes = (self.prober.extra_probes + 1).min(EXTRA_PROBES_MAX);
        // An isolated node that hears a member again probes at once, to find out whether it is still cut off.
        let heard = self.last_heard.any_since(self.prober.last_round_at);
        self.search(now, heard);
        let is_new =
            !core::mem::replace(&mut self.prober.heard_last_period, heard) || self.prober.round_history & 1 == 1;
        let may_be_reachable = heard && is_new && !self.prober.is_answered();
        if self.prober.skipped_rounds < self.health && !may_be_reachable {
            // A node in poor health probes less often, and so suspects fewer members (Lifeguard §IV-A).
            self.prober.skipped_rounds += 1;
            // If no member was heard either, the skipped round counts as unanswered.
            if !heard {
                self.prober.note_round(now, false);
            }
            self.prober.last_round_at = now;
            return;
        }
        self.prober.skipped_rounds = 0;
        self.prober.last_round_at = now;
        let heard = self.last_heard.ids().find(|id| Some(*id) != self.prober.last_answered_by);
        match heard.and_then(|id| self.roster.present(id)).map(|member| member.record.peer()) {
            Some(heard) if may_be_reachable && !self.me.stopped => self.start_probe(now, heard, Purpose::Round),
            _ => self.probe_next(now, Purpose::Round),
        }
    }

    /// Probes the next member in the round.
    ///
    /// Skips suspects that have all their confirmations, because they get a final probe anyway. They are probed only if
    /// no other member is left, or if most rounds fail.
    fn probe_next(&mut self, now: Instant, purpose: Purpose) {
        let roster = &self.roster;
        let overlay = &self.overlay;
        let suspicions = &self.suspicions;
        let is_observed = |id| overlay.observes(id) && roster.present(id).is_some();
        let skips_confirmed = self.prober.is_mostly_answered();
        let is_confirmed_by_others = |id| suspicions.get(&id).is_some_and(Suspicion::is_confirmed_by_others);
        let is_eligible = |id| is_observed(id) && !(skips_confirmed && is_confirmed_by_others(id));
        let eligible = self.prober.turns.next(is_observed, is_eligible);
        let target = eligible.or_else(|| self.prober.turns.next(is_observed, is_observed));
        if let Some(peer) = target.and_then(|id| self.roster.get(id)).map(|member| member.record.peer())
            && !self.me.stopped
        {
            self.start_probe(now, peer, purpose);
        }
    }

    /// Probes a suspect out of turn, so that a confirmation does not wait for the next round.
    pub(super) fn probe_soon(&mut self, now: Instant, id: NodeId) {
        if let Some(peer) = self.roster.get(id).map(|member| member.record.peer()) {
            self.start_probe(now, peer, Purpose::Check);
        }
    }

    /// Whether an extra probe is allowed, which then counts. A node in poor health makes none.
    fn take_extra_probe(&mut self, now: Instant) -> bool {
        let is_healthy = self.health == 0 && self.slowdown() == 1;
        let is_allowed =
            self.joiner.joined && is_healthy && self.prober.extra_probes > 0 && now >= self.prober.settled_at;
        self.prober.extra_probes -= u32::from(is_allowed);
        is_allowed
    }

    /// Probes one more member after a new suspicion, because members often die together.
    pub(super) fn probe_one_more(&mut self, now: Instant, suspect: NodeId, incarnation: Incarnation) {
        if self.take_extra_probe(now) {
            match self.extra_target(suspect, incarnation) {
                Some(peer) => self.start_probe(now, peer, Purpose::Check),
                None => self.probe_next(now, Purpose::Check),
            }
        }
    }

    /// The extra member that this node probes because of a suspect.
    ///
    /// All nodes hear of the suspect at about the same time. Each probes the member at the same distance behind itself,
    /// so together they cover every member. Random choices would miss some.
    fn extra_target(&self, suspect: NodeId, incarnation: Incarnation) -> Option<Peer> {
        let present = || self.roster.iter().filter(|(_, member)| member.state.is_present());
        let others =
            self.roster.present_count().checked_sub(1).filter(|others| *others > 0 && self.overlay.is_mesh())?;
        let own = present().position(|(id, _)| id == self.me.id)?;
        // A new suspicion of the same member gives another distance.
        let drawn = suspect.to_u128().wrapping_add(u128::from(incarnation.count));
        let distance = 1 + (drawn % others as u128) as usize;
        let (id, member) = present().nth((own + distance) % (others + 1))?;
        (!self.suspicions.contains_key(&id)).then(|| member.record.peer())
    }

    /// Starts a probe of `target`, unless one with the same purpose is in flight.
    pub(super) fn start_probe(&mut self, now: Instant, target: Peer, purpose: Purpose) {
        if self.me.stopped || self.prober.is_probing(target, |in_flight| in_flight.is_equivalent(purpose)) {
            return;
        }
        // Probes caused by merges must not displace those that detect failures, nor make every node dial every other
        // one.
        let full = if purpose.is_thorough() || purpose == Purpose::Control {
            self.prober.probes.len() >= PROBES_MAX
        } else if self.overlay.is_mesh() {
            self.prober.probes.len() >= PROBES_MAX / 2
        } else {
            self.prober.probes.values().filter(|probe| !probe.purpose.is_thorough()).count() >= NON_NEIGHBOUR_PROBES_MAX
        };
        if full {
            self.stats.shed += 1;
            if let Purpose::FinalProbe { .. } = purpose {
                self.on_final_probe_inconclusive(now, target.id);
            }
            return;
        }
        let probe = Probe {
            target,
            purpose,
            started: now,
            deadline: now + self.probe_timeout(target, purpose),
            evidence_from: now,
            step: 0,
            sent: 0,
            helpers: Vec::new(),
            nacks: 0,
            helpers_asked: false,
            was_extended: false,
            isolated: !self.prober.is_answered(),
        };
        self.stats.probes += 1;
        let seq = self.prober.next_seq();
        self.prober.probes.insert(seq, probe);
        self.on_probe_step(now, now, seq);
    }

    fn probe_timeout(&self, target: Peer, purpose: Purpose) -> Duration {
        let period = self.config.period(self.roster.present_count());
        let timeout = match purpose {
            Purpose::ClosedPort { .. } => return self.short_probe_timeout(target.id),
            Purpose::Rival { .. } | Purpose::Claim { .. } => (period * (self.health + 1)).max(DIAL_TIME),
            _ if purpose.is_thorough() && self.overlay.observes(target.id) => period * (self.health + 1),
            Purpose::Control => period.max(DIAL_TIME),
            // This node and its helpers may all have to open a connection to the target first.
            _ if purpose.is_thorough() => (period * (self.health + 1)).max(DIAL_TIME * 2),
            _ => (period * 2).max(DIAL_TIME),
        };
        timeout.max(period * self.slowdown())
    }

    /// Sends the next ping, asks the helpers, or ends the probe, whichever is due.
    pub(super) fn on_probe_step(&mut self, now: Instant, due: Instant, seq: u32) {
        let floor = self.config.probe_step_floor;
        let is_overloaded = self.is_overloaded();
        let Some(probe) = self.prober.probes.get_mut(&seq) else {
            return;
        };
        if now >= probe.deadline {
            return match probe.purpose {
                Purpose::ClosedPort { incarnation } => self.on_short_probe_timeout(now, due, seq, incarnation),
                _ => self.on_probe_timeout(now, due, seq),
            };
        }
        let timeout = probe.deadline.since(probe.started);
        let helpers_at = match probe.purpose {
            Purpose::ClosedPort { .. } => probe.started,
            _ => probe.started + timeout * HELPERS_AT_STEP / STEPS,
        };
        let lacks_helpers = probe.purpose.is_thorough() && !probe.helpers_asked;
        let ask_helpers = lacks_helpers && now >= helpers_at;
        let target = probe.target;
        let accusation = probe.purpose.accusation();
        let expected = self.prober.round_trips.get(&target.id).map_or(floor, |trip| (*trip * 3).max(floor));
        // Under overload, answers take far longer than expected. Early repeats would only add to the load.
        let step = if is_overloaded { timeout / STEPS } else { expected.min(timeout / STEPS) };
        // Direct pings go out after 0, 1, 3 and 7 steps. Once the helpers are asked, a ping follows every quarter of
        // the timeout.
        let wait = if probe.helpers_asked || ask_helpers { timeout / 4 } else { step * (1 << probe.step.min(6)) };
        probe.step += 1;
        let mut next = (now + wait).min(probe.deadline);
        if lacks_helpers && !ask_helpers {
            next = next.min(helpers_at);
        }
        self.send(target, Outgoing::Ping { seq, accusation, delivery: Delivery::Datagram });
        if ask_helpers {
            self.ask_helpers(now, seq, target);
        }
        self.timers.set(Timer::Probe(seq), next);
    }

    /// Sends unanswered pings to `peer` again on its new connection. They may have been lost with the previous one.
    pub(super) fn resend_pings(&mut self, peer: Peer) {
        let asked = self.prober.probes.iter().filter(|(_, probe)| probe.target == peer);
        let asked: Vec<(u32, Belief)> = asked.map(|(seq, probe)| (*seq, probe.purpose.accusation())).collect();
        for (seq, accusation) in asked {
            self.send(peer, Outgoing::Ping { seq, accusation, delivery: Delivery::Datagram });
        }
    }

    fn ask_helpers(&mut self, now: Instant, seq: u32, target: Peer) {
        let helpers = self.pick_neighbours(self.config.helpers, Some(target.id));
        let probe = self.prober.probes.get_mut(&seq).expect("the step that asks helpers has its probe");
        probe.helpers_asked = true;
        probe.helpers = helpers.iter().map(|helper| helper.id).collect();
        let budget_ms = probe.deadline.since(now).as_millis() as u32;
        // The first pings may have been lost. Other members' answers count from here on, while the target can still
        // answer.
        probe.evidence_from = now;
        self.send(target, Outgoing::Ping { seq, accusation: None, delivery: Delivery::Stream });
        for helper in helpers {
            self.send(helper, Outgoing::PingReq { seq, target, budget_ms });
        }
        self.probe_controls(now, target.id);
    }

    /// Ends a probe that was not answered, or extends it.
    ///
    /// Silence counts only if a ping was sent, the timeout was handled on time, and another member was heard since the
    /// probe started. If no other member was heard, the probe is extended once and then counts, because an isolated
    /// node cannot tell isolation from dead members.
    ///
    /// A final probe also waits until other members have answered two probes in a row. A message that merely arrives
    /// may have been sent long ago. While this node is isolated, the wait is longer.
    fn on_probe_timeout(&mut self, now: Instant, due: Instant, seq: u32) {
        let Some(probe) = self.prober.probes.get(&seq) else {
            return;
        };
        let period = self.config.period(self.roster.present_count());
        // A timer that fires a quarter of a period late shows that this node was paused. Answers may still wait to be read.
        let late = now.since(due) > period / 4;
        let unsound = late || probe.sent == 0;
        let no_other_heard =
            self.roster.present_count() > 2 && !self.last_heard.other_since(probe.target.id, probe.started);
        let thorough = probe.purpose.is_thorough();
        let is_final = matches!(probe.purpose, Purpose::FinalProbe { .. });
        let is_prompt = self.prober.answers.are_prompt(now, period);
        let proven = self.prober.answers.two_in_a_row_since(probe.evidence_from)
            && (self.prober.isolated_since.is_none() || is_prompt);
        let unproven = is_final && !proven && self.awaits_answers(now);
        if unproven || thorough && (unsound || no_other_heard) && !probe.was_extended {
            let target = probe.target.id;
            let in_doubt = unsound || no_other_heard;
            self.extend_probe(now, seq, period, in_doubt);
            return self.probe_controls(now, target);
        }
        // A probe that never left or that timed out late proves nothing. Neither does one that was sent while this node
        // was isolated, if the isolation has ended since.
        let doubtful = unsound || thorough && !is_prompt && probe.isolated && self.prober.is_answered();
        let Some(probe) = self.prober.probes.remove(&seq) else {
            return;
        };
        if doubtful {
            self.stats.probes_doubted += 1;
            self.worsen(u32::from(thorough && !probe.isolated));
            if matches!(probe.purpose, Purpose::FinalProbe { .. }) {
                self.on_final_probe_inconclusive(now, probe.target.id);
            }
            return;
        }
        self.on_probe_failed(now, probe);
    }

    fn extend_probe(&mut self, now: Instant, seq: u32, wait: Duration, in_doubt: bool) {
        let isolated = !self.prober.is_answered();
        let Some(probe) = self.prober.probes.get_mut(&seq) else { return };
        probe.was_extended = probe.was_extended || in_doubt;
        probe.deadline = now + wait;
        probe.isolated |= isolated;
        // Pings continue every quarter of the extension, in case some are lost.
        self.timers.set(Timer::Probe(seq), now + wait / 4);
    }

    fn on_probe_failed(&mut self, now: Instant, probe: Probe) {
        let id = probe.target.id;
        if probe.purpose == Purpose::Round {
            self.prober.note_round(now, false);
        }
        let mut cost = 0;
        if matches!(
            probe.purpose,
            Purpose::Round | Purpose::Check | Purpose::FinalProbe { .. } | Purpose::ClosedPort { .. }
        ) {
            self.stats.probes_failed += 1;
            let period = self.config.period(self.roster.present_count());
            let others_answer = self.prober.answers.two_in_a_row_since(probe.evidence_from)
                && self.prober.answers.are_prompt(now, period);
            // If another member suspects the target as well, and most rounds are answered, this node is not the cause.
            // Many members may have died at once, helpers included.
            let shared = self.suspicions.get(&id).is_some_and(|suspicion| suspicion.has_other_accuser(self.me.id));
            if !others_answer && (!shared || !self.prober.is_mostly_answered()) {
                // A live helper that sends no nack suggests that this node's own network is at fault (Lifeguard §IV-A).
                let is_alive = |id: &&NodeId| self.roster.get(**id).is_some_and(|member| member.state == State::Alive);
                let silent = probe.helpers.iter().filter(is_alive).count() as u32;
                cost = self.worsen(if probe.nacks == 0 { silent.max(1) } else { silent });
            }
        }
        match probe.purpose {
            Purpose::Round | Purpose::Check | Purpose::ClosedPort { .. } => {
                self.accuse(now, probe.target);
                if let Some(suspicion) = self.suspicions.get_mut(&id) {
                    suspicion.cost += cost;
                }
            }
            Purpose::FinalProbe { incarnation } => self.on_final_probe_unanswered(now, id, incarnation),
            Purpose::Challenge { accusation: (State::Suspect, incarnation), by } => {
                self.on_unlisted(now, id, incarnation, by);
            }
            Purpose::Challenge { accusation: (_, incarnation), by } => self.suspect(now, id, incarnation, by),
            Purpose::Rival { incarnation } => self.on_rival_silent(now, incarnation),
            Purpose::Claim { claimant } => self.on_name_free(now, claimant, probe.target),
            Purpose::Candidate { named_by: Some((by, incarnation)) } => self.on_candidate_silent(by, id, incarnation),
            Purpose::Candidate { named_by: None }
            | Purpose::Heal
            | Purpose::Confirm
            | Purpose::Control
            | Purpose::Holder => {}
        }
    }

    /// Suspects `target` after a failed probe, unless the member has moved to another address since.
    fn accuse(&mut self, now: Instant, target: Peer) {
        let Some(member) = self.roster.present(target.id) else {
            return;
        };
        if member.record.peer() == target {
            let incarnation = member.incarnation;
            self.events.push_back(crate::Event::ProbeFailed { id: target.id });
            self.suspect(now, target.id, incarnation, self.me.id);
        }
    }

    /// Drops all probes in flight, because this node could not hear their answers.
    pub(super) fn abandon_probes(&mut self) {
        for seq in core::mem::take(&mut self.prober.probes).into_keys() {
            self.timers.cancel(Timer::Probe(seq));
        }
        for suspicion in self.suspicions.values_mut() {
            suspicion.final_probe = false;
        }
    }

    pub(super) fn on_ping(&mut self, now: Instant, from: Peer, seq: u32, header: Header) {
        if from.id == self.me.id && !self.joiner.joined {
            // The sender holds the name that this process wants. An answer would make it yield to a process that may be
            // refused.
            return;
        }
        let digest = header.digest;
        let introduce = self.on_header(now, from, header);
        self.send(from, Outgoing::Ack { seq, introduce });
        self.on_digest_of_pinger(from, digest);
    }

    pub(super) fn on_ack(&mut self, now: Instant, from: Peer, seq: u32, header: Header) {
        let belief = header.belief;
        let digest = header.digest;
        let introduce = self.on_header(now, from, header);
        self.on_relayed(from, seq);
        self.end_detour(now, from.id);
        if let Some(probe) = self.prober.probes.get(&seq).filter(|probe| probe.target == from).cloned() {
            if probe.step == 1 {
                self.prober.measure(from.id, now.since(probe.started));
            }
            if probe.purpose.is_thorough() && self.prober.round_trips.contains_key(&from.id) {
                self.prober.repeat_history = self.prober.repeat_history << 1 | u64::from(probe.step > 1);
            }
            self.on_confirmation(probe.started, belief);
            self.on_probe_answered(now, seq, &probe);
        }
        if introduce {
            self.send(from, Outgoing::Rumours { introduce: true, delivery: Delivery::Datagram });
        }
        self.on_digest(now, from, digest);
    }

    /// Handles an answer to the probe `seq`, from its target or through a helper.
    fn on_probe_answered(&mut self, now: Instant, seq: u32, probe: &Probe) {
        self.prober.probes.remove(&seq);
        self.timers.cancel(Timer::Probe(seq));
        let period = self.config.period(self.roster.present_count());
        self.prober.answers.note(now, probe.started, period);
        if probe.purpose.is_thorough() {
            self.improve();
        }
        match probe.purpose {
            Purpose::Round => {
                let was_isolated = !self.prober.is_answered();
                let by_same = self.prober.last_answered_by.replace(probe.target.id) == Some(probe.target.id);
                if was_isolated && by_same && self.roster.present_count() > 3 {
                    // Both nodes may be cut off together from the others.
                    return;
                }
                self.prober.note_round(now, true);
                if was_isolated && self.prober.round_history & 0b11 == 0b11 {
                    // Two rounds in a row were answered: this node was cut off, not slow.
                    self.reset_health();
                    self.restart_detection(now);
                }
            }
            Purpose::FinalProbe { .. } => {
                self.suspicions.entry(probe.target.id).and_modify(|suspicion| suspicion.answered = true);
                self.on_final_probe_inconclusive(now, probe.target.id);
            }
            Purpose::Rival { incarnation } => self.on_rival_alive(probe.target, incarnation),
            Purpose::Holder => self.on_name_taken(probe.target),
            Purpose::Claim { claimant } => self.on_name_held(claimant, probe.target),
            // The ack carried its record. Digests reveal other differences.
            Purpose::Candidate { .. } if self.roster.present(probe.target.id).is_some() => {}
            Purpose::Heal | Purpose::Candidate { .. } => self.reconcile(now, probe.target),
            Purpose::Control => {
                self.probe_unsuspected(now);
                if self.prober.lacks_proof() {
                    self.start_probe(now, probe.target, Purpose::Control);
                }
            }
            Purpose::Check | Purpose::ClosedPort { .. } | Purpose::Challenge { .. } | Purpose::Confirm => {}
        }
    }

    pub(super) fn on_reached(&mut self, now: Instant, from: Peer, seq: u32, header: Header) {
        self.on_header(now, from, header);
        self.on_detour_found(now, from.id, seq);
        if let Some(probe) = self.prober.probes.get(&seq).filter(|probe| probe.helpers.contains(&from.id)).cloned() {
            self.take_detour(now, probe.target.id, from.id);
            if let Purpose::Rival { .. } = probe.purpose {
                // A helper's word only stops this process from refuting. It gives up its name only when the rival
                // itself answers.
                self.prober.probes.remove(&seq);
                self.timers.cancel(Timer::Probe(seq));
                return;
            }
            self.on_probe_answered(now, seq, &probe);
        }
    }

    pub(super) fn on_nack(&mut self, now: Instant, from: Peer, seq: u32, header: Header) {
        self.on_header(now, from, header);
        if let Some(probe) = self.prober.probes.get_mut(&seq)
            && let Some(index) = probe.helpers.iter().position(|helper| *helper == from.id)
        {
            probe.helpers.swap_remove(index);
            probe.nacks += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;

    use super::*;
    use crate::testing::{cluster, node, profile};
    use crate::{Incarnation, Phase, Record};

    #[test]
    fn a_node_in_poor_health_probes_less_often() {
        let asked = |trouble| {
            let mut local = node("a");
            for (name, port) in [("b", 2), ("c", 3), ("d", 4), ("e", 5)] {
                let other = Record::mint(&cluster(), &profile(name, port), Incarnation::new(1, 0), Phase::Ready, 1);
                local.merge_record(Instant::ORIGIN, other.id(), other.bytes()).unwrap();
            }
            local.worsen(trouble);
            for second in 1..=4 {
                local.on_probe_round(Instant::from_millis(second * 1_000));
            }
            local.prober.probes.len()
        };
        assert_eq!([0, 1, 3].map(asked), [4, 2, 1]);
    }

    #[test]
    fn extra_probes_after_a_suspicion_cover_every_member() {
        let mut nodes: Vec<Membership> = (0..20).map(|number| node(&alloc::format!("n{number}"))).collect();
        let records: Vec<Record> = nodes.iter().map(|node| node.record().clone()).collect();
        for node in &mut nodes {
            for other in &records {
                node.merge_record(Instant::ORIGIN, other.id(), other.bytes()).unwrap();
            }
        }
        for suspect in &records {
            let partners = nodes
                .iter()
                .map(|node| (node.id(), node.extra_target(suspect.id(), suspect.incarnation()).unwrap().id));
            let asked: BTreeSet<NodeId> =
                partners.filter(|(own, extra_target)| own != extra_target).map(|(_, id)| id).collect();
            assert_eq!(asked.len(), 20);
        }
    }

    #[test]
    fn an_isolated_node_is_healthy_again_after_two_answers() {
        let now = Instant::from_millis(1_000);
        let mut local = node("a");
        let other = Record::mint(&cluster(), &profile("b", 2), Incarnation::new(1, 0), Phase::Ready, 1);
        local.merge_record(now, other.id(), other.bytes()).unwrap();
        for _ in 0..8 {
            local.prober.note_round(now, false);
        }
        local.worsen(7);
        for (answer, health) in [6, 0].into_iter().enumerate() {
            local.start_probe(now, other.peer(), Purpose::Round);
            let (seq, probe) = local.prober.probes.first_key_value().map(|(seq, probe)| (*seq, probe.clone())).unwrap();
            local.on_probe_answered(now, seq, &probe);
            assert_eq!(local.health(), health, "{answer:?}");
        }
        assert_eq!(local.prober.isolated_since, None);
    }

    #[test]
    fn a_suspect_is_removed_only_after_others_answered_two_probes_in_a_row() {
        let mut local = node("a");
        let others = ["b", "c", "d", "e"].map(|name| {
            let profile = profile(name, u16::from(name.as_bytes()[0]));
            Record::mint(&cluster(), &profile, Incarnation::new(1, 0), Phase::Ready, 1)
        });
        let now = Instant::from_millis(1_000);
        for other in &others {
            local.merge_record(now, other.id(), other.bytes()).unwrap();
        }
        let suspect = others[0].id();
        let healthy = others[1].id();
        local.last_heard.note(now, healthy);
        local.suspect(now, suspect, Incarnation::new(1, 0), local.me.id);
        local.start_final_probe(now, suspect);
        let in_flight = |local: &Membership, of: NodeId| {
            let asked = local.prober.probes.iter().find(|(_, probe)| probe.target.id == of);
            asked.map(|(seq, probe)| (*seq, probe.clone())).expect("a probe is in flight")
        };
        let judge = |local: &mut Membership| {
            let (seq, probe) = in_flight(local, suspect);
            local.prober.sent(seq);
            // A message that was delayed for long is heard, but proves nothing.
            local.last_heard.note(probe.deadline, healthy);
            local.on_probe_step(probe.deadline, probe.deadline, seq);
            local.roster.get(suspect).map(|member| member.state)
        };
        assert!((0..3).all(|_| judge(&mut local) == Some(State::Suspect)));
        let answers = |local: &mut Membership, after: u64| {
            let (seq, control) = in_flight(local, healthy);
            local.on_probe_answered(control.started + Duration::from_millis(after), seq, &control);
        };
        answers(&mut local, 10);
        assert_eq!(judge(&mut local), Some(State::Suspect), "the suspect's answer may arrive right after this one");
        answers(&mut local, 10);
        assert_eq!(judge(&mut local), Some(State::Down));
    }

    #[test]
    fn a_node_that_only_one_member_answers_is_still_isolated() {
        let now = Instant::from_millis(1_000);
        let mut local = node("a");
        let others = ["b", "c", "d", "e"].map(|name| {
            Record::mint(
                &cluster(),
                &profile(name, u16::from(name.as_bytes()[0])),
                Incarnation::new(1, 0),
                Phase::Ready,
                1,
            )
        });
        for other in &others {
            local.merge_record(now, other.id(), other.bytes()).unwrap();
        }
        for _ in 0..8 {
            local.prober.note_round(now, false);
        }
        let answers = |local: &mut Membership, other: &Record| {
            local.start_probe(now, other.peer(), Purpose::Round);
            let (seq, probe) = local.prober.probes.first_key_value().map(|(seq, probe)| (*seq, probe.clone())).unwrap();
            local.on_probe_answered(now, seq, &probe);
            local.is_isolated(now)
        };
        assert!((0..3).all(|_| answers(&mut local, &others[0])), "both may be cut off together");
        assert!(!answers(&mut local, &others[1]));
    }
}
