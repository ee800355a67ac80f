//! Finds the statements of a script that contradict others, or can have no effect.

use std::collections::BTreeSet;
use std::time::Duration;

use swimring_runtime::options::table::NodeOptions;

use super::words::Parsed;
use super::{Action, Cluster, Command, DiskAction, Link, ProcessAction, Release, Script, Start, Step, Who, Work};

const LENGTH_MAX: Duration = Duration::from_secs(12 * 3_600);
/// The history is in memory. A value lists its writes, so a key takes the square of its operations.
const OPERATIONS_MAX: u64 = 1_000_000;
const OPERATIONS_PER_KEY_MAX: u64 = 1_000;
/// About how long the load continues after the last step.
const TAIL: Duration = Duration::from_secs(10);
const WORK_MAX: usize = 32;

/// A statement, by its index among those of its kind.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub enum Statement {
    /// By the index of its last node.
    Nodes(usize),
    Options,
    Bandwidth,
    Data,
    Link(usize),
    Work(usize),
    Step(usize),
    Limit(usize),
    Other,
}

pub(super) fn require(holds: bool, problem: impl Into<String>) -> Parsed<()> {
    if holds { Ok(()) } else { Err(problem.into()) }
}

impl Script {
    pub fn validate(&self) -> Result<(), (Statement, String)> {
        let at = |statement| move |problem| (statement, problem);
        self.validate_options().map_err(at(Statement::Options))?;
        for (index, machine) in self.nodes.iter().enumerate().rev() {
            let (options, _) = self.options_of(machine).values();
            options.check().map_err(at(Statement::Nodes(index)))?;
        }
        self.validate_nodes().map_err(at(Statement::Nodes(self.nodes.len().saturating_sub(1))))?;
        self.validate_kinds().map_err(at(Statement::Data))?;
        for (index, link) in self.links.iter().enumerate() {
            self.validate_usual_link(link).map_err(at(Statement::Link(index)))?;
        }
        for index in 0..self.work.len() {
            self.validate_work(index).map_err(at(Statement::Work(index)))?;
        }
        for (index, end) in self.ends().enumerate() {
            require(end <= LENGTH_MAX, "a plan lasts at most 12 hours").map_err(at(Statement::Step(index)))?;
            self.validate_step(index).map_err(at(Statement::Step(index)))?;
        }
        for (index, limit) in self.limits.iter().enumerate() {
            self.validate_fixed(&limit.callers).map_err(at(Statement::Limit(index)))?;
        }
        self.validate_bandwidth().map_err(at(Statement::Bandwidth))?;
        self.validate_size().map_err(at(Statement::Data))
    }

    /// When each step ends, not counting the waits for the cluster.
    fn ends(&self) -> impl Iterator<Item = Duration> {
        self.steps.iter().scan(Duration::ZERO, |end, step| {
            let start = match step.start {
                Start::At(at) => at,
                Start::Then(after) => *end + after,
            };
            let repeats = step.repeat.map_or(Duration::ZERO, |repeat| repeat.every * (repeat.times - 1));
            *end = start + repeats + step.lasts.unwrap_or_default();
            Some(*end)
        })
    }

    fn validate_size(&self) -> Parsed<()> {
        let mut rate = self.data.rate;
        let mut since = Duration::ZERO;
        let mut operations = 0;
        for (step, end) in self.steps.iter().zip(self.ends()) {
            operations += (end.saturating_sub(since) * rate).as_secs();
            since = since.max(end);
            if let Action::Load(load) = &step.action {
                rate = load.rate;
            }
        }
        operations += (TAIL * rate).as_secs();
        require(
            operations <= OPERATIONS_MAX.min(OPERATIONS_PER_KEY_MAX * self.data.keys as u64),
            format!(
                "this plan has about {operations} operations, and the limit is {OPERATIONS_MAX}, or \
                 {OPERATIONS_PER_KEY_MAX} for each key: lower `data rate=`, or raise `data keys=`"
            ),
        )
    }

    fn validate_options(&self) -> Parsed<()> {
        let (options, _) = self.options.values();
        options.check()
    }

    fn validate_nodes(&self) -> Parsed<()> {
        let are_in_order = self.nodes.is_sorted_by_key(|machine| (machine.cluster, machine.is_spare));
        require(
            are_in_order && self.nodes.first().is_none_or(|first| first.is_founder()),
            "spare nodes come after the others of their cluster, and the second cluster after the first",
        )?;
        let first_size = self.nodes_of(Cluster::First).count();
        for (index, machine) in self.nodes.iter().enumerate().filter(|(_, machine)| machine.is_namesake) {
            require(machine.cluster == Cluster::Second, "`namesakes` needs `cluster=second`")?;
            require(self.named_after(index) < first_size, "the first cluster has too few names for these namesakes")?;
        }
        Cluster::ALL.iter().try_for_each(|cluster| self.validate_founders(*cluster))
    }

    fn validate_founders(&self, cluster: Cluster) -> Parsed<()> {
        let founders = self.nodes.iter().filter(|machine| machine.cluster == cluster && !machine.is_spare);
        let running = founders.clone().count();
        for (options, _) in founders.map(|machine| self.options_of(machine).values()) {
            let lacks_majority = options.majority && 2 * running <= options.expect;
            let lacks_files = options.save.is_some() && running < options.expect;
            let can_form = !lacks_majority && !lacks_files;
            require(
                can_form,
                format!("{running} nodes would wait for more with --expect {}: add nodes, or lower it", options.expect),
            )?;
        }
        Ok(())
    }

    fn validate_kinds(&self) -> Parsed<()> {
        let has_queues = self.data.kinds.contains(&super::Kind::Queue);
        let obey_majority = self.options_of_nodes().all(|options| options.majority);
        require(obey_majority || !has_queues, "`kinds=queues` needs `options --majority`")?;
        let are_durable = obey_majority && self.options_of_nodes().all(|options| options.save_sync);
        let has_jobs = self.data.kinds.contains(&super::Kind::Job);
        require(are_durable || !has_jobs, "`kinds=jobs` needs `options --majority --save /values --save-sync`")?;
        require(
            !has_queues || self.oldest_release() > Release::Of014,
            "nodes of 0.1.4 have no queues: choose other `kinds`",
        )
    }

    fn options_of_nodes(&self) -> impl Iterator<Item = NodeOptions> {
        self.nodes.iter().map(|machine| self.options_of(machine).values().0)
    }

    fn validate_usual_link(&self, link: &Link) -> Parsed<()> {
        require(!link.quality.is_poor(), "such a poor link is a fault, and needs a time: `at 30s link … for 2m`")?;
        self.validate_selections(Action::Link(link.clone()))
    }

    fn validate_work(&self, index: usize) -> Parsed<()> {
        let name_of = |work: &Work| match work {
            Work::Shards { name, .. } | Work::Job { name, .. } => format!("work {name}"),
            Work::Timers(_) => "timers".into(),
            Work::Tasks { .. } => "tasks".into(),
            Work::Routed { via, .. } => format!("routed via {}", via.word()),
        };
        if let Work::Routed { keys, .. } = self.work[index] {
            require(keys <= self.data.keys, format!("the plan has only {} keys: raise `data keys=`", self.data.keys))?;
        }
        let is_new = self.work[..index].iter().all(|earlier| name_of(earlier) != name_of(&self.work[index]));
        require(is_new, "an earlier statement has this work already: remove one, or rename it if it has a name")?;
        require(index < WORK_MAX, format!("a plan has at most {WORK_MAX} kinds of work"))
    }

    fn validate_step(&self, index: usize) -> Parsed<()> {
        let Step { action, lasts, repeat, .. } = &self.steps[index];
        self.validate_selections(action.clone())?;
        require(
            lasts.is_none() || action.may_last(),
            "this action cannot be undone: remove `for`, and add a later step",
        )?;
        let is_healed = self.steps[index..].iter().any(|later| later.action == Action::Heal);
        require(
            lasts.is_some() || !action.is_healed() || is_healed,
            "this fault never ends: add `for 30s`, or a later `heal`",
        )?;
        let has_breaks = repeat.is_none_or(|repeat| repeat.every > lasts.unwrap_or_default());
        require(has_breaks, "`every` counts from one beginning to the next, so make it longer than `for`")?;
        let needs_vpn = matches!(action, Action::VpnDown(_));
        require(self.vpn.is_some() || !needs_vpn, "the machines have no VPN: add `vpn advertise=address`")?;
        // The application of a test may set these itself.
        if self.nodes.is_empty() {
            return Ok(());
        }
        let mut nodes = self.options_of_nodes();
        match action {
            Action::Disk(DiskAction::Wiped, _) => Ok(()),
            Action::Disk(..) | Action::Run(Command::Resume, _) => require(
                nodes.any(|options| options.save.is_some()),
                "the nodes save nothing: add `options --save /values`",
            ),
            Action::Run(Command::ResetMajority, _) => {
                require(nodes.any(|options| options.majority), "add `options --majority`")
            }
            Action::Process(ProcessAction::Start, who) => self.validate_fixed(who),
            Action::Process(ProcessAction::Move, who) => self.validate_move(who),
            Action::Process(ProcessAction::SwapAddresses, who) => require(
                matches!(who, Who::Nodes(numbers) if numbers.len() == 2 && numbers[0] != numbers[1]),
                "name two nodes, as in `swap-addresses nodes(n1 n2)`",
            ),
            _ => Ok(()),
        }
    }

    fn validate_move(&self, who: &Who) -> Parsed<()> {
        require(self.has_second_cluster(), "there is no other cluster: add `nodes 3 cluster=second`")?;
        let Who::Nodes(numbers) = who else { return Err("name the nodes, as in `move n4`".into()) };
        let is_namesake = |number: &usize| self.nodes[number - self.first()].is_namesake;
        require(!numbers.iter().any(is_namesake), "a namesake cannot move, because its name is taken")
    }

    pub(in crate::test_kit) fn validate_selections(&self, mut action: Action) -> Parsed<()> {
        let selections = action.selections();
        require(
            selections.is_empty() || selections.iter().any(|who| **who != Who::Others),
            "`others` needs another side, as in `cut n1 from others`",
        )?;
        selections.into_iter().try_for_each(|who| self.validate_who(who))
    }

    fn validate_fixed(&self, who: &Who) -> Parsed<()> {
        require(matches!(who, Who::All | Who::Zone(_) | Who::Nodes(_)), "name nodes, a zone or `all` here")?;
        self.validate_who(who)
    }

    fn validate_who(&self, who: &Who) -> Parsed<()> {
        let numbers = self.first()..self.first() + self.nodes.len();
        match who {
            _ if self.nodes.is_empty() => Ok(()),
            Who::Nodes(named) => named.iter().try_for_each(|number| {
                let problem =
                    format!("there is no n{number}: the nodes are n{} to n{}", numbers.start, numbers.end - 1);
                require(numbers.contains(number), problem)
            }),
            Who::Zone(zone) => {
                let mut zones: BTreeSet<&str> =
                    self.nodes.iter().filter_map(|machine| machine.zone.as_deref()).collect();
                let is_known = zones.remove(&**zone);
                let others = Vec::from_iter(zones.iter().map(|other| format!(", or write zone:{other}"))).concat();
                require(is_known, format!("no node is in the zone {zone}: add `nodes 2 zone={zone}`{others}"))
            }
            Who::Random(count) => require(*count <= numbers.len(), format!("there are only {} nodes", numbers.len())),
            Who::All | Who::Others | Who::Owner(_) => Ok(()),
        }
    }
}
