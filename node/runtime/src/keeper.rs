//! What a node needs from the part above it that keeps values.

use std::sync::{Arc, OnceLock};

use futures_util::future::BoxFuture;
use swimring_proto::member_report::MemberReport;
use swimring_proto::report::DataCounts;
use swimring_proto::view::View;
use swimring_ring::{KeyHash, RingMember};

/// Which stores get their future values before a planned change.
#[derive(Debug)]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Prefill {
    /// This one, which joins the ring as that member.
    Own(RingMember),
    /// The other owners, because this node leaves.
    Successors,
}

/// Keeps values for the keys of a node.
pub trait Keeper: Send + Sync + std::fmt::Debug {
    /// Follows a view. Called before the view is published, so that no operation runs under it earlier. `retaken`: other nodes
    /// have owned this node's keys for a time.
    fn observe(&self, view: &View, retaken: bool);

    /// Whether the values cannot be served yet, because nodes with saved values are missing. Takes no lock.
    fn awaits_nodes(&self) -> bool;

    /// Whether a node that leaves has to wait until other members have taken over its values.
    fn has_leftovers(&self) -> bool;

    /// Ends when the values are there, or when they do not move. The change is safe either way.
    fn prefill(&self, prefill: Prefill) -> BoxFuture<'_, ()>;

    /// Starts no more timers and effects.
    fn end_effects(&self);

    /// Whether effects are running.
    fn has_running_effects(&self) -> bool;

    /// What the node reports of its values.
    fn counts(&self) -> Option<DataCounts>;

    /// How many values there are under a key hash, and their bytes.
    fn at(&self, hash: KeyHash) -> (usize, usize);

    /// Adds its gaps, its losses and its effects to the node's report.
    fn add_to(&self, report: &mut MemberReport);

    /// Waits until everything is saved that has to be. Called when the node serves no more calls.
    fn close(&self) -> BoxFuture<'_, ()>;
}

/// The keeper of a node, once one has registered.
pub(crate) type KeeperSlot = Arc<OnceLock<Box<dyn Keeper>>>;
