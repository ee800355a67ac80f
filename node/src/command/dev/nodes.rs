//! The processes of `swimring dev`, and what the user has done to each.

use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use rustix::process::Signal;
use swimring::server::overview::Status;
use swimring_runtime::development::{name_of, number_of};
use tokio::sync::watch;

use super::keys::Action;
use super::launcher::{Launch, Launcher};
use super::welcome;
use crate::command::child_node::{AdminClient, ChildNode, wait_for_agreement};
use crate::command::node::image::is_image;

pub(super) const NODES_MAX: usize = 32;
/// How long the addresses are held back while the cluster forms. After that, the user learns what it waits for.
const FORMING_MAX: Duration = Duration::from_secs(10);
/// Short, because keys wait meanwhile.
const AGREEMENT_CHECKED_FOR: Duration = Duration::from_millis(500);
const GAPS_CHECKED_EVERY: Duration = Duration::from_millis(200);
/// Slows down a node that crashes again and again.
const PAUSE_AFTER_CRASH: Duration = Duration::from_secs(1);

#[derive(Copy, Clone, PartialEq, Eq)]
enum Stage {
    Running,
    Paused,
    /// It runs until the restart of another node is over. If all left at once, no node would take the values.
    AwaitingRestart,
    /// It leaves gracefully, and then starts again.
    Restarting,
    Ended,
}

struct Node {
    process: ChildNode,
    stage: Stage,
}

pub(super) struct Nodes {
    launcher: Launcher,
    all: Vec<Node>,
    /// When the latest process has started.
    started_at: Instant,
    /// Those of the nodes that run.
    endpoints: watch::Sender<Vec<AdminClient>>,
}

impl Nodes {
    pub(super) fn new(launcher: Launcher) -> Self {
        Self { launcher, all: Vec::new(), started_at: Instant::now(), endpoints: watch::Sender::default() }
    }

    pub(super) fn launcher(&self) -> &Launcher {
        &self.launcher
    }

    pub(super) fn processes(&self) -> Vec<&ChildNode> {
        self.all.iter().map(|node| &node.process).collect()
    }

    pub(super) fn numbers(&self) -> Vec<usize> {
        self.all.iter().filter_map(|node| number_of(node.process.name())).collect()
    }

    pub(super) fn have_all_ended(&self) -> bool {
        self.all.iter().all(|node| node.stage == Stage::Ended)
    }

    pub(super) fn endpoints(&self) -> watch::Receiver<Vec<AdminClient>> {
        self.endpoints.subscribe()
    }

    pub(super) async fn start(&mut self) -> anyhow::Result<()> {
        let others = Vec::from_iter(self.launcher.registry.running().iter().map(|node| node.name.to_string()));
        if !others.is_empty() {
            self.say(&format!(
                "joining the nodes that run already ({}); --dev-cluster NAME starts another cluster",
                others.join(", ")
            ));
        }
        for _ in 0..self.launcher.nodes {
            self.launch_new(None).await?;
        }
        match tokio::time::timeout(FORMING_MAX, self.wait_until_formed()).await {
            Ok(agreed) => agreed.context("a node has failed while the cluster formed")?,
            Err(_) => self.say("the cluster is not ready yet"),
        }
        Ok(())
    }

    /// After a start from saved values, ready nodes may still lack some of them.
    async fn wait_until_formed(&self) -> anyhow::Result<()> {
        wait_for_agreement(&self.processes()).await?;
        let has_gaps = |status: Status| status.problems.iter().any(|problem| problem.kind == "gaps");
        while self.launcher.saves && has_gaps(self.all[0].process.admin.get("/cluster").await?) {
            tokio::time::sleep(GAPS_CHECKED_EVERY).await;
        }
        Ok(())
    }

    pub(super) async fn add(&mut self) -> anyhow::Result<()> {
        ensure!(self.all.len() < NODES_MAX, "this command runs at most {NODES_MAX} nodes");
        // By itself, the new node would take the name of one that the user has killed.
        let mut taken = self.numbers();
        taken.extend(self.launcher.registry.running().iter().filter_map(|node| number_of(node.name.as_str())));
        let number = (1..).find(|number| !taken.contains(number)).expect("there are more numbers than nodes");
        self.launch_new(Some(name_of(number).as_str())).await?;
        welcome::print_started(&self.launcher, &self.all[self.all.len() - 1].process);
        Ok(())
    }

    async fn launch_new(&mut self, name: Option<&str>) -> anyhow::Result<()> {
        let process = self.launcher.launch(&Launch { index: self.all.len(), name, before: None }).await?;
        self.all.push(Node { process, stage: Stage::Running });
        self.started_at = Instant::now();
        self.publish_endpoints();
        Ok(())
    }

    async fn launch_again(&mut self, index: usize) -> anyhow::Result<()> {
        let last = &self.all[index].process;
        let launch = Launch { index, name: Some(last.name()), before: Some(&last.listening) };
        let process = self.launcher.launch(&launch).await.with_context(|| format!("{} does not start", last.name()))?;
        welcome::print_started(&self.launcher, &process);
        self.all[index] = Node { process, stage: Stage::Running };
        self.started_at = Instant::now();
        self.publish_endpoints();
        Ok(())
    }

    pub(super) async fn disturb(&mut self, action: Action, number: usize) -> anyhow::Result<()> {
        let name = name_of(number);
        let index = self.all.iter().position(|node| node.process.name() == name.as_str());
        let index = index.with_context(|| format!("this command has no node {name}"))?;
        let Node { process, stage } = &mut self.all[index];
        let done = match (action, *stage) {
            (Action::Restart, Stage::Ended) => return self.launch_again(index).await,
            (_, Stage::Ended) => bail!("{name} has ended: type r{number} to start it again"),
            (Action::Kill, _) => {
                process.kill().await?;
                *stage = Stage::Ended;
                format!("killed {name} with SIGKILL; r{number} starts it again")
            }
            (_, Stage::AwaitingRestart | Stage::Restarting) => bail!("{name} is being restarted"),
            (Action::PauseOrResume, Stage::Running) => {
                process.signal(Signal::STOP)?;
                *stage = Stage::Paused;
                format!("paused {name} with SIGSTOP; p{number} resumes it")
            }
            (Action::PauseOrResume, Stage::Paused) => {
                process.signal(Signal::CONT)?;
                *stage = Stage::Running;
                format!("resumed {name}")
            }
            (Action::Restart, Stage::Running | Stage::Paused) => {
                process.signal(Signal::CONT)?;
                *stage = Stage::AwaitingRestart;
                format!("restarting {name} gracefully; as in a deploy, nodes restart one at a time")
            }
        };
        self.say(&done);
        self.publish_endpoints();
        Ok(())
    }

    /// Reports the processes that have ended, and advances restarts.
    pub(super) async fn follow_exits(&mut self) -> anyhow::Result<()> {
        for index in 0..self.all.len() {
            let node = &mut self.all[index];
            let Some(status) = node.process.exit_status()? else { continue };
            match std::mem::replace(&mut node.stage, Stage::Ended) {
                Stage::Ended => {}
                Stage::Restarting => self.launch_again_or_report(index).await,
                Stage::Running | Stage::Paused | Stage::AwaitingRestart => {
                    self.launcher.screen.say(&format!("{} has ended ({status})", node.process.name()));
                    self.publish_endpoints();
                    // The host of a container may reach no other node, and often has no terminal to restart this one.
                    if is_image() && !status.success() {
                        tokio::time::sleep(PAUSE_AFTER_CRASH).await;
                        self.launch_again_or_report(index).await;
                    }
                }
            }
        }
        self.begin_next_restart().await
    }

    async fn launch_again_or_report(&mut self, index: usize) {
        if let Err(problem) = self.launch_again(index).await {
            self.say(&format!("{problem:#}"));
        }
    }

    async fn begin_next_restart(&mut self) -> anyhow::Result<()> {
        let Some(index) = self.all.iter().position(|node| node.stage == Stage::AwaitingRestart) else { return Ok(()) };
        if self.all.iter().any(|node| node.stage == Stage::Restarting) {
            return Ok(());
        }
        // A node that has just started takes no values yet.
        if self.started_at.elapsed() < FORMING_MAX {
            let running = Vec::from_iter(self.running());
            let agreed = tokio::time::timeout(AGREEMENT_CHECKED_FOR, wait_for_agreement(&running)).await;
            if !matches!(agreed, Ok(Ok(()))) {
                return Ok(());
            }
        }
        ask_to_leave(&self.all[index].process)?;
        self.all[index].stage = Stage::Restarting;
        self.publish_endpoints();
        Ok(())
    }

    /// Ends all processes: gracefully if files or other nodes keep the values, and otherwise at once.
    pub(super) async fn stop(&mut self) -> anyhow::Result<()> {
        self.launcher.screen.clear();
        self.all.retain(|node| node.stage != Stage::Ended);
        let has_other_nodes = self.launcher.registry.running().len() > self.all.len();
        let is_graceful = (self.launcher.saves || has_other_nodes) && !self.all.is_empty();
        if is_graceful {
            self.say("stopping the nodes gracefully; a second Ctrl-C kills them");
        }
        for Node { process, stage } in &self.all {
            if !is_graceful {
                process.signal(Signal::KILL)?;
            } else if *stage != Stage::Restarting {
                ask_to_leave(process)?;
            }
        }
        let mut failed = Vec::new();
        for Node { process, .. } in &mut self.all {
            if !process.wait_for_exit().await?.success() && is_graceful {
                failed.push(process.name());
            }
        }
        ensure!(failed.is_empty(), "these nodes did not stop gracefully: {}", failed.join(", "));
        Ok(())
    }

    fn running(&self) -> impl Iterator<Item = &ChildNode> {
        let running = self.all.iter().filter(|node| matches!(node.stage, Stage::Running | Stage::AwaitingRestart));
        running.map(|node| &node.process)
    }

    fn publish_endpoints(&self) {
        self.endpoints.send_replace(self.running().map(|node| node.admin.clone()).collect());
    }

    fn say(&self, text: &str) {
        self.launcher.screen.say(text);
    }
}

/// A paused process handles the signal only once it continues.
fn ask_to_leave(process: &ChildNode) -> std::io::Result<()> {
    process.signal(Signal::TERM)?;
    process.signal(Signal::CONT)
}
