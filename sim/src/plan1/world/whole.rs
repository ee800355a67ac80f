//! Runs whole nodes on the hosts of a plan with values: the shipped runtime, with QUIC, TLS and the store.
//!
//! The queue, the network and the faults are those of every world. Nothing here imitates a part of a node.

use std::net::SocketAddr;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use swimring::proto::diagnosis::Situation;
use swimring::test_kit::driven::{self, Disk, Machine};
use swimring::{Builder, CallResponse, Store, StoreLimits, Swimring, View};
use swimring_membership::{Instant, Settings, State};

use super::calls::whole::with_service;
use super::draws::For;
use super::host::{Input, TAG};
use super::{World, WorldEvent};
use crate::checks::values::OperationResult;
use crate::network::Traffic;
use crate::plan::Memory;

mod datagrams;

/// How often an idle process looks at its timers, and so how late they may fire. tokio does not say when the next one is due.
const TICK: Duration = Duration::from_millis(8);

/// A running whole node.
#[derive(Debug)]
pub(crate) struct WholeNode {
    process: driven::Process,
    /// What the host's clock showed at the start.
    started: Instant,
    reporter: Sender<Report>,
    /// In a mutex only so that a `Host` is `Sync`, as in 0.1.1.
    reports: Mutex<Receiver<Report>>,
    /// The view after the last input.
    pub(crate) view: Arc<View>,
    /// When the ring last changed.
    pub(crate) ring_since: Instant,
    peers: datagrams::Peers,
}

// A `Host` is unwind safe, as in 0.1.1. A panic ends the run, so no world uses a node after one.
impl UnwindSafe for WholeNode {}
impl RefUnwindSafe for WholeNode {}

/// What a task in a process tells the world.
#[derive(Debug)]
pub(crate) enum Report {
    /// An operation on a value has ended.
    Answered(u64, OperationResult),
    /// The handler of a call has begun.
    Ran(u64),
    /// A call has ended.
    Called(u64, CallResponse),
    /// The node has asked all members how they are. Holds when it began, and its traffic until then.
    Surveyed(Instant, Traffic, Box<(Situation, String)>),
    /// The node has left the cluster.
    Left,
    /// Another process has taken the node's name.
    NameLost,
}

/// The state directory of a whole node, and a copy from one process earlier.
#[derive(Debug, Default)]
pub(crate) struct Files {
    current: Disk,
    stale: Disk,
}

impl Files {
    /// What the next process finds.
    pub(crate) fn copy(&self, memory: Memory) -> Self {
        let current = match memory {
            Memory::Kept => self.current.copy(),
            Memory::Lost => Disk::default(),
            Memory::Stale => self.stale.copy(),
        };
        Self { stale: current.copy(), current }
    }
}

impl WholeNode {
    pub(crate) fn node(&self) -> &Swimring {
        self.process.node()
    }

    /// Adds a task to the process.
    pub(crate) fn spawn<F: Future<Output = ()> + Send + 'static>(&self, task: impl FnOnce(Swimring) -> F) {
        self.process.spawn(task(self.node().clone()));
    }

    /// Adds a task whose result the world handles.
    pub(crate) fn ask<F: Future<Output = Report> + Send + 'static>(&self, task: impl FnOnce(Swimring) -> F) {
        let reporter = self.reporter.clone();
        let task = task(self.node().clone());
        self.process.spawn(async move { _ = reporter.send(task.await) });
    }

    /// Leaves the cluster. The process ends afterwards.
    pub(crate) fn leave(&self, grace: Duration) {
        self.ask(|node| async move {
            node.leave(grace).await;
            Report::Left
        });
    }
}

impl World {
    /// Whether the hosts run whole nodes, instead of the protocol's decisions alone.
    pub(crate) fn has_whole_nodes(&self) -> bool {
        self.plan.data.is_some()
    }

    pub(super) fn start_whole(&mut self, index: usize, memory: Memory, seeds: &[SocketAddr]) {
        let random = self.draws(For::Process, index as u64).fork(self.hosts[index].life.into());
        let host = &mut self.hosts[index];
        *host.files = host.files.copy(memory);
        host.begin_process(self.now);
        let cluster = host.home.cluster();
        let name = host.name.clone();
        let started = host.local(self.now);
        let machine = Machine { cluster, name, address: host.address, disk: host.files.current.clone(), random };
        let (reporter, reports) = channel();
        let app = |builder| with_service(self.configure(builder, index, seeds), reporter.clone());
        let process = driven::Process::start(self.now.since(Instant::ORIGIN), machine, app);
        let process = process.expect("the plan parser allows only valid settings");
        let view = process.node().view();
        let peers = datagrams::Peers::default();
        let reports = Mutex::new(reports);
        let whole = WholeNode { process, started, reporter, reports, view, ring_since: self.now, peers };
        whole.ask(|node| async move {
            node.name_lost().await;
            Report::NameLost
        });
        self.hosts[index].whole = Some(Box::new(whole));
    }

    fn configure(&self, builder: Builder, index: usize, seeds: &[SocketAddr]) -> Builder {
        let spec = &self.plan.world;
        let builder = builder
            .settings(Settings { mesh_max: spec.mesh, ..Settings::preset(spec.preset) })
            .arcs_log2(spec.arcs)
            .weight(self.hosts[index].weight)
            .store(Store::new(StoreLimits::default(), self.copies()));
        let builder = seeds.iter().fold(builder, |builder, seed| builder.seed(seed.to_string()));
        let builder = (0..spec.tags).fold(builder, |builder, tag| builder.tag(format!("tag-{tag:02}"), TAG));
        if spec.zones > 1 { builder.zone(self.network.zone(index)) } else { builder }
    }

    /// Lets a whole node handle an input and all timers that are due.
    pub(super) fn run_whole(&mut self, index: usize, input: Input) {
        if let Input::Datagram(datagram) = input {
            self.read_datagram(index, *datagram);
        }
        let host = &mut self.hosts[index];
        let now = host.local(self.now);
        let process = host.process();
        let Some(whole) = &mut host.whole else { return };
        whole.process.run(now.since(whole.started));
        let sent = if host.blocked { Vec::new() } else { whole.process.take_sent() };
        let reports: Vec<Report> = whole.reports.get_mut().expect("it is never locked").try_iter().collect();
        if host.armed.is_none() {
            let at = *host.armed.insert(self.now + TICK);
            self.schedule(at, WorldEvent::Wake(process, at));
        }
        for datagram in sent {
            self.send_datagram(index, datagram);
        }
        self.follow_view(index);
        for report in reports {
            self.on_report(index, report);
        }
    }

    fn on_report(&mut self, index: usize, report: Report) {
        match report {
            Report::Answered(operation, answer) => self.on_answer(operation, answer),
            Report::Ran(call) => self.on_whole_run(index, call),
            Report::Called(call, response) => self.on_whole_outcome(index, call, &response),
            Report::Surveyed(began, before, answer) => {
                let (situation, summary) = *answer;
                self.note_status(index, began, before, &situation, summary);
            }
            Report::Left => self.end_after_leaving(index),
            Report::NameLost => {
                self.yield_name(index);
                self.kill(index);
            }
        }
    }

    /// Records and checks what has changed in the view of a node.
    fn follow_view(&mut self, index: usize) {
        let Some(whole) = &mut self.hosts[index].whole else { return };
        let view = whole.node().view();
        if Arc::ptr_eq(&view, &whole.view) {
            return;
        }
        let before = std::mem::replace(&mut whole.view, Arc::clone(&view));
        if before.ring().digest() != view.ring().digest() {
            whole.ring_since = self.now;
            self.say(|| format!("n{:<4} has a ring of {}", index + 1, view.ring().members().len()));
        }
        for member in view.members() {
            let id = member.record.id();
            let state = member.state;
            let was = before.member(id).map(|member| member.state);
            if was == Some(state) {
                continue;
            }
            self.say(|| format!("n{:<4} considers {} {state:?}", index + 1, member.record.profile().name));
            self.note_belief(index, id, state.into());
            if state == State::Down && was.is_some_and(State::is_present) {
                self.record_down(index, id);
                self.check_no_false_down(index, id);
            }
        }
        self.note_view(index);
    }

    /// Why these whole nodes do not agree that they are the cluster, or `None` if they do.
    pub(crate) fn whole_disagreement(&self, hosts: &[usize]) -> Option<String> {
        let mut agreed = None;
        hosts.iter().map(|host| &self.hosts[*host]).find_map(|host| {
            let Some(whole) = host.whole.as_ref().filter(|whole| whole.view.is_confirmed()) else {
                return Some(format!("{} is not running or not confirmed", host.name));
            };
            let present = whole.view.members().filter(|member| member.state.is_present()).count();
            if present != hosts.len() {
                return Some(format!("{} sees {present} members, not {}", host.name, hosts.len()));
            }
            let digest = whole.view.digest();
            (*agreed.get_or_insert(digest) != digest).then(|| format!("{} has another digest", host.name))
        })
    }
}
