//! Executes the steps of a plan: faults, joins, leaves and measurements.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use swimring_membership::NodeId;

use crate::network::Layer;
use crate::network::connections::Process;
use crate::plan::{Action, Cut, Memory, Select, Side};
use crate::world::draws::For;
use crate::world::host::{Home, Input};
use crate::world::recording::Event;
use crate::world::{World, WorldEvent};

/// A process that was paused for twice its stall limit plus this margin must have noticed the pause.
const STALL_MARGIN: Duration = Duration::from_secs(3);

/// The delayed part of a step: the end of a fault, or something that starts later.
#[derive(Clone, Debug)]
pub(crate) enum DelayedPart {
    /// Removes a fault from the network.
    Layer(usize),
    /// Ends an impairment of a process.
    Impairment(Process, Impairment),
    /// Starts a process.
    Start(usize, Memory),
    /// Ends a process that gave up its name.
    Exit(Process),
    /// Adds a new machine and starts its process.
    Join,
    /// Ends a measurement.
    Measure(usize),
    /// A node asks all members how they are.
    Status(usize),
}

/// A temporary impairment of a process. If several of one kind overlap, it lasts until the last one ends.
#[derive(Copy, Clone, Debug)]
pub(crate) enum Impairment {
    /// The process does nothing.
    Pause,
    /// Network I/O is blocked. Timers still run.
    Block,
    /// All work takes longer.
    Slow,
}

impl Impairment {
    /// All kinds, in the order in which the quiet phase ends them.
    pub(crate) const ALL: [Self; 3] = [Self::Slow, Self::Block, Self::Pause];
}

impl World {
    pub(crate) fn begin(&mut self, index: usize) {
        let step = self.plan.steps[index].clone();
        let until = self.now + step.lasts;
        let kind = step.action.kind().bytes().fold(0, |sum: u64, byte| sum.wrapping_mul(31) + u64::from(byte));
        self.rng = self.draws(For::Step, kind);
        self.selected.clear();
        self.say(|| format!("fault: {}", step.action));
        let first_layer = self.network.layers_so_far();
        let hit = match &step.action {
            // Both act on the simulated connections, which whole nodes do not use.
            Action::Renumber(_) | Action::Strangers(..) if self.has_whole_nodes() => 0,
            Action::Cut(cut) => self.cut(cut, until),
            Action::Crash(who, restart) => self.crash(who, *restart),
            Action::Pause(who) => self.impair(who, Impairment::Pause, until, Self::stall),
            Action::Block(who) => self.impair(who, Impairment::Block, until, Self::block),
            Action::Slow(who, factor) => {
                self.impair(who, Impairment::Slow, until, |world, host| world.slow(host, *factor))
            }
            // Nodes do not use the time of day, so this affects none.
            Action::Drift(who, ppm) => self.each(who, |world, host| world.hosts[host].drift(world.now, *ppm)),
            Action::Leave(who) => self.each(who, Self::leave),
            Action::Roll(who) => self.each(who, Self::roll),
            Action::Quit(who) => self.each(who, Self::quit),
            Action::Drain(who) => self.each(who, Self::drain),
            Action::Replace(who) => self.replace(who),
            Action::Renumber(who) => self.each(who, Self::renumber),
            Action::Foreign(who) => self.foreign(who),
            Action::Twin(who, memory) => self.twin(who, *memory),
            Action::Upgrade(who) => self.upgrade(who),
            Action::Weigh(who, weight) => self.each(who, |world, host| world.weigh(host, *weight)),
            Action::Strangers(count, who) => {
                let hosts = self.select(who);
                self.start_rogue_peers(&hosts, *count, until)
            }
            Action::Join(count, over) => {
                for _ in 0..*count {
                    let at = self.now + self.rng.span(Duration::ZERO, (*over).max(Duration::from_millis(1)));
                    self.schedule(at, WorldEvent::Delayed(DelayedPart::Join));
                }
                *count
            }
            Action::Overload(factor) => {
                let factor = (*factor).max(1);
                self.overload = self.overload.saturating_mul(factor);
                self.schedule(until, WorldEvent::Call(crate::world::calls::CallEvent::Relax(factor)));
                usize::from(self.plan.load.is_some())
            }
            Action::Measure => self.measure(until),
            Action::Status(who) => self.each(who, Self::ask_status),
            Action::Oneway(..)
            | Action::Bridge(..)
            | Action::Loss(..)
            | Action::Firewall(..)
            | Action::Router(..)
            | Action::Hole(..)
            | Action::Dup(_)
            | Action::Reorder(_)
            | Action::Bursts(_) => {
                let layer = self.layer(&step.action);
                self.lay(layer, until)
            }
        };
        let selected = std::mem::take(&mut self.selected);
        self.say(|| format!("it concerns {:?}", selected.iter().map(|host| host + 1).collect::<Vec<_>>()));
        if step.action.is_observation() {
            return;
        }
        self.write_step(&step, &selected, hit > 0, first_layer);
        self.note(|| Event::Fault {
            kind: step.action.kind().into(),
            text: step.action.to_string(),
            until_ms: until.as_millis(),
            nodes: selected,
        });
        *self.faults.entry(step.action.kind()).or_insert(0) += u64::from(hit > 0);
    }

    /// Applies `act` to each selected host. Returns their number.
    fn each(&mut self, who: &Select, mut act: impl FnMut(&mut Self, usize)) -> usize {
        let hosts = self.select(who);
        for host in &hosts {
            act(self, *host);
        }
        hosts.len()
    }

    /// Converts an action on network paths into a network layer.
    fn layer(&mut self, action: &Action) -> Layer {
        let who = |world: &mut Self, who: &Option<Select>| {
            who.as_ref().map(|who| world.machines(who).into_iter().collect::<BTreeSet<_>>())
        };
        match action {
            Action::Oneway(from, to) => {
                let from = self.network.hosts(from);
                let to = self.network.hosts(to);
                self.selected.extend(from.union(&to));
                Layer::Oneway(from, to)
            }
            Action::Bridge(a, through, b) => {
                let side = |side: &Side| {
                    let mut hosts = self.network.hosts(side);
                    hosts.remove(&(through - 1));
                    hosts
                };
                let a = side(a);
                let b = side(b);
                self.selected.extend(a.union(&b));
                Layer::Bridge(a, b)
            }
            Action::Loss(rate, hosts, only) => Layer::Loss(*rate, who(self, hosts), *only),
            Action::Firewall(hosts, class) => Layer::Firewall(self.machines(hosts).into_iter().collect(), *class),
            Action::Router(hosts, memory) => Layer::Router(self.machines(hosts).into_iter().collect(), *memory),
            Action::Hole(bytes, hosts) => Layer::Hole(*bytes, who(self, hosts)),
            Action::Dup(rate) => Layer::Dup(*rate),
            Action::Reorder(span) => Layer::Reorder(*span),
            Action::Bursts(bursts) => Layer::Bursts(*bursts, self.rng.next_u64()),
            other => unreachable!("{} does not concern paths", other.kind()),
        }
    }

    pub(crate) fn end(&mut self, ending: DelayedPart) {
        match ending {
            DelayedPart::Layer(layer) => self.network.lift(self.now, layer),
            DelayedPart::Impairment(process, impairment) => self.end_impairment(process, impairment),
            DelayedPart::Start(host, memory) => {
                // After the faults have ended, only hosts of the core are started.
                if self.core.as_ref().is_none_or(|core| core.contains(&host)) {
                    self.start(host, memory);
                }
            }
            DelayedPart::Exit(process) => {
                if self.hosts[process.host].process() == process {
                    self.kill(process.host);
                }
            }
            DelayedPart::Measure(number) => self.end_measure(number),
            DelayedPart::Status(host) => self.ask_status(host),
            DelayedPart::Join => {
                if self.core.is_none() {
                    let host = self.add_host();
                    self.start(host, Memory::Kept);
                }
            }
        }
    }

    fn lay(&mut self, layer: Layer, until: swimring_membership::Instant) -> usize {
        let number = self.network.lay(layer);
        self.schedule(until, WorldEvent::Delayed(DelayedPart::Layer(number)));
        // The network reports whether the layer affected a packet.
        0
    }

    fn cut(&mut self, cut: &Cut, until: swimring_membership::Instant) -> usize {
        let count = self.hosts.len();
        if *cut == Cut::Ring {
            let mut positions: Vec<usize> = (0..count).collect();
            self.rng.shuffle(&mut positions);
            return self.lay(Layer::Ring(positions), until);
        }
        let mut groups = vec![0; count];
        match cut {
            Cut::Ring => {}
            Cut::Half => {
                let mut order: Vec<usize> = (0..count).collect();
                self.rng.shuffle(&mut order);
                for host in order.into_iter().take(count / 2) {
                    groups[host] = 1;
                }
            }
            Cut::Isolate(who) => {
                for host in self.machines(who) {
                    groups[host] = host as u32 + 1;
                }
            }
            Cut::Zone(zone) => {
                for host in self.network.hosts(&Side::Zone(*zone)) {
                    groups[host] = 1;
                }
            }
            Cut::Groups(listed) => {
                for (number, hosts) in listed.iter().enumerate() {
                    for host in hosts.iter().filter(|host| **host <= count) {
                        groups[host - 1] = number as u32 + 1;
                    }
                }
            }
        }
        if self.selected.is_empty() {
            self.selected.extend((0..count).filter(|host| groups[*host] > 0));
        }
        self.lay(Layer::Groups(groups), until)
    }

    /// Restores the normal speed of a machine. Work that was delayed may still finish late.
    fn end_slowness(&mut self, index: usize) {
        let host = &mut self.hosts[index];
        if host.slow > 1 {
            host.slow = 1;
            host.troubled = Some(self.now);
        }
    }

    /// The running hosts that a step selects.
    pub(crate) fn select(&mut self, who: &Select) -> Vec<usize> {
        let selected = self.select_running(who);
        self.selected.extend(&selected);
        selected
    }

    /// The machines that a network fault selects. Machines selected by name or zone need not run a process.
    fn machines(&mut self, who: &Select) -> Vec<usize> {
        let named: Vec<usize> = match who {
            Select::Side(side) => self.network.hosts(side).into_iter().collect(),
            Select::Nodes(nodes) => nodes.iter().map(|node| node - 1).filter(|host| *host < self.hosts.len()).collect(),
            Select::Random(_) | Select::Owner(_) => return self.select(who),
        };
        self.selected.extend(&named);
        named
    }

    fn select_running(&mut self, who: &Select) -> Vec<usize> {
        let up: Vec<usize> = (0..self.hosts.len()).filter(|host| self.hosts[*host].is_up()).collect();
        match who {
            Select::Side(side) => {
                let hosts = self.network.hosts(side);
                up.into_iter().filter(|host| hosts.contains(host)).collect()
            }
            Select::Nodes(nodes) => up.into_iter().filter(|host| nodes.contains(&(host + 1))).collect(),
            Select::Random(count) => {
                let mut up = up;
                self.rng.shuffle(&mut up);
                up.truncate(*count);
                up
            }
            Select::Owner(key) => self.owner_in_most_views(key, &up).into_iter().collect(),
        }
    }

    /// The running host that owns a key in most views.
    fn owner_in_most_views(&mut self, key: &str, up: &[usize]) -> Option<usize> {
        let hash = self.hasher.hash(key.as_bytes());
        let mut votes = BTreeMap::<NodeId, usize>::new();
        for host in up.iter().filter(|host| self.hosts[**host].home == Home::Here).copied().collect::<Vec<_>>() {
            if let Ok(owner) = self.view(host).ring().owner(hash) {
                *votes.entry(owner).or_insert(0) += 1;
            }
        }
        let owner = votes.into_iter().max_by_key(|(_, votes)| *votes).map(|(owner, _)| owner)?;
        up.iter().copied().find(|host| self.hosts[*host].id == owner)
    }

    fn crash(&mut self, who: &Select, restart: Option<(Duration, Memory)>) -> usize {
        let hosts = self.select(who);
        for host in &hosts {
            self.kill(*host);
            if let Some((after, memory)) = restart {
                self.schedule(self.now + after, WorldEvent::Delayed(DelayedPart::Start(*host, memory)));
            }
        }
        hosts.len()
    }

    /// Impairs the selected processes until `until`. Returns their number.
    fn impair(
        &mut self,
        who: &Select,
        impairment: Impairment,
        until: swimring_membership::Instant,
        mut begin: impl FnMut(&mut Self, usize),
    ) -> usize {
        self.each(who, |world, host| {
            begin(world, host);
            let machine = &mut world.hosts[host];
            let last = &mut machine.impaired_until[impairment as usize];
            *last = until.max(*last);
            let process = machine.process();
            world.schedule(until, WorldEvent::Delayed(DelayedPart::Impairment(process, impairment)));
        })
    }

    fn end_impairment(&mut self, process: Process, impairment: Impairment) {
        let host = &self.hosts[process.host];
        let is_frozen = self.core.as_ref().is_some_and(|core| !core.contains(&process.host));
        if host.process() != process || is_frozen || self.now < host.impaired_until[impairment as usize] {
            return;
        }
        self.lift(process, impairment);
    }

    /// Ends all impairments of a host's process, however long they were to last.
    pub(crate) fn end_impairments(&mut self, host: usize) {
        let process = self.hosts[host].process();
        for impairment in Impairment::ALL {
            self.lift(process, impairment);
        }
    }

    fn lift(&mut self, process: Process, impairment: Impairment) {
        match impairment {
            Impairment::Pause => self.resume(process),
            Impairment::Block => self.unblock(process),
            Impairment::Slow => self.end_slowness(process.host),
        }
    }

    pub(crate) fn stall(&mut self, host: usize) {
        self.settle_flows(self.hosts[host].process());
        self.hosts[host].paused = true;
        self.hosts[host].paused_since.get_or_insert(self.now);
    }

    fn resume(&mut self, process: Process) {
        let now = self.now;
        let sees_timers_first = self.draws(For::Waking, process.host as u64).chance(500_000);
        let host = &mut self.hosts[process.host];
        if host.process() != process || !host.paused {
            return;
        }
        host.paused = false;
        host.troubled = Some(now);
        let paused_for = host.paused_since.take().map_or(Duration::ZERO, |since| now.since(since));
        let limit = host.control.as_ref().map(|control| control.membership().stall_limit());
        host.may_be_removed = limit.is_some_and(|limit| paused_for > limit * 2 + STALL_MARGIN);
        // The operating system decides whether the timer or the socket is served first.
        if sees_timers_first {
            host.inbox.push_front(Input::Wake);
        } else {
            host.inbox.push_back(Input::Wake);
        }
        if host.blocked {
            // Network I/O is still blocked, so only timers continue.
            let timers: VecDeque<Input>;
            (timers, host.inbox) = std::mem::take(&mut host.inbox).into_iter().partition(Input::is_internal);
            for timer in timers {
                self.deliver(process, timer);
            }
        }
        self.schedule(now, WorldEvent::Next(process));
        self.wake_flows(process);
    }

    fn block(&mut self, host: usize) {
        self.settle_flows(self.hosts[host].process());
        self.hosts[host].blocked = true;
    }

    fn unblock(&mut self, process: Process) {
        let now = self.now;
        let host = &mut self.hosts[process.host];
        if host.process() == process && host.blocked {
            host.blocked = false;
            host.troubled = Some(now);
            self.wake_flows(process);
            self.schedule(now, WorldEvent::Next(process));
        }
    }

    fn slow(&mut self, host: usize, factor: u32) {
        let machine = &mut self.hosts[host];
        machine.slow = factor.max(1);
        machine.troubled = Some(self.now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Plan;

    /// Runs a world of three nodes for some seconds. The tests look at its second host.
    fn run_three_nodes(steps: &str, seconds: u64) -> World {
        let text = format!("plan 1\nworld nodes=3 formed=yes\n{steps}\nquiet at 80s\nexpect converged<=10s\n");
        let mut world = World::new(Plan::parse(&text).expect("the plan is valid"), 1);
        world.run(Some(Duration::from_secs(seconds)));
        world
    }

    #[test]
    fn overlapping_pauses_last_until_the_longer_one_ends() {
        let steps = "at 10s pause n2 for 30s\nat 15s pause n2 for 5s";
        assert!(run_three_nodes(steps, 35).hosts[1].paused);
        assert!(!run_three_nodes(steps, 41).hosts[1].paused);
    }

    #[test]
    fn timers_of_a_blocked_process_stop_only_while_it_is_also_paused() {
        let steps = "at 10s block n2 for 40s\nat 12s pause n2 for 20s";
        let sent = |seconds| {
            let world = run_three_nodes(steps, seconds);
            world.hosts[1].control.as_ref().map(|control| control.membership().stats().probes)
        };
        assert_eq!(sent(13), sent(31));
        assert!(sent(31) < sent(40));
    }

    #[test]
    fn a_node_that_is_rolled_twice_restarts_once() {
        let world = run_three_nodes("at 10s roll n2\nat 10100ms roll n2", 60);
        assert_eq!(world.hosts[1].life, 2);
        assert!(world.hosts[1].is_up());
    }

    #[test]
    fn a_paused_process_starts_to_leave_when_it_resumes() {
        let steps = "at 10s pause n2 for 8700ms\nat 12s leave n2";
        let is_draining = |world: World| {
            let control = world.hosts[1].control.as_ref();
            control.map(|control| control.membership().record().phase() == swimring_membership::Phase::Draining)
        };
        assert_eq!(
            [run_three_nodes(steps, 17), run_three_nodes(steps, 19)].map(is_draining),
            [Some(false), Some(true)]
        );
    }
}
