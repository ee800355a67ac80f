//! Makes values a part of a node: their settings and their services.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use futures_util::future::BoxFuture;
use swimring_forwarder::Limits;

use super::map::functions::Functions;
use super::map::sending::{Sending, follow_releases};
use super::map::waits::Waits;
use super::map::{keys, later, service, watching, wire};
use super::replica::MESSAGE_BYTES_MAX_MIN;
use super::store::loading::{self, Loaded};
use super::store::{Store, driver, gaps};
use crate::api::builder::{Builder, StartError};
use crate::api::extension::{Extension, Extensions, Starting};
use crate::api::node::Swimring;
use crate::runtime::calls::long_streams::StreamService;
use crate::runtime::service::Entry;

/// The values of one node.
#[derive(Default)]
pub(crate) struct Values {
    /// The store that the builder was given.
    pub(crate) store: Option<Store>,
    /// The store that talks to those of other nodes: that one, or the first one that follows the node.
    pub(super) first: Arc<OnceLock<Store>>,
    pub(super) functions: Functions,
    pub(super) sending: Arc<Sending>,
    pub(super) waits: Waits,
    /// The saved values, until the node runs.
    loaded: Mutex<Option<Loaded>>,
}

impl Extension for Values {
    fn check(&self, limits: &Limits) -> Result<(), StartError> {
        if let Some(name) = &self.functions.registered_twice {
            return Err(StartError::Method(name.clone()));
        }
        let is_too_short = self.store.is_some() && limits.body_bytes_max < MESSAGE_BYTES_MAX_MIN;
        if is_too_short { Err(StartError::BodiesForStore(limits.body_bytes_max)) } else { Ok(()) }
    }

    fn prepare<'a>(&'a self, starting: &'a Starting<'a>) -> BoxFuture<'a, Result<bool, StartError>> {
        Box::pin(async {
            let Some(store) = &self.store else { return Ok(false) };
            let loaded = store.read_files(starting).await?;
            let withholds_keys = loaded.is_some();
            *self.loaded.lock().unwrap_or_else(PoisonError::into_inner) = loaded;
            Ok(withholds_keys)
        })
    }

    fn services(&self, _all: &Extensions) -> Vec<(&'static str, Entry)> {
        // A node without a store has to say so to other stores.
        let mut services = vec![
            (driver::SERVICE, driver::service(Arc::clone(&self.first))),
            (gaps::SERVICE, gaps::service(Arc::clone(&self.first))),
            (loading::SERVICE, loading::service(Arc::clone(&self.first))),
        ];
        if let Some(store) = &self.store {
            services.push((wire::SERVICE, service::service(store.clone(), self.functions.clone())));
            services.push((keys::SERVICE, keys::service(store.clone())));
        }
        services
    }

    fn stream_services(&self) -> Vec<(&'static str, StreamService)> {
        self.store.iter().map(|store| (watching::SERVICE, watching::service(store.clone()))).collect()
    }

    fn start(&self, node: &Swimring) {
        node.0.calls.spawn(follow_releases(node.clone()));
        if let Some(store) = &self.store {
            tokio::spawn(store.clone().follow(node.clone()));
            store.change(|replica| replica.set_merger(Arc::new(self.functions.clone())));
            node.0.calls.spawn(later::run_timers(store.clone(), Arc::clone(&node.0.calls)));
            if let Some(loaded) = self.loaded.lock().unwrap_or_else(PoisonError::into_inner).take() {
                tokio::spawn(store.load(node.clone(), loaded));
            }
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
