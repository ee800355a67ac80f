//! What releases have frozen, and the replica no longer uses itself.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use swimring_membership::codec::Malformed;
use swimring_membership::{Instance, Instant, Name};
use swimring_proto::view::View;
use swimring_ring::Ring;

use super::Replica;
use super::moving::message::{Cursor, Response, decode_with_appended};
use super::outages::missing::Told;
use super::stored::cells::{Cells, Layout};
use super::stored::encoding::Item;
use super::stored::view::{ClusterView, PresentMember};

/// The first three kinds of requests between stores, with the same bytes.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Request<'a> {
    /// By this ring, the sender owns arcs in these groups. What does the receiver have of them?
    Claim {
        /// The digest of the sender's ring.
        ring: u128,
        /// The sender's HLC time.
        time: u64,
        /// The groups, and where to begin in them.
        groups: Vec<(u16, Option<Cursor>)>,
    },
    /// The receiver shall keep these entries.
    Copy {
        /// The sender's HLC time.
        time: u64,
        /// The entries.
        #[serde(borrow)]
        items: Vec<Item<'a>>,
    },
    /// The sender has these entries (key hash and version), which the receiver owns. Does it have them as well, and are they still
    /// needed here?
    Offer {
        /// The sender's HLC time.
        time: u64,
        /// The key hash and the version of each entry.
        entries: Vec<(u64, u64)>,
    },
}

/// Decodes a response. [`Response::Have`] is followed by the processes that the responder misses, unless it runs 0.1.1.
///
/// # Errors
/// If the bytes are not a response.
pub fn decode_response(bytes: &[u8]) -> Result<(Response<'_>, Vec<Told>), Malformed> {
    decode_with_appended(bytes).map(|(response, appended)| (response, appended.missing))
}

/// What a store has to know of the cluster.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct StoreView {
    /// The ring.
    pub ring: Arc<Ring>,
    /// The cells that this node owns by the ring.
    pub owned: Arc<Cells>,
    /// The other present members: their processes, and whether they are joining.
    pub others: Vec<(Instance, bool)>,
    /// The processes of members that are down. They may come back with outdated entries.
    pub down: Vec<Instance>,
    /// Whether other nodes owned this node's keys for a time.
    pub retaken: bool,
}

impl StoreView {
    /// What a view says. `owned`: the cells of an earlier one, if the ring is the same.
    pub fn of(view: &View, layout: Layout, owned: Option<&Arc<Cells>>, retaken: bool) -> Self {
        let ClusterView { ring, owned, others, down, .. } = ClusterView::of(view, layout, owned, retaken);
        let others = others.values().map(|other| (other.process, other.joins)).collect();
        Self { ring, owned, others, down, retaken }
    }
}

impl From<StoreView> for ClusterView {
    fn from(StoreView { ring, owned, others, down, retaken }: StoreView) -> Self {
        let name = Name::new("unnamed").expect("the name is valid");
        let member = |process, joins| PresentMember {
            process,
            name: name.clone(),
            address: None,
            joins,
            stops: false,
            has_weight: true,
            may_follow_epochs: true,
            has_collections: false,
            knows_lineage: false,
            has_transfers: false,
            has_queues: false,
            has_patches: false,
            shares_room: false,
        };
        let others = others.into_iter().map(|(process, joins)| (process.node, member(process, joins))).collect();
        Self {
            ring,
            owned,
            own: None,
            others,
            down,
            has_suspects: false,
            retaken,
            is_ejected: false,
            ejected: Vec::new(),
            founded_without: Default::default(),
            majority: None,
        }
    }
}

impl<W> Replica<W> {
    /// Follows a new view. To be called before any operation runs under it.
    pub fn observe(&mut self, now: Instant, view: StoreView) {
        self.follow(now, view.into());
    }

    /// Does nothing: the stores find out by themselves when no copies are missing.
    pub fn note_whole(&mut self) {}
}
