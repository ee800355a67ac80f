//! What actions do to processes. Steps overlap, so each action takes only the processes whose state allows it.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::Player;
use crate::test_kit::disk::Disk;
use crate::test_kit::host::STEP;
use crate::test_kit::incident::history::{Nodes, Process, Status};
use crate::test_kit::incident::script::{ProcessAction, Release};

/// How long a power cut waits for a write to tear. A store with changes writes more often.
const WRITE_AWAITED: Duration = Duration::from_millis(300);

fn applies(action: ProcessAction, process: Process) -> bool {
    match action {
        ProcessAction::Crash | ProcessAction::Kill | ProcessAction::PowerCut => process.exists(),
        ProcessAction::Start | ProcessAction::Move | ProcessAction::SwapAddresses => !process.exists(),
        _ => process == Process::Running,
    }
}

impl Player<'_> {
    fn those_for(&self, action: ProcessAction, nodes: &Nodes) -> Nodes {
        let state = self.sim.shared().lock();
        nodes.iter().copied().filter(|node| applies(action, state.slots[*node].process_in_any_cluster())).collect()
    }

    /// Returns the nodes that it has hit.
    pub(super) async fn change_processes(&self, action: ProcessAction, nodes: &Nodes) -> Nodes {
        self.install(action, nodes);
        let nodes = self.those_for(action, nodes);
        match action {
            ProcessAction::Crash => self.crash(&nodes).await,
            ProcessAction::Kill => self.kill(&nodes).await,
            ProcessAction::PowerCut => self.cut_power(&nodes).await,
            ProcessAction::Leave => self.leave(&nodes).await,
            ProcessAction::Start => return self.start(&nodes).await,
            ProcessAction::Deploy | ProcessAction::Upgrade | ProcessAction::Rollback => self.deploy(&nodes).await,
            ProcessAction::Pause | ProcessAction::Stuck | ProcessAction::Cordon => self.switch(action, &nodes, true),
            ProcessAction::Move => return self.move_to_other_cluster(&nodes),
            ProcessAction::SwapAddresses => return self.swap_addresses(&nodes),
        }
        nodes
    }

    pub(super) async fn restore_processes(&self, action: ProcessAction, nodes: &Nodes) {
        match action {
            ProcessAction::Pause | ProcessAction::Stuck | ProcessAction::Cordon => self.switch(action, nodes, false),
            _ => _ = self.start(nodes).await,
        }
    }

    /// A node that is down, or crashes before its turn, starts as the new release too.
    fn install(&self, action: ProcessAction, nodes: &Nodes) {
        let mut state = self.sim.shared().lock();
        for node in nodes {
            let machine = state.started_for.as_ref().and_then(|script| script.nodes.get(*node));
            let first = machine.map_or(Release::Current, |machine| machine.release);
            state.slots[*node].installed = match action {
                ProcessAction::Upgrade => Some(Release::Current),
                ProcessAction::Rollback => Some(first.after_rollback()),
                _ => return,
            };
        }
    }

    fn switch(&self, action: ProcessAction, nodes: &Nodes, is_on: bool) {
        // Any process that exists can crash.
        for number in self.those_for(ProcessAction::Crash, nodes) {
            let node = self.sim.node(number);
            match action {
                ProcessAction::Pause if is_on => self.sim.pause(number),
                ProcessAction::Pause => self.sim.resume(number),
                ProcessAction::Stuck => self.sim.shared().lock().slots[number].is_stuck = is_on,
                _ => drop(self.sim.spawn_on(number, async move { node.cordon(is_on).await })),
            }
        }
    }

    /// Returns the nodes that have moved.
    fn move_to_other_cluster(&self, stopped: &Nodes) -> Nodes {
        let nodes = stopped - &self.starting.lock();
        for node in &nodes {
            self.sim.note(format!("n{node} gets the seeds of the other cluster"));
            self.sim.shared().lock().slots[*node].move_to_other_cluster();
        }
        nodes
    }

    /// Returns both nodes, or none if one of them runs.
    fn swap_addresses(&self, stopped: &Nodes) -> Nodes {
        let [one, other] = Vec::from_iter(stopped - &self.starting.lock())[..] else { return Nodes::new() };
        self.sim.note(format!("n{one} and n{other} swap their addresses"));
        self.sim.shared().network.addresses(|addresses| addresses.swap(one, other));
        stopped.clone()
    }

    async fn crash(&self, nodes: &Nodes) {
        join_all(self.those_for(ProcessAction::Crash, nodes).into_iter().map(|node| self.sim.kill(node))).await;
        self.record_unsaved(nodes);
    }

    async fn kill(&self, nodes: &Nodes) {
        for node in nodes {
            self.sim.shared().network.keep_host(*node);
        }
        self.crash(nodes).await;
    }

    async fn leave(&self, nodes: &Nodes) {
        join_all(nodes.iter().map(|node| self.sim.leave(*node))).await;
        self.record_unsaved(nodes);
    }

    fn record_unsaved(&self, ended: &Nodes) {
        for node in ended.iter().filter(|node| self.sim.disk(**node).has_failed_last_write()) {
            self.record_disk_loss(*node);
        }
    }

    async fn cut_power(&self, nodes: &Nodes) {
        let disks: Vec<Disk> = nodes.iter().map(|node| self.sim.disk(*node)).collect();
        for disk in &disks {
            disk.fail_power_in_next_write(self.sim.random());
        }
        let latest = Instant::now() + WRITE_AWAITED + disks.iter().map(Disk::sync_time).max().unwrap_or_default();
        while disks.iter().all(Disk::has_power) && Instant::now() < latest {
            sleep(STEP).await;
        }
        self.crash(nodes).await;
        for disk in &disks {
            disk.restore_power();
        }
    }

    /// Returns the nodes that have started.
    async fn start(&self, nodes: &Nodes) -> Nodes {
        let nodes = &self.those_for(ProcessAction::Start, nodes) - &self.starting.lock();
        self.starting.lock().extend(&nodes);
        let started = join_all(nodes.iter().map(async |node| self.start_one(*node).await.then_some(*node))).await;
        self.starting.lock().retain(|node| !nodes.contains(node));
        started.into_iter().flatten().collect()
    }

    async fn start_one(&self, node: usize) -> bool {
        self.sim.note(format!("start n{node}"));
        let Err(problem) = self.sim.begin(node).result().await else { return true };
        let now = self.stage.now();
        let summary = format!("it does not start: {problem}");
        let status = Status { node, time: now..now, summary, problems: vec!["start".into()], is_probe: false };
        self.stage.history().statuses.push(status);
        false
    }

    async fn deploy(&self, nodes: &Nodes) {
        for (place, node) in nodes.iter().enumerate() {
            if place > 0 {
                self.settle().await;
            }
            let node = self.those_for(ProcessAction::Leave, &[*node].into());
            self.leave(&node).await;
            self.start(&node).await;
        }
    }
}
