//! Makes Redis commands a part of a node: what its clients share, and the services that other nodes call for theirs.

use std::sync::Arc;

use super::channels::{self, Channels};
use super::clients::renames;
use super::clients::sharing::Sharing;
use super::clients::statistics::Statistics;
use super::keyspace::{self, Recent};
use super::known_scripts::{self, KnownScripts};
use super::service;
use super::transfer::{export, import};
use crate::api::extension::{Extension, Extensions};
use crate::api::node::Swimring;
use crate::runtime::service::Entry;
use crate::values::extension::Values;

/// What the Redis clients of one node share.
#[derive(Default)]
pub(crate) struct Redis {
    /// What they have subscribed to.
    pub(super) channels: Arc<Channels>,
    /// The scripts that they have sent.
    pub(super) scripts: Arc<KnownScripts>,
    /// The commands that wait for a call to their owner.
    pub(super) sharing: Sharing,
    pub(super) statistics: Statistics,
    /// The last counts of the keys of this node, and of the cluster.
    pub(super) own_keys: Arc<Recent>,
    pub(super) all_keys: Recent,
}

impl Extension for Redis {
    fn services(&self, all: &Extensions) -> Vec<(&'static str, Entry)> {
        let mut services = vec![
            (channels::SERVICE, channels::service(Arc::clone(&self.channels))),
            (known_scripts::SERVICE, known_scripts::service(Arc::clone(&self.scripts))),
        ];
        if let Some(store) = &all.get::<Values>().store {
            services.push((service::SERVICE, service::service(store.clone(), Arc::clone(&self.channels))));
            services.push((service::KEYS_SERVICE, service::keys_service(store.clone())));
            services.push((renames::SERVICE, renames::service(store.clone())));
            services.push((keyspace::SERVICE, keyspace::service(store.clone(), Arc::clone(&self.own_keys))));
            services.push((export::SERVICE, export::service(store.clone())));
            services.push((import::SERVICE, import::service(store.clone())));
        }
        services
    }
}

impl Swimring {
    pub(super) fn redis(&self) -> &Redis {
        self.0.extensions.get()
    }
}
