//! Makes Redis commands a part of a node: adds the services that other nodes call for their clients.

use std::sync::Arc;

use swimring_runtime::host::Prepared;
use swimring_values::node::Values;
use swimring_values::store::Store;
use swimring_values::watches::Subject;

use crate::channels::{self, Channels};
use crate::clients::context::Common;
pub use crate::clients::context::Redis;
use crate::clients::{listing, renames};
use crate::owner::waiting::{self, Waiter};
use crate::owner::{Resources, key_listing, keyspace, known_scripts, service};
use crate::transfer::export::{self, pieces};
use crate::transfer::import;
use crate::wire::{self, parcels};

/// The Redis part of a node that does not run yet.
pub struct RedisSetup(Common);

impl RedisSetup {
    /// Adds the services that other nodes call for their clients.
    pub fn prepare(node: &mut Prepared, store: Option<&Store>) -> Self {
        let memory = store.map(Store::client_memory).unwrap_or_default();
        let resources = Resources { channels: Arc::new(Channels::within(&memory.pool)), ..Resources::default() };
        let common = Common { resources, memory, ..Common::default() };
        let resources = &common.resources;
        node.add_service(channels::SERVICE, channels::service(Arc::clone(&resources.channels)));
        node.add_service(known_scripts::SERVICE, known_scripts::service(Arc::clone(&resources.scripts)));
        node.add_service(listing::SERVICE, listing::service(Arc::clone(&common.client_lists)));
        if let Some(store) = store {
            node.add_service(wire::SERVICE, service::service(store.clone(), resources));
            node.add_stream_service(Waiter::SERVICE, waiting::service(store.clone(), Arc::clone(&resources.consumers)));
            node.add_service(key_listing::SERVICE, key_listing::service(store.clone()));
            node.add_service(renames::SERVICE, renames::service(store.clone()));
            node.add_service(keyspace::SERVICE, keyspace::service(store.clone()));
            let waiting = pieces::Waiting::default();
            node.add_service(
                export::SERVICE,
                export::service(store.clone(), waiting.clone(), resources.parcels.clone()),
            );
            node.add_service(pieces::SERVICE, pieces::service(store.clone(), waiting, resources.parcels.clone()));
            node.add_service(
                export::holders::SERVICE,
                export::holders::service(store.clone(), resources.parcels.clone()),
            );
            node.add_service(parcels::SERVICE, parcels::service(store.clone(), resources.parcels.clone()));
            node.add_service(import::SERVICE, import::service(store.clone()));
            node.add_service(import::pieces::SERVICE, import::pieces::service(store.clone()));
        }
        Self(common)
    }

    pub fn start(self, values: Values) -> Redis {
        Redis::new(values, self.0)
    }
}
