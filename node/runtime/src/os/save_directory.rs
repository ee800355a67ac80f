//! The directory in which a node saves its values, as files of the operating system.

use std::fs;
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use rustix::fs::OFlags;

use super::state_directory::{create_synced, lock};

/// Shorter parts are collected for one system call.
const WRITE_BYTES: usize = 128 << 10;

/// A directory for saved values that this process has open, and no other. What a method has done survives a power cut.
pub trait SaveDirectory: Send + Sync {
    /// The names of all files.
    ///
    /// # Errors
    /// If the directory cannot be read.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Appends the content of a file to `bytes`.
    ///
    /// # Errors
    /// If not all of it can be read. `bytes` has the beginning then.
    fn read(&self, name: &str, bytes: &mut Vec<u8>) -> io::Result<()>;

    /// Appends to a file that has `length` bytes, or creates it if that is 0. Only the node's user may read it.
    ///
    /// # Errors
    /// If it has another length, or cannot be written. A part of the bytes may have been appended.
    fn append(&self, name: &str, length: u64, bytes: &[u8]) -> io::Result<()>;

    /// Like [`append`](Self::append), for bytes in several parts.
    ///
    /// # Errors
    /// As for `append`.
    fn append_parts(&self, name: &str, length: u64, parts: &[&[u8]]) -> io::Result<()> {
        self.append(name, length, &parts.concat())
    }

    /// Renames a file.
    ///
    /// # Errors
    /// If it cannot be renamed.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file, if it exists.
    ///
    /// # Errors
    /// If it cannot be removed.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// The length of a file, in bytes.
    ///
    /// # Errors
    /// If it cannot be read.
    fn size(&self, name: &str) -> io::Result<u64> {
        let mut bytes = Vec::new();
        self.read(name, &mut bytes)?;
        Ok(bytes.len() as u64)
    }

    /// Gives a file that no longer changes a second name, or copies it.
    ///
    /// # Errors
    /// If the name exists, or cannot be created.
    fn link(&self, original: &str, link: &str) -> io::Result<()> {
        copy(self, original, link)
    }
}

fn copy(directory: &(impl SaveDirectory + ?Sized), from: &str, to: &str) -> io::Result<()> {
    let mut bytes = Vec::new();
    directory.read(from, &mut bytes)?;
    directory.append(to, 0, &bytes)
}

/// A directory of the operating system.
pub(super) struct SavedFiles {
    path: PathBuf,
    /// Empty while the disk is full or read-only.
    lock: OnceLock<fs::File>,
}

impl SavedFiles {
    /// Opens the directory. One that cannot be written is no error yet: the node can serve from memory.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let files = Self { path: path.into(), lock: OnceLock::new() };
        match files.prepare() {
            Err(problem) if matches!(problem.kind(), ErrorKind::WouldBlock | ErrorKind::PermissionDenied) => {
                Err(problem)
            }
            _ => Ok(files),
        }
    }

    /// Creates the directory if it is missing, and locks it.
    fn prepare(&self) -> io::Result<()> {
        create_synced(&self.path, 0o700)?;
        if self.lock.get().is_none() {
            _ = self.lock.set(lock(&self.path.join("values.lock"))?);
        }
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        fs::File::open(&self.path)?.sync_all()
    }
}

fn write_parts(file: &mut fs::File, parts: &[&[u8]]) -> io::Result<()> {
    let mut writer = io::BufWriter::with_capacity(WRITE_BYTES, file);
    for part in parts {
        writer.write_all(part)?;
    }
    writer.flush()
}

/// A missing directory has none.
pub(super) fn list_files(directory: &Path) -> io::Result<Vec<String>> {
    let files = match fs::read_dir(directory) {
        Err(problem) if problem.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        files => files?,
    };
    files.map(|file| Ok(file?.file_name().to_string_lossy().into_owned())).collect()
}

impl SaveDirectory for SavedFiles {
    fn list(&self) -> io::Result<Vec<String>> {
        list_files(&self.path)
    }

    fn read(&self, name: &str, bytes: &mut Vec<u8>) -> io::Result<()> {
        let mut file = fs::File::open(self.path.join(name))?;
        // Growing an empty buffer would copy all its capacity, and keep both for a moment.
        if bytes.is_empty() && (bytes.capacity() as u64) < file.metadata()?.len() {
            *bytes = Vec::new();
        }
        io::Read::read_to_end(&mut file, bytes).map(drop)
    }

    fn append(&self, name: &str, length: u64, bytes: &[u8]) -> io::Result<()> {
        self.append_parts(name, length, &[bytes])
    }

    fn append_parts(&self, name: &str, length: u64, parts: &[&[u8]]) -> io::Result<()> {
        if length == 0 {
            self.prepare()?;
        }
        // Opened each time, so that the node notices if the file was removed.
        let mut options = fs::OpenOptions::new();
        options.append(true).create_new(length == 0).mode(0o600).custom_flags(OFlags::NOFOLLOW.bits() as i32);
        let mut file = options.open(self.path.join(name))?;
        if file.metadata()?.len() != length {
            return Err(io::Error::other(format!("{name} is not as long as what was written to it")));
        }
        write_parts(&mut file, parts)?;
        file.sync_data()?;
        if length == 0 { self.sync() } else { Ok(()) }
    }

    fn size(&self, name: &str) -> io::Result<u64> {
        Ok(fs::metadata(self.path.join(name))?.len())
    }

    fn link(&self, original: &str, link: &str) -> io::Result<()> {
        match fs::hard_link(self.path.join(original), self.path.join(link)) {
            // Some file systems have no hard links.
            Err(problem) if matches!(problem.kind(), ErrorKind::Unsupported | ErrorKind::PermissionDenied) => {
                copy(self, original, link)
            }
            linked => linked.and_then(|()| self.sync()),
        }
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(from), self.path.join(to))?;
        self.sync()
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        match fs::remove_file(self.path.join(name)) {
            Err(problem) if problem.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| self.sync()),
        }
    }
}
