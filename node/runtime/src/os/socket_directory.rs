//! The user's private directory for Unix sockets. It holds the sockets whose paths would be too long elsewhere, and
//! links to the others, so that commands find a node without `/proc`.

use std::os::unix::fs::{DirBuilderExt, MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::{env, fs, io};

use rustix::fs::Access;

/// The longest path of a Unix socket: the size of `sun_path`, without the final zero.
const PATH_BYTES_MAX: usize = if cfg!(target_os = "linux") { 107 } else { 103 };

/// Whether a path is short enough for a socket.
pub fn fits(path: &Path) -> bool {
    path.as_os_str().len() <= PATH_BYTES_MAX
}

/// Like [`fits`], with an error that names the limit and the way out.
pub fn check_length(path: &Path) -> io::Result<()> {
    if fits(path) {
        return Ok(());
    }
    let bytes = path.as_os_str().len();
    let text = format!(
        "the path has {bytes} bytes, and this system allows {PATH_BYTES_MAX} for a socket: use a shorter or a relative path"
    );
    Err(io::Error::new(io::ErrorKind::InvalidInput, text))
}

/// Whether a socket has the kind of name that nodes choose by themselves. Commands look only for these.
pub fn has_default_name(socket: &Path) -> bool {
    let name = socket.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    name.starts_with("swimring-") && name.ends_with(".sock")
}

/// The private directory of one user.
pub struct SocketDirectory {
    user: u32,
    /// The first usable one counts. Containers with a read-only file system have only shared memory.
    candidates: Vec<PathBuf>,
}

impl SocketDirectory {
    /// `swimring-UID` in the temporary directory, in `/tmp` or in `/dev/shm`.
    pub fn of_user() -> Self {
        Self::below(&[env::temp_dir(), "/tmp".into(), "/dev/shm".into()])
    }

    /// `swimring-UID` in one of `parents`.
    pub fn below(parents: &[PathBuf]) -> Self {
        let user = rustix::process::geteuid().as_raw();
        let parents = parents.iter().filter(|parent| parent.is_absolute());
        let mut candidates: Vec<PathBuf> = parents.map(|parent| parent.join(format!("swimring-{user}"))).collect();
        candidates.dedup();
        Self { user, candidates }
    }

    /// Creates the directory where it has room for a socket with this relative path, and returns the directory.
    pub fn create_for(&self, socket: &Path) -> io::Result<&Path> {
        let mut problems = Vec::new();
        for directory in self.candidates.iter().filter(|directory| fits(&directory.join(socket))) {
            match self.create(directory) {
                Ok(()) => return Ok(directory),
                Err(problem) => problems.push(format!("{}: {problem}", directory.display())),
            }
        }
        let problems = problems.join(", ");
        Err(io::Error::other(format!("there is no directory for sockets ({problems}): set TMPDIR to a short path")))
    }

    /// A short path that stands for `socket`. It is the same each time, so a node replaces what it has left behind.
    pub fn short_path_for(&self, socket: &Path) -> io::Result<PathBuf> {
        let hash = blake3::hash(std::path::absolute(socket)?.as_os_str().as_encoded_bytes());
        let name = format!("swimring-{}.sock", &hash.to_hex()[..16]);
        Ok(self.create_for(Path::new(&name))?.join(name))
    }

    /// Makes a socket appear in [`list`](Self::list), and removes the links whose sockets are gone.
    pub fn register(&self, socket: &Path) -> io::Result<()> {
        let link = self.short_path_for(socket)?;
        if link.parent() != socket.parent() {
            tolerate(io::ErrorKind::AlreadyExists, symlink(std::path::absolute(socket)?, &link))?;
        }
        for entry in link.parent().into_iter().flat_map(entries) {
            if entry.is_symlink() && matches!(entry.try_exists(), Ok(false)) {
                tolerate(io::ErrorKind::NotFound, fs::remove_file(entry))?;
            }
        }
        Ok(())
    }

    /// The user's sockets, also those of dead processes. A link stands for its socket if the real path is too long.
    pub fn list(&self) -> Vec<PathBuf> {
        let private = self.candidates.iter().filter(|directory| check_private(directory, self.user).is_ok());
        let all = private.flat_map(|directory| entries(directory));
        let own = all.filter(|entry| fs::metadata(entry).is_ok_and(|socket| socket.uid() == self.user));
        own.map(|entry| fs::read_link(&entry).ok().filter(|socket| fits(socket)).unwrap_or(entry)).collect()
    }

    fn create(&self, directory: &Path) -> io::Result<()> {
        tolerate(io::ErrorKind::AlreadyExists, fs::DirBuilder::new().mode(0o700).create(directory))?;
        check_private(directory, self.user)?;
        Ok(rustix::fs::access(directory, Access::WRITE_OK)?)
    }
}

/// Another user may have created the directory first.
pub(crate) fn check_private(directory: &Path, user: u32) -> io::Result<()> {
    let metadata = fs::symlink_metadata(directory)?;
    if !metadata.is_dir() || metadata.uid() != user || metadata.mode() & 0o077 != 0 {
        return Err(io::Error::other("it is not a directory of this user with mode 700"));
    }
    Ok(())
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> {
    let paths = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.filter(|path| has_default_name(path))
}

/// Accepts the error which says that another process has done the work already.
pub(crate) fn tolerate(kind: io::ErrorKind, result: io::Result<()>) -> io::Result<()> {
    result.or_else(|problem| if problem.kind() == kind { Ok(()) } else { Err(problem) })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;
    use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};

    use super::*;

    #[test]
    fn the_limit_is_that_of_the_system() {
        for path in (100..110).map(|bytes| PathBuf::from("x".repeat(bytes))) {
            assert_eq!(fits(&path), SocketAddr::from_pathname(&path).is_ok());
        }
    }

    #[test]
    fn only_a_short_private_directory_of_the_user_is_used() {
        let root = tempfile::tempdir_in("/tmp").unwrap();
        let parents = ["open", "link", &"long".repeat(25), "good"].map(|name| root.path().join(name));
        for parent in &parents {
            fs::create_dir(parent).unwrap();
        }
        let mut directory = SocketDirectory::below(&parents);
        let [open, link, _, good] = &directory.candidates[..] else { panic!("there are four") };
        fs::create_dir(open).unwrap();
        fs::set_permissions(open, fs::Permissions::from_mode(0o770)).unwrap();
        UnixListener::bind(open.join("swimring-planted.sock")).unwrap();
        symlink(good, link).unwrap();

        let socket = directory.short_path_for(Path::new("a")).unwrap();
        assert!(socket.starts_with(good));
        UnixListener::bind(&socket).unwrap();
        directory.register(&socket).unwrap();
        assert_eq!(directory.list(), [socket]);

        directory.user += 1;
        assert!(directory.list().is_empty());
        assert!(directory.short_path_for(Path::new("a")).unwrap_err().to_string().contains("TMPDIR"));
    }

    #[test]
    fn a_link_reaches_a_socket_with_a_long_path_and_is_removed_once_that_is_gone() {
        let root = tempfile::tempdir_in("/tmp").unwrap();
        let directory = SocketDirectory::below(&[root.path().into()]);
        let short = root.path().join("short");
        let long = root.path().join("long".repeat(30));
        let _listener = UnixListener::bind(&short).unwrap();
        fs::rename(&short, &long).unwrap();
        directory.register(&long).unwrap();
        let link = directory.list().remove(0);
        UnixStream::connect(&link).unwrap();

        fs::rename(&long, &short).unwrap();
        directory.register(&short).unwrap();
        assert!(!link.is_symlink());
        assert_eq!(directory.list(), [short]);
    }
}
