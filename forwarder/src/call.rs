//! The caller's side of one call, from the request to exactly one outcome.
//!
//! ```text
//!   Resolve ─┬─ Run here ──────────────────────────────► done
//!            └─ Send ── queued ── handed over ── answer ► done, or the second hop, or a pause and Resolve again
//! ```
//!
//! From the moment that the transport takes the first byte of an attempt, the attempt may run. Only a refusal by the process
//! that it was sent to rules that out. If the connection is lost or the deadline passes, the attempt may still run, so a call
//! that is not idempotent is never retried after that.

use core::time::Duration;

use swimring_membership::{Backoff, Instance, Instant, NodeId, Rng};

use crate::budget::{Budget, Repeat};
use crate::outcome::{NeverSent, NotExecuted, Outcome, Unknown, Unsent, Why};
use crate::wire::Refusal;

/// Most processes that are asked for one attempt: the supposed owner, and the owner that it names.
pub const HOPS_MAX: u8 = 2;

/// After an idempotent call has lost this many processes, it is not retried: the call itself may crash them.
const LOST_MAX: u8 = 3;

/// What the caller demands of a call.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct CallSpec {
    /// The time by which there is an outcome.
    pub deadline: Instant,
    /// Whether the call may run more than once.
    pub idempotent: bool,
}

/// How long a call waits before it is retried.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct CallConfig {
    /// The first pause before a retry. Doubles with each retry, with jitter.
    pub pause_min: Duration,
    /// The longest pause before a retry.
    pub pause_max: Duration,
    /// The longest pause while the owner cannot be reached. It lasts until the owner is connected again, or is considered
    /// down and has a successor.
    pub unreached_pause_max: Duration,
}

impl Default for CallConfig {
    fn default() -> Self {
        let millis = Duration::from_millis;
        Self { pause_min: millis(3), pause_max: millis(100), unreached_pause_max: millis(250) }
    }
}

/// The process that gets the call, as the caller's view says.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Resolution {
    /// This process.
    Here,
    /// Another process.
    There(Instance),
    /// No member owns keys.
    Nobody,
    /// The call is for a certain node, and that is gone or must not run it any more.
    Gone,
}

/// What the driver does next.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Step<B> {
    /// Look up the owner, then call [`Call::resolved`].
    Resolve,
    /// Run the handler in this process, then call [`Call::ran`].
    Run,
    /// Queue the attempt for another process.
    Send {
        /// The attempt's number, for the report.
        attempt: u32,
        /// The process to send it to.
        to: Instance,
        /// 1 for the supposed owner, 2 for the owner that it has named.
        hop: u8,
    },
    /// The first process has named this node as the owner. Look up its process in the view, then call [`Call::named`].
    Find(NodeId),
    /// Wait for the result of the attempt. At the deadline, the queue that holds the attempt must report it too, because
    /// only the queue knows whether it was handed to the transport.
    Await,
    /// Wait until this time, then call [`Call::timeout`].
    Wait(Instant),
    /// The call has its outcome.
    Done(Outcome<B>),
}

#[derive(Clone, Debug)]
enum State<B> {
    Resolving,
    Finding(NodeId),
    /// The handler is about to run in this process.
    Here,
    Running,
    /// An attempt is ready to be queued.
    Starting,
    /// An attempt is queued, or waits for its answer.
    Attempting,
    Pausing(Instant),
    Done(Option<Outcome<B>>),
}

/// One call of this node. `B` is a body.
#[derive(Clone, Debug)]
pub struct Call<B> {
    spec: CallSpec,
    config: CallConfig,
    state: State<B>,
    attempt: u32,
    to: Option<Instance>,
    hop: u8,
    /// The number of retries for each [`Repeat`].
    repeats: [u32; Repeat::ALL.len()],
    /// The number of earlier attempts that were handed over and whose results will never be known.
    lost: u8,
    rng: Rng,
    /// The most hops that any attempt took, for reports.
    pub hops: u8,
}

impl<B> Call<B> {
    /// Creates a call.
    pub fn new(spec: CallSpec, config: CallConfig, rng: Rng) -> Self {
        Self {
            spec,
            config,
            state: State::Resolving,
            attempt: 0,
            to: None,
            hop: 0,
            repeats: Default::default(),
            lost: 0,
            rng,
            hops: 0,
        }
    }

    /// What to do next. Call this again after every report.
    pub fn step(&mut self) -> Step<B> {
        match &mut self.state {
            State::Resolving => Step::Resolve,
            State::Finding(node) => Step::Find(*node),
            State::Here => {
                self.state = State::Running;
                Step::Run
            }
            State::Running => Step::Wait(self.spec.deadline),
            State::Starting => {
                self.state = State::Attempting;
                let to = self.to.expect("an attempt that starts has an addressee");
                Step::Send { attempt: self.attempt, to, hop: self.hop }
            }
            State::Attempting => Step::Await,
            State::Pausing(until) => Step::Wait((*until).min(self.spec.deadline)),
            State::Done(outcome) => Step::Done(outcome.take().expect("an outcome is given once")),
        }
    }

    /// The owner was looked up.
    pub fn resolved(&mut self, now: Instant, resolution: Resolution) {
        if now >= self.spec.deadline {
            return self.give_up(Why::Deadline);
        }
        match resolution {
            Resolution::Here => self.state = State::Here,
            Resolution::There(to) => self.start_attempt(to, 1),
            Resolution::Nobody => self.await_owner(now),
            Resolution::Gone => self.give_up(Why::Gone),
        }
    }

    /// The node that was named as the owner was looked up.
    pub fn named(&mut self, now: Instant, found: Resolution, budget: &mut Budget) {
        if now >= self.spec.deadline {
            return self.give_up(Why::Deadline);
        }
        match found {
            Resolution::Nobody | Resolution::Gone => {
                self.retry_later(now, NotExecuted::because(Why::Refused(Refusal::NotOwner)), budget);
            }
            Resolution::There(to) => self.start_attempt(to, self.hop + 1),
            Resolution::Here => self.resolved(now, Resolution::Here),
        }
    }

    /// Waits until a member owns keys. This node may still be joining its cluster.
    fn await_owner(&mut self, now: Instant) {
        let until = now + self.rng.span(self.config.pause_max / 2, self.config.pause_max);
        // A timer that fired after the deadline would hide the reason.
        if until + self.config.pause_max / 4 < self.spec.deadline {
            self.state = State::Pausing(until)
        } else {
            self.give_up(Why::NoOwner)
        }
    }

    fn start_attempt(&mut self, to: Instance, hop: u8) {
        self.attempt += 1;
        self.to = Some(to);
        self.hop = hop;
        self.hops = self.hops.max(hop);
        self.state = State::Starting;
    }

    /// The handler ran in this process.
    pub fn ran(&mut self, result: Result<B, B>) {
        let outcome = match result {
            Ok(body) => Outcome::Ok(body),
            Err(error) => Outcome::Executed(error),
        };
        self.finish(outcome);
    }

    /// The handler that runs here ends without a result: this node is shutting down, or has lost the key.
    pub fn cut_off(&mut self) {
        self.finish(Outcome::Unknown(Unknown::Lost));
    }

    /// The handler could not begin in this process.
    pub fn not_run(&mut self, now: Instant, why: Refusal, budget: &mut Budget) {
        let proof = NotExecuted::because(Why::Refused(why));
        if why.is_passing() { self.retry_later(now, proof, budget) } else { self.finish_not_run(proof) }
    }

    /// The attempt was never handed over, and will not be.
    pub fn unsent(&mut self, now: Instant, attempt: u32, proof: NeverSent, budget: &mut Budget) {
        if self.is_attempting(attempt) {
            let silent = proof.0 == Unsent::Silent;
            match now >= self.spec.deadline {
                true if !silent => self.finish_not_run(NotExecuted::because(Why::Deadline)),
                true => self.finish_not_run(NotExecuted::never_sent(proof)),
                false => self.retry_later(now, NotExecuted::never_sent(proof), budget),
            }
        }
    }

    /// The handler has begun in another process, and gets the further request chunks. Those cannot be sent again, so the
    /// call is not retried from now on.
    pub fn begun(&mut self, attempt: u32) {
        if self.is_attempting(attempt) {
            self.spec.idempotent = false;
        }
    }

    /// The handler ran in another process.
    pub fn answered(&mut self, attempt: u32, result: Result<B, B>) {
        if self.is_attempting(attempt) {
            self.ran(result);
        }
    }

    /// The process that the attempt was sent to has refused it, so the attempt has not run. The process may have named
    /// the owner.
    pub fn refused(&mut self, now: Instant, attempt: u32, why: Refusal, owner: Option<NodeId>, budget: &mut Budget) {
        if !self.is_attempting(attempt) {
            return;
        }
        let proof = NotExecuted::because(Why::Refused(why));
        match owner {
            Some(owner) if why == Refusal::NotOwner && self.hop < HOPS_MAX => self.state = State::Finding(owner),
            // If time is left here, the estimate of the receiver's clock was outdated. The link has renewed it by now.
            _ if why.is_passing() || why == Refusal::Expired => self.retry_later(now, proof, budget),
            _ => self.finish_not_run(proof),
        }
    }

    /// The process that the attempt was sent to refuses it because it is leaving, and the call is for no other one.
    pub fn gone(&mut self, attempt: u32) {
        if self.is_attempting(attempt) {
            self.give_up(Why::Gone);
        }
    }

    /// The connection ended after the attempt was handed over.
    pub fn lost(&mut self, now: Instant, attempt: u32, budget: &mut Budget) {
        if self.is_attempting(attempt) {
            self.on_lost(now, Unknown::Lost, budget);
        }
    }

    /// The deadline passed after the attempt was handed over.
    pub fn late(&mut self, attempt: u32) {
        if self.is_attempting(attempt) {
            self.finish(Outcome::Unknown(Unknown::Deadline));
        }
    }

    fn is_attempting(&self, attempt: u32) -> bool {
        attempt == self.attempt && matches!(self.state, State::Attempting)
    }

    /// The attempt may still run. So only an idempotent call is retried, and only a few times.
    fn on_lost(&mut self, now: Instant, why: Unknown, budget: &mut Budget) {
        self.lost += 1;
        if self.spec.idempotent && self.lost < LOST_MAX {
            self.retry_or(now, Duration::ZERO, Outcome::Unknown(why), Repeat::Unreached, budget);
        } else {
            self.finish(Outcome::Unknown(why));
        }
    }

    fn retry_later(&mut self, now: Instant, otherwise: NotExecuted, budget: &mut Budget) {
        let least = otherwise.retry_after().unwrap_or_default();
        self.retry_or(now, least, self.outcome_if_not_run(otherwise), otherwise.why().repeat(), budget);
    }

    /// Retries after a pause of at least `least`, if the deadline and the budget allow it. Otherwise ends the call.
    fn retry_or(&mut self, now: Instant, least: Duration, otherwise: Outcome<B>, why: Repeat, budget: &mut Budget) {
        let longest = if why == Repeat::Unreached { self.config.unreached_pause_max } else { self.config.pause_max };
        let doubled = Backoff::new(self.config.pause_min, longest).pause(self.repeats());
        let doubled = doubled.max(least * 2);
        let until = now + self.rng.span(doubled / 2, doubled);
        if until < self.spec.deadline && budget.spend(why) {
            self.repeats[why as usize] += 1;
            self.state = State::Pausing(until);
        } else {
            self.finish(otherwise);
        }
    }

    /// Time has passed: a pause is over, or the deadline.
    pub fn timeout(&mut self, now: Instant) {
        let late = now >= self.spec.deadline;
        match &self.state {
            State::Pausing(until) if now >= *until && !late => self.state = State::Resolving,
            State::Pausing(_) | State::Resolving | State::Finding(_) | State::Here | State::Starting if late => {
                self.give_up(Why::Deadline)
            }
            State::Running if late => self.finish(Outcome::Unknown(Unknown::Deadline)),
            _ => {}
        }
    }

    /// Ends the call, because no attempt is in flight and none can be made any more.
    pub fn give_up(&mut self, why: Why) {
        self.finish_not_run(NotExecuted::because(why));
    }

    fn finish_not_run(&mut self, proof: NotExecuted) {
        self.finish(self.outcome_if_not_run(proof));
    }

    /// Whether an attempt before the last one may have run.
    #[doc(hidden)]
    pub fn has_lost_attempt(&self) -> bool {
        self.lost > 0
    }

    /// The outcome if the last attempt did not run. An earlier one may have.
    fn outcome_if_not_run(&self, proof: NotExecuted) -> Outcome<B> {
        if self.lost > 0 { Outcome::Unknown(Unknown::Lost) } else { Outcome::NotExecuted(proof) }
    }

    fn finish(&mut self, outcome: Outcome<B>) {
        self.state = State::Done(Some(outcome));
    }

    /// How often the call was retried.
    pub fn repeats(&self) -> u32 {
        self.repeats.iter().sum()
    }

    /// How often the call was retried for this reason.
    pub fn repeats_for(&self, why: Repeat) -> u32 {
        self.repeats[why as usize]
    }

    /// Whether the call may run more than once.
    pub fn is_idempotent(&self) -> bool {
        self.spec.idempotent
    }

    /// The time by which there is an outcome.
    pub fn deadline(&self) -> Instant {
        self.spec.deadline
    }
}

#[cfg(test)]
mod tests;
