//! What a joining node does before it takes keys, so that calls for those keys wait for no ring, handshake or value.

use std::sync::Arc;
use std::time::Duration;

use swimring_membership::{Backoff, Phase};
use swimring_proto::bursts::{self, PendingChanges};
use swimring_proto::eligibility::Reason;
use swimring_proto::view::{View, ring_member};

use super::Host;
use super::room::Admitted;
use crate::calls::Calls;
use crate::keeper::{Keeper, Prefill};
use crate::publisher::Published;

/// How many dials are queued at once, and how often the node looks whether all have begun.
const DIALS_AT_ONCE: usize = 32;
const POLL_EVERY: Duration = Duration::from_millis(10);
/// The pauses while other reasons withhold the keys.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(50));
/// After this time the node takes keys anyway. Many members may be dead.
const DIALS_TIMEOUT: Duration = Duration::from_secs(45);

/// Tells the gossip thread when this node is prepared to take keys.
pub(super) async fn prepare(host: Host) {
    let calls = host.calls();
    let published = &host.0.gossip.published;
    published.has_ring.notified().await;
    let view = calls.view();
    let is_joining = view.member(calls.me.node).is_some_and(|me| me.record.phase() == Phase::Joining);
    if is_joining
        && let Some(keeper) = published.keeper.get()
        && bursts::takes_keys_from_most(&view)
    {
        let began = calls.clock.now();
        _ = tokio::time::timeout(DIALS_TIMEOUT, dial_all(calls, &view)).await;
        drop(view);
        let dials_took = calls.clock.now().since(began);
        await_turn(calls).await;
        if host.await_room(keeper.as_ref()).await == Admitted::Alone {
            prefill(calls, keeper.as_ref()).await;
            await_other_joiners(calls, published, dials_took).await;
        }
    }
    host.set_reason(Reason::Preparing, false).await;
}

/// Returns when the last dial has begun.
async fn dial_all(calls: &Arc<Calls>, view: &View) {
    let me = calls.me.node;
    let mut others: Vec<_> =
        view.members().filter(|member| member.is_in_service() && member.record.id() != me).collect();
    // Each joiner begins after its own id, so that not all dial the same members first.
    others.sort_by_key(|member| member.record.id() < me);
    for members in others.chunks(DIALS_AT_ONCE) {
        calls.dial_ahead(members);
        while calls.connections().has_dials_queued() {
            tokio::time::sleep(POLL_EVERY).await;
        }
    }
}

/// Waits until nothing else keeps the node from taking keys. Its store then has its files, and knows its mode.
async fn await_turn(calls: &Calls) {
    let mut pause = Duration::ZERO;
    while let Some(Reason::NoMajority | Reason::SeedsSilent | Reason::Unreached | Reason::Loading | Reason::CrashLoop) =
        calls.why_not_ready()
    {
        pause = BACKOFF.after(pause);
        tokio::time::sleep(pause).await;
    }
}

async fn prefill(calls: &Calls, keeper: &dyn Keeper) {
    let me = calls.view().member(calls.me.node).map(ring_member);
    if let Some(me) = me.filter(|_| calls.why_not_ready() == Some(Reason::Preparing)) {
        keeper.prefill(Prefill::Own(me)).await;
    }
}

/// Waits until another joiner takes keys, but not for long. The members then build one ring for several joiners.
async fn await_other_joiners(calls: &Calls, published: &Published, preparing_took: Duration) {
    let view = calls.view();
    let patience = PendingChanges::of(&view).patience_of_joiner(preparing_took);
    let ring = view.value_ring().digest();
    drop(view);
    _ = tokio::time::timeout(patience, published.wait_for(|view| view.value_ring().digest() != ring)).await;
}
