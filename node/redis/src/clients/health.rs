//! Sends clients away while their node cannot give them what they expect.
//!
//! A Redis client has one way to recover: its connection closes. It then connects again, perhaps to another node, and reads again
//! what it may have missed.

use std::time::Duration;

use swimring_membership::{Event, Member, State};
use swimring_runtime::host::CALL_TIMEOUT;
use swimring_values::store::Store;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::{sleep, timeout};

use super::list::Clients;
use crate::clients::context::Redis;

/// Only the end of a lease and of a wait for other nodes may come without a new view.
const CHECKED_EVERY: Duration = Duration::from_millis(500);
/// How long a client stays at a node that does not serve. Its first command may wait for the node to join.
const TOLERATED_FOR: Duration = CALL_TIMEOUT.saturating_add(Duration::from_secs(1));

/// Why this node runs no commands on keys. A node without keys of its own, such as a cordoned one, forwards them.
pub(super) fn obstacle(redis: &Redis) -> Option<&'static str> {
    let view = redis.host().view();
    if redis.store().is_some_and(Store::is_awaiting_nodes) {
        Some("the cluster waits for nodes with saved values, see `swimring status`")
    } else if !view.has_joined() {
        Some("this node has not joined its cluster")
    } else if !redis.host().has_majority() {
        Some("this node reaches no majority of its cluster")
    } else if view.member(view.me().node).is_some_and(is_ejected) {
        Some("the cluster has ejected this node, see `swimring status`")
    } else {
        None
    }
}

fn is_ejected(member: &Member) -> bool {
    member.record.is_ejected()
}

/// Like [`obstacle`], but gives a node that has just started time to join, as commands on keys do.
pub(super) async fn lasting_obstacle(redis: &Redis) -> Option<&'static str> {
    let left = CALL_TIMEOUT.saturating_sub(redis.host().uptime());
    if obstacle(redis).is_some() && !left.is_zero() {
        _ = timeout(left, redis.host().wait_for(|_| obstacle(redis).is_none())).await;
    }
    obstacle(redis)
}

/// Closes the connections that have become useless. Returns when the node has ended.
pub(super) async fn send_clients_away(redis: &Redis, clients: &Clients) {
    let mut views = redis.host().changes();
    let mut events = redis.host().events();
    let mut has_served = false;
    let mut has_been_away = false;
    loop {
        match obstacle(redis) {
            Some(why) => {
                let tolerated = if std::mem::take(&mut has_served) { Duration::ZERO } else { TOLERATED_FOR };
                has_been_away |= tolerated.is_zero() || redis.host().uptime() > CALL_TIMEOUT;
                let closed = clients.dismiss(|client| client.age() >= tolerated);
                if closed > 0 && tolerated.is_zero() {
                    tracing::warn!(
                        closed,
                        why,
                        "closed the connections of Redis clients, so that they try another node"
                    );
                }
            }
            None => {
                has_served = true;
                if std::mem::take(&mut has_been_away) {
                    clients.dismiss(|client| client.is_subscriber());
                }
            }
        }
        tokio::select! {
            biased;
            changed = views.changed() => if changed.is_err() { return },
            event = events.recv() => match event {
                Ok(event) => has_been_away |= has_missed_messages(redis, &event),
                Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return,
            },
            () = sleep(CHECKED_EVERY) => {}
        }
    }
}

/// Members send no messages to a node that they count as dead. Under the majority rule, only the opinion of the majority matters,
/// and the lease shows that.
fn has_missed_messages(redis: &Redis, event: &Event) -> bool {
    let was_removed = matches!(event, Event::Removed { .. } | Event::Refuted { against: State::Down, .. });
    was_removed && !redis.store().is_some_and(Store::obeys_majority)
}
