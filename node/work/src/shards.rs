//! Finds the member that runs a shard, for calls and requests. The node need not offer the work itself.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swimring_membership::{NodeId, OfferId};
use swimring_proto::view::View;
use swimring_runtime::lock::Lock;
use tokio_util::sync::CancellationToken;

use super::Assignment;
use crate::handover::{owners_of_shards, shard_of};

/// A shard's number means something only together with the number of shards.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct ShardId {
    pub number: u32,
    count: u32,
}

impl Assignment {
    pub(super) fn id(&self) -> ShardId {
        ShardId { number: self.shard, count: self.shards }
    }
}

/// Which shard a caller means.
#[derive(Copy, Clone, Debug)]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Wanted<'a> {
    OfKey(&'a [u8]),
    Number(u32),
}

/// A shard whose task runs at this node.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RunningShard {
    pub number: u32,
    pub fence: u64,
    pub stopping: CancellationToken,
}

#[derive(Default)]
pub struct ShardDirectory {
    /// The owners of each work's shards, and the version of the view that has them.
    owners: Lock<BTreeMap<OfferId, (u64, Vec<NodeId>)>>,
    /// The last task of each shard at this node.
    started: Lock<BTreeMap<(OfferId, ShardId), RunningShard>>,
}

impl ShardDirectory {
    /// The member that runs a shard, or is about to. `None` while no member takes it.
    pub fn locate(&self, view: &View, work: OfferId, wanted: Wanted<'_>) -> Option<(NodeId, ShardId)> {
        let mut all = self.owners.lock();
        let (version, owners) = all.entry(work).or_default();
        if std::mem::replace(version, view.version()) != view.version() {
            *owners = owners_of_shards(view, work);
        }
        let count = owners.len() as u32;
        let number = match wanted {
            Wanted::OfKey(key) => shard_of(key, count.max(1)),
            Wanted::Number(number) => number,
        };
        Some((*owners.get(number as usize)?, ShardId { number, count }))
    }

    pub fn running(&self, work: OfferId, shard: ShardId) -> Option<RunningShard> {
        self.started.lock().get(&(work, shard)).filter(|task| !task.stopping.is_cancelled()).cloned()
    }

    pub(super) fn note_started(&self, work: OfferId, assignment: &Assignment) {
        let task =
            RunningShard { number: assignment.shard, fence: assignment.fence, stopping: assignment.stopping.clone() };
        self.started.lock().insert((work, assignment.id()), task);
    }
}
