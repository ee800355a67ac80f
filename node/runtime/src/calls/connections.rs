//! The connections for calls: dials, accepts and closes them, and starts their tasks.

use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use quinn::Connection;
use swimring_forwarder::{Repeat, Unsent};
use swimring_membership::{Instance, Instant, Member, NodeId, Peer, State};
use swimring_proto::hello::{Answer, Class, Hello, Refusal as HelloRefusal};
use swimring_proto::link::UPKEEP_EVERY;
use swimring_proto::peers::{Command, ConnId, DialId, Goodbye, Peers, PeersEvent, Route, Target};
use swimring_proto::view::View;
use tokio::time::MissedTickBehavior;

use super::lanes::{keep_lane, open_lanes, receive_large, send_large};
use super::peer_link::{PeerLink, Writers};
use super::{Calls, Gone, Report};
use crate::gossip::{ControlRequest, Input, ToDial};
use crate::telemetry::metrics;
use crate::transport::endpoint::{Established, close_code};
use crate::transport::handshake_limiter::HandshakeLimiter;
use crate::transport::system::Clock;

impl Calls {
    pub(super) fn connect(self: &Arc<Self>, to: Instance) {
        let view = self.view();
        let address = view.member(to.node).map(|member| (member.record.peer(), member.record.profile().calls));
        let Some((peer, calls)) = address else {
            return self.give_back(to, Unsent::Unreachable);
        };
        {
            let mut peers = self.lock_peers();
            if !self.link(to).lock().is_connected() {
                peers.connect(self.clock.now(), peer, calls, to);
            }
        }
        self.settle();
    }

    /// The shortest round trip to a member so far, if there is a connection to it.
    pub fn min_round_trip(&self, node: NodeId) -> Option<std::time::Duration> {
        let link = self.known_link(self.view().member(node)?.record.instance())?;
        let conn = link.lock().preferred()?;
        let connection = self.conns.get(&conn)?.0.clone();
        Some(connection.min_rtt())
    }

    /// Notes that peers reach this node at another gossip address from now on.
    pub(crate) fn move_to(self: &Arc<Self>, gossip: SocketAddr) {
        self.lock_peers().move_to(self.clock.now(), gossip);
        self.settle();
    }

    pub(super) fn give_back(&self, to: Instance, why: Unsent) {
        let back = self.link(to).lock().give_back(why);
        for (token, proof) in back {
            let _ = token.send(Report::Unsent(proof));
        }
    }

    /// Carries out the commands of [`Peers`], and handles its events.
    fn settle(self: &Arc<Self>) {
        loop {
            let command = self.lock_peers().poll_command();
            let Some(command) = command else { break };
            match command {
                Command::Dial { dial, address, expect } => {
                    let calls = Arc::clone(self);
                    // Locked until the task is in the table, because the task removes itself when it ends.
                    let mut dials = self.dials.lock();
                    dials.insert(dial, self.spawn_to_end(calls.dial(dial, address, expect)));
                }
                Command::Abort { dial } => {
                    let task = self.dials.lock().remove(&dial);
                    if let Some(task) = task {
                        metrics::dial_failed(Class::Calls, "silent");
                        task.abort();
                    }
                }
                Command::Close { conn, why } => {
                    if let Some((_, (connection, _))) = self.conns.remove(&conn) {
                        connection.close(close_code(why), b"");
                    }
                }
            }
        }
        loop {
            let event = self.lock_peers().poll_event();
            let Some(event) = event else { break };
            match event {
                PeersEvent::Failed { target: Target::Peer(peer, address), why, wait } => {
                    // Logged here, because gossip with the member may work: nothing else shows that its keys cannot be
                    // reached.
                    if self.port.is_new(address, &why) {
                        let view = self.view();
                        let member = view.member(peer.id).map(|member| member.record.profile().name.as_str());
                        tracing::warn!(member, %address, why, ?wait, "cannot connect to a member for calls; trying again");
                    }
                    self.report_dial(peer, false);
                }
                // Another process may answer at that address, or the member may have moved.
                PeersEvent::Up { peer: there, dialled: Some(Target::Peer(peer, _)), .. } => {
                    self.report_dial(peer, there == peer);
                }
                _ => {}
            }
        }
        while let Some((to, why)) = self.next_unreached() {
            self.give_back(to, why);
        }
        self.timers.notify_one();
    }

    /// Tells the gossip thread whether a dial reached the peer. The peer may have asked for it, or can dial this node
    /// instead.
    fn report_dial(&self, peer: Peer, reached: bool) {
        // Dropped if the gossip thread is busy; the next dial reports again.
        _ = self.control.try_send(Input::CallsDialled(peer, reached));
    }

    /// Dials a member that asked whether it can be reached, even if there is a connection to it.
    fn dial_for(self: &Arc<Self>, peer: Peer, address: SocketAddr) {
        let route = self.lock_peers().dial_anew(self.clock.now(), Target::Peer(peer, address));
        if route == Route::Unreachable {
            self.report_dial(peer, false);
        }
        self.settle();
    }

    fn hello(&self) -> Hello {
        let clock = self.clock.now().as_nanos();
        Hello {
            class: Class::Calls,
            peer: self.lock_peers().me(),
            process_id: self.me.life,
            fingerprint: self.fingerprint,
            clock,
            replaces_connection: false,
        }
    }

    fn judge(&self, now: Instant, hello: &Hello, certified: NodeId, dial: Option<DialId>) -> Result<(), HelloRefusal> {
        let mut peers = self.lock_peers();
        self.evict_for(&mut peers, certified, dial);
        peers.judge(now, hello, certified, &self.fingerprint)
    }

    fn evict_for(&self, peers: &mut Peers, node: NodeId, dial: Option<DialId>) {
        let view = self.view();
        peers.evict_for(node, dial, |node| view.member(node).is_some());
    }

    async fn dial(self: Arc<Self>, dial: DialId, address: SocketAddr, expect: Option<NodeId>) {
        let mut hello = self.hello();
        hello.replaces_connection = self.lock_peers().replaces_connection(dial);
        let result = self.port.dial(address, expect, hello).await;
        let now = self.clock.now();
        self.dials.lock().remove(&dial);
        match result {
            Ok(established) => {
                let certified = crate::transport::tls::certified(&established.connection).ok_or(HelloRefusal::Identity);
                let judged = certified.and_then(|node| self.judge(now, &established.hello, node, Some(dial)));
                match judged {
                    Ok(()) => self.adopt(established, Some(dial)),
                    Err(refusal) => {
                        metrics::dial_refused(Class::Calls, refusal);
                        self.lock_peers().handle_dial_failed(now, dial, refusal.to_string());
                    }
                }
            }
            Err(problem) => {
                metrics::dial_failed(Class::Calls, problem.reason());
                self.lock_peers().handle_dial_failed(now, dial, problem.explain());
            }
        }
        self.settle();
    }

    /// Adds an established connection to its link, and starts its tasks. `dial` made it, unless the peer did.
    fn adopt(self: &Arc<Self>, established: Established, dial: Option<DialId>) {
        let Established { id, connection, send, recv, hello, asked, accepted_by, .. } = established;
        let instance = Instance { node: hello.peer.id, life: hello.process_id };
        let link = self.link(instance);
        self.conns.insert(id, (connection.clone(), instance));
        self.port.recheck_certificate(&connection, accepted_by);
        let writers = Arc::new(Writers::default());
        link.writers.lock().push((id, Arc::clone(&writers)));
        let is_kept = {
            let now = self.clock.now();
            let mut peers = self.lock_peers();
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
        if !is_kept {
            // [`Peers`] did not keep it and closes it. Nothing on it is read.
            return link.writers.lock().retain(|(other, _)| *other != id);
        }
        link.wake();
        let peer = hello.peer;
        let lane = Lane { calls: Arc::clone(self), link, conn: id, from: instance, writers, connection };
        self.spawn(send_large(lane.clone()));
        self.spawn(receive_large(lane.clone()));
        self.spawn(open_lanes(lane.clone(), asked.is_some()));
        let calls = Arc::clone(self);
        self.spawn_to_end(async move {
            tokio::select! {
                biased;
                () = keep_lane(&lane, send, recv) => {}
                _ = lane.connection.closed() => {}
                () = calls.ending.cancelled() => {}
            }
            lane.connection.close(close_code(Goodbye::Gone), b"");
            calls.on_closed(id, peer, &lane.link);
        });
    }

    fn on_closed(self: &Arc<Self>, conn: ConnId, peer: Peer, link: &PeerLink) {
        self.conns.remove(&conn);
        link.writers.lock().retain(|(id, _)| *id != conn);
        let cut = {
            let mut peers = self.lock_peers();
            peers.handle_closed(conn);
            let mut held = link.lock();
            let cut = held.closed(self.clock.now(), conn, Unsent::Unreachable);
            // Of the remaining connections, this is the one that the peer keeps as well.
            held.prefer(peers.connection(peer));
            cut
        };
        link.wake();
        link.room.notify_waiters();
        PeerLink::report(cut, || Report::Lost);
        self.settle();
    }

    /// Closes a silent connection. What is in flight on it is lost.
    pub(super) fn give_up(self: &Arc<Self>, link: &PeerLink, silent: ConnId) {
        if self.lock_peers().give_up(silent) {
            let node = link.lock().to().node;
            tracing::info!(%node, "closed a connection for calls: the node at the other end has not answered for too long");
            metrics::given_up();
            self.settle();
        }
    }

    /// Returns the node's clock.
    pub fn clock(&self) -> Clock {
        self.clock.clone()
    }

    /// Returns the connections for calls, the oldest first.
    pub(crate) fn transports(&self) -> Vec<Connection> {
        let mut all: Vec<_> = self.conns.iter().map(|conn| (*conn.key(), conn.value().0.clone())).collect();
        all.sort_unstable_by_key(|(id, _)| *id);
        all.into_iter().map(|(_, connection)| connection).collect()
    }

    /// Returns the connected processes that are gone by `view`, or that were replaced or got another address since the
    /// view `before`.
    pub(crate) fn gone(&self, before: &View, view: &View) -> Vec<Gone> {
        let peers = self.lock_peers();
        let gone = peers.connections().filter_map(|(_, peer, process_id)| {
            let instance = Instance { node: peer.id, life: process_id };
            let moved = view.has_moved(before, peer, process_id).then_some(State::Down);
            view.fate(before, instance).or(moved).map(|state| Gone { peer, instance, state })
        });
        gone.collect()
    }

    /// Closes the connections of a process that is gone, and fails the calls that wait for it.
    pub(crate) fn forget(self: &Arc<Self>, peer: Peer, process_id: u64) {
        self.lock_peers().forget(peer, process_id, Goodbye::Gone);
        self.settle();
    }

    /// Fails calls that wait for a connection to a process that is gone by `view`. Otherwise they would wait until the
    /// dial fails.
    pub(crate) fn give_back_from_the_gone(self: &Arc<Self>, before: &View, view: &View) {
        self.lock_peers().give_up_awaited(|to| view.fate(before, to).is_some());
        self.settle();
    }

    /// Returns all links, in a fixed order.
    pub(super) fn links_in_order(&self) -> Vec<(Instance, Arc<PeerLink>)> {
        let mut links: Vec<_> = self.links.iter().map(|link| (*link.key(), Arc::clone(link.value()))).collect();
        links.sort_unstable_by_key(|(instance, _)| *instance);
        links
    }

    /// Runs the upkeep of every link, and removes links that are no longer needed.
    fn upkeep_links(self: &Arc<Self>) {
        let now = self.clock.now();
        let view = self.view();
        let mut in_use = Vec::new();
        for (instance, link) in self.links_in_order() {
            let runs = link.running.lock().has_tasks() || link.long_streams.in_use() != [0, 0];
            let (used, next) = link.queue(|link| (link.upkeep(now, runs), link.next_check(now)));
            in_use.extend(used);
            if let Some(next) = next {
                self.check_links_by(next.as_nanos());
            }
            let may_return = view.may_return(instance);
            // Only the table and this loop hold it, so no task uses it and no connection is being added to it.
            let is_obsolete = |_: &Instance, link: &Arc<PeerLink>| {
                Arc::strong_count(link) <= 2 && link.lock().is_obsolete(may_return)
            };
            if self.links.remove_if(&instance, is_obsolete).is_some() {
                self.lock_admission().forget(instance);
            }
        }
        self.lock_peers().close_unneeded(now, in_use);
        self.settle();
    }
}

/// Accepts connections and answers their handshakes.
pub(super) async fn accept(calls: Arc<Calls>) {
    let limiter = Arc::new(HandshakeLimiter::default());
    while let Some((incoming, place)) = calls.port.accept(&limiter).await {
        let calls_here = Arc::clone(&calls);
        calls.spawn(async move {
            let _place = place;
            let address = incoming.remote_address();
            let (mut established, node) = match calls_here.port.greet(incoming).await {
                Ok(greeted) => greeted,
                Err(problem) => {
                    metrics::handshake_refused(Class::Calls, problem.reason());
                    if !problem.is_given_up() && calls_here.port.is_new(address, &problem.reason()) {
                        tracing::warn!(event = "handshake_refused", %address, problem = problem.explain(), "refused a handshake for calls");
                    }
                    return;
                }
            };
            let now = calls_here.clock.now();
            if let Err(refusal) = calls_here.judge(now, &established.hello, node, None) {
                metrics::hello_refused(Class::Calls, refusal);
                if calls_here.port.is_new(address, &refusal) {
                    tracing::warn!(event = "handshake_refused", %address, %refusal, "refused a connection for calls");
                }
                return established.answer(&Answer::Refused(refusal)).await;
            }
            established.answer(&Answer::Welcome(calls_here.hello())).await;
            calls_here.adopt(established, None);
            calls_here.settle();
        });
    }
    // The endpoint has ended. Other nodes cannot call this one any more, so it must not stay a member.
    let _ = calls.control.send(Input::ControlRequest(ControlRequest::Close)).await;
}

/// Dials members that ask whether they can be reached.
pub(super) async fn dial_on_request(calls: Arc<Calls>, mut to_dial: ToDial) {
    while let Some((peer, address)) = to_dial.recv().await {
        calls.dial_for(peer, address);
    }
}

/// Runs the periodic work: upkeep of links, timeouts of [`Peers`], and metrics.
pub(super) async fn run_timers(calls: Arc<Calls>) {
    let mut upkeep = tokio::time::interval(UPKEEP_EVERY);
    let mut observe = tokio::time::interval(metrics::OBSERVE_EVERY);
    let mut reported = metrics::ReportedTotals::default();
    // After a pause, missed ticks are skipped.
    for ticks in [&mut upkeep, &mut observe] {
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    }
    loop {
        let next = calls.lock_peers().poll_timeout();
        tokio::select! {
            biased;
            _ = upkeep.tick() => calls.upkeep_links(),
            () = calls.clock.wait_for(next) => {
                calls.lock_peers().handle_timeout(calls.clock.now());
                calls.settle();
            }
            () = calls.timers.notified() => {}
            _ = observe.tick() => {
                metrics::observe_success(&mut reported, calls.succeeded());
                metrics::observe_hops(&mut reported, calls.hops());
                let view = calls.view();
                metrics::observe_ready(calls.is_confirmed_now(&view) && view.member(view.me().node).is_some_and(Member::owns));
                let (stats, running, remembered) = {
                    let admission = calls.lock_admission();
                    (admission.stats(), admission.running(), admission.remembered())
                };
                metrics::observe_admission(&mut reported, &stats, running, remembered);
                metrics::observe_repeats_left(calls.lock_budget().left(Repeat::Trouble));
                metrics::observe_connections(Class::Calls, calls.lock_peers().len());
                let links: Vec<Arc<PeerLink>> = calls.links.iter().map(|link| Arc::clone(link.value())).collect();
                metrics::observe_breakers_open(links.iter().filter(|link| link.lock().is_broken()).count());
            }
        }
    }
}

/// Ends all calls when the node's tasks are dropped, even if their runtime ends before the node is closed.
struct EndOnDrop(Arc<Calls>);

impl Drop for EndOnDrop {
    fn drop(&mut self) {
        // This may run while a panic unwinds, when a second panic would abort the process.
        _ = catch_unwind(AssertUnwindSafe(|| self.0.end_without_tasks()));
    }
}

/// Ends attempts at their deadline.
pub(super) fn run_deadlines(calls: Arc<Calls>) -> impl Future<Output = ()> + Send {
    // Made before the first poll, because the runtime may end without polling the task.
    let end_on_drop = EndOnDrop(calls);
    async move {
        let calls = &end_on_drop.0;
        loop {
            let next = calls.next_check.load(Ordering::Acquire);
            tokio::select! {
                biased;
                () = calls.clock.wait_for((next < u64::MAX).then_some(Instant::from_nanos(next))) => calls.expire(),
                () = calls.next_check_changed.notified() => {}
            }
        }
    }
}

/// What the tasks of one connection share.
#[derive(Clone)]
pub(super) struct Lane {
    pub(super) calls: Arc<Calls>,
    pub(super) link: Arc<PeerLink>,
    pub(super) conn: ConnId,
    /// The process at the other end.
    pub(super) from: Instance,
    pub(super) writers: Arc<Writers>,
    pub(super) connection: Connection,
}
