//! The steps in which the data plane ends. `Host::leave` takes them one by one; a node that is closed, or whose runtime
//! ends, takes them all at once.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use swimring_forwarder::Unsent;
use swimring_forwarder::wire::Frame;
use swimring_proto::peers::ConnId;
use swimring_proto::shutdown::Unfinished;

use super::peer_link::PeerLink;
use super::{Calls, Report};
use crate::transport::endpoint;

impl Calls {
    /// Returns the calls in flight, both ways, and what has not reached the peers yet.
    pub(crate) fn unfinished(&self) -> Unfinished {
        // Counted in the order in which a call moves from one stage to the next, so that none is missed in between.
        let outbound = self.threads.in_use() + self.counts.in_flight() as usize;
        let inbound = self.inbound.running();
        let undelivered = self.links.undelivered();
        let streams = self.long_streams.permits();
        Unfinished { own: outbound + streams.opened(), of_others: inbound + streams.accepted(), unsaid: undelivered }
    }

    /// Refuses all inbound calls from now on.
    pub(crate) fn stop_accepting(&self) {
        self.inbound.admission().leave();
    }

    /// Refuses all calls from now on, outbound and inbound.
    pub(crate) fn leave(&self) {
        self.tasks.begin_leaving();
        self.long_streams.leaving.cancel();
        self.stop_accepting();
    }

    /// Tells all peers that this node accepts no new calls. They close their connections once they have every response.
    pub(crate) fn say_goodbye(&self) {
        for (_, link) in self.links.in_order() {
            link.queue(|link| link.send(&Frame::Goodbye));
        }
    }

    /// Closes all connections and waits for the tasks.
    pub(crate) async fn close(&self) {
        // Taken before the tasks end, because `end_without_tasks` takes it as well and does not wait for its close.
        let endpoint = self.connections.port().take();
        self.end();
        // No task is left that would report failed dials to waiting callers.
        self.give_back_unreached();
        self.tasks.join().await;
        endpoint::close(endpoint).await;
    }

    fn end(&self) {
        self.leave();
        self.tasks.end();
        self.connections.stop_connecting();
    }

    /// Reports the end to callers that still wait, perhaps on another runtime. Called when the node's tasks cannot do
    /// it, because the node was closed or its runtime has ended.
    fn end_without_tasks(&self) {
        self.end();
        let now = self.clock.now();
        for (process, link) in self.links.in_order() {
            let conns: Vec<ConnId> = link.writers.lock().iter().map(|(conn, _)| *conn).collect();
            for conn in conns {
                let cut_off = link.lock().closed(now, conn, Unsent::Leaving);
                PeerLink::report(cut_off, || Report::Lost);
            }
            self.links.give_back(process, Unsent::Leaving);
        }
        // The ports must be free even if the application still holds the node.
        self.connections.close_all();
        drop(self.connections.port().take());
        self.control.close_in_background(self.clock.system().has_threads(), self.runtime());
    }
}

/// Ends all calls when the node's tasks are dropped, even if their runtime ends before the node is closed.
pub(super) struct EndCallsOnDrop(pub(super) Arc<Calls>);

impl Drop for EndCallsOnDrop {
    fn drop(&mut self) {
        // This may run while a panic unwinds, when a second panic would abort the process.
        _ = catch_unwind(AssertUnwindSafe(|| self.0.end_without_tasks()));
    }
}
