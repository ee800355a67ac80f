//! When a node polls, and whom it names.
//!
//! A node polls if its grants stay away, and continues until it gets one from a member with a lower id. That only saves
//! messages: no promise depends on there being one poller.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use swimring_membership::{Instant, Membership, NodeId, Rng};

use super::lengths::Lengths;
use super::message::{Answer, Grant, Named, Voice, wish_of};
use super::poll::Poll;
use super::promises::REPORTED_FOR;
use crate::leases::{self, at_least};
use crate::majority::Majority;

/// How often the shortest lease is renewed within its length.
const POLLS_PER_LEASE: u32 = 6;
/// The longest pause after a poll without a quorum.
const RETRY_AFTER: Duration = Duration::from_millis(250);
/// The shortest pause between two polls: so long for each member, and at least the minimum.
const PAUSE_PER_MEMBER: Duration = Duration::from_millis(2);
const PAUSE_MIN: Duration = Duration::from_millis(20);
/// How long after the end of a lease the poll for its verdict begins. Each member has its own estimate of that end.
const VERDICT_DELAY: Duration = Duration::from_millis(4);
/// Most polls that wait for answers.
const POLLS_MAX: usize = 32;

#[derive(Debug)]
struct Heard {
    at: Instant,
    voice: Voice,
    has_doubts: bool,
}

#[derive(Debug)]
pub(super) struct Poller {
    /// The oldest first.
    polls: VecDeque<Poll>,
    heard: BTreeMap<NodeId, Heard>,
    /// The shortest lease for keys that a member asks for. It sets the pace.
    shortest: Duration,
    pause_min: Duration,
    polled_at: Instant,
    next_poll: Instant,
    is_hurried: bool,
    /// When a poll of this node has last found a quorum.
    concluded_at: Instant,
    /// When it has last left the polls to another member.
    yielded_at: Instant,
    /// The sender of the last verdict, and when that came.
    last_verdict: Option<(NodeId, Instant)>,
    /// Since when verdicts have come without a gap, and by when the next one has to.
    steady_since: Instant,
    steady_until: Instant,
    rng: Rng,
}

impl Poller {
    pub(super) fn new(rng: Rng) -> Self {
        Self {
            polls: VecDeque::new(),
            heard: BTreeMap::new(),
            shortest: leases::KEYS,
            pause_min: PAUSE_MIN,
            polled_at: Instant::ORIGIN,
            next_poll: Instant::ORIGIN,
            is_hurried: false,
            concluded_at: Instant::ORIGIN,
            yielded_at: Instant::ORIGIN,
            last_verdict: None,
            steady_since: Instant::ORIGIN,
            steady_until: Instant::ORIGIN,
            rng,
        }
    }

    /// The node needs a lease of these lengths from now on. After an upgrade, all members do at the same moment.
    pub(super) fn begin(&mut self, now: Instant, own: Lengths, membership: &Membership) {
        self.shortest = own.keys();
        self.set_pause_min(membership.roster().present_count());
        self.next_poll = now + self.rng.span(Duration::ZERO, self.pause_min);
    }

    pub(super) fn end(&mut self) {
        self.polls.clear();
        self.heard.clear();
        self.last_verdict = None;
    }

    fn set_pause_min(&mut self, members: usize) {
        self.pause_min = PAUSE_MIN.max(PAUSE_PER_MEMBER * members as u32);
    }

    fn pace(&self) -> Duration {
        (self.shortest / POLLS_PER_LEASE).max(self.pause_min)
    }

    /// For how long an answer counts. A silent member is named in one more poll.
    fn memory(&self) -> Duration {
        self.pace() * 3 / 2
    }

    pub(super) fn poll_at(&self) -> Instant {
        let earliest = self.polled_at + self.pause_min;
        if self.is_hurried { earliest } else { self.next_poll.max(earliest) }
    }

    pub(super) fn hurry(&mut self) {
        self.is_hurried = true;
    }

    pub(super) fn granter(&self) -> Option<NodeId> {
        self.last_verdict.map(|(granter, _)| granter)
    }

    pub(super) fn recently_heard(&self) -> impl Iterator<Item = NodeId> {
        self.heard.keys().copied()
    }

    /// Takes the pace from a poll of any member.
    pub(super) fn note_named(&mut self, named: &[Named], own: Lengths) {
        if !named.is_empty() {
            self.shortest = named.iter().map(|named| named.wish.lengths.keys()).fold(own.keys(), Duration::min);
            self.set_pause_min(named.len());
        }
    }

    /// Returns the members that have just answered, unless they are no quorum. The promises of a poll that cannot succeed
    /// would only delay their failover.
    pub(super) fn begin_poll(&mut self, now: Instant, me: NodeId, own: Voice, majority: &Majority) -> Vec<Named> {
        let memory = self.memory();
        self.heard.retain(|_, heard| now < heard.at + memory);
        let has_doubts = self.heard.get(&me).is_none_or(|heard| heard.has_doubts);
        self.heard.insert(me, Heard { at: now, voice: own, has_doubts });
        let related = self.heard.iter().filter(|(_, heard)| majority.is_related(&heard.voice.seat));
        let wishing = related.filter_map(|(node, heard)| Some(Named { node: *node, wish: heard.voice.wish? }));
        let named: Vec<Named> = if self.has_heard_quorum(majority, |_| true) { wishing.collect() } else { Vec::new() };

        self.polls.retain(|poll| now < poll.began + at_least(REPORTED_FOR));
        if self.polls.len() >= POLLS_MAX {
            self.polls.pop_front();
        }
        let skips_doubters = self.has_heard_quorum(majority, |heard| !heard.has_doubts);
        self.polls.push_back(Poll::new(now, named.clone(), skips_doubters));
        self.polled_at = now;
        self.next_poll = now + self.pace().min(RETRY_AFTER);
        self.is_hurried = false;
        named
    }

    fn has_heard_quorum(&self, majority: &Majority, counts: impl Fn(&Heard) -> bool) -> bool {
        let counted = self.heard.iter().filter(|(_, heard)| counts(heard));
        majority.is_quorum_of(counted.map(|(node, heard)| (*node, &heard.voice.seat)))
    }

    /// Returns the grants that follow.
    pub(super) fn handle_answer(
        &mut self,
        now: Instant,
        from: NodeId,
        answer: Answer,
        majority: &Majority,
    ) -> Vec<(NodeId, Grant)> {
        let Some(index) = self.polls.iter().rposition(|poll| poll.began == answer.echo) else { return Vec::new() };
        if now >= answer.echo + at_least(REPORTED_FOR) {
            return Vec::new();
        }
        let is_in_charge = answer.echo > self.yielded_at;
        self.heard.insert(from, Heard { at: now, voice: answer.voice.clone(), has_doubts: answer.doubts_ms > 0 });
        if let Some(wish) = answer.voice.wish.filter(|_| !self.is_hurried && majority.is_related(&answer.voice.seat)) {
            let is_named = self.polls.back().is_some_and(|latest| wish_of(&latest.named, from).is_some());
            let needs_poll = !is_named || wish.awaits.is_some() && is_in_charge;
            self.is_hurried = needs_poll && self.has_heard_quorum(majority, |_| true);
        }

        let pace = self.pace();
        let poll = &mut self.polls[index];
        let had_quorum = poll.has_quorum();
        let grants = poll.handle_answer(now, from, answer, majority);
        if poll.has_quorum() && !had_quorum && is_in_charge {
            self.concluded_at = now;
            let for_verdict = poll.next_end().map(|end| end + VERDICT_DELAY).filter(|at| *at > self.polled_at);
            self.next_poll = for_verdict.into_iter().fold(self.polled_at + pace, Instant::min);
        }
        grants
    }

    /// A node whose own verdicts stay away polls anyway.
    pub(super) fn handle_request(&mut self, now: Instant, from: NodeId, voice: Voice) {
        if self.last_verdict.is_some_and(|(_, at)| now < at + self.memory()) {
            let has_doubts = self.heard.get(&from).is_none_or(|heard| heard.has_doubts);
            self.heard.insert(from, Heard { at: now, voice, has_doubts });
            self.hurry();
        }
    }

    /// A grant has brought a new verdict.
    pub(super) fn note_grant(&mut self, now: Instant, me: NodeId, from: NodeId) {
        if now > self.steady_until {
            self.steady_since = now;
        }
        self.steady_until = now + self.shortest * 4 / 5;
        self.last_verdict = Some((from, now));
        let is_polling = now < self.concluded_at + self.memory();
        if from < me || from > me && !is_polling {
            self.yielded_at = now;
            self.concluded_at = Instant::ORIGIN;
            self.next_poll = now + self.rng.span(self.shortest * 3 / 10, self.shortest * 9 / 20);
        }
    }

    /// Whether verdicts have come without a gap for as long as a quick lease lasts.
    pub(super) fn is_steady(&self, now: Instant) -> bool {
        self.steady_since + leases::KEYS <= now
    }
}
