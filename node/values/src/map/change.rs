//! What an operation makes of the entry of its key. Decides on a copy of the entry, without locks, clocks or sockets.

use std::time::Duration;

use bytes::Bytes;
use swimring_membership::Instant;
use swimring_membership::codec::Slice;

use super::Encoding::{self, Named, Positional};
use super::encoding::NONE;
use super::functions::{Function, Functions, Input, Output, catching};
use super::stored::{Stored, StoredKeys, found, not_yet, version_of};
use super::turn::NewTimer;
use super::wire::{Action, Failure, Operation, Reply};
use crate::encode;
use crate::replica::WriteOptions;
use crate::replica::stored::counter::Writer;
use crate::replica::stored::entity::{CallId, Entity, Notes, Remembered, TIMERS_MAX, Timer};
use crate::replica::stored::entries::KeyValue;
use crate::replica::stored::history;
use crate::replica::stored::outbox::Outbox;
use crate::store::content_with_head;

mod effects;

/// How long after its deadline a call is still remembered. The hybrid logical clock may step forward when they meet.
const REMEMBERED_LONGER: Duration = Duration::from_secs(10);
/// By how many bytes an effect can grow while it runs: by its last error, and by the process that runs it.
const EFFECT_GROWTH_MAX: usize = 1_024;

/// A new entry, or a deletion.
pub(super) struct Write {
    /// `None`: a deletion.
    pub(super) content: Option<KeyValue>,
    pub(super) options: WriteOptions,
    /// Whether it only records an attempt. See [`Basis::Attempt`](crate::replica::Basis::Attempt).
    pub(super) is_attempt: bool,
}

impl Write {
    pub(super) fn new(content: Option<KeyValue>, options: WriteOptions) -> Self {
        Self { content, options, is_attempt: false }
    }
}

/// What an operation comes to.
pub(super) enum Decision {
    /// Only this reply.
    Reply(Bytes),
    /// A write, and the reply if it succeeds. `None`: the reply is the new version.
    Write(Write, Option<Bytes>),
}

impl Decision {
    fn into_attempt(self) -> Self {
        match self {
            Self::Write(write, reply) => Self::Write(Write { is_attempt: true, ..write }, reply),
            Self::Reply(_) => self,
        }
    }

    fn with_reply(self, reply: &Reply<'_>) -> Self {
        match self {
            Self::Reply(_) => only(reply),
            Self::Write(write, _) => Self::Write(write, Some(encode(reply))),
        }
    }
}

/// What an entity has besides its value.
#[derive(Clone)]
struct Ledger<'a> {
    /// Its timers are only those of the application.
    notes: Notes<'a>,
    outbox: Outbox<'a>,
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
    pub(super) time_of_day: Duration,
    pub(super) deadline: Instant,
    /// Most bytes of the stored key and its entity together.
    pub(super) entry_bytes_max: usize,
    /// Finds a member whose release would not run effects.
    pub(super) member_without_effects: &'a dyn Fn() -> Option<String>,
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
        let deletes = |reply| Decision::Write(self.write(None, self.ledger(), options), Some(reply));
        Ok(match self.operation.action {
            Action::GetUnless(version) if version == version_of(self.stored) => {
                Decision::Reply(not_yet(self.stored, self.now))
            }
            Action::Get | Action::GetUnless(_) => Decision::Reply(found(self.stored)),
            Action::Put(..) if self.needs_names() => only(&Reply::NeedsNames),
            Action::Put(value, expected) => self.put(Positional, value.0, expected, options),
            Action::PutNamed(value, expected) => self.put(Named, value.0, expected, options),
            Action::Rewrite(Positional, ..) if !self.ledger().outbox.is_empty() => return Err(Failure::Busy),
            Action::Rewrite(encoding, value, version) => {
                self.put(encoding, value.0, Some(version), self.same_options())
            }
            Action::Touch | Action::Remove if self.value().is_none() => only(&Reply::Absent),
            Action::Touch => {
                let options = WriteOptions { copies: self.same_options().copies, ..options };
                Decision::Write(self.write(self.value(), self.ledger(), options), None)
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
            Action::Effect(ref step) => self.step(step)?,
        })
    }

    fn value(&self) -> Option<(Encoding, &'a [u8])> {
        self.stored?.value()
    }

    /// The notes of the entry, without the calls and the messages that cannot be repeated any more.
    fn ledger(&self) -> Ledger<'a> {
        let mut notes = self.stored.map(Stored::notes).unwrap_or_default();
        notes.calls.retain(|call| call.until > self.writer.time);
        let mut outbox = Outbox::take_from(&mut notes.timers);
        outbox.expire(self.writer.time);
        Ledger { notes, outbox }
    }

    /// Nodes learn at different times that all members are upgraded. One that is late must not erase what methods have left.
    fn needs_names(&self) -> bool {
        let Ledger { notes, outbox } = self.ledger();
        !notes.timers.is_empty() || !notes.calls.is_empty() || !outbox.is_empty()
    }

    /// The write of a timer that was due when this call was `received`. After a crash, a late bid must not overtake the end of its auction.
    pub(super) fn overdue_timer(&self, received: Instant) -> Option<Write> {
        let stored = self.stored.filter(|stored| stored.encoding == Named && self.operation.action.is_call())?;
        let due_by = self.writer.time.saturating_sub(self.now.since(received).as_nanos() as u64);
        Entity::of(stored.bytes).due.filter(|due| *due <= due_by)?;
        if let Ok(Decision::Write(write, _)) = self.run_timer(due_by) { Some(write) } else { None }
    }

    /// A write with these keeps the expiry and the copies of the value.
    fn same_options(&self) -> WriteOptions {
        let Some(stored) = self.stored else { return WriteOptions::default() };
        let may_be_held = stored.options.expires.is_none() && stored.has_timers();
        let held_expiry = if may_be_held { self.ledger().outbox.expiry } else { None };
        WriteOptions { expires: held_expiry.map(|at| self.instant_at(at)).or(stored.options.expires), ..stored.options }
    }

    /// When the hybrid logical clock has this reading, or now if that has passed.
    fn instant_at(&self, time: u64) -> Instant {
        self.now + Duration::from_nanos(time.saturating_sub(self.writer.time))
    }

    fn this_write(&self) -> history::Write {
        (self.writer.id, self.writer.time)
    }

    /// The reading of the hybrid logical clock after `delay`.
    fn after(&self, delay: Duration) -> u64 {
        self.writer.time.saturating_add(u64::try_from(delay.as_nanos()).unwrap_or(u64::MAX))
    }

    fn put(&self, encoding: Encoding, value: &[u8], expected: Option<u64>, options: WriteOptions) -> Decision {
        if expected.is_some_and(|expected| expected != version_of(self.stored)) {
            only(&Reply::OtherVersion)
        } else {
            Decision::Write(self.write(Some((encoding, value)), self.ledger(), options), None)
        }
    }

    /// Makes the new entry. One without a value stays for as long as it has an outbox, or its calls may be repeated.
    fn write(&self, value: Option<(Encoding, &[u8])>, ledger: Ledger<'_>, mut options: WriteOptions) -> Write {
        let Ledger { mut notes, mut outbox } = ledger;
        for effect in &mut outbox.effects {
            effect.is_orphan |= value.is_none();
        }
        let value = match value {
            Some((Positional, value)) => {
                debug_assert!(outbox.is_empty(), "only a value with field names can have an outbox");
                return Write::new(Some(content_with_head(self.keys.of(Positional), &[], value)), options);
            }
            Some((Named, value)) => value,
            None if notes.calls.is_empty() && outbox.is_empty() => return Write::new(None, options),
            None => {
                notes.timers.clear();
                options.expires = Some(self.instant_at(notes.calls.iter().map(|call| call.until).max().unwrap_or(0)));
                options.copies = options.copies.max(self.same_options().copies);
                &[]
            }
        };
        outbox.expiry = None;
        if outbox.holds_entity() {
            outbox.expiry = options.expires.take().map(|at| self.after(at.since(self.now)));
            options.awaits_copies = true;
        } else if let Some(until) = outbox.needed_until() {
            options.expires = options.expires.map(|at| at.max(self.instant_at(until)));
        }
        if !notes.history.is_empty() || self.functions.merges.contains_key(self.operation.map) {
            notes.history.add(self.writer, self.last_version);
        }
        let head = outbox.encode_with(notes, self.this_write());
        Write::new(Some(content_with_head(self.keys.of(Named), &head, value)), options)
    }

    fn run(&self, function: &Function, argument: &[u8], encoding: Encoding) -> Result<Output, Failure> {
        let time = Duration::from_nanos(self.writer.time);
        catching(|| {
            function(Input {
                key: self.key,
                time,
                time_of_day: self.time_of_day,
                value: self.value(),
                argument,
                encoding,
            })
        })
    }

    fn run_method(&self, name: &str, argument: &[u8]) -> Result<Output, Failure> {
        let method = self.functions.methods.get(name).ok_or_else(|| Failure::UnknownMethod(name.into()))?;
        self.run(method, argument, Named)
    }

    /// Whether a function has left everything as it was.
    fn only_reads(&self, Output { has_changed, requests, .. }: &Output) -> bool {
        let cancels = |method: &&str| self.ledger().notes.timers.iter().any(|timer| timer.method == *method);
        let keeps_value = if requests.removes {
            self.value().is_none()
        } else {
            !has_changed && requests.timers.is_empty() && !requests.cancelled.iter().any(cancels)
        };
        keeps_value && requests.effects.is_empty()
    }

    /// Makes one write of everything that a function has done.
    fn apply<'b>(
        &self,
        output: &'b Output,
        encoding: Encoding,
        mut ledger: Ledger<'b>,
        options: WriteOptions,
    ) -> Result<Decision, Failure> {
        let requests = &output.requests;
        catching(|| requests.check_arguments(&self.functions.arguments))?;
        let timers = &mut ledger.notes.timers;
        let before = timers.len();
        timers.retain(|timer| !requests.cancelled.contains(&timer.method));
        for NewTimer { delay, method, argument, .. } in &requests.timers {
            timers.push(Timer { at: self.after(*delay), set_by: self.this_write(), method, argument: Slice(argument) });
        }
        if timers.len() > TIMERS_MAX.max(before) {
            return Err(Failure::TooManyTimers);
        }
        self.add_effects(&mut ledger.outbox, &requests.effects)?;
        // The stored bytes may have fields that this build does not know.
        let same = self.value().filter(|(stored, _)| !output.has_changed && *stored == encoding);
        let value = (!requests.removes).then(|| same.unwrap_or((encoding, &output.value)));
        let growth = ledger.outbox.effects.len() * EFFECT_GROWTH_MAX;
        let write = self.write(value, ledger, options);
        // Otherwise the store would refuse the steps of an effect or a message for ever.
        let must_fit = growth > 0 || matches!(self.operation.action, Action::Effect(_));
        if must_fit && write.content.as_ref().is_some_and(|content| content.bytes() + growth > self.entry_bytes_max) {
            return Err(Failure::TooLarge);
        }
        Ok(Decision::Write(write, Some(encode(&Reply::Updated(Slice(&output.answer))))))
    }

    fn update(&self, name: &str, argument: &[u8], encoding: Encoding) -> Result<Decision, Failure> {
        let Some(function) = self.functions.updates.get(name) else { return Ok(only(&Reply::UnknownFunction)) };
        let output = self.run(function, argument, encoding)?;
        let options = self.operation.options(self.now);
        // Each update sets the expiry again.
        if self.only_reads(&output) && options == self.same_options() {
            return Ok(only(&Reply::Updated(Slice(&output.answer))));
        }
        self.apply(&output, encoding, self.ledger(), options)
    }

    fn call(&self, name: &str, argument: &[u8], id: CallId) -> Result<Decision, Failure> {
        let mut ledger = self.ledger();
        if let Some(call) = ledger.notes.recall(id) {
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
        if !ledger.notes.remember(Remembered { id, until, answer: Some(Slice(&output.answer)) }) {
            return Err(Failure::Busy);
        }
        self.apply(&output, Named, ledger, self.operation.options(self.now))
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
        let ledger = self.ledger();
        let timers = &ledger.notes.timers;
        let mut due: Vec<usize> = (0..timers.len()).filter(|at| timers[*at].at <= due_by).collect();
        due.sort_by_key(|at| timers[*at].at);
        let mut decision = Ok(only(&Reply::Absent));
        for at in due {
            let mut rest = ledger.clone();
            let timer = rest.notes.timers.remove(at);
            let ran = self.run_method(timer.method, timer.argument.0);
            match ran.and_then(|output| self.apply(&output, Named, rest.clone(), self.same_options())) {
                // It stays, and the next timer has its turn.
                Err(failure) if failure.is_transient() => decision = Err(failure),
                // It would fail again.
                Err(failure) => return Ok(self.keep_value(rest, &Reply::Failed(failure))),
                applied => return applied,
            }
        }
        decision
    }

    /// Stores a changed ledger, and leaves the value as it is.
    fn keep_value(&self, ledger: Ledger<'_>, reply: &Reply<'_>) -> Decision {
        Decision::Write(self.write(self.value(), ledger, self.same_options()), Some(encode(reply)))
    }
}
