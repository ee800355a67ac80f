//! How the parts above calls, such as values and Redis clients, become part of a node that does not know them.

use std::any::Any;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use swimring_forwarder::Limits;
use swimring_membership::Name;
use swimring_ring::KeyHasher;
use tokio::sync::oneshot;

use super::builder::StartError;
use super::node::Swimring;
use crate::runtime::calls::long_streams::StreamService;
use crate::runtime::gossip::ControlRequest;
use crate::runtime::service::Entry;
use crate::transport::system::System;

/// What is known of a node before it runs.
pub(crate) struct Starting<'a> {
    pub(crate) system: &'a Arc<dyn System>,
    pub(crate) name: &'a Name,
    pub(crate) hasher: KeyHasher,
}

/// A part of a node above calls. The builder holds it first, and then the node.
pub(crate) trait Extension: Any + Send + Sync {
    /// Checks its settings before the node starts.
    fn check(&self, _limits: &Limits) -> Result<(), StartError> {
        Ok(())
    }

    /// Does what has to be done before the node runs. Returns whether the node takes no keys until [`Swimring::release_keys`].
    fn prepare<'a>(&'a self, _starting: &'a Starting<'a>) -> BoxFuture<'a, Result<bool, StartError>> {
        Box::pin(std::future::ready(Ok(false)))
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

    /// Prepares all of them. Returns whether one withholds the node's keys.
    pub(super) async fn prepare(&self, starting: Starting<'_>) -> Result<bool, StartError> {
        let mut withholds_keys = false;
        for extension in &self.0 {
            withholds_keys |= extension.prepare(&starting).await?;
        }
        Ok(withholds_keys)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &dyn Extension> {
        self.0.iter().map(|extension| &**extension)
    }
}

impl Swimring {
    /// Lets the node take keys, which an extension has withheld.
    pub(crate) async fn release_keys(&self) {
        self.ask(ControlRequest::ReleaseKeys).await;
    }

    /// Whether the node has joined its cluster or begun one, even if it takes no keys. If so, its view has the members.
    pub(crate) async fn is_joined(&self) -> bool {
        let ((answer, is_joined), (done, published)) = (oneshot::channel(), oneshot::channel());
        self.ask(ControlRequest::IsJoined(answer)).await;
        self.ask(ControlRequest::Publish(done)).await;
        is_joined.await == Ok(true) && published.await.is_ok()
    }
}
