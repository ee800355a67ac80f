//! The requests of transfers, and their answers. They go only to members with `Formats::TRANSFERS`.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use swimring_membership::NodeId;
use swimring_membership::codec::Slice;

use super::manifest::{Manifest, Outdated, Scope, Unit};
use crate::replica::stored::encoding::{Item, decode, encode};
use crate::replica::stored::entries::Base;

/// The first byte of a [`Request`].
const TRANSFER: u8 = 65;

pub(crate) fn is_request(body: &[u8]) -> bool {
    body.first() == Some(&TRANSFER)
}

#[derive(PartialEq, Debug, Serialize, Deserialize)]
pub(super) enum Request {
    /// Answered by a [`Piece`].
    Piece(PieceRequest),
    /// Which entries will the sender have to keep after this change? Answered by a [`Listing`].
    List { change: Change, first_group: u16 },
    /// The sender is about to stop. Answered by a [`PrefillState`].
    Prefill,
    /// With `Formats::PATCHES`: like `List`, if these owners leave as well.
    ListWithout { leavers: Vec<NodeId>, change: Change, first_group: u16 },
}

/// A planned change of the holders.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) enum Change {
    ReceiverJoins {
        weight: u16,
        zone: Option<String>,
    },
    SourceLeaves,
    /// With `Formats::PATCHES`: all values get so many copies.
    MoreCopies(u8),
}

#[derive(PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct PieceRequest {
    pub(super) pull: u64,
    pub(super) number: u32,
    pub(super) bytes_max: usize,
    /// Only for the first piece.
    pub(super) wanted: Vec<(Scope, BTreeSet<Unit>)>,
    pub(super) outdated: Outdated,
}

#[derive(PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct Piece<'a> {
    /// The sender's HLC time.
    pub(super) time: u64,
    /// The sender's own clock, by which the `ttl_ms` of each item is a deadline.
    pub(super) clock_ms: u64,
    pub(super) is_last: bool,
    /// Encoded [`Shipped`] parts. One may continue in the next piece.
    #[serde(borrow)]
    pub(super) bytes: Slice<'a>,
}

#[derive(PartialEq, Debug, Serialize, Deserialize)]
pub(super) enum Shipped<'a> {
    Whole(#[serde(borrow)] Item<'a>),
    /// A large collection follows: its edits `from` a version, or else its elements. The value of `head` is its kind.
    Begin {
        #[serde(borrow)]
        head: Item<'a>,
        whole_bytes: usize,
        from: Option<Base>,
    },
    Elements(#[serde(borrow)] Slice<'a>),
    Edits(Base, #[serde(borrow)] Slice<'a>),
    End,
}

#[derive(PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct Listing {
    /// The sender's HLC time.
    pub(super) time: u64,
    pub(super) manifests: Vec<Listed>,
    pub(super) next_group: Option<u16>,
}

#[derive(PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct Listed {
    /// The node to pull these entries from.
    pub(super) supplier: NodeId,
    pub(super) manifest: Manifest,
}

#[derive(Copy, Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) enum PrefillState {
    Reached { group: u16 },
    Done,
}

impl Request {
    pub(super) fn encode(&self) -> Vec<u8> {
        encode(&(TRANSFER, self))
    }

    pub(super) fn decode(body: &[u8]) -> Option<Self> {
        decode(body.strip_prefix(&[TRANSFER])?).ok()
    }
}

/// For the fuzzer: panics if a decoder does.
#[cfg(feature = "fuzzing")]
pub(crate) fn check_decoders(input: &[u8]) {
    if let Some(request) = Request::decode(input) {
        assert_eq!(Request::decode(&request.encode()), Some(request));
    }
    if let Ok(shipped) = decode::<Shipped<'_>>(input) {
        assert_eq!(decode(&encode(&shipped)), Ok(shipped));
    }
    if let Ok(listing) = decode::<Listing>(input) {
        assert_eq!(decode(&encode(&listing)), Ok(listing));
    }
}
