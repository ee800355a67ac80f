//! The child processes of a demo: their certificates, sockets, start and end.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::Context;
use swimring::server::admin::RingLines;
use swimring::system::{OperatingSystem, System};
use swimring::{Name, certs};
use swimring_runtime::os::socket_directory::{self, SocketDirectory};

use super::load::Entry;
use crate::command::child_node::{ChildNode, node_command, wait_for_agreement};
use crate::command::own_program;
use crate::command::screen::Screen;

/// The name of the socket in the directory of each process.
const ADMIN_SOCKET: &str = "admin.sock";

/// All processes of a demo, and the directory with their identities. Removes the directory when dropped.
pub(super) struct Cluster {
    directory: PathBuf,
    children: Vec<ChildNode>,
    started: usize,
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
        wait_for_agreement(&Vec::from_iter(cluster.iter())).await.context("the processes did not find each other")?;
        Ok(cluster)
    }

    /// Starts one more process, with the oldest one that runs as its seed.
    pub(super) async fn add(&mut self) -> anyhow::Result<&ChildNode> {
        self.started += 1;
        let name = format!("n{}", self.started);
        let identity = self.directory.join(&name);
        certs::issue(&self.directory.join("ca"), &Name::new(&name)?, &[], 2, &identity)?;
        let child = self.start_child(&name).await?;
        self.children.push(child);
        Ok(self.last())
    }

    /// Restarts a process that has left, with the same name and identity, at `index`.
    pub(super) async fn restart(&mut self, index: usize, name: &str) -> anyhow::Result<()> {
        let child = self.start_child(name).await?;
        self.children.insert(index, child);
        self.children[index].wait_ready().await
    }

    pub(super) fn last(&self) -> &ChildNode {
        self.children.last().expect("a process was just started")
    }

    pub(super) fn len(&self) -> usize {
        self.children.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &ChildNode> {
        self.children.iter()
    }

    pub(super) fn remove(&mut self, index: usize) -> ChildNode {
        self.children.remove(index)
    }

    /// The processes that the load may use.
    pub(super) fn live(&self) -> Vec<Entry> {
        self.children.iter().map(Entry::of).collect()
    }

    async fn start_child(&self, name: &str) -> anyhow::Result<ChildNode> {
        let identity = self.directory.join(name);
        let mut command = node_command(&own_program()?);
        command.args(["--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--preset", "local", "--log", "error"]);
        command.args(["--name", name]);
        command.arg("--identity").arg(&identity);
        command.arg("--admin").arg(identity.join(ADMIN_SOCKET));
        if let Some(oldest) = self.children.first() {
            command.args(["--seed", &oldest.listening.gossip.to_string()]);
        }
        ChildNode::of(command.spawn()?).await.with_context(|| format!("cannot start {name}"))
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
