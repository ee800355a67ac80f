//! Lists all values of a cluster in pages, ordered by their key hashes and then by their keys.
//!
//! That order does not depend on the members. All owners answer for a page under the same ring, so a key that moves is on exactly one.
//! A key hash is read at one moment: for one page, or from a snapshot (`snapshots.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use swimring_forwarder::wire::Scope;
use swimring_membership::codec::{self, Blob};
use swimring_membership::{Instant, NodeId, State};
use swimring_ring::KeyHash;
use swimring_runtime::calls::CallOptions;
use swimring_runtime::host::Host;
use swimring_runtime::service::{self, Request, ServiceError, handler};
use swimring_values::encode;
use swimring_values::node::Values;
use swimring_values::replica::stored::collection::Collection;
use swimring_values::replica::stored::counter::KEYS_WITH_KINDS;
use swimring_values::replica::stored::entity::{MARK, is_removed};
use swimring_values::replica::stored::entries::{Entries, Entry};
use swimring_values::replica::{Access, GROUPS_LOG2};
use swimring_values::store::{Replica, SavedValues, Store};

pub use self::pieces::{LargeValue, piece};
use self::pieces::{PIECE_BYTES, Waiting};
pub use self::snapshots::SNAPSHOT_LOST;
use self::snapshots::Snapshots;
use super::{ANSWER_TIMEOUT, Failed, PATIENCE, answer_with_appendix};
use crate::rdb::Record;
use crate::wire::parcels::{self, Parcels};
use crate::wire::unix_ms;

pub(crate) mod holders;
pub(crate) mod pieces;
mod snapshots;

pub(crate) const SERVICE: &str = "swimring.export";

/// About how many bytes a page has, and the range of one owner's share. Every store allows answers of 1 MiB.
const PAGE_BYTES: u64 = 4 << 20;
const PART_BYTES_MIN: u64 = 32 << 10;
const PART_BYTES_MAX: u64 = 512 << 10;
/// What a record takes in a page besides its key and its value.
const RECORD_BYTES: usize = 32;
/// How long a dead member may still come back with values, in seconds: as long as stores keep tombstones for it.
const EXPECTED_FOR_S: u64 = 3_600;

/// A key hash and a stored key. The default is before all values.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct Position(pub(super) u64, pub(super) Vec<u8>);

/// Some values of the cluster.
#[derive(Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Page {
    /// The values. There may be none although more follow.
    pub records: Vec<Record>,
    /// Where the next page begins, if there is one.
    pub next: Option<Position>,
}

/// A page, and the collection of which one of its records has only the kind.
pub type PageInPieces = (Page, Option<LargeValue>);

/// Since 0.1.7, a flag may follow that asks for [pieces]. The [`LargeValue`] then follows the answer.
#[derive(Serialize, Deserialize)]
pub(super) struct Question {
    /// The digest of the ring. An owner with another one answers `None`.
    pub(super) ring: u128,
    pub(super) from: Position,
    /// Only the first value at the key hash of `from` may exceed this. So one owner at most sends a long value for a page.
    pub(super) bytes_max: u64,
    /// The time of day at the asking node. Times of expiry are told by that, so a wrong clock of an owner does not matter.
    pub(super) unix_ms: i64,
}

impl Question {
    /// For a page to which so many members contribute.
    fn new(node: &Host, ring: u128, from: &Position, members: usize) -> Result<Self, Failed> {
        let share = PAGE_BYTES.checked_div(members as u64).ok_or_else(Failed::no_owner)?;
        let bytes_max = share.clamp(PART_BYTES_MIN, PART_BYTES_MAX);
        Ok(Self { ring, from: from.clone(), bytes_max, unix_ms: unix_ms(&node.calls().clock) })
    }
}

fn group_of(key_hash: u64) -> u16 {
    (key_hash >> (64 - GROUPS_LOG2)) as u16
}

/// What one owner has of a page.
#[derive(Serialize, Deserialize)]
pub(super) struct Part {
    /// Each with its key hash.
    pub(super) records: Vec<(u64, Record)>,
    pub(super) until: Until,
}

/// How far an owner has looked.
#[derive(Serialize, Deserialize)]
pub(super) enum Until {
    End,
    Before(Position),
    /// Only at the position that it was asked for. Releases up to 0.1.5 send this.
    AfterFirst,
}

pub(crate) fn service(store: Store, waiting: Waiting, parcels: Parcels) -> service::Entry {
    let snapshots = Arc::new(Snapshots::of(store.clone()));
    let answer = move |request: Request| {
        let store = store.clone();
        let waiting = waiting.clone();
        let parcels = parcels.clone();
        let snapshots = Arc::clone(&snapshots);
        async move {
            let (question, mut appended) =
                codec::decode_long_prefix(&request.body).map_err(|_| "this is not a question about values")?;
            let calls = store.calls().ok_or("the node has ended")?;
            let in_pieces = codec::decode_appended(&mut appended);
            let mut listing = Listing { in_pieces, ..Listing::new(&question, calls.clock.now()) };
            let part = list(&store, &snapshots, &mut listing).await.transpose()?.map(|()| listing.part);
            let answer = match listing.large.filter(|_| part.is_some()) {
                Some((key, collection)) => encode(&(part, Some(waiting.keep(&calls, key, collection)))),
                None => encode(&part),
            };
            Ok::<_, ServiceError>(parcels.wrap(&calls, answer))
        }
    };
    service::Entry::new(handler(answer)).everywhere()
}

/// Looks at each group by itself, so that no call waits long. `None`: this node has another ring.
async fn list(store: &Store, snapshots: &Snapshots, listing: &mut Listing<'_>) -> Option<Result<(), &'static str>> {
    let question = listing.question;
    let mut group = group_of(question.from.0);
    let me = store.calls()?.me.node;
    let named = snapshots::named_in(&question.from);
    if let Some(snapshot) = named.filter(|snapshot| snapshot.member == me) {
        return Some(snapshots.list(snapshot, listing));
    }
    while group < 1 << GROUPS_LOG2 && matches!(listing.part.until, Until::End) {
        store.claimed(group.into()).await;
        let now = store.now()?;
        let is_served = |replica: &Replica, key_hash| replica.access(key_hash) == Access::Served;
        if !store.with(|replica| replica.serves_group(question.ring, group))?? {
            continue;
        }
        // Releases up to 0.1.5 ask all owners for such a page, and no former one.
        if named.is_some() {
            let has_taken_over = store.with(|replica| is_served(replica, KeyHash(question.from.0)))?;
            return Some(if has_taken_over { Err(SNAPSHOT_LOST) } else { Ok(()) });
        }
        let added = store.with(|replica| {
            let serves = replica.serves_group(question.ring, group)?;
            Some(serves.then(|| listing.add_group(replica.entries(), now, group, |hash| is_served(replica, hash))))
        })??;
        match added {
            None => {}
            Some(Added::WholeKeyHashes) => group += 1,
            Some(Added::Nothing) => {
                let snapshot = snapshots.take(KeyHash(question.from.0))?;
                // Otherwise the values may have left before the snapshot was taken.
                if store.with(|replica| replica.serves_group(question.ring, group))?? {
                    return Some(snapshots.list(snapshot, listing));
                }
            }
        }
    }
    Some(Ok(()))
}

struct Listing<'a> {
    question: &'a Question,
    /// When the question arrived.
    asked: Instant,
    part: Part,
    bytes: u64,
    in_pieces: bool,
    /// The key and the collection of the record that has only its kind.
    large: Option<(Blob, Collection)>,
}

/// What a page has got of a group.
#[derive(Copy, Clone, PartialEq, Eq)]
enum Added {
    WholeKeyHashes,
    /// The key hash at which the page begins needs several pages.
    Nothing,
}

fn bytes_in_page(entry: &Entry) -> u64 {
    (entry.content().key().len() + entry.whole_bytes() + RECORD_BYTES) as u64
}

impl<'a> Listing<'a> {
    fn new(question: &'a Question, asked: Instant) -> Self {
        let part = Part { records: Vec::new(), until: Until::End };
        Self { question, asked, part, bytes: 0, in_pieces: false, large: None }
    }

    /// The values of a group that the earlier pages have not had.
    fn left_in<'b>(&self, all: &'b Entries, now: Instant, group: u16) -> impl Iterator<Item = &'b Entry> + use<'a, 'b> {
        let Position(key_hash, key) = &self.question.from;
        let is_left = move |entry: &&Entry| (entry.key_hash().0, entry.content().key()) >= (*key_hash, &**key);
        all.group(group.into()).iter().filter(move |entry| entry.is_live(now)).filter(is_left)
    }

    /// Adds each key hash as a whole, because the store's lock is held meanwhile.
    fn add_group(&mut self, all: &Entries, now: Instant, group: u16, is_wanted: impl Fn(KeyHash) -> bool) -> Added {
        let mut by_key_hash: BTreeMap<u64, Vec<&Entry>> = BTreeMap::new();
        for entry in self.left_in(all, now, group).filter(|entry| is_wanted(entry.key_hash())) {
            by_key_hash.entry(entry.key_hash().0).or_default().push(entry);
        }
        for (key_hash, mut entries) in by_key_hash {
            let bytes: u64 = entries.iter().copied().map(bytes_in_page).sum();
            let fits = self.bytes + bytes <= self.question.bytes_max;
            if !fits && key_hash != self.question.from.0 {
                self.part.until = Until::Before(Position(key_hash, Vec::new()));
                break;
            }
            if !fits && entries.len() > 1 {
                return Added::Nothing;
            }
            entries.sort_unstable_by_key(|entry| entry.content().key());
            for entry in entries {
                self.add(all, now, entry);
            }
            if !fits {
                self.end_after_first_key_hash();
                break;
            }
        }
        Added::WholeKeyHashes
    }

    /// Adds sorted entries of the first key hash while they fit. If some are left, the next position ends with `suffix`.
    fn add_some<'b>(&mut self, all: &Entries, now: Instant, entries: impl Iterator<Item = &'b Entry>, suffix: &[u8]) {
        let mut last_key: Option<&[u8]> = None;
        for entry in entries {
            if let Some(last_key) = last_key.filter(|_| self.bytes + bytes_in_page(entry) > self.question.bytes_max) {
                self.part.until = Until::Before(Position(self.question.from.0, [last_key, &[0], suffix].concat()));
                return;
            }
            self.add(all, now, entry);
            last_key = Some(entry.content().key());
        }
        self.end_after_first_key_hash();
    }

    fn add(&mut self, all: &Entries, now: Instant, entry: &Entry) {
        let unix_ms_of = |at: Instant| self.question.unix_ms + at.since(self.asked).as_millis() as i64;
        let is_large = |collection: &&Collection| self.in_pieces && collection.whole_bytes() > PIECE_BYTES;
        let record = match entry.collection().filter(is_large) {
            Some(collection) => {
                debug_assert!(self.large.is_none(), "a value above the length of a part is its only one");
                self.large = Some((Blob(entry.content().key().into()), collection.clone()));
                Some(record_with(entry, entry.content().value().into(), unix_ms_of))
            }
            None => record_of(all, now, entry, unix_ms_of),
        };
        self.part.records.extend(record.map(|record| (entry.key_hash().0, record)));
        self.bytes += bytes_in_page(entry);
    }

    fn end_after_first_key_hash(&mut self) {
        let next = self.question.from.0.checked_add(1);
        self.part.until = next.map_or(Until::End, |key_hash| Until::Before(Position(key_hash, Vec::new())));
    }
}

/// The saved values that have not expired at this time of day.
pub fn saved_records(saved: &SavedValues, unix_ms: u64) -> impl Iterator<Item = Record> {
    let now = Instant::from_millis(unix_ms);
    let all = saved.entries();
    let live = (0..1 << GROUPS_LOG2).flat_map(|group| all.group(group)).filter(move |entry| entry.is_live(now));
    live.filter_map(move |entry| record_of(all, now, entry, |at| at.as_millis() as i64))
}

fn record_of(all: &Entries, now: Instant, entry: &Entry, unix_ms_of: impl Fn(Instant) -> i64) -> Option<Record> {
    Some(record_with(entry, value_to_export(all, now, entry)?, unix_ms_of))
}

fn record_with(entry: &Entry, value: Vec<u8>, unix_ms_of: impl Fn(Instant) -> i64) -> Record {
    let key = entry.content().key();
    Record {
        key: Blob(key.into()),
        value: Blob(value),
        expires_ms: entry.expires().map(unix_ms_of),
        copies: (key.first() != Some(&KEYS_WITH_KINDS)).then(|| entry.copies()),
    }
}

/// The whole value of an entry, if readers of its key see it.
fn value_to_export(all: &Entries, now: Instant, entry: &Entry) -> Option<Vec<u8>> {
    let key = entry.content().key();
    let value = entry.whole().into_owned();
    let Some(other) = other_encoding(key) else { return Some(value) };
    let rank = |entry: &Entry| (entry.version(), is_entity(entry.content().key()));
    let is_hidden = all.get(now, entry.key_hash(), &other).is_some_and(|other| rank(other) > rank(entry));
    (!is_hidden && !is_removed(key, &value)).then_some(value)
}

/// A key of a map has two stored keys, one for each encoding of its value. Returns the other one.
pub(super) fn other_encoding(key: &[u8]) -> Option<Vec<u8>> {
    let (first, rest) = key.split_first().filter(|(first, _)| **first != KEYS_WITH_KINDS)?;
    Some([&[first ^ MARK], rest].concat())
}

pub(super) fn is_entity(key: &[u8]) -> bool {
    key.first().is_some_and(|first| *first >= MARK)
}

/// The page that begins at `from`. Asks all owners, and again while the members change.
///
/// `expected` is the number of members that the cluster should have.
pub async fn page(values: &Values, from: &Position, expected: usize, allow_dead: bool) -> Result<Page, String> {
    Ok(collect_page(values, from, expected, allow_dead, false).await?.0)
}

/// Like [`page`], but leaves a large collection at its owner once all members are upgraded. Fetch it by [`piece`].
pub async fn page_in_pieces(
    values: &Values,
    from: &Position,
    expected: usize,
    allow_dead: bool,
) -> Result<PageInPieces, String> {
    let in_pieces = values.store().and_then(|store| store.with(Replica::all_share_room)).unwrap_or(false);
    collect_page(values, from, expected, allow_dead, in_pieces).await
}

async fn collect_page(
    values: &Values,
    from: &Position,
    expected: usize,
    allow_dead: bool,
    in_pieces: bool,
) -> Result<PageInPieces, String> {
    let node = values.host();
    let give_up = tokio::time::Instant::now() + PATIENCE;
    loop {
        let attempt = match (snapshots::named_in(from), holders::stalled_lists(&node.view())) {
            (Some(snapshot), _) => ask_for_snapshot(node, from, in_pieces, snapshot.member).await,
            (None, Some(lists)) => holders::ask(node, &lists, from).await.map(|page| (page, None)),
            (None, None) => ask_owners(node, from, in_pieces).await,
        };
        // Checked afterwards: a member may have died while it was asked.
        let awaited = values.store().map(|store| store.awaited_members(None)).unwrap_or_default().join(", ");
        if !awaited.is_empty() && values.store().is_some_and(|store| store.follows_epochs()) {
            return Err(format!(
                "under the majority rule, no export is possible while keys wait for these members: {awaited}; bring them back, \
                 or run `swimring data give-up` if they are lost permanently"
            ));
        }
        let dead = if allow_dead { String::new() } else { missed_members(node, expected).await.join(", ") };
        if !dead.is_empty() {
            return Err(format!(
                "these members are dead or cut off, and may have values that no other member has: {dead}; start them \
                 again, or use --allow-dead to export what the others have"
            ));
        }

        if !allow_dead && !awaited.is_empty() {
            return Err(format!(
                "values may be missing that only these members have: {awaited}; bring them back, or run `swimring data give-up` \
                 if they are lost permanently, or use --allow-dead to export what the others have"
            ));
        }
        match attempt {
            Ok(page) => return Ok(page),
            Err(failed) => failed.pause(give_up).await?,
        }
    }
}

/// The dead members because of which `swimring check` fails.
async fn missed_members(node: &Host, expected: usize) -> Vec<String> {
    let mut dead = Vec::from_iter(dead_members(node));
    if !dead.is_empty() {
        let survey = node.survey(expected).await;
        dead.retain(|name| survey.misses(name));
    }
    dead
}

/// The members that are considered dead, and may still come back.
fn dead_members(node: &Host) -> BTreeSet<String> {
    let view = node.view();
    let lost = node.deaths().into_iter().filter(|death| death.ago_s <= EXPECTED_FOR_S);
    let down = view.members().filter(|member| member.state == State::Down);
    down.map(|member| member.record.profile().name.to_string()).chain(lost.map(|lost| lost.name)).collect()
}

async fn ask_for_snapshot(
    node: &Host,
    from: &Position,
    in_pieces: bool,
    member: NodeId,
) -> Result<PageInPieces, Failed> {
    let view = node.view();
    if !view.member(member).is_some_and(|member| member.state.is_present()) {
        return Err(Failed::ForGood(SNAPSHOT_LOST.into()));
    }
    ask(node, view.value_ring().digest(), from, in_pieces, &[member]).await
}

async fn ask_owners(node: &Host, from: &Position, in_pieces: bool) -> Result<PageInPieces, Failed> {
    let view = node.view();
    let owners = view.value_ring().members().iter().filter(|member| member.weight > 0);
    let owners: Vec<_> = owners.map(|member| member.id).collect();
    ask(node, view.value_ring().digest(), from, in_pieces, &owners).await
}

async fn ask(
    node: &Host,
    ring: u128,
    from: &Position,
    in_pieces: bool,
    owners: &[NodeId],
) -> Result<PageInPieces, Failed> {
    let question = Question::new(node, ring, from, owners.len())?;
    let question = if in_pieces { encode(&(question, true)) } else { encode(&question) };
    let options = CallOptions::new(SERVICE, "export", question, ANSWER_TIMEOUT).idempotent(true);
    let calls = owners.iter().map(|owner| parcels::ask(node.calls(), options.clone().at(*owner, Scope::Members)));
    let mut parts = Vec::new();
    let mut large = None;
    for (owner, outcome) in owners.iter().zip(join_all(calls).await) {
        let (part, its_large): (Option<Part>, Option<LargeValue>) = answer_with_appendix(node, *owner, outcome)?;
        parts.push(part.ok_or_else(Failed::ring_changes)?);
        large = large.or(its_large);
    }
    Ok((join(from, parts), large))
}

/// The page up to the position to which all owners have looked. The rest is asked for again.
fn join(from: &Position, parts: Vec<Part>) -> Page {
    let ends = parts.iter().filter_map(|part| match &part.until {
        Until::End => None,
        Until::Before(position) => Some(position.clone()),
        Until::AfterFirst => Some(Position(from.0, [&*from.1, &[0]].concat())),
    });
    let next = ends.min();
    let is_before = |key_hash, key: &[u8]| next.as_ref().is_none_or(|next| (key_hash, key) < (next.0, &*next.1));
    let records = parts.into_iter().flat_map(|part| part.records);
    let records =
        records.filter_map(|(key_hash, record)| is_before(key_hash, &record.key.0).then_some(record)).collect();
    Page { records, next }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of all later releases have to read these.
    #[test]
    fn the_bytes_of_positions_stay_the_same() {
        let position = || Position(7, b"key\0".into());
        let question = Question { ring: 1, from: position(), bytes_max: 2, unix_ms: 3 };
        assert_eq!(*encode(&question), *b"\x01\x07\x04key\0\x02\x06");
        let part = |until| encode(&Part { records: Vec::new(), until });
        assert_eq!(*part(Until::End), *b"\0\0");
        assert_eq!(*part(Until::Before(position())), *b"\0\x01\x07\x04key\0");
        assert_eq!(*part(Until::AfterFirst), *b"\0\x02");
        assert_eq!(*encode(&Page { records: Vec::new(), next: Some(position()) }), *b"\0\x01\x07\x04key\0");
    }
}
