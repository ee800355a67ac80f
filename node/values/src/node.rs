//! Makes values a part of a node: their settings, their services, and what the maps of one node share.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use swimring_forwarder::Limits;
use swimring_runtime::calls::Calls;
use swimring_runtime::host::{Host, Prepared, StartError, check_syncing};
use swimring_runtime::spawning::spawn;

use crate::map::functions::Functions;
use crate::map::running::Runner;
use crate::map::sending::{Sending, follow_releases};
use crate::map::waits::Waits;
use crate::map::{failed, inspect, keys, service, timers, watching, wire};
use crate::replica::MESSAGE_BYTES_MAX_MIN;
use crate::store::loading::{self, Loaded};
use crate::store::{Store, driver, gaps, turns};

/// The values of a node that does not run yet.
#[derive(Default)]
pub struct ValuesSetup {
    pub store: Option<Store>,
    pub functions: Functions,
    /// See [`Values::store`].
    first_store: Arc<OnceLock<Store>>,
    /// The saved values.
    loaded: Option<Loaded>,
}

impl ValuesSetup {
    pub fn check(&self, limits: &Limits, has_majority_rule: bool) -> Result<(), StartError> {
        if let Some(store) = &self.store {
            check_syncing(store.syncs(), store.saves(), has_majority_rule)?;
        }
        if let Some(name) = &self.functions.registered_twice {
            return Err(StartError::Method(name.clone()));
        }
        let is_too_short = self.store.is_some() && limits.body_bytes_max < MESSAGE_BYTES_MAX_MIN;
        if is_too_short { Err(StartError::BodiesForStore(limits.body_bytes_max)) } else { Ok(()) }
    }

    pub fn save_directory(&self) -> Option<PathBuf> {
        self.store.as_ref()?.save_directory()
    }

    /// Adds the services of values, and reads the saved files. A node that saves takes no keys until it has loaded them.
    pub async fn prepare(&mut self, node: &mut Prepared) -> Result<(), StartError> {
        // A node without a store has to say so to other stores.
        node.add_service(driver::SERVICE, driver::service(Arc::clone(&self.first_store)));
        node.add_service(gaps::SERVICE, gaps::service(Arc::clone(&self.first_store)));
        node.add_service(loading::SERVICE, loading::service(Arc::clone(&self.first_store)));
        let Some(store) = &self.store else { return Ok(()) };
        node.add_service(wire::SERVICE, service::service(store.clone(), self.functions.clone()));
        node.add_service(keys::SERVICE, keys::service(store.clone()));
        node.add_service(failed::SERVICE, failed::service(store.clone()));
        node.add_service(inspect::SERVICE, inspect::service(store.clone()));
        node.add_service(turns::SERVICE, turns::service());
        node.add_stream_service(watching::SERVICE, watching::service(store.clone()));

        // Development nodes are all started with the same settings.
        if let Some(shared) = self.save_directory().filter(|_| node.is_for_development()) {
            store.save_in(shared.join(node.name().as_str()));
        }
        self.loaded = store.read_files(Arc::clone(node.system()), node.name().to_string(), node.hasher()).await?;
        if let Some(loaded) = &self.loaded {
            node.withhold_keys(loaded.has_files());
            if let Some(found) = loaded.values() {
                node.note_saved_values(found);
            }
            if loaded.names_only(node.name().as_str()) {
                node.note_saved_alone();
            }
        }
        Ok(())
    }

    /// Starts the tasks of values, before the node joins its cluster.
    pub fn start(self, host: Host) -> Values {
        let shared = Shared { host, first_store: self.first_store, sending: Arc::default(), waits: Waits::default() };
        let values = Values(Arc::new(shared));
        let calls = values.calls();
        calls.spawn(follow_releases(values.clone()));
        if let Some(store) = self.store {
            spawn(store.clone().follow(values.clone()));
            let runner = Runner { store: store.clone(), calls: Arc::clone(calls), functions: self.functions.clone() };
            calls.spawn(Arc::new(runner).run());
            store.change(|replica| replica.set_merger(Arc::new(self.functions)));
            calls.spawn(timers::run_timers(store.clone(), Arc::clone(calls)));
            if let Some(loaded) = self.loaded {
                spawn(store.load(values.host().clone(), loaded));
            }
        }
        values
    }
}

/// The values of a running node. Clones share them.
#[derive(Clone)]
pub struct Values(Arc<Shared>);

struct Shared {
    host: Host,
    first_store: Arc<OnceLock<Store>>,
    sending: Arc<Sending>,
    waits: Waits,
}

impl Values {
    pub fn host(&self) -> &Host {
        &self.0.host
    }

    pub fn calls(&self) -> &Arc<Calls> {
        self.0.host.calls()
    }

    /// The store that talks to those of other nodes: the builder's, or the first one that follows the node.
    pub fn store(&self) -> Option<&Store> {
        self.0.first_store.get()
    }

    /// Makes this the node's [store](Self::store) unless it has one, and returns the node's store.
    pub(crate) fn adopt(&self, store: &Store) -> &Store {
        self.0.first_store.get_or_init(|| store.clone())
    }

    pub(crate) fn sending(&self) -> &Arc<Sending> {
        &self.0.sending
    }

    pub(crate) fn waits(&self) -> &Waits {
        &self.0.waits
    }
}
