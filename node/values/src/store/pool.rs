//! The part of a node's budget for bytes in flight. Tasks wait here for what its ledger decides.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use swimring_runtime::lock::Lock;
use tokio::time::{Instant, sleep, timeout};

pub use self::ledger::Stage;
use self::ledger::{Account, Ledger};

mod ledger;

/// The capacity of a node without a budget.
const DEFAULT_CAPACITY: usize = 512 << 20;
/// Two copies of the longest value fit, however full a node is.
const REQUEST_BYTES_MIN: usize = 36 << 20;
/// A client that neither sends nor reads for so long is dropped if others need its memory.
const STOPPED_AFTER: Duration = Duration::from_secs(2);
/// With its defaults, the allocator returns memory to the system a second after it became free.
pub(super) const RETURNED_WITHIN: Duration = Duration::from_millis(1_200);
const RESIDENT_CHECKED_EVERY: Duration = Duration::from_millis(20);
/// Smaller requests do not wait for that. They mostly reuse what others have freed, and are too frequent.
const PAUSED_FROM_BYTES: usize = 1 << 20;
/// Room for what arrives without a permit, such as replicas.
const UNPERMITTED_BYTES: usize = 32 << 20;

/// The oldest requests exceed the pool. Those that wait behind them leave so much of the process free for their copies.
const KEPT_FREE_BYTES: usize = 56 << 20;
/// Requests of up to this length still run side by side, however little is free.
const LENT_BYTES_MIN: usize = 4 << 20;

/// Shorter commands and request bodies need no permit.
pub const SHORT_INPUT_BYTES: usize = 16 << 10;
/// The allowance of a client that has no permit for its replies.
pub const SHORT_REPLY_BYTES: usize = 256 << 10;
/// A write that runs is copied once at its client's node, twice at its owner, and once at a holder. The client's node reserves all
/// of that, because it is in turn the owner and the holder for the clients of other nodes.
pub(super) const RUNNING_COPIES: usize = 4;
/// How long a client's request waits for its memory.
pub const WAIT_MAX: Duration = Duration::from_secs(30);
/// How long an owner waits for the memory of a reply: well within the deadline of a call. The client's node then asks again.
pub const OWNER_WAIT_MAX: Duration = Duration::from_secs(2);

/// Clones share the memory.
#[derive(Clone, Debug)]
pub struct Pool(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    state: Lock<State>,
    /// Its part of the budget. The ledger has less while the process is nearly as large as that budget.
    capacity: AtomicUsize,
    /// What the store leaves of its budget.
    spare_bytes: AtomicUsize,
    /// What one long write may count on, if it waits.
    lasting_spare_bytes: AtomicUsize,
    /// What the resident memory of the process leaves of it.
    free_bytes: AtomicUsize,
}

#[derive(Debug)]
struct State {
    ledger: Ledger,
    wakers: BTreeMap<Account, Waker>,
}

impl Default for Pool {
    fn default() -> Self {
        let state = State { ledger: Ledger::new(DEFAULT_CAPACITY), wakers: BTreeMap::new() };
        let [spare_bytes, lasting_spare_bytes, free_bytes] = [usize::MAX; 3].map(AtomicUsize::new);
        let capacity = AtomicUsize::new(DEFAULT_CAPACITY);
        Self(Arc::new(Shared { state: Lock::new(state), capacity, spare_bytes, lasting_spare_bytes, free_bytes }))
    }
}

impl Pool {
    /// It holds nothing yet.
    pub fn permit(&self, stage: Stage) -> Permit {
        Permit { pool: self.clone(), stage, number: AtomicU64::new(CLOSED) }
    }

    pub fn capacity(&self) -> usize {
        self.0.capacity.load(Relaxed)
    }

    /// A request that needs more would take the node beyond its budget, even if it were the only one.
    pub fn request_bytes_max(&self) -> usize {
        self.spare_bytes().max(REQUEST_BYTES_MIN)
    }

    /// A script takes no turn, so it leaves half to the requests of the other stages, and to the messages for subscribers.
    pub fn script_bytes_max(&self) -> usize {
        (self.spare_bytes() / 2).max(REQUEST_BYTES_MIN)
    }

    pub(super) fn spare_bytes(&self) -> usize {
        self.0.spare_bytes.load(Relaxed)
    }

    pub(super) fn lasting_spare_bytes(&self) -> usize {
        self.0.lasting_spare_bytes.load(Relaxed)
    }

    pub(super) fn taken(&self) -> usize {
        self.0.state.lock().ledger.taken()
    }

    pub(super) fn set_capacity(&self, bytes: usize) {
        self.0.capacity.store(bytes, Relaxed);
        self.change(|ledger| ledger.capacity = bytes);
    }

    pub(super) fn note_spare(&self, bytes: usize) {
        self.0.spare_bytes.store(bytes, Relaxed);
    }

    pub(super) fn note_lasting_spare(&self, bytes: usize) {
        self.0.lasting_spare_bytes.store(bytes, Relaxed);
    }

    pub(super) fn note_free(&self, bytes: usize) {
        self.0.free_bytes.store(bytes, Relaxed);
        let lent_bytes = bytes.saturating_sub(KEPT_FREE_BYTES).max(LENT_BYTES_MIN).min(self.capacity());
        self.change(|ledger| ledger.capacity = lent_bytes);
    }

    /// Pauses while the process is so large that so many more bytes would exceed its budget.
    pub async fn let_memory_return(&self, bytes: usize) {
        self.pause_until_free(bytes + self.capacity().min(UNPERMITTED_BYTES)).await;
    }

    /// The same for a request that has a turn, so that no long replicas arrive beside it.
    pub(super) async fn pause_until_free(&self, bytes: usize) {
        let until = Instant::now() + RETURNED_WITHIN;
        while bytes > self.0.free_bytes.load(Relaxed) && Instant::now() < until {
            sleep(RESIDENT_CHECKED_EVERY).await;
        }
    }

    fn change<T>(&self, change: impl FnOnce(&mut Ledger) -> T) -> T {
        let State { ledger, wakers } = &mut *self.0.state.lock();
        let changed = change(ledger);
        while let Some(account) = ledger.poll_decision() {
            if let Some(waker) = wakers.remove(&account) {
                waker.wake();
            }
        }
        changed
    }
}

/// The number of a permit that has no account.
const CLOSED: u64 = 0;

/// The memory of one client or one call at one stage. It has an account while it holds some, or waits. One task uses it at a time.
#[derive(Debug)]
pub struct Permit {
    pool: Pool,
    stage: Stage,
    number: AtomicU64,
}

impl Permit {
    pub fn pool(&self) -> &Pool {
        &self.pool
    }

    pub fn bytes(&self) -> usize {
        self.account().map_or(0, |account| self.pool.0.state.lock().ledger.held_by(account))
    }

    /// For memory that is allocated already, or freed.
    pub fn set(&self, bytes: usize) {
        if bytes > 0 {
            self.change(|ledger, account| ledger.set(account, bytes));
        } else if let Some(account) = self.account() {
            self.number.store(CLOSED, Relaxed);
            self.pool.change(|ledger| ledger.close(account));
        }
    }

    /// Returns whether it holds so many bytes now. Unlike [`reserve`](Self::reserve), this never exceeds the capacity.
    pub fn try_reserve(&self, bytes: usize) -> bool {
        let is_reserved = self.change(|ledger, account| ledger.try_grow(account, bytes));
        if !is_reserved {
            self.close_if_empty();
        }
        is_reserved
    }

    /// Waits until it holds so many bytes.
    pub async fn reserve(&self, bytes: usize) {
        self.wait(|ledger, account| ledger.request(account, bytes), |ledger, account| !ledger.is_waiting(account))
            .await;
    }

    /// Like [`reserve`](Self::reserve), for memory that is sure to be allocated. Returns false if other requests keep it waiting
    /// for too long.
    pub async fn reserve_within(&self, bytes: usize, wait_max: Duration) -> bool {
        let more = bytes.saturating_sub(self.bytes());
        let is_granted = timeout(wait_max, self.reserve(bytes)).await.is_ok();
        if is_granted && more >= PAUSED_FROM_BYTES {
            self.pool.let_memory_return(more).await;
        }
        is_granted
    }

    /// Lets a body keep its permit, if it has one, for its length until it is dropped.
    pub fn attach(permit: Option<Self>, body: Bytes) -> Bytes {
        let Some(permit) = permit else { return body };
        permit.set(body.len());
        Bytes::from_owner(PermittedBody { body, _permit: permit })
    }

    /// Waits until a client that does nothing meanwhile has to give up this memory.
    pub async fn displaced(&self) {
        sleep(STOPPED_AFTER).await;
        self.wait(Ledger::note_stalled, Ledger::is_displaced).await;
    }

    fn account(&self) -> Option<Account> {
        Some(Account(self.stage, self.number.load(Relaxed))).filter(|account| account.1 != CLOSED)
    }

    fn change<T>(&self, change: impl FnOnce(&mut Ledger, Account) -> T) -> T {
        self.pool.change(|ledger| {
            let account = self.account().unwrap_or_else(|| ledger.open(self.stage));
            self.number.store(account.1, Relaxed);
            change(ledger, account)
        })
    }

    /// An empty account would still be older than others, and keep a large request waiting.
    fn close_if_empty(&self) {
        if self.bytes() == 0 {
            self.set(0);
        }
    }

    async fn wait(&self, begin: impl FnOnce(&mut Ledger, Account), is_over: impl Fn(&Ledger, Account) -> bool) {
        let account = self.change(|ledger, account| {
            begin(ledger, account);
            account
        });
        let _waiting = Waiting { permit: self, account };
        let poll = poll_fn(|context| {
            let mut state = self.pool.0.state.lock();
            if is_over(&state.ledger, account) {
                return Poll::Ready(());
            }
            state.wakers.insert(account, context.waker().clone());
            Poll::Pending
        });
        poll.await;
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.set(0);
    }
}

struct PermittedBody {
    body: Bytes,
    _permit: Permit,
}

impl AsRef<[u8]> for PermittedBody {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

/// Ends a wait, also if its task stops waiting.
struct Waiting<'a> {
    permit: &'a Permit,
    account: Account,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let Self { permit, account } = *self;
        permit.pool.0.state.lock().wakers.remove(&account);
        // It is about to be freed, so that no further account has to be displaced.
        if permit.pool.0.state.lock().ledger.is_displaced(account) {
            permit.set(0);
        }
        permit.pool.change(|ledger| ledger.withdraw(account));
        permit.close_if_empty();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_leaves_half_of_the_spare_memory_to_other_clients() {
        let pool = Pool::default();
        pool.note_spare(100 << 20);
        assert_eq!(pool.script_bytes_max(), 50 << 20);
        pool.note_spare(0);
        assert_eq!(pool.script_bytes_max(), REQUEST_BYTES_MIN);
    }

    #[test]
    fn a_process_near_its_budget_lets_fewer_long_commands_arrive_at_once() {
        let pool = Pool::default();
        let [first, second] = [Stage::Commands; 2].map(|stage| pool.permit(stage));
        pool.note_free(KEPT_FREE_BYTES);
        assert!(first.try_reserve(3 << 20));
        assert!(!second.try_reserve(3 << 20));
        pool.note_free(2 * KEPT_FREE_BYTES);
        assert!(second.try_reserve(3 << 20));
    }

    #[tokio::test(start_paused = true)]
    async fn a_process_near_its_budget_delays_long_requests_briefly_and_refuses_none() {
        let pool = Pool::default();
        let pause_of = async |bytes| {
            let began = Instant::now();
            assert!(pool.permit(Stage::Running).reserve_within(bytes, Duration::from_millis(1)).await);
            began.elapsed()
        };
        assert_eq!(pause_of(8 << 20).await, Duration::ZERO);
        pool.note_free(1 << 20);
        assert_eq!(pause_of(100_000).await, Duration::ZERO);
        assert_eq!(pause_of(8 << 20).await, RETURNED_WITHIN);

        let memory_returns = async {
            sleep(RETURNED_WITHIN / 4).await;
            pool.note_free(100 << 20);
        };
        let (pause, ()) = tokio::join!(pause_of(8 << 20), memory_returns);
        assert!(pause < RETURNED_WITHIN / 2);
    }
}
