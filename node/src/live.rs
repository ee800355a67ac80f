//! State in memory at the owner: one task for each key or shard, which takes commands from any node. `docs/live.md` is the manual.

use std::fmt::{self, Debug, Formatter};
use std::marker::PhantomData;
use std::time::Duration;

use swimring_forwarder::wire::SERVICE_BYTES_MAX;
use swimring_proto::work::keys::TaskLimits;
use swimring_runtime::work::{InvalidWork, WorkSettings};

pub use self::activation::{Activation, Reply};
pub use self::client::{LiveClient, LiveError, Subscription};
pub(crate) use self::serving::RegisteredKeys;
use crate::work::STOP_WITHIN;

mod activation;
mod client;
mod frames;
mod serving;

const TIME_MIN: Duration = Duration::from_millis(10);
const TIME_MAX: Duration = Duration::from_secs(3_650 * 86_400);

/// Names one kind of task, with the type `C` of its commands and the type `R` of its replies. See [`Builder::live`](crate::Builder::live).
#[must_use]
pub struct Live<C, R> {
    name: &'static str,
    /// `None`: a task for each key.
    shards: Option<u32>,
    limits: TaskLimits,
    types: PhantomData<fn(C) -> R>,
}

impl<C, R> Live<C, R> {
    /// One task for each key, which starts with its first command. The name has 1 to 59 ASCII letters, digits or characters of `-_.:`.
    pub const fn new(name: &'static str) -> Self {
        let limits = TaskLimits {
            tasks: 1_000_000,
            mailbox: 256,
            at_once: 256,
            idle_after: Duration::from_secs(300),
            load_within: Duration::from_secs(30),
            stop_within: STOP_WITHIN,
        };
        Self { name, shards: None, limits, types: PhantomData }
    }

    /// One task for each of `count` shards instead. They are [work](crate::Builder::work) with this name: they start by themselves, and are
    /// never idle. Of the other settings, only [`mailbox`](Self::mailbox) and [`stop_within`](Self::stop_within) apply.
    pub const fn shards(mut self, count: u32) -> Self {
        self.shards = Some(count);
        self
    }

    /// After how long without a command or a subscriber a task is told to end. Default: 5 min.
    pub const fn idle_after(mut self, time: Duration) -> Self {
        self.limits.idle_after = time;
        self
    }

    /// How long a task may take to ask for its first command, before it is dropped. Default: 30 s.
    pub const fn load_within(mut self, time: Duration) -> Self {
        self.limits.load_within = time;
        self
    }

    /// How long a task may take to finish its command, save and end, before it is dropped. The next owner waits meanwhile. Default: 10 s.
    pub const fn stop_within(mut self, time: Duration) -> Self {
        self.limits.stop_within = time;
        self
    }

    /// The most tasks at one node. Commands for further keys fail with [`LiveError::TooManyTasks`]. Default: a million.
    pub const fn at_most(mut self, tasks: usize) -> Self {
        self.limits.tasks = tasks;
        self
    }

    /// The most commands that wait for one task. Further ones fail with [`LiveError::MailboxFull`]. Default: 256.
    pub const fn mailbox(mut self, commands: usize) -> Self {
        self.limits.mailbox = commands;
        self
    }

    /// How many tasks of one node may load at once, and how many may save. The others wait. A low number protects the database in a
    /// deploy, and makes that longer. Default: 256.
    pub const fn at_once(mut self, tasks: usize) -> Self {
        self.limits.at_once = tasks;
        self
    }

    /// The service for its calls and streams.
    fn service(&self) -> String {
        [self.name, ".live"].concat()
    }

    fn check(&self) -> Result<(), InvalidWork> {
        let TaskLimits { tasks, mailbox, at_once, idle_after, load_within, stop_within } = self.limits;
        let settings =
            WorkSettings { name: self.name.into(), shards: self.shards.unwrap_or(1), stop_within, job_terms: None };
        settings.check([].iter())?;
        let needs = |what: String| Err(InvalidWork::Live(self.name.into(), what));
        if self.service().len() > SERVICE_BYTES_MAX {
            return needs("a name of at most 59 bytes".into());
        }
        for (setting, limit) in [("at_most", tasks), ("mailbox", mailbox), ("at_once", at_once)] {
            if limit == 0 {
                return needs(format!("at least 1 for `{setting}`"));
            }
        }
        for (setting, time) in [("idle_after", idle_after), ("load_within", load_within), ("stop_within", stop_within)]
        {
            if !(TIME_MIN..=TIME_MAX).contains(&time) {
                return needs(format!("10 ms to ten years for `{setting}`"));
            }
        }
        Ok(())
    }
}

impl<C, R> Copy for Live<C, R> {}

impl<C, R> Clone for Live<C, R> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<C, R> Debug for Live<C, R> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "Live({})", self.name)
    }
}
