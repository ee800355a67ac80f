//! The directory in which a node keeps its state across restarts, as files of the operating system.

use std::path::{Path, PathBuf};
use std::{fs, io};

#[cfg(unix)]
use rustix::{
    fs::{FlockOperation, OFlags},
    io::Errno,
};

use super::atomic_file::replace;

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
}

impl Files {
    /// Opens the directory, or creates it. If another process has it open, the error is
    /// [`WouldBlock`](io::ErrorKind::WouldBlock).
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        fs::create_dir_all(path)?;
        Ok(Self { path: path.into(), _lock: lock(&path.join("lock"))? })
    }
}

impl StateDirectory for Files {
    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        fs::read(self.path.join(name))
    }

    fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        replace(&self.path.join(name), bytes, true)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(from), self.path.join(to))
    }
}

/// Locks a directory, by a file in it, for this process. Some network file systems have no locks; there, only the check for duplicate
/// names keeps two processes apart.
pub(super) fn lock(path: &Path) -> io::Result<fs::File> {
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
