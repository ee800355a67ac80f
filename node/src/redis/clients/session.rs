//! What a server remembers of a client: its database, its transaction, and whether it has sent the password.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use bytes::Bytes;
use tokio::time::timeout;

use super::keyed::{self, Keyed};
use super::list::{Client, Seen, Stage};
use super::messages::{self, Subscriptions};
use super::{
    CLIENTS_MAX, FAILED_LOGIN_PAUSE, LOGIN_TIMEOUT, MOVE_SECONDS, Shared, info, nodes, pacing, renames, scripts,
};
use crate::redis::commands::database_of;
use crate::redis::commands::parser::HTTP;
use crate::redis::commands::reply::Reply;
use crate::redis::commands::run::VERSION;
use crate::redis::commands::split::Command;
use crate::redis::commands::table::{self, Keys, Spec};
use crate::telemetry::metrics;

mod transactions;

/// The longest transaction, in bytes: the commands for one owner have to fit into one call.
const TRANSACTION_BYTES_MAX: usize = 15 << 20;
/// How much of the arguments an error for an unknown command repeats.
const SHOWN_MAX: usize = 128;

/// The state of one client.
pub(super) struct Session {
    shared: Arc<Shared>,
    client: Arc<Client>,
    name: Bytes,
    /// The name and the version of the client's library.
    library: [Bytes; 2],
    database: u8,
    /// Whether the client speaks the third version of the protocol.
    is_third: bool,
    is_trusted: bool,
    /// When the client connected, or began anew.
    since: Instant,
    is_over: bool,
    subscriptions: Subscriptions,
    transaction: Option<Transaction>,
    /// The database, the key and the version of each.
    watched: Vec<(u8, Bytes, u64)>,
    notice: Notice,
    answers: Answers,
}

/// What happens to a client besides its commands.
pub(super) enum Event {
    /// A message of a channel has arrived.
    Message(Arc<Reply>),
    /// The node is at the next [`Stage`].
    Stage,
    /// The client reads too slowly, or another one has ended its connection.
    End,
}

/// Which answers the client wants.
#[derive(Copy, Clone, PartialEq, Eq, Default)]
enum Answers {
    #[default]
    All,
    AllButNext,
    None,
}

/// Whether the client is told when the node stops.
#[derive(Copy, Clone, PartialEq, Eq, Default)]
enum Notice {
    #[default]
    Unwanted,
    Wanted,
    Sent,
}

/// The commands since `MULTI`.
#[derive(Default)]
struct Transaction {
    commands: Vec<Command>,
    bytes: usize,
    /// See [`pacing::weight`].
    weight: usize,
    /// Whether one of them was refused.
    is_invalid: bool,
}

static VERSION_SPEC: Spec = Spec { name: VERSION, arity: 2, keys: Keys::One, is_read: true };

impl Session {
    pub(super) fn new(shared: Arc<Shared>, client: Arc<Client>) -> Self {
        let is_trusted = shared.settings.password.is_none();
        let subscriptions = Subscriptions::new(shared.node.clone(), client.id);
        Self {
            shared,
            subscriptions,
            client,
            name: Bytes::new(),
            library: Default::default(),
            database: 0,
            is_third: false,
            is_trusted,
            since: Instant::now(),
            is_over: false,
            transaction: None,
            watched: Vec::new(),
            notice: Notice::default(),
            answers: Answers::default(),
        }
    }

    pub(super) fn is_trusted(&self) -> bool {
        self.is_trusted
    }

    /// When the connection is closed unless the client has logged in by then.
    pub(super) fn login_deadline(&self) -> Option<Instant> {
        (!self.is_trusted).then(|| self.since + LOGIN_TIMEOUT)
    }

    pub(super) fn is_third(&self) -> bool {
        self.is_third
    }

    pub(super) fn stage(&self) -> Stage {
        self.shared.clients.stage()
    }

    /// Waits for something else than a command, while the node is at this stage.
    pub(super) async fn next_event(&mut self, stage: Stage) -> Event {
        tokio::select! {
            biased;
            () = self.shared.clients.interruption(&self.client, stage) => match self.client.is_killed() {
                true => Event::End,
                false => Event::Stage,
            },
            message = self.subscriptions.next() => message.map_or(Event::End, Event::Message),
        }
    }

    /// Whether the client is about to run a transaction, which would end with the connection.
    pub(super) fn is_in_transaction(&self) -> bool {
        self.transaction.is_some() || !self.watched.is_empty()
    }

    /// Whether the client is told when the node stops, and then goes by itself.
    pub(super) fn expects_notice(&self) -> bool {
        self.notice != Notice::Unwanted
    }

    /// Tells the client, unless it was told already, to open a new connection, which leads to another node or to the next process of
    /// this one, and to close this one after its last answer.
    pub(super) fn take_notice(&mut self) -> Option<Reply> {
        let is_due = std::mem::replace(&mut self.notice, Notice::Sent) == Notice::Wanted;
        let (number, seconds) = (Reply::Integer(1), Reply::Integer(MOVE_SECONDS as i64));
        is_due.then(|| Reply::Push(vec![Reply::text("MOVING"), number, seconds, Reply::Null]))
    }

    /// Call it when the connection has ended.
    pub(super) async fn end(&mut self) {
        self.subscriptions.end().await;
    }

    /// Whether the connection has to be closed.
    pub(super) fn is_over(&self) -> bool {
        self.is_over
    }

    /// The [weight](pacing::weight) of commands, including what they take up from earlier ones.
    pub(super) fn weight(&self, commands: &[Command]) -> usize {
        let queued = self.transaction.as_ref().map_or(0, |transaction| transaction.weight) + self.watched.len();
        let subscribed: usize = self.subscriptions.counts().iter().sum();
        let bare = commands.iter().filter(|command| command.len() == 1).filter_map(|command| table::find(&command[0]));
        let earlier = bare.map(|spec| match spec.name {
            "EXEC" | "DISCARD" | "UNWATCH" | "RESET" => queued,
            "UNSUBSCRIBE" | "PUNSUBSCRIBE" | "SUNSUBSCRIBE" => subscribed,
            _ => 0,
        });
        pacing::weight(commands) + earlier.max().unwrap_or(0)
    }

    /// Runs one short command on one key, as most clients send them, with less work than [`run`](Self::run). `None`: it has not run.
    pub(super) async fn run_single(&mut self, command: &Command) -> Option<Reply> {
        let spec = table::find(&command[0]).filter(|spec| spec.has_one_key())?;
        let is_plain = self.is_trusted && self.transaction.is_none() && self.answers == Answers::All;
        self.check_known(spec, command).ok().filter(|()| is_plain)?;
        let reply = keyed::run_single(&self.shared.node, self.database, command, spec.is_read).await?;
        self.shared.commands.increment(1);
        count_full(std::slice::from_ref(&reply));
        self.client.note_command(spec.name);
        Some(reply)
    }

    /// Runs commands that have arrived together, and returns their answers.
    pub(super) async fn run(&mut self, commands: Vec<Command>) -> Vec<Reply> {
        if commands.is_empty() {
            return Vec::new();
        }
        let (mut replies, mut keyed, mut last) =
            (Vec::with_capacity(commands.len()), Vec::with_capacity(commands.len()), "");
        self.shared.commands.increment(commands.len() as u64);
        for command in commands {
            let spec = self.check(&command);
            last = spec.as_ref().map_or("", |spec| spec.name);
            if let Ok(spec) = spec
                && self.transaction.is_none()
                && self.answers == Answers::All
                && is_keyed(spec, &command)
            {
                keyed.push(Keyed::new(spec, command));
                continue;
            }
            replies.extend(self.run_keyed(&mut keyed).await);
            let wanted = self.answers;
            if wanted == Answers::AllButNext {
                self.answers = Answers::All;
            }
            let reply = Box::pin(self.run_one(spec, command)).await;
            if wanted == Answers::All || wanted == Answers::None && self.answers == Answers::All {
                replies.push(reply);
            }
            if self.is_over {
                break;
            }
        }
        replies.extend(self.run_keyed(&mut keyed).await);
        self.note(last, &replies);
        replies
    }

    async fn run_one(&mut self, spec: Result<&'static Spec, Reply>, command: Command) -> Reply {
        let (node, database) = (&self.shared.node, self.database);
        let spec = match spec {
            Ok(spec) => spec,
            Err(error) => {
                self.transaction.iter_mut().for_each(|transaction| transaction.is_invalid = true);
                return error;
            }
        };
        if self.queues(spec) {
            return self.queue(command);
        }
        let ran = match spec.keys {
            _ if is_keyed(spec, &command) => {
                Ok(keyed::run(node, database, &[Keyed::new(spec, command)]).await.pop().unwrap_or_default())
            }
            Keys::Nodes => Ok(nodes::run(node, spec.name, database, &command).await),
            Keys::Script => scripts::run(node, spec.name, database, command).await,
            Keys::One => renames::run(node, spec.name, database, &command).await,
            _ => self.run_here(spec.name, command).await,
        };
        ran.unwrap_or_else(|error| error)
    }

    /// Notes what other clients can see of this one, and counts what a full node has refused.
    fn note(&self, command: &'static str, replies: &[Reply]) {
        count_full(replies);
        self.client.note(Seen {
            name: self.name.clone(),
            library: self.library.clone(),
            database: self.database,
            is_third: self.is_third,
            subscriptions: self.subscriptions.counts(),
            queued: self.transaction.as_ref().map(|transaction| transaction.commands.len()),
            watched: self.watched.len(),
            command,
            at: Some(Instant::now()),
        });
    }

    async fn run_keyed(&self, commands: &mut Vec<Keyed>) -> Vec<Reply> {
        if commands.is_empty() {
            return Vec::new();
        }
        keyed::run(&self.shared.node, self.database, &std::mem::take(commands)).await
    }

    /// Finds the command, and refuses what cannot run.
    fn check(&mut self, command: &Command) -> Result<&'static Spec, Reply> {
        let is_http = |name: &[u8]| name.eq_ignore_ascii_case(b"POST") || name.eq_ignore_ascii_case(HTTP);
        if is_http(&command[0]) {
            // A web page makes its reader's browser send this. What follows could be commands.
            self.is_over = true;
            return Err(Reply::error("this is the Redis protocol, not HTTP"));
        }
        let spec = table::find(&command[0]);
        let is_for_strangers = |spec: &Spec| ["AUTH", "HELLO", "QUIT", "RESET"].contains(&spec.name);
        if !self.is_trusted && !spec.is_some_and(is_for_strangers) {
            return Err(Reply::Error("NOAUTH Authentication required.".into()));
        }
        let Some(spec) = spec else {
            count_refused(&String::from_utf8_lossy(&command[0]).to_ascii_uppercase());
            let mut shown = String::new();
            for argument in &command[1..] {
                if shown.len() < SHOWN_MAX {
                    let argument = String::from_utf8_lossy(argument);
                    shown.extend(["'", &argument.chars().take(SHOWN_MAX - shown.len()).collect::<String>(), "' "]);
                }
            }
            let name: String = String::from_utf8_lossy(&command[0]).chars().take(SHOWN_MAX).collect();
            return Err(Reply::error(format_args!("unknown command '{name}', with args beginning with: {shown}")));
        };
        self.check_known(spec, command).map(|()| spec)
    }

    fn check_known(&self, spec: &Spec, command: &Command) -> Result<(), Reply> {
        if !spec.takes(command.len()) {
            return Err(wrong_number(spec.name));
        }
        if let Some(store) = self.shared.node.store().filter(|_| spec.keys != Keys::None) {
            if store.is_awaiting_nodes() {
                return Err(keyed::not_joined("the cluster waits for nodes with saved values, see `swimring status`"));
            }
            if !store.has_collections() && spec.needs_collections() {
                return Err(spec.not_yet());
            }
        }
        let is_allowed = || spec.name.ends_with("SUBSCRIBE") || ["PING", "QUIT", "RESET"].contains(&spec.name);
        if !self.is_third && !self.subscriptions.is_empty() && !is_allowed() {
            // Clients of the second version could not tell the answer from a message.
            let name = spec.name.to_ascii_lowercase();
            return Err(Reply::error(format_args!(
                "Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context"
            )));
        }
        Ok(())
    }

    /// Runs a command that concerns the connection.
    async fn run_here(&mut self, name: &str, command: Command) -> Result<Reply, Reply> {
        let words: Vec<String> =
            command[1..].iter().map(|word| String::from_utf8_lossy(word).to_ascii_uppercase()).collect();
        match name {
            "PING" if command.len() > 2 => Err(wrong_number("PING")),
            "PING" if !self.is_third && !self.subscriptions.is_empty() => {
                let text = command.get(1).map_or_else(|| Reply::text(""), |text| Reply::text(&**text));
                Ok(Reply::Push(vec![Reply::text("pong"), text]))
            }
            "PING" => Ok(command.get(1).map_or_else(|| Reply::Status("PONG".into()), |text| Reply::text(&**text))),
            "ECHO" => Ok(Reply::text(&*command[1])),
            "SELECT" => {
                self.database = database_of(&command[1])?;
                Ok(Reply::ok())
            }
            "AUTH" => self.authenticate(&command[1..]).await,
            "HELLO" => self.hello(&command[1..], &words).await,
            "CLIENT" => self.client(&command[1..], &words),
            "COMMAND" => Ok(info::commands(&words)),
            "CONFIG" if words[0] == "GET" && words.len() == 1 => Err(wrong_number("config|get")),
            "CONFIG" if words[0] == "GET" => Ok(info::config(&command[2..], &self.data())),
            "CONFIG" => Err(unknown_subcommand("CONFIG", &words[0])),
            "PUBLISH" | "SPUBLISH" => Ok(messages::publish(&self.shared.node, name, &command[1], &command[2]).await),
            "PUBSUB" => messages::inspect(&self.shared.node, &command[1..]).await,
            _ if name.ends_with("SUBSCRIBE") => Ok(self.subscriptions.change(name, &command[1..]).await),
            "SCRIPT" => Ok(scripts::manage(&self.shared.node, &command[1..]).await),
            "CLUSTER" => Err(Reply::error("This instance has cluster support disabled")),
            "TIME" => {
                let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
                let parts = [now.as_secs().to_string(), now.subsec_micros().to_string()];
                Ok(Reply::Array(parts.map(Reply::text).into()))
            }
            "INFO" => {
                let clients = (CLIENTS_MAX - self.shared.places.available_permits()) as u64;
                let node = &self.shared.node.0;
                let about = info::About {
                    clients: (clients, self.shared.clients.so_far()),
                    uptime: node.calls.clock.now().since(node.started),
                    port: self.client.port(),
                    data: self.data(),
                    scripts: self.shared.node.redis().scripts.count(),
                };
                Ok(info::info(&words, &about))
            }
            "QUIT" => {
                self.is_over = true;
                Ok(Reply::ok())
            }
            "RESET" => {
                self.end().await;
                *self = Self::new(Arc::clone(&self.shared), Arc::clone(&self.client));
                Ok(Reply::Status("RESET".into()))
            }
            "MULTI" if self.transaction.is_some() => Err(Reply::error("MULTI calls can not be nested")),
            "MULTI" => {
                self.transaction = Some(Transaction::default());
                Ok(Reply::ok())
            }
            "DISCARD" => self.discard(),
            "EXEC" => Box::pin(self.execute()).await,
            "UNWATCH" => {
                self.watched.clear();
                Ok(Reply::ok())
            }
            "WATCH" if self.transaction.is_some() => Err(Reply::error("WATCH inside MULTI is not allowed")),
            _ => self.watch(&command[1..]).await,
        }
    }

    fn data(&self) -> info::Data {
        self.shared.node.store().map(info::Data::of).unwrap_or_default()
    }

    async fn authenticate(&mut self, arguments: &[Bytes]) -> Result<Reply, Reply> {
        let (user, given) = match arguments {
            [given] => (&b"default"[..], given),
            [user, given] => (&**user, given),
            _ => return Err(Reply::error("syntax error")),
        };
        let Some(password) = &self.shared.settings.password else {
            if arguments.len() == 2 && user == b"default" {
                return Ok(Reply::ok());
            }
            return Err(Reply::error(
                "AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?",
            ));
        };
        // Hashes are compared in constant time.
        if user != b"default" || blake3::hash(without_end(given)) != blake3::hash(without_end(password.as_bytes())) {
            self.slow_down().await;
            return Err(Reply::Error("WRONGPASS invalid username-password pair or user is disabled.".into()));
        }
        self.is_trusted = true;
        Ok(Reply::ok())
    }

    /// Counts a failed login, and lets its client wait. All wait one after the other, so that guessing a password takes long.
    async fn slow_down(&self) {
        metrics::redis_login_failed();
        let (now, machine) = (self.shared.node.0.calls.clock.now(), self.client.machine());
        if self.shared.log_dedup.is_new(now, machine) {
            tracing::warn!(client = machine, "a Redis client has sent a wrong user name or password");
        }
        let turn = async {
            let _turn = self.shared.failed_logins.lock().await;
            tokio::time::sleep(FAILED_LOGIN_PAUSE).await;
        };
        _ = timeout(LOGIN_TIMEOUT, turn).await;
    }

    async fn hello(&mut self, arguments: &[Bytes], words: &[String]) -> Result<Reply, Reply> {
        let version = match words.first().map(String::as_str) {
            None => self.is_third,
            Some("2") => false,
            Some("3") => true,
            _ => return Err(Reply::Error("NOPROTO unsupported protocol version".into())),
        };
        let (mut at, mut name) = (1, None);
        while let Some(option) = words.get(at) {
            match (&**option, arguments.len() - at) {
                ("AUTH", 3..) => {
                    self.authenticate(&arguments[at + 1..at + 3]).await?;
                    at += 3;
                }
                ("SETNAME", 2..) => {
                    name = Some(arguments[at + 1].clone());
                    at += 2;
                }
                _ => return Err(Reply::error(format_args!("Syntax error in HELLO option '{option}'"))),
            }
        }
        if !self.is_trusted {
            let text = "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same time";
            return Err(Reply::Error(text.into()));
        }
        self.name = name.unwrap_or(std::mem::take(&mut self.name));
        self.is_third = version;
        Ok(info::hello(version, self.client.id))
    }

    fn client(&mut self, arguments: &[Bytes], words: &[String]) -> Result<Reply, Reply> {
        match (&*words[0], &arguments[1..]) {
            ("ID", []) => Ok(Reply::Integer(self.client.id as i64)),
            ("GETNAME", []) if self.name.is_empty() => Ok(Reply::Null),
            ("GETNAME", []) => Ok(Reply::text(&*self.name)),
            ("SETNAME", [name]) => {
                if !name.iter().all(u8::is_ascii_graphic) {
                    return Err(Reply::error("Client names cannot contain spaces, newlines or special characters."));
                }
                self.name = name.clone();
                Ok(Reply::ok())
            }
            // With another type, the client expects the address of another node. This one knows none that the client can reach.
            ("MAINT_NOTIFICATIONS", [_, _, _])
                if words[1..] == ["ON", "MOVING-ENDPOINT-TYPE", "NONE"] && self.is_third =>
            {
                self.notice = Notice::Wanted;
                self.shared.has_listeners.store(true, Ordering::Relaxed);
                Ok(Reply::ok())
            }
            ("SETINFO", [_, value]) => {
                match &*words[1] {
                    "LIB-NAME" => self.library[0] = value.clone(),
                    "LIB-VER" => self.library[1] = value.clone(),
                    _ => return Err(Reply::error(format_args!("Unrecognized option '{}'", words[1].to_lowercase()))),
                }
                Ok(Reply::ok())
            }
            ("NO-EVICT" | "NO-TOUCH", [_]) if ["ON", "OFF"].contains(&&*words[1]) => Ok(Reply::ok()),
            ("NO-EVICT" | "NO-TOUCH", [_]) => Err(Reply::error("syntax error")),
            ("REPLY", [_]) => {
                self.answers = match &*words[1] {
                    "ON" => Answers::All,
                    "OFF" => Answers::None,
                    "SKIP" if self.answers == Answers::None => Answers::None,
                    "SKIP" => Answers::AllButNext,
                    _ => return Err(Reply::error("syntax error")),
                };
                // Only `ON` has an answer.
                Ok(if self.answers == Answers::All { Reply::ok() } else { Reply::Several(Vec::new()) })
            }
            ("INFO", []) => {
                self.note("CLIENT", &[]);
                Ok(Reply::text(self.client.describe()))
            }
            ("LIST", options) => self.shared.clients.list(options),
            ("KILL", options @ [_, ..]) => {
                let killed = self.shared.clients.kill(self.client.id, options);
                self.is_over |= self.client.is_killed();
                killed
            }
            ("ID" | "GETNAME" | "SETNAME" | "SETINFO" | "NO-EVICT" | "NO-TOUCH" | "INFO" | "KILL" | "REPLY", _) => {
                let name = words[0].to_ascii_lowercase();
                Err(Reply::error(format_args!("wrong number of arguments for 'client|{name}' command")))
            }
            _ => Err(unknown_subcommand("CLIENT", &words[0])),
        }
    }
}

/// A password without the line breaks at its end: secrets are often stored with one, which not every client sends.
fn without_end(password: &[u8]) -> &[u8] {
    let end = password.iter().rposition(|byte| !b"\r\n".contains(byte)).map_or(0, |last| last + 1);
    &password[..end]
}

/// Whether owners run the command, each for keys that live together.
fn is_keyed(spec: &Spec, command: &Command) -> bool {
    match spec.keys {
        Keys::One if spec.has_two_keys() => !renames::is_apart(command),
        Keys::One | Keys::Each | Keys::Pairs => true,
        Keys::None | Keys::Nodes | Keys::Script => false,
    }
}

/// Counts what a full node has refused.
fn count_full(replies: &[Reply]) {
    let is_full = |reply: &&Reply| matches!(reply, Reply::Error(why) if why.starts_with("OOM"));
    metrics::redis_full(replies.iter().filter(is_full).count());
}

fn wrong_number(command: &str) -> Reply {
    let command = command.to_ascii_lowercase();
    Reply::error(format_args!("wrong number of arguments for '{command}' command"))
}

/// Healthy clients ask for these, and go on without them.
const PROBES: [&str; 3] = ["CLIENT CAPA", "CLIENT MAINT_NOTIFICATIONS", "SENTINEL"];

/// Counts a command that is missing here.
fn count_refused(name: &str) {
    if !PROBES.contains(&name) {
        metrics::redis_refused(name);
    }
}

pub(super) fn unknown_subcommand(command: &str, subcommand: &str) -> Reply {
    count_refused(&format!("{command} {subcommand}"));
    let subcommand: String = subcommand.chars().take(SHOWN_MAX).collect();
    Reply::error(format_args!("unknown subcommand '{subcommand}'. Try {command} HELP."))
}
