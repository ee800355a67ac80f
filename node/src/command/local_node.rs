//! Finds the admin endpoint of the node on this machine, if the user names none.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use swimring::server::admin::AdminAddress;

use super::{AdminArgs, Failure, WRONG_USAGE};

/// Where services have their sockets, each in a directory that root has made for it.
const SERVICE_DIRECTORIES: [&str; 3] = ["/run", "/var/run", "/var/lib"];
/// Where Linux lists the sockets of all processes.
const SOCKETS: &str = "/proc/net/unix";

impl AdminArgs {
    /// The admin endpoint that the user has named, or that of the only node that this user runs here.
    pub(super) fn address(&self) -> Result<AdminAddress, Failure> {
        if let Some(address) = &self.admin {
            return Ok(address.clone());
        }
        let user = rustix::process::geteuid().as_raw();
        let (mut found, others): (Vec<_>, Vec<_>) = sockets().into_iter().partition(|path| is_trusted(path, user));
        let list = |paths: &[PathBuf]| {
            let lines: Vec<String> = paths.iter().map(|path| format!("  --admin {}", path.display())).collect();
            lines.join("\n")
        };
        let text = match found.len() {
            1 => return Ok(AdminAddress::Socket(found.remove(0))),
            0 if others.is_empty() => {
                "no node of this user was found on this machine: name its admin endpoint with --admin".into()
            }
            0 => format!("only nodes of other users were found. If you trust them, choose one:\n{}", list(&others)),
            count => format!("{count} nodes run here, so choose one:\n{}", list(&found)),
        };
        Err(Failure(WRONG_USAGE, text))
    }
}

/// The sockets with the names that nodes choose by themselves, and that this user may use.
fn sockets() -> Vec<PathBuf> {
    let listed = std::fs::read_to_string(SOCKETS).unwrap_or_default();
    let listening = listed.lines().filter_map(|line| socket_of(line).map(PathBuf::from));
    // Other systems have no such list.
    let runtime = std::env::var_os("XDG_RUNTIME_DIR").and_then(|path| std::fs::read_dir(path).ok());
    let in_runtime = runtime.into_iter().flatten().flatten().map(|file| file.path());
    let mut found: Vec<PathBuf> = listening.chain(in_runtime).filter(|path| is_node_socket(path)).collect();
    found.sort();
    found.dedup();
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
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let is_named = name.starts_with("swimring-") && name.ends_with(".sock");
    // Connecting shows whether the process lives and whether this user may ask it.
    is_named && std::os::unix::net::UnixStream::connect(path).is_ok()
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
    use super::*;

    #[test]
    fn sockets_of_other_users_are_not_trusted() {
        let path = std::env::temp_dir().join(format!("swimring-{}.sock", std::process::id()));
        let _listener = std::os::unix::net::UnixListener::bind(&path).expect("the socket can be made");
        let own = rustix::process::geteuid().as_raw();
        assert!(is_trusted(&path, own));
        assert!(!is_trusted(&path, own + 1));
        std::fs::remove_file(&path).expect("the socket is there");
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
