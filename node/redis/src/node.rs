//! Makes Redis commands a part of a node: what its clients share, and the services that other nodes call for theirs.

use std::sync::Arc;

use swimring_runtime::calls::Calls;
use swimring_runtime::host::{Host, Prepared};
use swimring_values::node::Values;
use swimring_values::store::Store;
use swimring_values::watches::{Streams, Subject};

use crate::channels::{self, Channels};
use crate::clients::listing::{self, ClientLists};
use crate::clients::repeating::WriteIds;
use crate::clients::sharing::Sharing;
use crate::clients::statistics::Statistics;
use crate::clients::{Releases, renames};
use crate::commands::DATABASES;
use crate::commands::reply::Reply;
use crate::keyspace::{self, CachedKeyspace};
use crate::known_scripts::{self, KnownScripts};
use crate::parcels::{self, Parcels};
use crate::signals::Consumers;
use crate::transfer::{export, import};
use crate::waiting::{self, Waiter};
use crate::{key_listing, service};

/// What the Redis clients of one node share.
#[derive(Default)]
pub(crate) struct Common {
    pub(crate) channels: Arc<Channels>,

    pub(crate) scripts: Arc<KnownScripts>,
    /// The commands that wait for a call to their owner.
    pub(crate) sharing: Sharing,
    pub(crate) consumers: Arc<Consumers>,
    pub(crate) client_lists: Arc<ClientLists>,
    pub(crate) write_ids: WriteIds,
    pub(crate) releases: Releases,
    pub(crate) waiters: Streams<Waiter>,
    pub(crate) parcels: Parcels,
    pub(crate) statistics: Statistics,
    /// The last count of the cluster's keys.
    pub(crate) all_keys: CachedKeyspace,
}

/// The Redis part of a node that does not run yet.
pub struct RedisSetup(Common);

impl RedisSetup {
    /// Adds the services that other nodes call for their clients.
    pub fn prepare(node: &mut Prepared, store: Option<&Store>) -> Self {
        let common = Common::default();
        node.add_service(channels::SERVICE, channels::service(Arc::clone(&common.channels)));
        node.add_service(known_scripts::SERVICE, known_scripts::service(Arc::clone(&common.scripts)));
        node.add_service(listing::SERVICE, listing::service(Arc::clone(&common.client_lists)));
        if let Some(store) = store {
            node.add_service(service::SERVICE, service::service(store.clone(), &common));
            node.add_stream_service(Waiter::SERVICE, waiting::service(store.clone(), Arc::clone(&common.consumers)));
            node.add_service(key_listing::SERVICE, key_listing::service(store.clone()));
            node.add_service(renames::SERVICE, renames::service(store.clone()));
            node.add_service(keyspace::SERVICE, keyspace::service(store.clone()));
            node.add_service(export::SERVICE, export::service(store.clone(), common.parcels.clone()));
            node.add_service(export::holders::SERVICE, export::holders::service(store.clone(), common.parcels.clone()));
            node.add_service(parcels::SERVICE, parcels::service(store.clone(), common.parcels.clone()));
            node.add_service(import::SERVICE, import::service(store.clone()));
        }
        Self(common)
    }

    pub fn start(self, values: Values) -> Redis {
        Redis { values, common: Arc::new(self.0) }
    }
}

/// The Redis part of a running node. Clones share it.
#[derive(Clone)]
pub struct Redis {
    values: Values,
    pub(crate) common: Arc<Common>,
}

impl Redis {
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
