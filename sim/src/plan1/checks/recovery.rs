//! The quiet phase at the end of a plan: a random core of the nodes is healed, must agree on one view, and then serves calls.

use std::collections::BTreeSet;
use std::time::Duration;

use swimring::proto::hello::Class;
use swimring_membership::{Instance, Member, NodeId, Settings};

use crate::checks::Property;
use crate::network::Layer;
use crate::plan::{Core, Memory, Rest};
use crate::world::calls::CallEvent;
use crate::world::draws::For;
use crate::world::faults::DelayedPart;
use crate::world::host::Home;
use crate::world::recording::Event;
use crate::world::{World, WorldEvent};

/// How often the views of the core are compared in the quiet phase.
const COMPARE_EVERY: Duration = Duration::from_millis(100);
/// In how many comparisons in a row the core must agree before that counts.
const SETTLED: u32 = 5;
/// How long the core serves calls after it has agreed. A duplicate connection is closed before that time is over.
pub(crate) const SERVED: Duration = Duration::from_secs(35);
/// How long before the end of that time a member asks all others how they are.
const STATUS_BEFORE_END: Duration = Duration::from_secs(10);
/// How long after the agreement calls may still fail: rings follow their views a moment later, and calls that are in flight on
/// connections to dead nodes end with these connections.
const GRACE: Duration = Duration::from_secs(3);
/// How much later than `reap_after` the row of a member that is gone may disappear, because rows are only looked at now and then.
const REAPED: Duration = Duration::from_secs(15);
/// How long an update takes at most to reach every healthy node.
const SPREAD: Duration = Duration::from_secs(3);
/// The least number of probe rounds for the same: while there are no updates, differences are only found by probes.
const ROUNDS: u32 = 5;
/// How many gaps a node may remember in the sequence numbers of all its callers when nothing has failed for a while.
const GAPS: usize = 3;

impl World {
    /// Begins the quiet phase: heals and starts a random core, and leaves the other nodes in their final state.
    pub(crate) fn quiet(&mut self) {
        let hosts = (0..self.hosts.len()).filter(|host| self.hosts[*host].life > 0 && self.is_of_world(*host));
        let has_seed = hosts.clone().any(|host| host < self.plan.world.seeds);
        // A seed whose name was taken over by another machine is gone permanently. If no seed is left, a node that knows no other
        // address cannot join again.
        let (mut hosts, mut lost): (Vec<usize>, Vec<usize>) =
            hosts.partition(|host| has_seed || self.hosts[*host].can_rejoin());
        if hosts.is_empty() {
            std::mem::swap(&mut hosts, &mut lost);
        }
        let mut rng = self.draws(For::Core, 0);
        rng.shuffle(&mut hosts);
        let size = match self.plan.quiet.map_or(Core::ALL, |quiet| quiet.core) {
            Core::Exactly(nodes) => nodes.min(hosts.len()),
            Core::Share(percent) => {
                // A seed that starts alone waits for another node.
                let least = (hosts.len() * percent as usize).div_ceil(100).max(2).min(hosts.len());
                least + rng.index(hosts.len() - least + 1)
            }
        };
        // Nodes can only be expected to join if they reach a seed, so the core contains one.
        if let Some(seed) = hosts.iter().position(|host| *host < self.plan.world.seeds) {
            hosts.swap(0, seed);
        }
        let rest: Vec<usize> = hosts.split_off(size).into_iter().chain(lost).collect();
        hosts.sort_unstable();
        self.say(|| format!("quiet: the core is {:?}", hosts.iter().map(|host| host + 1).collect::<Vec<_>>()));
        self.note(|| Event::Quiet { core: hosts.clone() });
        self.network.lift_all(self.now);
        self.freeze(&rest, &hosts);
        self.limit_values(|host| hosts.contains(&host));
        self.core = Some(hosts.clone());
        self.quiet_at = self.now;
        for host in hosts {
            self.end_impairments(host);
            self.undrain(host);
            if !self.hosts[host].is_up() || self.has_left(host) {
                self.kill(host);
                self.start(host, Memory::Kept);
            }
        }
        self.agreed = 0;
        self.schedule(self.now + COMPARE_EVERY, WorldEvent::CompareViews);
    }

    /// Puts the nodes outside the core into the state that the plan names. A process that has the name of a core node always
    /// ends, because it would compete for that name.
    fn freeze(&mut self, rest: &[usize], core: &[usize]) {
        let how = self.plan.quiet.map_or(Rest::Gone, |quiet| quiet.rest);
        let is_rival = |host: usize| self.namesakes(host).any(|other| core.binary_search(&other).is_ok());
        let stays = |host: &usize| how != Rest::Gone && self.hosts[*host].is_up() && !is_rival(*host);
        let (stay, gone): (Vec<usize>, Vec<usize>) = rest.iter().partition(|host| stays(host));
        for host in gone {
            self.kill(host);
        }
        if stay.is_empty() {
            return;
        }
        let until = self.now + self.plan.expect.converged + SERVED;
        self.note(|| Event::Fault {
            kind: "rest".into(),
            text: format!("outside the core, permanently: {how}"),
            until_ms: until.as_millis(),
            nodes: stay.clone(),
        });
        let others = (0..self.hosts.len()).filter(|host| !stay.contains(host)).collect();
        let apart = stay.iter().copied().collect();
        match how {
            Rest::Gone => {}
            Rest::Paused => {
                for host in stay {
                    self.stall(host);
                }
            }
            Rest::Cut => {
                let groups = (0..self.hosts.len()).map(|host| u32::from(stay.contains(&host)));
                _ = self.network.lay(Layer::Groups(groups.collect()));
            }
            Rest::Deaf => _ = self.network.lay(Layer::Oneway(others, apart)),
            Rest::Mute => _ = self.network.lay(Layer::Oneway(apart, others)),
        }
    }

    /// Whether the machine belongs to the simulated cluster and has not lost its name or address to another one.
    fn is_of_world(&self, host: usize) -> bool {
        !self.hosts[host].retired && self.hosts[host].home == Home::Here
    }

    fn has_left(&self, host: usize) -> bool {
        let control = self.hosts[host].control.as_ref();
        self.hosts[host].leaving
            || control.is_some_and(|control| {
                let membership = control.membership();
                membership.roster().present(membership.id()).is_none()
            })
    }

    /// Compares the views of the core. It agrees when each of its nodes sees exactly the nodes of the core.
    pub(crate) fn compare_views(&mut self) {
        let Some(core) = &self.core else { return };
        let first = core.first().copied().unwrap_or(0);
        let agreed = self.disagreement(core).is_none();
        self.check_open_calls();
        self.agreed = if agreed { self.agreed + 1 } else { 0 };
        if self.agreed == SETTLED {
            let lasted = self.now.since(self.quiet_at) - COMPARE_EVERY * (SETTLED - 1);
            self.converged_after = Some(lasted);
            if lasted <= self.plan.expect.converged {
                self.check(first, Property::L4, true, String::new);
            }
            self.schedule(self.now + SERVED, WorldEvent::Over);
            let asks = WorldEvent::Delayed(DelayedPart::Status(first));
            self.schedule(self.now + SERVED - STATUS_BEFORE_END, asks);
            self.schedule(self.now + GRACE, WorldEvent::Call(CallEvent::Ask(0)));
        } else {
            self.schedule(self.now + COMPARE_EVERY, WorldEvent::CompareViews);
        }
    }

    /// Whether a call that a process begins now must be answered.
    pub(crate) fn must_be_answered(&self, host: usize) -> bool {
        let is_of_core = self.core.as_ref().is_some_and(|core| core.binary_search(&host).is_ok());
        self.plan.expect.served && is_of_core && self.is_settled()
    }

    /// Whether the core agreed at least [`GRACE`] ago.
    pub(crate) fn is_settled(&self) -> bool {
        let since = self.converged_after.map(|after| self.quiet_at + after + GRACE);
        since.is_some_and(|since| self.now > since)
    }

    /// Checks that once the core has agreed, none of its nodes declares another one down, not even for a moment.
    pub(crate) fn check_no_false_down(&mut self, by: usize, id: NodeId) {
        let Some(core) = self.core.as_ref().filter(|core| self.is_settled() && core.binary_search(&by).is_ok()) else {
            return;
        };
        let of = core.iter().copied().find(|host| self.hosts[*host].id == id);
        self.check(by, Property::L7, of.is_none(), || {
            format!("holds n{} down, long after chaos", of.unwrap_or_default() + 1)
        });
    }

    /// Ends the run, after the core has agreed and served for a while, and checks that the faults have left nothing behind.
    pub(crate) fn over(&mut self) {
        let core = self.core.clone().unwrap_or_default();
        let changed = self.disagreement(&core);
        let apart = if changed.is_none() { self.lower_fence(&core) } else { None };
        if (changed.is_some() || apart.is_some()) && !self.looked_twice {
            // A refutation or a new fence may still be spreading, so look again a little later.
            self.looked_twice = true;
            return self.schedule(self.now + self.second_look(), WorldEvent::Over);
        }
        self.over = true;
        self.check(core[0], Property::L7, changed.is_none(), || {
            format!("the core agreed, and then did not: {}", changed.unwrap_or_default())
        });
        let lower = apart.as_ref().map_or(core[0], |(host, _)| *host);
        self.check(lower, Property::R9, apart.is_none(), || apart.map(|(_, held)| held).unwrap_or_default());
        self.check_rings(&core);
        if self.has_whole_nodes() {
            // The other checks look into the control plane.
            return self.check_values();
        }
        self.check_remembered(&core);
        self.check_reaped(&core);
        self.check_probe_coverage(&core);
        for host in &core {
            self.check_shared_address(*host);
        }
        // One, and for a moment the one that it replaces; behind a shared address each end may be replacing one.
        // Connections for calls are not counted: duplicates of them may stay open for longer than the run lasts.
        let most = if self.plan.world.balanced { 3 } else { 2 };
        for ((one, other), count) in self.network.conns.between(Class::Gossip) {
            self.check(one.host, Property::P1, count <= most, || {
                format!("{count} connections to n{} are left", other.host + 1)
            });
        }
    }

    /// How long after the first comparison at the end there is a second one, if the core does not agree in the first.
    pub(crate) fn second_look(&self) -> Duration {
        SPREAD.max(Settings::preset(self.plan.world.preset).probe_period * ROUNDS)
    }

    /// Checks that nodes remember the sequence numbers of running callers with few gaps, so that numbers of abandoned calls are
    /// forgotten. Callers that are gone do not count: their numbers are kept as they were, because they may return.
    fn check_remembered(&mut self, core: &[usize]) {
        let running = core.iter().filter_map(|host| self.hosts[*host].control.as_ref());
        let callers: Vec<Instance> = running.map(|control| control.membership().record().instance()).collect();
        for host in core {
            let Some(app) = &self.hosts[*host].app else { continue };
            let gaps: usize = callers.iter().map(|caller| app.runs_of(*caller).saturating_sub(1)).sum();
            self.check(*host, Property::B4, gaps <= GAPS, || {
                format!("remembers the numbers of its callers with {gaps} gaps long after chaos")
            });
        }
    }

    /// Checks that members that are gone are reaped in time.
    fn check_reaped(&mut self, core: &[usize]) {
        let listed = Settings::preset(self.plan.world.preset).reap_after + REAPED;
        for index in core {
            let host = &self.hosts[*index];
            let Some(control) = &host.control else { continue };
            let now = host.local(self.now);
            let roster = control.membership().roster();
            let has_gone_rows = roster.present_count() < roster.len();
            let is_old = |row: &&Member| !row.state.is_present() && now.since(row.since) > listed;
            let old = if has_gone_rows { roster.iter().map(|(_, row)| row).find(is_old) } else { None };
            let old = old.map(|row| row.record.profile().name.to_string());
            self.check(*index, Property::B5, old.is_none(), || {
                format!("still lists {}, which is gone", old.unwrap_or_default())
            });
        }
    }

    /// Why the core does not agree, or `None` if it does.
    pub fn disagreement(&self, core: &[usize]) -> Option<String> {
        if self.has_whole_nodes() {
            return self.whole_disagreement(core);
        }
        let mut agreed = None;
        for host in core {
            let machine = &self.hosts[*host];
            let Some(control) = &machine.control else {
                return Some(format!("{} is not running", machine.name));
            };
            if self.namesakes(*host).any(|other| self.hosts[other].is_up()) {
                return Some(format!("{} runs twice", machine.name));
            }
            let membership = control.membership();
            if !membership.is_joined() || !membership.is_confirmed() {
                return Some(format!("{} is not joined or not confirmed", machine.name));
            }
            if agreed == Some(membership.roster().digest()) {
                // Its view equals one that was checked before.
                continue;
            }
            for other in core {
                if membership.roster().present(self.hosts[*other].id).is_none() {
                    return Some(format!("{} does not see {}", machine.name, self.hosts[*other].name));
                }
            }
            if membership.roster().present_count() != core.len() {
                let others = membership.roster().iter().filter(|(_, row)| row.state.is_present());
                let ids: BTreeSet<NodeId> = core.iter().map(|other| self.hosts[*other].id).collect();
                let gone = others.filter(|(id, _)| !ids.contains(id));
                let gone =
                    gone.map(|(_, row)| format!("{} ({:?})", row.record.profile().name, row.state)).collect::<Vec<_>>();
                return Some(format!("{} sees {}, who is gone", machine.name, gone.join(", ")));
            }
            if agreed.replace(membership.roster().digest()).is_some() {
                return Some(format!("{} has another digest", machine.name));
            }
        }
        None
    }

    /// Within which time after the faults end the core has to agree.
    pub fn agrees_within(&self) -> Duration {
        self.plan.expect.converged
    }

    /// The core of the quiet phase, once it has begun.
    pub fn core(&self) -> Option<&[usize]> {
        self.core.as_deref()
    }
}
