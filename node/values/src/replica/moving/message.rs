//! What the stores of two nodes say to each other. Each request travels as the body of a call, and its response as the answer.
//!
//! Each `time` is the HLC time of the sender. An empty response comes from a process that keeps nothing. A later release may append fields to the end of a message.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};
use swimring_membership::Instant;
use swimring_membership::codec::{self, Malformed};

use super::barrier::Question;
use super::conflicts::Replaced;
use super::vacancy::Vacancy;
use crate::replica::outages::gaps::OutageReport;
use crate::replica::outages::missing::Told;
use crate::replica::outages::silent_seeds::Seeds;
use crate::replica::stored::encoding::{Item, encode, encode_long};
use crate::replica::stored::entries::{Base, Entry, Lacked};
use crate::replica::stored::past::History;
use crate::replica::transfer::Manifest;

/// Where a claimant continues to read a group: after the entry with this key hash and version.
pub type Cursor = (u64, u64);

/// A question of one store to another. New variants come at the end. A store answers one that it does not know with an
/// empty body.
#[derive(PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum Request<'a> {
    /// By the ring with this digest, the sender owns arcs in these groups. What does the receiver have of them?
    Claim { ring: u128, time: u64, groups: Vec<(u16, Option<Cursor>)> },
    /// The receiver shall keep these entries.
    Copy {
        time: u64,
        #[serde(borrow)]
        items: Vec<Item<'a>>,
    },
    /// The sender has these entries (key hash and version), which the receiver owns. Does it have them as well, and are
    /// they still needed here?
    Offer { time: u64, entries: Vec<(u64, u64)> },
    /// Like `Copy`, but the items at the positions in `bases` hold the edits of a collection. Only for processes whose
    /// records say that they know it.
    Edits { time: u64, items: Vec<Item<'a>>, bases: Vec<(u32, Base)> },
    /// Has the receiver finished?
    Barrier(Question),
    /// With `Formats::TRANSFERS`: the receiver shall keep the entries of these manifests. Which does it lack?
    Compare { time: u64, manifests: Vec<Manifest> },
}

/// The answer to a request.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Response<'a> {
    /// The receiver of the claim has another ring, so the claimant has to ask again.
    OtherRing,
    /// What the receiver of a claim has.
    Have {
        /// The sender's HLC time.
        time: u64,
        /// The groups that it has looked at.
        groups: Vec<HeldGroup>,
        /// The entries of these groups.
        #[serde(borrow)]
        items: Vec<Item<'a>>,
    },
    /// The entries are kept, except some.
    Copied {
        /// The sender's HLC time.
        time: u64,
        /// The positions of the entries that were refused.
        refused: Vec<u32>,
        /// The positions of the entries of which the receiver has later versions.
        outdated: Vec<u32>,
    },
    /// What becomes of each entry that was offered.
    Offered {
        /// The sender's HLC time.
        time: u64,
        /// One verdict for each entry.
        verdicts: Vec<Verdict>,
    },
}

/// What a process had of a group that another one claims.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct HeldGroup {
    /// The number of the group.
    pub group: u16,
    /// Where to continue if there is more.
    pub more: Option<Cursor>,
    /// The cells that the process served until now: it knows all of them, and no other process has to be asked.
    pub served: Vec<u16>,
}

impl HeldGroup {
    /// The process has nothing of this group.
    pub fn empty(group: u16) -> Self {
        Self { group, more: None, served: Vec::new() }
    }
}

/// What an owner says of an entry that it is offered.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Verdict {
    /// It cannot say yet.
    Later,
    /// It has the entry, and wants the other node to keep its copy.
    Keep,
    /// It has the entry, and enough other nodes do.
    Drop,
    /// It does not have this version.
    Want,
}

/// An item with edits has at most about so many bytes more than one with a value.
pub(super) const BASE_BYTES: usize = 20;
/// At most about how many bytes a [`HeldGroup`] has without its cells.
pub const HELD_GROUP_BYTES: usize = 32;

/// The entries of a message that is being made.
#[derive(Default)]
pub(super) struct Items<'a> {
    entries: Vec<(&'a Entry, Cow<'a, [u8]>)>,
    bases: Vec<(u32, Base)>,
}

impl<'a> Items<'a> {
    /// Adds an entry, or only the edits that the receiver lacks.
    pub(super) fn push(&mut self, entry: &'a Entry, lacked: Option<&'a Lacked>) {
        if let Some(lacked) = lacked {
            self.bases.push((self.entries.len() as u32, lacked.base));
        }
        self.entries.push((entry, lacked.map_or_else(|| entry.whole(), |lacked| lacked.edits[..].into())));
    }

    pub(super) fn entries_from(&self, first: usize) -> impl Iterator<Item = &'a Entry> {
        self.entries[first..].iter().map(|(entry, _)| *entry)
    }

    pub(super) fn last(&self) -> Option<&'a Entry> {
        self.entries.last().map(|(entry, _)| *entry)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn list(&self, now: Instant) -> Vec<Item<'_>> {
        self.entries
            .iter()
            .map(|(entry, value)| Item::of(entry, value, |at| at.since(now).as_millis() as u64))
            .collect()
    }

    /// The request to keep them, which has about so many bytes. `None` if there are none.
    pub(super) fn request(
        mut self,
        now: Instant,
        time: u64,
        bytes: usize,
        mut options: RequestOptions,
    ) -> Option<Vec<u8>> {
        let bases = std::mem::take(&mut self.bases);
        if self.is_empty() {
            return None;
        }
        let items = self.list(now);
        let request =
            if bases.is_empty() { Request::Copy { time, items } } else { Request::Edits { time, items, bases } };
        let mut body = encode_long(&request, 0, bytes);
        // The longest entries leave room only for the ring.
        options.apart_since.take_if(|_| bytes >= super::MESSAGE_BYTES_MAX_MIN / 2);
        if options != RequestOptions::default() {
            codec::encode(&options, &mut body);
        }
        Some(body)
    }
}

/// What may follow a claim since 0.1.3, and offers and copies since 0.1.4.
#[derive(Copy, Clone, PartialEq, Debug, Default)]
pub(crate) struct RequestOptions {
    /// Whether the claimant takes cells from a store with another ring. See [`Appended::has_other_ring`].
    pub(crate) takes_other_ring: bool,
    /// Since 0.1.4: the HLC time since which the two stores were on two sides of a partition. The receiver may not know.
    pub(crate) apart_since: Option<u64>,
    /// Since 0.1.5: the digest of the ring by which a former owner sends its open writes to the new holders.
    pub(crate) ring: Option<u128>,
    /// Since 0.1.7: whether a full holder may refuse these copies. It has to take all others of their owner.
    pub(crate) may_refuse: bool,
}

/// Leaves out the absent fields at the end.
impl Serialize for RequestOptions {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { takes_other_ring, apart_since, ring, may_refuse } = *self;
        match (apart_since, ring, may_refuse) {
            (None, None, false) => takes_other_ring.serialize(serializer),
            (_, None, false) => (takes_other_ring, apart_since).serialize(serializer),
            (_, _, false) => (takes_other_ring, apart_since, ring).serialize(serializer),
            (_, _, true) => (takes_other_ring, apart_since, ring, may_refuse).serialize(serializer),
        }
    }
}

pub(crate) fn decode_request(bytes: &[u8]) -> Result<(Request<'_>, RequestOptions), Malformed> {
    let (request, rest) = codec::decode_long_prefix(bytes)?;
    let (takes_other_ring, rest) = codec::decode_long_prefix(rest).unwrap_or_default();
    let (apart_since, rest) = codec::decode_long_prefix(rest).unwrap_or_default();
    let (ring, rest) = codec::decode_long_prefix(rest).unwrap_or_default();
    let (may_refuse, _) = codec::decode_long_prefix(rest).unwrap_or_default();
    Ok((request, RequestOptions { takes_other_ring, apart_since, ring, may_refuse }))
}

/// What a store under epochs answers to one without. That one tries again, and passes its barrier alone.
pub(crate) fn answer_under_epochs(request: &[u8]) -> Vec<u8> {
    match decode_request(request) {
        Ok((Request::Barrier(_), _)) | Err(_) => Vec::new(),
        Ok(_) => encode(&Response::OtherRing),
    }
}

/// What follows [`Response::Have`] and some [`Response::Copied`], as far as the responder's release knows it.
#[derive(PartialEq, Debug, Default, Serialize)]
pub(crate) struct Appended {
    pub(crate) missing: Vec<Told>,
    pub(crate) history: History,
    /// Since 0.1.3.
    pub(crate) outages: Vec<OutageReport>,
    pub(crate) conflicts: Vec<Replaced>,
    /// The responder has another ring than the claim names. It has only answered for the cells that it gives up.
    pub(crate) has_other_ring: bool,
    /// Whether the responder owned keys at the last barrier, and members have only joined since. `None`: it does not say.
    pub(crate) is_established: Option<bool>,
    /// Since 0.1.4.
    #[serde(skip_serializing_if = "Separation::is_none")]
    pub(crate) separation: Separation,
    /// Since 0.1.6. Only [`Appended::encode_for_copies`] writes it.
    #[serde(skip)]
    pub(crate) vacancy: Vacancy,
    /// Since 0.1.7: how many values a node that stops may drop although they lack replicas. Only
    /// [`Appended::encode_for_offers`] writes it.
    #[serde(skip)]
    pub(crate) unreplicated: u64,
    /// Since 0.1.7: the positions of those outdated copies on which the owner's later version builds, so that their
    /// writes are not lost. Only [`Appended::encode_for_copies`] writes it.
    #[serde(skip)]
    pub(crate) continued: Vec<u32>,
}

impl Appended {
    /// Appends to a [`Response::Copied`] what its receiver cannot assume.
    pub(crate) fn encode_for_copies(
        conflicts: Vec<Replaced>,
        vacancy: Vacancy,
        continued: &[u32],
        response: &mut Vec<u8>,
    ) {
        let needs_vacancy = vacancy != Vacancy::Ample || !continued.is_empty();
        if !conflicts.is_empty() || needs_vacancy {
            codec::encode(&Self { conflicts, ..Self::default() }, response);
        }
        if needs_vacancy {
            codec::encode(&(Separation::default(), vacancy), response);
        }
        if !continued.is_empty() {
            let unreplicated = 0_u64;
            codec::encode(&(unreplicated, continued), response);
        }
    }

    /// The same for a [`Response::Offered`].
    pub(crate) fn encode_for_offers(unreplicated: u64, response: &mut Vec<u8>) {
        if unreplicated > 0 {
            Self::encode_for_copies(Vec::new(), Vacancy::Exhausted, &[], response);
            codec::encode(&unreplicated, response);
        }
    }
}

/// From whom the responder is or was cut off.
#[derive(PartialEq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Separation {
    pub(crate) silent_seeds: Seeds,
    /// See [`RequestOptions::apart_since`].
    pub(crate) apart_since: Option<u64>,
}

impl Separation {
    fn is_none(&self) -> bool {
        *self == Self::default()
    }
}

pub(crate) fn decode_with_appended(bytes: &[u8]) -> Result<(Response<'_>, Appended), Malformed> {
    let (response, rest) = codec::decode_long_prefix(bytes)?;
    let (missing, rest) = codec::decode_long_prefix(rest).unwrap_or_default();
    let (history, rest) = codec::decode_long_prefix(rest).unwrap_or_default();
    let (outages, rest) = codec::decode_long_prefix(rest).unwrap_or_default();
    let (conflicts, rest) = codec::decode_long_prefix(rest).unwrap_or_default();
    let (has_other_ring, rest) = codec::decode_long_prefix(rest).unwrap_or_default();
    let (is_established, rest) = codec::decode_long_prefix(rest).unwrap_or_default();
    let (separation, rest) = codec::decode_long_prefix(rest).unwrap_or_default();
    let (vacancy, rest) = codec::decode_long_prefix(rest).unwrap_or_default();
    let (unreplicated, rest) = codec::decode_long_prefix(rest).unwrap_or_default();
    let (continued, _) = codec::decode_long_prefix(rest).unwrap_or_default();
    let appended = Appended {
        missing,
        history,
        outages,
        conflicts,
        has_other_ring,
        is_established,
        separation,
        vacancy,
        unreplicated,
        continued,
    };
    Ok((response, appended))
}

#[cfg(test)]
mod tests {
    use swimring_membership::codec::Slice;
    use swimring_membership::{Instance, NodeId};

    use super::*;
    use crate::replica::outages::missing::Told;
    use crate::replica::stored::encoding::{Item, encode};

    /// Nodes of all later releases have to read these.
    #[test]
    fn the_bytes_of_each_message_stay_the_same() {
        let item = Item {
            place: 1 << 40,
            version: 70_000,
            writes: 2,
            copies: 1,
            is_deleted: false,
            ttl_ms: Some(1_000),
            key: Slice(b"key"),
            value: Slice(b"value"),
        };
        let held = HeldGroup { group: 7, more: Some((8, 9)), served: vec![1, 300] };
        let verdicts = vec![Verdict::Later, Verdict::Keep, Verdict::Drop, Verdict::Want];
        let bytes = [
            encode(&Request::Claim { ring: 1 << 100, time: 5, groups: vec![(1, None), (4_095, Some((2, 3)))] }),
            encode(&Request::Copy { time: 5, items: vec![item] }),
            encode(&Request::Offer { time: 5, entries: vec![(1 << 40, 70_000)] }),
            encode(&Response::OtherRing),
            encode(&Response::Have { time: 5, groups: vec![held], items: vec![item] }),
            encode(&Response::Copied { time: 5, refused: vec![1], outdated: vec![2] }),
            encode(&Response::Offered { time: 5, verdicts }),
        ];
        let hex = |bytes: &Vec<u8>| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        assert_eq!(bytes.each_ref().map(hex), GOLDEN);
        // Later releases append who is missing. The first ones neither send nor read it.
        let missing: Vec<Told> = vec![(Instance { node: NodeId::from_u128(3), life: 7 }, 60_000)];
        let mut appended = Vec::new();
        codec::encode(&missing, &mut appended);
        assert_eq!(hex(&appended), GOLDEN_MISSING);
        let have = &bytes[4];
        assert_eq!(decode_with_appended(have).unwrap().1.missing, []);
        assert_eq!(decode_with_appended(&[&have[..], &appended].concat()).unwrap().1.missing, missing);
        let history = History { since: 1, forgotten: 2 };
        let of_0_1_2 = Appended { missing, history, ..Appended::default() };
        assert_eq!(decode_with_appended(&[&have[..], &appended, &[1, 2]].concat()).unwrap().1, of_0_1_2);
        let of_other_ring = decode_with_appended(&[&have[..], &[0, 0, 0, 0, 0, 1]].concat()).unwrap().1;
        assert_eq!(of_other_ring, Appended { has_other_ring: true, ..Appended::default() });
        let of_established = decode_with_appended(&[&have[..], &[0, 0, 0, 0, 0, 0, 1, 1]].concat()).unwrap().1;
        assert_eq!(of_established, Appended { is_established: Some(true), ..Appended::default() });
        assert!(!decode_request(&bytes[0]).unwrap().1.takes_other_ring);
        assert!(decode_request(&[&bytes[0][..], &[1]].concat()).unwrap().1.takes_other_ring);
        let edits = encode(&Request::Edits { time: 5, items: vec![item], bases: vec![(0, Base(8, 9))] });
        assert_eq!(hex(&edits), format!("03{}01000809", &GOLDEN[1][2..]));
        assert!(matches!(decode_request(&edits), Ok((Request::Edits { .. }, _))));
    }

    const GOLDEN_MISSING: &str = "010307fb60ea";

    const GOLDEN: [&str; 7] = [
        "00fe0000000000000000000000001000000005020100fbff0f010203",
        "010501fd0000000000010000fc7011010002010001fbe803036b65790576616c7565",
        "020501fd0000000000010000fc70110100",
        "00",
        "010501070108090201fb2c0101fd0000000000010000fc7011010002010001fbe803036b65790576616c7565",
        "020501010102",
        "03050400010203",
    ];
}
