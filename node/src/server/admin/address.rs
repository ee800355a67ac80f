//! Where an admin endpoint listens: a Unix socket, or a TCP port on loopback.

use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::{Path, PathBuf};

use swimring_runtime::os::socket_directory::{self, SocketDirectory};
use tokio::net::{TcpListener, UnixListener};

use crate::Swimring;
use crate::server::local_host;

/// A default socket with a longer path gets a shortened name. Scripts rely on the resulting paths.
const FULL_PATH_BYTES_MAX: usize = 100;
/// How many digits of the node's id a shortened socket name contains.
const ID_DIGITS: usize = 8;

/// The address of an admin endpoint.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum AdminAddress {
    /// The path of a Unix socket.
    Socket(PathBuf),
    /// A TCP address on loopback.
    Tcp(SocketAddr),
}

impl std::str::FromStr for AdminAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.parse::<SocketAddr>() {
            Ok(address) if address.ip().is_loopback() => Ok(Self::Tcp(address)),
            Ok(address) => Err(format!("{address} is not on loopback: the admin endpoint is for this machine only")),
            Err(_) if text.is_empty() => Err("the address is empty".into()),
            Err(_) if !text.contains('/') && local_host::without_port(text) != text => {
                Err("write a loopback address as 127.0.0.1:PORT, and a socket as a path".into())
            }
            Err(_) => Ok(Self::Socket(text.into())),
        }
    }
}

impl std::fmt::Display for AdminAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Socket(path) => write!(f, "{}", path.display()),
            Self::Tcp(address) => write!(f, "{address}"),
        }
    }
}

impl AdminAddress {
    /// The socket in `$XDG_RUNTIME_DIR` or the node's state directory that commands find without being told.
    ///
    /// If that path is too long for a socket, the socket is in a private temporary directory, which this function creates.
    pub fn default_of(node: &Swimring) -> Self {
        let file = format!("swimring-{}-{}.sock", node.cluster(), node.name());
        let runtime = std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from).filter(|directory| directory.is_dir());
        let directory = runtime.unwrap_or_else(|| node.state_directory().to_path_buf());
        // Commands can find an absolute path without being told.
        let absolute = std::path::absolute(&directory).map(|directory| directory.join(&file));
        let fits = |path: &PathBuf| path.as_os_str().len() <= FULL_PATH_BYTES_MAX;
        let path = absolute.ok().filter(fits).unwrap_or_else(|| directory.join(file));
        if fits(&path) {
            return Self::Socket(path);
        }
        let id = node.view().me().node.to_string();
        let shortened = path.with_file_name(format!("swimring-{}.sock", &id[..ID_DIGITS]));
        if socket_directory::fits(&shortened) {
            return Self::Socket(shortened);
        }
        match SocketDirectory::of_user().short_path_for(&shortened) {
            Ok(short) => Self::Socket(short),
            Err(problem) => {
                tracing::warn!(%problem, "cannot shorten the path of the admin socket");
                // `bind` refuses it with an explanation.
                Self::Socket(shortened)
            }
        }
    }

    /// Opens a listener for [`Admin::serve`](super::Admin::serve). Replaces a socket that a dead process left behind.
    ///
    /// # Errors
    /// If the address is in use, not on loopback, or cannot be opened.
    pub async fn bind(&self) -> io::Result<AdminListener> {
        match self {
            Self::Socket(path) => Ok(AdminListener::Socket(unix_listener(path).await?, path.clone())),
            Self::Tcp(address) if !address.ip().is_loopback() => {
                Err(io::Error::new(io::ErrorKind::InvalidInput, "the admin endpoint is for this machine only"))
            }
            Self::Tcp(address) => Ok(AdminListener::Tcp(TcpListener::bind(address).await?)),
        }
    }
}

/// An open listener of an admin endpoint.
#[derive(Debug)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum AdminListener {
    /// A Unix socket, and its path.
    Socket(UnixListener, PathBuf),
    /// A TCP listener on loopback.
    Tcp(TcpListener),
}

/// Opens a socket with mode 0600. Replaces the socket of a dead process, but not that of a live one.
async fn unix_listener(path: &Path) -> io::Result<UnixListener> {
    socket_directory::check_length(path)?;
    let in_use = |why| Err(io::Error::new(io::ErrorKind::AddrInUse, why));
    match std::fs::symlink_metadata(path) {
        Ok(held) if !held.file_type().is_socket() => return in_use("a file that is not a socket exists there"),
        Ok(_) => match tokio::net::UnixStream::connect(path).await {
            Ok(_) => return in_use("another process serves its admin endpoint there"),
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => std::fs::remove_file(path)?,
            Err(error) => return Err(error),
        },
        Err(_) => {}
    }
    let listener = UnixListener::bind(path)?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600))?;
    if socket_directory::has_default_name(path)
        && let Err(problem) = SocketDirectory::of_user().register(path)
    {
        tracing::info!(%problem, "on a system without /proc, commands may need --admin to find this node");
    }
    Ok(listener)
}
