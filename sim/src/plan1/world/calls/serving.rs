//! Handles frames from other processes, and checks every handler run and outcome against the ledger.

use std::sync::Arc;
use std::time::Duration;

use swimring::forwarder::wire::{CallHeader, Frame, Refusal, Scope};
use swimring::forwarder::{Incoming, Ownership, Permit, Repeat, Unsent, Verdict};
use swimring::proto::inbound_call;
use swimring::proto::link::Arrival;
use swimring::proto::outbound_call::Report;
use swimring::proto::peers::ConnId;
use swimring::proto::view::View;
use swimring::ring::KeyHash;
use swimring::{Outcome, Unknown, Why};
use swimring_membership::{Instance, NodeId};

use super::{AdmittedCall, CallEvent, DELAYED_SHARE, LATE_MAX, Running, Token, isolation};
use crate::checks::Property;
use crate::network::draw;
use crate::plan;
use crate::world::recording::Event;
use crate::world::{World, WorldEvent};

/// The longest delay before a call is repeated.
const REPEAT_DELAY_MAX: Duration = Duration::from_millis(110);
/// The memory of callers is checked at one in so many handler runs.
const CHECK_MEMORY_EVERY: u64 = 16;
/// Upper bound for a request and its response on a path with little loss.
const EXCHANGE_MAX: Duration = Duration::from_secs(2);

/// Describes an outcome without its body, which may be long.
fn describe(outcome: &Outcome<Arc<[u8]>>) -> String {
    match outcome {
        Outcome::Ok(body) => format!("ok, {} bytes", body.len()),
        Outcome::Executed(error) => format!("ran, and failed with {} bytes", error.len()),
        failure => format!("{failure:?}"),
    }
}

/// Whether the node may run a call. This repeats the rule independently of the code under test.
fn may_run_here(view: &View, key: KeyHash, scope: Scope) -> bool {
    let count = match scope {
        Scope::Owner => return view.ring().owner(key) == Ok(view.me().node),
        Scope::Owners(count) => usize::from(count),
        Scope::Members => return true,
    };
    view.ring().owners(key, count).iter().any(|owner| owner.id == view.me().node)
}

/// The name of an outcome in the counters.
pub(super) fn kind_of<B>(outcome: &Outcome<B>) -> &'static str {
    match outcome {
        Outcome::Ok(_) => "ok",
        Outcome::Executed(_) => "executed_error",
        Outcome::NotExecuted(_) => "not_executed",
        Outcome::Unknown(_) => "unknown",
    }
}

/// The number of the call with this body.
pub(crate) fn call_of(body: &[u8]) -> u64 {
    body.first_chunk().map_or(u64::MAX, |call| u64::from_le_bytes(*call))
}

/// Whether the handler fails for this body. Some calls fail on purpose.
fn fails(body: &[u8]) -> bool {
    body.first().is_some_and(|number| number % 8 == 5)
}

/// Whether an outcome is acceptable in a healthy cluster. `enough` says that the deadline leaves time for any handler,
/// and `arrives` that it leaves time for the network.
fn is_excused(outcome: &Outcome<Arc<[u8]>>, enough: bool, arrives: bool) -> bool {
    match outcome {
        Outcome::Ok(_) | Outcome::Executed(_) => true,
        Outcome::Unknown(why) => *why == Unknown::Deadline && !enough,
        Outcome::NotExecuted(no) => match no.why() {
            Why::Deadline | Why::Refused(Refusal::Expired | Refusal::Overloaded { .. } | Refusal::Invalid) => true,
            // If the deadline is too short for any answer, the peer seems to be silent.
            Why::Unsent(Unsent::Silent) => !arrives,
            _ => false,
        },
    }
}

impl World {
    /// Handles a frame from another process.
    pub(super) fn on_call_frame(&mut self, index: usize, conn: ConnId, bytes: &[u8]) {
        self.trace.note(self.now, index, 3, bytes);
        let now = self.hosts[index].local(self.now);
        let Some(app) = &mut self.hosts[index].app else {
            return;
        };
        let Some(from) = app.conns.get(&conn).copied() else {
            return;
        };
        let Some(link) = app.links.get_mut(from) else {
            return;
        };
        app.heard.insert(conn, now);
        match link.handle_frame(now, conn, bytes) {
            Ok(Arrival::Call(header, body)) => self.on_incoming(index, from, conn, header, body.to_vec()),
            Ok(Arrival::Ran(token, result, fence)) => {
                let result = result.map(Arc::from).map_err(Arc::from);
                self.report(index, token, Report::Ran(result, fence));
            }
            Ok(Arrival::Refused(token, why, owner, record)) => {
                let call = self.hosts[index].app.as_ref().and_then(|app| app.active.get(&token.call));
                // A call for a specific node is not redirected.
                let is_for_owner = call.is_some_and(|active| active.call.payload().scope == Scope::Owner);
                let is_named = why == Refusal::NotOwner && owner.is_some() && is_for_owner;
                let report = Report::Refused(why, owner, record);
                if let Some((from, record)) = call.and_then(|active| active.call.to_merge(&report)) {
                    self.merge(index, from, &record.0);
                }
                if let Some(entry) = self.ledger.get_mut(token.call) {
                    entry.is_invalid |= why == Refusal::Invalid;
                }
                let before = self.lookups(index, token);
                self.report(index, token, report);
                let after = self.lookups(index, token);
                let ignored = is_named && before.is_some_and(|(hop, _)| hop == 1) && before == after;
                self.check(index, Property::F5, !ignored, || {
                    format!("call {} does not ask the owner that was named", token.call)
                });
            }
            Ok(Arrival::Goodbye(back)) => {
                let left = link.queued_count();
                self.check(index, Property::P4, left == 0, || format!("{left} calls wait for {from:?}, which goes"));
                for (token, proof) in back {
                    self.on_unsent(index, token, proof);
                }
            }
            Ok(Arrival::Begun(seq)) => {
                let Some(token) = link.pending(seq).copied() else { return };
                if let Some(entry) = self.ledger.get_mut(token.call) {
                    entry.begun = true;
                }
                let call = self.hosts[index].app.as_mut().and_then(|app| app.active.get_mut(&token.call));
                if let Some(active) = call {
                    active.call.begun(token.attempt);
                }
            }
            Ok(Arrival::Cancel(seq)) => {
                app.admission.cancel(from, seq);
                app.cancelled.insert((from.life, seq), ());
            }
            Ok(Arrival::Nothing) => {}
            Err(problem) => {
                app.peers.expel(conn);
                let own = self.network.conns.get(conn.0).is_some();
                self.check(index, Property::W2, !own, || format!("refused a frame of another node: {problem}"));
            }
        }
        self.close_finished_connections(index, from);
    }

    /// Closes the connections of a link that a leaving process no longer needs.
    pub(super) fn close_finished_connections(&mut self, index: usize, from: Instance) {
        let Some(app) = &mut self.hosts[index].app else {
            return;
        };
        let over: Vec<ConnId> = app.links.get(from).map(|link| link.over().collect()).unwrap_or_default();
        for conn in over {
            let process = self.hosts[index].process();
            self.close(conn.0, process);
            if let Some(app) = &mut self.hosts[index].app {
                app.peers.handle_closed(conn);
            }
            self.on_call_conn_closed(index, conn);
        }
    }

    /// The hop of a call's current attempt, and how often the call looked up a node that a refusal named.
    fn lookups(&self, index: usize, token: Token) -> Option<(u8, u32)> {
        let app = self.hosts[index].app.as_ref()?;
        app.active.get(&token.call).map(|active| (active.hop, active.lookups))
    }

    fn merge(&mut self, index: usize, from: NodeId, record: &[u8]) {
        let host = &mut self.hosts[index];
        let now = host.local(self.now);
        if let Some(control) = &mut host.control {
            let merged = control.command(now, |membership| membership.merge_record(now, from, record));
            self.check(index, Property::W2, merged.is_ok(), || "refused a record of another node".into());
        }
        self.pump(index);
    }

    /// Handles a call from another process.
    fn on_incoming(&mut self, index: usize, from: Instance, on: ConnId, header: CallHeader<'_>, body: Vec<u8>) {
        let hash = self.hasher.hash(header.key.0);
        if let Some(record) = header.record
            && self.view(index).ownership(hash, header.scope) != Ownership::Mine
        {
            self.merge(index, from.node, record.0);
        }
        let view = self.view(index);
        let now = self.hosts[index].local(self.now);
        let Some(app) = &mut self.hosts[index].app else {
            return;
        };
        let first = app.seen.insert((from.life, header.seq), ()).is_none();
        let incoming = Incoming { caller: from, header: &header, body_bytes: body.len() };
        match app.admission.admit(now, incoming, view.is_confirmed(), || view.ownership(hash, header.scope)) {
            Verdict::Run(permit) => {
                let call =
                    u64::from_le_bytes(*body.first_chunk().expect("the load starts every body with the call's number"));
                let me = app.me;
                let limits = app.admission.limits();
                let cancelled = app.cancelled.get(&(from.life, header.seq)).is_some();
                let remembered = (self.runs.is_multiple_of(CHECK_MEMORY_EVERY)).then(|| app.admission.remembered());
                let sound = header.process_id == me.life
                    && (1..=2).contains(&header.hop)
                    && !header.key.0.is_empty()
                    && body.len() <= limits.body_bytes_max;
                self.check(index, Property::F17, sound, || format!("runs {header:?} with {} bytes", body.len()));
                self.check(index, Property::F7, !cancelled, || format!("runs call {call}, which was cancelled before"));
                if let Some(remembered) = remembered {
                    self.check(index, Property::B4, remembered.callers <= limits.callers_max, || {
                        format!("remembers {remembered:?}")
                    });
                }
                self.schedule_handler(index, &header, permit, on, body);
            }
            Verdict::Refuse(why, owner) => {
                self.say(|| format!("n{:<4} refuses number {} of {from:?}: {why}", index + 1, header.seq));
                self.check_refusal(index, from, why, owner.is_some(), view.ownership(hash, header.scope));
                let call = call_of(&body);
                self.note(|| Event::Refused { call, node: index, why: why.to_string() });
                let Some(app) = &mut self.hosts[index].app else { return };
                if let Some(link) = app.links.get_mut(from) {
                    link.reply(on, &inbound_call::refusal(header.seq, (why, owner)));
                }
            }
            Verdict::Ignore => {
                if let Some(entry) = body.first_chunk().and_then(|call| self.ledger.get_mut(u64::from_le_bytes(*call)))
                {
                    entry.ignored = true;
                }
                let Some(app) = &self.hosts[index].app else { return };
                let room = app.admission.remembered().callers < app.admission.limits().callers_max;
                let me = app.me;
                let is_addressee = header.process_id == app.me.life;
                let waited = self.waits_for(from, me, header.seq);
                self.check(index, Property::F18, !(first && is_addressee && room && waited), || {
                    format!("passed over {header:?}, for which its caller waits")
                });
            }
        }
    }

    /// Schedules the handler of an admitted call, at once or after a delay.
    fn schedule_handler(&mut self, index: usize, header: &CallHeader<'_>, permit: Permit, on: ConnId, body: Vec<u8>) {
        let call = call_of(&body);
        let error = Duration::from_micros(u64::from(header.error_us));
        let admitted = AdmittedCall { key: header.key.0.to_vec(), scope: header.scope, latest: header.latest(), error };
        let soon = Running::Delayed { permit, on, body, admitted };
        let handler = self.handler(call);
        let Some(app) = &mut self.hosts[index].app else { return };
        let mut rng = app.rng.fork(call).fork(3);
        let wait = if rng.chance(DELAYED_SHARE) { draw(&mut rng, handler) } else { Duration::ZERO };
        if let Some(entry) = self.ledger.get_mut(call) {
            entry.handled += wait;
        }
        self.runs += 1;
        app.running.insert(self.runs, soon);
        if wait.is_zero() {
            self.on_handler_done(index, self.runs);
        } else {
            let process = self.hosts[index].process();
            self.schedule(self.now + wait, WorldEvent::Call(CallEvent::Done(process, self.runs)));
        }
    }

    /// Starts the handler of an admitted call, unless it was cancelled or must be refused by now.
    fn begin_admitted(&mut self, index: usize, on: ConnId, permit: Permit, body: Vec<u8>, admitted: &AdmittedCall) {
        let view = self.view(index);
        let now = self.hosts[index].local(self.now);
        let Some(app) = &mut self.hosts[index].app else { return };
        let from = permit.caller();
        let seq = permit.seq();
        if app.cancelled.get(&(from.life, seq)).is_some() {
            return app.admission.complete(now, permit);
        }
        let owned = view.ownership(self.hasher.hash(&admitted.key), admitted.scope);
        let reads_replies = app.links.get(from).is_none_or(|link| !link.is_over_soft_limit());
        let begins =
            inbound_call::begin(&mut app.admission, (now, admitted.latest), view.is_confirmed(), owned, reads_replies);
        if let Err(refused) = begins {
            app.admission.complete(now, permit);
            if let Some(link) = app.links.get_mut(from) {
                link.reply(on, &inbound_call::refusal(seq, refused));
            }
            return;
        }
        let call = call_of(&body);
        self.execute(index, call, &admitted.key, admitted.scope, Running::Remote { permit, on, body }, admitted.error);
    }

    /// The distribution of the time that the handler of a call takes.
    fn handler(&self, call: u64) -> plan::Latency {
        match &self.plan.load {
            Some(load) if !self.statuses.has_asked(call) => load.handler,
            _ => plan::Latency::Const(Duration::ZERO),
        }
    }

    /// Whether `caller` still waits for the answer to an attempt at `at`.
    fn waits_for(&self, caller: Instance, at: Instance, seq: u64) -> bool {
        let app = self.host_of(caller).and_then(|host| self.hosts[host].app.as_ref());
        let link = app.and_then(|app| app.links.get(at));
        link.is_some_and(|link| link.is_pending(seq))
    }

    /// Checks that the reason for a refusal is true, and that the refusal names the owner if the node knows it.
    fn check_refusal(&mut self, index: usize, from: Instance, why: Refusal, names: bool, ownership: Ownership) {
        let Some(app) = &self.hosts[index].app else { return };
        let of_peer = app.running.values().filter(|running| running.peer() == Some(from.node)).count();
        let all = app.running.values().filter(|running| running.peer().is_some()).count();
        let limits = app.admission.limits();
        let full = of_peer >= limits.calls_of_peer_max || all >= limits.calls_max;
        self.check(index, Property::F13, !matches!(why, Refusal::Overloaded { .. }) || full, || {
            format!("says that it is overloaded with {of_peer} calls of the caller, and {all} in all")
        });
        let silent = why == Refusal::NotOwner && !names && matches!(ownership, Ownership::Theirs(..));
        self.check(index, Property::F6, !silent, || "does not own the key, and does not say who does".into());
    }

    /// Starts a handler, after checking that it may run.
    pub(super) fn execute(
        &mut self,
        index: usize,
        call: u64,
        key: &[u8],
        scope: Scope,
        running: Running,
        error: Duration,
    ) {
        self.trace.note(self.now, index, 4, &call.to_le_bytes());
        self.say(|| format!("n{:<4} runs call {call}", index + 1));
        self.note(|| Event::Run { call, node: index });
        let view = self.view(index);
        let hash = self.hasher.hash(key);
        let here = may_run_here(&view, hash, scope);
        self.check(index, Property::F6, here, || format!("ran call {call}, which is for others: {scope:?}"));
        let host = &self.hosts[index];
        let has_others = host.control.as_ref().is_some_and(|control| control.membership().roster().present_count() > 1);
        let sure = view.is_confirmed() && !(host.may_be_removed && has_others);
        self.check(index, Property::O7, sure, || {
            format!("ran call {call} after a pause, before another node confirmed it")
        });
        if scope == Scope::Owner {
            self.check_fence(index, hash, view.fence());
        }
        let is_leaving = self.hosts[index].app.as_ref().is_some_and(|app| app.leaving);
        let by_other = matches!(running, Running::Remote { .. });
        self.check(index, Property::L8, !(is_leaving && by_other), || {
            format!("began call {call} of another while leaving")
        });
        let late = self.ledger.get(call).map_or(Duration::ZERO, |entry| self.now.since(entry.deadline));
        self.check(index, Property::F7, late <= error * 2 + LATE_MAX, || {
            format!("began call {call} {late:?} after its deadline, with an error of {error:?}")
        });
        if let Some(entry) = self.ledger.get_mut(call) {
            entry.executed += 1;
            let executed = entry.executed;
            let idempotent = entry.idempotent;
            let outcome = entry.outcome;
            self.check(index, Property::F2, idempotent || executed == 1, || {
                format!("call {call} ran {executed} times")
            });
            let told = outcome == Some("not_executed");
            self.check(index, Property::F3, !told, || {
                format!("call {call} runs, after its caller was told that it would not")
            });
        }
        let handler = self.handler(call);
        let host = &mut self.hosts[index];
        let slow = host.slow;
        let process = host.process();
        let Some(app) = &mut host.app else { return };
        let span = draw(&mut app.rng, handler) * slow;
        self.runs += 1;
        if let Some(entry) = self.ledger.get_mut(call) {
            entry.handled += span;
        }
        if let Running::Remote { permit, on, .. } = &running
            && self.ledger.get(call).is_some_and(|entry| entry.duplex)
            && let Some(link) = app.links.get_mut(permit.caller())
        {
            link.reply(*on, &Frame::Begun { seq: permit.seq() });
        }
        let peer = running.peer();
        app.running.insert(self.runs, running);
        let of_others = app.running.values().filter_map(Running::peer);
        let (all, of_peer) =
            of_others.fold((0, 0), |(all, own), other| (all + 1, own + usize::from(Some(other) == peer)));
        let limits = app.admission.limits();
        let within = of_peer <= limits.calls_of_peer_max && all <= limits.calls_max;
        self.check(index, Property::B1, within, || {
            format!("runs {of_peer} calls of {peer:?}, and {all} of all others: more than its limits")
        });
        self.schedule(self.now + span, WorldEvent::Call(CallEvent::Done(process, self.runs)));
    }

    /// Once the core has agreed, the fence of the current owner must be above the fence of every earlier owner in the
    /// core.
    fn check_fence(&mut self, index: usize, key: KeyHash, fence: u64) {
        self.ran_at.of(key).insert(index);
        if let Some(app) = &mut self.hosts[index].app {
            let held = app.held.of(key);
            *held = (*held).max(fence);
        }
        let settled = self.converged_after.is_some() && self.is_settled();
        let core = self.core.as_ref().filter(|core| settled && core.binary_search(&index).is_ok());
        let Some(core) = core else { return };
        let Some(ran_at) = self.ran_at.get(&key) else { return };
        let others = ran_at.iter().filter(|host| **host != index && core.binary_search(host).is_ok());
        let others = others.filter_map(|host| self.hosts[*host].app.as_ref());
        let most = others.filter_map(|app| app.held.get(&key)).max().copied().unwrap_or(0);
        self.check(index, Property::F19, fence > most, || {
            format!("holds a key under fence {fence}, which ran under {most}")
        });
    }

    pub(crate) fn on_handler_done(&mut self, index: usize, run: u64) {
        let now = self.hosts[index].local(self.now);
        let Some(app) = &mut self.hosts[index].app else {
            return;
        };
        match app.running.remove(&run) {
            Some(Running::Local { call, body }) => {
                if let Some(active) = app.active.get_mut(&call) {
                    active.call.ran(if fails(&body) { Err(body.into()) } else { Ok(body.into()) });
                    self.drive(index, call);
                }
            }
            Some(Running::Remote { permit, on, body }) => {
                let is_question = self.statuses.has_asked(call_of(&body));
                let answer = if is_question { self.answer_question(index, run, &body) } else { None };
                if is_question && answer.is_none() {
                    if let Some(app) = &mut self.hosts[index].app {
                        app.running.insert(run, Running::Remote { permit, on, body });
                    }
                    return;
                }
                let seq = permit.seq();
                // A later release may refuse a call even after its caller has learned that the handler has begun.
                let refuses = self.hosts[index].upgraded && self.core.is_none() && seq.is_multiple_of(4);
                let refuses = refuses && self.ledger.get(call_of(&body)).is_some_and(|entry| entry.begun);
                let fails = fails(&body) && !is_question;
                let answer = answer.unwrap_or(body);
                let Some(app) = &mut self.hosts[index].app else { return };
                if let Some(link) = app.links.get_mut(permit.caller()) {
                    let fence = 0;
                    match () {
                        () if refuses => {
                            let why = Refusal::Unconfirmed;
                            link.reply(on, &Frame::Refused { seq, why, owner: None, record: None });
                        }
                        () if fails => link.answer(on, &Frame::Executed { seq, fence }, answer.into()),
                        () => link.answer(on, &Frame::Ok { seq, fence }, answer.into()),
                    }
                }
                app.admission.complete(now, permit);
            }
            Some(Running::Delayed { permit, on, body, admitted }) => {
                self.begin_admitted(index, on, permit, body, &admitted)
            }
            None => {}
        }
    }

    /// Whether a process is stalled or slow, or was until a moment ago. Inputs that were queued during the stall are
    /// handled late.
    pub(crate) fn may_be_late(&self, index: usize) -> bool {
        let host = &self.hosts[index];
        host.is_stalled() || host.slow > 1 || host.troubled.is_some_and(|at| self.now.since(at) < LATE_MAX * 50)
    }

    pub(super) fn on_outcome(&mut self, index: usize, id: u64, outcome: &Outcome<Arc<[u8]>>) {
        let Some(app) = &mut self.hosts[index].app else {
            return;
        };
        let Some(active) = app.active.remove(&id) else {
            return;
        };
        app.ended_calls += 1;
        for why in &Repeat::ALL {
            app.repeats[*why as usize] += active.call.repeats_for(*why);
        }
        let fresh = app.started_calls;
        let repeats = app.repeats;
        let [trouble, _unreached, moving] = repeats;
        let are_few = trouble <= 10 + fresh / 10 && moving <= 1_000 + fresh;
        self.check(index, Property::F12, are_few, || format!("tried {repeats:?} times again for {fresh} calls"));
        let Some(entry) = self.ledger.get_mut(id) else {
            return;
        };
        let kind = kind_of(outcome);
        let must_be_answered = entry.must_be_answered;
        let orderly = entry.orderly;
        let since = self.now;
        let before = entry.outcome.replace(kind);
        self.trace.note(since, index, 5, kind.as_bytes());
        let deadline = entry.deadline;
        let executed = entry.executed;
        *self.ledger.outcomes.entry(kind).or_insert(0) += 1;
        self.ledger.hops_max = self.ledger.hops_max.max(active.call.hops());
        self.say(|| format!("n{:<4} call {id}: {}", index + 1, describe(outcome)));
        self.write_outcome(id, outcome);
        self.note(|| Event::Outcome { call: id, outcome: kind.into(), hops: active.call.hops() });
        let on_time = self.now <= deadline + LATE_MAX || self.may_be_late(index);
        self.check(index, Property::F1, before.is_none() && on_time, || {
            format!("call {id} ended {kind} too late, or again after {before:?}")
        });
        let gave_up = matches!(outcome, Outcome::NotExecuted(no)
            if matches!(no.why(), Why::Refused(why) if why.is_passing())
                && self.now + REPEAT_DELAY_MAX.max(no.retry_after().unwrap_or_default() * 2) < deadline
                && self.hosts[index].app.as_ref().is_some_and(|app| app.budget.left(no.why().repeat()) > 0));
        self.check(index, Property::F16, !gave_up, || {
            format!("call {id} ended {} with time and repeats left", describe(outcome))
        });
        let honest = kind != "not_executed" || executed == 0;
        self.check(index, Property::F3, honest, || {
            format!("call {id} ran {executed} times, and its caller was told that it did not")
        });
        // The deadline must exceed the longest handler time, the network time, and one or two retransmissions.
        let way = self.network.longest_round_trip() * isolation::round_trips(self.plan.load.as_ref());
        let [deadline, longest] =
            self.plan.load.as_ref().map_or([Duration::ZERO; 2], |load| [load.deadline, load.handler.longest()]);
        let enough = deadline > longest + way + EXCHANGE_MAX;
        self.check(index, Property::L5, !must_be_answered || is_excused(outcome, enough, deadline > way), || {
            format!(
                "call {id} ended {} at {} ms, long after the cluster had agreed",
                describe(outcome),
                since.as_millis()
            )
        });
        let failed = match outcome {
            Outcome::NotExecuted(no) => !matches!(no.why(), Why::Refused(Refusal::Invalid)),
            Outcome::Unknown(_) => true,
            Outcome::Ok(_) | Outcome::Executed(_) => false,
        };
        self.check(index, Property::F11, !(orderly && enough && failed), || {
            format!("call {id} ended {}, and nodes only came and went gracefully", describe(outcome))
        });
        let right = match outcome {
            Outcome::Ok(body) => body.starts_with(&id.to_le_bytes()) && (!fails(body) || self.statuses.has_asked(id)),
            Outcome::Executed(body) => body.starts_with(&id.to_le_bytes()) && fails(body),
            Outcome::NotExecuted(_) | Outcome::Unknown(_) => true,
        };
        self.check(index, Property::F8, right, || format!("call {id} got the answer of another"));
        self.check_isolation(index, id, &active, outcome);
        self.check_detour(index, id, &active, outcome);
        self.check(index, Property::F5, active.call.hops() <= 2, || {
            format!("call {id} took {} hops", active.call.hops())
        });
        self.on_member_asked(id, outcome);
    }

    /// Checks that no running process has calls without an outcome long after their deadlines.
    pub(crate) fn check_open_calls(&mut self) {
        for index in 0..self.hosts.len() {
            let host = &self.hosts[index];
            if host.is_stalled() || host.slow != 1 {
                continue;
            }
            let Some(app) = &host.app else { continue };
            let open: Vec<u64> = app.open_calls().collect();
            for id in open {
                let late = self.ledger.get(id).is_some_and(|entry| self.now > entry.deadline + LATE_MAX * 50);
                self.check(index, Property::F1, !late, || format!("call {id} has no outcome long after its deadline"));
            }
        }
    }
}
