//! Cordons a node for an operator, unless no other member could take its keys. [`Swimring::cordon`] does not check
//! that.

use swimring_membership::{Member, OfferId, State};

use crate::Swimring;

/// Cordons `node`. Returns false if the node keeps its keys, because no member would own them and every call would
/// fail.
pub(crate) async fn cordon_unless_last(node: &Swimring) -> bool {
    let view = node.host.newest_view().await;
    if !view.member(view.me().node).is_some_and(Member::serves) {
        // This node has no keys that need a successor.
        node.cordon(true).await;
        return true;
    }
    if !has_successor(node).await {
        return false;
    }
    node.cordon(true).await;
    let is_last = !has_successor(node).await;
    if is_last {
        // The other owners were cordoned at the same time.
        node.cordon(false).await;
    }
    !is_last
}

/// Whether other live members take this node's keys: those of the ring, and those of each of its services. Uses everything that
/// the node knows now, because another owner may have been cordoned a moment ago. Suspects do not count, because they may be dead.
pub(crate) async fn has_successor(node: &Swimring) -> bool {
    let view = node.host.newest_view().await;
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
