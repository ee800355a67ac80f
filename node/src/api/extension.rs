//! How the parts above calls, such as values and Redis clients, become part of a node that does not know them.

use std::any::Any;

use swimring_forwarder::Limits;

use super::builder::StartError;
use super::node::Swimring;
use crate::runtime::calls::long_streams::StreamService;
use crate::runtime::service::Entry;

/// A part of a node above calls. The builder holds it first, and then the node.
pub(crate) trait Extension: Any + Send + Sync {
    /// Checks its settings before the node starts.
    fn check(&self, _limits: &Limits) -> Result<(), StartError> {
        Ok(())
    }

    /// Its services, by name. `all` has the extensions that it builds on.
    fn services(&self, all: &Extensions) -> Vec<(&'static str, Entry)>;

    /// Its services for long streams, by name.
    fn stream_services(&self) -> Vec<(&'static str, StreamService)> {
        Vec::new()
    }

    /// Called once the node runs, before it joins its cluster.
    fn start(&self, _node: &Swimring) {}
}

/// The extensions of one node, found by their type.
pub(crate) struct Extensions(Vec<Box<dyn Extension>>);

const LISTED: &str = "lib.rs lists every extension";

impl Extensions {
    pub(crate) fn new(all: Vec<Box<dyn Extension>>) -> Self {
        Self(all)
    }

    pub(crate) fn get<E: Extension>(&self) -> &E {
        self.iter().find_map(|extension| (extension as &dyn Any).downcast_ref()).expect(LISTED)
    }

    pub(crate) fn get_mut<E: Extension>(&mut self) -> &mut E {
        self.0.iter_mut().find_map(|extension| (&mut **extension as &mut dyn Any).downcast_mut()).expect(LISTED)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &dyn Extension> {
        self.0.iter().map(|extension| &**extension)
    }
}
