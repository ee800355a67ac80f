//! How handlers reach their node, which exists only after them.

use std::sync::{Arc, Weak};

use tokio::sync::SetOnce;

use crate::{NeverReady, Swimring};

/// The node that a [`Builder`](crate::Builder) will start. See [`Builder::node_handle`](crate::Builder::node_handle).
#[derive(Clone, Debug)]
// Weak, because the node holds its handlers.
pub struct NodeHandle(Arc<SetOnce<Weak<Swimring>>>);

/// The builder's side. If it is dropped empty, the node will never run.
pub(crate) struct NodeSlot(NodeHandle);

impl NodeHandle {
    /// Waits until the node has started.
    ///
    /// # Errors
    /// If the node has ended, or has failed to start.
    pub async fn get(&self) -> Result<Swimring, NeverReady> {
        self.shared().await.map(Arc::unwrap_or_clone)
    }

    pub(crate) async fn shared(&self) -> Result<Arc<Swimring>, NeverReady> {
        self.0.wait().await.upgrade().ok_or(NeverReady::Ended)
    }

    pub(crate) fn if_running(&self) -> Option<Arc<Swimring>> {
        self.0.get()?.upgrade()
    }
}

impl NodeSlot {
    pub(crate) fn new() -> Self {
        Self(NodeHandle(Arc::default()))
    }

    pub(crate) fn handle(&self) -> NodeHandle {
        self.0.clone()
    }

    pub(crate) fn fill(self, node: &Swimring) {
        let held = Arc::new(node.clone());
        self.set_if_empty(Arc::downgrade(&held));
        node.host.calls().spawn(async move {
            let _until_the_node_ends = held;
            std::future::pending().await
        });
    }

    fn set_if_empty(&self, node: Weak<Swimring>) {
        let Self(NodeHandle(cell)) = self;
        _ = cell.set(node);
    }
}

impl Drop for NodeSlot {
    fn drop(&mut self) {
        self.set_if_empty(Weak::new());
    }
}
