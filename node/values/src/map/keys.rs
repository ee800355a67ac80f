//! Lists, counts and rewrites the keys of a map, through all owners.
//!
//! A page is a range of groups of the ring. All owners answer for it under the same ring, so a key that moves is on exactly one page.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use swimring_forwarder::Why;
use swimring_forwarder::wire::{Refusal, Scope};
use swimring_membership::Instant;
use swimring_membership::codec::{self, Blob, Slice};
use swimring_runtime::calls::CallOptions;
use swimring_runtime::calls::retries::is_transient;
use swimring_runtime::service::{Entry, Request, ServiceError, handler};
use swimring_runtime::typed::CallError;

use super::sending::RawMap;
use super::stored::{StoredKeys, version_of};
use super::wire::{Action, Reply};
use super::{Encoding, KeyFor, Map, MapError, decode, each, refusal, reply};
use crate::encode;
use crate::replica::stored::entity::MARK;
use crate::replica::{Access, GROUPS_LOG2};
use crate::store::{Replica, Store};

pub(crate) const SERVICE: &str = "swimring.map.keys";
const GROUPS: u16 = 1 << GROUPS_LOG2;
/// About how many keys a page has.
const PAGE_KEYS: u64 = 1_000;

/// Where a page of keys begins. The default is the first page. It is valid at every node of the cluster, for any time.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct KeyCursor(u16);

/// Some keys of a map. See [`Map::keys`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct KeyPage<K> {
    /// The keys, in no particular order.
    pub keys: Vec<K>,
    /// Where the next page begins, if there is one.
    pub next: Option<KeyCursor>,
}

/// A type of keys that [`Map::keys`] can return.
pub trait ListedKey: ToOwned {
    /// The key with these bytes. `None` if they are no such key.
    fn from_bytes(bytes: Vec<u8>) -> Option<Self::Owned>;
}

impl ListedKey for str {
    fn from_bytes(bytes: Vec<u8>) -> Option<Self::Owned> {
        String::from_utf8(bytes).ok()
    }
}

impl ListedKey for String {
    fn from_bytes(bytes: Vec<u8>) -> Option<Self::Owned> {
        Self::from_utf8(bytes).ok()
    }
}

impl ListedKey for [u8] {
    fn from_bytes(bytes: Vec<u8>) -> Option<Self::Owned> {
        Some(bytes)
    }
}

impl ListedKey for Vec<u8> {
    fn from_bytes(bytes: Vec<u8>) -> Option<Self::Owned> {
        Some(bytes)
    }
}

impl<const N: usize> ListedKey for [u8; N] {
    fn from_bytes(bytes: Vec<u8>) -> Option<Self> {
        bytes.try_into().ok()
    }
}

#[derive(Serialize, Deserialize)]
struct Question<'a> {
    map: &'a str,
    /// The digest of the ring. An owner with another one answers `None`.
    ring: u128,
    from: u16,
    /// The answer ends with the group in which so many keys are reached. `None`: only count them.
    limit: Option<u64>,
}

#[derive(Serialize, Deserialize)]
struct Listing {
    count: u64,
    /// Each with its group.
    keys: Vec<(u16, Blob)>,
    /// The first group that is not included.
    until: u16,
}

pub(crate) fn service(store: Store) -> Entry {
    let answer = move |request: Request| {
        let store = store.clone();
        async move {
            let question = codec::decode_long(&request.body).map_err(|_| "this is not a question about keys")?;
            Ok::<_, ServiceError>(encode(&list(&store, &question).await))
        }
    };
    Entry::new(handler(answer)).everywhere()
}

/// Looks at each group by itself, so that no call waits long.
async fn list(store: &Store, question: &Question<'_>) -> Option<Listing> {
    let mut listing = Listing { count: 0, keys: Vec::new(), until: question.from };
    while listing.until < GROUPS && question.limit.is_none_or(|limit| listing.count < limit) {
        let group = listing.until;
        let now = store.now()?;
        store.claimed(group.into()).await;
        store.with(|replica| {
            if replica.serves_group(question.ring, group)? {
                let keys = keys_in(replica, now, question.map, group);
                listing.count += keys.len() as u64;
                listing.until = group + 1;
                if question.limit.is_some() {
                    listing.keys.extend(keys.into_iter().map(|key| (group, Blob(key.into()))));
                }
            }
            Some(())
        })??;
    }
    Some(listing)
}

fn keys_in<'a>(replica: &'a Replica, now: Instant, map: &str, group: u16) -> BTreeSet<&'a [u8]> {
    let served =
        replica.entries().group(group.into()).iter().filter(|entry| replica.access(entry.key_hash()) == Access::Served);
    let keys = served.filter_map(|entry| {
        let (length, rest) = entry.content().key().split_first()?;
        if usize::from(length & !MARK) != map.len() {
            return None;
        }
        let key = rest.strip_prefix(map.as_bytes())?;
        (version_of(StoredKeys::new(entry.key_hash(), map, key).get(replica, now)) > 0).then_some(key)
    });
    keys.collect()
}

impl RawMap {
    /// Asks all owners, and again while the members change.
    async fn list(&self, from: u16, limit: Option<u64>) -> Result<Vec<Listing>, MapError> {
        let calls = self.values.calls();
        let deadline = self.deadline();
        let mut retries = Self::retries(deadline);
        self.require_entities().await?;
        loop {
            if self.values.store().is_some_and(Store::refuses_to_list) {
                return Err(MapError::MayBeMissing);
            }
            let view = calls.view();
            let owners: Vec<_> =
                view.value_ring().members().iter().filter(|member| member.weight > 0).map(|member| member.id).collect();
            let limit = limit.map(|limit| limit.div_ceil(owners.len().max(1) as u64));
            let question = encode(&Question { map: &self.name, ring: view.value_ring().digest(), from, limit });
            let options =
                CallOptions::new(SERVICE, "keys", question, deadline.since(calls.clock.now())).idempotent(true);
            let responses =
                join_all(owners.iter().map(|owner| calls.call_boxed(options.clone().at(*owner, Scope::Members)))).await;
            let mut error = self.explained(if owners.is_empty() { Why::NoOwner } else { Refusal::NotOwner.into() });
            let mut listings = Vec::new();
            for response in responses {
                match (is_transient(&response), response.into_result()) {
                    (true, Err(failed)) => error = failed.into(),
                    (_, body) => listings
                        .extend(codec::decode_long::<Option<Listing>>(&body?).map_err(|_| CallError::Undecodable)?),
                }
            }
            if listings.len() == owners.len().max(1) {
                return Ok(listings);
            }
            if !retries.pause(calls).await {
                return Err(error);
            }
        }
    }

    pub(super) async fn page(&self, from: KeyCursor) -> Result<KeyPage<Vec<u8>>, MapError> {
        let listings = self.list(from.0, Some(PAGE_KEYS)).await?;
        let until = listings.iter().map(|listing| listing.until).min().unwrap_or(GROUPS);
        let keys = listings.into_iter().flat_map(|listing| listing.keys).filter(|(group, _)| *group < until);
        Ok(KeyPage { keys: keys.map(|(_, key)| key.0).collect(), next: (until < GROUPS).then_some(KeyCursor(until)) })
    }
}

impl<K: KeyFor<Handle> + ?Sized, V: Serialize + DeserializeOwned, Handle> Map<K, V, Handle> {
    /// How many keys have a value. Every owner looks through all its entries for this.
    ///
    /// # Errors
    /// If not all owners have answered in time.
    pub async fn count(&self) -> Result<u64, MapError> {
        Ok(self.raw.list(0, None).await?.iter().map(|listing| listing.count).sum())
    }

    /// A page of about 1,000 keys; more if the map has millions. A key that has a value all the time is on exactly one page, even while
    /// nodes join and leave.
    ///
    /// # Errors
    /// If not all owners have answered in time, or a key has another type.
    pub async fn keys(&self, from: KeyCursor) -> Result<KeyPage<K::Owned>, MapError>
    where
        K: ListedKey,
    {
        let KeyPage { keys, next } = self.raw.page(from).await?;
        Ok(KeyPage {
            keys: keys.into_iter().map(K::from_bytes).collect::<Option<_>>().ok_or(CallError::Undecodable)?,
            next,
        })
    }

    /// The keys of all [pages](Self::keys), in no particular order.
    ///
    /// # Errors
    /// See [`keys`](Self::keys).
    pub async fn all_keys(&self) -> Result<Vec<K::Owned>, MapError>
    where
        K: ListedKey,
    {
        let mut keys = Vec::new();
        let mut next = Some(KeyCursor::default());
        while let Some(from) = next {
            let page = self.keys(from).await?;
            keys.extend(page.keys);
            next = page.next;
        }
        Ok(keys)
    }

    /// Stores all values as this build and this handle would write them, and keeps their expiry. Returns how many have changed. It is
    /// safe under load. Use it to give field names to the values of 0.1.1, or before you drop the `alias` of a field.
    ///
    /// # Errors
    /// The first error of any key, after all others were tried. [`MapError::OtherVersion`] if other callers changed one all the time.
    pub async fn rewrite(&self) -> Result<u64, MapError> {
        let mut next = Some(KeyCursor::default());
        let mut rewritten = Ok(0);
        while let Some(from) = next {
            let page = self.raw.page(from).await?;
            next = page.next;
            for has_changed in each(page.keys, |key| self.rewrite_key(key)).await {
                rewritten = rewritten.and_then(|count| has_changed.map(|has_changed| count + u64::from(has_changed)));
            }
        }
        rewritten
    }

    async fn rewrite_key(&self, key: Vec<u8>) -> Result<bool, MapError> {
        let wanted = self.raw.encoding;
        let deadline = self.raw.deadline();
        loop {
            let body = self.raw.send(&key, Action::Get).await?;
            let (encoding, version, held) = match reply(&body)? {
                Reply::Found(version, value) => (Encoding::Positional, version, value),
                Reply::FoundNamed(version, value) => (Encoding::Named, version, value),
                _ => return Ok(false),
            };
            let new = wanted.encode_value(&decode::<V>(encoding, held)?)?;
            if encoding == wanted && held.0 == new {
                return Ok(false);
            }
            match reply(&self.raw.send(&key, Action::Rewrite(wanted, Slice(&new), version)).await?)? {
                Reply::Stored(_) => return Ok(true),
                Reply::OtherVersion if self.raw.values.calls().clock.now() < deadline => {}
                other => return Err(refusal(other)),
            }
        }
    }
}
