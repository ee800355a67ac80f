//! The connections for calls. [`Peers`] decides which to dial and which to keep; this module carries that out, and starts
//! the tasks of each connection.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use dashmap::DashMap;
use quinn::Connection;
use swimring_forwarder::Unsent;
use swimring_membership::{Instance, Instant, Member, NodeId, Peer, State};
use swimring_proto::hello::Class;
use swimring_proto::peers::{Command, ConnId, DialId, Goodbye, Peers, PeersEvent, Target};
use swimring_proto::view::View;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio::task::AbortHandle;

pub(super) use self::handshakes::{accept, dial_on_request};
use super::lanes::{keep_lane, open_lanes};
use super::large_bodies::{receive_large, send_large};
use super::peer_link::{PeerLink, Writers};
use super::{Calls, Report, rank};
use crate::log_event;
use crate::ordered_mutex::{Held, OrderedMutex};
use crate::telemetry::metrics;
use crate::transport::endpoint::{Established, Port, close_code};

mod handshakes;
mod statistics;

/// The port for calls, its connections, and the dials in progress.
pub(crate) struct Connections {
    port: Port,
    /// A digest of the settings that all members must share. Compared in every handshake.
    fingerprint: [u8; 16],
    peers: OrderedMutex<Peers, { rank::PEERS }>,
    open: DashMap<ConnId, OpenConnection>,
    dials: OrderedMutex<HashMap<DialId, AbortHandle>, { rank::DIALS }>,
    /// Notified when `peers` may have another timeout.
    timeout_changed: Notify,
}

struct OpenConnection {
    connection: Connection,
    /// The node at the other end.
    node: NodeId,
}

/// A connected process that the view lists as down or left.
pub(crate) struct Gone {
    pub(crate) peer: Peer,
    pub(crate) instance: Instance,
    pub(crate) state: State,
}

/// One established connection, and what the tasks of its streams share.
#[derive(Clone)]
pub(super) struct Session {
    pub(super) calls: Arc<Calls>,
    pub(super) link: Arc<PeerLink>,
    pub(super) conn: ConnId,
    /// The process at the other end.
    pub(super) from: Instance,
    pub(super) writers: Arc<Writers>,
    pub(super) connection: Connection,
}

impl Connections {
    pub(crate) fn new(port: Port, fingerprint: [u8; 16], peers: Peers) -> Self {
        Self {
            port,
            fingerprint,
            peers: OrderedMutex::new(peers),
            open: DashMap::new(),
            dials: OrderedMutex::default(),
            timeout_changed: Notify::new(),
        }
    }

    pub(super) fn port(&self) -> &Port {
        &self.port
    }

    fn peers(&self) -> Held<'_, Peers, { rank::PEERS }> {
        self.peers.lock()
    }

    pub(super) fn find(&self, conn: ConnId) -> Option<Connection> {
        Some(self.open.get(&conn)?.connection.clone())
    }

    /// Returns all connections, the oldest first.
    pub(crate) fn all(&self) -> Vec<Connection> {
        let mut all: Vec<_> = self.open.iter().map(|open| (*open.key(), open.connection.clone())).collect();
        all.sort_unstable_by_key(|(conn, _)| *conn);
        all.into_iter().map(|(_, connection)| connection).collect()
    }

    /// Returns the connected processes that are gone by `view`, or that were replaced or got another address since the
    /// view `before`.
    pub(crate) fn gone(&self, before: &View, view: &View) -> Vec<Gone> {
        let peers = self.peers();
        let gone = peers.connections().filter_map(|(_, peer, process_id)| {
            let instance = Instance { node: peer.id, life: process_id };
            let moved = view.has_moved(before, peer, process_id).then_some(State::Down);
            let state = view.fate(before, instance).or(moved)?;
            Some(Gone { peer, instance, state })
        });
        gone.collect()
    }

    /// When [`Calls::handle_connection_timeout`] is due.
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.peers().poll_timeout()
    }

    pub(crate) fn has_dials_queued(&self) -> bool {
        self.peers().has_dials_queued()
    }

    pub(super) fn timeout_changed(&self) -> Notified<'_> {
        self.timeout_changed.notified()
    }

    /// Closes the connections of a link on which the peer expects nothing more. The close tells the peer that everything
    /// has arrived.
    pub(super) fn close_finished(&self, link: &PeerLink) {
        if link.unanswered_exchanges.load(Ordering::SeqCst) > 0 {
            return;
        }
        let finished: Vec<ConnId> = link.lock().over().collect();
        for conn in finished {
            self.close(conn, Goodbye::Gone);
        }
    }

    fn close(&self, conn: ConnId, why: Goodbye) {
        if let Some((_, open)) = self.open.remove(&conn) {
            open.connection.close(close_code(why), b"");
        }
    }

    /// Fails the dials in progress, and refuses new connections in both directions.
    pub(super) fn stop_connecting(&self) {
        self.peers().close();
    }

    pub(super) fn close_all(&self) {
        for connection in &self.all() {
            connection.close(close_code(Goodbye::Leaving), b"leaving");
        }
        self.open.clear();
    }
}

impl Calls {
    /// Dials a process, unless its link has a connection.
    pub(super) fn connect(self: &Arc<Self>, to: Instance) {
        let view = self.view();
        let Some(member) = view.member(to.node) else {
            return self.links.give_back(to, Unsent::Unreachable);
        };
        {
            let mut peers = self.connections.peers();
            if !self.links.to(to).lock().is_connected() {
                peers.connect(self.clock.now(), member.record.peer(), member.record.profile().calls, to);
            }
        }
        self.settle();
    }

    /// Dials members that this node will call soon, unless they are connected.
    pub(crate) fn dial_ahead(self: &Arc<Self>, members: &[&Member]) {
        for Member { record, .. } in members {
            let target = Target::Peer(record.peer(), record.profile().calls);
            // The first call finds out if the member cannot be reached.
            _ = self.connections.peers().route(self.clock.now(), target);
        }
        self.settle();
    }

    /// Notes that peers reach this node at another gossip address from now on.
    pub(crate) fn move_to(self: &Arc<Self>, gossip: SocketAddr) {
        self.connections.peers().move_to(self.clock.now(), gossip);
        self.settle();
    }

    /// Closes the connections of a process that is gone, and fails the calls that wait for it.
    pub(crate) fn forget(self: &Arc<Self>, peer: Peer, process_id: u64) {
        self.connections.peers().forget(peer, process_id, Goodbye::Gone);
        self.settle();
    }

    /// Fails calls that wait for a connection to a process that is gone by `view`. Otherwise they would wait until the
    /// dial fails.
    pub(crate) fn stop_awaiting_gone(self: &Arc<Self>, before: &View, view: &View) {
        self.connections.peers().give_up_awaited(|to| view.fate(before, to).is_some());
        self.settle();
    }

    /// Closes a connection on which the peer has not answered for too long. What is in flight on it is lost.
    pub(super) fn close_silent(self: &Arc<Self>, link: &PeerLink, silent: ConnId) {
        if self.connections.peers().give_up(silent) {
            let node = link.lock().to().node;
            tracing::info!(%node, "closed a connection for calls: the node at the other end has not answered for too long");
            metrics::given_up();
            self.settle();
        }
    }

    /// Makes room for new connections by closing some that are not `in_use`.
    pub(super) fn close_unneeded(self: &Arc<Self>, now: Instant, in_use: Vec<ConnId>) {
        self.connections.peers().close_unneeded(now, in_use);
        self.settle();
    }

    pub(super) fn handle_connection_timeout(self: &Arc<Self>) {
        self.connections.peers().handle_timeout(self.clock.now());
        self.settle();
    }

    /// Carries out what [`Peers`] has decided. Follows every change to it.
    fn settle(self: &Arc<Self>) {
        // No `while let`, which would hold the lock for the body of the loop.
        loop {
            let Some(command) = self.connections.peers().poll_command() else { break };
            self.carry_out(command);
        }
        loop {
            let Some(event) = self.connections.peers().poll_event() else { break };
            self.on_peers_event(event);
        }
        self.give_back_unreached();
        self.connections.timeout_changed.notify_one();
    }

    fn carry_out(self: &Arc<Self>, command: Command) {
        match command {
            Command::Dial { dial, address, expect } => {
                // Locked until the task is in the table, because the task removes itself when it ends.
                let mut dials = self.connections.dials.lock();
                let task = self.tasks.spawn_to_end(Arc::clone(self).dial(dial, address, expect));
                dials.insert(dial, task.abort_handle());
            }
            Command::Abort { dial } => {
                let task = self.connections.dials.lock().remove(&dial);
                if let Some(task) = task {
                    metrics::dial_failed(Class::Calls, "silent");
                    task.abort();
                }
            }
            Command::Close { conn, why } => self.connections.close(conn, why),
        }
    }

    fn on_peers_event(&self, event: PeersEvent) {
        match event {
            PeersEvent::Failed { target: Target::Peer(peer, address), why, wait } => {
                // Logged here, because gossip with the member may work: nothing else shows that its keys cannot be
                // reached.
                if self.connections.port.should_log(address, &why) {
                    let view = self.view();
                    let member = view.member(peer.id).map(|member| member.record.profile().name.to_string());
                    let member = member.unwrap_or_else(|| peer.id.to_string());
                    log_event!(self.log, WARN, member, %address, why, ?wait, "cannot connect to a member for calls; trying again");
                }
                self.control.report_dial(peer, false);
            }
            // Another process may answer at that address, or the member may have moved.
            PeersEvent::Up { peer: answering, dialled: Some(Target::Peer(peer, _)), .. } => {
                self.control.report_dial(peer, answering == peer);
            }
            _ => {}
        }
    }

    /// Returns the attempts that wait for a process that cannot be connected to.
    pub(super) fn give_back_unreached(&self) {
        loop {
            let Some((to, why)) = self.connections.peers().poll_unreached() else { break };
            self.links.give_back(to, why);
        }
    }

    /// Adds an established connection to its link, and starts its tasks. `dial` made it, unless the peer did.
    fn adopt(self: &Arc<Self>, established: Established, dial: Option<DialId>) {
        let Established { id, connection, send, recv, hello, asked, accepted_by, .. } = established;
        let instance = Instance { node: hello.peer.id, life: hello.process_id };
        let link = self.links.to(instance);
        self.connections.open.insert(id, OpenConnection { connection: connection.clone(), node: instance.node });
        self.connections.port.recheck_certificate(&connection, accepted_by);
        let writers = Arc::new(Writers::default());
        link.writers.lock().push((id, Arc::clone(&writers)));
        let is_kept = {
            let now = self.clock.now();
            let mut peers = self.connections.peers();
            // Other connections may have been added since this one was judged.
            self.evict_for(&mut peers, hello.peer.id, dial);
            match dial {
                Some(dial) => peers.handle_dialled(now, dial, id, &hello),
                None => peers.handle_accepted(now, id, &hello),
            }
            let mut held = link.lock();
            let is_kept = peers.peer(id).is_some();
            if is_kept {
                held.connected(now, id, asked, hello.clock());
            }
            held.prefer(peers.connection(hello.peer));
            is_kept
        };
        link.wake();
        if !is_kept {
            // `Peers` did not keep it and closes it. Nothing on it is read.
            return link.writers.lock().retain(|(other, _)| *other != id);
        }
        let peer = hello.peer;
        let session = Session { calls: Arc::clone(self), link, conn: id, from: instance, writers, connection };
        self.spawn(send_large(session.clone()));
        self.spawn(receive_large(session.clone()));
        self.spawn(open_lanes(session.clone(), asked.is_some()));
        let calls = Arc::clone(self);
        self.tasks.spawn_to_end(async move {
            tokio::select! {
                biased;
                () = keep_lane(&session, send, recv) => {}
                _ = session.connection.closed() => {}
                () = calls.tasks.ended() => {}
            }
            session.connection.close(close_code(Goodbye::Gone), b"");
            calls.on_closed(id, peer, &session.link);
        });
    }

    fn on_closed(self: &Arc<Self>, conn: ConnId, peer: Peer, link: &PeerLink) {
        self.connections.open.remove(&conn);
        link.writers.lock().retain(|(id, _)| *id != conn);
        let cut_off = {
            let mut peers = self.connections.peers();
            peers.handle_closed(conn);
            let mut held = link.lock();
            let cut_off = held.closed(self.clock.now(), conn, Unsent::Unreachable);
            // Of the remaining connections, this is the one that the peer keeps as well.
            held.prefer(peers.connection(peer));
            cut_off
        };
        link.wake();
        link.room.notify_waiters();
        PeerLink::report(cut_off, || Report::Lost);
        self.settle();
    }
}
