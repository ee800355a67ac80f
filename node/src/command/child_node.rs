//! A node that runs as a child of this process, for `swimring dev` and `swimring demo`.
//!
//! The child ends when its standard input closes, so it does not outlive this process, however that ends.

use std::ffi::OsString;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail};
use hyper::Method;
use hyper::body::Bytes;
use rustix::process::{Pid, Signal, kill_process};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use swimring::server::admin::{AdminAddress, Members};
use swimring::server::readiness::Health;
use swimring_runtime::options::variables::PREFIX;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, ChildStdin, Command};

use super::client;

/// How long a process may take to print its addresses. It reads its saved values first.
const START_MAX: Duration = Duration::from_secs(120);
/// How long a process may take to finish its calls and hand over its values, on a machine that is busy with a load.
const LEAVE_MAX: Duration = Duration::from_secs(60);
/// How long a process may take to be ready.
const READY_MAX: Duration = Duration::from_secs(20);

pub(super) struct ChildNode {
    pub(super) listening: Listening,
    pub(super) admin: AdminClient,
    process: Child,
    /// Kept apart, because `Child::wait` would close it.
    _stdin: Option<ChildStdin>,
}

/// The first line that a node prints.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Listening {
    pub(super) name: String,
    pub(super) gossip: SocketAddr,
    pub(super) http: SocketAddr,
    pub(super) redis: Option<SocketAddr>,
    pub(super) redis_tls: Option<SocketAddr>,
    pub(super) metrics: Option<SocketAddr>,
    pub(super) front: Option<SocketAddr>,
    pub(super) front_tls: Option<SocketAddr>,
    admin: String,
}

/// The admin endpoint of a node.
#[derive(Clone, PartialEq)]
pub(super) struct AdminClient(AdminAddress);

/// `swimring node` without the variables of this process. The caller adds its options, which include `--http`.
pub(super) fn node_command(program: &Path) -> Command {
    let mut command = Command::new(program);
    command.args(["node", "--log-format", "json", "--until-stdin-closes"]);
    let is_ours = |variable: &OsString| variable.as_encoded_bytes().starts_with(PREFIX.as_bytes());
    for variable in std::env::vars_os().map(|(variable, _)| variable).filter(is_ours) {
        command.env_remove(variable);
    }
    // In a process group of its own: Ctrl-C must reach only the parent, which then ends its children.
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0).kill_on_drop(true);
    command
}

impl ChildNode {
    /// Waits until the process of a [`node_command`] listens.
    pub(super) async fn of(mut process: Child) -> anyhow::Result<Self> {
        let stdout = process.stdout.take().context("the output of a node is piped")?;
        let mut lines = BufReader::new(stdout).lines();
        let line = tokio::time::timeout(START_MAX, lines.next_line()).await;
        let line = line.map_err(|_| anyhow!("a node did not print its addresses in time"))??;
        let line = line.context("a node ended before it listened")?;
        let listening: Listening =
            serde_json::from_str(&line).with_context(|| format!("a node printed {line:?} instead of its addresses"))?;
        let admin = AdminClient(listening.admin.parse().map_err(anyhow::Error::msg)?);
        Ok(Self { listening, admin, _stdin: process.stdin.take(), process })
    }

    pub(super) fn name(&self) -> &str {
        &self.listening.name
    }

    /// `None` once the process is known to have ended.
    pub(super) fn pid(&self) -> Option<u32> {
        self.process.id()
    }

    /// Does nothing if the process has ended.
    pub(super) fn signal(&self, signal: Signal) -> io::Result<()> {
        match self.pid().and_then(|pid| Pid::from_raw(pid.try_into().ok()?)) {
            Some(pid) => Ok(kill_process(pid, signal)?),
            None => Ok(()),
        }
    }

    /// `None` while the process runs.
    pub(super) fn exit_status(&mut self) -> io::Result<Option<ExitStatus>> {
        self.process.try_wait()
    }

    pub(super) async fn wait_for_exit(&mut self) -> io::Result<ExitStatus> {
        self.process.wait().await
    }

    /// Sends SIGKILL, and waits until the process has ended.
    pub(super) async fn kill(&mut self) -> io::Result<()> {
        self.process.kill().await
    }

    /// Lets the node leave gracefully, and waits until its process has ended.
    pub(super) async fn leave(&mut self) -> anyhow::Result<()> {
        self.signal(Signal::TERM)?;
        let ended = tokio::time::timeout(LEAVE_MAX, self.wait_for_exit()).await;
        ended.map_err(|_| anyhow!("{} did not end in time", self.name()))??;
        Ok(())
    }

    pub(super) async fn wait_ready(&self) -> anyhow::Result<()> {
        let begun = Instant::now();
        while begun.elapsed() < READY_MAX {
            let health: Health = self.admin.get("/health").await?;
            if health.ready {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        bail!("{} was not ready in time", self.name())
    }
}

/// Waits until these nodes have the same view, in which all of them are ready.
pub(super) async fn wait_for_agreement(nodes: &[&ChildNode]) -> anyhow::Result<()> {
    let begun = Instant::now();
    loop {
        let mut views = Vec::new();
        for node in nodes {
            views.push(node.admin.members().await?);
        }
        let is_settled =
            |view: &Members| view.view == views[0].view && nodes.iter().all(|node| is_ready_in(view, node));
        let Some(unsettled) = views.iter().find(|view| !is_settled(view)) else { return Ok(()) };
        if begun.elapsed() > READY_MAX {
            bail!("{} does not see all nodes as ready, or its view differs", unsettled.own);
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

fn is_ready_in(view: &Members, node: &ChildNode) -> bool {
    view.members.iter().any(|member| member.name == node.name() && member.state == "alive" && member.phase == "ready")
}

impl AdminClient {
    pub(super) async fn get<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<T> {
        let response = client::ask(&self.0, None, Method::GET, path, Bytes::new(), client::TIMEOUT).await?;
        Ok(serde_json::from_slice(&response.body)?)
    }

    pub(super) async fn members(&self) -> anyhow::Result<Members> {
        self.get("/members").await
    }
}
