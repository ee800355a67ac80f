//! What the steps of an effect or a message make of an entity.

use std::time::Duration;

use swimring_membership::Instance;
use swimring_membership::codec::Slice;

use super::{Change, Decision, Ledger, only};
use crate::encode;
use crate::map::Encoding::Named;
use crate::map::MapError;
use crate::map::effect::{EffectLimits, shortened};
use crate::map::encoding::encode_failed;
use crate::map::functions::Output;
use crate::map::turn::NewEffect;
use crate::map::wire::{Delivery, EffectStep, Failure, Outcome, Reply};
use crate::replica::WriteOptions;
use crate::replica::stored::outbox::{
    Address, EFFECTS_MAX, EffectNumber, Inquiry, Outbox, Receipt, Stage, StoredEffect, Task,
};

/// A method that has not run, or whose changes are dropped.
struct Setback {
    reason: String,
    /// Whether a later try would end in the same way.
    is_final: bool,
}

impl<'a> Change<'a> {
    pub(super) fn step(&self, step: &EffectStep<'a>) -> Result<Decision, Failure> {
        match *step {
            EffectStep::Begin { number, attempts, process, lease_ns } => {
                Ok(self.begin(number, attempts, process, lease_ns))
            }
            EffectStep::Finish { number, attempts, outcome } => Ok(self.finish(number, attempts, outcome)),
            EffectStep::Deliver(delivery) => self.deliver(delivery),
            EffectStep::Inquire(number) => Ok(self.answer_inquiry(number)),
            EffectStep::NoteInquiries(ref inquiries) => Ok(self.note_inquiries(inquiries)),
            EffectStep::Retry(number) => Ok(self.retry(number)),
            EffectStep::Discard(number) => Ok(self.discard(number)),
        }
    }

    /// Adds the effects that a method has asked for.
    pub(super) fn add_effects<'b>(&self, outbox: &mut Outbox<'b>, effects: &'b [NewEffect]) -> Result<(), Failure> {
        if effects.is_empty() {
            return Ok(());
        }
        if let Some(member) = (self.member_without_effects)() {
            return Err(Failure::EarlierRelease(member));
        }
        if outbox.effects.len() + effects.len() > EFFECTS_MAX {
            return Err(Failure::TooManyEffects);
        }
        for (effect, index) in effects.iter().zip(0..) {
            let task = match &effect.receiver {
                Some(to) => {
                    Task::Message { to: Address { map: to.map, key: Slice(&to.key) }, policy: Slice(&to.policy) }
                }
                None if self.functions.effects.contains_key(effect.name) => Task::Handler,
                None => return Err(Failure::UnknownEffect(effect.name.into())),
            };
            let time = self.writer.time;
            outbox.insert(StoredEffect {
                set_by: self.this_write(),
                number: EffectNumber { time, index },
                name: effect.name,
                task,
                argument: Slice(&effect.argument),
                on_failure: effect.on_failure,
                stage: Stage::Waiting { due: time },
                since: time,
                attempts: 0,
                last_error: None,
                is_orphan: false,
            });
        }
        Ok(())
    }

    /// Gives an attempt to a process. The reply waits for the copies of this write, which contain the change that has asked for the effect.
    fn begin(&self, number: EffectNumber, attempts: u32, process: Instance, lease_ns: u64) -> Decision {
        let mut ledger = self.ledger();
        let Some(mut effect) = ledger.outbox.take(number) else { return only(&Reply::Absent) };
        let is_repeated = matches!(effect.stage, Stage::Running { process: holder, .. } if holder == process);
        if effect.stage == Stage::Failed || effect.attempts != attempts && !is_repeated {
            return only(&Reply::Absent);
        }
        let time = self.writer.time;
        effect.attempts = attempts.saturating_add(1).max(effect.attempts);
        effect.stage = Stage::Running { process, until: time.saturating_add(lease_ns) };
        ledger.outbox.insert(effect);
        self.keep_value(ledger, &Reply::Begun(time, effect)).into_attempt()
    }

    fn finish(&self, number: EffectNumber, attempts: u32, outcome: Outcome<'_>) -> Decision {
        let mut ledger = self.ledger();
        let Some(effect) = ledger.outbox.take(number) else { return only(&Reply::Absent) };
        let is_latest = effect.attempts == attempts && matches!(effect.stage, Stage::Running { .. });
        let has_value = self.value().is_some() && !effect.is_orphan;
        match outcome {
            Outcome::Then(method, argument) if has_value => self.end_with(ledger, effect, method, argument),
            Outcome::Done | Outcome::Then(..) => self.keep_value(ledger, &Reply::Done),
            // A later attempt may still succeed.
            Outcome::Error(_) | Outcome::Failure(_) | Outcome::Unstored if !is_latest => only(&Reply::Absent),
            Outcome::Unstored => {
                self.keep_effect(ledger, effect.failed("it has run, but its result does not fit into the store"))
            }
            Outcome::Error(reason) => self.keep_effect(ledger, effect.postponed(self.writer.time, reason)),
            Outcome::Failure(reason) => match effect.on_failure {
                Some(method) if has_value => {
                    self.end_with(ledger, effect, method, Slice(&encode_failed(effect.argument.0, reason)))
                }
                _ => self.keep_effect(ledger, effect.failed(reason)),
            },
        }
    }

    fn keep_effect<'b>(&self, mut ledger: Ledger<'b>, effect: StoredEffect<'b>) -> Decision {
        ledger.outbox.insert(effect);
        if effect.stage == Stage::Failed {
            self.keep_value(ledger, &Reply::FailedForGood)
        } else {
            self.keep_value(ledger, &Reply::Done).into_attempt()
        }
    }

    /// Ends an effect with a method. If that fails, the call takes the effect's place, so that the effect does not run again.
    fn end_with(&self, ledger: Ledger<'_>, effect: StoredEffect<'_>, method: &str, argument: Slice<'_>) -> Decision {
        let ran = self.run_method(method, argument.0);
        let mut options = self.same_options();
        // Otherwise a value that only this effect has kept would expire before its result can be read.
        if let Some(ttl_ms) = self.functions.policies.get(self.operation.map).and_then(|policy| policy.ttl_ms) {
            options.expires = Some(self.now + Duration::from_millis(ttl_ms));
        }
        let setback = match self.accept(ran, effect.since, |output| self.apply(output, Named, ledger.clone(), options))
        {
            Ok(decision) => return decision,
            Err(setback) => setback,
        };
        let reason = shortened(format!("{method}: {}", setback.reason));
        let call = StoredEffect { task: Task::Then(method), argument, on_failure: None, ..effect };
        let call = if setback.is_final { call.failed(&reason) } else { call.postponed(self.writer.time, &reason) };
        self.keep_effect(ledger, call)
    }

    /// Applies the output of a method that no caller waits for, and that has been tried `since` then.
    fn accept(
        &self,
        ran: Result<Output, Failure>,
        since: u64,
        apply: impl FnOnce(&Output) -> Result<Decision, Failure>,
    ) -> Result<Decision, Setback> {
        let applied = match ran {
            Ok(Output { error: Some(reason), .. }) => return Err(Setback { reason, is_final: true }),
            Ok(output) => apply(&output),
            Err(failure) => Err(failure),
        };
        applied.map_err(|failure| {
            let is_old =
                u128::from(self.writer.time.saturating_sub(since)) > EffectLimits::DEFAULT.give_up_after.as_nanos();
            Setback {
                is_final: is_old || !failure.is_transient(),
                reason: shortened(MapError::from(failure).to_string()),
            }
        })
    }

    /// The change of the method and the receipt are one write, so a message takes effect once.
    fn deliver(&self, delivery: Delivery<'a>) -> Result<Decision, Failure> {
        let Delivery { from, number, valid_until, method, argument } = delivery;
        if self.value().is_some_and(|(encoding, _)| encoding != Named) {
            return Ok(only(&Reply::NotNow("the receiver was stored without field names: rewrite its map")));
        }
        let ledger = self.ledger();
        if let Some(receipt) = ledger.outbox.receipt_for(from, number) {
            // A sender still has an earlier message only after a merge with the other side of a partition.
            let overtaken =
                (receipt.number > number).then_some("a later message has overtaken it; it may have taken effect");
            return Ok(only(&overtaken.or(receipt.rejection).map_or(Reply::Done, Reply::Rejected)));
        }
        // Its receipt may have been dropped.
        if self.writer.time > valid_until {
            return Ok(only(&Reply::NotNow("the message has arrived too late")));
        }
        let mut accepted = ledger.clone();
        if !accepted.outbox.add_receipt(Receipt::new(self.this_write(), from, number, None)) {
            return Ok(only(&Reply::NotNow("the receiver has too many recent senders")));
        }
        let options = self.operation.options(self.now);
        let apply = |output: &Output| {
            if self.only_reads(output) {
                return Ok(Decision::Write(self.write(self.value(), accepted, self.options_for_receipt()), None));
            }
            self.apply(output, Named, accepted, options)
        };
        match self.accept(self.run_method(method, argument.0), number.time, apply) {
            Ok(decision) => Ok(decision.with_reply(&Reply::Done)),
            Err(Setback { reason, is_final: false }) => Ok(only(&Reply::NotNow(&reason))),
            Err(Setback { reason, is_final: true }) => {
                // An attempt that is still on its way must not take effect after the sender has heard this.
                let mut rejected = ledger;
                _ = rejected.outbox.add_receipt(Receipt::new(self.this_write(), from, number, Some(&reason)));
                let write = self.write(self.value(), rejected, self.options_for_receipt());
                Ok(Decision::Write(write, Some(encode(&Reply::Rejected(&reason)))))
            }
        }
    }

    /// The value keeps its expiry. The key may have had no entry, and so no copies.
    fn options_for_receipt(&self) -> WriteOptions {
        let mut options = self.same_options();
        options.copies = options.copies.max(self.operation.copies.count);
        options
    }

    fn answer_inquiry(&self, number: EffectNumber) -> Decision {
        let may_repeat = self.ledger().outbox.effect(number).is_some_and(|effect| effect.receiver().is_some());
        only(&if may_repeat { Reply::NotNow("the sender has the message") } else { Reply::Dropped(self.writer.time) })
    }

    fn note_inquiries(&self, inquiries: &[Inquiry<'_>]) -> Decision {
        let mut ledger = self.ledger();
        for inquiry in inquiries {
            ledger.outbox.note_inquiry(self.writer.time, inquiry);
        }
        self.keep_value(ledger, &Reply::Done).into_attempt()
    }

    fn take_failed(&self, number: EffectNumber) -> Option<(Ledger<'a>, StoredEffect<'a>)> {
        let mut ledger = self.ledger();
        let effect = ledger.outbox.take(number).filter(|effect| effect.stage == Stage::Failed)?;
        Some((ledger, effect))
    }

    fn retry(&self, number: EffectNumber) -> Decision {
        let Some((ledger, mut effect)) = self.take_failed(number) else { return only(&Reply::Absent) };
        let time = self.writer.time;
        if matches!(effect.task, Task::Message { .. }) {
            // Its receiver has rejected the old number, and may have accepted later ones.
            effect.number = EffectNumber { time, index: 0 };
            effect.set_by = self.this_write();
        }
        self.keep_effect(
            ledger,
            StoredEffect { stage: Stage::Waiting { due: time }, since: time, last_error: None, ..effect },
        )
    }

    fn discard(&self, number: EffectNumber) -> Decision {
        match self.take_failed(number) {
            Some((ledger, _)) => self.keep_value(ledger, &Reply::Done),
            None => only(&Reply::Absent),
        }
    }
}
