//! Imports a collection in pieces, if a node has no room to handle it as a whole.
//!
//! Until its last piece, the key is about to expire. So an interrupted import leaves nothing behind that looks complete.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_forwarder::wire::Refusal;
use swimring_forwarder::{Outcome, Why};
use swimring_membership::Instant;
use swimring_membership::codec::{self, Blob, Slice};
use swimring_ring::KeyHash;
use swimring_runtime::calls::CallOptions;
use swimring_runtime::service::{Entry, HandlerError, Request};
use swimring_values::encode;
use swimring_values::replica::stored::collection::{Collection, Edit, Kind, count_elements, encode_edits};
use swimring_values::replica::stored::counter::KEYS_WITH_KINDS;
use swimring_values::replica::{Basis, WriteOptions};
use swimring_values::store::{Copied, Replica, Store, content};

use super::{Verdict, expiry_of, is_served, is_understood, wait_for_claims};
use crate::clients::context::Redis;
use crate::rdb::record::strings;
use crate::rdb::{KeyParts, Reason, Record};
use crate::transfer::{ANSWER_TIMEOUT, Failed, PATIENCE, answer_of};
use crate::wire::unix_ms;

pub(crate) const SERVICE: &str = "swimring.import.pieces";

/// Most bytes of a piece with several elements.
const PIECE_BYTES: usize = 512 << 10;
/// An incomplete collection expires so long after its latest piece.
const INCOMPLETE_FOR: Duration = PATIENCE.saturating_mul(3);

/// Some consecutive elements of a collection.
#[derive(Serialize, Deserialize)]
pub struct Piece {
    /// Its value is a collection with only these elements.
    record: Record,
    /// How many elements precede them.
    position: usize,
    is_last: bool,
    /// The length of the whole record.
    whole_bytes: usize,
}

/// What an owner gets. It answers with a verdict, or `None` if it does not own the key.
#[derive(Serialize, Deserialize)]
struct Question<P> {
    replace: bool,
    /// The time of day at the sending node.
    unix_ms: i64,
    piece: P,
}

/// The pieces of a record, in their order. There are none unless it is a collection that needs several.
pub fn split(whole: &Record) -> impl Iterator<Item = Piece> {
    let is_divisible = whole.key.0.first() == Some(&KEYS_WITH_KINDS) && whole.bytes() > PIECE_BYTES;
    let kind = Kind::of(&whole.value.0).filter(|_| is_divisible);
    let mut rest = encoded_elements(&whole.value.0);
    let mut position = 0;
    std::iter::from_fn(move || {
        let kind = kind?;
        let (count, bytes) = measure_piece(kind, rest)?;
        let mut value = vec![kind as u8];
        codec::encode(&count, &mut value);
        value.extend_from_slice(rest.split_off(..bytes)?);
        let record = Record { key: whole.key.clone(), value: Blob(value), ..*whole };
        let piece = Piece { record, position, is_last: rest.is_empty(), whole_bytes: whole.bytes() };
        position += count;
        Some(piece)
    })
}

/// What follows the kind and the number of elements in a whole value.
fn encoded_elements(value: &[u8]) -> &[u8] {
    let decoded = codec::decode_long_prefix::<(u8, usize)>(value);
    decoded.map_or(&[], |(_, elements)| elements)
}

/// How many of the first elements make a piece, and their bytes. `None` if there is no element.
fn measure_piece(kind: Kind, elements: &[u8]) -> Option<(usize, usize)> {
    let mut count = 0;
    let mut rest = elements;
    while let Some(after) = skip_element(kind, rest) {
        if count > 0 && elements.len() - after.len() > PIECE_BYTES {
            break;
        }
        count += 1;
        rest = after;
    }
    (count > 0).then_some((count, elements.len() - rest.len()))
}

fn skip_element(kind: Kind, elements: &[u8]) -> Option<&[u8]> {
    let skip_string = |encoded| codec::decode_long_prefix::<Slice<'_>>(encoded).ok().map(|(_, rest)| rest);
    let rest = skip_string(elements)?;
    if kind.has_names() { skip_string(rest) } else { Some(rest) }
}

impl Piece {
    fn strings(&self) -> Vec<Slice<'_>> {
        strings(encoded_elements(&self.record.value.0)).map(Slice).collect()
    }

    /// The position after its last element.
    fn end(&self) -> usize {
        self.position + count_elements(&self.record.value.0)
    }

    /// Judges by its last element.
    fn is_part_of(&self, collection: &Collection, kind: Kind) -> bool {
        match self.strings()[..] {
            [.., name, value] if kind.has_names() => collection.get(name.0).is_some_and(|held| held.value() == value.0),
            [.., value] => collection.at(self.end() - 1).is_some_and(|held| held.value() == value.0),
            [] => false,
        }
    }

    /// They add its elements to those before.
    fn edits(&self, kind: Kind) -> Vec<u8> {
        let strings = self.strings();
        if kind.has_names() {
            encode_edits(strings.chunks_exact(2).map(|pair| Edit::Put(pair[0], pair[1])))
        } else {
            encode_edits((self.position..).zip(strings).map(|(position, value)| Edit::Insert(position, value)))
        }
    }
}

/// Stores a piece after those before it. Any verdict but [`Verdict::Stored`] is that of the whole collection.
pub async fn send(redis: &Redis, piece: &Piece, replace: bool) -> Result<Verdict, String> {
    let give_up = tokio::time::Instant::now() + PATIENCE;
    loop {
        match send_once(redis, piece, replace).await {
            Ok(verdict) => return Ok(verdict),
            Err(failed) => failed.pause(give_up).await?,
        }
    }
}

async fn send_once(redis: &Redis, piece: &Piece, replace: bool) -> Result<Verdict, Failed> {
    let node = redis.host();
    let view = node.view();
    let unix_ms = unix_ms(&node.calls().clock);
    let record = &piece.record;
    let key = KeyParts::of(&record.key.0).ok_or_else(|| Failed::ForGood("a key is not valid".into()))?;
    let owner = view.value_ring().owner(node.hash(key.routing_key())).map_err(|_| Failed::no_owner())?;
    if record.expires_ms.is_some_and(|at| at <= unix_ms) {
        return Ok(Verdict::Expired);
    }
    if !is_understood(&view, record) {
        return Ok(Verdict::Skipped(Reason::EarlierRelease));
    }
    let body = encode(&Question { replace, unix_ms, piece });
    let call = CallOptions::new(SERVICE, key.routing_key().to_vec(), body, ANSWER_TIMEOUT).idempotent(true);
    match node.calls().call_boxed(call).await.outcome {
        // An owner up to 0.1.6 takes only whole collections, and this node has no room for that.
        Outcome::NotExecuted(no) if matches!(no.why(), Why::Refused(Refusal::NoService)) => {
            Ok(Verdict::Skipped(Reason::Full))
        }
        outcome => answer_of::<Option<Verdict>>(node, owner, outcome)?.ok_or_else(Failed::ring_changes),
    }
}

pub(crate) fn service(store: Store) -> Entry {
    let answer = move |request: Request| {
        let store = store.clone();
        async move {
            let question: Question<Piece> = codec::decode_huge(&request.body).map_err(|_| "this is not a piece")?;
            let Record { key, value, .. } = &question.piece.record;
            let kind = Kind::of(&value.0).ok_or("this is not a collection")?;
            let key_hash = request.hash;
            wait_for_claims(&store, &[key_hash]).await.ok_or("the node has ended")?;
            let now = store.now().ok_or("the node has ended")?;
            let owner = Owner { question: &question, kind, key_hash, now, copies: store.copies() };
            let stored = store.change(|replica| {
                let verdict = is_served(replica, key_hash).then(|| owner.store(replica))?;
                Some((verdict, Copied::of(&store, replica, now, [(key_hash, &key.0)])))
            });
            let Some((verdict, copied)) = stored else { return Ok(encode(&None::<Verdict>)) };
            copied.wait().await?;
            Ok::<_, HandlerError>(encode(&Some(verdict.map_err(|Changed| describe_change(&key.0))?)))
        }
    };
    Entry::built_in(answer).uncounted()
}

/// The key does not have the elements of the earlier pieces.
struct Changed;

fn describe_change(stored_key: &[u8]) -> String {
    let (KeyParts::Redis(_, key) | KeyParts::Map(_, key)) = KeyParts::of(stored_key).unwrap_or(KeyParts::Redis(0, b""));
    format!(
        "a client has changed the key \"{}\" during its import, so it is incomplete. \
         Stop its clients, and import again with --replace",
        key.escape_ascii()
    )
}

struct Owner<'a> {
    question: &'a Question<Piece>,
    kind: Kind,
    key_hash: KeyHash,
    now: Instant,
    copies: u8,
}

impl Owner<'_> {
    fn store(&self, replica: &mut Replica) -> Result<Verdict, Changed> {
        replica.note_import();
        if self.question.piece.position == 0 { Ok(self.begin(replica)) } else { self.append(replica) }
    }

    fn begin(&self, replica: &mut Replica) -> Verdict {
        let Question { replace, piece, .. } = self.question;
        let Record { key, value, .. } = &piece.record;
        if replica.is_too_long_collection(piece.whole_bytes) {
            return Verdict::Skipped(Reason::ValueLength);
        }
        let held_bytes = replica.get(self.now, self.key_hash, &key.0).map(|held| held.whole_bytes());
        if held_bytes.is_some() && !replace && !self.has_incomplete_import(replica) {
            return Verdict::Kept;
        }
        // The first piece discards the present value, so the others have to fit as well.
        let growth = held_bytes.map(|bytes| piece.whole_bytes.saturating_sub(bytes));
        let may_fit = growth.is_none_or(|bytes| replica.has_room_for_bytes(self.key_hash, self.copies, bytes));
        let was_refused_for_its_length = replica.is_too_long(piece.whole_bytes);
        if !(may_fit && was_refused_for_its_length) {
            return Verdict::Skipped(Reason::Full);
        }
        let basis = if *replace { Basis::Nothing } else { Basis::EarlierValue };
        match replica.write(self.now, self.key_hash, content(&key.0, &value.0), self.options(piece.is_last), basis) {
            Ok(_) => Verdict::Stored,
            Err(_) => Verdict::Skipped(Reason::Full),
        }
    }

    /// Whether the key is about to expire, and begins with the first piece.
    fn has_incomplete_import(&self, replica: &mut Replica) -> bool {
        let piece = &self.question.piece;
        let expires = replica.get(self.now, self.key_hash, &piece.record.key.0).and_then(|held| held.expires());
        expires.is_some_and(|at| at <= self.now + INCOMPLETE_FOR)
            && self.open(replica).is_some_and(|collection| piece.is_part_of(&collection, self.kind))
    }

    /// The value of the key, if it is of the same kind as the piece.
    fn open(&self, replica: &mut Replica) -> Option<Collection> {
        let key = &self.question.piece.record.key.0;
        let kind = Kind::of(replica.get(self.now, self.key_hash, key)?.content().value())?;
        if kind == self.kind { replica.open(self.key_hash, key) } else { None }
    }

    fn append(&self, replica: &mut Replica) -> Result<Verdict, Changed> {
        let Self { key_hash, now, .. } = *self;
        let piece = &self.question.piece;
        let key = &piece.record.key.0;
        let collection = self.open(replica).ok_or(Changed)?;
        let has_lost_answer = collection.len() == piece.end() && piece.is_part_of(&collection, self.kind);
        if has_lost_answer {
            return Ok(Verdict::Stored);
        }
        let length = collection.len();
        // An edit would copy the leaves that it shares.
        drop(collection);
        if length != piece.position {
            // What the client has written must not expire with the incomplete collection.
            replica.edit(now, key_hash, key, &[], self.options(true)).map_err(|_| Changed)?;
            return Err(Changed);
        }
        if replica.edit(now, key_hash, key, &piece.edits(self.kind), self.options(piece.is_last)).is_err() {
            replica.remove(now, key_hash, key, self.options(true), Basis::EarlierValue);
            return Ok(Verdict::Skipped(Reason::Full));
        }
        Ok(Verdict::Stored)
    }

    fn options(&self, is_final: bool) -> WriteOptions {
        let own = expiry_of(&self.question.piece.record, self.question.unix_ms, self.now);
        let soon = self.now + INCOMPLETE_FOR;
        let expires = if is_final { own } else { Some(own.map_or(soon, |own| own.min(soon))) };
        WriteOptions { expires, copies: self.copies, awaits_copies: true }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record_of(collection: &Collection) -> Record {
        let key = Blob(vec![KEYS_WITH_KINDS, 0, b'k']);
        Record { key, value: Blob(collection.encode()), expires_ms: None, copies: None }
    }

    #[test]
    fn the_edits_of_its_pieces_rebuild_a_collection_of_each_kind() {
        for kind in [Kind::Hash, Kind::List, Kind::Set, Kind::SortedSet, Kind::Stream] {
            let mut whole = Collection::new(kind);
            for number in 0..3_000_u32 {
                // One element is longer than a piece.
                let text = number.to_be_bytes().repeat(if number == 1_000 { PIECE_BYTES / 2 } else { 100 });
                let score = f64::from(number % 7).to_be_bytes();
                whole.apply(&encode_edits([Edit::Put(Slice(&text), Slice(&score)), Edit::Insert(0, Slice(&text))]));
            }
            let pieces = Vec::from_iter(split(&record_of(&whole)));
            assert!(pieces.len() >= 4);
            assert_eq!(pieces.iter().position(|piece| piece.is_last), Some(pieces.len() - 1));
            let mut rebuilt = Collection::new(kind);
            for piece in pieces {
                assert_eq!(piece.position, rebuilt.len());
                assert!(!piece.is_part_of(&rebuilt, kind));
                rebuilt.apply(&piece.edits(kind));
                assert!(piece.is_part_of(&rebuilt, kind));
            }
            assert!(rebuilt.encode() == whole.encode(), "{kind:?}");
        }
    }

    /// Nodes of all later releases have to read these.
    #[test]
    fn the_bytes_of_a_question_stay_the_same() {
        let record = Record { key: Blob(b"k".into()), value: Blob(b"v".into()), expires_ms: None, copies: None };
        let piece = Piece { record, position: 3, is_last: true, whole_bytes: 4 };
        assert_eq!(*encode(&Question { replace: false, unix_ms: 5, piece }), *b"\0\x0a\x01k\x01v\0\0\x03\x01\x04");
    }
}
