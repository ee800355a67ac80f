//! Finds actors that wait for each other.
//!
//! An actor's mailbox knows which actors it is calling. When the command of one actor has waited at another one for a while, the
//! owner follows these calls through the cluster. If they lead back to the sender, the command would wait until its timeout.

use std::collections::VecDeque;
use std::time::Duration;

use swimring_membership::Backoff;
use swimring_work::handover::mailbox::ActorId;

use super::inbox::Inbox;
use super::routing::Route;
use crate::Swimring;

/// The pauses before each search. Most commands are taken sooner, and cost none.
const SEARCH_AFTER: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(2));
const QUESTION_TIMEOUT: Duration = Duration::from_secs(1);
/// Most actors that one search visits.
const VISITS_MAX: usize = 64;

tokio::task_local! {
    /// The actor whose task runs.
    pub(super) static CURRENT: Inbox;
}

/// An actor waits for another one, until this is dropped.
pub(super) struct Waiting {
    caller: Inbox,
    callee: ActorId,
}

impl Waiting {
    /// `None` outside the task of an actor.
    pub(super) fn begin(callee: impl FnOnce() -> ActorId) -> Option<Self> {
        let caller = CURRENT.try_with(Inbox::clone).ok()?;
        let callee = callee();
        caller.with_mailbox(|mailbox| mailbox.begin_call(callee.clone()));
        Some(Self { caller, callee })
    }

    pub(super) fn caller(&self) -> ActorId {
        self.caller.id()
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.caller.with_mailbox(|mailbox| mailbox.end_call(&self.callee));
    }
}

/// Waits until `sender` and `receiver` are part of a cycle, and returns the names of its actors. Their keys may be secrets.
pub(super) async fn wait_for_cycle(node: &Swimring, sender: &ActorId, receiver: &ActorId) -> String {
    let mut pause = Duration::ZERO;
    loop {
        pause = SEARCH_AFTER.after(pause);
        tokio::time::sleep(pause).await;
        let Some(path) = find_path(node, receiver, sender).await else { continue };
        // The owners answer one after the other, so the first call may have ended before the last one began.
        if find_path(node, receiver, sender).await.as_ref() == Some(&path) {
            let names = Vec::from_iter([sender].into_iter().chain(&path).map(|actor| actor.name.as_str()));
            return names.join(" -> ");
        }
    }
}

/// The actors from `first` to `last`, if each one waits for the next, and the last one for the first.
async fn find_path(node: &Swimring, first: &ActorId, last: &ActorId) -> Option<Vec<ActorId>> {
    let mut visited = vec![first.clone()];
    let mut paths = VecDeque::from([visited.clone()]);
    while let Some(path) = paths.pop_front() {
        let actor = path.last()?;
        let deadline = node.host.clock().now() + QUESTION_TIMEOUT;
        let blockers = Route::to_actor(node, actor).ask_for_blockers(deadline).await.unwrap_or_default();
        if actor == last {
            return blockers.contains(first).then_some(path);
        }
        for blocker in blockers {
            if (visited.len() < VISITS_MAX || blocker == *last) && !visited.contains(&blocker) {
                visited.push(blocker.clone());
                paths.push_back(path.iter().cloned().chain([blocker]).collect());
            }
        }
    }
    None
}
