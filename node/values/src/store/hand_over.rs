//! Gives a leaving node's values to the other members. [`Patience`] decides for how long the node waits.

use std::time::Duration;

use futures_util::future::join;
use swimring_membership::State;
use swimring_proto::rebalancing::Patience;
use swimring_proto::view::View;
use swimring_proto::winding_down::Others;
use swimring_runtime::host::Host;

use super::{Replica, Store};
use crate::node::Values;

/// How often the node checks whether other nodes have its values.
const POLL_EVERY: Duration = Duration::from_millis(20);
/// The pause between two questions to the other members.
const ASK_EVERY: Duration = Duration::from_millis(500);

impl Values {
    /// For an application that stops its own server next: gives up the keys even without values, and returns once the members know.
    pub async fn hand_over_keys(&self) -> bool {
        let host = self.host();
        if is_only_member(&host.view()) {
            return self.hand_over().await;
        }
        host.announce_hand_over().await;
        let has_values = self.store().is_some_and(|store| !store.is_empty());
        if has_values && Others::of(&host.view()).has_successor {
            host.prefill_successors().await;
        }
        host.cordon_for_hand_over().await;
        let takeover = async {
            match self.store() {
                Some(store) if has_values => await_takeover(host, store).await,
                store => store.is_none_or(has_left_replicas),
            }
        };
        let (is_taken_over, ()) = join(takeover, host.inform_members()).await;
        is_taken_over
    }

    /// Prefills the successors, gives up the keys, and waits until other nodes have the values. Returns false if progress has
    /// stopped before that, or if they have no room for all replicas.
    pub async fn hand_over(&self) -> bool {
        let host = self.host();
        let Some(store) = self.store() else { return true };
        // The only node of a cluster keeps its keys, because clients still ask for them.
        if store.is_empty() || is_only_member(&host.view()) {
            return has_left_replicas(store);
        }
        if Others::of(&host.view()).has_successor {
            host.prefill_successors().await;
        }
        host.cordon_for_hand_over().await;
        await_takeover(host, store).await
    }
}

fn is_only_member(view: &View) -> bool {
    view.members().all(|member| member.record.id() == view.me().node || member.state == State::Left)
}

async fn await_takeover(host: &Host, store: &Store) -> bool {
    let clock = host.calls().clock();
    let mut patience = Patience::new(clock.now());
    let mut ask_at = clock.now();
    loop {
        let now = clock.now();
        let left = store.leftovers();
        if left == 0 {
            return has_left_replicas(store);
        }
        let steps = store.with(Replica::steps_of_hand_over).unwrap_or(0);
        patience.note_leftovers(now, steps, store.follows_epochs());
        patience.note_progress(now, store.rebalancing());
        if patience.is_over(now) {
            tracing::warn!(
                left,
                "no other node has taken these values over: they are lost unless others have copies, or they are saved"
            );
            return false;
        }
        if now >= ask_at && patience.should_ask_others(now) {
            let progress = host.ask_about_rebalancing().await;
            patience.note_progress(clock.now(), progress);
            if store.with(Replica::has_member_without_shared_room).unwrap_or(false) {
                patience.note_answer_beside_retries(progress);
            }
            ask_at = clock.now() + ASK_EVERY;
        }
        clock.wait_until(now + POLL_EVERY).await;
    }
}

fn has_left_replicas(store: &Store) -> bool {
    let values = store.with(Replica::unreplicated).unwrap_or(0);
    if values > 0 {
        tracing::warn!(
            values,
            "the other nodes have taken these values over, but are too full for all their replicas: add a member"
        );
    }
    values == 0
}
