//! What an operation makes of the entry of its key. Decides on a copy of the entry, without locks, clocks or sockets.

use std::time::Duration;

use bytes::Bytes;
use swimring_membership::Instant;
use swimring_membership::codec::Slice;

use super::Encoding::{self, Named, Positional};
use super::encoding::NONE;
use super::functions::{Function, Functions, Input, Output, catching};
use super::stored::{Stored, StoredKeys, found, not_yet, version_of};
use super::wire::{Action, Failure, Operation, Reply};
use crate::encode;
use crate::replica::WriteOptions;
use crate::replica::counter::Writer;
use crate::replica::entity::{CallId, Entity, Notes, Remembered, TIMERS_MAX, Timer};
use crate::replica::entries::KeyValue;
use crate::store::content_with_head;

/// How long after its deadline a call is still remembered. The hybrid logical clock may step forward when they meet.
const REMEMBERED_LONGER: Duration = Duration::from_secs(10);

/// A new entry, or a deletion.
pub(super) struct Write {
    /// `None`: a deletion.
    pub(super) content: Option<KeyValue>,
    pub(super) options: WriteOptions,
}

/// What an operation comes to.
pub(super) enum Decision {
    /// Only this reply.
    Reply(Bytes),
    /// A write, and the reply if it succeeds. `None`: the reply is the new version.
    Write(Write, Option<Bytes>),
}

/// An operation, and everything that it depends on.
pub(super) struct Change<'a> {
    pub(super) operation: &'a Operation<'a>,
    pub(super) key: &'a Bytes,
    pub(super) keys: &'a StoredKeys,
    pub(super) functions: &'a Functions,
    pub(super) stored: Option<Stored<'a>>,
    /// The version of the key's last entity, even if that was deleted.
    pub(super) last_version: u64,
    pub(super) writer: Writer,
    pub(super) now: Instant,
    pub(super) deadline: Instant,
}

impl Operation<'_> {
    /// How the caller wants a new value to be kept.
    pub(super) fn options(&self, now: Instant) -> WriteOptions {
        let expires = self.ttl_ms.map(|ttl| now + Duration::from_millis(ttl));
        WriteOptions { expires, copies: self.copies.count, awaits_copies: self.copies.is_awaited }
    }
}

fn only(reply: &Reply<'_>) -> Decision {
    Decision::Reply(encode(reply))
}

impl<'a> Change<'a> {
    pub(super) fn decide(&self) -> Result<Decision, Failure> {
        let options = self.operation.options(self.now);
        let deletes = |reply| Decision::Write(self.write(None, self.notes(), options), Some(reply));
        Ok(match self.operation.action {
            Action::GetUnless(version) if version == version_of(self.stored) => {
                Decision::Reply(not_yet(self.stored, self.now))
            }
            Action::Get | Action::GetUnless(_) => Decision::Reply(found(self.stored)),
            Action::Put(..) if self.needs_names() => only(&Reply::NeedsNames),
            Action::Put(value, expected) => self.put(Positional, value.0, expected, options),
            Action::PutNamed(value, expected) => self.put(Named, value.0, expected, options),
            Action::Rewrite(encoding, value, version) => {
                self.put(encoding, value.0, Some(version), self.same_options())
            }
            Action::Touch | Action::Remove if self.value().is_none() => only(&Reply::Absent),
            Action::Touch => {
                let options = WriteOptions { copies: self.same_options().copies, ..options };
                Decision::Write(self.write(self.value(), self.notes(), options), None)
            }
            Action::Delete => deletes(encode(if self.value().is_some() { &Reply::Deleted } else { &Reply::Absent })),
            Action::Remove => deletes(found(self.stored)),
            Action::Update(name, argument) if !self.needs_names() => self.update(name, argument.0, Positional)?,
            Action::Update(name, argument) | Action::UpdateNamed(name, argument) => {
                self.update(name, argument.0, Named)?
            }
            Action::Call(name, argument, id) => self.call(name, argument.0, id)?,
            Action::Peek(name, argument) => self.peek(name, argument.0)?,
            Action::RunTimer => self.run_timer(self.writer.time)?,
        })
    }

    fn value(&self) -> Option<(Encoding, &'a [u8])> {
        self.stored?.value()
    }

    /// The notes of the entry, without the calls that cannot be repeated any more.
    fn notes(&self) -> Notes<'a> {
        let mut notes = self.stored.map(Stored::notes).unwrap_or_default();
        notes.calls.retain(|call| call.until > self.writer.time);
        notes
    }

    /// Nodes learn at different times that all members are upgraded. One that is late must not erase what methods have left.
    fn needs_names(&self) -> bool {
        let notes = self.notes();
        !notes.timers.is_empty() || !notes.calls.is_empty()
    }

    /// The write of a timer that was due when this call was `received`. After a crash, a late bid must not overtake the end of its auction.
    pub(super) fn overdue_timer(&self, received: Instant) -> Option<Write> {
        let stored = self
            .stored
            .filter(|stored| stored.encoding == Named && matches!(self.operation.action, Action::Call(..)))?;
        let due_by = self.writer.time.saturating_sub(self.now.since(received).as_nanos() as u64);
        Entity::of(stored.bytes).due.filter(|due| *due <= due_by)?;
        if let Ok(Decision::Write(write, _)) = self.run_timer(due_by) { Some(write) } else { None }
    }

    fn same_options(&self) -> WriteOptions {
        self.stored.map(|stored| stored.options).unwrap_or_default()
    }

    /// The reading of the hybrid logical clock after `delay`.
    fn after(&self, delay: Duration) -> u64 {
        self.writer.time.saturating_add(u64::try_from(delay.as_nanos()).unwrap_or(u64::MAX))
    }

    fn put(&self, encoding: Encoding, value: &[u8], expected: Option<u64>, options: WriteOptions) -> Decision {
        if expected.is_some_and(|expected| expected != version_of(self.stored)) {
            only(&Reply::OtherVersion)
        } else {
            Decision::Write(self.write(Some((encoding, value)), self.notes(), options), None)
        }
    }

    /// Makes the new entry. One without a value stays for as long as its calls may be repeated.
    fn write(&self, value: Option<(Encoding, &[u8])>, mut notes: Notes<'_>, mut options: WriteOptions) -> Write {
        let value = match value {
            Some((Positional, value)) => {
                return Write { content: Some(content_with_head(self.keys.of(Positional), &[], value)), options };
            }
            Some((Named, value)) => value,
            None => {
                let Some(until) = notes.calls.iter().map(|call| call.until).max() else {
                    return Write { content: None, options };
                };
                notes.timers.clear();
                options.expires = Some(self.now + Duration::from_nanos(until - self.writer.time));
                options.copies = options.copies.max(self.same_options().copies);
                &[]
            }
        };
        if !notes.history.is_empty() || self.functions.merges.contains_key(self.operation.map) {
            notes.history.add(self.writer, self.last_version);
        }
        Write { content: Some(content_with_head(self.keys.of(Named), &notes.encode(), value)), options }
    }

    fn run(&self, function: &Function, argument: &[u8], encoding: Encoding) -> Result<Output, Failure> {
        let time = Duration::from_nanos(self.writer.time);
        catching(|| function(Input { key: self.key, time, value: self.value(), argument, encoding }))
    }

    fn run_method(&self, name: &str, argument: &[u8]) -> Result<Output, Failure> {
        let method = self.functions.methods.get(name).ok_or_else(|| Failure::UnknownMethod(name.into()))?;
        self.run(method, argument, Named)
    }

    /// Whether a function has left everything as it was.
    fn only_reads(&self, Output { has_changed, effects, .. }: &Output) -> bool {
        let cancels = |method: &&str| self.notes().timers.iter().any(|timer| timer.method == *method);
        if effects.removes {
            self.value().is_none()
        } else {
            !has_changed && effects.timers.is_empty() && !effects.cancelled.iter().any(cancels)
        }
    }

    /// Makes one write of everything that a function has done.
    fn apply<'b>(
        &self,
        output: &'b Output,
        encoding: Encoding,
        mut notes: Notes<'b>,
        options: WriteOptions,
    ) -> Result<Decision, Failure> {
        let effects = &output.effects;
        let set_by = (self.writer.id, self.writer.time);
        let before = notes.timers.len();
        notes.timers.retain(|timer| !effects.cancelled.contains(&timer.method));
        for (delay, method, argument) in &effects.timers {
            notes.timers.push(Timer { at: self.after(*delay), set_by, method, argument: Slice(argument) });
        }
        if notes.timers.len() > TIMERS_MAX.max(before) {
            return Err(Failure::TooManyTimers);
        }
        // The stored bytes may have fields that this build does not know.
        let same = self.value().filter(|(stored, _)| !output.has_changed && *stored == encoding);
        let value = (!effects.removes).then(|| same.unwrap_or((encoding, &output.value)));
        Ok(Decision::Write(self.write(value, notes, options), Some(encode(&Reply::Updated(Slice(&output.answer))))))
    }

    fn update(&self, name: &str, argument: &[u8], encoding: Encoding) -> Result<Decision, Failure> {
        let Some(function) = self.functions.updates.get(name) else { return Ok(only(&Reply::UnknownFunction)) };
        let output = self.run(function, argument, encoding)?;
        let options = self.operation.options(self.now);
        // Each update sets the expiry anew.
        if self.only_reads(&output) && options == self.same_options() {
            return Ok(only(&Reply::Updated(Slice(&output.answer))));
        }
        self.apply(&output, encoding, self.notes(), options)
    }

    fn call(&self, name: &str, argument: &[u8], id: CallId) -> Result<Decision, Failure> {
        let mut notes = self.notes();
        if let Some(call) = notes.recall(id) {
            return match call.answer {
                Some(answer) if call.id == id => Ok(only(&Reply::Updated(answer))),
                _ => Err(Failure::AnswerLost),
            };
        }
        let output = self.run_method(name, argument)?;
        if self.only_reads(&output) {
            return Ok(only(&Reply::Updated(Slice(&output.answer))));
        }
        let until = self.after(self.deadline.since(self.now) + REMEMBERED_LONGER);
        if !notes.remember(Remembered { id, until, answer: Some(Slice(&output.answer)) }) {
            return Err(Failure::Busy);
        }
        self.apply(&output, Named, notes, self.operation.options(self.now))
    }

    fn peek(&self, name: &str, argument: &[u8]) -> Result<Decision, Failure> {
        match self.run_method(name, argument)? {
            output if !self.only_reads(&output) => Err(Failure::NotReadOnly),
            output if output.answer == NONE => Ok(Decision::Reply(not_yet(self.stored, self.now))),
            output => Ok(only(&Reply::Updated(Slice(&output.answer)))),
        }
    }

    /// The change of the method and the end of its timer are one write, so it takes effect once.
    fn run_timer(&self, due_by: u64) -> Result<Decision, Failure> {
        let mut notes = self.notes();
        let mut due: Vec<usize> = (0..notes.timers.len()).filter(|at| notes.timers[*at].at <= due_by).collect();
        due.sort_by_key(|at| notes.timers[*at].at);
        let mut decision = Ok(only(&Reply::Absent));
        for at in due {
            let ran = self.run_method(notes.timers[at].method, notes.timers[at].argument.0);
            // Another build may be able to run it, so it stays, and the next timer has its turn.
            if let Err(failure @ (Failure::UnknownMethod(_) | Failure::OtherType(_))) = ran {
                decision = Err(failure);
                continue;
            }
            notes.timers.remove(at);
            let applied = ran.and_then(|output| self.apply(&output, Named, notes.clone(), self.same_options()));
            // It would fail again.
            let drops = |failure| {
                Decision::Write(
                    self.write(self.value(), notes, self.same_options()),
                    Some(encode(&Reply::Failed(failure))),
                )
            };
            return Ok(applied.unwrap_or_else(drops));
        }
        decision
    }
}
