//! The clients that are connected to this node, for `CLIENT INFO`, `CLIENT LIST` and `CLIENT KILL`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures_util::task::AtomicWaker;
use swimring_runtime::lock::Lock;
use swimring_values::store::pool::Permit;
use tokio::net::TcpStream;
use tokio::time::Instant;

use super::pubsub::SubscriptionCounts;
use crate::commands::parser::number;
use crate::commands::reply::Reply;
use crate::commands::run::syntax_error;

/// The stages in which a node that shuts down closes the connections of its clients.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Stage {
    /// The node is not shutting down.
    Serves,
    /// Clients that have asked for it are told to connect to another node.
    Announces,
    /// A connection is closed right after an answer: the client has no other command under way then.
    ClosesAfterAnswers,
    /// All connections are closed, also idle ones.
    ClosesAll,
}

/// The connected clients.
#[derive(Default)]
pub(crate) struct Clients {
    so_far: AtomicU64,
    /// The number of the [`Stage`].
    stage: AtomicU8,
    connected: Lock<BTreeMap<u64, Arc<Client>>>,
}

/// What other connections can see of a client, and how they end its connection.
pub(super) struct Client {
    pub(super) id: u64,
    /// The memory of its long replies.
    pub(super) replies: Permit,
    address: String,
    /// The address of this node that it has connected to.
    local: String,
    since: Instant,
    /// Whether the connection has to end.
    is_killed: AtomicBool,
    /// Whether that is because this node cannot serve it.
    is_dismissed: AtomicBool,
    /// Whether it has closed its side of the connection.
    has_closed: AtomicBool,
    /// Wakes its task when it is killed, or the stage changes. A client waits before each command, and a channel would take locks for that.
    task: AtomicWaker,
    state: Lock<ClientState>,
}

/// A client's library, as `CLIENT SETINFO` has named it.
#[derive(Clone, Debug, Default)]
pub(super) struct Library {
    pub(super) name: Bytes,
    pub(super) version: Bytes,
}

/// The state of a client after its last command.
#[derive(Clone, Debug, Default)]
pub(super) struct ClientState {
    pub(super) name: Bytes,
    pub(super) library: Library,
    pub(super) database: u8,
    pub(super) is_resp3: bool,
    pub(super) subscriptions: SubscriptionCounts,
    /// How many commands wait for `EXEC`.
    pub(super) queued: Option<usize>,
    pub(super) watched: usize,
    pub(super) command: &'static str,
    pub(super) at: Option<Instant>,
}

impl Clients {
    /// How many clients have connected since the start.
    pub(super) fn so_far(&self) -> u64 {
        self.so_far.load(Ordering::Relaxed)
    }

    pub(super) fn stage(&self) -> Stage {
        let all = [Stage::Serves, Stage::Announces, Stage::ClosesAfterAnswers, Stage::ClosesAll];
        all[usize::from(self.stage.load(Ordering::Acquire))]
    }

    pub(super) fn set_stage(&self, stage: Stage) {
        self.stage.store(stage as u8, Ordering::Release);
        for client in self.connected.lock().values() {
            client.task.wake();
        }
    }

    /// Waits until the client is killed, or the node is no longer at this stage.
    pub(super) fn interruption(&self, client: &Client, stage: Stage) -> impl Future<Output = ()> {
        std::future::poll_fn(move |context| {
            client.task.register(context.waker());
            if client.is_killed() || self.stage() != stage { Poll::Ready(()) } else { Poll::Pending }
        })
    }

    /// Waits until the client has gone, or the node has reached this stage.
    pub(super) fn end_of_waiting(&self, client: &Client, stage: Stage) -> impl Future<Output = ()> {
        std::future::poll_fn(move |context| {
            client.task.register(context.waker());
            if client.has_gone() || self.stage() >= stage { Poll::Ready(()) } else { Poll::Pending }
        })
    }

    /// A client in memory has no socket, and so no address.
    pub(super) fn add(&self, socket: Option<&TcpStream>, replies: Permit) -> Arc<Client> {
        let shown = |address: Option<SocketAddr>| address.map_or(String::new(), |address| address.to_string());
        let client = Arc::new(Client {
            id: self.so_far.fetch_add(1, Ordering::Relaxed) + 1,
            replies,
            address: shown(socket.and_then(|socket| socket.peer_addr().ok())),
            local: shown(socket.and_then(|socket| socket.local_addr().ok())),
            since: Instant::now(),
            is_killed: AtomicBool::new(false),
            is_dismissed: AtomicBool::new(false),
            has_closed: AtomicBool::new(false),
            task: AtomicWaker::new(),
            state: Lock::default(),
        });
        self.connected.lock().insert(client.id, Arc::clone(&client));
        client
    }

    pub(super) fn remove(&self, id: u64) {
        self.connected.lock().remove(&id);
    }

    /// The clients at this moment, the oldest first.
    fn all(&self) -> Vec<Arc<Client>> {
        self.connected.lock().values().cloned().collect()
    }

    /// Ends the connections of some clients, so that they connect again. Returns how many.
    pub(super) fn dismiss(&self, is_meant: impl Fn(&Client) -> bool) -> usize {
        let mut meant = self.all();
        meant.retain(|client| !client.is_killed() && is_meant(client));
        for client in &meant {
            client.is_dismissed.store(true, Ordering::Release);
            client.kill();
        }
        meant.len()
    }

    /// The lines of `CLIENT LIST`, with `TYPE` or `ID`.
    pub(super) fn list(&self, options: &[Bytes]) -> Result<String, Reply> {
        let mut filter = Filter::default();
        match options {
            [] => {}
            [option, ids @ ..] if option.eq_ignore_ascii_case(b"ID") && !ids.is_empty() => {
                filter.ids = Some(ids.iter().map(client_id).collect::<Result<_, _>>()?);
            }
            [option, kind] if option.eq_ignore_ascii_case(b"TYPE") => filter.kind = Some(client_kind(kind)?),
            _ => return Err(syntax_error()),
        }
        let clients = self.all().into_iter().filter(|client| filter.matches(client));
        Ok(clients.map(|client| client.describe()).collect())
    }

    /// `CLIENT KILL`. `me` is the client that asks.
    pub(super) fn kill(&self, me: u64, options: &[Bytes]) -> Result<Reply, Reply> {
        if let [address] = options {
            let clients = self.all();
            let found = clients.iter().find(|client| client.address.as_bytes() == address);
            found.ok_or_else(|| Reply::error("No such client"))?.kill();
            return Ok(Reply::ok());
        }
        let mut filter = Filter::default();
        let mut skips_me = true;
        for option in options.chunks(2) {
            let [name, value] = option else { return Err(syntax_error()) };
            match &*name.to_ascii_uppercase() {
                b"SKIPME" => skips_me = is_yes(value)?,
                b"ID" => _ = filter.ids.get_or_insert_default().insert(client_id(value)?),
                b"ADDR" => filter.address = Some(value.clone()),
                b"LADDR" => filter.local = Some(value.clone()),
                b"TYPE" => filter.kind = Some(client_kind(value)?),
                b"USER" if value == "default" => {}
                b"USER" => {
                    let user = String::from_utf8_lossy(value);
                    return Err(Reply::error(format_args!("No such user '{user}'")));
                }
                _ => return Err(syntax_error()),
            }
        }
        let mut killed = 0;
        for client in self.all() {
            let is_spared = skips_me && client.id == me;
            if !is_spared && filter.matches(&client) {
                client.kill();
                killed += 1;
            }
        }
        Ok(Reply::Integer(killed))
    }
}

/// Selects clients. A field that is `None` matches any.
#[derive(Default)]
struct Filter {
    ids: Option<BTreeSet<u64>>,
    address: Option<Bytes>,
    local: Option<Bytes>,
    kind: Option<&'static str>,
}

impl Filter {
    fn matches(&self, client: &Client) -> bool {
        let is = |filter: &Option<Bytes>, held: &str| filter.as_ref().is_none_or(|filter| filter == held.as_bytes());
        self.ids.as_ref().is_none_or(|ids| ids.contains(&client.id))
            && is(&self.address, &client.address)
            && is(&self.local, &client.local)
            && self.kind.is_none_or(|kind| kind == client.kind())
    }
}

fn is_yes(value: &Bytes) -> Result<bool, Reply> {
    match &*value.to_ascii_uppercase() {
        b"YES" => Ok(true),
        b"NO" => Ok(false),
        _ => Err(syntax_error()),
    }
}

fn client_kind(value: &Bytes) -> Result<&'static str, Reply> {
    let known = ["normal", "pubsub", "master", "replica", "slave"];
    let found = known.into_iter().find(|kind| value.eq_ignore_ascii_case(kind.as_bytes()));
    let kind = String::from_utf8_lossy(value);
    found.ok_or_else(|| Reply::error(format_args!("Unknown client type '{kind}'")))
}

fn client_id(id: &Bytes) -> Result<u64, Reply> {
    let id = number(id).and_then(|id| u64::try_from(id).ok()).filter(|id| *id > 0);
    id.ok_or_else(|| Reply::error("client-id should be greater than 0"))
}

impl Client {
    pub(super) fn note(&self, state: ClientState) {
        *self.state.lock() = state;
    }

    /// Like [`note`](Self::note), for a command that changes nothing of the client.
    pub(super) fn note_command(&self, command: &'static str) {
        let mut state = self.state.lock();
        state.command = command;
        state.at = Some(Instant::now());
    }

    pub(super) fn last_command(&self) -> &'static str {
        self.state.lock().command
    }

    fn kill(&self) {
        self.is_killed.store(true, Ordering::Release);
        self.task.wake();
    }

    pub(super) fn note_closed(&self) {
        self.has_closed.store(true, Ordering::Release);
    }

    /// Whether it will probably read no further reply.
    pub(super) fn has_gone(&self) -> bool {
        self.is_killed() || self.has_closed.load(Ordering::Acquire)
    }

    pub(super) fn is_killed(&self) -> bool {
        self.is_killed.load(Ordering::Acquire)
    }

    pub(super) fn is_dismissed(&self) -> bool {
        self.is_dismissed.load(Ordering::Acquire)
    }

    /// Waits until the connection has to end. Only the task of the connection may call it.
    pub(super) fn killed(&self) -> impl Future<Output = ()> {
        std::future::poll_fn(move |context| {
            self.task.register(context.waker());
            if self.is_killed() { Poll::Ready(()) } else { Poll::Pending }
        })
    }

    pub(super) fn age(&self) -> Duration {
        self.since.elapsed()
    }

    pub(super) fn is_subscriber(&self) -> bool {
        self.state.lock().subscriptions.total() > 0
    }

    fn state(&self) -> ClientState {
        self.state.lock().clone()
    }

    fn kind(&self) -> &'static str {
        if self.is_subscriber() { "pubsub" } else { "normal" }
    }

    pub(super) fn address(&self) -> &str {
        &self.address
    }

    /// The address of its machine.
    pub(super) fn machine(&self) -> &str {
        self.address.rsplit_once(':').map_or("", |(address, _)| address)
    }

    /// The port that it has connected to.
    pub(super) fn port(&self) -> &str {
        self.local.rsplit(':').next().unwrap_or_default()
    }

    /// A line of `CLIENT LIST`. Libraries expect all fields that Redis has.
    pub(super) fn describe(&self) -> String {
        let Self { id, address, local, since, .. } = self;
        let state = self.state();
        let text = |text: &Bytes| String::from_utf8_lossy(text).into_owned();
        let name = text(&state.name);
        let library = text(&state.library.name);
        let version = text(&state.library.version);
        let age = since.elapsed().as_secs();
        let idle = state.at.unwrap_or(*since).elapsed().as_secs();
        let SubscriptionCounts { channels, patterns, shards } = state.subscriptions;
        let flags = if self.kind() == "pubsub" { 'P' } else { 'N' };
        let queued = state.queued.map_or(-1, |queued| queued as i64);
        let database = state.database;
        let watched = state.watched;
        let command = state.command.to_ascii_lowercase();
        let protocol = if state.is_resp3 { 3 } else { 2 };
        format!(
            "id={id} addr={address} laddr={local} fd=0 name={name} age={age} idle={idle} flags={flags} db={database} sub={channels} \
             psub={patterns} ssub={shards} multi={queued} watch={watched} qbuf=0 qbuf-free=0 argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl=0 \
             oll=0 omem=0 tot-mem=0 events=r cmd={command} user=default redir=-1 resp={protocol} lib-name={library} lib-ver={version}\n"
        )
    }
}
