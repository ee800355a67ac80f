//! Brings this node's record to all present members, and waits until each has it in its published view.

use std::sync::Weak;
use std::time::Duration;

use bytes::Bytes;
use swimring_forwarder::{Outcome, Why};
use swimring_membership::{Formats, Member, NodeId, Record};
use swimring_proto::shutdown::DRAIN_TIME;
use tokio::sync::oneshot;

use super::report::Answering;
use super::{CallRequest, Host};
use crate::calls::CallResponse;
use crate::gossip::ControlRequest;
use crate::log_event;
use crate::service::{self, Request, handler};

pub(super) const SERVICE: &str = "swimring.record";

/// A member that takes longer is about to be removed, or cannot be called.
const ANSWERED_WITHIN: Duration = Duration::from_secs(5);
/// For the requests that members have routed just before they knew, and for programs that follow the view in a task.
const ROUTED_WITHIN: Duration = Duration::from_millis(100);

/// Takes the caller's record, and answers once this node's published view has it, or a later one.
pub(super) fn service(node: Answering) -> service::Entry {
    let merge = move |request: Request| {
        let node = node.get().and_then(Weak::upgrade).map(Host);
        async move {
            let node = node.ok_or("this node has not started yet")?;
            let record =
                Record::parse(node.cluster(), request.body.to_vec()).map_err(|_| "this is no member record")?;
            node.merge_record(request.caller.node, &record).await;
            Ok(Bytes::new())
        }
    };
    service::Entry::new(handler(merge)).everywhere()
}

impl Host {
    async fn merge_record(&self, from: NodeId, record: &Record) {
        let (done, published) = oneshot::channel();
        self.ask(ControlRequest::Merge(from, record.bytes().to_vec(), done)).await;
        // This fails only if the node has ended, and then it routes nothing.
        _ = published.await;
    }

    /// Returns once no present member routes by an earlier record of this node, or after a bounded wait.
    pub async fn inform_members(&self) {
        let began = self.clock().now();
        let view = self.view();
        let own = view.member(self.id()).expect("a node lists itself");
        let request = CallRequest::new(SERVICE, "record", own.record.bytes().to_vec());
        let request = request.idempotent().timeout(ANSWERED_WITHIN);
        let others = view.members().filter(|member| member.is_in_service() && member.record.id() != self.id());
        let (confirming, earlier): (Vec<&Member>, Vec<&Member>) =
            others.partition(|member| member.record.formats().contains(Formats::CONFIRMED_RECORDS));
        let confirming = confirming.iter().map(|member| member.record.id()).collect();
        let responses = self.call_nodes(confirming, &request).await;
        let silent = responses.iter().filter(|(_, response)| !is_informed_or_gone(response)).count();
        if silent > 0 {
            log_event!(
                self.log(),
                WARN,
                members = silent,
                "not all members have confirmed that this node has given up its keys: they may still send it requests"
            );
        }
        // An earlier release hears it by gossip.
        let heard_at = if earlier.is_empty() { began } else { began + DRAIN_TIME };
        let until = heard_at.max(self.clock().now()) + ROUTED_WITHIN;
        self.calls().within(self.clock().wait_until(until)).await;
    }
}

fn is_informed_or_gone(response: &CallResponse) -> bool {
    match &response.outcome {
        Outcome::Ok(_) => true,
        Outcome::NotExecuted(error) => error.why() == Why::Gone,
        _ => false,
    }
}
