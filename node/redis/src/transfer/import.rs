//! Stores a batch of values, each at its owner. Their key hashes come from their keys, so they may be from any cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use swimring_forwarder::Outcome;
use swimring_membership::{Formats, Instant, NodeId, State, codec};
use swimring_proto::view::View;
use swimring_ring::KeyHash;
use swimring_runtime::calls::CallOptions;
use swimring_runtime::service::{Entry, HandlerError, Request};
use swimring_values::encode;
use swimring_values::replica::stored::collection::{Kind, count_elements};
use swimring_values::replica::stored::counter::KEYS_WITH_KINDS;
use swimring_values::replica::stored::entity::{Entity, Notes, is_removed};
use swimring_values::replica::stored::entries::COPIES_MAX;
use swimring_values::replica::{Access, Basis, WriteOptions};
use swimring_values::store::{Copied, Replica, Store, content};

use super::export::{is_entity, other_encoding};
use super::{ANSWER_TIMEOUT, Failed, PARCEL_TIMEOUT, PATIENCE, answer_of};
use crate::clients::context::Redis;
use crate::commands::DATABASES;
use crate::commands::expiry::TTL_MS_MAX;
use crate::rdb::record::{SET, SORTED_SET, STREAM};
use crate::rdb::{KeyParts, Reason, Record};
use crate::wire::{parcels, unix_ms};

pub mod pieces;

pub(crate) const SERVICE: &str = "swimring.import";

/// Most bytes of a batch with several records. Every store allows calls of 1 MiB.
pub const BATCH_BYTES_MAX: usize = 768 << 10;
/// What a [`Batch`] has besides its records, in bytes.
const HEADER_BYTES: usize = 16;
/// How many records are stored before other calls get the lock.
const RECORDS_AT_ONCE: usize = 256;
/// What has become of a record.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Verdict {
    /// It is stored, and has its copies.
    Stored,
    /// Its key already has a value, which stays.
    Kept,
    /// It has expired.
    Expired,
    /// The cluster cannot keep it.
    Skipped(Reason),
}

/// Records for one owner. It answers with a verdict for each, or `None` if it does not own that key.
#[derive(Serialize, Deserialize)]
pub(super) struct Batch<R> {
    pub(super) replace: bool,
    /// The time of day at the sending node. Times of expiry are judged by that.
    pub(super) unix_ms: i64,
    pub(super) records: Vec<R>,
}

pub(crate) fn service(store: Store) -> Entry {
    let answer = move |request: Request| {
        let store = store.clone();
        async move {
            let calls = store.calls().ok_or("the node has ended")?;
            // So long a batch has only one record.
            if parcels::length_of(&request.body).is_some_and(|bytes| !can_take(&store, bytes)) {
                return Ok(encode(&vec![Some(Verdict::Skipped(Reason::Full))]));
            }
            let Outcome::Ok(body) = parcels::unwrap(&calls, request.body).await else {
                return Err("a large collection could not be fetched from the importing node; try again".into());
            };
            let batch = codec::decode_huge(&body).map_err(|_| "these are not records")?;
            drop(body);
            let (verdicts, copies) =
                store_all(&store, &batch).await.ok_or("a key is not valid, or the node has ended")?;
            for copied in copies {
                copied.wait().await?;
            }
            Ok::<_, HandlerError>(encode(&verdicts))
        }
    };
    Entry::built_in(answer).uncounted()
}

/// Whether this node has the memory for a batch of so many bytes.
pub fn can_take(store: &Store, bytes: usize) -> bool {
    store.with(|replica| replica.can_handle_whole(bytes)) != Some(false)
}

async fn store_all(store: &Store, batch: &Batch<Record>) -> Option<(Vec<Option<Verdict>>, Vec<Copied>)> {
    let calls = store.calls()?;
    let arrived = store.now()?;
    let owner = Owner { batch, arrived, copies: store.copies() };
    let mut verdicts = Vec::new();
    let mut copies = Vec::new();
    for records in batch.records.chunks(RECORDS_AT_ONCE) {
        let key_hash = |record: &Record| Some(calls.hash(KeyParts::of(&record.key.0)?.routing_key()));
        let key_hashes: Vec<KeyHash> = records.iter().map(key_hash).collect::<Option<_>>()?;
        wait_for_claims(store, &key_hashes).await?;
        let now = store.now()?;
        copies.push(store.change(|replica| {
            for (key_hash, record) in key_hashes.iter().zip(records) {
                verdicts.push(owner.store(replica, now, *key_hash, record));
            }
            let keys = key_hashes.iter().copied().zip(records.iter().map(|record| &record.key.0));
            let served: Vec<_> = keys.filter(|(key_hash, _)| is_served(replica, *key_hash)).collect();
            Copied::of(store, replica, now, served)
        }));
        tokio::task::yield_now().await;
    }
    Some((verdicts, copies))
}

/// `None` if the node has ended.
async fn wait_for_claims(store: &Store, key_hashes: &[KeyHash]) -> Option<()> {
    let claimed = |replica: &Replica| {
        let key_hash = key_hashes.iter().find(|key_hash| replica.access(**key_hash) == Access::Claiming)?;
        Some(replica.entries().group_of(*key_hash))
    };
    while let Some(group) = store.with(claimed)? {
        store.claimed(group).await;
    }
    Some(())
}

/// When a record expires that was sent at this time of day.
fn expiry_of(record: &Record, sent_unix_ms: i64, arrived: Instant) -> Option<Instant> {
    let left_ms = record.expires_ms?.saturating_sub(sent_unix_ms).clamp(0, TTL_MS_MAX);
    Some(arrived + Duration::from_millis(left_ms as u64))
}

fn is_served(replica: &Replica, key_hash: KeyHash) -> bool {
    replica.access(key_hash) == Access::Served && !replica.is_missing(key_hash)
}

struct Owner<'a> {
    batch: &'a Batch<Record>,
    arrived: Instant,
    /// How many copies the node keeps of each value.
    copies: u8,
}

impl Owner<'_> {
    fn store(&self, replica: &mut Replica, now: Instant, key_hash: KeyHash, record: &Record) -> Option<Verdict> {
        if !is_served(replica, key_hash) {
            return None;
        }
        let key = &*record.key.0;
        let other = other_encoding(&record.key.0);
        let has_value = |key: &[u8]| {
            replica
                .get(now, key_hash, key)
                .is_some_and(|held| !is_entity(key) || !is_removed(key, held.content().value()))
        };
        if !self.batch.replace && (has_value(key) || other.as_deref().is_some_and(has_value)) {
            return Some(Verdict::Kept);
        }
        let expires = expiry_of(record, self.batch.unix_ms, self.arrived);
        // The key-value service follows the settings of this cluster. Other maps choose their own number.
        let own =
            if key.starts_with(b"\x02kv") { None } else { record.copies.map(|copies| copies.min(COPIES_MAX as u8)) };
        let terms = WriteOptions { expires, copies: own.unwrap_or(self.copies), awaits_copies: true };
        if key.first() == Some(&KEYS_WITH_KINDS) && replica.are_too_many(count_elements(&record.value.0)) {
            return Some(Verdict::Skipped(Reason::Full));
        }
        let entity = is_entity(key).then(|| as_new_write(replica, now, key_hash, record));
        let content = content(key, entity.as_ref().unwrap_or(&record.value.0));
        replica.note_import();
        let basis = if self.batch.replace { Basis::Nothing } else { Basis::EarlierValue };
        if replica.write(now, key_hash, content, terms, basis).is_err() {
            return Some(Verdict::Skipped(Reason::Full));
        }
        if let Some(other) = &other {
            replica.remove(now, key_hash, other, terms, basis);
        }
        Some(Verdict::Stored)
    }
}

/// The bytes of an entity with the value and the timers of a record, and the past of the key in this cluster. With the history of
/// the file, the nodes that have copies would merge it with the value that it replaces.
fn as_new_write(replica: &Replica, now: Instant, key_hash: KeyHash, record: &Record) -> Vec<u8> {
    let entity = Entity::of(&record.value.0);
    let writer = replica.writer(now);
    let held = replica.entries().find(key_hash, &record.key.0);
    let past = held.filter(|held| held.is_live(now)).map(|held| Entity::of(held.content().value()).notes());
    let Notes { history, mut timers, .. } = entity.notes();
    for timer in &mut timers {
        timer.set_by = (writer.id, writer.time);
    }
    let mut notes = Notes { timers, ..past.unwrap_or_default() };
    if !history.is_empty() || !notes.history.is_empty() {
        notes.history.add(writer, held.map_or(0, |held| held.version()));
    }
    [&notes.encode(), entity.value.unwrap_or_default()].concat()
}

/// Whether all members understand a record. One that does not would misread it once it owns the key.
fn is_understood(view: &View, record: &Record) -> bool {
    let format = match (&*record.key.0, &*record.value.0) {
        ([KEYS_WITH_KINDS, database, ..], _) if *database >= DATABASES => Formats::PATCHES,
        ([KEYS_WITH_KINDS, ..], [SET | SORTED_SET, ..]) => Formats::COLLECTIONS,
        ([KEYS_WITH_KINDS, ..], [STREAM, ..]) => Formats::QUEUES,
        (key, _) if is_entity(key) => Formats::ENTITIES,
        _ => return true,
    };
    view.members().all(|member| member.state == State::Left || member.record.formats().contains(format))
}

fn is_too_long(redis: &Redis, record: &Record) -> bool {
    if record.bytes() + HEADER_BYTES <= redis.calls().body_bytes_max {
        return false;
    }
    let is_collection = record.key.0.first() == Some(&KEYS_WITH_KINDS) && Kind::of(&record.value.0).is_some();
    let fits = |store: &Store| store.with(|replica| !replica.is_too_long_collection(record.bytes())) == Some(true);
    !(is_collection && redis.store().is_some_and(fits))
}

/// Stores records, and returns a verdict for each. Sends them again while the members change.
pub async fn batch(redis: &Redis, records: &[Record], replace: bool) -> Result<Vec<Verdict>, String> {
    let give_up = tokio::time::Instant::now() + PATIENCE;
    let mut verdicts = vec![None; records.len()];
    while let Err(failed) = send_missing(redis, records, replace, &mut verdicts).await {
        failed.pause(give_up).await?;
    }
    Ok(verdicts.into_iter().flatten().collect())
}

/// Sends the records that have no verdict yet. Succeeds if all have one afterwards.
async fn send_missing(
    redis: &Redis,
    records: &[Record],
    replace: bool,
    verdicts: &mut [Option<Verdict>],
) -> Result<(), Failed> {
    let node = redis.host();
    let view = node.view();
    let unix_ms = unix_ms(&node.calls().clock);
    // For each owner: one of its keys, and the numbers of its records.
    let mut by_owner: BTreeMap<NodeId, (&[u8], Vec<usize>)> = BTreeMap::new();
    for (at, verdict) in verdicts.iter_mut().enumerate().filter(|(_, verdict)| verdict.is_none()) {
        let record = &records[at];
        let key = KeyParts::of(&record.key.0).ok_or_else(|| Failed::ForGood("a key is not valid".into()))?;
        let owner = view.value_ring().owner(node.hash(key.routing_key())).map_err(|_| Failed::no_owner())?;
        if record.expires_ms.is_some_and(|at| at <= unix_ms) {
            *verdict = Some(Verdict::Expired);
        } else if is_too_long(redis, record) {
            *verdict = Some(Verdict::Skipped(Reason::ValueLength));
        } else if !is_understood(&view, record) {
            *verdict = Some(Verdict::Skipped(Reason::EarlierRelease));
        } else {
            by_owner.entry(owner).or_insert((key.routing_key(), Vec::new())).1.push(at);
        }
    }
    let calls = by_owner.values().map(|(key, numbers)| {
        let body = encode(&Batch { replace, unix_ms, records: numbers.iter().map(|at| &records[*at]).collect() });
        let timeout = if body.len() > node.calls().body_bytes_max { PARCEL_TIMEOUT } else { ANSWER_TIMEOUT };
        let body = redis.common.resources.parcels.wrap(node.calls(), body);
        node.calls().call_boxed(CallOptions::new(SERVICE, key.to_vec(), body, timeout).idempotent(true))
    });
    let mut failed = Failed::ring_changes();
    for ((owner, (_, numbers)), response) in by_owner.iter().zip(join_all(calls).await) {
        match answer_of::<Vec<Option<Verdict>>>(node, *owner, response.outcome) {
            Ok(answers) => {
                for (at, verdict) in numbers.iter().zip(answers) {
                    verdicts[*at] = verdict;
                }
            }
            Err(problem @ Failed::ForGood(_)) => return Err(problem),
            Err(problem) => failed = problem,
        }
    }
    if verdicts.contains(&None) { Err(failed) } else { Ok(()) }
}
