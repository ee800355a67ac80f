//! The event loop: one queue, one clock, and the processes of all hosts.
//!
//! `network` decides what happens to a packet, `faults` what a fault does, and `checks` which properties must hold.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use swimring::proto::control::{Control, ControlEvent};
use swimring::proto::hello::Class;
use swimring::proto::peers::{Command, ConnId};
use swimring::proto::reach::ReachEvent;
use swimring_membership::{Event, Instant, Rng, State};

use crate::checks::{self, Facts, Findings, Named, Oracle, Property};
use crate::network::Network;
use crate::network::connections::Process;
use crate::plan::{Memory, Plan, WorldSpec};
use crate::world::host::{Host, Input};
use crate::world::queue::Queue;
use crate::world::recording::Believed;
use crate::world::table::Table;
use crate::world::trace::{Flip, Trace};

pub(crate) mod calls;
mod connection_checks;
mod detours;
pub(crate) mod draws;
mod event;
pub(crate) mod faults;
mod handshakes;
pub(crate) mod history;
pub mod host;
pub(crate) mod identities;
pub(crate) mod leaving;
mod measured;
mod processes;
pub(crate) mod queue;
pub mod recording;
pub(crate) mod rogue_peers;
pub(crate) mod shared;
mod status;
pub(crate) mod table;
pub mod trace;
mod transport;
mod verdict;
pub(crate) mod whole;

pub(crate) use event::WorldEvent;
#[doc(hidden)]
pub use history::Judgement;
pub use measured::Measured;
pub use status::Status;
pub use verdict::Verdict;

/// How long the connection to a member that has left stays open for its last answers.
const LAST_ANSWERS: Duration = Duration::from_secs(2);
/// Limits on the events within one simulated millisecond: a base, and an addition for each node.
const EVENTS_PER_MS_MAX: usize = 20_000;
const EVENTS_PER_MS_PER_NODE: usize = 500;
/// One in so many membership messages is decoded for the oracles, because that costs as much as handling the message.
const DECODE_EVERY: u64 = 4;
/// First retransmission timeout of a handshake packet. It doubles with each retry.
const HANDSHAKE_RETRY: Duration = Duration::from_millis(60);
/// Idle timeout of a connection with tight limits, before the addition for each node.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Addition to the idle timeout for each node. In a larger cluster, a pair of nodes exchanges probes less often.
const IDLE_TIMEOUT_PER_NODE: Duration = Duration::from_secs(3);

/// A simulated cluster that runs a plan.
pub struct World {
    pub(crate) plan: Plan,
    pub(crate) is_orderly: bool,
    pub(crate) now: Instant,
    queue: Queue<WorldEvent>,
    pub(crate) hosts: Vec<Host>,
    up_count: usize,
    pub(crate) by_address: BTreeMap<SocketAddr, usize>,
    pub(crate) named: Named,
    /// The host on which each process runs or ran, by process id.
    pub(crate) host_by_process_id: Table<u64, usize>,
    /// The simulated network, with its faults and connections.
    pub network: Network,
    pub(crate) rng: Rng,
    pub(crate) seed: u64,
    oracles: Vec<Box<dyn Oracle>>,
    /// The results of all checks, violations included.
    pub findings: Findings,
    transmit_buffer: Vec<u8>,
    frame_buffer: Vec<Arc<[u8]>>,
    /// The rolling hash over everything that happened.
    pub trace: Trace,
    /// Number of faults that had an effect, by kind.
    pub faults: BTreeMap<&'static str, u64>,
    /// Traffic and failures, one entry for each `measure` step of the plan.
    pub measured: Vec<Measured>,
    pub(crate) statuses: status::Statuses,
    downs: Option<Vec<crate::experiments::memberlist::Failure>>,
    /// The hosts that the current plan step affects.
    pub(crate) selected: Vec<usize>,
    /// The hosts that are healed at the end and must agree, once that phase has begun.
    pub(crate) core: Option<Vec<usize>>,
    /// When the faults ended.
    pub(crate) quiet_at: Instant,
    /// How many times in a row the core was seen to agree.
    pub(crate) agreed: u32,
    /// Every call and its outcome.
    pub ledger: calls::Ledger,
    pub(crate) load_rng: Rng,
    pub(crate) values: checks::values::Values,
    /// Factor by which overload faults currently multiply the call rate.
    pub(crate) overload: u32,
    /// Number of handler runs so far. Each run is identified by its number.
    pub(crate) runs: u64,
    /// The hosts on which each key has run.
    pub(crate) ran_at: Table<swimring::ring::KeyHash, BTreeSet<usize>>,
    pub(crate) rings: Arc<swimring::proto::view::Rings>,
    pub(crate) ring_history: checks::rings::RingHistory,
    pub(crate) asked: checks::probe_coverage::ProbePairs,
    pub(crate) hasher: swimring::ring::KeyHasher,
    /// Whether the final check found a disagreement and was postponed once.
    pub(crate) looked_twice: bool,
    /// Whether the run is finished.
    pub(crate) over: bool,
    /// The current second, and how many membership messages were read in it.
    message_count: (u64, usize),
    /// The message of the panic that ended the run.
    pub panic: Option<String>,
    /// Whether to stop at the first violation.
    pub stop_at_first_violation: bool,
    /// The same, under its name in 0.1.0.
    pub hasty: bool,
    pub(crate) recorder: Option<Box<recording::Recorder>>,
    history: Option<Box<history::HistoryWriter>>,
    /// A deliberate change to the run, to test that the hash detects it.
    pub flip: Option<Flip>,
    pub(crate) dials: crate::network::dials::Dials,
    /// How long after the end of the faults the core agreed.
    pub converged_after: Option<Duration>,
    /// Total uptime of all processes, in nanoseconds.
    node_nanos: u128,
    log: Option<Vec<String>>,
}

impl World {
    /// Creates the world for a plan. The hosts start in random order within the first second, or as one formed cluster.
    pub fn new(plan: Plan, seed: u64) -> Self {
        shared::reset();
        let rng = Rng::new(seed);
        let mut world = Self {
            is_orderly: plan.is_orderly(),
            network: Network::new(plan.links.clone(), rng.fork(1).next_u64()),
            now: Instant::ORIGIN,
            queue: Queue::default(),
            up_count: 0,
            hosts: Vec::new(),
            by_address: BTreeMap::new(),
            named: Named::default(),
            host_by_process_id: Table::default(),
            rng: rng.fork(2),
            seed,
            oracles: checks::all(),
            findings: Findings::default(),
            transmit_buffer: Vec::new(),
            frame_buffer: Vec::new(),
            trace: Trace::default(),
            faults: BTreeMap::new(),
            measured: Vec::new(),
            statuses: status::Statuses::default(),
            downs: None,
            selected: Vec::new(),
            core: None,
            quiet_at: Instant::ORIGIN,
            agreed: 0,
            ledger: calls::Ledger::default(),
            load_rng: rng.fork(3),
            values: checks::values::Values::default(),
            overload: 1,
            runs: 0,
            ran_at: Table::default(),
            rings: Arc::default(),
            ring_history: checks::rings::RingHistory::default(),
            asked: checks::probe_coverage::ProbePairs::default(),
            hasher: Self::sim_hasher(),
            looked_twice: false,
            over: false,
            message_count: (0, 0),
            panic: None,
            stop_at_first_violation: false,
            hasty: false,
            recorder: None,
            history: None,
            flip: None,
            dials: crate::network::dials::Dials::default(),
            converged_after: None,
            node_nanos: 0,
            log: None,
            plan,
        };
        for _ in 0..world.plan.world.nodes {
            let host = world.add_host();
            if world.plan.world.formed {
                continue;
            }
            let at = if host == 0 { Duration::ZERO } else { world.rng.span(Duration::ZERO, Duration::from_secs(1)) };
            world.schedule(Instant::ORIGIN + at, WorldEvent::Delayed(faults::DelayedPart::Start(host, Memory::Kept)));
        }
        if world.plan.world.formed {
            world.schedule(Instant::ORIGIN, WorldEvent::Form);
        }
        for (index, step) in world.plan.steps.clone().iter().enumerate() {
            world.schedule(Instant::ORIGIN + step.at, WorldEvent::Begin(index));
        }
        world.start_load();
        world.schedule(Instant::ORIGIN + world.plan.calm(), WorldEvent::Quiet);
        world
    }

    /// Starts a log for humans, with one line for every event.
    pub fn keep_log(&mut self) {
        self.log = Some(Vec::new());
    }

    /// The log lines so far.
    pub fn log(&self) -> &[String] {
        self.log.as_deref().unwrap_or_default()
    }

    pub(crate) fn say(&mut self, line: impl FnOnce() -> String) {
        if let Some(log) = &mut self.log {
            log.push(format!("{:>10.4} {}", self.now.as_nanos() as f64 / 1e9, line()));
        }
    }

    pub(crate) fn add_host(&mut self) -> usize {
        let index = self.hosts.len();
        let host = Host::new(index, self.seed);
        let zone = (b'a' + (index % self.plan.world.zones) as u8) as char;
        self.network.add_host(zone);
        self.by_address.insert(host.address, index);
        self.named.of(host.id).push(index);
        self.hosts.push(host);
        index
    }

    pub(crate) fn schedule(&mut self, at: Instant, happening: WorldEvent) {
        self.queue.push(at, happening);
    }

    /// Runs until the plan is finished or `until` is reached. A panic ends the run and becomes its verdict.
    pub fn run(&mut self, until: Option<Duration>) -> Verdict {
        let whole = self.plan.end() + checks::recovery::SERVED + self.second_look();
        let end = Instant::ORIGIN + until.unwrap_or(whole);
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| self.run_to(end))) {
            let literal = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
            self.panic = Some(panic.downcast_ref::<String>().cloned().or(literal).unwrap_or_default());
            self.note_violations();
        }
        self.write_hits();
        for kind in self.network.take_hits() {
            *self.faults.entry(kind).or_insert(0) += 1;
        }
        if until.is_none() {
            for number in 0..self.measured.len() {
                self.end_measure(number);
            }
        }
        self.verdict()
    }

    fn run_to(&mut self, end: Instant) {
        let mut events_this_ms = 0;
        let most = EVENTS_PER_MS_MAX + EVENTS_PER_MS_PER_NODE * self.hosts.len();
        let stops_early = self.stop_at_first_violation || self.hasty;
        while !self.over && (!stops_early || self.findings.violations.is_empty()) {
            let Some((at, happening)) = self.queue.pop(end) else { break };
            events_this_ms = if at.as_millis() == self.now.as_millis() { events_this_ms + 1 } else { 0 };
            if events_this_ms > most {
                self.check(0, Property::L7, false, || {
                    "time does not advance: the events of this millisecond never end".into()
                });
                break;
            }
            self.node_nanos += at.since(self.now).as_nanos() * self.up_count as u128;
            self.now = at;
            self.network.now = at;
            self.dispatch(happening);
            self.write_snapshot_if_due();
            self.note_violations();
        }
        self.note_violations();
    }

    fn dispatch(&mut self, happening: WorldEvent) {
        match happening {
            WorldEvent::Wake(process, at) => self.wake(process, at),
            WorldEvent::Next(process) => self.next(process),
            WorldEvent::Packet { conn, end, packet } => self.on_packet_arrives(conn, end.into(), packet),
            WorldEvent::Stray { conn, end, bytes } => self.on_stray(conn, end, bytes),
            WorldEvent::Timer { conn, end } => self.on_flow_timer(conn, end),
            WorldEvent::Reset { conn, process } => self.on_reset(conn, process),
            WorldEvent::Handshake(handshake) => self.on_handshake(*handshake),
            WorldEvent::Idle { conn, process } => self.on_idle(conn, process),
            WorldEvent::Form => self.form(),
            WorldEvent::Begin(step) => self.begin(step),
            WorldEvent::Delayed(ending) => self.end(ending),
            WorldEvent::Call(call) => self.dispatch_call(call),
            WorldEvent::Datagram(host, datagram) => self.on_datagram(host, datagram),
            WorldEvent::Operate => self.begin_operation(),
            WorldEvent::ForgiveLosses => self.forgive_losses(),
            WorldEvent::Leaving(process, stage) => self.on_leaving(process, stage),
            WorldEvent::CallsDialled(result) => self.on_calls_dialled(*result),
            WorldEvent::RoguePeer(rogue) => self.on_rogue_peer(rogue),
            WorldEvent::Ask(number) => self.go_on_asking(number),
            WorldEvent::Quiet => self.quiet(),
            WorldEvent::CompareViews => self.compare_views(),
            WorldEvent::Over => self.over(),
            WorldEvent::RecordOwners => self.record_owners(),
        }
    }

    /// Delivers an input to a process. The input is queued while the process is stalled or busy.
    pub(crate) fn deliver(&mut self, process: Process, input: Input) {
        let host = &mut self.hosts[process.host];
        if host.process() != process || !host.is_up() {
            return;
        }
        if host.may_be_removed && !host.is_stalled() {
            host.may_be_removed = !self.network.conns.is_gossip(&input);
        }
        let waits = host.is_stalled() || !host.inbox.is_empty() || host.busy_until > self.now;
        if waits && !(host.blocked && !host.paused && input.is_internal()) {
            let first = host.inbox.is_empty() && !host.is_stalled();
            host.wait(input);
            if first {
                let at = host.busy_until;
                self.schedule(at, WorldEvent::Next(process));
            }
            return;
        }
        host.work(self.now);
        self.handle_input(process.host, input);
    }

    /// Handles the next queued input of a process.
    pub(crate) fn next(&mut self, process: Process) {
        let host = &mut self.hosts[process.host];
        if host.process() != process || !host.is_up() || host.is_stalled() {
            return;
        }
        let Some(input) = host.inbox.pop_front() else {
            return;
        };
        host.work(self.now);
        if !host.inbox.is_empty() {
            let at = host.busy_until;
            self.schedule(at, WorldEvent::Next(process));
        }
        self.handle_input(process.host, input);
    }

    fn handle_input(&mut self, index: usize, input: Input) {
        let dialled = input.dialled();
        self.dispatch_input(index, input);
        if let Some(conn) = dialled {
            self.read_early(conn.0);
        }
    }

    fn dispatch_input(&mut self, index: usize, input: Input) {
        let host = &mut self.hosts[index];
        let now = host.local(self.now);
        let Some(control) = &mut host.control else {
            return self.run_whole(index, input);
        };
        match input {
            Input::Datagram(_) => unreachable!("only whole nodes get datagrams"),
            Input::Wake => {
                self.trace.note(self.now, index, 0, &[]);
                control.handle_timeout(now);
            }
            Input::Packet { conn, end, packet } => return self.on_packet(conn, end.into(), packet),
            Input::Message(conn, bytes) => return self.handle_message(index, conn, &bytes),
            Input::Call(input) => return self.handle_call(index, *input),
            Input::Dialled(dial, conn, hello) => control.handle_dialled(now, dial, conn, &hello),
            Input::DialFailed(dial, why) => control.handle_dial_failed(now, dial, why),
            Input::Oneself(dial) => control.handle_oneself(now, dial),
            Input::Accepted(conn, hello) => control.handle_accepted(now, conn, &hello),
            Input::Closed(conn) => control.handle_closed(now, conn),
        }
        self.pump(index);
    }

    pub(crate) fn handle_message(&mut self, index: usize, conn: ConnId, bytes: &[u8]) {
        let flipped = self.flip(index, bytes);
        let bytes = flipped.as_deref().unwrap_or(bytes);
        self.trace.message(self.now, index, bytes);
        self.say(|| format!("n{:<4} <- {}", index + 1, describe(bytes)));
        self.note_message(index, || format!("reads {}", describe(bytes)));
        let host = &mut self.hosts[index];
        let now = host.local(self.now);
        let Some(control) = &mut host.control else {
            return;
        };
        if control.peers().peer(conn).is_none() {
            // Messages on a connection that this process has closed are dropped.
            return;
        }
        let held = self.network.conns.get(conn.0);
        let own = held.is_some();
        let abroad = held.is_some_and(|held| {
            held.ends.iter().any(|end| self.hosts[end.process.host].home != self.hosts[index].home)
        });
        let Some(control) = &mut self.hosts[index].control else {
            return;
        };
        let result = control.handle_message(now, conn, bytes);
        self.count_message(index);
        let is_read = self.trace.messages.is_multiple_of(DECODE_EVERY * self.facts().crowd());
        let header = if is_read { checks::header(bytes) } else { None };
        self.with_oracles(|oracle, facts, out| oracle.after_message(facts, index, header.as_ref(), out));
        self.check(index, Property::W1, result.is_ok() || !own, || {
            format!("refused a message of another node: {result:?}")
        });
        self.check(index, Property::M13, !abroad, || "reads a message of another cluster".into());
        self.pump(index);
    }

    /// Applies the deliberate change if this is the message that it names.
    fn flip(&mut self, index: usize, bytes: &[u8]) -> Option<Vec<u8>> {
        match self.flip {
            Some(Flip::Bit { message }) if message == self.trace.messages => {
                let mut bytes = bytes.to_vec();
                if let Some(last) = bytes.iter_mut().last() {
                    *last ^= 1;
                }
                Some(bytes)
            }
            Some(Flip::Draw { message }) if message == self.trace.messages => {
                self.network.skip_draw(index);
                None
            }
            _ => None,
        }
    }

    pub(crate) fn check(&mut self, host: usize, oracle: Property, holds: bool, message: impl FnOnce() -> String) {
        if holds {
            return self.findings.checks.count(oracle);
        }
        let facts = facts(self.now, &self.plan, &self.hosts, &self.named, &self.network);
        self.findings.check(&facts, oracle, &[host], holds, message);
    }

    /// Like [`Self::check`], for a property of the whole cluster.
    pub(crate) fn check_all(&mut self, oracle: Property, holds: bool, message: impl FnOnce() -> String) {
        let facts = facts(self.now, &self.plan, &self.hosts, &self.named, &self.network);
        self.findings.check(&facts, oracle, &[], holds, message);
    }

    /// The state of the world, as oracles see it.
    pub(crate) fn facts(&self) -> Facts<'_> {
        facts(self.now, &self.plan, &self.hosts, &self.named, &self.network)
    }

    fn with_oracles(&mut self, mut each: impl FnMut(&mut dyn Oracle, &Facts<'_>, &mut Findings)) {
        let facts = facts(self.now, &self.plan, &self.hosts, &self.named, &self.network);
        for oracle in &mut self.oracles {
            each(oracle.as_mut(), &facts, &mut self.findings);
        }
    }

    /// Processes all events, commands and messages that a process has ready.
    pub(crate) fn pump(&mut self, index: usize) {
        let mut bytes = std::mem::take(&mut self.transmit_buffer);
        loop {
            // Events come first, because commands and messages follow from them.
            if let Some(event) = self.hosts[index].control.as_mut().and_then(Control::poll_event) {
                self.on_event(index, &event);
                continue;
            }
            self.run_commands(index);
            let host = &mut self.hosts[index];
            let now = host.local(self.now);
            let Some(control) = &mut host.control else {
                return;
            };
            bytes.clear();
            if let Some(sending) = control.poll_transmit(now, &mut bytes) {
                let process = host.process();
                if !self.send(process, sending.conn, sending.delivery, &bytes)
                    && let Some(control) = &mut self.hosts[index].control
                {
                    control.handle_unsent(&sending);
                }
                continue;
            }
            // A message without a connection may have caused a dial.
            if !self.run_commands(index) {
                break;
            }
        }
        self.transmit_buffer = bytes;
        self.follow_detours(index);
        self.view(index);
        self.note_view(index);
        self.check_waiting(index, Class::Gossip);
        self.schedule_wake_up(index);
    }

    /// Carries out the connection commands of a process. Returns whether there were any.
    fn run_commands(&mut self, index: usize) -> bool {
        let mut any = false;
        loop {
            let host = &mut self.hosts[index];
            let process = host.process();
            let Some(command) = host.control.as_mut().and_then(|control| control.poll_command()) else {
                return any;
            };
            any = true;
            match command {
                Command::Dial { dial, address, expect } => self.dial(process, Class::Gossip, dial, address, expect),
                Command::Abort { dial } => _ = self.dials.end(process, Class::Gossip, dial),
                Command::Close { conn, why } => {
                    self.check_close(process, conn, why);
                    self.close(conn.0, process);
                }
            }
        }
    }

    fn on_event(&mut self, index: usize, event: &ControlEvent) {
        self.trace.note_value(self.now, index, 2, event);
        self.say(|| format!("n{:<4} {event:?}", index + 1));
        self.with_oracles(|oracle, facts, out| oracle.on_event(facts, index, event, out));
        match event {
            ControlEvent::Membership(Event::Changed { id, state, .. }) => {
                self.note_belief(index, *id, (*state).into());
            }
            ControlEvent::Membership(Event::Reaped { id, .. }) => self.note_belief(index, *id, Believed::Unknown),
            _ => {}
        }
        self.note_losses(index, event);
        let host = &mut self.hosts[index];
        if let (ControlEvent::Membership(event), Some(control), Some(app)) = (event, &host.control, &mut host.app) {
            app.publishing.note(control.membership(), event);
        }
        match event {
            ControlEvent::Peers(event) => self.watch_waits(index, Class::Gossip, event),
            ControlEvent::Membership(Event::Joined) => self.hosts[index].joined = Some(self.now),
            ControlEvent::Membership(Event::Rebooted { boot }) => self.hosts[index].disk.boot = *boot,
            ControlEvent::Membership(Event::NameTaken { .. } | Event::Superseded { .. }) => {
                self.yield_name(index);
                let process = self.hosts[index].process();
                self.schedule(self.now, WorldEvent::Delayed(faults::DelayedPart::Exit(process)));
            }
            ControlEvent::Membership(Event::Changed { id, before, state, .. }) if !state.is_present() => {
                let process = self.hosts[index].process();
                let leaves = before.is_some_and(|(state, _)| state.is_present());
                if *state == State::Down && leaves {
                    self.record_down(index, *id);
                    self.check_no_false_down(index, *id);
                }
                let member = self.hosts[index].control.as_ref().and_then(|control| control.membership().member(*id));
                if let Some((peer, life)) = member.map(|member| (member.record.peer(), member.record.life())) {
                    if leaves {
                        self.dials.forget(self.now, process, Class::Gossip, peer);
                        self.check_gone(index, peer, life);
                    }
                    // The last answers of a member that left may be in flight. A dead member sends nothing.
                    let (wait, forget) = if *state == State::Left {
                        (LAST_ANSWERS, calls::CallEvent::ForgetLeft(process, Box::new(peer), life))
                    } else {
                        (Duration::ZERO, calls::CallEvent::Forget(process, Box::new(peer), life))
                    };
                    self.schedule(self.now + wait, WorldEvent::Call(forget));
                }
            }
            ControlEvent::Reach(ReachEvent::DialForCalls { peer, address }) => {
                self.dial_for_calls(index, *peer, *address);
            }
            _ => {}
        }
    }

    fn schedule_wake_up(&mut self, index: usize) {
        let host = &mut self.hosts[index];
        let Some(next) = host.control.as_ref().and_then(|control| control.poll_timeout()) else {
            return;
        };
        let at = host.world(next).max(self.now);
        if host.armed != Some(at) {
            host.armed = Some(at);
            let process = host.process();
            self.schedule(at, WorldEvent::Wake(process, at));
        }
    }

    fn wake(&mut self, process: Process, at: Instant) {
        let host = &mut self.hosts[process.host];
        if host.process() == process && host.armed == Some(at) {
            host.armed = None;
            self.deliver(process, Input::Wake);
        }
    }
}

fn facts<'a>(now: Instant, plan: &Plan, hosts: &'a [Host], named: &'a Named, network: &'a Network) -> Facts<'a> {
    let WorldSpec { seeds, balanced, preset, .. } = plan.world;
    Facts { now, hosts, named, network, seeds, balanced, preset }
}

fn describe(bytes: &[u8]) -> String {
    match swimring_membership::wire::Message::decode(bytes) {
        Ok(Some(message)) => format!("{} ({} bytes)", message.kind(), bytes.len()),
        other => format!("{other:?}"),
    }
}
