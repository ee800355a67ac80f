//! One watch of the members' state: a subscription at each present member, and the mirror that they fill.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::StreamExt;
use swimring_membership::{Backoff, Formats, Instance, Member, codec};
use swimring_proto::member_state::{Batch, KEY_BYTES_MAX, Mirror, MirroredChange, NAME_BYTES_MAX, Subscription};
use swimring_proto::view::View;
use tokio::sync::Notify;
use tokio_util::codec::FramedRead;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{HEARTBEAT_EVERY, SERVICE, framing};
use crate::host::{Host, StreamRequest};
use crate::lock::Lock;

/// The pauses before a subscription is made again.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));
/// After so long without a batch, the watcher tests its connection. QUIC alone may need a minute to recover from heavy loss.
const TESTED_AFTER: Duration = HEARTBEAT_EVERY.saturating_add(Duration::from_secs(1));
/// After so long, both ends give the stream up. By then, the test has replaced a connection that was dead.
const GIVEN_UP_AFTER: Duration = Duration::from_secs(16);
/// No path is longer.
const PREFIX_BYTES_MAX: usize = NAME_BYTES_MAX + 1 + KEY_BYTES_MAX;

/// Its subscriptions end when it is dropped.
pub struct StateWatch {
    shared: Arc<Shared>,
    _following: DropGuard,
}

struct Shared {
    host: Host,
    prefix: String,
    /// `None` until the node knows the members.
    mirror: Lock<Option<Mirror>>,
    changed: Notify,
}

impl Host {
    /// Watches the paths that begin with `prefix`, at the members for which `is_watched` holds.
    pub fn watch_state(
        &self,
        prefix: String,
        is_watched: impl Fn(&Member) -> bool + Send + Sync + 'static,
    ) -> StateWatch {
        let matches_nothing = prefix.len() > PREFIX_BYTES_MAX;
        let is_author = Box::new(move |member: &Member| {
            let can_publish = member.record.formats().contains(Formats::PUBLISHED_STATE);
            member.state.is_present() && can_publish && !matches_nothing && is_watched(member)
        });
        let shared = Arc::new(Shared { host: self.clone(), prefix, mirror: Lock::default(), changed: Notify::new() });
        let following = spawn_guarded(self, follow_members(Arc::clone(&shared), is_author));
        StateWatch { shared, _following: following }
    }
}

impl StateWatch {
    /// `None` once the node has ended. It is cancel-safe.
    pub async fn next(&self) -> Option<MirroredChange> {
        self.wait_for(Mirror::poll_change).await
    }

    /// Waits until the node has joined, and each present member has sent its state. `None` if the node ends first.
    pub async fn read_complete<T>(&self, read: impl Fn(&Mirror) -> T) -> Option<T> {
        self.wait_for(|mirror| mirror.awaited().next().is_none().then(|| read(mirror))).await
    }

    /// `None` until the node has joined.
    pub fn read<T>(&self, read: impl FnOnce(&Mirror) -> T) -> Option<T> {
        self.shared.mirror.lock().as_ref().map(read)
    }

    async fn wait_for<T>(&self, poll: impl Fn(&mut Mirror) -> Option<T>) -> Option<T> {
        let ending = self.shared.host.calls().ending();
        loop {
            let changed = self.shared.changed.notified();
            if let Some(found) = self.shared.change(&poll).flatten() {
                return Some(found);
            }
            ending.run_until_cancelled(changed).await?;
        }
    }
}

impl Shared {
    fn test_connection(&self, author: Instance) {
        let calls = self.host.calls();
        if author.node != self.host.id() && !calls.is_leaving() {
            calls.ping(author);
        }
    }

    /// Changes the mirror, if there is one, and keeps the node's count of memory.
    fn change<T>(&self, change: impl FnOnce(&mut Mirror) -> T) -> Option<T> {
        let mut mirror = self.mirror.lock();
        let mirror = mirror.as_mut()?;
        let before = mirror.memory();
        let result = change(mirror);
        // The sum wraps around to the right number if the mirror has shrunk.
        self.host.calls().member_state().mirrored_bytes.fetch_add(mirror.memory().wrapping_sub(before), Relaxed);
        Some(result)
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.change(std::mem::take);
    }
}

/// The task ends with the guard, or with the node.
fn spawn_guarded(host: &Host, task: impl Future<Output = ()> + Send + 'static) -> DropGuard {
    let dropped = CancellationToken::new();
    let guard = dropped.clone().drop_guard();
    host.calls().spawn(async move { _ = dropped.run_until_cancelled(task).await });
    guard
}

async fn follow_members(shared: Arc<Shared>, is_author: Box<dyn Fn(&Member) -> bool + Send + Sync>) {
    let host = &shared.host;
    let mut subscriptions: BTreeMap<Instance, DropGuard> = BTreeMap::new();
    let mut removals = host.removals();
    let mut next = host.wait_for(View::knows_members).await;
    if let Some(view) = &next {
        // An empty mirror would look complete.
        shared.mirror.lock().insert(Mirror::default()).follow(view.members().filter(|member| is_author(member)));
    }
    while let Some(view) = next {
        // Members that have removed this node have closed its connections, and it may not have heard that.
        if std::mem::replace(&mut removals, host.removals()) != removals {
            subscriptions.clear();
        }
        let authors = shared.change(|mirror| {
            mirror.follow(view.members().filter(|member| is_author(member)));
            Vec::from_iter(mirror.authors())
        });
        let mut before = std::mem::take(&mut subscriptions);
        for author in authors.unwrap_or_default() {
            let subscribe = || spawn_guarded(host, stay_subscribed(Arc::clone(&shared), author));
            subscriptions.insert(author, before.remove(&author).unwrap_or_else(subscribe));
        }
        drop(before);
        shared.changed.notify_waiters();
        let version = view.version();
        drop(view);
        next = host.view_after(version).await;
    }
}

async fn stay_subscribed(shared: Arc<Shared>, author: Instance) {
    let mut pause = Duration::ZERO;
    loop {
        if subscribe(&shared, author).await > 0 {
            pause = Duration::ZERO;
        }
        pause = BACKOFF.after(pause);
        tokio::time::sleep(pause).await;
    }
}

/// Applies the batches of one stream until it breaks. Returns their number.
async fn subscribe(shared: &Shared, author: Instance) -> u64 {
    let mut key = Vec::new();
    codec::encode(&Subscription { process: author.life, prefix: shared.prefix.clone() }, &mut key);
    // Nothing has to be finished when a node leaves.
    let request = StreamRequest::new(SERVICE, key).at(author.node).idle_timeout(GIVEN_UP_AFTER).drain(Duration::ZERO);
    let stream = match shared.host.open_stream(request).await {
        Ok(stream) => stream,
        Err(why) => {
            tracing::debug!(member = %author.node, ?why, "cannot subscribe to the state of a member; trying again");
            shared.test_connection(author);
            return 0;
        }
    };
    let mut frames = FramedRead::new(stream.into_io(), framing());
    let mut batches = 0;
    loop {
        let Ok(next) = tokio::time::timeout(TESTED_AFTER, frames.next()).await else {
            shared.test_connection(author);
            continue;
        };
        let Some(Ok(frame)) = next else { return batches };
        let Ok(batch) = Batch::decode(&frame) else {
            tracing::warn!(member = %author.node, "a member has sent state that is not valid; subscribing again");
            return 0;
        };
        shared.change(|mirror| mirror.apply(author, batch));
        shared.changed.notify_waiters();
        batches += 1;
    }
}
