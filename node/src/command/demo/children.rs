//! The child processes of a demo: their certificates, sockets, start and end.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail};
use hyper::Method;
use hyper::body::Bytes;
use serde::Deserialize;
use swimring::server::admin::{AdminAddress, Members, RingLines};
use swimring::server::readiness::Health;
use swimring::system::{OperatingSystem, System};
use swimring::{Name, certs};
use swimring_runtime::transport::socket_directory::{self, SocketDirectory};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child as Process, Command};

use super::load::Entry;
use super::report::Screen;
use crate::command::{client, own_program};

/// How long a process may take to print its addresses.
const START_MAX: Duration = Duration::from_secs(10);
/// How long a process may take to finish its calls and hand over its values, on a machine that is busy with the load.
const LEAVE_MAX: Duration = Duration::from_secs(60);
/// How long a process may take to be ready.
const READY_MAX: Duration = Duration::from_secs(20);
/// The name of the socket in the directory of each process.
const ADMIN_SOCKET: &str = "admin.sock";

/// All processes of a demo, and the directory with their identities. Removes the directory when dropped.
pub(super) struct Cluster {
    directory: PathBuf,
    children: Vec<Child>,
    started: usize,
}

/// One node process.
pub(super) struct Child {
    pub(super) name: String,
    admin: AdminClient,
    gossip: String,
    http: String,
    process: Process,
}

/// The admin endpoint of a process.
#[derive(Clone)]
pub(super) struct AdminClient(AdminAddress);

/// The first line that a process prints.
#[derive(Deserialize)]
struct Listening {
    gossip: String,
    http: String,
    admin: String,
}

impl Cluster {
    /// Starts `nodes` processes, and waits until they have found each other.
    pub(super) async fn start(nodes: usize, screen: &Screen) -> anyhow::Result<Self> {
        let directory = choose_directory()?;
        certs::make_authority(&Name::new("demo")?, &directory.join("ca"))?;
        let mut cluster = Self { directory, children: Vec::new(), started: 0 };
        screen.say(&format!("starting {nodes} processes with new certificates"));
        for _ in 0..nodes {
            cluster.add().await?;
        }
        cluster.wait_for_members(nodes).await.context("the processes did not find each other")?;
        Ok(cluster)
    }

    /// Starts one more process, with the oldest one that runs as its seed.
    pub(super) async fn add(&mut self) -> anyhow::Result<&Child> {
        self.started += 1;
        let name = format!("n{}", self.started);
        let identity = self.directory.join(&name);
        certs::issue(&self.directory.join("ca"), &Name::new(&name)?, &[], 2, &identity)?;
        let seed = self.children.first().map(|child| child.gossip.clone());
        let child = Child::start(name, &identity, seed).await?;
        self.children.push(child);
        Ok(self.last())
    }

    /// Restarts a process that has left, with the same name and identity, at `index`.
    pub(super) async fn restart(&mut self, index: usize, name: String) -> anyhow::Result<()> {
        let seed = self.children.first().map(|child| child.gossip.clone());
        let child = Child::start(name.clone(), &self.directory.join(&name), seed).await?;
        self.children.insert(index, child);
        self.children[index].wait_ready().await
    }

    pub(super) fn last(&self) -> &Child {
        self.children.last().expect("a process was just started")
    }

    pub(super) fn len(&self) -> usize {
        self.children.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Child> {
        self.children.iter()
    }

    pub(super) fn remove(&mut self, index: usize) -> Child {
        self.children.remove(index)
    }

    /// The processes that the load may use.
    pub(super) fn live(&self) -> Vec<Entry> {
        self.children.iter().map(Child::entry).collect()
    }

    /// Waits until every process sees `count` ready members and all views are equal.
    pub(super) async fn wait_for_members(&self, count: usize) -> anyhow::Result<()> {
        let begun = Instant::now();
        loop {
            let mut views = Vec::new();
            for child in &self.children {
                let members: Members = child.admin.get("/members").await?;
                let ready =
                    members.members.iter().filter(|member| member.phase == "ready" && member.state == "alive").count();
                views.push((ready, members.view));
            }
            let (_, first_view) = &views[0];
            if views.iter().all(|(ready, view)| *ready == count && view == first_view) {
                return Ok(());
            }
            if begun.elapsed() > READY_MAX {
                bail!("{views:?}");
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// How many arcs each process owns, in the view of the first one.
    pub(super) async fn shares(&self) -> anyhow::Result<BTreeMap<String, u32>> {
        let first = self.children.first().context("no process is left")?;
        let ring: RingLines = first.admin.get("/ring").await?;
        Ok(ring.owners)
    }

    /// Kills every process, and removes the directory.
    pub(super) async fn end(mut self) {
        for child in &mut self.children {
            let _ = child.kill().await;
        }
        let _ = std::fs::remove_dir_all(&self.directory);
    }
}

/// A path for a temporary directory that is short enough for the sockets in it.
fn choose_directory() -> std::io::Result<PathBuf> {
    let name = PathBuf::from(format!("swimring-demo-{:016x}", OperatingSystem.seed()));
    let longest_socket = name.join("n99").join(ADMIN_SOCKET);
    let temporary = std::env::temp_dir();
    if socket_directory::fits(&temporary.join(&longest_socket)) {
        return Ok(temporary.join(name));
    }
    Ok(SocketDirectory::of_user().create_for(&longest_socket)?.join(name))
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.directory);
    }
}

impl Child {
    async fn start(name: String, identity: &Path, seed: Option<String>) -> anyhow::Result<Self> {
        let mut command = Command::new(own_program()?);
        command
            .args(["node", "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--preset", "local"])
            .args(["--log", "error", "--log-format", "json", "--until-stdin-closes", "--name", &name])
            .arg("--identity")
            .arg(identity)
            .arg("--admin")
            .arg(identity.join(ADMIN_SOCKET));
        if let Some(seed) = seed {
            command.args(["--seed", &seed]);
        }
        let ours = |variable: &OsString| variable.as_encoded_bytes().starts_with(b"SWIMRING_");
        for variable in std::env::vars_os().map(|(variable, _)| variable).filter(ours) {
            command.env_remove(variable);
        }
        // Use a process group of its own: Ctrl-C must reach only the demo, which then ends its children.
        let mut process =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0).kill_on_drop(true).spawn()?;
        let stdout = process.stdout.take().context("the output of a process is piped")?;
        let mut lines = BufReader::new(stdout).lines();
        let line = tokio::time::timeout(START_MAX, lines.next_line())
            .await
            .map_err(|_| anyhow!("{name} did not print its addresses in time"))??;
        let line = line.with_context(|| format!("{name} ended before it listened"))?;
        let listening: Listening =
            serde_json::from_str(&line).with_context(|| format!("{name} printed {line:?} instead of its addresses"))?;
        let admin = AdminClient(listening.admin.parse().map_err(|problem: String| anyhow!(problem))?);
        Ok(Self { name, admin, gossip: listening.gossip, http: listening.http, process })
    }

    pub(super) fn entry(&self) -> Entry {
        Entry { name: self.name.clone(), http: self.http.clone() }
    }

    pub(super) fn clone_admin(&self) -> AdminClient {
        self.admin.clone()
    }

    /// Sends SIGKILL.
    pub(super) async fn kill(&mut self) -> anyhow::Result<()> {
        Ok(self.process.kill().await?)
    }

    /// Asks the process to leave, and waits until it has ended.
    pub(super) async fn leave(&mut self) -> anyhow::Result<()> {
        client::ask(&self.admin.0, None, Method::POST, "/leave?wait=true", Bytes::new(), LEAVE_MAX).await?;
        tokio::time::timeout(START_MAX, self.process.wait())
            .await
            .map_err(|_| anyhow!("{} did not end in time", self.name))??;
        Ok(())
    }

    /// How many arcs the process owns.
    pub(super) async fn arcs(&self) -> anyhow::Result<u32> {
        let ring: RingLines = self.admin.get("/ring").await?;
        Ok(ring.owners.get(&self.name).copied().unwrap_or(0))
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
        bail!("{} was not ready in time", self.name)
    }
}

impl AdminClient {
    async fn get<T: for<'a> Deserialize<'a>>(&self, path: &str) -> anyhow::Result<T> {
        let response = client::ask(&self.0, None, Method::GET, path, Bytes::new(), client::TIMEOUT).await?;
        Ok(serde_json::from_slice(&response.body)?)
    }

    /// The state of member `name` in the view of this process.
    pub(super) async fn state_of(&self, name: &str) -> Option<String> {
        let members: Members = self.get("/members").await.ok()?;
        members.members.into_iter().find(|member| member.name == name).map(|member| member.state)
    }
}
