//! Finds the admin endpoint of the node on this machine, if the user names none.

mod development;

use std::collections::BTreeSet;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use swimring::server::admin::AdminAddress;
use swimring_runtime::os::socket_directory::{SocketDirectory, has_default_name};

use self::development::Clusters;
use super::{AdminArgs, Failure, WRONG_USAGE};

/// Where services have their sockets, each in a directory that root has made for it.
const SERVICE_DIRECTORIES: [&str; 3] = ["/run", "/var/run", "/var/lib"];
/// Where Linux lists the sockets of all processes.
const SOCKETS: &str = "/proc/net/unix";

impl AdminArgs {
    /// Like [`own_address`](Self::own_address). A shell that is in no project also reaches the only development cluster.
    pub(super) fn address(&self) -> Result<AdminAddress, Failure> {
        let clusters = Clusters::find();
        if let Some(address) = self.find_among(&clusters)? {
            return Ok(address);
        }
        let cluster = clusters.only().ok_or_else(|| clusters.none_found())?;
        errln!("swimring: using the development cluster {}", cluster.name);
        cluster.any_socket().map(AdminAddress::Socket)
    }

    /// The admin endpoint that the user has named, one of this project's development cluster, or that of the only other
    /// node that this user runs here.
    pub(super) fn own_address(&self) -> Result<AdminAddress, Failure> {
        let clusters = Clusters::find();
        self.find_among(&clusters)?.ok_or_else(|| clusters.none_found())
    }

    /// `None` if no such node runs.
    pub(super) fn find_address(&self) -> Result<Option<AdminAddress>, Failure> {
        self.find_among(&Clusters::find())
    }

    fn find_among(&self, clusters: &Clusters) -> Result<Option<AdminAddress>, Failure> {
        if let Some(address) = &self.admin {
            return Ok(Some(named_node(address, clusters).unwrap_or_else(|| address.clone())));
        }
        match clusters.own()? {
            Some(cluster) => Ok(Some(AdminAddress::Socket(cluster.any_socket()?))),
            None if clusters.is_one_named() => Ok(None),
            None => only_of(sockets().into_iter().filter(|path| !clusters.has_socket(path))),
        }
    }
}

/// The endpoint of a development node, if `address` is its name.
fn named_node(address: &AdminAddress, clusters: &Clusters) -> Option<AdminAddress> {
    let AdminAddress::Socket(name) = address else { return None };
    let is_socket = name.metadata().is_ok_and(|file| file.file_type().is_socket());
    let cluster = clusters.own().ok()?.or_else(|| clusters.only())?;
    cluster.socket_of(name).filter(|_| !is_socket).map(AdminAddress::Socket)
}

fn only_of(sockets: impl Iterator<Item = PathBuf>) -> Result<Option<AdminAddress>, Failure> {
    let user = rustix::process::geteuid().as_raw();
    let (mut found, others): (Vec<_>, Vec<_>) = sockets.partition(|path| is_trusted(path, user));
    let list = |paths: &[PathBuf]| {
        let lines: Vec<String> = paths.iter().map(|path| format!("  --admin {}", path.display())).collect();
        lines.join("\n")
    };
    let text = match found.len() {
        1 => return Ok(Some(AdminAddress::Socket(found.remove(0)))),
        0 if others.is_empty() => return Ok(None),
        0 => format!("only nodes of other users were found. If you trust them, choose one:\n{}", list(&others)),
        count => format!("{count} nodes run here, so choose one:\n{}", list(&found)),
    };
    Err(Failure(WRONG_USAGE, text))
}

/// The sockets with the names that nodes choose by themselves, and that this user may use.
fn sockets() -> Vec<PathBuf> {
    let listed = std::fs::read_to_string(SOCKETS).unwrap_or_default();
    let runtime = std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from);
    sockets_in(&listed, runtime.as_deref(), &SocketDirectory::of_user())
}

/// `listed` is the text of [`SOCKETS`], or empty. That list is preferred: it also has the nodes of earlier releases and
/// of services, and leaves out those in other network namespaces.
fn sockets_in(listed: &str, runtime: Option<&Path>, private: &SocketDirectory) -> Vec<PathBuf> {
    let mut found = if listed.is_empty() {
        private.list()
    } else {
        listed.lines().filter_map(socket_of).map(PathBuf::from).collect()
    };
    let in_runtime = runtime.and_then(|path| std::fs::read_dir(path).ok());
    found.extend(in_runtime.into_iter().flatten().flatten().map(|file| file.path()));
    found.retain(|path| is_node_socket(path));
    found.sort();
    // Several paths can lead to one socket. A link counts by itself, because it may be another user's.
    let mut seen = BTreeSet::new();
    found.retain(|path| std::fs::symlink_metadata(path).is_ok_and(|file| seen.insert((file.dev(), file.ino()))));
    found
}

/// The path in a line of the list, if a process listens there.
fn socket_of(line: &str) -> Option<&str> {
    // Num RefCount Protocol Flags Type St Inode Path. The flag is that of a listening socket.
    let mut fields = line.split_whitespace();
    let flags = fields.nth(3)?;
    let path = line.find('/').map(|at| &line[at..])?;
    (flags == "00010000").then_some(path)
}

fn is_node_socket(path: &Path) -> bool {
    // Connecting shows whether the process lives and whether this user may ask it.
    has_default_name(path) && std::os::unix::net::UnixStream::connect(path).is_ok()
}

/// Whether a socket was made by this user or for a service. Any other user could pretend to be a node, and root may use all sockets.
fn is_trusted(path: &Path, user: u32) -> bool {
    let directory = path.parent().unwrap_or(path);
    let is_named = directory.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"swimring"));
    let is_of_service =
        is_named && SERVICE_DIRECTORIES.iter().any(|parent| directory.parent() == Some(Path::new(parent)));
    is_of_service || std::fs::symlink_metadata(path).is_ok_and(|socket| socket.uid() == user)
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn a_live_node_is_found_once_with_or_without_proc() {
        let root = tempfile::tempdir_in("/tmp").unwrap();
        let private = SocketDirectory::below(&[root.path().into()]);
        let live = root.path().join("swimring-live.sock");
        let dead = root.path().join("swimring-dead.sock");
        let _listener = UnixListener::bind(&live).unwrap();
        drop(UnixListener::bind(&dead).unwrap());
        let listed = format!("0: 2 0 00010000 0001 01 48290 {}", live.display());
        assert_eq!(sockets_in(&listed, None, &private), [live.as_path()], "a node of 0.1.3 does not register");

        for socket in [&live, &dead, &live] {
            private.register(socket).unwrap();
        }
        assert_eq!(sockets_in("", None, &private), [live.as_path()]);
        let alias = root.path().join("alias");
        std::os::unix::fs::symlink(root.path(), &alias).unwrap();
        assert_eq!(sockets_in("", Some(&alias), &private).len(), 1);
    }

    #[test]
    fn sockets_of_other_users_are_not_trusted() {
        let root = tempfile::tempdir_in("/tmp").unwrap();
        let path = root.path().join("swimring-a.sock");
        let _listener = UnixListener::bind(&path).expect("the socket can be made");
        let own = rustix::process::geteuid().as_raw();
        assert!(is_trusted(&path, own));
        assert!(!is_trusted(&path, own + 1));
        assert!(is_trusted(Path::new("/run/swimring/swimring-node.sock"), own + 1));
        for path in ["/run/user/1000/swimring-a-b.sock", "/tmp/swimring/swimring-a-b.sock", "/run/swimring-a-b.sock"] {
            assert!(!is_trusted(Path::new(path), own), "{path}");
        }
    }

    #[test]
    fn only_listening_sockets_count() {
        let line = "0000000000000000: 00000002 00000000 00010000 0001 01 48290 /run/user/1/swimring-demo-a.sock";
        assert_eq!(socket_of(line), Some("/run/user/1/swimring-demo-a.sock"));
        assert_eq!(socket_of(&line.replace("00010000", "00000000")), None, "the other end of a connection");
        assert_eq!(socket_of("Num       RefCount Protocol Flags    Type St Inode Path"), None);
    }
}
