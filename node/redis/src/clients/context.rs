//! What all clients of one node share.

use std::sync::Arc;

use swimring_runtime::calls::Calls;
use swimring_runtime::host::Host;
use swimring_values::node::Values;
use swimring_values::store::{ClientMemory, Store};
use swimring_values::watches::Streams;

use super::keyed::Releases;
use super::listing::ClientLists;
use super::repeating::WriteIds;
use super::sharing::Sharing;
use super::statistics::Statistics;
use crate::commands::DATABASES;
use crate::commands::reply::Reply;
use crate::owner::Resources;
use crate::owner::keyspace::CachedKeyspace;
use crate::owner::waiting::Waiter;

#[derive(Default)]
pub(crate) struct Common {
    pub(crate) resources: Resources,
    pub(crate) memory: Arc<ClientMemory>,
    /// The commands that wait for a call to their owner.
    pub(crate) sharing: Sharing,
    pub(crate) client_lists: Arc<ClientLists>,
    pub(crate) write_ids: WriteIds,
    pub(crate) releases: Releases,
    pub(crate) waiters: Streams<Waiter>,
    pub(crate) statistics: Statistics,
    /// The last count of the cluster's keys.
    pub(crate) all_keys: CachedKeyspace,
}

/// The Redis part of a running node. Clones share it.
#[derive(Clone)]
pub struct Redis {
    values: Values,
    pub(crate) common: Arc<Common>,
}

impl Redis {
    pub(crate) fn new(values: Values, common: Common) -> Self {
        Self { values, common: Arc::new(common) }
    }

    pub(crate) fn host(&self) -> &Host {
        self.values.host()
    }

    pub(crate) fn calls(&self) -> &Arc<Calls> {
        self.values.calls()
    }

    pub(crate) fn has_queues(&self) -> bool {
        self.store().is_some_and(Store::has_queues)
    }

    pub(crate) fn has_patches(&self) -> bool {
        self.store().is_some_and(Store::has_patches)
    }

    /// A member of an earlier release would look for the keys of an unsharded database at other key hashes.
    pub(crate) fn check_database(&self, database: u8) -> Result<(), Reply> {
        if database < DATABASES || self.has_patches() {
            return Ok(());
        }
        Err(Reply::error("the databases 16 to 31 are not available until all nodes of the cluster are upgraded"))
    }

    pub(crate) fn store(&self) -> Option<&Store> {
        self.values.store()
    }
}
