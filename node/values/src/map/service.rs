//! Runs the operations of maps at the owner of their key.

use std::sync::Arc;

use bytes::Bytes;
use swimring_membership::{Formats, Instant, codec};
use swimring_runtime::lock::Lock;
use swimring_runtime::service::{Entry, HandlerError, Request, ServiceError};

use super::change::{Change, Decision, Write};
use super::functions::Functions;
use super::stored::{StoredKeys, found};
use super::wire::{Action, CopyPolicy, EffectStep, Failure, InGap, MAP_NAME_BYTES_MAX, Operation, Reply, SERVICE};
use super::{Encoding, MapError};
use crate::encode;
use crate::replica::Basis;
use crate::replica::stored::alarm;
use crate::replica::stored::budget::Level;
use crate::replica::stored::entity::NO_NOTES;
use crate::replica::stored::entries;
use crate::store::{Copied, Mode, Replica, Retry, Step, Store, content_with_head};

/// How many locks the keys share. A method delays the operations of other keys that have the same one.
const KEY_LOCKS: usize = 1_024;

struct Owner {
    store: Store,
    functions: Functions,
    /// Held from the read of an entry to its write, so that methods run one at a time for a key, and a slow one does not starve.
    key_locks: Box<[Lock<()>]>,
}

/// What an attempt has led to.
struct Served {
    reply: Result<Bytes, Failure>,
    has_written: bool,
}

impl Served {
    fn unchanged(reply: Bytes) -> Self {
        Self { reply: Ok(reply), has_written: false }
    }
}

pub(crate) fn service(store: Store, functions: Functions) -> Entry {
    let key_locks = std::iter::repeat_with(Lock::default).take(KEY_LOCKS).collect();
    let owner = Arc::new(Owner { store, functions, key_locks });
    Entry::built_in(move |request| Arc::clone(&owner).serve(request)).quick().labelled(label)
}

/// What operators see as the service of a hot key. An [`Operation`] begins with the name of its map.
fn label(operation: &[u8]) -> String {
    codec::decode_long::<&str>(operation).map_or_else(|_| "map".into(), |name| format!("map {name}"))
}

impl Owner {
    async fn serve(self: Arc<Self>, request: Request) -> Result<Bytes, HandlerError> {
        let (mut operation, mut appended): (Operation<'_>, _) =
            codec::decode_long_prefix(&request.body).map_err(|_| "this is not an operation of a map")?;
        let mut in_gap = codec::decode_appended(&mut appended);
        if !(1..=MAP_NAME_BYTES_MAX).contains(&operation.map.len()) {
            return Err("the name of the map is too long".into());
        }
        if let Some(declared) = self.functions.policies.get(operation.map)
            // No effect begins without the copies that its map demands.
            && (!operation.action.is_follow_up() || matches!(operation.action, Action::Effect(EffectStep::Begin { .. })))
        {
            operation.copies = declared.copies;
            operation.ttl_ms = declared.ttl_ms;
            in_gap = declared.in_gap;
        }
        let attempt = || std::future::ready(self.attempt(&request, &operation, in_gap));
        let Step::Done((Served { reply, has_written }, copied)) = Store::retry(attempt).await else {
            if matches!(operation.action, Action::Call(..)) {
                // The caller of a method finds the next owner itself. This node could not tell it of a lost answer.
                return Err(HandlerError::NotOwner);
            }
            // Only its caller repeats a write, because it has to know of each attempt that may have run.
            let idempotent = operation.action.is_read();
            let answered = Box::pin(self.store.pass_on(SERVICE, &request, idempotent)).await?;
            return answered.ok_or_else(|| "the key has moved to a node without maps".into());
        };
        if !copied.exist() {
            copied.wait_or_refuse(|| operation.action.is_read() && !has_written).await?;
        }
        let CopyPolicy { count: copies, is_strict, .. } = operation.copies;
        if has_written
            && is_strict
            && self.store.with(|replica| replica.has_holders(request.hash, copies)) != Some(true)
        {
            // The nodes for its copies were lost before they had them.
            return Err(HandlerError::Unknown);
        }
        reply.or_else(|failure| match operation.action {
            Action::Update(..) | Action::UpdateNamed(..) => Err(of_update_function(failure).into()),
            _ => Ok(encode(&Reply::Failed(as_caller_knows_it(failure, &request)))),
        })
    }

    fn refuses_in_gaps(&self, operation: &Operation<'_>, in_gap: InGap) -> bool {
        if in_gap == InGap::Refuse && self.functions.policies.contains_key(operation.map) {
            // Even a blind write would erase the effects of the missing value.
            return true;
        }
        let action = &operation.action;
        let is_blind = action.basis() == Basis::Nothing;
        if self.store.obeys_majority() {
            // The answer to a deletion says whether the key had a value.
            return !is_blind || matches!(action, Action::Delete);
        }
        in_gap == InGap::Refuse && !is_blind
    }

    /// The most frequent operations take the lock of the store once, and copy no entry.
    fn attempt(&self, request: &Request, operation: &Operation<'_>, in_gap: InGap) -> Result<(Served, Copied), Retry> {
        let keys = StoredKeys::new(request.hash, operation.map, &request.key);
        let refuses_in_gaps = self.refuses_in_gaps(operation, in_gap);
        if refuses_in_gaps || self.store.obeys_majority() {
            let may_be_missing = |replica: &mut Replica, _| {
                replica.is_missing(request.hash)
                    || refuses_in_gaps && keys.may_be_missing(replica, operation.copies.count)
            };
            if let (true, copied) = self.store.attempt(request, &[] as &[&[u8]], Mode::Normal, may_be_missing)? {
                return Ok((Served::unchanged(encode(&Reply::Failed(Failure::MayBeMissing))), copied));
            }
        }
        match operation.action {
            Action::Get => {
                return self.store.attempt(request, &keys.both, Mode::Normal, |replica, now| {
                    Served::unchanged(found(keys.get(replica, now)))
                });
            }
            Action::PutNamed(value, None) if !self.functions.merges.contains_key(operation.map) => {
                let new = content_with_head(keys.of(Encoding::Named), NO_NOTES, value.0);
                let put = |replica: &mut Replica, now| {
                    let held = replica.get(now, keys.key_hash, new.key());
                    let is_plain = held.is_none_or(|held| held.content().value().starts_with(NO_NOTES));
                    let new = Write::new(Some(new), operation.options(now));
                    is_plain.then(|| write(replica, now, operation, &keys, new, None))
                };
                if let (Some(answered), copied) = self.store.attempt(request, &keys.both, Mode::Normal, put)? {
                    return Ok((answered, copied));
                }
            }
            _ => {}
        }
        self.change(request, operation, &keys)
    }

    /// Reads the entry, decides without the lock of the store, and writes if the entry is still the same.
    fn change(
        &self,
        request: &Request,
        operation: &Operation<'_>,
        keys: &StoredKeys,
    ) -> Result<(Served, Copied), Retry> {
        let _turn = self.key_locks[keys.key_hash.0 as usize % KEY_LOCKS].lock();
        let mut bytes = Vec::new();
        let time_of_day = self.store.time_of_day();
        let member_without_effects = || {
            let mut present = request.view.members().filter(|member| member.state.is_present());
            let earlier = present.find(|member| !member.record.formats().contains(Formats::EFFECTS))?;
            Some(earlier.record.profile().name.to_string())
        };
        let ((mut change, versions), copied) = self.store.read(request, &keys.both, |replica, now| {
            let stored = keys
                .get(replica, now)
                .inspect(|stored| bytes = stored.bytes.to_vec())
                .map(|stored| stored.with_bytes(&[]));
            let deleted =
                || replica.entries().find(keys.key_hash, keys.of(Encoding::Named)).map_or(0, entries::Entry::version);
            let last_version = stored.map_or_else(deleted, |stored| stored.version);
            Change {
                operation,
                key: &request.key,
                keys,
                functions: &self.functions,
                stored,
                last_version,
                writer: replica.writer(now),
                now,
                time_of_day,
                deadline: request.deadline,
                entry_bytes_max: replica.entry_bytes_max(),
                member_without_effects: &member_without_effects,
            }
        })?;
        change.stored = change.stored.map(|stored| stored.with_bytes(&bytes));
        if let Some(new) = change.overdue_timer(request.received) {
            let run_timer = |replica: &mut Replica, now| {
                store(replica, now, keys, new, Basis::EarlierValue, Some(Level::WholeReserve))
            };
            let (written, _) = self.store.write(request, &keys.both, &versions, run_timer)?;
            if written.is_ok() {
                return Err(Retry::Changed);
            }
        }
        match change.decide() {
            Ok(Decision::Write(new, reply)) => self
                .store
                .write(request, &keys.both, &versions, |replica, now| write(replica, now, operation, keys, new, reply)),
            Ok(Decision::Reply(reply)) => Ok((Served::unchanged(reply), copied)),
            Err(failure) => Ok((Served { reply: Err(failure), has_written: false }, copied)),
        }
    }
}

fn write(
    replica: &mut Replica,
    now: Instant,
    operation: &Operation<'_>,
    keys: &StoredKeys,
    new: Write,
    reply: Option<Bytes>,
) -> Served {
    let CopyPolicy { count: copies, is_strict, .. } = operation.copies;
    if is_strict && !replica.has_holders(keys.key_hash, copies) {
        return Served::unchanged(encode(&Reply::TooFewCopies));
    }
    let is_ringing = || replica.get(now, keys.key_hash, keys.of(Encoding::Named)).is_some_and(alarm::is_ringing);
    let reserve = match operation.action {
        Action::Effect(EffectStep::Deliver(_)) => Some(Level::HalfReserve),
        Action::Effect(_) | Action::RunTimer => Some(Level::WholeReserve),
        // An actor that cannot set its next alarm may never answer this one.
        Action::Call(alarm::SET, ..) if is_ringing() => Some(Level::WholeReserve),
        _ => None,
    };
    let basis = if new.is_attempt { Basis::Attempt } else { operation.action.basis() };
    match store(replica, now, keys, new, basis, reserve) {
        Ok(version) => {
            Served { reply: Ok(reply.unwrap_or_else(|| encode(&Reply::Stored(version)))), has_written: true }
        }
        Err(entries::Full) => Served::unchanged(encode(&Reply::Full)),
    }
}

fn store(
    replica: &mut Replica,
    now: Instant,
    keys: &StoredKeys,
    new: Write,
    basis: Basis,
    reserve: Option<Level>,
) -> Result<u64, entries::Full> {
    match (new.content, reserve) {
        (Some(content), Some(reserve)) => {
            replica.write_in_reserve(now, keys.key_hash, content, new.options, basis, reserve)
        }
        (content, _) => keys.set(replica, now, content, new.options, basis),
    }
}

/// Callers of 0.1.2 get later failures as text.
fn as_caller_knows_it(failure: Failure, request: &Request) -> Failure {
    let caller = request.view.member(request.caller.node);
    let is_earlier = caller.is_some_and(|caller| !caller.record.formats().contains(Formats::EFFECTS));
    if is_earlier && !failure.is_known_to_earlier_releases() {
        return Failure::Unencodable(MapError::from(failure).to_string());
    }
    failure
}

/// Callers of 0.1.1 know these failures as errors of the call.
fn of_update_function(failure: Failure) -> ServiceError {
    match failure {
        Failure::Unencodable(why) => why.into(),
        Failure::Panicked => "the handler panicked".into(),
        _ => "the value or the argument has another type than the function".into(),
    }
}
