//! The commands that wait for one task, and how that task keeps up with them. Tasks of keys and of shards have the same rules.

use std::collections::VecDeque;
use std::task::{Poll, Waker};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_membership::Instant;

/// The pace follows at least so many commands.
const PACE_WINDOW_MIN: u32 = 8;
/// It follows one for so many that wait, or a single pause of the thread would refuse the rest of a burst.
const WAITING_PER_WINDOW: usize = 16;
/// The default limit of a mailbox.
const BYTES_MAX: usize = 64 << 20;
/// By default, so many invocations fit whatever their size.
const LETTERS_MIN: usize = 256;
/// What an invocation and its waiting call take besides the command, in bytes.
const LETTER_BYTES: usize = 1_024;
/// A forwarded invocation occupies one of the 4,096 calls that its peer may have here. One actor must not take them all.
const FORWARDED_MAX: u32 = 1_024;

/// How much a mailbox holds.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Capacity {
    /// The default: what fits into its memory.
    Memory,
    /// The application's limit.
    Commands(usize),
}

/// Names one actor of the cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(missing_docs, clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
pub struct ActorId {
    pub name: String,
    pub subject: Subject,
}

/// What an actor stands for.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(missing_docs, clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Subject {
    Key(Vec<u8>),
    Shard(u32),
}

/// What the rules need to know of an invocation.
pub trait Posted {
    /// Whether its sender no longer waits.
    fn is_stale(&self) -> bool;
    /// When its sender stops waiting.
    fn deadline(&self) -> Instant;
    /// When a reply should leave, to arrive before the deadline.
    fn reply_by(&self) -> Instant;
    /// Whether its sender is another task.
    fn is_from_actor(&self) -> bool;
    /// Whether it is a call from another node.
    fn is_forwarded(&self) -> bool;
    /// The size of its command.
    fn bytes(&self) -> usize;
}

/// Why a mailbox takes no further invocation.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Overload {
    /// It has reached its limit.
    Full,
    /// At its present pace, the task would reply too late.
    Behind,
    /// The invocation has to wait at the node of its sender, which sends it again.
    Deferred,
}

/// The first invocation of a mailbox.
#[derive(PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Next<L> {
    /// The task handles it.
    InTime(L),
    /// It has to be refused.
    Late(L),
}

/// The invocations of one key or shard.
#[derive(Debug)]
pub struct Mailbox<L> {
    invocations: VecDeque<L>,
    /// Of their commands.
    bytes: usize,
    forwarded: u32,
    activity: Activity,
    /// A moving average of the time for a command, since the task last had nothing to do.
    pace: Duration,
    waker: Option<Waker>,
    /// The actors whose replies the task waits for.
    callees: Vec<ActorId>,
}

#[derive(Copy, Clone, Debug)]
enum Activity {
    Idle,
    /// An invocation has arrived, and the task has not asked for it yet.
    Expected {
        since: Instant,
    },
    Handling {
        since: Instant,
        deadline: Instant,
    },
}

impl<L> Default for Mailbox<L> {
    fn default() -> Self {
        let invocations = VecDeque::with_capacity(1);
        Self {
            invocations,
            bytes: 0,
            forwarded: 0,
            activity: Activity::Idle,
            pace: Duration::ZERO,
            waker: None,
            callees: Vec::new(),
        }
    }
}

impl<L: Posted> Mailbox<L> {
    /// Adds an invocation.
    ///
    /// # Errors
    /// If the task has too much to do. The invocation is dropped then.
    pub fn push(&mut self, now: Instant, invocation: L, capacity: Capacity) -> Result<(), Overload> {
        while self.invocations.front().is_some_and(L::is_stale) {
            self.pop();
        }
        if self.is_full(capacity) {
            return Err(Overload::Full);
        }
        let ahead = match capacity {
            // The arrival of a burst slows the task down, so its pace says little about the end of a long queue.
            Capacity::Memory => self.invocations.len().min(LETTERS_MIN),
            Capacity::Commands(_) => self.invocations.len(),
        };
        let commands = u32::try_from(ahead + 1).unwrap_or(u32::MAX);
        if self.pace.saturating_mul(commands) > invocation.reply_by().since(now) {
            return Err(Overload::Behind);
        }
        if capacity == Capacity::Memory && invocation.is_forwarded() && self.forwarded >= FORWARDED_MAX {
            return Err(Overload::Deferred);
        }
        self.bytes += invocation.bytes();
        self.forwarded += u32::from(invocation.is_forwarded());
        self.invocations.push_back(invocation);
        if matches!(self.activity, Activity::Idle) {
            self.activity = Activity::Expected { since: now };
        }
        Ok(())
    }

    fn is_full(&self, capacity: Capacity) -> bool {
        let count = self.invocations.len();
        match capacity {
            Capacity::Memory => count >= LETTERS_MIN && self.bytes + count * LETTER_BYTES >= BYTES_MAX,
            Capacity::Commands(limit) => count >= limit,
        }
    }

    fn pop(&mut self) -> Option<L> {
        let invocation = self.invocations.pop_front()?;
        self.bytes -= invocation.bytes();
        self.forwarded -= u32::from(invocation.is_forwarded());
        Some(invocation)
    }

    /// The task has finished its last command, and asks for the next one.
    pub fn poll(&mut self, now: Instant, waker: &Waker) -> Poll<Next<L>> {
        if let Activity::Handling { since, .. } = self.activity {
            let window =
                PACE_WINDOW_MIN.max((self.invocations.len().saturating_sub(LETTERS_MIN) / WAITING_PER_WINDOW) as u32);
            self.pace = (self.pace * (window - 1) + now.since(since)) / window;
        }
        let Some(invocation) = self.pop() else {
            self.wait(waker);
            return Poll::Pending;
        };
        if invocation.is_stale() || invocation.reply_by() < now + self.pace {
            self.activity = Activity::Expected { since: now };
            return Poll::Ready(Next::Late(invocation));
        }
        self.activity = Activity::Handling { since: now, deadline: invocation.deadline() };
        Poll::Ready(Next::InTime(invocation))
    }

    pub(super) fn has_invocation_from_actor(&self) -> bool {
        self.invocations.iter().any(L::is_from_actor)
    }
}

impl<L> Mailbox<L> {
    /// The task has nothing to do until it is woken.
    pub(super) fn wait(&mut self, waker: &Waker) {
        self.forget_activity();
        self.invocations.shrink_to(LETTERS_MIN);
        self.waker = Some(waker.clone());
    }

    /// A task has loaded or ended. The time so far says nothing about the next command.
    pub fn forget_activity(&mut self) {
        self.activity = Activity::Idle;
        self.pace = Duration::ZERO;
        self.waker = None;
    }

    /// The waker of a task that waits for an invocation.
    pub fn take_waker(&mut self) -> Option<Waker> {
        self.waker.take()
    }

    /// Removes all invocations.
    pub fn take_invocations(&mut self) -> Vec<L> {
        self.bytes = 0;
        self.forwarded = 0;
        self.invocations.drain(..).collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.invocations.is_empty()
    }

    /// Since when the task has had an invocation, without asking for the next one.
    pub(super) fn busy_since(&self) -> Option<Instant> {
        match self.activity {
            Activity::Idle => None,
            Activity::Expected { since } | Activity::Handling { since, .. } => Some(since),
        }
    }

    /// Whether the task has been busy for longer than `limit`, and longer than the caller of its command has waited.
    pub fn is_hung(&self, now: Instant, limit: Duration) -> bool {
        let has_caller = matches!(self.activity, Activity::Handling { deadline, .. } if now < deadline);
        !has_caller && self.busy_since().is_some_and(|since| since + limit <= now)
    }

    /// The task calls another actor.
    pub fn begin_call(&mut self, callee: ActorId) {
        self.callees.push(callee);
    }

    /// That call has ended, or was dropped.
    pub fn end_call(&mut self, callee: &ActorId) {
        if let Some(index) = self.callees.iter().position(|other| other == callee) {
            self.callees.swap_remove(index);
        }
    }

    pub(super) fn is_calling(&self) -> bool {
        !self.callees.is_empty()
    }

    /// The actors that keep the task from its commands. It may also call others while it waits for an invocation.
    pub fn blockers(&self) -> &[ActorId] {
        if self.busy_since().is_none() && self.is_empty() { &[] } else { &self.callees }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// An invocation is its deadline.
    impl Posted for Instant {
        fn is_stale(&self) -> bool {
            false
        }

        fn deadline(&self) -> Instant {
            *self
        }

        fn reply_by(&self) -> Instant {
            *self
        }

        fn is_from_actor(&self) -> bool {
            false
        }

        fn is_forwarded(&self) -> bool {
            false
        }

        fn bytes(&self) -> usize {
            15 * LETTER_BYTES
        }
    }

    fn at(second: u64) -> Instant {
        Instant::from_millis(1_000 * second)
    }

    /// Has taken a second for each of 30 commands, and has just begun another one.
    fn slow_mailbox() -> Mailbox<Instant> {
        let mut mailbox = Mailbox::default();
        for second in 0..=30 {
            mailbox.push(at(second), at(100), Capacity::Commands(10)).unwrap();
            assert!(mailbox.poll(at(second), Waker::noop()).is_ready());
        }
        mailbox
    }

    #[test]
    fn a_slow_task_gets_only_the_invocations_that_it_can_answer_in_time() {
        let mut mailbox = slow_mailbox();
        let pushed = [33, 33, 33, 33, 40].map(|deadline| mailbox.push(at(30), at(deadline), Capacity::Commands(10)));
        assert_eq!(pushed, [Ok(()), Ok(()), Ok(()), Err(Overload::Behind), Ok(())]);
        let taken = [31, 32, 33, 33].map(|second| mailbox.poll(at(second), Waker::noop()));
        let expected = [Next::InTime(at(33)), Next::InTime(at(33)), Next::Late(at(33)), Next::InTime(at(40))];
        assert_eq!(taken, expected.map(Poll::Ready));
    }

    #[test]
    fn a_task_that_has_caught_up_takes_a_burst() {
        let mut mailbox = slow_mailbox();
        assert!(mailbox.poll(at(31), Waker::noop()).is_pending());
        assert!((0..10).all(|_| mailbox.push(at(31), at(32), Capacity::Commands(10)).is_ok()));
    }

    #[test]
    fn by_default_memory_is_the_limit_and_one_slow_command_refuses_no_others() {
        let mut mailbox = Mailbox::default();
        while mailbox.push(at(0), at(15), Capacity::Memory).is_ok() {}
        assert_eq!(mailbox.invocations.len(), 4_096);
        for now in [at(0), at(2)] {
            assert!(mailbox.poll(now, Waker::noop()).is_ready());
            assert_eq!(mailbox.push(now, at(15), Capacity::Memory), Ok(()));
        }
    }

    #[test]
    fn a_command_is_not_hung_while_its_caller_waits() {
        let mailbox = slow_mailbox();
        assert!(!mailbox.is_hung(at(99), 30 * SECOND));
        assert!(mailbox.is_hung(at(100), 30 * SECOND));
        assert!(!mailbox.is_hung(at(100), 80 * SECOND));
    }
}
