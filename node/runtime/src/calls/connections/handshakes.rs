//! Dials and accepts connections for calls, up to the exchange of [`Hello`]s.

use std::net::SocketAddr;
use std::sync::Arc;

use quinn::Incoming;
use swimring_membership::{Instant, NodeId};
use swimring_proto::hello::{Appendix, Class, Hello, HelloReply, Refusal};
use swimring_proto::peers::{DialId, Peers, Route, Target};

use crate::calls::Calls;
use crate::gossip::ToDial;
use crate::log_event;
use crate::telemetry::metrics;
use crate::transport::endpoint::Backlog;
use crate::transport::handshake_limiter::HandshakeLimiter;
use crate::transport::tls;

/// Accepts connections until the endpoint ends.
pub(in crate::calls) async fn accept(calls: Arc<Calls>) {
    let limiter = Arc::new(HandshakeLimiter::default());
    let mut backlog = Backlog::default();
    while let Some((incoming, permit)) = calls.connections.port.accept(&mut backlog, &limiter).await {
        let task_calls = Arc::clone(&calls);
        calls.spawn(async move {
            let _permit = permit;
            task_calls.answer_handshake(incoming).await;
        });
    }
    // Other nodes cannot call this one any more, so it must not stay a member.
    calls.control.close().await;
}

/// Dials the members that ask whether they can be reached, even if there is a connection to them.
pub(in crate::calls) async fn dial_on_request(calls: Arc<Calls>, mut to_dial: ToDial) {
    while let Some((peer, address)) = to_dial.recv().await {
        let route = calls.connections.peers().dial_anew(calls.clock.now(), Target::Peer(peer, address));
        if route == Route::Unreachable {
            calls.control.report_dial(peer, false);
        }
        calls.settle();
    }
}

impl Calls {
    pub(super) async fn dial(self: Arc<Self>, dial: DialId, address: SocketAddr, expect: Option<NodeId>) {
        let mut hello = self.hello();
        hello.replaces_connection = self.connections.peers().replaces_connection(dial);
        let result = self.connections.port.dial(address, expect, hello, &Appendix::default()).await;
        let now = self.clock.now();
        self.connections.dials.lock().remove(&dial);
        match result {
            Ok(established) => {
                let certified = tls::certified(&established.connection).ok_or(Refusal::Identity);
                match certified.and_then(|node| self.judge(now, &established.hello, node, Some(dial))) {
                    Ok(()) => self.adopt(established, Some(dial)),
                    Err(refusal) => {
                        metrics::dial_refused(Class::Calls, refusal);
                        self.connections.peers().handle_dial_failed(now, dial, refusal.to_string());
                    }
                }
            }
            Err(problem) => {
                metrics::dial_failed(Class::Calls, problem.reason());
                self.connections.peers().handle_dial_failed(now, dial, problem.explain());
            }
        }
        self.settle();
    }

    async fn answer_handshake(self: Arc<Self>, incoming: Incoming) {
        let port = &self.connections.port;
        let address = incoming.remote_address();
        let (mut established, node) = match port.greet(incoming).await {
            Ok(greeted) => greeted,
            Err(problem) => {
                metrics::handshake_refused(Class::Calls, problem.reason());
                if !problem.is_given_up() && port.should_log(address, &problem.reason()) {
                    log_event!(self.log, WARN, event = "handshake_refused", %address, problem = problem.explain(), "refused a handshake for calls");
                }
                return;
            }
        };
        if let Err(refusal) = self.judge(self.clock.now(), &established.hello, node, None) {
            metrics::hello_refused(Class::Calls, refusal);
            if port.should_log(address, &refusal) {
                log_event!(self.log, WARN, event = "handshake_refused", %address, %refusal, "refused a connection for calls");
            }
            return established.answer(&HelloReply::Refused(refusal), &Appendix::default()).await;
        }
        established.answer(&HelloReply::Welcome(self.hello()), &Appendix::default()).await;
        self.adopt(established, None);
        self.settle();
    }

    fn hello(&self) -> Hello {
        let clock = self.clock.now().as_nanos();
        Hello {
            class: Class::Calls,
            peer: self.connections.peers().me(),
            process_id: self.me.life,
            fingerprint: self.connections.fingerprint,
            clock,
            replaces_connection: false,
        }
    }

    /// Decides whether to keep a connection to the node that its certificate names.
    fn judge(&self, now: Instant, hello: &Hello, certified: NodeId, dial: Option<DialId>) -> Result<(), Refusal> {
        let mut peers = self.connections.peers();
        self.evict_for(&mut peers, certified, dial);
        peers.judge(now, hello, certified, &self.connections.fingerprint)
    }

    /// Makes room for a connection to `node`, if the table is full.
    pub(super) fn evict_for(&self, peers: &mut Peers, node: NodeId, dial: Option<DialId>) {
        let view = self.view();
        peers.evict_for(node, dial, |node| view.member(node).is_some());
    }
}
