//! The disk of a simulated node: it keeps the state directory while the node is down.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use crate::transport::system::StateDirectory;

/// The files of one node. Clones are the same disk.
#[derive(Clone, Debug, Default)]
pub struct Disk(Arc<Mutex<Content>>);

#[derive(Debug, Default)]
struct Content {
    files: BTreeMap<PathBuf, Vec<u8>>,
    /// The directories that a process has open.
    open: Vec<PathBuf>,
}

impl Disk {
    fn lock(&self) -> MutexGuard<'_, Content> {
        self.0.lock().expect("nothing panics while it holds the lock")
    }

    /// Another disk with the same files.
    pub fn copy(&self) -> Self {
        Self(Arc::new(Mutex::new(Content { files: self.lock().files.clone(), open: Vec::new() })))
    }

    pub(super) fn open(&self, directory: &Path) -> io::Result<OpenDirectory> {
        let mut content = self.lock();
        if content.open.iter().any(|open| open == directory) {
            return Err(io::Error::new(io::ErrorKind::WouldBlock, "another running node uses it"));
        }
        content.open.push(directory.into());
        Ok(OpenDirectory { disk: self.clone(), path: directory.into() })
    }
}

/// A state directory that a node has open.
pub(super) struct OpenDirectory {
    disk: Disk,
    path: PathBuf,
}

impl StateDirectory for OpenDirectory {
    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        self.disk.lock().files.get(&self.path.join(name)).cloned().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.disk.lock().files.insert(self.path.join(name), bytes.into());
        Ok(())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut content = self.disk.lock();
        let bytes = content.files.remove(&self.path.join(from)).ok_or(io::ErrorKind::NotFound)?;
        content.files.insert(self.path.join(to), bytes);
        Ok(())
    }
}

impl Drop for OpenDirectory {
    fn drop(&mut self) {
        self.disk.lock().open.retain(|open| *open != self.path);
    }
}
