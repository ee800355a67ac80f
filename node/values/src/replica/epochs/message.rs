//! What stores say to each other under epochs: [`Message`]s, in one ordered stream for each pair of processes and each epoch.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_membership::codec::{self, Slice};
use swimring_proto::epochs::{Epoch, EpochId};
use swimring_proto::leases;

use crate::replica::stored::arcs::{ArcId, Arcs};
use crate::replica::stored::durability::Step;
use crate::replica::stored::encoding::{Item, decode, encode_long};
use crate::replica::stored::lineage::Lineage;
use crate::replica::stored::past::History;
use crate::replica::stored::positions::{Bundle, Position};
use crate::replica::transfer::Manifest;

/// The first byte of a [`Segment`]. Stores without epochs take it for an unknown request, and answer with an empty body.
const SEGMENT: u8 = 64;

pub(crate) fn is_segment(request: &[u8]) -> bool {
    request.first() == Some(&SEGMENT)
}

/// A part of a stream, as the body of a call. A later release may append fields.
#[derive(PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct Segment<'a> {
    pub(super) epoch: EpochId,
    /// The id of the receiver's process.
    pub(super) to: u64,
    /// The sender's HLC time.
    pub(super) time: u64,
    /// The sender's own clock, by which the `ttl_ms` of each item is a deadline.
    pub(super) clock_ms: u64,
    pub(super) number: u64,
    /// Whether it is the last one of a *frame*: of messages that take effect together.
    pub(super) ends_frame: bool,
    #[serde(borrow)]
    pub(super) bytes: Slice<'a>,
    /// For how long the sender reads under the receipt. Appended since 0.1.5, in milliseconds.
    #[serde(skip)]
    pub(super) lease: Duration,
}

impl<'a> Segment<'a> {
    pub(super) fn encode(&self) -> Vec<u8> {
        let lease_ms = self.lease.as_micros().div_ceil(1_000) as u16;
        encode_long(&(SEGMENT, self, lease_ms), 0, self.bytes.0.len())
    }

    pub(super) fn decode(request: &'a [u8]) -> Option<Self> {
        let (segment, appended) = codec::decode_long_prefix(request.strip_prefix(&[SEGMENT])?).ok()?;
        let lease = decode::<u16>(appended).map_or(leases::READ_MAX, |lease_ms| Duration::from_millis(lease_ms.into()));
        (lease <= leases::READ_MAX).then_some(Self { lease, ..segment })
    }
}

/// The answer to a [`Segment`] of the receiver's own epoch. Any other gets an empty body.
#[derive(Copy, Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Receipt {
    /// The sender's HLC time.
    pub(super) time: u64,
    /// All segments before this one have arrived.
    pub(super) next: u64,
    /// False while their changes wait for the disk.
    pub(crate) confirms: bool,
    /// Whether copies have used up the store's reserve.
    pub(super) is_full: bool,
    /// The last change that they have made at the sender.
    #[serde(skip)]
    pub(crate) step: Step,
    /// The changes of all segments before this one are on the disk.
    #[serde(skip)]
    pub(super) saved_before: u64,
}

#[derive(PartialEq, Debug, Serialize, Deserialize)]
pub(super) enum Message<'a> {
    /// From an owner: a write, and the count of its bundle. With `is_edit`, the value is the edits of a collection.
    Write {
        count: u64,
        is_edit: bool,
        #[serde(borrow)]
        item: Item<'a>,
    },
    /// From an owner: it serves these arcs. The entries of those that the holder does not keep follow.
    Stamp {
        group: u16,
        arcs: Arcs,
        kept: Arcs,
    },
    Entry(Item<'a>),
    /// To an owner: the sender has these arcs of it.
    Have {
        group: u16,
        bundle: Bundle,
        /// Those that have entries. The others need not be fetched.
        used: Arcs,
    },
    /// To an owner, after the last `Have`.
    Report(Report),
    /// From an owner: it wants these arcs.
    Fetch(u16, Bundle),
    /// Calls wait for what it has fetched of this group.
    Hurry(u16),
    /// The answer to a `Fetch`. The entries follow.
    Fetched(u16, Bundle),
    /// From an owner that takes long, to a store that may want to leave: it still claims so many groups.
    Claiming(u16),
    /// From an owner: it has stamped all its arcs.
    Finished,
    /// From an owner: it has stamped all that it can without these absent members.
    Awaits(BTreeSet<String>),
    /// The history of an arc has gone on from this position, and all holders know.
    WentOn(ArcId, Position),
    /// An owner has gone on without the last writes of these members.
    MayHaveLost(BTreeSet<String>),
    /// An operator has given up the absent holders of all earlier epochs.
    GiveUp,
    /// From an owner: a write whose value a later write of the same frame replaces.
    Overwritten {
        arc: ArcId,
        count: u64,
    },
    /// Since 0.1.5: all of it in the first frame of a stream, and then its news.
    Lineage(Lineage),
    /// With `Formats::TRANSFERS`: the receiver shall come to this position. It answers a `Fetch`, or precedes a `Stamp`.
    Manifest {
        number: u64,
        bundle: Bundle,
        is_awaited: bool,
        manifest: Manifest,
    },
    /// The answer to a `Manifest`.
    Adopted {
        group: u16,
        number: u64,
        has_succeeded: bool,
    },
    /// From an owner: calls wait for these arcs of a `Fetch` or a `Manifest`.
    HurryArcs(u16, Arcs),
}

/// What a process tells an owner of itself, once it has stopped confirming for earlier epochs.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct Report {
    pub(super) directory: u64,
    /// The ids of the processes of which it has all that they have confirmed.
    pub(super) vouches_for: Vec<u64>,
    /// For how many more milliseconds each of these processes may read under its confirmation.
    pub(super) bound_ms: BTreeMap<u64, u16>,
    /// The first epoch in which it was an owner. Only 0.1.4 reads it.
    pub(super) first_owned: Option<Epoch>,
    /// Whether its files go back to the first of the lists that name its directory.
    pub(super) has_files: bool,
    pub(super) given_up_before: Epoch,
    pub(super) history: History,
    /// The positions at which its callers wait.
    pub(super) orphans: BTreeSet<(ArcId, Position)>,
}
