//! The directory in which a node keeps its state across restarts, as files of the operating system, and where it is by default.

use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::{env, fs, io};

#[cfg(unix)]
use rustix::{
    fs::{Access, FlockOperation, OFlags},
    io::Errno,
};

use super::atomic_file::replace;
use super::reserve::Reserve;

/// A state directory that this process has open, and no other.
pub trait StateDirectory: Send + Sync {
    /// Reads a file.
    ///
    /// # Errors
    /// [`NotFound`](io::ErrorKind::NotFound) if there is none, or why it cannot be read.
    fn read(&self, name: &str) -> io::Result<Vec<u8>>;

    /// Writes a file so that a crash leaves either the old or the new content. Only the node's user may read it.
    ///
    /// # Errors
    /// If it cannot be written.
    fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()>;

    /// Like [`replace`](Self::replace), but may set space aside, with which later calls succeed on a full disk. They may then
    /// add spaces to the end of the file.
    #[doc(hidden)]
    fn replace_with_reserve(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.replace(name, bytes)
    }

    /// Renames a file.
    ///
    /// # Errors
    /// If it cannot be renamed.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
}

/// A directory of the operating system.
pub(super) struct Files {
    path: PathBuf,
    /// Released when this value is dropped.
    _lock: fs::File,
    /// Whether the last attempt to set space aside found the disk full.
    lacks_reserve: AtomicBool,
}

impl Files {
    /// Opens the directory, or creates it. If another process has it open, the error is
    /// [`WouldBlock`](io::ErrorKind::WouldBlock).
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        create(path)?;
        Ok(Self { path: path.into(), _lock: lock(&path.join("lock"))?, lacks_reserve: AtomicBool::new(false) })
    }

    /// A full disk is no error here: the file is stored, and the next write tries again.
    fn set_aside(&self, reserve: &Reserve<'_>, length: usize) -> io::Result<()> {
        let provided = reserve.provide_for(length);
        let lacks_reserve = provided.as_ref().is_err_and(is_full);
        let has_warned = self.lacks_reserve.swap(lacks_reserve, Relaxed);
        if lacks_reserve && !has_warned {
            let directory = self.path.display();
            tracing::warn!(%directory, "the disk is too full to reserve space for votes: free some space");
        }
        if lacks_reserve { Ok(()) } else { provided }
    }
}

impl StateDirectory for Files {
    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        fs::read(self.path.join(name))
    }

    fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        replace(&self.path.join(name), bytes, true)
    }

    fn replace_with_reserve(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let path = self.path.join(name);
        let reserve = Reserve::of(&path);
        match self.replace(name, bytes) {
            Ok(()) => self.set_aside(&reserve, bytes.len()),
            Err(problem) if is_full(&problem) && reserve.replace(bytes)? => Ok(()),
            Err(problem) => Err(problem),
        }
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(from), self.path.join(to))
    }
}

fn is_full(problem: &io::Error) -> bool {
    matches!(problem.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Creates a state directory if it is missing, so that it survives a power cut.
///
/// # Errors
/// If it cannot be created or synced.
pub fn create(path: &Path) -> io::Result<()> {
    create_synced(path, 0o777)
}

/// Creates a directory with its missing ancestors, and syncs each into its parent. Otherwise a power cut could take it
/// away, with all the synced files in it.
pub(super) fn create_synced(path: &Path, mode: u32) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let parents = parents_of_missing(&path);
    fs::DirBuilder::new().recursive(true).mode(mode).create(&path)?;
    for parent in parents {
        match fs::File::open(parent) {
            // A process may be allowed to write to a directory that it cannot read, and so cannot sync.
            Err(problem) if problem.kind() == io::ErrorKind::PermissionDenied => {}
            opened => opened?.sync_all()?,
        }
    }
    Ok(())
}

fn parents_of_missing(path: &Path) -> Vec<&Path> {
    path.ancestors().take_while(|directory| !directory.exists()).filter_map(Path::parent).collect()
}

/// The first directory for state that this process can write to: that of its user, a temporary one, or one in shared memory.
/// Containers with a read-only file system have only the last.
pub(super) fn state_home() -> io::Result<PathBuf> {
    first_private(state_homes().into_iter(), rustix::process::geteuid().as_raw())
}

/// The candidates for [`state_home`].
pub(crate) fn state_homes() -> Vec<PathBuf> {
    let configured = env::var_os("XDG_STATE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    let of_user = configured.or_else(|| Some(env::home_dir()?.join(".local/state"))).filter(|path| path.is_absolute());
    let of_user = of_user.map(|path| path.join("swimring"));
    let user = rustix::process::geteuid().as_raw();
    let temporary = [env::temp_dir(), "/dev/shm".into()].map(|shared| shared.join(format!("swimring-{user}")));
    let mut candidates = Vec::from_iter(of_user.into_iter().chain(temporary));
    candidates.dedup();
    candidates
}

fn first_private(candidates: impl Iterator<Item = PathBuf>, user: u32) -> io::Result<PathBuf> {
    let mut problems = Vec::new();
    for path in candidates {
        match make_private(&path, user) {
            Ok(()) => return Ok(path),
            Err(problem) => problems.push(format!("{}: {problem}", path.display())),
        }
    }
    Err(io::Error::other(problems.join(", ")))
}

/// Creates a directory if it is missing, and checks that only `user` can write to it. Another user may have created it first.
fn make_private(path: &Path, user: u32) -> io::Result<()> {
    create_synced(path, 0o700)?;
    let metadata = fs::symlink_metadata(path)?;
    if !metadata.is_dir() || metadata.uid() != user || metadata.mode() & 0o002 != 0 {
        return Err(io::Error::other("it is a link, or other users can write to it"));
    }
    Ok(rustix::fs::access(path, Access::WRITE_OK)?)
}

/// Locks a directory, by a file in it, for this process. Some network file systems have no locks; there, only the check for duplicate
/// names keeps two processes apart.
pub(crate) fn lock(path: &Path) -> io::Result<fs::File> {
    let mut options = fs::OpenOptions::new();
    options.create(true).truncate(false).write(true);
    #[cfg(unix)]
    {
        use std::os::unix::fs::OpenOptionsExt;
        // Private and without following links: a process that can read the file could lock it, and the directory's
        // owner could have made it a link to another user's file.
        options.mode(0o600).custom_flags(OFlags::NOFOLLOW.bits() as i32);
    }
    let file = options.open(path)?;
    #[cfg(unix)]
    if rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) == Err(Errno::WOULDBLOCK) {
        return Err(io::Error::new(io::ErrorKind::WouldBlock, "another running node uses it"));
    }
    Ok(file)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn the_parent_of_each_new_directory_needs_a_sync() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("new/below");
        assert_eq!(parents_of_missing(&path), [path.parent().unwrap(), root.path()]);
        create(&path).unwrap();
        assert!(parents_of_missing(&path).is_empty());
    }

    #[test]
    fn state_goes_to_the_first_directory_that_only_this_user_can_write_to() {
        let root = tempfile::tempdir().unwrap();
        let at = |name: &str| root.path().join(name);
        fs::write(at("file"), "").unwrap();
        fs::create_dir(at("open")).unwrap();
        fs::set_permissions(at("open"), fs::Permissions::from_mode(0o777)).unwrap();
        symlink(root.path(), at("link")).unwrap();
        let user = rustix::process::geteuid().as_raw();
        let candidates = ["file/below", "open", "link", "new/below"].map(at);
        assert_eq!(first_private(candidates.iter().cloned(), user).unwrap(), at("new/below"));
        let problem = first_private(candidates.into_iter(), user + 1).unwrap_err().to_string();
        assert!(problem.contains("file/below") && problem.contains("new/below"), "{problem}");
    }
}
