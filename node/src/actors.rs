//! Virtual actors: one task for each key or shard, which takes commands from any node. `docs/actors.md` is the manual.
//!
//! Declare an [`Actor`], register its function with [`Builder::actors`](crate::Builder::actors), and call it through
//! [`Swimring::actors`](crate::Swimring::actors).

use std::fmt::{self, Debug, Formatter};
use std::marker::PhantomData;
use std::time::Duration;

use swimring_forwarder::wire::SERVICE_BYTES_MAX;
use swimring_proto::view::service_of_actors;
use swimring_runtime::typed::format::Format;
use swimring_work::handover::keys::TaskLimits;
use swimring_work::handover::mailbox::Capacity;
use swimring_work::{InvalidWork, WorkSettings};

pub use self::activation::{Activation, Reply};
pub use self::client::ActorClient;
pub use self::error::ActorError;
pub use self::registering::ActorResult;
pub(crate) use self::registering::RegisteredKeys;
pub use self::watching::{Subscription, Update, Watcher};
use crate::Encoding;
use crate::work::STOP_WITHIN;

mod activation;
mod alarms;
mod client;
mod codec;
mod cycles;
mod error;
mod frames;
mod inbox;
mod registering;
mod routing;
mod serving;
mod watching;

const TIME_MIN: Duration = Duration::from_millis(10);
const TIME_MAX: Duration = Duration::from_secs(3_650 * 86_400);

/// Declares one kind of virtual actor, with the types of its commands `C`, its replies `R` and its events `E`. See
/// [`Builder::actors`](crate::Builder::actors).
#[must_use]
pub struct Actor<C, R, E = R> {
    declared: Declaration,
    types: PhantomData<fn(C) -> R>,
    event: PhantomData<fn() -> E>,
}

/// An [`Actor`] without its types.
#[derive(Copy, Clone)]
struct Declaration {
    name: &'static str,
    /// `None`: a task for each key.
    shards: Option<u32>,
    limits: TaskLimits,
    format: Format,
    has_alarms: bool,
    /// Whether the program uses `live` instead of `actors`.
    has_api_of_0_1_4: bool,
}

impl<C, R, E> Actor<C, R, E> {
    /// One task for each key, which starts with its first command. The name has 1 to 59 ASCII letters, digits or characters of `-_.:`.
    pub const fn new(name: &'static str) -> Self {
        let limits = TaskLimits {
            tasks: 1_000_000,
            mailbox: Capacity::Memory,
            at_once: 256,
            idle_after: Duration::from_secs(300),
            load_within: Duration::from_secs(30),
            command_within: Duration::from_secs(30),
            stop_within: STOP_WITHIN,
        };
        let declared = Declaration {
            name,
            shards: None,
            limits,
            format: Format::Named,
            has_alarms: false,
            has_api_of_0_1_4: false,
        };
        Self { declared, types: PhantomData, event: PhantomData }
    }

    /// Lets each key have [an alarm](Activation::set_alarm). Alarms are values, so a node that registers these actors gets a default
    /// [store](crate::Builder::store) if it has none.
    pub const fn alarms(mut self) -> Self {
        self.declared.has_alarms = true;
        self
    }

    /// How a caller encodes its commands. Replies and events follow the command. Default: [`Encoding::Named`].
    pub const fn encoding(mut self, encoding: Encoding) -> Self {
        self.declared.format = encoding.format();
        self
    }

    /// One task for each of `count` shards instead. They are [work](crate::Builder::shards) with this name: they start by themselves, and are
    /// never idle. `idle_after`, `load_within`, `at_most` and `at_once` do not apply.
    pub const fn shards(mut self, count: u32) -> Self {
        self.declared.shards = Some(count);
        self
    }

    /// After how long without a command or a subscriber a task is told to end. Default: 5 min.
    pub const fn idle_after(mut self, time: Duration) -> Self {
        self.declared.limits.idle_after = time;
        self
    }

    /// How long a task may take to ask for its first command, before it is dropped. Default: 30 s.
    pub const fn load_within(mut self, time: Duration) -> Self {
        self.declared.limits.load_within = time;
        self
    }

    /// How long a task may take for one command, or longer while its caller waits. After that, the next command for its key drops the
    /// task, and starts a new one. Default: 30 s.
    pub const fn command_within(mut self, time: Duration) -> Self {
        self.declared.limits.command_within = time;
        self
    }

    /// How long a task may take to finish its command, save and end, before it is dropped. The next owner waits meanwhile. Default: 10 s.
    pub const fn stop_within(mut self, time: Duration) -> Self {
        self.declared.limits.stop_within = time;
        self
    }

    /// The most tasks at one node. Commands for further keys fail with [`ActorError::TooManyTasks`]. Default: a million.
    pub const fn at_most(mut self, tasks: usize) -> Self {
        self.declared.limits.tasks = tasks;
        self
    }

    /// The most commands that wait for one task. Further ones fail with [`ActorError::MailboxFull`]. Default: as many as
    /// the actor can answer in time, within 64 MiB.
    pub const fn mailbox(mut self, commands: usize) -> Self {
        self.declared.limits.mailbox = Capacity::Commands(commands);
        self
    }

    /// How many tasks of one node may load at once, and how many may save. The others wait. A low number protects the database in a
    /// deploy, and makes that longer. A task lends its turn while it calls another actor. Default: 256.
    pub const fn at_once(mut self, tasks: usize) -> Self {
        self.declared.limits.at_once = tasks;
        self
    }
}

impl Declaration {
    fn check(&self) -> Result<(), InvalidWork> {
        let TaskLimits { tasks, mailbox, at_once, idle_after, load_within, command_within, stop_within } = self.limits;
        let settings = WorkSettings {
            name: self.name.into(),
            shards: self.shards.unwrap_or(1),
            stop_within,
            job_terms: None,
            is_external: false,
        };
        settings.check([].iter())?;
        let needs = |what: String| Err(InvalidWork::Live(self.name.into(), what));
        if service_of_actors(self.name).len() > SERVICE_BYTES_MAX {
            return needs("a name of at most 59 bytes".into());
        }
        let is_closed = mailbox == Capacity::Commands(0);
        for (setting, is_zero) in [("at_most", tasks == 0), ("mailbox", is_closed), ("at_once", at_once == 0)] {
            if is_zero {
                return needs(format!("at least 1 for `{setting}`"));
            }
        }
        for (setting, time) in [
            ("idle_after", idle_after),
            ("load_within", load_within),
            ("command_within", command_within),
            ("stop_within", stop_within),
        ] {
            if !(TIME_MIN..=TIME_MAX).contains(&time) {
                return needs(format!("10 ms to ten years for `{setting}`"));
            }
        }
        Ok(())
    }
}

impl<C, R, E> Copy for Actor<C, R, E> {}

impl<C, R, E> Clone for Actor<C, R, E> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<C, R, E> Debug for Actor<C, R, E> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "Live({})", self.declared.name)
    }
}
