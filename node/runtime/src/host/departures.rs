//! Follows the view, and closes the connections for calls to members that are down or have left.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use swimring_membership::State;

use super::Host;
use crate::calls::Gone;

/// How long the connection to a member that has left is kept for its last responses.
const LAST_RESPONSES_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs until the node ends.
pub(super) async fn follow_departures(host: Host) {
    let calls = host.calls();
    // The processes that have left, and whose timeout is running.
    let mut leaving = BTreeSet::new();
    let mut before = host.view();
    while let Some(view) = host.wait_for(|view| !std::ptr::eq(view, &*before)).await {
        calls.stop_awaiting_gone(&before, &view);
        let gone = calls.connections().gone(&before, &view);
        before = view;
        leaving.retain(|left| gone.iter().any(|gone| gone.instance == *left));
        for Gone { peer, instance, state } in gone {
            if state != State::Left {
                calls.forget(peer, instance.life);
            } else if leaving.insert(instance) {
                // A member that has left may still be sending its last responses. One that is down sends nothing.
                let calls = Arc::clone(calls);
                tokio::spawn(async move {
                    tokio::time::sleep(LAST_RESPONSES_TIMEOUT).await;
                    // It may have refuted the news meanwhile.
                    if !calls.view().lists_as_present(instance) {
                        calls.forget(peer, instance.life);
                    }
                });
            }
        }
    }
}
