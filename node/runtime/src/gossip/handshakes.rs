//! Passes the hellos of new gossip connections to the control plane, and keeps or refuses the connections as it decides.

use std::collections::VecDeque;

use swimring_membership::NodeId;
use swimring_proto::affiliation::Objection;
use swimring_proto::hello::{Appendix, Class, HelloReply, Refusal};
use swimring_proto::peers::DialId;

use super::tasks::{Welcome, receive};
use super::{Conn, Driver};
use crate::log_event;
use crate::spawning::spawn;
use crate::telemetry::metrics;
use crate::transport::endpoint::{DialError, Established};
use crate::transport::handshake_limiter::HandshakePermit;
use crate::transport::tls::certified;

impl Driver {
    pub(super) fn on_accepted(&mut self, established: Established, node: NodeId, permit: HandshakePermit) {
        let now = self.clock.now();
        let Established { id, hello, .. } = established;
        if let Err(refusal) = self.control.judge(now, &hello, node, None) {
            self.report_refusal(&established, refusal);
            return refuse(established, permit, refusal, None);
        }
        if let Err(objection) = self.control.admit(now, id, &hello, established.introduction.clone(), None) {
            self.report_objection(&established, &objection);
            return refuse(established, permit, Refusal::Cluster, Some(objection));
        }
        let appendix = self.control.introduction(hello.peer.address).into();
        self.adopt(established, Some(Welcome { hello: self.control.hello(now), appendix }));
        self.control.handle_accepted(now, id, &hello);
    }

    fn report_refusal(&self, established: &Established, refusal: Refusal) {
        metrics::hello_refused(Class::Gossip, refusal);
        let address = established.connection.remote_address();
        if refusal != Refusal::Oneself && self.port.should_log(address, &refusal) {
            log_event!(self.log, WARN, event = "handshake_refused", %address, %refusal, "refused a connection");
        }
    }

    /// No warning, because `status` reports the objections that need an operator.
    fn report_objection(&self, established: &Established, objection: &Objection) {
        metrics::handshake_refused(Class::Gossip, metrics::OTHER_CLUSTER);
        let address = established.hello.peer.address;
        if self.port.should_log(address, objection) {
            tracing::info!(%address, %objection, "refused a connection");
        }
    }

    pub(super) fn on_dialled(&mut self, dial: DialId, established: Established) {
        let now = self.clock.now();
        self.dials.remove(&dial);
        let Established { id, hello, .. } = established;
        let node = certified(&established.connection).ok_or(Refusal::Identity);
        match node.and_then(|node| self.control.judge(now, &hello, node, Some(dial))) {
            Ok(()) => {}
            Err(Refusal::Oneself) => return self.control.handle_oneself(now, dial),
            Err(refusal) => {
                metrics::dial_refused(Class::Gossip, refusal);
                return self.control.handle_dial_failed(now, dial, refusal.to_string());
            }
        }
        if let Err(objection) = self.control.admit(now, id, &hello, established.introduction.clone(), Some(dial)) {
            metrics::dial_failed(Class::Gossip, metrics::OTHER_CLUSTER);
            return self.control.handle_dial_objected(now, dial, &objection);
        }
        self.adopt(established, None);
        self.control.handle_dialled(now, dial, id, &hello);
    }

    pub(super) fn on_dial_failed(&mut self, dial: DialId, problem: DialError) {
        let now = self.clock.now();
        self.dials.remove(&dial);
        if problem.is_about_a_ca() {
            *self.met_other_ca_at.lock() = Some(now);
        }
        if let DialError::Objected(theirs) = problem {
            let objection = self.control.handle_objection(now, dial, theirs);
            self.control.handle_dial_objected(now, dial, &objection);
        } else if problem.is_other_cluster() {
            self.control.handle_dial_refused(now, dial, problem.explain());
        } else {
            self.control.handle_dial_failed(now, dial, problem.explain());
        }
    }

    fn adopt(&mut self, established: Established, welcome: Option<Welcome>) {
        let id = established.id;
        let connection = established.connection.clone();
        let accepted_by = established.accepted_by;
        let task = spawn(receive(established, welcome, self.inbox.clone())).abort_handle();
        self.conns.insert(id, Conn { connection: connection.clone(), task, streams: 0, waiting: VecDeque::new() });
        self.port.recheck_certificate(&connection, accepted_by);
    }
}

fn refuse(mut established: Established, permit: HandshakePermit, refusal: Refusal, objection: Option<Objection>) {
    spawn(async move {
        let _permit = permit;
        established.answer(&HelloReply::Refused(refusal), &Appendix { objection, ..Appendix::default() }).await;
    });
}
