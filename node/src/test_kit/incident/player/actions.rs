//! What each action does to the network, the disks and the clocks, and how it is undone.

use std::time::Duration;

use swimring_membership::Rng;
use tokio::time::timeout;

use super::{Player, files};
use crate::test_kit::incident::history::{DiskLoss, Nodes, Process, Volume};
use crate::test_kit::incident::script::{Action, Command, DiskAction, Link, Quality, Who};
use crate::test_kit::links::{Rule, RuleId};

/// How long `settle` waits for a cluster that cannot settle.
const SETTLES_WITHIN: Duration = Duration::from_secs(120);
/// How long an operator waits for a command.
pub(super) const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);

/// An action that has begun.
pub(super) struct Lasting {
    action: Action,
    /// The nodes that it has hit.
    pub(super) nodes: Nodes,
    rule: Option<RuleId>,
}

impl Player<'_> {
    pub(super) async fn begin(&self, action: &Action, random: &mut Rng) -> Lasting {
        let nodes = match action {
            Action::Link(link) => return self.add_link(link, random),
            Action::VpnDown(who) => return self.stop_vpn(who, random),
            Action::Process(action, who) => self.change_processes(*action, &self.select(who, random)).await,
            Action::Disk(action, who) => {
                self.select(who, random).into_iter().filter(|node| self.change_disk(*action, *node, random)).collect()
            }
            Action::SlowDisk { who, sync_time } => self.slow_disks(self.select(who, random), *sync_time),
            Action::Clock { who, ahead_ms } => self.set_clocks(self.select(who, random), *ahead_ms),
            Action::Drift { who, ppm } => self.set_drift(self.select(who, random), *ppm),
            Action::Run(command, who) => self.run(*command, self.select(who, random)).await,
            Action::Load(load) => {
                let writers = self.select(&load.writers, random);
                self.sim.shared().lock().stage.load = Some((load.clone(), writers.clone()));
                writers
            }
            Action::Heal => self.heal().await,
            Action::Settle => {
                self.settle().await;
                Nodes::new()
            }
        };
        Lasting { action: action.clone(), nodes, rule: None }
    }

    /// Returns whether the action has hit anything.
    pub(super) async fn undo(&self, Lasting { action, nodes, rule }: Lasting) -> bool {
        if matches!(action, Action::VpnDown(_)) {
            for node in &nodes {
                self.sim.shared().network.addresses(|addresses| addresses.end_vpn_fault(*node));
            }
        }
        if let Some(rule) = rule {
            self.sim.note(format!("the end of `{action}`"));
            return self.sim.shared().network.links(|links| links.remove(rule));
        }
        let has_hit = !nodes.is_empty();
        match action {
            Action::Process(action, _) => self.restore_processes(action, &nodes).await,
            Action::Disk(..) => {
                for node in nodes {
                    self.sim.fail_disk(node, None);
                }
            }
            Action::SlowDisk { .. } => _ = self.slow_disks(nodes, Duration::ZERO),
            Action::Clock { .. } => _ = self.set_clocks(nodes, 0),
            Action::Drift { .. } => _ = self.set_drift(nodes, 0),
            other => unreachable!("`{other}` takes no time"),
        }
        has_hit
    }

    pub(super) async fn settle(&self) {
        self.stage.wait_until(SETTLES_WITHIN, || self.sim.unsettled().is_none()).await;
    }

    pub(super) fn add_link(&self, link: &Link, random: &mut Rng) -> Lasting {
        let mut from = self.select(&link.from, random);
        let mut to = self.select(&link.to, random);
        if link.from == Who::Others {
            from = &from - &to;
        } else if link.to == Who::Others {
            to = &to - &from;
        }
        let nodes = if matches!(link.from, Who::All | Who::Others) { to.clone() } else { from.clone() };
        self.sim.note(format!("`{link}`"));
        let rule = Rule { from, to, is_one_way: link.is_one_way, quality: link.quality.clone() };
        let rule = self.sim.shared().network.links(|links| links.add(rule));
        Lasting { action: Action::Link(link.clone()), nodes, rule: Some(rule) }
    }

    fn stop_vpn(&self, who: &Who, random: &mut Rng) -> Lasting {
        let nodes = self.select(who, random);
        let action = Action::VpnDown(who.clone());
        self.sim.note(format!("`{action}`"));
        let network = &self.sim.shared().network;
        for node in &nodes {
            network.addresses(|addresses| addresses.begin_vpn_fault(*node));
        }
        let to = self.select(&Who::All, random);
        let rule = Rule { from: nodes.clone(), to, is_one_way: false, quality: Quality::cut() };
        Lasting { action, nodes, rule: Some(network.links(|links| links.add(rule))) }
    }

    fn set_clocks(&self, nodes: Nodes, ahead_ms: i64) -> Nodes {
        for node in &nodes {
            self.sim.set_clock_ahead(*node, ahead_ms);
        }
        nodes
    }

    fn set_drift(&self, nodes: Nodes, ppm: i32) -> Nodes {
        for node in &nodes {
            self.sim.note(format!("the clocks of n{node} drift by {ppm} ppm"));
            self.sim.shared().lock().slots[*node].drift_ppm = ppm;
        }
        nodes
    }

    fn slow_disks(&self, nodes: Nodes, sync_time: Duration) -> Nodes {
        for node in &nodes {
            self.sim.slow_disk(*node, sync_time);
        }
        nodes
    }

    /// Returns whether it could. Only the files of a node that does not run can be changed.
    fn change_disk(&self, action: DiskAction, node: usize, random: &mut Rng) -> bool {
        let disk = self.sim.disk(node);
        let saved = disk.saved_files();
        match action {
            DiskAction::Full | DiskAction::ReadOnly => self.sim.fail_disk(node, action.fault()),
            DiskAction::Backup => _ = self.backups.lock().insert(node, saved),
            DiskAction::Snapshot => disk.take_snapshot(),
            _ if self.is_in_use(node) => return false,
            DiskAction::Unmounted => return disk.unmount(Volume::Absent),
            DiskAction::ValuesUnmounted => return disk.unmount(Volume::ValuesAbsent),
            DiskAction::Mounted => return disk.mount(),
            DiskAction::Restored => {
                if !disk.restore_snapshot() {
                    return false;
                }
                self.record_disk_loss(node);
            }
            DiskAction::Wiped => {
                self.sim.replace_disk(node);
                self.record_disk_loss(node);
            }
            _ => {
                let Some(spoilt) = files::spoil(saved, action, self.backups.lock().get(&node), random) else {
                    return false;
                };
                self.sim.replace_saved_files(node, spoilt);
                if action != DiskAction::CopiedTwice {
                    self.record_disk_loss(node);
                }
            }
        }
        true
    }

    fn is_in_use(&self, node: usize) -> bool {
        let runs = self.sim.shared().lock().slots[node].running.is_some();
        runs || self.starting.lock().contains(&node)
    }

    pub(super) fn record_disk_loss(&self, node: usize) {
        let loss = DiskLoss { node, at: self.stage.now(), kept: files::writes_in(&self.sim.saved_files(node)) };
        self.stage.history().disk_losses.push(loss);
    }

    /// Returns the nodes at which the command has done something.
    async fn run(&self, command: Command, nodes: Nodes) -> Nodes {
        let mut hit = Nodes::new();
        for node in nodes {
            let answers = self.stage.nodes_with(|process| process == Process::Running).contains(&node);
            if answers && self.run_at(command, node).await {
                hit.insert(node);
            }
        }
        hit
    }

    async fn run_at(&self, command: Command, number: usize) -> bool {
        self.sim.note(format!("swimring {} at n{number}", command.word()));
        let node = self.sim.node(number);
        let task = match command {
            Command::Status => return self.stage.ask_status(number, false).await,
            Command::Resume => {
                let Some(store) = node.values.store() else { return false };
                let awaits_holders = node.host.calls().majority.is_some() && !store.gap_members().is_empty();
                return (store.is_awaiting_nodes() || awaits_holders) && store.resume();
            }
            Command::ResetMajority => self.sim.spawn_on(number, async move { node.reset_majority().await }),
            Command::GiveUp => self.sim.spawn_on(number, async move {
                let has_gap = node.values.store().is_some_and(|store| !store.gap_members().is_empty());
                node.values.give_up_gaps().await.is_ok() && has_gap
            }),
        };
        matches!(timeout(COMMAND_TIMEOUT, task).await, Ok(Ok(true)))
    }
}
