//! Drives the calls of a host: carries out what `OutboundCall` asks for, wakes it, and checks it.

use std::ops::DerefMut;
use std::sync::Arc;
use std::time::Duration;

use swimring::forwarder::wire::Scope;
use swimring::forwarder::{Budget, NeverSent, Resolution, Unsent};
use swimring::proto::link::Outbound;
use swimring::proto::outbound_call::{Caller, Next, Report};
use swimring::proto::view::View;
use swimring::ring::KeyHash;
use swimring_membership::{Instance, Instant, NodeId};

use super::{CallEvent, Running, Token};
use crate::checks::Property;
use crate::world::{World, WorldEvent};

/// The state of the calling process, as `OutboundCall` sees it.
struct CallerState<'a> {
    now: Instant,
    view: &'a View,
    budget: &'a mut Budget,
    /// How often the call has looked up a node that a refusal named.
    lookups: u32,
}

impl<'a> CallerState<'a> {
    fn new(now: Instant, view: &'a View, budget: &'a mut Budget) -> Self {
        Self { now, view, budget, lookups: 0 }
    }
}

impl Caller for CallerState<'_> {
    fn now(&mut self) -> Instant {
        self.now
    }

    fn resolve(&mut self, hash: KeyHash, scope: Scope, at: Option<NodeId>) -> Resolution {
        match at {
            None => self.view.resolve(hash),
            Some(node) => self.view.resolve_at(node, hash, scope),
        }
    }

    fn named(&mut self, node: NodeId, hash: KeyHash) -> Resolution {
        self.lookups += 1;
        self.view.named(node, hash)
    }

    fn budget(&mut self) -> impl DerefMut<Target = Budget> {
        &mut *self.budget
    }
}

impl World {
    pub(super) fn on_unsent(&mut self, index: usize, token: Token, proof: NeverSent) {
        self.report(index, token, Report::Unsent(proof));
    }

    /// Reports the result of an attempt to its call, and continues the call.
    pub(super) fn report(&mut self, index: usize, token: Token, report: Report<Arc<[u8]>>) {
        if self.note_report(index, token, report) {
            self.drive(index, token.call);
        }
    }

    /// Reports the result of an attempt to its call. Returns whether the call still exists.
    fn note_report(&mut self, index: usize, token: Token, report: Report<Arc<[u8]>>) -> bool {
        if !self.is_open(self.hosts[index].process(), token.call) {
            return false;
        }
        let view = self.view(index);
        let now = self.hosts[index].local(self.now);
        let Some(app) = &mut self.hosts[index].app else { return false };
        let Some(active) = app.active.get_mut(&token.call) else { return false };
        active.call.report(&mut CallerState::new(now, &view, &mut app.budget), token.attempt, report);
        true
    }

    /// Continues a call until it waits or ends.
    pub(super) fn drive(&mut self, index: usize, id: u64) {
        loop {
            let now = self.hosts[index].local(self.now);
            let view = self.view(index);
            self.check_routing(index, &view);
            let host = &mut self.hosts[index];
            let Some(app) = &mut host.app else { return };
            let Some(active) = app.active.get_mut(&id) else {
                return;
            };
            let mut caller = CallerState::new(now, &view, &mut app.budget);
            let next = active.call.next(&mut caller);
            active.lookups += caller.lookups;
            match next {
                Next::Run => self.run_here(index, id, &view),
                Next::Send { attempt, to, outbound } => {
                    self.send_attempt(index, Token { call: id, attempt }, to, outbound, &view);
                }
                Next::Await => {
                    let deadline = active.call.deadline();
                    return self.wake_at(index, id, deadline);
                }
                Next::Wait(until) => return self.wake_at(index, id, until),
                Next::Done(outcome) => return self.on_outcome(index, id, &outcome),
            }
        }
    }

    fn wake_at(&mut self, index: usize, id: u64, until: Instant) {
        let host = &self.hosts[index];
        let at = host.world(until).max(self.now);
        let process = host.process();
        self.schedule(at, WorldEvent::Call(CallEvent::Timer(process, id)));
    }

    /// Continues a call after a wait, and ends its attempt if the deadline has passed.
    pub(super) fn on_call_timer(&mut self, index: usize, id: u64) {
        let now = self.hosts[index].local(self.now);
        let Some(app) = &mut self.hosts[index].app else {
            return;
        };
        let Some(active) = app.active.get_mut(&id) else {
            return;
        };
        active.call.timeout(now);
        if let Some((to, _)) = active.sent {
            self.expire(index, to);
        }
        self.drive(index, id);
    }

    /// Ends late attempts on a link, and closes a connection that has been silent for too long.
    pub(super) fn expire(&mut self, index: usize, to: Instance) {
        let now = self.hosts[index].local(self.now);
        let link = self.hosts[index].app.as_mut().and_then(|app| app.links.get_mut(to));
        let Some(link) = link else { return };
        let (over, silent) = link.expire(now);
        let lacks_contact = link.lacks_contact(now);
        if link.is_stalled(now)
            && let Some(control) = &mut self.hosts[index].control
        {
            control.command(now, |membership| membership.handle_stalled_calls(now, to.node));
            self.pump(index);
        }
        if lacks_contact && let Some(control) = &mut self.hosts[index].control {
            control.command(now, |membership| membership.find_detour(now, to.node));
            self.pump(index);
        }
        for (token, proof) in over.unsent {
            self.on_unsent(index, token, proof);
        }
        for token in over.lost {
            self.report(index, token, Report::Late);
        }
        if let Some(conn) = silent {
            self.check_given_up(index, to);
            _ = self.hosts[index].app.as_mut().is_some_and(|app| app.peers.give_up(conn));
        }
        self.close_finished_connections(index, to);
        self.watch_link(index, to);
    }

    /// Schedules the next timeout of a link.
    pub(super) fn watch_link(&mut self, index: usize, to: Instance) {
        let host = &mut self.hosts[index];
        let process = host.process();
        let Some(link) = host.app.as_ref().and_then(|app| app.links.get(to)) else { return };
        let Some(earliest) = link.next_check(host.local(self.now)) else { return };
        let at = host.world(earliest).max(self.now);
        let Some(app) = &mut host.app else { return };
        if app.watched.get(&to.life).is_none_or(|held| at < *held) {
            app.watched.insert(to.life, at);
            self.schedule(at, WorldEvent::Call(CallEvent::Watch(process, to, at)));
        }
    }

    /// Runs the handler locally, because the caller's own node owns the key. The call is refused if the node may have
    /// been removed from the cluster.
    fn run_here(&mut self, index: usize, id: u64, view: &View) {
        let now = self.hosts[index].local(self.now);
        let Some(app) = &mut self.hosts[index].app else {
            return;
        };
        let Some(active) = app.active.get_mut(&id) else {
            return;
        };
        let payload = Arc::clone(active.call.payload());
        let owned = view.ownership(active.call.hash(), payload.scope);
        if let Some(refusal) = active.call.refusal_here(now, view.is_confirmed(), &owned) {
            return active.call.not_run(&mut CallerState::new(now, view, &mut app.budget), refusal);
        }
        if active.started {
            return;
        }
        active.started = true;
        active.call.runs_here(view.fence());
        let body = payload.body.to_vec();
        self.execute(index, id, &payload.key, payload.scope, Running::Local { call: id, body }, Duration::ZERO);
    }

    fn send_attempt(&mut self, index: usize, token: Token, to: Instance, outbound: Outbound<Arc<[u8]>>, view: &View) {
        let now = self.hosts[index].local(self.now);
        let (begun, invalid) =
            self.ledger.get(token.call).map_or((false, false), |entry| (entry.begun, entry.is_invalid));
        self.check(index, Property::F2, !begun, || {
            format!("call {} is tried again, though what follows its body is with a handler", token.call)
        });
        self.check(index, Property::F16, !invalid, || {
            format!("call {} is tried again, though its caller was told that it can never run", token.call)
        });
        let Some(app) = &mut self.hosts[index].app else { return };
        let Some(active) = app.active.get_mut(&token.call) else { return };
        let link = app.links.to(now, to);
        let hop = outbound.hop;
        match link.enqueue(outbound, token) {
            Ok(seq) => {
                active.sent = Some((to, seq));
                active.hop = hop;
            }
            Err((_, proof)) => {
                let mut caller = CallerState::new(now, view, &mut app.budget);
                return active.call.report(&mut caller, token.attempt, Report::Unsent(proof));
            }
        }
        let is_connected = link.is_connected();
        self.watch_link(index, to);
        if is_connected {
            return;
        }
        let Some(app) = &mut self.hosts[index].app else { return };
        match view.member(to.node) {
            Some(member) => app.peers.connect(now, member.record.peer(), member.record.profile().calls, to),
            None => self.give_back(index, to, Unsent::Unreachable),
        }
    }

    pub(super) fn give_back(&mut self, index: usize, to: Instance, why: Unsent) {
        let link = self.hosts[index].app.as_mut().and_then(|app| app.links.get_mut(to));
        for (token, proof) in link.map(|link| link.give_back(why)).unwrap_or_default() {
            if self.note_report(index, token, Report::Unsent(proof)) {
                let process = self.hosts[index].process();
                self.schedule(self.now, WorldEvent::Call(CallEvent::Timer(process, token.call)));
            }
        }
    }
}
