//! The state of one client, such as its database and its transaction. Checks each command, and passes it to its family.

use bytes::Bytes;
use std::collections::VecDeque;
use std::sync::Arc;
use swimring_proto::member_report::MemoryUse;
use swimring_values::store::Store;
use swimring_values::store::pool::Permit;
use tokio::time::Instant;

use self::recording::Unrecorded;
use self::routing::{Next, Sequence};
use self::transactions::{Transaction, Watched};
use super::buffers::Share;
use super::calling::not_joined;
use super::keyed::{self, Keyed, Origin};
use super::list::{Client, ClientState, Library, Stage};
use super::pipeline::Pipeline;
use super::pubsub::{self, Subscriptions};
use super::{CLIENTS_MAX, LOGIN_TIMEOUT, MOVE_SECONDS, Shared, health, info, nodes, pacing, renames, scripts, sets};
use crate::channels::Delivery;
use crate::commands::blocking::Blocking;
use crate::commands::parser::HTTP;
use crate::commands::refusal::{Answer, Answered, Refusal};
use crate::commands::reply::Reply;
use crate::commands::run::{integer, syntax_error, wrong_number};
use crate::commands::split::Command;
use crate::commands::table::{self, Definition, Family, Keys, Spec, count_keys};
use crate::commands::{any_database_of, check_key, cross_slot, live_together};
use crate::counts;
use crate::owner::keyspace::Keyspace;
use crate::owner::service::common_commands;

mod identity;
mod recording;
mod routing;
mod transactions;

/// How much of the arguments an error for an unknown command repeats.
const SHOWN_MAX: usize = 128;

/// The state of one client.
pub(super) struct Session {
    shared: Arc<Shared>,
    client: Arc<Client>,
    name: Bytes,
    library: Library,
    database: u8,
    is_resp3: bool,
    is_authenticated: bool,
    /// When the client connected, or sent `RESET`.
    since: Instant,
    is_over: bool,
    subscriptions: Subscriptions,
    transaction: Option<Transaction>,
    watched: Watched,
    notice: MoveNotice,
    reply_mode: ReplyMode,
    pipeline: Pipeline,
    unrecorded: Unrecorded,
    /// After a write has failed: the reply to the signals that the client has sent without knowing that.
    refusal: Option<Refusal>,
    /// A blocking command, which runs once the replies before it are sent.
    blocked: Option<Box<Blocking>>,
}

/// What happens to a client besides its commands.
pub(super) enum Event {
    /// A message of a channel has arrived.
    Message(Delivery),
    /// The node is at the next [`Stage`].
    Stage,
    /// The client reads too slowly, or another one has ended its connection.
    End,
}

/// Which answers the client wants.
#[derive(Copy, Clone, PartialEq, Eq, Default)]
enum ReplyMode {
    #[default]
    All,
    AllButNext,
    None,
}

/// Whether the client is told when the node stops.
#[derive(Copy, Clone, PartialEq, Eq, Default)]
enum MoveNotice {
    #[default]
    Unwanted,
    Wanted,
    Sent,
}

impl Session {
    pub(super) fn new(shared: Arc<Shared>, client: Arc<Client>) -> Self {
        let is_authenticated = shared.passwords.is_none();
        let subscriptions = Subscriptions::new(shared.redis.clone(), client.id);
        Self {
            shared,
            subscriptions,
            client,
            name: Bytes::new(),
            library: Library::default(),
            database: 0,
            is_resp3: false,
            is_authenticated,
            since: Instant::now(),
            is_over: false,
            transaction: None,
            watched: Watched::default(),
            notice: MoveNotice::default(),
            reply_mode: ReplyMode::default(),
            pipeline: Pipeline::default(),
            unrecorded: Unrecorded::default(),
            refusal: None,
            blocked: None,
        }
    }

    pub(super) fn listing(&self) -> Arc<Client> {
        Arc::clone(&self.client)
    }

    fn origin(&self) -> Origin<'_> {
        Origin { redis: &self.shared.redis, database: self.database, client: Some(&self.client) }
    }

    pub(super) fn is_authenticated(&self) -> bool {
        self.is_authenticated
    }

    /// When the connection is closed unless the client has logged in by then.
    pub(super) fn login_deadline(&self) -> Option<Instant> {
        (!self.is_authenticated).then(|| self.since + LOGIN_TIMEOUT)
    }

    pub(super) fn share_buffers(&self) -> Share {
        Share::new(Arc::clone(&self.shared.redis.common.memory))
    }

    pub(super) fn store(&self) -> Option<&Store> {
        self.shared.redis.store()
    }

    pub(super) fn replies(&self) -> &Permit {
        &self.client.replies
    }

    /// Logs why the node closes the connection, once in a while for each machine.
    pub(super) fn warn_of_backlog(&self) {
        let client = self.client.machine();
        if self.shared.log_dedup.is_new(self.shared.redis.calls().clock.now(), format!("{client} backlog")) {
            tracing::warn!(
                client,
                "closed the connection of a Redis client: it does not read its answers, and they take too much memory"
            );
        }
    }

    pub(super) fn is_resp3(&self) -> bool {
        self.is_resp3
    }

    pub(super) fn stage(&self) -> Stage {
        self.shared.clients.stage()
    }

    /// Waits for the next event, while the node is at this stage.
    pub(super) async fn next_event(&mut self, stage: Stage) -> Event {
        tokio::select! {
            biased;
            () = self.shared.clients.interruption(&self.client, stage) => {
                if self.client.is_killed() { Event::End } else { Event::Stage }
            }
            message = self.subscriptions.next() => message.map_or(Event::End, Event::Message),
        }
    }

    /// Waits until another client or the node ends this connection, or it has lost messages.
    pub(super) async fn killed_or_too_slow(&self) {
        tokio::select! {
            biased;
            () = self.client.killed() => {}
            () = self.subscriptions.too_slow() => self.warn_of_backlog(),
        }
    }

    /// The bytes of the commands that wait for `EXEC`.
    pub(super) fn queued_bytes(&self) -> usize {
        self.transaction.as_ref().map_or(0, Transaction::bytes)
    }

    pub(super) fn abandon_transaction(&mut self) {
        self.transaction = None;
    }

    /// Whether the client is about to run a transaction, which would end with the connection.
    pub(super) fn is_in_transaction(&self) -> bool {
        self.transaction.is_some() || !self.watched.versions.is_empty()
    }

    /// Whether the client is told when the node stops, and then goes by itself.
    pub(super) fn expects_notice(&self) -> bool {
        self.notice != MoveNotice::Unwanted
    }

    /// The `MOVING` notice, unless the client has had it. The client then opens a new connection, which leads to another node or
    /// to the next process of this one, and closes this one after its last answer.
    pub(super) fn take_notice(&mut self) -> Option<Reply> {
        let is_due = std::mem::replace(&mut self.notice, MoveNotice::Sent) == MoveNotice::Wanted;
        let sequence_number = Reply::Integer(1);
        let seconds = Reply::Integer(MOVE_SECONDS as i64);
        is_due.then(|| Reply::Push(vec![Reply::text("MOVING"), sequence_number, seconds, Reply::Null]))
    }

    /// Call it when the connection has ended.
    pub(super) async fn end(&mut self) {
        self.subscriptions.end().await;
    }

    /// Whether the connection has to be closed.
    pub(super) fn is_over(&self) -> bool {
        self.is_over || self.client.is_dismissed()
    }

    pub(super) fn is_dismissed(&self) -> bool {
        self.client.is_dismissed()
    }

    /// The [weight](pacing::weight) of commands, including the queued commands and the subscriptions that they work through.
    pub(super) fn weight(&self, commands: &VecDeque<Command>) -> usize {
        let queued =
            self.transaction.as_ref().map_or(0, |transaction| transaction.weight) + self.watched.versions.len();
        let subscribed = self.subscriptions.counts().total();
        let bare = commands.iter().filter(|command| command.len() == 1).filter_map(|command| table::find(&command[0]));
        let earlier = bare.map(|spec| match spec.name {
            "EXEC" | "DISCARD" | "UNWATCH" | "RESET" => queued,
            "UNSUBSCRIBE" | "PUNSUBSCRIBE" | "SUNSUBSCRIBE" => subscribed,
            _ => 0,
        });
        pacing::weight(commands) + earlier.max().unwrap_or(0)
    }

    /// Runs one short command on one key, as most clients send them, with less work than [`run`](Self::run). `None`: it has not run.
    pub(super) async fn run_single(&mut self, command: &Command) -> Option<Answer> {
        let definition = table::definition(&command[0]).filter(|definition| definition.spec.has_one_key())?;
        let spec = &definition.spec;
        let is_plain = self.is_authenticated && self.transaction.is_none() && self.reply_mode == ReplyMode::All;
        self.check_known(definition, command).ok().filter(|()| is_plain && self.refusal.is_none())?;
        let began = self.now();
        let answer = keyed::run_single(&self.shared.redis, self.database, definition, command).await?;
        self.record_one(Some(definition), command, began, &answer);
        self.count_commands(1);
        if !spec.is_read {
            self.refusal = answer.refusal().map(Refusal::for_later_signals);
        } else if let Answer::Given(reply) = &answer {
            self.shared.redis.common.statistics.count_read(reply);
        }
        self.client.note_command(spec.name);
        Some(answer)
    }

    /// Runs commands that have arrived together, and returns their answers. If these get too long, or one blocks, the last commands are left.
    pub(super) async fn run(&mut self, commands: &mut VecDeque<Command>) -> Vec<Answer> {
        let mut replies = Vec::new();
        let mut last = self.client.last_command();
        let mut reply_bytes = 0;
        let arrived = commands.len();
        loop {
            let counted = replies.len();
            let began = self.now();
            let alone = if self.pipeline.is_empty() { self.fill_pipeline(commands, &mut last).await } else { None };
            let origin = Origin { redis: &self.shared.redis, database: self.database, client: Some(&self.client) };
            replies.extend(self.pipeline.advance(origin).await);
            self.record_queued(began, &replies[counted..]);
            self.refusal = self.pipeline.take_refusal().or(self.refusal.take());
            let Some((definition, command)) = alone else { break };
            if !self.pipeline.is_empty() {
                commands.push_front(command);
                break;
            }
            replies.extend(Box::pin(self.answer_and_record(definition, command)).await);
            reply_bytes += replies[counted..].iter().map(Answer::memory).sum::<usize>();
            if self.is_over || commands.is_empty() || reply_bytes > keyed::ANSWER_BYTES_MAX {
                break;
            }
        }
        self.count_commands(arrived - commands.len());
        if self.is_over {
            commands.clear();
        }
        self.note(last);
        replies
    }

    /// Queues commands up to the first one that blocks, or has to run by itself. Returns the latter.
    async fn fill_pipeline(
        &mut self,
        commands: &mut VecDeque<Command>,
        last: &mut &'static str,
    ) -> Option<(Result<&'static Definition, Answer>, Command)> {
        self.pipeline.reserve(commands.len());
        while !self.is_over
            && let Some(command) = commands.pop_front()
        {
            let definition = self.check(&command);
            *last = definition.as_ref().map_or("", |definition| definition.spec.name);
            let known = definition.as_ref().ok().copied().or_else(|| table::definition(&command[0]));
            let suspect = self.unrecorded.better_suspect(known, &command);
            let next = self.next(Sequence::Pipeline, definition, command).await;
            let origin = Origin { redis: &self.shared.redis, database: self.database, client: Some(&self.client) };
            match next {
                Next::Queued(command) => self.pipeline.push(origin, command),
                Next::Transaction(commands) => self.pipeline.push_transaction(origin, commands),
                Next::Blocks(command) => {
                    self.blocked = Some(command);
                    self.unrecorded.push(known, None);
                    break;
                }
                Next::Alone(definition, command) => return Some((definition, command)),
            }
            self.unrecorded.push(known, suspect);
            if let Some(refusal) = self.refusal.take() {
                self.pipeline.refuse_signals(refusal);
            }
        }
        None
    }

    /// Whether commands of an earlier call of [`run`](Self::run) have not run yet.
    pub(super) fn has_commands(&self) -> bool {
        !self.pipeline.is_empty() || self.blocked.is_some()
    }

    /// Whether a write has failed, so that the next signals are refused.
    pub(super) fn has_failed_write(&self) -> bool {
        self.refusal.is_some()
    }

    /// The client will know of the failure before it sends further commands.
    pub(super) fn forget_failed_write(&mut self) {
        self.refusal = None;
    }

    fn count_commands(&self, commands: usize) {
        self.shared.commands.increment(commands as u64);
        self.shared.redis.common.statistics.count_commands(commands);
    }

    /// Runs a command by itself. `None`: the client wants no answer.
    async fn answer_one(
        &mut self,
        definition: Result<&'static Definition, Answer>,
        command: Command,
    ) -> Option<Answer> {
        let wanted = self.reply_mode;
        if wanted == ReplyMode::AllButNext {
            self.reply_mode = ReplyMode::All;
        }
        let reply = self.run_one(definition, command).await;
        let is_turned_on = wanted == ReplyMode::None && self.reply_mode == ReplyMode::All;
        // The confirmations of subscriptions are messages, not answers.
        let is_confirmation = matches!(reply, Answer::Given(Reply::Several(_)));
        (wanted == ReplyMode::All || is_turned_on || is_confirmation).then_some(reply)
    }

    async fn run_one(&mut self, definition: Result<&'static Definition, Answer>, command: Command) -> Answer {
        let redis = &self.shared.redis;
        let database = self.database;
        let definition = match definition {
            Ok(definition) => definition,
            Err(error) => {
                if let Some(transaction) = &mut self.transaction {
                    transaction.is_invalid = true;
                }
                return error;
            }
        };
        let spec = &definition.spec;
        if self.queues(spec) {
            return self.queue(command).into();
        }
        let ran = match spec.keys {
            Keys::Each if sets::are_apart(database, spec, &command) => {
                sets::run(self.origin(), spec.name, command).await
            }
            _ if is_keyed(database, spec, &command) => self.run_alone(Keyed::new(definition, command)).await,
            Keys::Nodes => nodes::run(redis, spec.name, database, &command).await,
            Keys::Script if definition.family == Family::Blocking => {
                self.run_without_waiting(spec.name, &command).await
            }
            Keys::Script => match scripts::prepare(redis, database, definition, command).await {
                Ok(script) => self.run_alone(script).await,
                Err(error) => Err(error.into()),
            },
            Keys::One if definition.family == Family::Renames => {
                renames::run(redis, spec.name, database, &command).await
            }
            Keys::One => Err(cross_slot().into()),
            _ => self.run_here(definition, command).await,
        };
        ran.into()
    }

    /// Notes what other clients can see of this one.
    fn note(&self, command: &'static str) {
        self.client.note(ClientState {
            name: self.name.clone(),
            library: self.library.clone(),
            database: self.database,
            is_resp3: self.is_resp3,
            subscriptions: self.subscriptions.counts(),
            queued: self.transaction.as_ref().map(|transaction| transaction.commands.len()),
            watched: self.watched.versions.len(),
            command,
            at: Some(Instant::now()),
        });
    }

    async fn run_alone(&self, command: Keyed) -> Answered {
        keyed::run_one(self.origin(), command).await
    }

    /// Finds the command, and refuses what cannot run.
    fn check(&mut self, command: &Command) -> Result<&'static Definition, Answer> {
        let is_http = |name: &[u8]| name.eq_ignore_ascii_case(b"POST") || name.eq_ignore_ascii_case(HTTP);
        if is_http(&command[0]) {
            // A web page makes its reader's browser send this. What follows could be commands.
            self.is_over = true;
            return Err(Reply::error("this is the Redis protocol, not HTTP").into());
        }
        let definition = table::definition(&command[0]);
        let needs_no_login =
            |definition: &Definition| matches!(definition.spec.name, "AUTH" | "HELLO" | "QUIT" | "RESET");
        if !self.is_authenticated && !definition.is_some_and(needs_no_login) {
            return Err(Reply::Error("NOAUTH Authentication required.".into()).into());
        }
        let definition = definition.ok_or_else(|| unknown_command(command))?;
        self.check_known(definition, command)?;
        Ok(definition)
    }

    fn check_known(&self, definition: &Definition, command: &Command) -> Result<(), Answer> {
        let spec = &definition.spec;
        if !spec.takes(command.len()) {
            return Err(wrong_number(spec.name).into());
        }
        // The owner checks them too, unless it runs 0.1.2 or earlier.
        keys_of(spec, command).try_for_each(|key| check_key(key))?;
        if spec.keys != Keys::None
            && let Some(store) = self.shared.redis.store()
        {
            if store.is_awaiting_nodes() {
                return Err(not_joined("the cluster waits for nodes with saved values, see `swimring status`"));
            }
            definition.check_release(common_commands(store))?;
        }
        if spec.keys != Keys::None || matches!(spec.name, "WATCH" | "MEMORY") {
            self.shared.redis.check_database(self.database)?;
        }
        let is_allowed =
            || definition.family == Family::Subscriptions || matches!(spec.name, "PING" | "QUIT" | "RESET");
        if self.is_resp2_subscriber() && !is_allowed() {
            let name = spec.name.to_ascii_lowercase();
            return Err(Reply::error(format_args!(
                "Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context"
            )).into());
        }
        Ok(())
    }

    /// Whether the client could not tell an ordinary reply from a pub/sub message.
    fn is_resp2_subscriber(&self) -> bool {
        !self.is_resp3 && !self.subscriptions.is_empty()
    }

    /// Runs a command without keys.
    async fn run_here(&mut self, definition: &Definition, command: Command) -> Answered {
        let name = definition.spec.name;
        let arguments = &command[1..];
        let redis = &self.shared.redis;
        match definition.family {
            Family::Connection => self.run_connection_command(name, arguments).await,
            Family::Server => self.run_server_command(name, arguments).await,
            Family::Transactions => self.run_transaction_command(name, arguments).await,
            Family::Scripts => Ok(scripts::manage(redis, arguments).await),
            Family::PubSub => pubsub::run(redis, name, arguments).await,
            Family::Subscriptions => self.subscriptions.change(name, arguments).await,
            Family::Generic
            | Family::Renames
            | Family::Strings
            | Family::Hashes
            | Family::Lists
            | Family::Sets
            | Family::SortedSets
            | Family::Streams
            | Family::Blocking => Err(no_handler(name).into()),
        }
    }

    async fn run_connection_command(&mut self, name: &str, arguments: &[Bytes]) -> Answered {
        match name {
            "PING" => self.ping(arguments).await,
            "ECHO" => Ok(Reply::text(&*arguments[0])),
            "SELECT" => {
                self.database = any_database_of(&arguments[0])?;
                Ok(Reply::ok())
            }
            "AUTH" => Ok(self.authenticate(arguments).await?),
            "HELLO" => Ok(self.hello(arguments, &in_upper_case(arguments)).await?),
            "CLIENT" => Ok(self.client(arguments, &in_upper_case(arguments)).await?),
            "QUIT" => {
                self.is_over = true;
                Ok(Reply::ok())
            }
            "RESET" => {
                self.reset().await;
                Ok(Reply::Status("RESET".into()))
            }
            _ => Err(no_handler(name).into()),
        }
    }

    async fn run_server_command(&self, name: &str, arguments: &[Bytes]) -> Answered {
        let words = in_upper_case(arguments);
        match name {
            "COMMAND" => Ok(info::commands(&words)),
            "CONFIG" if words[0] != "GET" => Err(unknown_subcommand("CONFIG", &words[0]).into()),
            "CONFIG" if words.len() == 1 => Err(wrong_number("config|get").into()),
            "CONFIG" => Ok(info::config(&arguments[1..], &self.data())),
            "CLUSTER" => Err(Reply::error("This instance has cluster support disabled").into()),
            "INFO" => Ok(self.info(&words).await),
            "MEMORY" => self.memory(&words, arguments).await,
            "SLOWLOG" => Ok(self.shared.redis.common.statistics.slow_log.run(&words)?),
            "TIME" => {
                let now = self.shared.redis.calls().clock.time_of_day();
                let seconds = Reply::text(now.as_secs().to_string());
                let microseconds = Reply::text(now.subsec_micros().to_string());
                Ok(Reply::Array(vec![seconds, microseconds]))
            }
            _ => Err(no_handler(name).into()),
        }
    }

    /// Takes `SAMPLES` and ignores it, because the owner knows the size of a collection.
    async fn memory(&self, words: &[String], arguments: &[Bytes]) -> Answered {
        match Vec::from_iter(words.iter().map(String::as_str))[..] {
            ["HELP"] => return Ok(Reply::Array(vec![Reply::Status("MEMORY USAGE <key> [SAMPLES <count>]".into())])),
            ["USAGE"] => return Err(wrong_number("memory|usage").into()),
            ["USAGE", _] => {}
            ["USAGE", _, "SAMPLES", _] if integer(&arguments[3])? >= 0 => {}
            ["USAGE", ..] => return Err(syntax_error().into()),
            _ => return Err(unknown_subcommand("MEMORY", &words[0]).into()),
        }
        check_key(&arguments[1])?;
        if let Some(store) = self.shared.redis.store() {
            table::READ_MEMORY.check_release(common_commands(store))?;
        }
        self.run_alone(Keyed::memory_of(&arguments[1])).await
    }

    /// Load balancers check with this, so it fails while the node cannot serve.
    async fn ping(&self, arguments: &[Bytes]) -> Answered {
        if let Some(why) = health::lasting_obstacle(&self.shared.redis).await {
            return Err(not_joined(why));
        }
        match arguments {
            [] if self.is_resp2_subscriber() => Ok(Reply::Push(vec![Reply::text("pong"), Reply::text("")])),
            [echo] if self.is_resp2_subscriber() => Ok(Reply::Push(vec![Reply::text("pong"), Reply::text(&**echo)])),
            [] => Ok(Reply::Status("PONG".into())),
            [echo] => Ok(Reply::text(&**echo)),
            _ => Err(wrong_number("PING").into()),
        }
    }

    fn data(&self) -> info::StoreInfo {
        self.shared.redis.store().map(info::StoreInfo::of).unwrap_or_default()
    }

    async fn info(&self, sections: &[String]) -> Reply {
        let redis = &self.shared.redis;
        let serves = health::lasting_obstacle(redis).await.is_none();
        let keyspace =
            if info::is_wanted(sections, "Keyspace") { nodes::keyspace(redis).await } else { Keyspace::default() };
        let without_store =
            || MemoryUse { resident: redis.calls().clock.system().resident_memory(), ..MemoryUse::default() };
        let about = info::NodeInfo {
            connected_clients: CLIENTS_MAX - self.shared.permits.available_permits(),
            total_clients: self.shared.clients.so_far(),
            uptime: redis.host().uptime(),
            port: self.client.port(),
            memory: redis.store().map_or_else(without_store, Store::memory_use),
            data: self.data(),
            scripts: redis.common.resources.scripts.count(),
            statistics: &redis.common.statistics,
            keyspace,
            serves,
        };
        info::info(sections, &about)
    }

    async fn reset(&mut self) {
        self.end().await;
        let fresh = Self::new(Arc::clone(&self.shared), Arc::clone(&self.client));
        // Only a client that has logged in gets new time to do so.
        let since = if self.is_authenticated { fresh.since } else { self.since };
        *self = Self { since, ..fresh };
    }
}

/// The arguments of a command that are keys. Scripts check their own.
fn keys_of<'a>(spec: &Spec, command: &'a Command) -> impl Iterator<Item = &'a Bytes> {
    let (count, step) = match spec.keys {
        Keys::One => (count_keys(spec.name.as_bytes()), 1),
        Keys::Each => (usize::MAX, 1),
        Keys::Pairs => (usize::MAX, 2),
        Keys::None if spec.name == "WATCH" => (usize::MAX, 1),
        Keys::None | Keys::Nodes | Keys::Script => (0, 1),
    };
    command[1..].iter().step_by(step).take(count)
}

/// Whether owners run the command, each for keys that live together.
fn is_keyed(database: u8, spec: &Spec, command: &Command) -> bool {
    match spec.keys {
        Keys::One if spec.name == "COPY" => !renames::is_apart(database, command),
        Keys::One if spec.has_two_keys() => live_together(database, &command[1..3]),
        Keys::One | Keys::Each | Keys::Pairs => true,
        Keys::None | Keys::Nodes | Keys::Script => false,
    }
}

/// Client libraries and redis_exporter probe for these commands and work without them, so they are not counted as missing.
const PROBES: [&str; 4] = ["CLIENT CAPA", "CLIENT MAINT_NOTIFICATIONS", "LATENCY", "SENTINEL"];

/// Counts a command that is missing here.
fn count_refused(name: &str) {
    if !PROBES.contains(&name) {
        counts::unknown_command(name);
    }
}

fn in_upper_case(arguments: &[Bytes]) -> Vec<String> {
    arguments.iter().map(|word| String::from_utf8_lossy(word).to_ascii_uppercase()).collect()
}

/// The error for a command that the table assigns to a family without a handler for it. That is a bug.
pub(super) fn no_handler(name: &str) -> Reply {
    debug_assert!(false, "{name} is in the wrong family");
    Reply::error(format_args!("{name} has no handler"))
}

fn unknown_command(command: &Command) -> Reply {
    let name = String::from_utf8_lossy(&command[0]);
    count_refused(&name.to_ascii_uppercase());
    let mut shown = String::new();
    for argument in &command[1..] {
        if shown.len() < SHOWN_MAX {
            let argument = String::from_utf8_lossy(argument);
            shown.extend(["'", &argument.chars().take(SHOWN_MAX - shown.len()).collect::<String>(), "' "]);
        }
    }
    let name: String = name.chars().take(SHOWN_MAX).collect();
    Reply::error(format_args!("unknown command '{name}', with args beginning with: {shown}"))
}

pub(super) fn unknown_subcommand(command: &str, subcommand: &str) -> Reply {
    count_refused(&format!("{command} {subcommand}"));
    let subcommand: String = subcommand.chars().take(SHOWN_MAX).collect();
    Reply::error(format_args!("unknown subcommand '{subcommand}'. Try {command} HELP."))
}
