//! The store of a node: runs operations on its replica once it serves their keys, and lets their answers wait for copies.

use std::panic::{RefUnwindSafe, UnwindSafe};
use std::path::PathBuf;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use memmap2::MmapOptions;
use smallvec::SmallVec;
use swimring_forwarder::wire::Refusal;
use swimring_forwarder::{Outcome, Why};
use swimring_membership::Instant;
use swimring_proto::epochs::StoreStatus;
use swimring_proto::rebalancing::Estimator;
use swimring_ring::KeyHash;
use swimring_runtime::calls::retries::{Retries, is_refused_for_now};
use swimring_runtime::calls::{CallOptions, Calls, Cork};
use swimring_runtime::lock::Lock;
use swimring_runtime::majority::MajorityState;
use swimring_runtime::os::system::Clock;
use swimring_runtime::service::{HandlerError, Request};
use swimring_runtime::telemetry::event_log::EventLog;
use tokio::sync::{Notify, oneshot};

pub use self::contents::StoredData;
use self::effects::RecentFailures;
pub use self::files::offline::{LeftOut, SavedValues, suffix_of_saved_file};
use self::locking::Locked;
#[doc(hidden)]
pub use self::memory::ClientMemory;
pub use self::operations::{Copied, Mode, Retry, Step};
pub use self::reserving::Reservation;
use self::saving::Saving;
use self::time_of_day::DayOffset;
use crate::replica::stored::budget::Budget;
use crate::replica::stored::cells::Cells;
use crate::replica::stored::entries::{Eviction, KeyValue, Repacking, StoreLimits};

mod contents;
mod delays;
pub(super) mod driver;
mod effects;
mod files;
mod following;
pub(super) mod gaps;
mod hand_over;
pub(super) mod loading;
mod locking;
mod memory;
mod operations;
#[doc(hidden)]
pub mod options;
#[doc(hidden)]
pub mod pool;
mod prefill;
mod rebalancing;
mod reserving;
mod saving;
mod time_of_day;
mod tombstones;
#[doc(hidden)]
pub mod turns;

/// How long to wait before a call for a key that has just moved is tried again.
const RETRY_AFTER: Duration = Duration::from_millis(5);
/// Values of at least this many bytes get their own memory pages, which return to the system when the value is removed.
/// The allocator would keep them: after a thousand values of 1 MiB had expired, the process still held 1,066 of 1,126
/// MiB.
const OWN_PAGES_FROM: usize = 128 * 1_024;

/// What waits for a replica. It continues once all its clones are dropped, so an answer that waits for many copies is woken once.
pub type Caller = Arc<Doubt>;

/// Sends a message only if the caller's operation may not last.
#[derive(Debug)]
pub struct Doubt(Lock<Option<oneshot::Sender<()>>>);

impl Doubt {
    fn raise(&self) {
        if let Some(sender) = self.0.lock().take() {
            _ = sender.send(());
        }
    }
}

/// A caller, and what completes when it may continue.
#[doc(hidden)]
pub fn caller() -> (Caller, oneshot::Receiver<()>) {
    let (sender, released) = oneshot::channel();
    (Arc::new(Doubt(Lock::new(Some(sender)))), released)
}

/// The entries of a node, and what they are waiting for.
pub type Replica = crate::replica::Replica<Caller>;

/// The entries of one node. Clones share them.
#[derive(Clone, Debug)]
pub struct Store(Arc<Shared>);

// A panic elsewhere leaves the entries whole, and one under their lock ends the node.
impl UnwindSafe for Store {}
impl RefUnwindSafe for Store {}

#[derive(Debug)]
struct Shared {
    copies: u8,
    settings: Lock<Settings>,
    held: Mutex<Held>,
    /// Whether all members know sets, sorted sets, and the commands that came with them.
    has_collections: AtomicBool,
    has_queues: AtomicBool,
    has_patches: AtomicBool,
    /// In nanoseconds of the node's clock.
    ring_changed_at: AtomicU64,
    clients: Arc<ClientMemory>,
    /// Whether this node waits for nodes with saved values, and whether its claims wait for such a node.
    awaits_nodes: AtomicBool,
    awaits_files: AtomicBool,
    /// The node's calls and its clock, once the store belongs to a node.
    node: OnceLock<(Weak<Calls>, Clock)>,
    /// Empty without the majority rule.
    majority: OnceLock<Arc<MajorityState>>,
    /// Whether the initial hand-over has finished.
    was_complete: AtomicBool,
    day_offset: DayOffset,
    recent_failures: RecentFailures,
    /// Another store of the same node.
    next: OnceLock<Store>,
    /// Notified when something may have to be done earlier than planned.
    timers: Notify,
    /// Notified when there may be requests for other stores.
    requests: Notify,
    /// Notified when changes wait for the disk, and after each write to it.
    unsaved: Notify,
    saved: Notify,
}

#[derive(Debug, Default)]
struct Settings {
    limits: StoreLimits,
    eviction: Eviction,
    saving: Option<Arc<Saving>>,
    syncs: bool,
    saves_whole_values: bool,
    expected: usize,
    budget: Option<Budget>,
}

/// What the store's lock protects.
#[derive(Debug, Default)]
struct Held {
    /// Whether the node has another store, which talks to other nodes. This one drops what it loses.
    is_alone: bool,
    replica: Option<Replica>,
    /// The latest view that it follows.
    version: u64,
    /// The cells that the node owns by its latest ring, and the digest of that.
    owned: Option<(u128, Arc<Cells>)>,
    /// When the timers are looked at next.
    planned: Instant,
    /// When the memory is measured next.
    measure_at: Instant,
    repacking: Option<Repacking>,
    /// Held while the task that sends requests is about to look for some.
    cork: Option<Cork>,
    /// What the voters were last told.
    status: StoreStatus,
    /// Whether the node knows that its cluster is in use.
    has_reported_value: bool,
    estimator: Estimator,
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

    /// A store with limits of its own, whose key-value service keeps `copies` of each value at other nodes: at most 2.
    pub fn new(limits: StoreLimits, copies: u8) -> Self {
        Self(Arc::new(Shared {
            copies,
            settings: Lock::new(Settings { limits, ..Settings::default() }),
            held: Mutex::default(),
            has_collections: AtomicBool::new(false),
            has_queues: AtomicBool::new(false),
            has_patches: AtomicBool::new(false),
            ring_changed_at: AtomicU64::new(0),
            clients: Arc::default(),
            awaits_nodes: AtomicBool::new(false),
            awaits_files: AtomicBool::new(false),
            node: OnceLock::new(),
            majority: OnceLock::new(),
            was_complete: AtomicBool::new(false),
            day_offset: DayOffset::default(),
            recent_failures: RecentFailures::default(),
            next: OnceLock::new(),
            timers: Notify::new(),
            requests: Notify::new(),
            unsaved: Notify::new(),
            saved: Notify::new(),
        }))
    }

    /// Saves the values in a directory, so that they survive a stop of the whole cluster. A power cut costs the last second at most. Set it
    /// on all nodes, before the store is given to `Builder::store`. Default: values are in memory only.
    ///
    /// The node then takes no keys until the nodes with the other saved values are there.
    #[must_use]
    pub fn saved_in(self, directory: impl Into<PathBuf>) -> Self {
        self.save_in(directory.into());
        self
    }

    /// Acknowledges a write only once it is on the disks of all nodes that keep it, so that crashes and power cuts lose nothing.
    /// It needs [`saved_in`](Self::saved_in) and the majority rule. A node whose disk fails gives up its keys. Default: replies
    /// do not wait for the disk.
    #[must_use]
    pub fn synced(self) -> Self {
        self.settings().syncs = true;
        self
    }

    /// Saves each change as a whole value, and replaces data files that have only the changed parts. 0.1.5 can then read the files, so
    /// set this before a rollback. Default: a small change of a long value takes few bytes.
    #[must_use]
    pub fn saving_whole_values(self) -> Self {
        self.settings().saves_whole_values = true;
        self
    }

    pub(crate) fn save_in(&self, directory: PathBuf) {
        self.settings().saving = Some(Arc::new(Saving::new(std::path::absolute(&directory).unwrap_or(directory))));
    }

    pub(crate) fn save_directory(&self) -> Option<PathBuf> {
        Some(self.saving()?.directory.clone())
    }

    pub(crate) fn saves(&self) -> bool {
        self.saving().is_some()
    }

    pub(crate) fn syncs(&self) -> bool {
        self.settings().syncs
    }

    /// How many members to wait for if none of those that are there has [saved values](Self::saved_in). A node that has lost its disk
    /// cannot know otherwise that values exist. Default: 1.
    #[must_use]
    pub fn expecting(self, members: usize) -> Self {
        self.settings().expected = members;
        self
    }

    /// What the store does with a new value when it is full. Default: it refuses the value.
    #[must_use]
    pub fn evicting(self, policy: Eviction) -> Self {
        self.settings().eviction = policy;
        self.change(|replica| replica.set_eviction(policy));
        self
    }

    #[doc(hidden)]
    pub fn eviction(&self) -> Eviction {
        self.settings().eviction
    }

    /// Whether all members know sets, sorted sets, and the commands that came with them.
    #[doc(hidden)]
    pub fn has_collections(&self) -> bool {
        self.0.has_collections.load(Relaxed)
    }

    /// Whether all members have [`Formats::QUEUES`](swimring_membership::Formats::QUEUES).
    #[doc(hidden)]
    pub fn has_queues(&self) -> bool {
        self.0.has_queues.load(Relaxed)
    }

    /// Whether all members have [`Formats::PATCHES`](swimring_membership::Formats::PATCHES).
    #[doc(hidden)]
    pub fn has_patches(&self) -> bool {
        self.0.has_patches.load(Relaxed)
    }

    /// When the owners of keys have last changed. Takes no lock.
    #[doc(hidden)]
    pub fn ring_changed_at(&self) -> Instant {
        Instant::from_nanos(self.0.ring_changed_at.load(Relaxed))
    }

    fn settings(&self) -> MutexGuard<'_, Settings> {
        self.0.settings.lock()
    }

    /// Looks at the entries, if there are any.
    #[doc(hidden)]
    pub fn with<R>(&self, look: impl FnOnce(&Replica) -> R) -> Option<R> {
        self.lock().replica.as_ref().map(look)
    }

    /// Changes the entries, no matter which node owns them.
    #[doc(hidden)]
    pub fn change<R: Default>(&self, change: impl FnOnce(&mut Replica) -> R) -> R {
        let mut held = self.lock();
        let changed = held.replica.as_mut().map(change).unwrap_or_default();
        if let Some(now) = self.now() {
            self.release(now, held);
        }
        changed
    }

    /// Waits until this node serves those keys of a group that it owns.
    #[doc(hidden)]
    pub async fn claimed(&self, group: usize) {
        let (caller, served) = caller();
        let now = self.now().unwrap_or_default();
        self.change(|replica| replica.await_service(now, group as u16, None, caller));
        _ = served.await;
    }

    /// The calls of the node that the store belongs to.
    #[doc(hidden)]
    pub fn calls(&self) -> Option<Arc<Calls>> {
        self.0.node.get()?.0.upgrade()
    }

    /// The event log of the node that the store belongs to.
    fn log(&self) -> EventLog {
        self.calls().map(|calls| calls.log.clone()).unwrap_or_default()
    }

    /// Whether each key is linearizable just now.
    #[doc(hidden)]
    pub fn follows_epochs(&self) -> bool {
        self.with(Replica::follows_epochs) == Some(true)
    }

    /// Whether other members count on this store's files only if its node dies, and not if it leaves. Epochs count on them
    /// however it has ended.
    #[doc(hidden)]
    pub fn is_missed_only_if_dead(&self) -> bool {
        self.saves() && !self.follows_epochs()
    }

    #[doc(hidden)]
    pub fn obeys_majority(&self) -> bool {
        self.majority().is_some()
    }

    /// Whether the majority rule forbids to list or count keys, because some would be left out.
    #[doc(hidden)]
    pub fn refuses_to_list(&self) -> bool {
        self.majority().is_some_and(|majority| majority.is_lost() || !self.gap_members().is_empty())
    }

    fn majority(&self) -> Option<&Arc<MajorityState>> {
        self.0.majority.get()
    }

    /// `None` while the store belongs to no running node.
    pub(crate) fn key_hash(&self, key: &[u8]) -> Option<KeyHash> {
        self.calls().map(|calls| calls.hash(key))
    }

    /// The time of the node's clock.
    #[doc(hidden)]
    pub fn now(&self) -> Option<Instant> {
        self.0.node.get().map(|(_, clock)| clock.now())
    }

    /// The time since 1970 by the machine's clock.
    pub(crate) fn time_of_day(&self) -> Duration {
        self.0.node.get().map(|(_, clock)| clock.time_of_day()).unwrap_or_default()
    }

    /// Wakes the callers that can continue, and the tasks that have something to do. Called after every change.
    fn release(&self, now: Instant, mut held: Locked<'_>) {
        self.measure_if_due(now, &mut held);
        if held.replica.as_ref().is_some_and(Replica::follows_epochs) {
            self.tell_voters(&mut held);
        }
        let Held { replica: Some(replica), planned, cork, has_reported_value, .. } = &mut *held else { return };
        if !*has_reported_value && !replica.stored.entries.is_empty() {
            *has_reported_value = self.calls().is_some_and(|calls| calls.report_stored_value());
        }
        while let Some(caller) = replica.poll_doubted() {
            caller.raise();
        }
        let durability = &replica.stored.durability;
        if !durability.may_confirm(durability.last_step) {
            self.0.unsaved.notify_one();
        }
        let released: SmallVec<[Caller; 32]> = std::iter::from_fn(|| replica.poll_released()).collect();
        self.0.awaits_files.store(replica.awaits_files(), Relaxed);
        let sends = replica.has_requests() && cork.is_none();
        if sends {
            *cork = self.calls().map(|calls| calls.cork());
        }
        if replica.is_due_before(now, *planned) {
            *planned = now;
            self.0.timers.notify_one();
        }
        drop(held);
        // The replica has returned the last one first.
        for caller in released.into_iter().rev() {
            drop(caller);
        }
        if sends {
            self.0.requests.notify_one();
        }
    }

    fn tell_voters(&self, held: &mut Held) {
        if let Held { replica: Some(replica), is_alone: false, status, .. } = held
            && let Some(majority) = self.majority()
            && *status != replica.status()
        {
            let before = std::mem::replace(status, replica.status());
            majority.set_store_status(*status);
            match (before.followed, status.followed) {
                (None, Some(_)) => tracing::info!("epochs are on: each key is linearizable"),
                (Some(_), None) => {
                    tracing::warn!("epochs are off: keys are no longer linearizable; `swimring status` says why")
                }
                _ => {}
            }
            let needs_epoch = (status.silent, status.wanted_copies) != (before.silent, before.wanted_copies)
                || status.followed == before.followed
                    && status.followed.is_some()
                    && status.fitting_copies > before.fitting_copies;
            if needs_epoch && let Some(calls) = self.calls() {
                calls.confirm_majority();
            }
        }
    }

    /// Passes a request to the owner of its key, which has moved since this node accepted the request. Returns `None` if the
    /// owner has nothing to do with this store.
    #[doc(hidden)]
    pub async fn pass_on(
        &self,
        service: &'static str,
        request: &Request,
        idempotent: bool,
    ) -> Result<Option<Bytes>, HandlerError> {
        if self.is_interrupted(request) {
            return Err(HandlerError::NotOwner);
        }
        if self.lock().is_alone {
            return Ok(None);
        }
        let Some(calls) = self.calls() else { return Ok(None) };
        let attempt = || {
            let timeout = request.deadline.since(calls.clock.now());
            let mut options = CallOptions::new(service, request.key.clone(), request.body.clone(), timeout);
            options.payload.context = request.context.clone();
            options.idempotent(idempotent)
        };
        let retries = Retries::constant(RETRY_AFTER, request.deadline);
        match calls.call_with_retries(retries, attempt, is_refused_for_now).await.outcome {
            Outcome::Ok(body) => Ok(Some(body)),
            Outcome::Executed(error) => Err(HandlerError::Failed(error)),
            Outcome::NotExecuted(no) if matches!(no.why(), Why::Refused(Refusal::NoService)) => Ok(None),
            Outcome::NotExecuted(_) => Err(HandlerError::NotOwner),
            Outcome::Unknown(_) => Err(HandlerError::Unknown),
        }
    }
}

/// Joins the key and the value. A large value gets its own memory pages.
pub fn content(key: &[u8], value: &[u8]) -> KeyValue {
    content_with_head(key, &[], value)
}

/// Like [`content`], for a value in two parts.
pub(super) fn content_with_head(key: &[u8], head: &[u8], rest: &[u8]) -> KeyValue {
    let rest_at = key.len() + head.len();
    let is_large = rest.len() >= OWN_PAGES_FROM;
    // Linux allows a process 65,530 mappings. Without a free one, the value gets ordinary memory.
    let Some(Ok(mut pages)) = is_large.then(|| MmapOptions::new().len(rest_at + rest.len()).populate().map_anon())
    else {
        return KeyValue::Owned(u16::try_from(key.len()).expect("keys are short"), [key, head, rest].concat().into());
    };
    pages[..key.len()].copy_from_slice(key);
    pages[key.len()..rest_at].copy_from_slice(head);
    pages[rest_at..].copy_from_slice(rest);
    KeyValue::provided(Bytes::from_owner(pages), key.len())
}

/// The key under which a value of a map is stored: the name of the map, with its length, and the key.
pub fn stored_key(map: &str, key: &[u8]) -> Vec<u8> {
    [&[map.len() as u8], map.as_bytes(), key].concat()
}
