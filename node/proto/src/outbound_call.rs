//! One call of this node, from the request to its single outcome. Decides which member gets each attempt, and what
//! follows from its result.
//!
//! The driver queues attempts, runs handlers and waits.

use std::ops::DerefMut;
use std::sync::Arc;

use swimring_forwarder::wire::{Refusal, Scope};
use swimring_forwarder::{
    Budget, Call, CallConfig, CallSpec, NeverSent, Outcome, Ownership, Repeat, Resolution, Step, Why,
};
use swimring_membership::codec::Blob;
use swimring_membership::{Instance, Instant, NodeId, Rng};
use swimring_ring::KeyHash;

use super::link::{Outbound, Payload};

/// What a call needs from the process that makes it.
pub trait Caller {
    /// The current time.
    fn now(&mut self) -> Instant;
    /// Whether the process is shutting down, so that no attempt can be made any more.
    fn is_ending(&self) -> bool {
        false
    }
    /// The process that gets a call for this key: its owner's, or that of the node `at` if the call is for a certain
    /// node.
    fn resolve(&mut self, hash: KeyHash, scope: Scope, at: Option<NodeId>) -> Resolution;
    /// The process of a node that another process has named as the owner of this key.
    fn named(&mut self, node: NodeId, hash: KeyHash) -> Resolution;
    /// The retries that the calls of this process may still make.
    fn budget(&mut self) -> impl DerefMut<Target = Budget>;
}

/// The result of an attempt.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Report<B> {
    /// The attempt was never handed to the transport.
    Unsent(NeverSent),
    /// Its connection ended after it was handed over.
    Lost,
    /// The deadline passed after it was handed over.
    Late,
    /// The handler ran, under this fence. `Err` is the handler's own error.
    Ran(Result<B, B>, u64),
    /// The member refused the attempt. It may have named the owner, and the member record that decides so.
    Refused(Refusal, Option<NodeId>, Option<Blob>),
}

/// What the driver does next.
#[derive(Debug)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Next<B> {
    /// Run the handler in this process. Ask [`OutboundCall::refusal_here`] right before it begins, then report with
    /// [`OutboundCall::ran`] or [`OutboundCall::not_run`].
    Run,
    /// Queue this attempt. Report it as unsent if that fails.
    Send {
        /// The attempt's number, for the report.
        attempt: u32,
        /// The process to send it to.
        to: Instance,
        /// What to send.
        outbound: Outbound<B>,
    },
    /// Wait for the result of the attempt. Its link reports one by the deadline.
    Await,
    /// Wait until this time, then call [`OutboundCall::timeout`].
    Wait(Instant),
    /// The call has its outcome.
    Done(Outcome<B>),
}

/// One call of this node. `B` is a body.
#[derive(Debug)]
pub struct OutboundCall<B> {
    call: Call<B>,
    payload: Arc<Payload<B>>,
    /// The node that makes the call.
    me: NodeId,
    hash: KeyHash,
    /// The node that the call is for; `None` if it is for the owner of the key.
    at: Option<NodeId>,
    /// The member record by which the last attempt was refused. It is sent along, because the next member must know it
    /// too.
    record: Option<Blob>,
    owner: Option<NodeId>,
    fence: u64,
    /// Whether a handler in another process has begun, and reads the further request chunks.
    has_begun: bool,
}

impl<B> OutboundCall<B> {
    /// Creates a call. `at` is the node that it is for, unless it is for the owner of its key.
    pub fn new(
        me: NodeId,
        spec: CallSpec,
        payload: Arc<Payload<B>>,
        hash: KeyHash,
        at: Option<NodeId>,
        rng: Rng,
    ) -> Self {
        Self {
            call: Call::new(spec, CallConfig::default(), rng),
            payload,
            me,
            hash,
            at,
            record: None,
            owner: None,
            fence: 0,
            has_begun: false,
        }
    }

    /// What to do next. Call this again after every report.
    pub fn next(&mut self, caller: &mut impl Caller) -> Next<B> {
        loop {
            match self.call.step() {
                Step::Resolve if caller.is_ending() => self.call.give_up(Why::Leaving),
                Step::Resolve => {
                    let found = caller.resolve(self.hash, self.payload.scope, self.at);
                    self.call.resolved(caller.now(), found);
                }
                Step::Find(node) => {
                    let found = caller.named(node, self.hash);
                    self.call.named(caller.now(), found, &mut caller.budget());
                }
                Step::Run => {
                    self.owner = Some(self.me);
                    return Next::Run;
                }
                Step::Send { attempt, to, hop } => {
                    self.owner = Some(to.node);
                    return Next::Send { attempt, to, outbound: self.outbound(hop) };
                }
                Step::Await => return Next::Await,
                Step::Wait(until) => return Next::Wait(until),
                Step::Done(outcome) => return Next::Done(outcome),
            }
        }
    }

    fn outbound(&mut self, hop: u8) -> Outbound<B> {
        let record = self.record.take();
        Outbound {
            payload: Arc::clone(&self.payload),
            deadline: self.call.deadline(),
            idempotent: self.call.is_idempotent(),
            hop,
            record: if hop > 1 { record } else { None },
        }
    }

    /// Why the handler must not begin in this process now; `None` if it may.
    pub fn refusal_here(&self, now: Instant, is_confirmed: bool, ownership: &Ownership) -> Option<Refusal> {
        if now >= self.call.deadline() {
            Some(Refusal::Expired)
        } else if !is_confirmed {
            Some(Refusal::Unconfirmed)
        } else if *ownership != Ownership::Mine {
            Some(Refusal::NotOwner)
        } else {
            None
        }
    }

    /// The handler could not begin in this process.
    pub fn not_run(&mut self, caller: &mut impl Caller, why: Refusal) {
        self.call.not_run(caller.now(), why, &mut caller.budget());
    }

    /// The handler begins in this process, under this fence.
    pub fn runs_here(&mut self, fence: u64) {
        self.fence = fence;
    }

    /// The handler ran in this process.
    pub fn ran(&mut self, result: Result<B, B>) {
        self.call.ran(result);
    }

    /// The handler of an attempt has begun in another process, and gets the further request chunks. Those cannot be sent
    /// again.
    pub fn begun(&mut self, attempt: u32) {
        self.has_begun = true;
        self.call.begun(attempt);
    }

    /// The member record by which an attempt was refused, and the node that sent it. The driver merges it before it
    /// reports the refusal, so that the next attempt takes it into account.
    pub fn to_merge<'r>(&self, report: &'r Report<B>) -> Option<(NodeId, &'r Blob)> {
        let Report::Refused(.., Some(record)) = report else { return None };
        let is_tried_again = !self.has_begun && self.payload.scope != Scope::Members;
        if is_tried_again { Some((self.owner?, record)) } else { None }
    }

    /// Handles the result of an attempt.
    pub fn report(&mut self, caller: &mut impl Caller, attempt: u32, report: Report<B>) {
        match report {
            Report::Unsent(proof) => self.call.unsent(caller.now(), attempt, proof, &mut caller.budget()),
            Report::Lost => self.call.lost(caller.now(), attempt, &mut caller.budget()),
            // A handler that has begun may have done its work, even if the call is refused later.
            Report::Refused(..) if self.has_begun => self.call.lost(caller.now(), attempt, &mut caller.budget()),
            Report::Late => self.call.late(attempt),
            Report::Ran(result, fence) => {
                self.fence = fence;
                self.call.answered(attempt, result);
            }
            // Any member may run such a call. Only one that is leaving refuses it like this.
            Report::Refused(Refusal::NotOwner, ..) if self.payload.scope == Scope::Members => self.call.gone(attempt),
            Report::Refused(why, owner, record) => {
                self.record = record;
                // A call for a certain node is not sent on to another one.
                let owner = if self.at.is_none() { owner } else { None };
                self.call.refused(caller.now(), attempt, why, owner, &mut caller.budget());
            }
        }
    }

    /// Time has passed: a pause is over, or the deadline.
    pub fn timeout(&mut self, now: Instant) {
        self.call.timeout(now);
    }

    /// Ends the call, because no attempt is in flight and none can be made any more.
    pub fn give_up(&mut self, why: Why) {
        self.call.give_up(why);
    }

    /// The handler that runs here ends without a result: this node is shutting down, or has lost the key.
    pub fn cut_off(&mut self) {
        self.call.cut_off();
    }

    /// The content of the call.
    pub fn payload(&self) -> &Arc<Payload<B>> {
        &self.payload
    }

    /// The hash of the key, which is its position on the ring.
    pub fn hash(&self) -> KeyHash {
        self.hash
    }

    /// The node that was asked last.
    pub fn owner(&self) -> Option<NodeId> {
        self.owner
    }

    /// The fence under which the handler ran.
    pub fn fence(&self) -> u64 {
        self.fence
    }

    /// The time by which the call has an outcome.
    pub fn deadline(&self) -> Instant {
        self.call.deadline()
    }

    /// The number of other processes that the longest attempt went through. 0 if the handler ran in this one.
    pub fn hops(&self) -> u8 {
        if self.owner == Some(self.me) { 0 } else { self.call.hops }
    }

    /// How often the call was retried.
    pub fn repeats(&self) -> u32 {
        self.call.repeats()
    }

    #[doc(hidden)]
    pub fn has_lost_attempt(&self) -> bool {
        self.call.has_lost_attempt()
    }

    /// How often the call was retried for this reason.
    pub fn repeats_for(&self, why: Repeat) -> u32 {
        self.call.repeats_for(why)
    }
}
