//! Decides which request gets memory, and which client has to give up its own. It knows no clock and no task.
//!
//! Waiting cannot deadlock. A request takes its stages in their order, and within a stage the oldest account never waits. So
//! all accounts together exceed the capacity by at most one request of each stage.

use std::collections::{BTreeMap, BTreeSet};

/// With more accounts, a check of all of them after each decision would take too long.
const ACCOUNTS_CHECKED_MAX: usize = 64;

/// What memory is for. A request that holds some at one stage waits only for the same or a later one.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Stage {
    /// Commands, from their first bytes at the client's node until they have run.
    Commands,
    /// Their copies while they run. It does not depend on a client, so one that sends slowly holds up no others here.
    Running,
    /// Replies, from before the client's node asks for them until the client has them.
    Replies,
    /// Long commands at the owner, and their replies until the client's node has them.
    Serving,
    /// Scripts while they compute. They wait for nothing meanwhile.
    Scripts,
    /// The same for those that may take seconds, so that shorter ones do not wait for them.
    LongScripts,
    /// The messages for subscribers, which never wait.
    Messages,
}

impl Stage {
    /// Those at which a request may wait, in their order.
    const WAITING: [Self; 6] =
        [Self::Commands, Self::Running, Self::Replies, Self::Serving, Self::Scripts, Self::LongScripts];
}

/// Within a stage, a lower number is older.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Account(pub(super) Stage, pub(super) u64);

#[derive(Debug)]
pub(super) struct Ledger {
    pub(super) capacity: usize,
    taken: usize,
    opened: u64,
    held: BTreeMap<Account, usize>,
    /// The accounts that wait, with what they want to hold in all.
    wanted: BTreeMap<Account, usize>,
    /// The accounts whose clients have stopped reading or sending.
    stalled: BTreeSet<Account>,
    /// The account that has to close. The next one is chosen only afterwards, because this may be enough.
    displaced: Option<Account>,
}

impl Ledger {
    pub(super) fn new(capacity: usize) -> Self {
        let (held, wanted, stalled) = Default::default();
        Self { capacity, taken: 0, opened: 0, held, wanted, stalled, displaced: None }
    }

    pub(super) fn taken(&self) -> usize {
        self.taken
    }

    pub(super) fn open(&mut self, stage: Stage) -> Account {
        self.opened += 1;
        let account = Account(stage, self.opened);
        self.held.insert(account, 0);
        account
    }

    pub(super) fn close(&mut self, account: Account) {
        self.set(account, 0);
        self.withdraw(account);
        self.held.remove(&account);
    }

    pub(super) fn held_by(&self, account: Account) -> usize {
        self.held[&account]
    }

    /// For memory that is allocated already, or freed.
    pub(super) fn set(&mut self, account: Account, bytes: usize) {
        let before = self.held.insert(account, bytes).expect("the account is open");
        self.taken = self.taken - before + bytes;
    }

    /// Lets an account grow if that takes nothing from an older one. Returns whether it holds so many bytes now.
    pub(super) fn try_grow(&mut self, account: Account, bytes: usize) -> bool {
        let is_next = self.first_waiting(account.0).is_none_or(|(first, _)| account < first);
        if bytes > self.held_by(account) && is_next && self.fits(account, bytes) {
            self.set(account, bytes);
        }
        self.held_by(account) >= bytes
    }

    pub(super) fn request(&mut self, account: Account, bytes: usize) {
        if bytes > self.held_by(account) {
            self.wanted.insert(account, bytes);
        }
    }

    pub(super) fn is_waiting(&self, account: Account) -> bool {
        self.wanted.contains_key(&account)
    }

    pub(super) fn note_stalled(&mut self, account: Account) {
        self.stalled.insert(account);
    }

    pub(super) fn is_displaced(&self, account: Account) -> bool {
        self.displaced == Some(account)
    }

    /// The account no longer waits, and its client is no longer stalled.
    pub(super) fn withdraw(&mut self, account: Account) {
        self.wanted.remove(&account);
        self.stalled.remove(&account);
        self.displaced.take_if(|displaced| *displaced == account);
    }

    /// Grants a request, or displaces a stalled account. Returns that account.
    pub(super) fn poll_decision(&mut self) -> Option<Account> {
        let decision = self.grant().or_else(|| self.displace());
        if decision.is_none() {
            self.assert_invariants();
        }
        decision
    }

    /// These hold once no decision is left.
    fn assert_invariants(&self) {
        if !cfg!(debug_assertions) {
            return;
        }
        for (account, _) in Stage::WAITING.into_iter().filter_map(|stage| self.first_waiting(stage)) {
            assert!(!self.is_oldest(account), "the oldest account of a stage never waits");
        }
        assert!(
            self.displaced.is_none_or(|account| self.stalled.contains(&account)),
            "only a stalled client is displaced"
        );
        if self.held.len() <= ACCOUNTS_CHECKED_MAX {
            assert_eq!(self.taken, self.held.values().sum::<usize>(), "all memory belongs to an account");
            let mut listed = self.wanted.keys().chain(&self.stalled);
            assert!(listed.all(|account| self.held.contains_key(account)), "a closed account neither waits nor stalls");
        }
    }

    fn grant(&mut self) -> Option<Account> {
        // Later stages first, because they free the earlier ones.
        let mut next = Stage::WAITING.into_iter().rev().filter_map(|stage| self.first_waiting(stage));
        let (account, bytes) = next.find(|(account, bytes)| self.is_oldest(*account) || self.fits(*account, *bytes))?;
        self.wanted.remove(&account);
        self.set(account, bytes);
        Some(account)
    }

    fn displace(&mut self) -> Option<Account> {
        let is_short = !self.wanted.is_empty() || self.taken > self.capacity && self.held.len() > 1;
        if !is_short || self.displaced.is_some() {
            return None;
        }
        self.displaced = self.stalled.iter().copied().max_by_key(|account| self.held_by(*account));
        self.displaced
    }

    fn first_waiting(&self, stage: Stage) -> Option<(Account, usize)> {
        let (account, bytes) = self.wanted.range(Account(stage, 0)..=Account(stage, u64::MAX)).next()?;
        Some((*account, *bytes))
    }

    fn is_oldest(&self, account: Account) -> bool {
        self.held.range(Account(account.0, 0)..account).next().is_none()
    }

    fn fits(&self, account: Account, bytes: usize) -> bool {
        self.taken - self.held_by(account) + bytes <= self.capacity
    }
}

#[cfg(test)]
mod tests {
    use swimring_membership::Rng;

    use super::*;

    const CAPACITY: usize = 100;
    const REQUEST_BYTES_MAX: usize = 150;
    const STAGES: [Stage; 6] = Stage::WAITING;

    fn decisions(ledger: &mut Ledger) -> Vec<Account> {
        std::iter::from_fn(|| ledger.poll_decision()).collect()
    }

    fn holding(ledger: &mut Ledger, bytes: usize) -> Account {
        let account = ledger.open(Stage::Replies);
        ledger.set(account, bytes);
        account
    }

    #[test]
    fn requests_are_granted_in_their_order_and_even_one_above_the_capacity() {
        let mut ledger = Ledger::new(CAPACITY);
        let first = holding(&mut ledger, 60);
        let [large, small] = [500, 10].map(|bytes| {
            let account = ledger.open(Stage::Replies);
            ledger.request(account, bytes);
            account
        });
        assert_eq!(decisions(&mut ledger), []);
        ledger.close(first);
        assert_eq!(decisions(&mut ledger), [large]);
        ledger.close(large);
        assert_eq!(decisions(&mut ledger), [small]);
    }

    #[test]
    fn only_stalled_accounts_are_displaced_the_largest_first_and_only_for_another_one() {
        let mut ledger = Ledger::new(CAPACITY);
        let [_healthy, small, large] = [50, 10, 30].map(|bytes| holding(&mut ledger, bytes));
        ledger.note_stalled(small);
        ledger.note_stalled(large);
        assert_eq!(decisions(&mut ledger), []);
        let waiting = ledger.open(Stage::Replies);
        ledger.request(waiting, 40);
        assert_eq!(decisions(&mut ledger), [large]);
        assert!(ledger.is_displaced(large));
        ledger.close(large);
        assert_eq!(decisions(&mut ledger), [waiting]);
    }

    /// A request that takes memory in two steps at each stage, and frees all of it at its end.
    struct Request {
        accounts: Vec<Account>,
        steps: usize,
        stalls: bool,
    }

    impl Request {
        /// Returns whether it has ended.
        fn advance(&mut self, ledger: &mut Ledger, random: &mut Rng) -> bool {
            let last = self.accounts.last().copied();
            match last {
                Some(account) if ledger.is_displaced(account) => return true,
                Some(account) if ledger.is_waiting(account) => return false,
                Some(account) if self.stalls && self.steps == 6 => ledger.note_stalled(account),
                _ if self.steps == 2 * STAGES.len() => return true,
                _ => {
                    if self.steps.is_multiple_of(2) {
                        self.accounts.push(ledger.open(STAGES[self.steps / 2]));
                    }
                    ledger.request(self.accounts[self.steps / 2], 1 + random.index(REQUEST_BYTES_MAX));
                    self.steps += 1;
                }
            }
            false
        }
    }

    #[test]
    fn in_any_schedule_all_healthy_requests_end_and_memory_stays_bounded() {
        for seed in 0..200 {
            let mut random = Rng::new(seed);
            let mut ledger = Ledger::new(CAPACITY);
            let new = |_| Request { accounts: Vec::new(), steps: 0, stalls: random.index(4) == 0 };
            let mut requests = Vec::from_iter((0..20).map(new));
            let mut turns = 0..20_000;
            while requests.iter().any(|request| !request.stalls) {
                assert!(turns.next().is_some(), "seed {seed} deadlocks: {ledger:?}");
                let at = random.index(requests.len());
                if requests[at].advance(&mut ledger, &mut random) {
                    let ended = requests.swap_remove(at);
                    assert!(ended.stalls || ended.steps == 2 * STAGES.len(), "seed {seed} displaces a healthy one");
                    for account in ended.accounts {
                        ledger.close(account);
                    }
                }
                decisions(&mut ledger);
                assert_eq!(ledger.taken, ledger.held.values().sum::<usize>());
                assert!(ledger.taken <= CAPACITY + STAGES.len() * REQUEST_BYTES_MAX, "seed {seed}: {ledger:?}");
            }
        }
    }
}
