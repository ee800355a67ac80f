//! Calls that go to more than the owner of one key: to those of many keys, to the first owners of one key (with a quorum), to a
//! certain member, or to every member.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use swimring_forwarder::wire::Scope;
use swimring_forwarder::{Outcome, Why};
use swimring_membership::{Member, NodeId, Phase};
use swimring_proto::view::View;
use tokio::task::JoinSet;

use super::{CallRequest, Host};
use crate::calls::{CallOptions, CallResponse};
use crate::telemetry::trace;

/// The most owners of a key that one `Swimring::call_owners` addresses.
pub const OWNERS_MAX: u8 = 16;
/// The most calls that one `Swimring::call_each` or `Swimring::call_members` has in flight at a time.
pub const CALLS_AT_ONCE_MAX: usize = 1_024;

/// The result of `Swimring::call_owners`.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Gathered {
    /// The owners that were called, the key's owner first, each with its response. `None` if the call was still in flight
    /// when the quorum was reached or had become impossible.
    pub owners: Vec<(NodeId, Option<CallResponse>)>,
    /// How many owners had to answer.
    pub quorum: usize,
}

impl Gathered {
    /// How many owners have run the call and answered.
    pub fn answered(&self) -> usize {
        self.owners.iter().flat_map(|(_, response)| response).filter(|response| is_ok(response)).count()
    }

    /// Whether enough owners have answered.
    pub fn is_reached(&self) -> bool {
        self.answered() >= self.quorum
    }
}

fn is_ok(response: &CallResponse) -> bool {
    matches!(response.outcome, Outcome::Ok(_))
}

fn has_joiners(view: &View) -> bool {
    view.members().any(|member| member.is_in_service() && member.record.phase() == Phase::Joining)
}

impl CallRequest {
    /// The same call, addressed to one node.
    fn at(&self, node: NodeId, scope: Scope) -> CallOptions {
        self.options.clone().at(node, scope)
    }
}

impl Host {
    /// Makes the calls, at most [`CALLS_AT_ONCE_MAX`] at a time, and returns their responses in the same order. All
    /// deadlines count from now.
    async fn each(&self, requests: impl Iterator<Item = CallOptions>) -> Vec<CallResponse> {
        let started = self.0.calls.clock.now();
        let calls = requests.enumerate().map(|(index, options)| async move {
            let timeout = options.timeout.saturating_sub(self.0.calls.clock.now().since(started));
            (index, self.0.calls.call(CallOptions { timeout, ..options }).await)
        });
        // Unordered, so that a slow call blocks only its own slot.
        let mut responses: Vec<_> =
            futures_util::stream::iter(calls).buffer_unordered(CALLS_AT_ONCE_MAX).collect().await;
        responses.sort_unstable_by_key(|(index, _)| *index);
        responses.into_iter().map(|(_, response)| response).collect()
    }

    pub async fn call_each(&self, requests: impl IntoIterator<Item = CallRequest>) -> Vec<CallResponse> {
        self.each(requests.into_iter().map(|request| request.options)).await
    }

    pub async fn call_owners(&self, mut request: CallRequest, count: u8, quorum: usize) -> Gathered {
        // The calls run in tasks of their own.
        trace::capture(&mut request.options.payload.context);
        let count = count.min(OWNERS_MAX);
        let payload = &request.options.payload;
        let hash = self.hash(&payload.key);
        let owners_in = |view: &View| view.routes(&payload.service).owners(hash, usize::from(count));
        // The members that are about to take keys may complete the quorum.
        let is_settled = |view: &View| owners_in(view).len() >= quorum || !has_joiners(view);
        let view = self.await_members(&mut request.options.timeout, is_settled).await;
        let nodes = view.map(|view| owners_in(&view)).unwrap_or_default();
        let owners = nodes.into_iter().map(|owner| (owner, None)).collect();
        let mut gathered = Gathered { owners, quorum };
        if gathered.owners.len() < quorum {
            return gathered;
        }
        let mut in_flight = JoinSet::new();
        for (index, (node, _)) in gathered.owners.iter().enumerate() {
            let calls = Arc::clone(&self.0.calls);
            let options = request.at(*node, Scope::Owners(count));
            in_flight.spawn_on(async move { (index, calls.call(options).await) }, self.0.calls.runtime());
        }
        let mut ok = 0;
        let mut failed = 0;
        while ok < quorum
            && gathered.owners.len() - failed >= quorum
            && let Some(finished) = in_flight.join_next().await
        {
            let Ok((index, response)) = finished else {
                failed += 1;
                continue;
            };
            if is_ok(&response) {
                ok += 1;
            } else {
                failed += 1;
            }
            gathered.owners[index].1 = Some(response);
        }
        in_flight.detach_all();
        gathered
    }

    pub fn call_member(&self, node: NodeId, request: CallRequest) -> impl Future<Output = CallResponse> + Send + '_ {
        self.0.calls.call(request.at(node, Scope::Members))
    }

    pub async fn call_members(&self, request: CallRequest) -> Vec<(NodeId, CallResponse)> {
        let stays = |member: &Member| member.is_in_service() && member.record.phase() != Phase::Draining;
        self.call_members_that(stays, request).await
    }

    pub async fn call_all_members(&self, request: CallRequest) -> Vec<(NodeId, CallResponse)> {
        self.call_members_that(|member| member.state.is_present(), request).await
    }

    async fn call_members_that(
        &self,
        is_called: fn(&Member) -> bool,
        mut request: CallRequest,
    ) -> Vec<(NodeId, CallResponse)> {
        let mut nodes = Vec::new();
        if let Some(view) = self.await_members(&mut request.options.timeout, |_| true).await {
            let routes = view.routes(&request.options.payload.service);
            let called = view.members().filter(|member| is_called(member) && !routes.is_lacking_at(member));
            nodes.extend(called.map(|member| member.record.id()));
        }
        if nodes.is_empty() {
            // An empty list would look like a complete result.
            return vec![(self.id(), self.0.calls.not_executed(Why::NoOwner))];
        }
        self.call_nodes(nodes, &request).await
    }

    /// Waits for a view that has the cluster's members and is settled, at the cost of `timeout`. `None` if there is none in time.
    async fn await_members(&self, timeout: &mut Duration, is_settled: impl Fn(&View) -> bool) -> Option<Arc<View>> {
        let is_usable = |view: &View| view.knows_members() && is_settled(view);
        let view = self.view();
        if is_usable(&view) {
            return Some(view);
        }
        let deadline = self.clock().now() + *timeout;
        let ending = self.calls().ending();
        let view = tokio::select! {
            biased;
            // First, because the node's timers end with it.
            () = ending.cancelled() => None,
            view = self.wait_for(is_usable) => view,
            () = self.calls().within(self.clock().wait_until(deadline)) => None,
        };
        *timeout = deadline.since(self.clock().now());
        view
    }

    pub(super) async fn call_nodes(&self, nodes: Vec<NodeId>, request: &CallRequest) -> Vec<(NodeId, CallResponse)> {
        // Collected first: with a closure over references across the `await`, the compiler would not take this future for `Send`.
        let requests: Vec<CallOptions> = nodes.iter().map(|node| request.at(*node, Scope::Members)).collect();
        let responses = self.each(requests.into_iter()).await;
        nodes.into_iter().zip(responses).collect()
    }
}
