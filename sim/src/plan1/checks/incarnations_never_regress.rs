//! M1: a process never lowers its own incarnation, and joins with a higher boot number than any earlier process of its name.

use std::collections::BTreeMap;
use std::time::Duration;

use swimring::proto::control::ControlEvent;
use swimring_membership::{Event, Incarnation, Instant, NodeId};

use super::{BOOT_LEAP_MAX, Facts, Findings, Oracle, Property};
use crate::world::host::Host;

#[derive(Default)]
pub(super) struct Watch {
    /// The running process of each machine, or its last one.
    processes: BTreeMap<usize, Process>,
    /// The number of the last process of each machine that joined, and when it did.
    joined: BTreeMap<usize, (u32, Instant)>,
    /// The highest incarnation of each node's earlier processes that the seeds could learn, and when they last could.
    before: BTreeMap<NodeId, (Incarnation, Instant)>,
}

/// The incarnations of one process.
#[derive(Copy, Clone)]
struct Process {
    /// Which process of its machine this is, counted from the first.
    number: u32,
    highest: Incarnation,
    /// When it got its current boot number.
    raised: Instant,
    /// Its incarnation before that.
    earlier: Incarnation,
    /// When all seeds could last reach it.
    heard: Option<Instant>,
}

impl Process {
    fn new(number: u32, started: Instant, own: Incarnation) -> Self {
        Self { number, highest: own, raised: started, earlier: Incarnation::new(0, 0), heard: None }
    }

    fn raise(&mut self, now: Instant, own: Incarnation) {
        if own.boot > self.highest.boot {
            self.earlier = self.highest;
            self.raised = now;
        }
        self.highest = self.highest.max(own);
    }

    /// The incarnation that the seeds must know once the process has `ended`, and when they last heard from it. They need not
    /// know a boot number that it took just before the end.
    fn known(&self, ended: Instant) -> Option<(Incarnation, Instant)> {
        let known = if ended.since(self.raised) > SETTLED { self.highest } else { self.earlier };
        self.heard.map(|heard| (known, heard))
    }
}

impl Oracle for Watch {
    fn on_event(&mut self, facts: &Facts<'_>, host: usize, event: &ControlEvent, out: &mut Findings) {
        let ControlEvent::Membership(event) = event else {
            return;
        };
        let machine = &facts.hosts[host];
        let Some(control) = &machine.control else {
            return;
        };
        let own = control.membership().record().incarnation();
        let new = Process::new(machine.life, machine.started, own);
        let process = self.processes.entry(host).or_insert(new);
        if process.number != machine.life {
            // No other node has to know about a process that never joined.
            let had_joined = self.joined.get(&host).is_some_and(|(joined, _)| *joined == process.number);
            if had_joined && let Some(known) = machine.ended.and_then(|ended| process.known(ended)) {
                self.before.entry(machine.id).and_modify(|before| *before = (*before).max(known)).or_insert(known);
            }
            *process = new;
        }
        let heard = |seed: &Host| facts.network.reachable_since(host, seed.index).is_some();
        if facts.seeds().filter(|seed| seed.index != host && seed.is_up()).all(heard) {
            process.heard = Some(facts.now);
        }
        if matches!(event, Event::Changed { id, .. } if *id == machine.id) {
            let held = process.highest;
            out.check(facts, Property::M1, &[host], own >= held, || format!("went from {held} to {own}"));
            process.raise(facts.now, own);
        }
        if *event == Event::Joined {
            self.joined.insert(host, (machine.life, facts.now));
        }
        // A process that finds no seed in the cluster cannot learn of its earlier boots.
        if *event == Event::Joined
            && let Some((before, heard)) = self.before.get(&machine.id)
            && self.a_seed_knew(facts, host, *heard)
            // Only lies raise a boot this high, and the other nodes may not have heard of it.
            && before.boot < BOOT_LEAP_MAX
        {
            out.check(facts, Property::M1, &[host], own.boot > before.boot, || {
                format!("joined at {own}, but its name had lived up to {before}")
            });
        }
    }
}

/// Packet loss above this share, in millionths and within [`SETTLED`], excuses a process that joined without a seed's answer.
const LOSS_MAX: u32 = 50_000;
/// After this time all nodes have caught up with a change.
const SETTLED: Duration = Duration::from_secs(10);

impl Watch {
    /// Whether the seed that let this process join must have known of its earlier process, last `heard` at that time.
    ///
    /// That takes a seed that has been up, healthy and within reach for 10 s. And no seed may answer instead that cannot know:
    /// - one that had not joined 10 s before `heard`: it may have started a new cluster, and on merging with the old one it was
    ///   told about present members only;
    /// - one that came within reach less than 10 s ago: it may not have caught up.
    fn a_seed_knew(&self, facts: &Facts<'_>, host: usize, heard: Instant) -> bool {
        if facts.balanced && host < facts.seeds {
            // Behind the shared address a seed may reach only itself, or another process that is just joining.
            return false;
        }
        let settled = |since: Instant| facts.now.since(since) > SETTLED;
        let met = |seed: &Host| {
            let joined = self.joined.get(&seed.index).filter(|(life, _)| *life == seed.life);
            joined.is_some_and(|(_, at)| heard.since(*at) > SETTLED)
        };
        let knew = |seed: &Host| {
            let reached = facts.network.reachable_since(host, seed.index).is_some_and(settled);
            let is_healthy = seed.troubled.is_none_or(settled) && !seed.is_stalled() && seed.slow == 1 && !seed.leaving;
            reached && settled(seed.started) && is_healthy
        };
        // A seed that may not have caught up yet, but may be the one that answers.
        let is_late =
            |seed: &Host| facts.network.reachable_since(host, seed.index).is_some_and(|since| !settled(since));
        let joined = |seed: &&Host| seed.control.as_ref().is_some_and(|control| control.membership().is_joined());
        let home = facts.hosts[host].home;
        let others = facts.seeds().filter(|seed| seed.index != host && seed.is_up() && seed.home == home);
        let (joined, others): (Vec<&Host>, Vec<&Host>) = others.partition(joined);
        let knowing = joined.iter().filter(|seed| knew(seed)).count();
        // Behind a shared address any seed may answer, so all of them must have known.
        let least = if facts.balanced { (joined.len() + others.len()).max(1) } else { 1 };
        let all_told = joined.iter().all(|seed| met(seed) && !is_late(seed));
        knowing >= least && all_told && facts.network.worst_loss_since(facts.now - SETTLED) <= LOSS_MAX
    }
}
