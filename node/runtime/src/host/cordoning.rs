//! How a running node gives up its keys and takes them again: for a cordon, a hand-over, or an application that is not ready.

use futures_util::future::OptionFuture;
use swimring_membership::{Member, OfferId, State, StopStage};
use swimring_proto::eligibility::Reason;
use swimring_proto::winding_down::Cordon;
use tokio::sync::oneshot;

use super::Host;
use crate::gossip::ControlRequest;
use crate::keeper::Prefill;
use crate::log_event;

impl Host {
    pub async fn cordon(&self, cordoned: bool) {
        if !cordoned {
            self.ask(ControlRequest::RevokeHandOver).await;
        }
        let since = self.0.gossip.cordon.lock().map_or(self.clock().now(), |cordon| cordon.since);
        self.set_cordon(cordoned.then_some(Cordon { since, is_hand_over: false })).await;
    }

    pub async fn uncordon(&self) {
        self.cordon(false).await;
    }

    /// Cordons this node. Returns false if it keeps its keys, because no member would own them and every call would fail.
    pub(super) async fn cordon_unless_last(&self) -> bool {
        let view = self.newest_view().await;
        if !view.member(view.me().node).is_some_and(Member::serves) {
            // This node has no keys that need a successor.
            self.cordon(true).await;
            return true;
        }
        if !self.has_successor().await {
            return false;
        }
        self.cordon(true).await;
        let is_last = !self.has_successor().await;
        if is_last {
            // The other owners were cordoned at the same time.
            self.cordon(false).await;
        }
        !is_last
    }

    /// Whether other live members take this node's keys: those of the ring, and those of each of its services. Uses everything that
    /// the node knows now, because another owner may have been cordoned a moment ago. Suspects do not count, because they may be dead.
    pub(super) async fn has_successor(&self) -> bool {
        let view = self.newest_view().await;
        let me = view.me().node;
        let Some(offers) = view.member(me).map(|own| own.record.offers()) else { return true };
        let is_taken_over = |service: Option<OfferId>| {
            let routes = view.routes_by_id(service);
            view.members()
                .any(|member| member.record.id() != me && member.state == State::Alive && routes.takes_keys(member))
        };
        let is_in_ring = offers.services_only_weight.is_none();
        let mut services = offers.services.iter().flatten();
        (!is_in_ring || is_taken_over(None)) && services.all(|service| is_taken_over(Some(*service)))
    }

    /// Begins or ends a cordon that outlasts restarts. Returns whether the state directory has the change.
    pub(super) async fn keep_cordon(&self, is_kept: bool) -> bool {
        let cordon = is_kept.then(|| Cordon { since: self.clock().now(), is_hand_over: false });
        *self.0.gossip.kept_cordon.lock() = cordon;
        let (done, stored) = oneshot::channel();
        self.ask(ControlRequest::KeepCordon(is_kept, done)).await;
        stored.await == Ok(true)
    }

    /// Tells the other members that this node is about to stop, and still serves its clients.
    pub async fn announce_hand_over(&self) {
        self.publish_stage(StopStage::ServesClients).await;
    }

    /// Gives up the keys for a successor. If none stays, the node's shutdown takes them back.
    pub async fn cordon_for_hand_over(&self) {
        if self.0.gossip.cordon.lock().is_none() {
            self.set_cordon(Some(Cordon { since: self.clock().now(), is_hand_over: true })).await;
        }
    }

    /// For a shutdown in which no owner stays.
    pub(super) async fn take_keys_back(&self) {
        self.note_readiness(true);
        self.set_reason(Reason::NotReady, false).await;
        self.set_cordon(None).await;
    }

    async fn set_cordon(&self, cordon: Option<Cordon>) {
        if cordon.is_some() {
            log_event!(self.log(), INFO, event = "draining", "this node is cordoned: it gives up its keys");
        } else if self.0.gossip.kept_cordon.lock().is_some() {
            tracing::info!("{}", Reason::KeptCordon.text());
        } else if self.0.gossip.not_ready.lock().is_some() {
            tracing::info!("this node is not cordoned, and takes keys once its application is ready");
        } else {
            log_event!(self.log(), INFO, event = "ready", "this node takes keys again");
            self.tasks().forget_unsaved_actors();
        }
        *self.0.gossip.cordon.lock() = cordon;
        let (done, applied) = oneshot::channel();
        self.ask(ControlRequest::Cordon(cordon.is_some(), done)).await;
        // If the node has ended, it owns no keys.
        _ = applied.await;
    }

    pub async fn set_ready(&self, is_ready: bool) {
        if self.note_readiness(is_ready) {
            if is_ready {
                log_event!(self.log(), INFO, event = "ready", "the application of this node is ready");
                self.tasks().forget_unsaved_actors();
            } else {
                log_event!(
                    self.log(),
                    INFO,
                    event = "draining",
                    "the application of this node is not ready, so the node gives up its keys"
                );
            }
        }
        self.set_reason(Reason::NotReady, !is_ready).await;
        self.newest_view().await;
    }

    /// Returns whether that is a change.
    fn note_readiness(&self, is_ready: bool) -> bool {
        let mut not_ready = self.0.gossip.not_ready.lock();
        let was_ready = not_ready.is_none();
        if is_ready {
            *not_ready = None;
        } else {
            not_ready.get_or_insert(Cordon { since: self.clock().now(), is_hand_over: true });
        }
        is_ready != was_ready
    }

    /// Lets the other owners copy what they will keep without this node, which serves its keys meanwhile.
    pub async fn prefill_successors(&self) {
        OptionFuture::from(self.keeper().map(|keeper| keeper.prefill(Prefill::Successors))).await;
    }

    /// `None` while the node takes keys.
    pub(super) fn present_cordon(&self) -> Option<Cordon> {
        let cordon = *self.0.gossip.cordon.lock();
        let not_ready = *self.0.gossip.not_ready.lock();
        let kept = *self.0.gossip.kept_cordon.lock();
        cordon.into_iter().chain(kept).chain(not_ready).reduce(Cordon::and)
    }
}
