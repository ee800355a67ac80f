//! Calls for keys that this node owns: they begin in the caller's thread, without a queue or a contended lock.

use std::mem::take;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, TryLockError};

use arc_swap::{ArcSwap, Cache};
use bytes::Bytes;
use swimring_forwarder::{Outcome, Resolution, Unknown};
use swimring_membership::Instant;
use swimring_proto::link::Payload;
use swimring_proto::view::{View, listed_id};
use swimring_ring::KeyHash;

use super::in_flight::InFlight;
use super::{CallOptions, CallResponse, Calls, outcome_of, within_limit};
use crate::sabotage;
use crate::service::{self, Begun, CallParts, HandlerResult, Handles, Remaining};

/// Number of caches. More threads than this share them.
const CACHES: usize = 32;

/// One cache for each thread that makes calls. Without the caches, a local call takes a fifth longer, and nearly twice
/// as long while another thread makes calls.
pub(super) struct CallerThreads(Box<[CallerThread]>);

/// The cache of one thread. Aligned to two cache lines, so that the writes of one thread do not slow down another.
#[repr(align(128))]
struct CallerThread {
    cache: Mutex<ThreadCache>,
    /// Calls that succeeded while `cache` was locked. Only the thread that holds that lock writes this.
    succeeded: AtomicU64,
    /// A copy of the cache's `served`, which can be read without the lock.
    served: AtomicU64,
}

/// What one call can reuse from the call before.
struct ThreadCache {
    view: ThreadView,
    handles: Handles,
    /// How many calls of the node's load have begun with this cache.
    served: u64,
}

/// A copy of the published view for one thread. Every request holds a reference to its view; with one shared counter,
/// CPUs would contend for it at every call.
struct ThreadView {
    published: Cache<Arc<ArcSwap<View>>, Arc<View>>,
    copied: Arc<View>,
    /// The thread's copy. At first the published view itself.
    copy: Arc<View>,
}

impl ThreadView {
    fn new(published: &Arc<ArcSwap<View>>) -> Self {
        let copied = published.load_full();
        Self { published: Cache::new(Arc::clone(published)), copy: Arc::clone(&copied), copied }
    }

    fn load(&mut self) -> &Arc<View> {
        let published = self.published.load();
        if !Arc::ptr_eq(published, &self.copied) {
            self.copied = Arc::clone(published);
            self.copy = Arc::new(View::clone(published));
        }
        &self.copy
    }
}

/// How far a call came without waiting.
pub(super) enum LocalStart<'a> {
    /// The handler has finished on this node, under this fence.
    Finished(u64, HandlerResult),
    /// The handler has begun on this node, under this fence, and has to wait. The call ends at the deadline at the
    /// latest.
    Waiting(u64, Remaining, Instant, InFlight<'a>),
    /// The call has to take the general path. Holds the key's owner if it was looked up.
    NotStarted(Option<Resolution>, InFlight<'a>),
}

impl ThreadCache {
    fn new(view: &Arc<ArcSwap<View>>) -> Self {
        Self { view: ThreadView::new(view), handles: Handles::default(), served: 0 }
    }
}

impl CallerThreads {
    pub(super) fn new(view: &Arc<ArcSwap<View>>) -> Self {
        let thread = || CallerThread {
            cache: Mutex::new(ThreadCache::new(view)),
            succeeded: AtomicU64::new(0),
            served: AtomicU64::new(0),
        };
        Self(std::iter::repeat_with(thread).take(CACHES).collect())
    }

    /// Returns the cache of the current thread.
    fn own(&self) -> &CallerThread {
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        thread_local!(static NUMBER: usize = NEXT.fetch_add(1, Ordering::Relaxed) % CACHES);
        &self.0[NUMBER.with(|number| *number)]
    }

    /// Returns the number of threads that are inside a call.
    pub(super) fn in_use(&self) -> usize {
        self.0.iter().filter(|thread| matches!(thread.cache.try_lock(), Err(TryLockError::WouldBlock))).count()
    }

    /// Returns how many calls have succeeded.
    pub(super) fn succeeded(&self) -> u64 {
        self.0.iter().map(|thread| thread.succeeded.load(Ordering::Relaxed)).sum()
    }

    /// Returns how many calls of the node's load have begun with a cache.
    pub(super) fn served(&self) -> u64 {
        self.0.iter().map(|thread| thread.served.load(Ordering::Relaxed)).sum()
    }
}

impl CallerThread {
    /// Counts a success without an atomic increment. The caller holds `cache`, so no other thread writes.
    fn count(&self) {
        self.succeeded.store(self.succeeded.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
    }
}

impl Calls {
    /// Begins a call whose key this node owns, and runs it as far as it gets without waiting. All other calls take the
    /// general path.
    pub(super) fn begin_locally(&self, now: Instant, hash: KeyHash, options: &mut CallOptions) -> LocalStart<'_> {
        if options.at.is_some() || sabotage::calls_are_misrouted() {
            return LocalStart::NotStarted(None, self.counts.begin());
        }
        let own = self.threads.own();
        let mut cache = match own.cache.try_lock() {
            Ok(cache) => cache,
            // An application's value panicked when it was dropped.
            Err(TryLockError::Poisoned(cache)) => cache.into_inner(),
            Err(TryLockError::WouldBlock) => return self.begin_uncached(now, hash, options),
        };
        let beginning = self.begin_with(&mut cache, now, hash, options);
        own.served.store(cache.served, Ordering::Relaxed);
        if matches!(beginning, LocalStart::Finished(_, Ok(_))) {
            own.count();
        }
        beginning
    }

    /// Begins a call without the cache, which is in use: the call comes from a handler that is itself just beginning,
    /// or from another thread with the same cache.
    fn begin_uncached(&self, now: Instant, hash: KeyHash, options: &mut CallOptions) -> LocalStart<'_> {
        let in_flight = self.counts.begin();
        let mut counter = self.served_counter();
        let mut cache = ThreadCache { served: counter.next, ..ThreadCache::new(self.routing.published()) };
        let beginning = self.begin_with(&mut cache, now, hash, options);
        counter.next = cache.served;
        if matches!(beginning, LocalStart::Finished(_, Ok(_))) {
            in_flight.succeeds();
        }
        beginning
    }

    fn begin_with(
        &self,
        cache: &mut ThreadCache,
        now: Instant,
        hash: KeyHash,
        options: &mut CallOptions,
    ) -> LocalStart<'_> {
        let view = cache.view.load();
        let found = view.routes(&options.payload.service).resolve(hash);
        let may_begin = found == Resolution::Here && options.duplex.is_none() && !options.timeout.is_zero();
        let is_held = || self.holds(view, now, options.payload.scope, || listed_id(&options.payload.service));
        if !may_begin || !self.is_confirmed(view, now) || is_held() {
            return LocalStart::NotStarted(Some(found), self.counts.begin());
        }
        let Some(entry) = self.services.find(&options.payload.service, options.payload.scope) else {
            return LocalStart::NotStarted(Some(found), self.counts.begin());
        };
        let fence = view.fence();
        let deadline = now + options.timeout;
        // Picked before the request takes the key.
        let sample = self.pick_local(cache.served, entry, &options.payload);
        let Payload { key, body, context, scope, .. } = &mut options.payload;
        let parts = CallParts { key: take(key), hash, scope: *scope, context: take(context) };
        let mut request = Some(parts.request(take(body), self.me, now, deadline, Arc::clone(view)));
        let begun = cache.handles.begin(entry, &mut request);
        // The general path counts a call that has not begun.
        if !matches!(begun, Begun::NotReady) {
            cache.served = cache.served.wrapping_add(entry.is_counted().into());
            if let Some(sample) = sample {
                self.load.record(*sample);
            }
        }
        match begun {
            Begun::Done(result) => LocalStart::Finished(fence, within_limit(result, self.body_bytes_max)),
            Begun::Waiting(remaining) => LocalStart::Waiting(fence, remaining, deadline, self.counts.begin()),
            Begun::NotReady => {
                if let Some(request) = request {
                    *key = request.key;
                    *body = request.body;
                    *context = request.context;
                }
                LocalStart::NotStarted(Some(found), self.counts.begin())
            }
        }
    }

    /// Waits until the handler ends or the deadline passes.
    pub(super) async fn end_locally(&self, deadline: Instant, remaining: Remaining) -> Outcome<Bytes> {
        tokio::select! {
            biased;
            // First, because the node's timers end with it, and the handler may use them.
            () = self.tasks.ended() => Outcome::Unknown(Unknown::Lost),
            result = service::end(remaining) => outcome_of(within_limit(result, self.body_bytes_max)),
            () = self.clock.wait_until(deadline) => Outcome::Unknown(Unknown::Deadline),
        }
    }

    pub(super) fn local_response(&self, fence: u64, outcome: Outcome<Bytes>) -> CallResponse {
        CallResponse { outcome, owner: Some(self.me.node), hops: 0, repeats: 0, fence }
    }
}
