//! Cordons a node for an operator, unless no other member could take its keys. [`Swimring::cordon`] does not check
//! that.

use swimring_membership::{Member, State};

use crate::Swimring;

/// Cordons `node`. Returns false if the node keeps its keys, because no member would own them and every call would
/// fail.
pub(crate) async fn cordon_unless_last(node: &Swimring) -> bool {
    let view = node.host.newest_view().await;
    if !view.member(view.me().node).is_some_and(Member::owns) {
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

/// Whether another live member takes keys. Uses everything that the node knows now, because another owner may have been
/// cordoned a moment ago. Suspects do not count, because they may be dead.
pub(crate) async fn has_successor(node: &Swimring) -> bool {
    let view = node.host.newest_view().await;
    let me = view.me().node;
    view.members().any(|member| member.record.id() != me && member.owns() && member.state == State::Alive)
}
