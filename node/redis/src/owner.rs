//! What runs at the owners of keys. It knows nothing of connections, and never imports `clients`.

use std::sync::Arc;

use self::known_scripts::KnownScripts;
use self::signals::Consumers;
use crate::channels::Channels;
use crate::wire::parcels::Parcels;

mod background;
pub(crate) mod key_listing;
pub(crate) mod keyspace;
pub(crate) mod known_scripts;
mod receipts;
mod replies;
pub(crate) mod scripts;
pub(crate) mod service;
pub(crate) mod signals;
pub(crate) mod waiting;

/// What the services of one node share.
#[derive(Clone, Default)]
pub(crate) struct Resources {
    pub(crate) channels: Arc<Channels>,
    pub(crate) scripts: Arc<KnownScripts>,
    pub(crate) consumers: Arc<Consumers>,
    pub(crate) parcels: Parcels,
}
