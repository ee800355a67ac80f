//! Makes values a part of a node: their settings and their services.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use swimring_forwarder::Limits;

use super::map::service as maps;
use super::replica::MESSAGE_BYTES_MAX_MIN;
use super::store::{Store, driver};
use crate::api::builder::{Builder, StartError};
use crate::api::extension::{Extension, Extensions};
use crate::api::node::Swimring;
use crate::runtime::service::Entry;

/// The values of one node.
#[derive(Default)]
pub(crate) struct Values {
    /// The store that the builder was given.
    pub(crate) store: Option<Store>,
    /// The store that talks to those of other nodes: that one, or the first one that follows the node.
    pub(super) first: Arc<OnceLock<Store>>,
    pub(super) functions: BTreeMap<String, maps::Function>,
}

impl Extension for Values {
    fn check(&self, limits: &Limits) -> Result<(), StartError> {
        let is_too_short = self.store.is_some() && limits.body_bytes_max < MESSAGE_BYTES_MAX_MIN;
        if is_too_short { Err(StartError::BodiesForStore(limits.body_bytes_max)) } else { Ok(()) }
    }

    fn services(&self, _all: &Extensions) -> Vec<(&'static str, Entry)> {
        // A node without a store has to say so to other stores.
        let mut services = vec![(driver::SERVICE, driver::service(Arc::clone(&self.first)))];
        if let Some(store) = &self.store {
            services.push((maps::SERVICE, maps::service(store.clone(), self.functions.clone())));
        }
        services
    }

    fn start(&self, node: &Swimring) {
        if let Some(store) = &self.store {
            tokio::spawn(store.clone().follow(node.clone()));
        }
    }
}

impl Builder {
    /// Lets this node keep values of [maps](crate::Map) in its memory. [`limits`](Self::limits) must allow bodies of at least
    /// 1 MiB. Default: it keeps none, so it should own no keys that have some.
    pub fn store(mut self, store: Store) -> Self {
        self.extensions.get_mut::<Values>().store = Some(store);
        self
    }
}

impl Swimring {
    pub(super) fn values(&self) -> &Values {
        self.0.extensions.get()
    }

    /// The node's store, if it has one.
    pub(crate) fn store(&self) -> Option<&Store> {
        self.values().first.get()
    }
}
