//! The stream of events that tells an application which arcs its node gains and loses.

use std::collections::VecDeque;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use arc_swap::ArcSwap;
use futures_util::stream::{BoxStream, Stream, StreamExt, unfold};
pub use swimring_proto::arcs::ArcEvent;
use swimring_proto::arcs::Arcs;
use swimring_proto::view::View;
use tokio::runtime::Handle;
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::lock::Lock;
use crate::os::system::spawn_blocking;
use crate::publisher::{Published, RingChange, listen};

/// A stream of the arcs that this node loses, wins, and expects to lose or win. The arcs that the node already owns
/// come first, as won.
///
/// Rings are compared on tokio's blocking threads, because that takes milliseconds for a million arcs.
pub struct ArcEvents(Lock<BoxStream<'static, ArcEvent>>);

impl ArcEvents {
    pub(crate) fn new(published: &Published, has_threads: bool) -> Self {
        let next = |mut follower: Follower| async move { Some((follower.next().await?, follower)) };
        // The mutex is never locked. It keeps the type `Sync`.
        Self(Lock::new(unfold(Follower::new(published, has_threads), next).fuse().boxed()))
    }

    /// Waits for the next event. Returns `None` once the node has ended. Cancel-safe.
    ///
    /// A receiver that falls too far behind first gets a `Lost` event for everything it had, then a `Won` event for
    /// everything it owns now.
    pub async fn next(&mut self) -> Option<ArcEvent> {
        StreamExt::next(self).await
    }
}

impl Stream for ArcEvents {
    type Item = ArcEvent;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<ArcEvent>> {
        self.0.get_mut().poll_next_unpin(context)
    }
}

impl fmt::Debug for ArcEvents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ArcEvents").finish_non_exhaustive()
    }
}

/// Follows rings and views, and compares them.
struct Follower {
    arcs: Arc<Lock<Arcs>>,
    rings: broadcast::Receiver<RingChange>,
    /// The fence of the last ring that was received.
    fence: u64,
    changed: watch::Receiver<u64>,
    view: Arc<ArcSwap<View>>,
    /// The comparison in progress.
    comparing: Option<JoinHandle<Vec<ArcEvent>>>,
    ready: VecDeque<ArcEvent>,
    has_threads: bool,
}

impl Follower {
    fn new(published: &Published, has_threads: bool) -> Self {
        let rings = listen(&published.rings);
        let mut changed = published.changed.clone();
        let view = Arc::clone(&published.view);
        changed.mark_changed();
        let arcs = Arcs::new(view.load().me().node, view.load().ring());
        Self {
            arcs: Arc::new(Lock::new(arcs)),
            rings,
            fence: 0,
            changed,
            view,
            comparing: None,
            ready: VecDeque::new(),
            has_threads,
        }
    }

    async fn next(&mut self) -> Option<ArcEvent> {
        loop {
            if let Some(comparing) = &mut self.comparing {
                let events = comparing.await;
                self.comparing = None;
                self.ready.extend(events.ok()?);
            }
            if let Some(event) = self.ready.pop_front() {
                return Some(event);
            }
            tokio::select! {
                biased;
                change = self.rings.recv() => match change {
                    Ok(RingChange { ring, passed, fence, retaken }) => {
                        self.fence = fence;
                        self.compare(move |arcs| arcs.next(&ring, retaken && !passed, fence));
                    }
                    Err(RecvError::Lagged(_)) => {
                        // The rings that are still queued are as old as the missed ones: skip them, and compare with
                        // the current view.
                        self.rings = self.rings.resubscribe();
                        self.changed.mark_changed();
                        let view = self.view.load_full();
                        self.compare(move |arcs| arcs.next(view.ring(), true, view.fence()));
                    }
                    Err(RecvError::Closed) => return None,
                },
                changed = self.changed.changed() => {
                    changed.ok()?;
                    let view = self.view.load_full();
                    // Rings arrive before the views that use them, so handle queued rings first.
                    if !self.rings.is_empty() {
                        self.changed.mark_changed();
                    } else if view.fence() >= self.fence {
                        self.compare(move |arcs| arcs.look(&view));
                    }
                }
            }
        }
    }

    fn compare(&mut self, compare: impl FnOnce(&mut Arcs) -> Vec<ArcEvent> + Send + 'static) {
        let arcs = Arc::clone(&self.arcs);
        let compare = move || compare(&mut arcs.lock());
        self.comparing = Some(spawn_blocking(self.has_threads, &Handle::current(), compare));
    }
}
