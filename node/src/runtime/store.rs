//! The store of a node: carries the requests of [`proto::store`](crate::proto::store) to other nodes, and lets callers wait.

use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use memmap2::MmapMut;
use swimring_forwarder::wire::{Refusal, Scope};
use swimring_forwarder::{Outcome, Why};
use swimring_membership::{Instance, Instant};
use swimring_ring::KeyHash;
use tokio::sync::{Notify, oneshot};

use super::calls::{CallOptions, Calls};
use super::service::{Entry, Request, ServiceError, handler};
use crate::proto::link::Payload;
use crate::proto::store::cells::{Cells, Layout};
use crate::proto::store::entries::{KeyValue, StoreLimits};
use crate::proto::store::{
    Access, Answer, GROUPS_LOG2, MESSAGE_BYTES_MAX_MIN, Outgoing, Progress, StoreConfig, Surroundings,
};
use crate::proto::view::View;
use crate::telemetry::metrics;
use crate::transport::system::{OperatingSystem, System};

/// The service through which stores talk to each other.
pub(crate) const SERVICE: &str = "swimring.store";
/// How long a request to another store may take. A process that is gone is noticed earlier.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait before a call for a key that has just moved is tried again.
const RETRY_AFTER: Duration = Duration::from_millis(5);
/// Values of at least this many bytes get their own memory pages, which return to the system when the value is removed.
/// The allocator would keep them: after a thousand values of 1 MiB had expired, the process still held 1,066 of 1,126
/// MiB.
const OWN_PAGES_FROM: usize = 128 * 1_024;

type Caller = oneshot::Sender<()>;
/// The entries of a node, and what they are waiting for.
pub(crate) type Entries = crate::proto::store::Store<Caller>;

/// The entries of one node. Clones share them.
#[derive(Clone, Debug)]
pub struct Store(Arc<Shared>);

// A panic elsewhere leaves the entries whole, because nothing panics while it holds their lock.
impl UnwindSafe for Store {}
impl RefUnwindSafe for Store {}

#[derive(Debug)]
struct Shared {
    limits: StoreLimits,
    copies: u8,
    held: Mutex<Held>,
    /// The node's calls, once the store belongs to a node.
    calls: OnceLock<Weak<Calls>>,
    /// Whether everything was here once.
    was_complete: AtomicBool,
    /// Another store of the same node.
    next: OnceLock<Store>,
    /// Notified when something may have to be done earlier than planned.
    changed: Notify,
}

#[derive(Debug, Default)]
struct Held {
    /// Whether the node has another store, which talks to other nodes. This one drops what it loses.
    is_alone: bool,
    entries: Option<Entries>,
    /// The latest view that it follows.
    version: u64,
    /// The cells that the node owns by its latest ring, and the digest of that.
    owned: Option<(u128, Arc<Cells>)>,
    /// When the timers are looked at next.
    planned: Instant,
}

/// How an operation runs.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(crate) enum Mode {
    /// At the owner.
    Normal,
    /// Here, whoever the owner is.
    Anywhere,
}

/// What an operation on a key comes to.
pub(crate) enum Step<T> {
    /// It has run. The answer may depend on copies that do not exist yet.
    Done(T),
    /// The key belongs to another node.
    Elsewhere,
}

enum Attempt<T> {
    Elsewhere,
    /// The caller has to wait until the node serves the key.
    Claiming(oneshot::Receiver<()>),
    /// The answer has to wait for all of these.
    Done(T, Vec<oneshot::Receiver<()>>),
}

impl Default for Store {
    fn default() -> Self {
        Self::with_limits(StoreLimits::default())
    }
}

/// Most entries on one node.
pub const ENTRIES_MAX: usize = 1_000_000;
/// Most bytes of keys and values on one node.
pub const BYTES_MAX: usize = 1 << 30;

impl Store {
    /// A store with limits of its own.
    pub fn with_limits(limits: StoreLimits) -> Self {
        Self::new(limits, 1)
    }

    /// A store with limits of its own, whose key-value service keeps `copies` of each value at other nodes: at most
    /// [`COPIES_MAX`](crate::proto::store::entries::COPIES_MAX).
    pub fn new(limits: StoreLimits, copies: u8) -> Self {
        let (held, calls, was_complete) = (Mutex::default(), OnceLock::new(), AtomicBool::new(false));
        let (next, changed) = (OnceLock::new(), Notify::new());
        Self(Arc::new(Shared { limits, copies, held, calls, was_complete, next, changed }))
    }

    fn lock(&self) -> MutexGuard<'_, Held> {
        self.0.held.lock().expect("nothing panics while it holds the lock")
    }

    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        self.with(|entries| entries.entries().len()).unwrap_or(0)
    }

    /// Whether there are no entries.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// How many other nodes keep a copy of each value of the key-value service.
    pub(crate) fn copies(&self) -> u8 {
        self.0.copies
    }

    /// How many entries a node that has given up its keys still keeps for others, deletions included. 0 if no other member could
    /// take them.
    pub fn leftovers(&self) -> usize {
        self.with(Entries::leftovers).unwrap_or(0)
    }

    /// The limits.
    pub(crate) fn limits(&self) -> StoreLimits {
        self.0.limits
    }

    /// Whether this node has once served all keys that it owns, and made all copies.
    pub(crate) fn was_complete(&self) -> bool {
        self.0.was_complete.load(Relaxed) || self.with(Entries::is_complete).unwrap_or(true)
    }

    /// How many values there are at a place of the ring, and their bytes.
    pub(crate) fn at(&self, place: KeyHash) -> (usize, usize) {
        let now = self.now().unwrap_or_default();
        let found = self.with(|entries| {
            let group = entries.entries().group_of(place);
            let here =
                entries.entries().group(group).iter().filter(|entry| entry.place() == place && entry.is_live(now));
            here.fold((0, 0), |(count, bytes), entry| (count + 1, bytes + entry.content().value().len()))
        });
        found.unwrap_or_default()
    }

    /// What still moves.
    pub(crate) fn progress(&self) -> Progress {
        self.with(|entries| entries.progress()).unwrap_or_default()
    }

    /// The keys of a map that this node serves, from a group on, about [`KEYS_AT_ONCE`] of them. Also the group to continue with.
    pub(crate) fn keys(&self, map: &str, first: usize) -> (Vec<Vec<u8>>, Option<usize>) {
        let (now, prefix) = (self.now().unwrap_or_default(), stored_key(map, b""));
        let (mut keys, mut next) = (Vec::new(), first);
        // Each group by itself, so that no call waits long.
        while next < 1 << GROUPS_LOG2 {
            if keys.len() >= KEYS_AT_ONCE {
                return (keys, Some(next));
            }
            self.with(|entries| {
                let group = entries.entries().group(next).iter();
                let served =
                    group.filter(|entry| entry.is_live(now) && entries.access(entry.place()) == Access::Served);
                keys.extend(served.filter_map(|entry| Some(entry.content().key().strip_prefix(&*prefix)?.to_vec())));
            });
            next += 1;
        }
        (keys, None)
    }

    /// Looks at the entries, if there are any.
    pub(crate) fn with<R>(&self, look: impl FnOnce(&Entries) -> R) -> Option<R> {
        self.lock().entries.as_ref().map(look)
    }

    /// Changes the entries, no matter which node owns them.
    pub(crate) fn change<R: Default>(&self, change: impl FnOnce(&mut Entries) -> R) -> R {
        let mut held = self.lock();
        let changed = held.entries.as_mut().map(change).unwrap_or_default();
        if let Some(now) = self.now() {
            self.release(now, held);
        }
        changed
    }

    /// Waits until this node serves those keys of a group that it owns.
    pub(crate) async fn claimed(&self, group: usize) {
        let (caller, served) = oneshot::channel();
        self.change(|entries| entries.await_claim(KeyHash((group as u64) << (64 - GROUPS_LOG2)), caller));
        _ = served.await;
    }

    /// Waits until the last changes of the keys have their copies.
    pub(crate) async fn copied(&self, keys: &[impl AsRef<[u8]>]) {
        for copied in self.change(|entries| await_copies(entries, keys)) {
            _ = copied.await;
        }
    }

    /// Lets the store belong to a node. Only the first store of a node moves its entries to other nodes and back, and only if
    /// [`MESSAGE_BYTES_MAX_MIN`] fit into a call.
    pub(crate) fn bind(&self, calls: &Arc<Calls>) {
        _ = self.0.calls.set(Arc::downgrade(calls));
        let mut store = calls.store.get_or_init(|| self.clone());
        let is_alone = !Arc::ptr_eq(&store.0, &self.0) || calls.body_bytes_max < MESSAGE_BYTES_MAX_MIN;
        while !Arc::ptr_eq(&store.0, &self.0) {
            store = store.0.next.get_or_init(|| self.clone());
        }
        *self.lock() = Held { is_alone, ..Held::default() };
        self.observe_at(calls.clock().now(), &calls.view(), false);
    }

    /// The calls of the node that the store belongs to.
    pub(crate) fn calls(&self) -> Option<Arc<Calls>> {
        self.0.calls.get().and_then(Weak::upgrade)
    }

    /// The place of a key on the ring.
    pub(crate) fn place(&self, key: &[u8]) -> Option<KeyHash> {
        self.0.calls.get().and_then(Weak::upgrade).map(|calls| calls.hash(key))
    }

    /// The time of the node's clock.
    pub(crate) fn now(&self) -> Option<Instant> {
        self.0.calls.get().and_then(Weak::upgrade).map(|calls| calls.clock.now())
    }

    /// Follows a view. Called before the view is published, so that no operation runs under it earlier.
    pub(crate) fn observe(&self, view: &View, retaken: bool) {
        self.now().into_iter().for_each(|now| self.observe_at(now, view, retaken));
        self.0.next.get().into_iter().for_each(|next| next.observe(view, retaken));
    }

    fn observe_at(&self, now: Instant, view: &View, retaken: bool) {
        let layout = Layout::new(GROUPS_LOG2, view.placement().arcs_log2);
        let digest = view.ring().digest();
        let known = self.lock().owned.clone().filter(|(of, _)| *of == digest).map(|(_, owned)| owned);
        // Without the lock, because it looks at all arcs.
        let mut seen = Surroundings::of(view, layout, known.as_ref(), retaken);
        let calls = self.0.calls.get().and_then(Weak::upgrade);
        let message_bytes_max = calls.as_ref().map_or(usize::MAX, |calls| calls.body_bytes_max);
        let mut held = self.lock();
        if held.entries.is_some() && held.version > view.version() && !retaken {
            return;
        }
        let is_alone = held.is_alone || self.0.calls.get().is_none();
        if is_alone {
            seen.others.clear();
        }
        held.version = view.version().max(held.version);
        held.owned = Some((digest, Arc::clone(&seen.owned)));
        let entries = held.entries.get_or_insert_with(|| {
            let clock = calls.as_ref().map(|calls| calls.clock());
            let mut entries = Entries::new(StoreConfig {
                me: view.me().node,
                process_id: view.me().life,
                layout,
                limits: self.0.limits,
                message_bytes_max,
                seed: clock.as_ref().map_or_else(|| OperatingSystem.seed(), |clock| clock.system().seed()),
                allocate: content,
            });
            clock.iter().for_each(|clock| entries.set_time_of_day(now, clock.time_of_day()));
            entries
        });
        entries.observe(now, seen);
        if is_alone {
            entries.drop_lost(retaken);
        }
        self.release(now, held);
    }

    /// Wakes callers, and sends what the store has to say. Called after every change.
    fn release(&self, now: Instant, mut held: MutexGuard<'_, Held>) {
        let Held { entries: Some(entries), planned, .. } = &mut *held else { return };
        let released: Vec<Caller> = std::iter::from_fn(|| entries.poll_released()).collect();
        let requests: Vec<Outgoing> = std::iter::from_fn(|| entries.poll_request(now)).collect();
        if entries.is_due_before(now, *planned) {
            *planned = now;
            self.0.changed.notify_one();
        }
        drop(held);
        released.into_iter().for_each(|caller| _ = caller.send(()));
        let Some(calls) = self.0.calls.get().and_then(Weak::upgrade) else { return };
        for request in requests {
            let (store, runtime) = (self.clone(), calls.runtime().clone());
            runtime.spawn(store.carry(Arc::clone(&calls), request));
        }
    }

    /// Carries a request to another process, and its answer back.
    async fn carry(self, calls: Arc<Calls>, request: Outgoing) {
        let Outgoing { id, to, body } = request;
        let payload = Payload {
            service: SERVICE.into(),
            key: Bytes::from_static(b"store"),
            body: body.into(),
            scope: Scope::Members,
            context: Bytes::new(),
            duplex: false,
        };
        let options = CallOptions {
            payload,
            at: Some(to.node),
            hash: None,
            timeout: REQUEST_TIMEOUT,
            idempotent: true,
            duplex: None,
        };
        let response = calls.call(options).await;
        let answer = match &response.outcome {
            Outcome::Ok(body) => Answer::Body(body),
            Outcome::NotExecuted(no) if matches!(no.why(), Why::Refused(Refusal::NoService)) => Answer::Unable,
            _ => Answer::Failed,
        };
        let now = calls.clock().now();
        drop(calls);
        let mut held = self.lock();
        held.entries.iter_mut().for_each(|entries| entries.handle_answer(now, id, answer));
        self.release(now, held);
    }

    /// Answers another store.
    fn answer(&self, now: Instant, from: Instance, body: &[u8]) -> Bytes {
        let mut held = self.lock();
        let answer = held.entries.as_mut().map(|entries| entries.handle_request(now, from, body));
        self.release(now, held);
        answer.unwrap_or_default().into()
    }

    /// Runs an operation as soon as this node serves the key of the request, and returns its answer once the last changes of
    /// `keys` have their copies. An answer that does not leave this node depends on none.
    pub(crate) async fn run<T>(
        &self,
        request: &Request,
        keys: &[&[u8]],
        mode: Mode,
        mut operation: impl FnMut(&mut Entries, Instant) -> T,
    ) -> Step<T> {
        if self.0.calls.get().is_none() {
            self.observe_if_newer(request);
        }
        loop {
            match self.attempt(request, keys, mode, &mut operation) {
                Attempt::Elsewhere => return Step::Elsewhere,
                Attempt::Claiming(served) => _ = served.await,
                Attempt::Done(answer, copied) => {
                    for copied in copied {
                        _ = copied.await;
                    }
                    return Step::Done(answer);
                }
            }
        }
    }

    fn attempt<T>(
        &self,
        request: &Request,
        keys: &[&[u8]],
        mode: Mode,
        operation: &mut impl FnMut(&mut Entries, Instant) -> T,
    ) -> Attempt<T> {
        let now = self.now().unwrap_or(request.received);
        let mut held = self.lock();
        let Some(entries) = &mut held.entries else { return Attempt::Elsewhere };
        let attempt = match entries.access(request.hash) {
            Access::Elsewhere if mode != Mode::Anywhere => return Attempt::Elsewhere,
            Access::Claiming if mode != Mode::Anywhere => {
                let (caller, served) = oneshot::channel();
                entries.await_claim(request.hash, caller);
                Attempt::Claiming(served)
            }
            _ => {
                let answer = operation(entries, now);
                Attempt::Done(answer, await_copies(entries, keys))
            }
        };
        self.release(now, held);
        attempt
    }

    /// A store without a node follows the views under which its requests run.
    fn observe_if_newer(&self, request: &Request) {
        let held = self.lock();
        let is_newer = held.entries.is_none() || held.version < request.view.version();
        drop(held);
        if is_newer {
            self.observe_at(request.received, &request.view, false);
        }
    }

    /// Passes a request to the owner of its key, which has moved since this node accepted the request. Returns `None` if the
    /// owner has nothing to do with this store.
    pub(crate) async fn pass_on(
        &self,
        service: &'static str,
        request: &Request,
        idempotent: bool,
    ) -> Result<Option<Bytes>, ServiceError> {
        if self.lock().is_alone {
            return Ok(None);
        }
        loop {
            let Some(calls) = self.0.calls.get().and_then(Weak::upgrade) else { return Ok(None) };
            let payload = Payload {
                service: service.into(),
                key: request.key.clone(),
                body: request.body.clone(),
                scope: Scope::Owner,
                context: request.context.clone(),
                duplex: false,
            };
            let timeout = request.deadline.since(calls.clock().now());
            let options =
                CallOptions { payload, at: None, hash: Some(request.hash), timeout, idempotent, duplex: None };
            match calls.call(options).await.outcome {
                Outcome::Ok(body) => return Ok(Some(body)),
                Outcome::Executed(error) => return Err(ServiceError(error)),
                Outcome::NotExecuted(no) if matches!(no.why(), Why::Refused(Refusal::NoService)) => return Ok(None),
                Outcome::NotExecuted(_) => tokio::time::sleep(RETRY_AFTER).await,
                // The caller must not hear that it has not run. At its deadline, it hears that it may have.
                Outcome::Unknown(_) => std::future::pending().await,
            }
        }
    }

    /// Does what has to be done over time, until the node ends.
    pub(crate) async fn run_timers(self) {
        loop {
            let Some(calls) = self.0.calls.get().and_then(Weak::upgrade) else { return };
            let (clock, ending) = (calls.clock(), calls.ending());
            drop(calls);
            let Some(next) = self.handle_timeout(clock.now()) else {
                tokio::task::yield_now().await;
                continue;
            };
            tokio::select! {
                biased;
                () = self.0.changed.notified() => {}
                () = clock.wait_until(next) => {}
                () = ending.cancelled() => return,
            }
        }
    }

    /// Does a little of what has to be done by now. Returns when the next look is due, or `None` if there is more to do.
    fn handle_timeout(&self, now: Instant) -> Option<Instant> {
        let mut held = self.lock();
        let Held { entries, is_alone, planned, .. } = &mut *held;
        let entries = entries.as_mut()?;
        let has_more = entries.handle_timeout(now);
        let next = entries.poll_timeout(now).unwrap_or(now + Duration::from_secs(1));
        // Counting what is left takes as long as a turn, so do it after the last one.
        if !*is_alone && !has_more {
            metrics::observe_store(entries.entries(), &entries.progress());
        }
        *planned = next;
        if !self.0.was_complete.load(Relaxed) && entries.is_complete() && entries.owns_keys() {
            self.0.was_complete.store(true, Relaxed);
        }
        self.release(now, held);
        // Not in `planned`: `release` would find a timer that is due earlier, and wake this task again at once.
        (!has_more).then_some(next.max(now + TURN))
    }
}

/// What to wait for until the last changes of the keys have their copies.
pub(super) fn await_copies(entries: &mut Entries, keys: &[impl AsRef<[u8]>]) -> Vec<oneshot::Receiver<()>> {
    let mut waiting = Vec::new();
    for key in keys {
        entries.await_copies(key.as_ref(), || {
            let (caller, copied) = oneshot::channel();
            waiting.push(copied);
            caller
        });
    }
    waiting
}

/// How many keys are listed at once.
const KEYS_AT_ONCE: usize = 10_000;

/// The shortest time between two looks at the timers.
const TURN: Duration = Duration::from_millis(1);

/// The service that answers other stores. `store` returns the node's store, if it has one.
pub(crate) fn service(store: Arc<OnceLock<Store>>) -> Entry {
    let answer = move |request: Request| {
        let answer = store.get().map(|store| store.answer(request.received, request.caller, &request.body));
        std::future::ready(Ok(answer.unwrap_or_default()))
    };
    Entry::new(handler(answer)).quick().everywhere()
}

/// Joins the key and the value. A large value gets its own memory pages.
pub(crate) fn content(key: &[u8], value: &[u8]) -> KeyValue {
    if value.len() < OWN_PAGES_FROM {
        return KeyValue::new(key, value);
    }
    // Linux allows a process 65,530 mappings. Without a free one, the value gets ordinary memory.
    let Ok(mut pages) = MmapMut::map_anon(key.len() + value.len()) else { return KeyValue::new(key, value) };
    pages[..key.len()].copy_from_slice(key);
    pages[key.len()..].copy_from_slice(value);
    KeyValue::provided(Bytes::from_owner(pages), key.len())
}

/// The key under which a value of a map is stored: the name of the map, with its length, and the key.
pub(crate) fn stored_key(map: &str, key: &[u8]) -> Vec<u8> {
    [&[map.len() as u8], map.as_bytes(), key].concat()
}
