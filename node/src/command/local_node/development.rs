//! Chooses among the development clusters of this user, and among the nodes of one.

use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use swimring::Name;
use swimring_runtime::development::{Project, Registry, RunningNode};
use swimring_runtime::options::quoting::bare;
use swimring_runtime::options::variables::set_variables;

use crate::command::{Failure, WRONG_USAGE};

const VARIABLE: &str = "SWIMRING_DEV_CLUSTER";
/// A node that takes longer to answer is probably paused. If all do, the machine may be busy, and they get more time.
const PATIENCES: [Duration; 2] = [Duration::from_millis(300), Duration::from_secs(2)];

/// A development cluster with at least one running node.
pub(super) struct Cluster {
    pub(super) name: Name,
    nodes: Vec<RunningNode>,
}

pub(super) struct Clusters {
    all: Vec<Cluster>,
    /// The one that the user has named.
    named: Option<String>,
    /// `None` if the working directory is gone.
    project: Option<Project>,
}

impl Clusters {
    pub(super) fn find() -> Self {
        let read = |registry: &Registry| Cluster { name: registry.cluster().clone(), nodes: registry.running() };
        Self {
            all: Registry::all().iter().map(read).filter(|cluster| !cluster.nodes.is_empty()).collect(),
            named: set_variables().get(VARIABLE).map(|name| bare(name).to_owned()),
            project: Project::of_this_process().ok(),
        }
    }

    pub(super) fn is_one_named(&self) -> bool {
        self.named.is_some()
    }

    /// The cluster that the user has named, or that of this project. Of several, that of `swimring dev` counts.
    pub(super) fn own(&self) -> Result<Option<&Cluster>, Failure> {
        if let Some(name) = &self.named {
            return Ok(self.all.iter().find(|cluster| cluster.name.as_str() == name));
        }
        let Some(project) = &self.project else { return Ok(None) };
        let of_project: Vec<&Cluster> = self.all.iter().filter(|cluster| project.has(&cluster.name)).collect();
        if of_project.len() < 2 {
            return Ok(of_project.first().copied());
        }
        let of_command = of_project.into_iter().find(|cluster| cluster.name == project.cluster_of_this_program());
        let several =
            || Failure(WRONG_USAGE, format!("several development clusters run, so choose one:{}", self.choices()));
        of_command.map(Some).ok_or_else(several)
    }

    /// The only cluster, for a shell that is in no project.
    pub(super) fn only(&self) -> Option<&Cluster> {
        let is_in_project = self.project.as_ref().is_some_and(Project::has_marker);
        self.all.first().filter(|_| self.all.len() == 1 && !is_in_project && !self.is_one_named())
    }

    pub(super) fn has_socket(&self, path: &Path) -> bool {
        let file_of = |path: &Path| path.metadata().ok().map(|file| (file.dev(), file.ino()));
        self.all.iter().flat_map(Cluster::sockets).any(|socket| file_of(socket) == file_of(path))
    }

    /// The error if no node was found.
    pub(super) fn none_found(&self) -> Failure {
        let text = match &self.named {
            Some(name) => format!("the development cluster {name:?} does not run: start it, or change {VARIABLE}"),
            None if self.all.is_empty() => {
                "no node of this user was found on this machine: name its admin endpoint with --admin, or start a \
                 cluster with `swimring dev`"
                    .into()
            }
            None => "no node of this project was found: name one with --admin, or choose a development cluster:".into(),
        };
        Failure(WRONG_USAGE, text + &self.choices())
    }

    fn choices(&self) -> String {
        Vec::from_iter(self.all.iter().map(|cluster| format!("\n  export {VARIABLE}={}", cluster.name))).concat()
    }
}

impl Cluster {
    fn sockets(&self) -> impl Iterator<Item = &PathBuf> {
        self.nodes.iter().filter_map(|node| node.admin.as_ref())
    }

    pub(super) fn socket_of(&self, name: &Path) -> Option<PathBuf> {
        self.nodes.iter().find(|node| name.as_os_str() == node.name.as_str())?.admin.clone()
    }

    /// That of the first node that answers, so that `cordon` and `uncordon` reach the same one.
    pub(super) fn any_socket(&self) -> Result<PathBuf, Failure> {
        let answering_within = |patience| self.sockets().find(|socket| await_answer(socket, patience).is_ok());
        let answering = PATIENCES.into_iter().find_map(answering_within);
        answering.or_else(|| self.sockets().next()).cloned().ok_or_else(|| {
            let name = &self.name;
            let text = format!(
                "no node of the development cluster {name} has an admin socket yet; a program needs the feature `admin` for one"
            );
            Failure(WRONG_USAGE, text)
        })
    }
}

/// The kernel accepts a connection even for a paused process, so this has to send a request.
fn await_answer(socket: &Path, patience: Duration) -> io::Result<()> {
    let mut stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(patience))?;
    stream.write_all(b"GET /health HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n")?;
    stream.read_exact(&mut [0])
}
