//! Everything that the data plane tells the gossip thread, or asks of it.

use std::time::Duration;

use swimring_membership::{NodeId, Peer};
use swimring_proto::ejection::Heartbeat;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

use crate::gossip::{ControlRequest, Input};

/// How long a call may wait until the view contains the member record that another node sent.
pub(super) const MERGE_TIMEOUT: Duration = Duration::from_millis(100);

/// The data plane's handle to the gossip thread.
pub(super) struct ControlPlane {
    inbox: mpsc::Sender<Input>,
}

impl ControlPlane {
    pub(super) fn new(inbox: mpsc::Sender<Input>) -> Self {
        Self { inbox }
    }

    /// Reports a node that should be probed, because calls wait for it.
    pub(super) fn report_stalled(&self, node: NodeId) {
        // Dropped if the gossip thread is busy; the next check reports again.
        _ = self.inbox.try_send(Input::CallsStalled(node));
    }

    /// Reports a node that has left calls unanswered for so long that another way to it is needed.
    pub(super) fn report_unanswered(&self, node: NodeId) {
        // Dropped if the gossip thread is busy; the next check reports again.
        _ = self.inbox.try_send(Input::CallsUnanswered(node));
    }

    /// Reports whether a dial reached the peer. The peer may have asked for it, or can dial this node instead.
    pub(super) fn report_dial(&self, peer: Peer, reached: bool) {
        // Dropped if the gossip thread is busy; the next dial reports again.
        _ = self.inbox.try_send(Input::CallsDialled(peer, reached));
    }

    pub(super) async fn report_heartbeat(&self, heartbeat: Heartbeat) {
        _ = self.inbox.send(Input::Heartbeat(heartbeat)).await;
    }

    pub(super) fn confirm_majority(&self) {
        // If the inbox is full, the lease is renewed at the usual time.
        _ = self.inbox.try_send(Input::ControlRequest(ControlRequest::ConfirmMajority));
    }

    pub(super) fn report_stored_value(&self) -> bool {
        self.inbox.try_send(Input::ControlRequest(ControlRequest::StoredValue)).is_ok()
    }

    pub(super) fn remember_fence(&self, fence: u64) {
        // Dropped if the gossip thread is busy. The members that offer the work know the fence as well.
        _ = self.inbox.try_send(Input::ControlRequest(ControlRequest::RememberFence(fence)));
    }

    /// Waits until the published view contains everything that this node knows, and `record` if there is one.
    pub(super) async fn catch_up(&self, from: NodeId, record: Option<Vec<u8>>, timeout: Duration) {
        let (done, published) = oneshot::channel();
        let request = match record {
            Some(record) => ControlRequest::Merge(from, record, done),
            None => ControlRequest::Publish(done),
        };
        let waiting = async {
            if self.inbox.send(Input::ControlRequest(request)).await.is_ok() {
                _ = published.await;
            }
        };
        _ = tokio::time::timeout(timeout.min(MERGE_TIMEOUT), waiting).await;
    }

    /// Tells the gossip thread to end.
    pub(super) async fn close(&self) {
        _ = self.inbox.send(Input::ControlRequest(ControlRequest::Close)).await;
    }

    /// Like [`close`](Self::close), for a destructor, which must not block while the inbox is full.
    pub(super) fn close_in_background(&self, has_threads: bool, runtime: &Handle) {
        let inbox = self.inbox.clone();
        let close = Input::ControlRequest(ControlRequest::Close);
        if has_threads {
            std::thread::spawn(move || inbox.blocking_send(close));
        } else {
            runtime.spawn(async move { inbox.send(close).await });
        }
    }
}
