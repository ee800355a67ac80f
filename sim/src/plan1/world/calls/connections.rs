//! The connections of a data plane: dials them, writes to them, and handles their end.

use std::net::SocketAddr;
use std::time::Duration;

use swimring::forwarder::Unsent;
use swimring::forwarder::wire::Frame;
use swimring::proto::hello::{Class, Hello};
use swimring::proto::link::UPKEEP_EVERY;
use swimring::proto::outbound_call::Report;
use swimring::proto::peers::{Command, ConnId, Goodbye, PeersEvent, Route, Target};
use swimring_membership::{Instance, Instant, Peer};

use super::{BATCH, CallEvent};
use crate::checks::Property;
use crate::network::connections::Process;
use crate::world::event::DialResult;
use crate::world::{LAST_ANSWERS, World, WorldEvent};

/// A connection on which nothing was answered for this long must not get further calls.
const SILENCE_MAX: Duration = Duration::from_millis(2_500);
/// After this silence, the peer must answer before it gets a call that may not run twice.
const HEARD_WITHIN: Duration = Duration::from_millis(3_010);

impl World {
    pub(super) fn on_call_conn(&mut self, index: usize, conn: ConnId, hello: &Hello, asked: Option<Instant>) {
        let now = self.hosts[index].local(self.now);
        let Some(app) = &mut self.hosts[index].app else {
            return;
        };
        if app.peers.peer(conn).is_none() {
            // The process has already decided to close it.
            return;
        }
        let instance = Instance { node: hello.peer.id, life: hello.process_id };
        app.conns.insert(conn, instance);
        app.heard.insert(conn, now);
        let link = app.links.to(now, instance);
        link.connected(now, conn, asked, hello.clock());
        link.prefer(app.peers.connection(hello.peer));
    }

    pub(super) fn on_call_conn_closed(&mut self, index: usize, conn: ConnId) {
        let now = self.hosts[index].local(self.now);
        let Some(app) = &mut self.hosts[index].app else {
            return;
        };
        app.unanswered.remove(&conn);
        app.heard.remove(&conn);
        let Some(instance) = app.conns.remove(&conn) else {
            return;
        };
        let Some(link) = app.links.get_mut(instance) else {
            return;
        };
        let cut = link.closed(now, conn, Unsent::Unreachable);
        let kept = app.peers.connections().find(|(_, peer, life)| peer.id == instance.node && *life == instance.life);
        link.prefer(kept.and_then(|(_, peer, _)| app.peers.connection(peer)));
        for (token, proof) in cut.unsent {
            self.on_unsent(index, token, proof);
        }
        for token in cut.lost {
            self.report(index, token, Report::Lost);
        }
    }

    /// Schedules the next maintenance of a process's links.
    pub(crate) fn start_upkeep(&mut self, process: Process) {
        self.schedule(self.now + UPKEEP_EVERY, WorldEvent::Call(CallEvent::Upkeep(process)));
    }

    pub(super) fn maintain_links(&mut self, process: Process) {
        let host = &mut self.hosts[process.host];
        if host.process() != process || !host.is_up() {
            return;
        }
        if !host.is_stalled() {
            let now = host.local(self.now);
            let ready = host.app.as_mut().map(|app| app.maintain_links(now)).unwrap_or_default();
            for to in ready {
                self.watch_link(process.host, to);
            }
            self.pump_calls(process.host);
            self.check_accounting(process.host);
        }
        self.start_upkeep(process);
    }

    /// Forgets a process that is said to have left, unless it has refuted that or still answers.
    pub(super) fn forget_once_silent(&mut self, process: Process, peer: Peer, life: u64) {
        let host = &mut self.hosts[process.host];
        if host.process() != process {
            return;
        }
        let now = host.local(self.now);
        let left = Instance { node: peer.id, life };
        if host.app.as_ref().and_then(|app| app.view.as_deref()).is_some_and(|view| view.lists_as_present(left)) {
            return;
        }
        if host.app.as_mut().and_then(|app| app.links.get_mut(left)).is_some_and(|link| link.is_lively(now)) {
            let again = CallEvent::ForgetLeft(process, Box::new(peer), life);
            self.schedule(self.now + LAST_ANSWERS, WorldEvent::Call(again));
        } else {
            self.forget_calls_to(process.host, peer, life);
        }
    }

    /// Closes the connections to a process that was removed from the host's view, and checks that no others were
    /// closed.
    pub(crate) fn forget_calls_to(&mut self, index: usize, peer: Peer, life: u64) {
        let process = self.hosts[index].process();
        self.dials.forget(self.now, process, Class::Calls, peer);
        let Some(app) = &mut self.hosts[index].app else {
            return;
        };
        let before = app.connected_to(peer);
        app.peers.forget(peer, life, Goodbye::Gone);
        self.pump_calls(index);
        let after = self.hosts[index].app.as_ref().map(|app| app.connected_to(peer)).unwrap_or_default();
        let right = before.iter().filter(|held| **held != life).eq(after.iter());
        self.check(index, Property::P5, right, || {
            format!("process {life:x} is gone: was connected to {before:x?}, and is now to {after:x?}")
        });
    }

    /// Writes queued frames and carries out the connection commands.
    pub(crate) fn pump_calls(&mut self, index: usize) {
        loop {
            let host = &mut self.hosts[index];
            let now = host.local(self.now);
            let process = host.process();
            let Some(app) = &mut host.app else { return };
            if let Some(event) = app.peers.poll_event() {
                self.on_call_peers_event(index, &event);
                continue;
            }
            if let Some((to, why)) = app.peers.poll_unreached() {
                self.give_back(index, to, why);
                continue;
            }
            if let Some(command) = app.peers.poll_command() {
                match command {
                    Command::Dial { dial, address, expect } => {
                        self.dial(process, Class::Calls, dial, address, expect);
                    }
                    Command::Abort { dial } => _ = self.dials.end(process, Class::Calls, dial),
                    Command::Close { conn, why } => {
                        self.check_close(process, conn, why);
                        self.close(conn.0, process);
                        self.on_call_conn_closed(index, conn);
                    }
                }
                continue;
            }
            let Some(link) = app.links.next_ready() else { break };
            let Some(conn) = link.connection_with_replies().or(link.preferred()) else { break };
            let mut bytes = Vec::new();
            let before = link.pending_count();
            let to = link.to();
            link.take(now, conn, BATCH, &mut bytes);
            let mut alone = || {
                let opening = link.take_duplex(now, conn).map(|opening| opening.frame);
                opening.or_else(|| link.take_large(now, conn))
            };
            let large = if bytes.is_empty() { alone() } else { None };
            let handed_over = link.pending_count() > before;
            if let Some(large) = large {
                bytes.extend_from_slice(&large.head);
                bytes.extend_from_slice(&large.body);
                self.send_call_frame(process, conn.0, None, &bytes);
            } else if !bytes.is_empty() {
                self.write(process, conn, &bytes);
            }
            if handed_over {
                self.check_heard(index, to, conn, &bytes);
                self.check_silence(process, conn);
            }
        }
        self.check_waiting(index, Class::Calls);
        self.check_calls(index);
        self.schedule_peers_timeout(index);
    }

    /// Checks that a call that may not run twice was handed over only on a connection that was heard recently.
    fn check_heard(&mut self, index: usize, to: Instance, conn: ConnId, frames: &[u8]) {
        let host = &self.hosts[index];
        let heard = host.app.as_ref().and_then(|app| app.heard.get(&conn)).copied().unwrap_or(Instant::ORIGIN);
        let silent = host.local(self.now).since(heard);
        let mut rest = if silent > HEARD_WITHIN { frames } else { &[] };
        let mut careless = None;
        while let Ok(Some(length)) = Frame::length(rest, frames.len()) {
            let (frame, tail) = rest.split_at(length);
            rest = tail;
            let Ok(Some((Frame::Call(_), body))) = Frame::decode(frame) else { continue };
            let call = body.first_chunk().map_or(u64::MAX, |call| u64::from_le_bytes(*call));
            if careless.is_none() && self.ledger.get(call).is_some_and(|entry| !entry.idempotent) {
                careless = Some(call);
            }
        }
        self.check(index, Property::F15, careless.is_none(), || {
            format!("hands call {careless:?}, which may not run twice, to {to:?} after {silent:?} of silence")
        });
    }

    /// Checks that nothing is handed to a connection that has not answered for too long.
    fn check_silence(&mut self, process: Process, conn: ConnId) {
        let now = self.now;
        let held = self.network.conns.get(conn.0);
        let heard = held.and_then(|held| held.end_of(process).map(|end| held.heard(end))).unwrap_or(now);
        let host = &mut self.hosts[process.host];
        if host.slow > 1 || host.is_stalled() {
            return;
        }
        let since = host.troubled.unwrap_or(Instant::ORIGIN);
        let Some(app) = &mut host.app else { return };
        let (first, last) = app.unanswered.of_or(conn, || (now, now));
        // After a pause this counts as a new attempt, because the process was heard on another connection.
        if *first <= heard || now.since(*last) > SILENCE_MAX {
            *first = now;
        }
        *last = now;
        let silent = now.since((*first).max(since));
        self.check(process.host, Property::F15, silent <= SILENCE_MAX, || {
            format!("hands a call to a connection on which nothing was answered for {silent:?}")
        });
    }

    /// Dials a member for calls, in order to learn whether it can be reached.
    pub(crate) fn dial_for_calls(&mut self, index: usize, peer: Peer, address: SocketAddr) {
        let host = &mut self.hosts[index];
        let now = host.local(self.now);
        let Some(app) = &mut host.app else { return };
        if app.peers.dial_anew(now, Target::Peer(peer, address)) == Route::Unreachable {
            self.report_dial(index, peer, false);
        }
        self.pump_calls(index);
    }

    fn report_dial(&mut self, index: usize, peer: Peer, reached: bool) {
        let process = self.hosts[index].process();
        self.schedule(self.now, WorldEvent::CallsDialled(Box::new(DialResult { process, peer, reached })));
    }

    pub(crate) fn on_calls_dialled(&mut self, DialResult { process, peer, reached }: DialResult) {
        let host = &mut self.hosts[process.host];
        let now = host.local(self.now);
        if host.process() == process
            && !host.is_stalled()
            && let Some(control) = &mut host.control
        {
            control.handle_calls_dial(now, peer, reached);
            self.pump(process.host);
        }
    }

    pub(super) fn on_call_peers_event(&mut self, index: usize, event: &PeersEvent) {
        self.watch_waits(index, Class::Calls, event);
        match event {
            PeersEvent::Failed { target: Target::Peer(peer, _), .. } => self.report_dial(index, *peer, false),
            PeersEvent::Up { peer: there, dialled: Some(Target::Peer(peer, _)), .. } => {
                self.report_dial(index, *peer, there == peer);
            }
            _ => {}
        }
    }

    pub(super) fn schedule_peers_timeout(&mut self, index: usize) {
        let host = &mut self.hosts[index];
        let process = host.process();
        let Some(due) = host.app.as_ref().and_then(|app| app.peers.poll_timeout()) else {
            return;
        };
        let at = host.world(due).max(self.now);
        let Some(app) = &mut host.app else { return };
        if app.armed != Some(at) {
            app.armed = Some(at);
            self.schedule(at, WorldEvent::Call(CallEvent::Peers(process, at)));
        }
    }
}
