//! Member records: what a node publishes about itself, in the bytes that it published.
//!
//! Nodes pass on and hash a record's original bytes, including fields that they do not know. Nodes of different
//! releases therefore agree on it. Only the subject mints records.
//!
//! # How a later release adds a field
//!
//! - [`Record::mint_with`] writes the field after [`Body`] and all fields added before it, with [`codec::encode`]. Fields
//!   are found by their position, so only the last one may be left out if it has its default.
//! - [`Record::parse`] reads the field from the bytes after [`Body`], with [`codec::decode_appended`]. That returns the
//!   default for a record of a release without the field. It must not refuse a value, since earlier releases accept the
//!   record: replace a value that breaks a limit by the default.
//! - Every release, the first one included, accepts a record with unknown fields. It keeps the bytes, hashes all of
//!   them and passes them on.
//!
//! [`Body`] itself never changes, and neither do the values of [`Phase`], because 0.1.0 refuses a record
//! with an unknown value. A new phase needs a field of its own.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::codec::{self, Malformed};
use crate::offers::OFFERS_BYTES_MAX;
use crate::{BaseLease, Commitments, Formats, Impairment, Incarnation, Name, NodeId, Offers, Peer, StopStage};

/// The most tags of a node.
pub const TAGS_MAX: usize = 16;
/// The longest tag key, in bytes.
pub const TAG_KEY_BYTES_MAX: usize = 32;
/// The longest tag value, in bytes.
pub const TAG_VALUE_BYTES_MAX: usize = 128;
/// The longest zone, in bytes.
pub const ZONE_BYTES_MAX: usize = 32;
/// The highest weight of a node.
pub const WEIGHT_MAX: u16 = 1_024;
/// The longest record, in bytes. Leaves room for fields of later releases when all current ones have their highest
/// length.
pub const RECORD_BYTES_MAX: usize = 4_096;

const _: () =
    assert!(TAGS_MAX * (TAG_KEY_BYTES_MAX + TAG_VALUE_BYTES_MAX + 4) + OFFERS_BYTES_MAX + 512 < RECORD_BYTES_MAX);

/// How far a node is in its life, which decides whether it owns keys. Set by the node itself.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Phase {
    /// Not able to serve: the node has just started, or has given up its keys because of a fault.
    Joining,
    /// Serving. Only a ready node owns keys.
    Ready,
    /// Shutting down: finishes its calls and accepts no new ones.
    Draining,
}

/// What a node publishes about itself.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Profile {
    /// The node's name.
    pub name: Name,
    /// The address for gossip.
    pub gossip: SocketAddr,
    /// The address for calls.
    pub calls: SocketAddr,
    /// The failure domain, if there is one; at most [`ZONE_BYTES_MAX`] printable bytes.
    pub zone: Option<String>,
    /// The node's share of the keys relative to other nodes, 0 to [`WEIGHT_MAX`]. A node with weight 0 owns none.
    pub weight: u16,
    /// Key-value pairs for the application, sorted by key; at most [`TAGS_MAX`].
    pub tags: Vec<(String, String)>,
}

/// A profile that exceeds a limit (the fault of the caller or the peer).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum InvalidProfile {
    /// There are more than [`TAGS_MAX`] tags.
    #[error("{0} tags, at most {TAGS_MAX} are allowed")]
    TooManyTags(usize),
    /// A tag's key is empty, too long or not printable.
    #[error("tag key {0:?} is not 1 to {TAG_KEY_BYTES_MAX} printable bytes")]
    TagKey(String),
    /// A tag's value is too long or not printable.
    #[error("the value of tag {0:?} is not at most {TAG_VALUE_BYTES_MAX} printable bytes")]
    TagValue(String),
    /// A tag's key appears twice, or the tags are not sorted.
    #[error("tag {0:?} appears twice or out of order")]
    TagOrder(String),
    /// The zone is empty, too long or not printable.
    #[error("zone {0:?} is not 1 to {ZONE_BYTES_MAX} printable bytes")]
    Zone(String),
    /// The weight is above [`WEIGHT_MAX`].
    #[error("weight {0} is above {WEIGHT_MAX}")]
    Weight(u16),
}

impl Profile {
    /// The profile of a node with the usual share of the keys, in no zone and without tags.
    pub fn new(name: Name, gossip: SocketAddr, calls: SocketAddr) -> Self {
        Self { name, gossip, calls, zone: None, weight: 1, tags: Vec::new() }
    }

    /// Checks all limits.
    pub fn validate(&self) -> Result<(), InvalidProfile> {
        if self.tags.len() > TAGS_MAX {
            return Err(InvalidProfile::TooManyTags(self.tags.len()));
        }
        for (index, (key, value)) in self.tags.iter().enumerate() {
            if key.is_empty() || key.len() > TAG_KEY_BYTES_MAX || !printable(key) {
                return Err(InvalidProfile::TagKey(key.clone()));
            }
            if value.len() > TAG_VALUE_BYTES_MAX || !printable(value) {
                return Err(InvalidProfile::TagValue(key.clone()));
            }
            if index > 0 && self.tags[index - 1].0 >= *key {
                return Err(InvalidProfile::TagOrder(key.clone()));
            }
        }
        if let Some(zone) = &self.zone
            && (zone.is_empty() || zone.len() > ZONE_BYTES_MAX || !printable(zone))
        {
            return Err(InvalidProfile::Zone(zone.clone()));
        }
        if self.weight > WEIGHT_MAX { Err(InvalidProfile::Weight(self.weight)) } else { Ok(()) }
    }
}

fn printable(text: &str) -> bool {
    text.chars().all(|c| !c.is_control())
}

/// A member record: a node's profile at one incarnation and phase, with the bytes that the node minted.
///
/// Cheap to clone.
#[derive(Clone, Debug)]
pub struct Record(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    id: NodeId,
    incarnation: Incarnation,
    phase: Phase,
    process_id: u64,
    profile: Profile,
    formats: Formats,
    offers: Offers,
    impairment: Option<Impairment>,
    commitments: Commitments,
    bytes: Vec<u8>,
    hash: u128,
}

/// The fields of 0.1.0 in wire order. Fields of later releases follow.
#[derive(Serialize, Deserialize)]
struct Body {
    name: String,
    incarnation: Incarnation,
    process_id: u64,
    phase: Phase,
    gossip: SocketAddr,
    calls: SocketAddr,
    zone: Option<String>,
    weight: u16,
    tags: Vec<(String, String)>,
    /// Reserved for a signature by the subject. Empty in this release.
    signature: Vec<u8>,
}

/// The fields of later releases, in wire order.
#[derive(Debug)]
pub(crate) struct Appended {
    pub(crate) formats: Formats,
    pub(crate) offers: Offers,
    pub(crate) impairment: Option<Impairment>,
    pub(crate) commitments: Commitments,
}

impl Default for Appended {
    fn default() -> Self {
        Self { formats: Formats::OWN, offers: Offers::default(), impairment: None, commitments: Commitments::default() }
    }
}

impl Appended {
    /// Leaves out the last fields if they have their defaults.
    fn encode(&self, bytes: &mut Vec<u8>) {
        let Self { formats, offers, impairment, commitments } = self;
        codec::encode(formats, bytes);
        if commitments.stop_stage != StopStage::Stays {
            codec::encode(&(offers, impairment, commitments, commitments.base_lease, commitments.stop_stage), bytes);
        } else if commitments.base_lease != BaseLease::default() {
            codec::encode(&(offers, impairment, commitments, commitments.base_lease), bytes);
        } else if *commitments != Commitments::default() {
            codec::encode(&(offers, impairment, commitments), bytes);
        } else if impairment.is_some() {
            codec::encode(&(offers, impairment), bytes);
        } else if *offers != Offers::default() {
            codec::encode(offers, bytes);
        }
    }
}

impl Record {
    /// Mints a record without offers.
    pub(crate) fn mint(
        cluster: &Name,
        profile: &Profile,
        incarnation: Incarnation,
        phase: Phase,
        process_id: u64,
    ) -> Self {
        Self::mint_with(cluster, profile, &Appended::default(), incarnation, phase, process_id)
    }

    /// Mints a record. Only the subject may do so.
    pub(crate) fn mint_with(
        cluster: &Name,
        profile: &Profile,
        appended: &Appended,
        incarnation: Incarnation,
        phase: Phase,
        process_id: u64,
    ) -> Self {
        let body = Body {
            name: profile.name.as_str().into(),
            incarnation,
            process_id,
            phase,
            gossip: profile.gossip,
            calls: profile.calls,
            zone: profile.zone.clone(),
            weight: profile.weight,
            tags: profile.tags.clone(),
            signature: Vec::new(),
        };
        let mut bytes = Vec::new();
        codec::encode(&body, &mut bytes);
        appended.encode(&mut bytes);
        assert!(bytes.len() <= RECORD_BYTES_MAX, "a valid profile fits a record");
        Self::parse(cluster, bytes).expect("a minted record is well-formed because its profile was validated")
    }

    /// Parses a record of a node in `cluster`. Keeps the bytes after the known fields.
    pub fn parse(cluster: &Name, bytes: Vec<u8>) -> Result<Self, Malformed> {
        if bytes.len() > RECORD_BYTES_MAX {
            return Err(Malformed::TooLong);
        }
        let (body, mut appended): (Body, &[u8]) = codec::decode_prefix(&bytes)?;
        let formats = codec::decode_appended(&mut appended);
        let offers: Offers = codec::decode_appended(&mut appended);
        let offers = if offers.is_valid() { offers } else { Offers::default() };
        let impairment: Option<Impairment> = codec::decode_appended(&mut appended);
        // The ring follows the phase alone, as in earlier releases.
        let impairment = impairment.filter(|impairment| !impairment.is_ejected || body.phase != Phase::Ready);
        let mut commitments: Commitments = codec::decode_appended(&mut appended);
        commitments.base_lease = codec::decode_appended(&mut appended);
        commitments.stop_stage = codec::decode_appended(&mut appended);
        let name = Name::new(&body.name).map_err(|_| Malformed::OutOfRange("name"))?;
        if body.incarnation.boot == 0 {
            return Err(Malformed::OutOfRange("boot"));
        }
        let profile = Profile {
            name,
            gossip: body.gossip,
            calls: body.calls,
            zone: body.zone,
            weight: body.weight,
            tags: body.tags,
        };
        profile.validate().map_err(|_| Malformed::OutOfRange("profile"))?;
        Ok(Self(Arc::new(Inner {
            id: NodeId::of(cluster, &profile.name),
            incarnation: body.incarnation,
            phase: body.phase,
            process_id: body.process_id,
            profile,
            formats,
            offers,
            impairment,
            commitments,
            hash: hash(&bytes),
            bytes,
        })))
    }

    /// The id of the subject.
    pub fn id(&self) -> NodeId {
        self.0.id
    }

    /// The incarnation at which the subject minted the record.
    pub fn incarnation(&self) -> Incarnation {
        self.0.incarnation
    }

    /// The subject's phase, which decides whether it owns keys.
    pub fn phase(&self) -> Phase {
        self.0.phase
    }

    /// The random number of the subject's process. Distinguishes two processes with the same boot.
    pub fn process_id(&self) -> u64 {
        self.0.process_id
    }

    /// The name of [`process_id`](Self::process_id) in 0.1.0.
    #[doc(hidden)]
    pub fn life(&self) -> u64 {
        self.process_id()
    }

    /// What the subject publishes about itself.
    pub fn profile(&self) -> &Profile {
        &self.0.profile
    }

    /// What the subject's release understands. Empty for 0.1.1 or earlier, which does not say so.
    pub fn formats(&self) -> Formats {
        self.0.formats
    }

    /// The subject's services and work.
    pub fn offers(&self) -> &Offers {
        &self.0.offers
    }

    /// Why the subject serves no calls, if it has found that out.
    pub fn impairment(&self) -> Option<Impairment> {
        self.0.impairment
    }

    /// Whether the subject has given up its keys, values and shards for an [impairment](Self::impairment).
    pub fn is_ejected(&self) -> bool {
        self.0.impairment.is_some_and(|impairment| impairment.is_ejected)
    }

    /// What other members have to respect about the subject.
    pub fn commitments(&self) -> Commitments {
        self.0.commitments
    }

    /// The subject's share of the services and the work that it offers, relative to other members.
    pub fn service_weight(&self) -> u16 {
        self.0.offers.services_only_weight.unwrap_or(self.0.profile.weight)
    }

    /// The subject as the peer of a gossip connection.
    pub fn peer(&self) -> Peer {
        Peer { id: self.0.id, address: self.0.profile.gossip }
    }

    /// The process that minted the record.
    pub fn instance(&self) -> crate::Instance {
        crate::Instance { node: self.0.id, life: self.0.process_id }
    }

    /// The bytes as minted by the subject.
    pub fn bytes(&self) -> &[u8] {
        &self.0.bytes
    }

    /// The first 64 bits of [`hash`](Self::hash). They order two records in the same way as the whole hash.
    pub(crate) fn hash_prefix(&self) -> u64 {
        (self.0.hash >> 64) as u64
    }

    /// A 128-bit blake3 hash of the bytes. The digest of a view is the sum of these.
    pub fn hash(&self) -> u128 {
        self.0.hash
    }
}

impl PartialEq for Record {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0.bytes == other.0.bytes
    }
}

impl Eq for Record {}

fn hash(bytes: &[u8]) -> u128 {
    let mut out = [0; 16];
    blake3::Hasher::new_derive_key("swimring 1 record").update(bytes).finalize_xof().fill(&mut out);
    u128::from_le_bytes(out)
}

/// A function with the result of [`Record::parse`], for example one with a cache.
pub type Reader = fn(&Name, Vec<u8>) -> Result<Record, Malformed>;

/// The number of slots in the cache.
const CACHED_RECORDS: usize = 2_048;

/// A cache of parsed records. A rumour arrives many times, and need not be parsed and hashed each time.
///
/// Each record has one slot in the cache, and replaces the previous record there.
#[derive(Clone, Debug, Default)]
pub(crate) struct RecordCache {
    records: Vec<Option<Record>>,
    /// Replaces [`Record::parse`] and the cache if set.
    pub(crate) reader: Option<Reader>,
}

/// The slot of a record in the cache. Hashes all bytes, eight at a time, because records of one node differ in only a
/// few.
fn slot(bytes: &[u8]) -> usize {
    let mix = |sum: u64, word: u64| (sum.rotate_left(23) ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let (words, rest) = bytes.as_chunks::<8>();
    let mixed = words.iter().fold(bytes.len() as u64, |sum, word| mix(sum, u64::from_le_bytes(*word)));
    let mixed = rest.iter().fold(mixed, |sum, byte| mix(sum, u64::from(*byte)));
    (mixed >> 32) as usize % CACHED_RECORDS
}

impl RecordCache {
    /// Parses a record that is not expected to arrive again. Bypasses the cache.
    pub(crate) fn parse_once(&self, cluster: &Name, bytes: Vec<u8>) -> Result<Record, Malformed> {
        self.reader.unwrap_or(Record::parse)(cluster, bytes)
    }

    /// Parses a record, or returns it from the cache.
    pub(crate) fn parse(&mut self, cluster: &Name, bytes: Vec<u8>) -> Result<Record, Malformed> {
        if let Some(read) = self.reader {
            return read(cluster, bytes);
        }
        if self.records.is_empty() {
            self.records.resize(CACHED_RECORDS, None);
        }
        let held = &mut self.records[slot(&bytes)];
        if let Some(known) = held.as_ref().filter(|known| known.0.bytes == bytes) {
            return Ok(known.clone());
        }
        let record = Record::parse(cluster, bytes)?;
        *held = Some(record.clone());
        Ok(record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{cluster, profile};

    #[test]
    fn a_record_with_unknown_fields_is_parsed_and_kept_whole() {
        let minted = Record::mint(&cluster(), &profile("a", 1), Incarnation::new(3, 4), Phase::Ready, 9);
        let mut bytes = minted.bytes().to_vec();
        bytes.extend_from_slice(b"a field of a later release");
        let read = Record::parse(&cluster(), bytes.clone()).unwrap();
        assert_eq!(read.profile(), minted.profile());
        assert_eq!(read.incarnation(), Incarnation::new(3, 4));
        assert_eq!(read.phase(), Phase::Ready);
        assert_eq!(read.process_id(), 9);
        assert_eq!(read.bytes(), bytes);
        assert_ne!(read.hash(), minted.hash(), "the hash covers fields that this release does not know");
    }

    #[test]
    fn a_later_release_reads_its_field_or_the_default_if_it_is_missing() {
        let minted = Record::mint(&cluster(), &profile("a", 1), Incarnation::new(3, 4), Phase::Ready, 9);
        let (_, added): (Body, &[u8]) = codec::decode_prefix(minted.bytes()).unwrap();
        let first = &minted.bytes()[..minted.bytes().len() - added.len()];
        let mut later = first.to_vec();
        codec::encode(&42_u32, &mut later);
        let field = |bytes| {
            let (_, mut appended): (Body, _) = codec::decode_prefix(bytes).unwrap();
            codec::decode_appended::<u32>(&mut appended)
        };
        assert_eq!(field(&later), 42);
        assert_eq!(field(first), 0);
    }

    #[test]
    fn profiles_that_exceed_a_limit_are_refused() {
        let mut long = profile("a", 1);
        long.tags = alloc::vec![("k".into(), "v".repeat(129))];
        assert_eq!(long.validate(), Err(InvalidProfile::TagValue("k".into())));
        let mut many = profile("a", 1);
        many.tags = (0..17).map(|i| (alloc::format!("{i:02}"), String::new())).collect();
        assert_eq!(many.validate(), Err(InvalidProfile::TooManyTags(17)));
        let mut heavy = profile("a", 1);
        heavy.weight = WEIGHT_MAX + 1;
        assert_eq!(heavy.validate(), Err(InvalidProfile::Weight(WEIGHT_MAX + 1)));
    }

    #[test]
    fn a_repeated_record_comes_from_the_cache_and_others_are_parsed() {
        let mut cache = RecordCache::default();
        let record = |count| {
            Record::mint(&cluster(), &profile("a", 1), Incarnation::new(1, count), Phase::Ready, 1).bytes().to_vec()
        };
        let first = cache.parse(&cluster(), record(0)).unwrap();
        assert!(Arc::ptr_eq(&first.0, &cache.parse(&cluster(), record(0)).unwrap().0));
        for count in 1..=10 * CACHED_RECORDS as u32 {
            assert_eq!(cache.parse(&cluster(), record(count)).unwrap().incarnation(), Incarnation::new(1, count));
        }
        assert_eq!(cache.records.len(), CACHED_RECORDS);
        assert!(
            !Arc::ptr_eq(&first.0, &cache.parse(&cluster(), record(0)).unwrap().0),
            "later records have replaced it"
        );
        assert!(cache.parse(&cluster(), alloc::vec![0xff; 20]).is_err());
    }
}
