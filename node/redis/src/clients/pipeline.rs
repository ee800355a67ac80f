//! The commands that have arrived together on one connection. They run in rounds, each with as many as their [order] allows.
//!
//! A *request* is one command or one transaction, and has one reply. A *part* is what one key hash gets of a command.

use std::collections::VecDeque;
use std::ops::Range;

use futures_util::future::join_all;
use smallvec::SmallVec;
use swimring_ring::KeyHash;

pub(super) use self::order::Effect;
use self::order::{Findings, Turn, Unit};
use super::calling::final_reply;
use super::keyed::{self, ANSWER_BYTES_MAX, Keyed, Origin, Part};
use super::nodes::wait_until_joined;
use crate::channels::Message;
use crate::clients::context::Redis;
use crate::commands::refusal::{Answer, OwnerRefusal, Refusal};
use crate::commands::reply::Reply;
use crate::owner::signals::held;

mod order;

/// Once the replies of a round have so many bytes, its further commands wait, and only [`FEW_REQUESTS`] run at a time.
const ROUND_BYTES_MAX: usize = 4 << 20;
const FEW_REQUESTS: usize = 32;
/// A pop counts as so many commands. Its reply is lost in a failover if those of its round are too long for a receipt.
const POP_WEIGHT: usize = 8;

/// A command that need not wait for the end of those before it.
pub(super) enum Queued {
    Answered(Answer),
    ToOwners(Keyed),
    Publish(Message),
}

struct Request {
    commands: Range<usize>,
    is_transaction: bool,
}

/// Where a part comes from.
#[derive(Copy, Clone)]
struct Source {
    command: usize,
    part: usize,
}

#[derive(Default)]
pub(super) struct Pipeline {
    commands: Vec<Queued>,
    sources: Vec<Source>,
    /// For each part.
    answers: Vec<Answer>,
    /// Those whose replies were not returned yet.
    requests: VecDeque<Request>,
    returned_requests: usize,
    returned_answers: usize,
    /// Those that have not run.
    units: Vec<Unit>,
    findings: Findings,
    /// How many requests may run at a time. `None`: all.
    window: Option<usize>,
    /// What the signals after a failed write get.
    refusal: Option<Refusal>,
    /// The same for the commands that arrive before the client has learned of the failure.
    own_refusal: Option<Refusal>,
}

impl Pipeline {
    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Makes room for so many requests of one part each.
    pub(super) fn reserve(&mut self, requests: usize) {
        let requests = requests.min(FEW_REQUESTS);
        self.commands.reserve(requests);
        self.sources.reserve(requests);
        self.answers.reserve(requests);
        self.requests.reserve(requests);
        self.units.reserve(requests);
    }

    /// Lets the next requests follow a write that has failed.
    pub(super) fn refuse_signals(&mut self, refusal: Refusal) {
        self.findings.failed_before = Some(0);
        self.refusal = Some(refusal);
    }

    /// What the next signal has to get, if a write has failed since the last call.
    pub(super) fn take_refusal(&mut self) -> Option<Refusal> {
        self.own_refusal.take()
    }

    pub(super) fn push(&mut self, origin: Origin<'_>, command: Queued) {
        self.push_request(origin, [command], false);
    }

    pub(super) fn push_transaction(&mut self, origin: Origin<'_>, commands: Vec<Queued>) {
        self.push_request(origin, commands, true);
    }

    fn push_request(&mut self, origin: Origin<'_>, commands: impl IntoIterator<Item = Queued>, is_transaction: bool) {
        let first = self.commands.len();
        self.commands.extend(commands);
        let mut units: SmallVec<[Unit; 1]> = SmallVec::new();
        for command in first..self.commands.len() {
            self.add_parts(origin, command, &mut units);
        }
        if units.len() > 1 {
            join_by_key_hash(&mut units);
        }
        for unit in units {
            self.units.push(Unit { number: self.units.len(), ..unit });
        }
        self.requests.push_back(Request { commands: first..self.commands.len(), is_transaction });
    }

    /// Adds a unit for each part of a command.
    fn add_parts(&mut self, origin: Origin<'_>, command: usize, units: &mut SmallVec<[Unit; 1]>) {
        debug_assert_eq!(self.returned_requests, 0, "a pipeline gets all its requests before it runs");
        let request = self.requests.len();
        let mut add = |part, key_hash, effect, weight| {
            let parts = SmallVec::from_slice(&[self.sources.len()]);
            units.push(Unit { number: 0, request, key_hash, effect, weight, parts });
            self.sources.push(Source { command, part });
            self.answers.push(Answer::default());
        };
        match &self.commands[command] {
            Queued::Answered(_) => {}
            Queued::Publish(_) => add(0, None, Effect::Publishes, 1),
            Queued::ToOwners(keyed) => {
                let weight = if keyed.is_pop() { POP_WEIGHT } else { 1 };
                for (part, key_hash) in keyed.key_hashes(origin).enumerate() {
                    add(part, Some(key_hash), keyed.effect(), weight);
                }
            }
        }
    }

    /// Runs requests, and returns the replies to the first ones. Some are left only if the replies get long, or the store is full.
    pub(super) async fn advance(&mut self, origin: Origin<'_>) -> Vec<Answer> {
        let mut answer_bytes = 0;
        loop {
            self.assert_invariants();
            let end = self.window.map_or(usize::MAX, |window| self.returned_requests + window);
            let due = self.units.partition_point(|unit| unit.request < end);
            if due == 0 {
                return self.take_replies();
            }
            let window = self.window;
            answer_bytes += self.run_round(origin, due, answer_bytes).await;
            if self.window != window {
                answer_bytes = 0;
            }
        }
    }

    fn assert_invariants(&self) {
        if !cfg!(debug_assertions) {
            return;
        }
        assert_eq!(self.sources.len(), self.answers.len(), "each part has room for its answer");
        assert!(self.window != Some(0), "some request may always run");
        assert!(self.findings.failed_before.is_some() == self.refusal.is_some(), "each failure has its refusal");
        // The units of a window are enough. A long pipeline may run one request at a time.
        let next = &self.units[..self.units.len().min(FEW_REQUESTS)];
        assert!(next.is_sorted_by_key(|unit| (unit.request, unit.number)), "units stay in the order of their requests");
        let open_requests = self.returned_requests..self.returned_requests + self.requests.len();
        for unit in next {
            assert!(open_requests.contains(&unit.request), "no reply is returned before its request has run");
            assert!(unit.parts.iter().all(|part| *part >= self.returned_answers), "no answer is taken too early");
        }
    }

    /// Whether more than so many requests may run at a time.
    fn is_wider_than(&self, requests: usize) -> bool {
        self.window.unwrap_or(usize::MAX).min(self.requests.len()) > requests
    }

    /// Runs those of the first `due` units whose turn it is. Returns the bytes of their replies.
    async fn run_round(&mut self, origin: Origin<'_>, due: usize, bytes_so_far: usize) -> usize {
        let turns = order::plan(&self.units[..due], &self.findings, origin.redis.has_patches());
        let sent = || self.units.iter().zip(&turns).filter(|(_, turn)| matches!(turn, Turn::Now | Turn::Early));
        let mut parts = Vec::with_capacity(sent().count());
        let mut messages = Vec::new();
        for (unit, turn) in sent() {
            for Source { command, part } in unit.parts.iter().map(|position| self.sources[*position]) {
                match (&self.commands[command], unit.key_hash) {
                    (Queued::ToOwners(keyed), Some(key_hash)) => {
                        parts.push(Part::new(keyed, part, key_hash, parts.len(), *turn == Turn::Early));
                    }
                    (Queued::Publish(message), _) => messages.push(message),
                    _ => unreachable!("only messages lack a key hash"),
                }
            }
        }
        let bytes_max = if self.is_wider_than(FEW_REQUESTS) { ROUND_BYTES_MAX } else { ANSWER_BYTES_MAX };
        // A script of this round may publish too.
        let mut receivers = publish(origin.redis, messages).await.into_iter();
        let mut answers = keyed::run_parts(origin, parts, bytes_max.saturating_sub(bytes_so_far)).await.into_iter();
        let mut bytes = 0;
        for (unit, _) in self.units.iter().zip(&turns).filter(|(_, turn)| matches!(turn, Turn::Now | Turn::Early)) {
            for position in &unit.parts {
                let answer = if unit.key_hash.is_some() { answers.next() } else { receivers.next() };
                self.answers[*position] = answer.unwrap_or_default();
                bytes += self.answers[*position].memory();
            }
        }
        self.conclude(&turns);
        bytes
    }

    /// Removes the units that have their replies.
    fn conclude(&mut self, turns: &[Turn]) {
        let refused_together = self.refused_together(turns);
        let mut window = self.window;
        let mut turns = turns.iter();
        let mut units = std::mem::take(&mut self.units);
        units.retain(|unit| match turns.next().unwrap_or(&Turn::Later) {
            Turn::Later => true,
            Turn::Never => {
                for position in &unit.parts {
                    self.answers[*position] = self.refusal.clone().unwrap_or(Refusal::AfterFailure).into();
                }
                false
            }
            Turn::Early if self.answers[unit.parts[0]] == held().into() => {
                self.findings.held.extend(unit.key_hash);
                true
            }
            _ if self.is_wider_than(FEW_REQUESTS) && self.has_lacked_room(unit) => {
                window = window.or(Some(FEW_REQUESTS));
                true
            }
            _ if unit.key_hash.is_some_and(|key_hash| refused_together.contains(&key_hash)) => {
                window = Some(1);
                true
            }
            _ => {
                self.note_failure(unit);
                false
            }
        });
        self.units = units;
        self.window = window;
    }

    /// Whether a unit has not run, because the replies before it were too long.
    fn has_lacked_room(&self, unit: &Unit) -> bool {
        matches!(
            self.answers[unit.parts[0]].refusal(),
            Some(Refusal::TooLong | Refusal::ByOwner(OwnerRefusal::TooMuch))
        )
    }

    /// Without memory for them or their replies, an owner refuses the commands at one key hash as a whole. Returns the key hashes
    /// at which that has hit several requests.
    fn refused_together(&self, turns: &[Turn]) -> Vec<KeyHash> {
        let is_full = |position: &usize| {
            let refusal = self.answers[*position].refusal();
            matches!(refusal, Some(Refusal::ByOwner(OwnerRefusal::Full | OwnerRefusal::ReplyTooLong)))
        };
        let sent = self.units.iter().zip(turns).filter(|(_, turn)| matches!(turn, Turn::Now | Turn::Early));
        let sent = sent.map(|(unit, _)| unit);
        let refused = sent.clone().filter(|unit| is_full(&unit.parts[0]));
        let mut key_hashes = Vec::from_iter(refused.filter_map(|unit| unit.key_hash));
        key_hashes.dedup();
        key_hashes.retain(|key_hash| {
            let together = sent.clone().filter(|unit| unit.key_hash == Some(*key_hash));
            together.clone().count() > 1 && together.flat_map(|unit| &unit.parts).all(is_full)
        });
        key_hashes
    }

    fn note_failure(&mut self, unit: &Unit) {
        if unit.effect == Effect::Reads || unit.key_hash.is_none() {
            return;
        }
        let Some(refusal) = unit.parts.iter().find_map(|position| self.answers[*position].refusal()) else { return };
        let refusal = refusal.for_later_signals();
        let first = self.findings.failed_before.get_or_insert(usize::MAX);
        *first = unit.number.min(*first);
        self.refusal = Some(refusal.clone());
        self.own_refusal = Some(refusal);
    }

    /// Takes the replies to the requests before the first one that has not run.
    fn take_replies(&mut self) -> Vec<Answer> {
        let finished = self.units.first().map_or(self.requests.len(), |unit| unit.request - self.returned_requests);
        let mut replies = Vec::with_capacity(finished);
        while replies.len() < finished
            && let Some(Request { commands, is_transaction }) = self.requests.pop_front()
        {
            let mut of_commands = commands.map(|command| self.take_reply(command));
            replies.push(if is_transaction {
                Reply::Array(of_commands.map(final_reply).collect()).into()
            } else {
                of_commands.next().unwrap_or_default()
            });
        }
        self.returned_requests += finished;
        if self.is_empty() {
            *self = Self { own_refusal: self.own_refusal.take(), ..Self::default() };
        }
        replies
    }

    fn take_reply(&mut self, command: usize) -> Answer {
        let left = self.answers[self.returned_answers..].iter_mut();
        let mut answers = left.map(std::mem::take).inspect(|_| self.returned_answers += 1);
        match &mut self.commands[command] {
            Queued::Answered(reply) => std::mem::take(reply),
            Queued::ToOwners(keyed) => keyed.answer(&mut answers),
            Queued::Publish(_) => answers.next().unwrap_or_default(),
        }
    }
}

/// Joins the parts of one request into units. Redis shows a transaction all at once, so its signals follow all its other writes.
fn join_by_key_hash(units: &mut SmallVec<[Unit; 1]>) {
    // The sort is stable, so the commands at one key hash keep their order.
    units.sort_by_key(|unit| unit.key_hash);
    let mut joined: SmallVec<[Unit; 1]> = SmallVec::new();
    for unit in units.drain(..) {
        let last_signal = if unit.effect > Effect::Writes { unit.parts[0] + 1 } else { 0 };
        match joined.last_mut().filter(|last| last.key_hash == unit.key_hash) {
            Some(last) => {
                last.number = last.number.max(last_signal);
                last.effect = last.effect.max(unit.effect);
                last.weight += unit.weight;
                last.parts.extend(unit.parts);
            }
            None => joined.push(Unit { number: last_signal, ..unit }),
        }
    }
    joined.sort_by_key(|unit| (unit.effect == Effect::Publishes, unit.number));
    *units = joined;
}

/// Sends messages in their order, and returns how many subscribers each has reached.
async fn publish(redis: &Redis, messages: Vec<&Message>) -> Vec<Answer> {
    if messages.is_empty() {
        return Vec::new();
    }
    if let Err(error) = wait_until_joined(redis).await {
        return vec![error; messages.len()];
    }
    let sent =
        messages.into_iter().map(|message| redis.common.resources.channels.publish(redis.calls(), message.clone()));
    join_all(sent).await.into_iter().map(|receivers| Reply::Integer(receivers as i64).into()).collect()
}
