//! Follows the view, and closes the connections for calls to members that are down or have left.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use swimring_membership::{Instance, Peer, State};

use super::Host;
use crate::calls::{Calls, Gone};
use crate::spawning::spawn;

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
                spawn(forget_once_silent(Arc::clone(calls), peer, instance));
            }
        }
    }
}

/// The news that a member has left may be false. It then refutes that, and continues answering meanwhile.
async fn forget_once_silent(calls: Arc<Calls>, peer: Peer, process: Instance) {
    loop {
        tokio::time::sleep(LAST_RESPONSES_TIMEOUT).await;
        if calls.view().lists_as_present(process) {
            return;
        }
        if !calls.is_lively(process) {
            return calls.forget(peer, process.life);
        }
    }
}
