//! The private directory of a development cluster, through which its nodes and the commands find each other.
//!
//! | file | content |
//! |---|---|
//! | `token` | the cluster's secret |
//! | `lock` | locked while a node chooses its name and its ports |
//! | `nodes/NAME` | the node's addresses. It is locked while the node runs, and the kernel unlocks it after any end |
//! | `nodes/NAME.admin` | a link to the node's admin socket |
//! | `state/NAME` | the node's state directory |

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::net::SocketAddr;
use std::os::unix::fs::{DirBuilderExt, symlink};
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use swimring_membership::Name;

use crate::credentials::token::Token;
use crate::host::StartError;
use crate::os::atomic_file::replace;
use crate::os::socket_directory::{check_private, tolerate};
use crate::os::state_directory::{lock, state_homes};

/// The directory with all registries, in the user's directory for state.
const ALL: &str = "dev";

#[derive(Clone)]
pub struct Registry {
    cluster: Name,
    directory: PathBuf,
}

#[derive(Copy, Clone)]
pub(crate) struct Addresses {
    pub(crate) gossip: SocketAddr,
    pub(crate) calls: SocketAddr,
}

/// A node whose process exists. It may be paused.
#[non_exhaustive]
pub struct RunningNode {
    pub name: Name,
    pub gossip: SocketAddr,
    pub admin: Option<PathBuf>,
}

/// A node that has its name, and is about to bind its ports. No other node of the cluster starts meanwhile.
pub(crate) struct Arrival {
    pub(crate) name: Name,
    pub(crate) token: Token,
    /// Those of the last process with this name.
    pub(crate) last_addresses: Option<Addresses>,
    earlier: Vec<SocketAddr>,
    registry: Registry,
    _lock: File,
}

/// Lists a node as running, until it is dropped.
pub(crate) struct Entry {
    pub(crate) registry: Registry,
    /// The gossip addresses of the nodes that ran when this one arrived.
    pub(crate) earlier: Vec<SocketAddr>,
    _lock: File,
}

/// The default names are `n1`, `n2` and so on.
pub fn name_of(number: usize) -> Name {
    Name::new(&format!("n{number}")).expect("a letter and digits are a name")
}

pub fn number_of(name: &str) -> Option<usize> {
    name.strip_prefix('n')?.parse().ok()
}

impl Registry {
    pub fn of(state_home: &Path, cluster: Name) -> Self {
        Self { directory: state_home.join(ALL).join(cluster.as_str()), cluster }
    }

    /// The registries of this user. Creates nothing.
    pub fn all() -> Vec<Self> {
        let mut found = Vec::new();
        for home in state_homes() {
            found.extend(names_in(&home.join(ALL)).into_iter().map(|cluster| Self::of(&home, cluster)));
        }
        found.retain(|registry| registry.check_private().is_ok());
        found
    }

    pub fn cluster(&self) -> &Name {
        &self.cluster
    }

    pub fn running(&self) -> Vec<RunningNode> {
        let read = |name: Name| {
            let file = File::open(self.entry_path(&name)).ok()?;
            let is_locked = flock(&file, FlockOperation::NonBlockingLockShared) == Err(Errno::WOULDBLOCK);
            let addresses = self.addresses_of(&name).filter(|_| is_locked)?;
            let admin = fs::read_link(self.admin_link(&name)).ok();
            Some(RunningNode { name, gossip: addresses.gossip, admin })
        };
        names_in(&self.directory.join("nodes")).into_iter().filter_map(read).collect()
    }

    /// Takes the `wanted` name, or the first free one.
    pub(crate) fn arrive(&self, wanted: Option<&Name>) -> Result<Arrival, StartError> {
        let lock = self.create_and_lock().map_err(|source| self.error(source))?;
        let running = self.running();
        let is_free = |name: &Name| running.iter().all(|node| node.name != *name);
        let name = match wanted {
            Some(name) if is_free(name) => name.clone(),
            Some(name) => return Err(StartError::NameInUse { name: name.clone() }),
            None => (1..).map(name_of).find(is_free).expect("there are more numbers than nodes"),
        };
        if running.is_empty() {
            // The cluster starts afresh. With their old state, its nodes would miss the members of the last session.
            let removed = fs::remove_dir_all(self.state_directories());
            tolerate(ErrorKind::NotFound, removed).map_err(|source| self.error(source))?;
        }
        Ok(Arrival {
            token: self.token().map_err(|source| self.error(source))?,
            last_addresses: self.addresses_of(&name),
            earlier: running.iter().map(|node| node.gossip).collect(),
            name,
            registry: self.clone(),
            _lock: lock,
        })
    }

    pub(crate) fn state_directories(&self) -> PathBuf {
        self.directory.join("state")
    }

    /// If a node has several admin sockets, commands use the first.
    pub(crate) fn add_admin_socket(&self, name: &Name, socket: &Path) -> io::Result<()> {
        tolerate(ErrorKind::AlreadyExists, symlink(std::path::absolute(socket)?, self.admin_link(name)))
    }

    fn create_and_lock(&self) -> io::Result<File> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(self.directory.join("nodes"))?;
        self.check_private()?;
        lock(&self.directory.join("lock"))
    }

    fn check_private(&self) -> io::Result<()> {
        check_private(&self.directory, rustix::process::geteuid().as_raw())
    }

    fn token(&self) -> io::Result<Token> {
        let path = self.directory.join("token");
        if !path.try_exists()? {
            let token = Token::generate(&self.cluster).map_err(io::Error::other)?;
            replace(&path, token.expose().as_bytes(), true)?;
        }
        Token::read(&path).map_err(io::Error::other)
    }

    fn addresses_of(&self, name: &Name) -> Option<Addresses> {
        let text = fs::read_to_string(self.entry_path(name)).ok()?;
        let (gossip, calls) = text.trim_end().split_once(' ')?;
        Some(Addresses { gossip: gossip.parse().ok()?, calls: calls.parse().ok()? })
    }

    fn write_entry(&self, name: &Name, addresses: Addresses) -> io::Result<File> {
        tolerate(ErrorKind::NotFound, fs::remove_file(self.admin_link(name)))?;
        // A new file, because a reader may hold the lock of the old one.
        let draft = self.entry_path(name).with_extension("new");
        let mut file = File::create(&draft)?;
        writeln!(file, "{} {}", addresses.gossip, addresses.calls)?;
        flock(&file, FlockOperation::NonBlockingLockExclusive)?;
        fs::rename(draft, self.entry_path(name))?;
        Ok(file)
    }

    fn entry_path(&self, name: &Name) -> PathBuf {
        self.directory.join("nodes").join(name.as_str())
    }

    fn admin_link(&self, name: &Name) -> PathBuf {
        self.entry_path(name).with_extension("admin")
    }

    fn error(&self, source: io::Error) -> StartError {
        StartError::DevelopmentDirectory { path: self.directory.clone(), source }
    }
}

impl Arrival {
    pub(crate) fn enter(self, addresses: Addresses) -> Result<Entry, StartError> {
        let file = self.registry.write_entry(&self.name, addresses).map_err(|source| self.registry.error(source))?;
        Ok(Entry { registry: self.registry, earlier: self.earlier, _lock: file })
    }
}

/// The files that are named like a node or a cluster, with `n2` before `n10`.
fn names_in(directory: &Path) -> Vec<Name> {
    let files = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut names: Vec<Name> = files.filter_map(|file| Name::new(file.file_name().to_str()?).ok()).collect();
    names.sort_by_key(|name| (number_of(name.as_str()), name.clone()));
    names
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn address(port: u16) -> SocketAddr {
        ([127, 0, 0, 1], port).into()
    }

    fn enter(registry: &Registry, port: u16) -> Entry {
        registry.arrive(None).unwrap().enter(Addresses { gossip: address(port), calls: address(port + 1) }).unwrap()
    }

    #[test]
    fn a_new_node_takes_the_name_and_the_ports_of_one_that_has_ended() {
        let home = tempfile::tempdir().unwrap();
        let registry = Registry::of(home.path(), Name::new("shop").unwrap());
        let first = enter(&registry, 10);
        let second = enter(&registry, 20);
        assert_eq!(second.earlier, [address(10)]);
        assert!(matches!(registry.arrive(Some(&name_of(1))), Err(StartError::NameInUse { .. })));

        drop(first);
        let third = registry.arrive(None).unwrap();
        assert_eq!(third.name, name_of(1));
        assert_eq!(third.last_addresses.unwrap().gossip, address(10));
        assert_eq!(third.earlier, [address(20)]);
        assert!(registry.arrive(None).is_err(), "two nodes choose a name at the same time");
    }

    #[test]
    fn a_directory_that_other_users_can_enter_is_refused() {
        let home = tempfile::tempdir().unwrap();
        let registry = Registry::of(home.path(), Name::new("shop").unwrap());
        drop(enter(&registry, 10));
        assert_eq!(fs::metadata(registry.directory.join("token")).unwrap().permissions().mode() & 0o777, 0o600);
        fs::set_permissions(&registry.directory, fs::Permissions::from_mode(0o750)).unwrap();
        assert!(matches!(registry.arrive(None), Err(StartError::DevelopmentDirectory { .. })));
    }
}
