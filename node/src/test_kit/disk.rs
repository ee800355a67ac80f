//! The disk of a simulated node: it keeps the state directory and the saved values while the node is down.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use swimring_membership::Rng;
use swimring_runtime::lock::Lock;
use swimring_runtime::os::system::{SaveDirectory, StateDirectory};

use super::bandwidth::transfer_time;
use super::incident::history::Volume;

type Files = BTreeMap<PathBuf, Vec<u8>>;

/// How the disk of a node fails when it saves values.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum DiskFault {
    /// The disk is full: each write stores half of its bytes, and fails.
    Full,
    /// Nothing can be written or removed.
    ReadOnly,
}

/// The files of one node. Clones are the same disk.
#[derive(Clone, Debug, Default)]
pub struct Disk(Arc<Lock<Content>>);

#[derive(Debug, Default)]
struct Content {
    files: Files,
    volume: Volume,
    /// The files on the volume, while it is not mounted.
    unmounted: Files,
    snapshot: Option<Files>,
    sync_time: Duration,
    bytes_per_s: Option<u64>,
    /// Of saved values, also on the disks that this one has replaced.
    written_bytes: u64,
    /// The directories that a process has open.
    open: Vec<PathBuf>,
    fault: Option<DiskFault>,
    /// The directory in which the node last saved values.
    saved_in: Option<PathBuf>,
    /// Whether a fault has hit the last write of saved values.
    has_failed_last_write: bool,
    power: Power,
}

impl Content {
    /// Removes the files below the mount point of the absent volume.
    fn take_files_at_mount_point(&mut self) -> Files {
        let files = std::mem::take(&mut self.files);
        let is_saved = |path: &Path| self.saved_in.as_deref() == path.parent();
        let (taken, others) = files.into_iter().partition(|(path, _)| self.volume == Volume::Absent || is_saved(path));
        self.files = others;
        taken
    }
}

#[derive(Debug, Default)]
enum Power {
    #[default]
    On,
    /// It fails before the next write is synced. The random numbers decide how much of that write survives.
    Failing(Rng),
    Off,
}

impl Disk {
    /// Another disk with the same files.
    pub fn copy(&self) -> Self {
        Self(Arc::new(Lock::new(Content { files: self.0.lock().files.clone(), ..Content::default() })))
    }

    /// An empty, healthy disk with the same bandwidth.
    pub(super) fn replacement(&self) -> Self {
        let Content { bytes_per_s, written_bytes, .. } = *self.0.lock();
        Self(Arc::new(Lock::new(Content { bytes_per_s, written_bytes, ..Content::default() })))
    }

    pub(super) fn set_bandwidth(&self, bytes_per_s: Option<u64>) {
        self.0.lock().bytes_per_s = bytes_per_s;
    }

    pub(super) fn write_time(&self, bytes: usize) -> Duration {
        let content = self.0.lock();
        content.sync_time + content.bytes_per_s.map_or(Duration::ZERO, |rate| transfer_time(bytes, rate))
    }

    pub(super) fn written_bytes(&self) -> u64 {
        self.0.lock().written_bytes
    }

    pub(super) fn set_fault(&self, fault: Option<DiskFault>) {
        self.0.lock().fault = fault;
    }

    pub(super) fn sync_time(&self) -> Duration {
        self.0.lock().sync_time
    }

    pub(super) fn set_sync_time(&self, time: Duration) {
        self.0.lock().sync_time = time;
    }

    pub(super) fn volume(&self) -> Volume {
        self.0.lock().volume
    }

    /// Leaves empty directories in place of the volume. Returns false if it is not mounted.
    pub(super) fn unmount(&self, absent: Volume) -> bool {
        let mut content = self.0.lock();
        if content.volume != Volume::Mounted {
            return false;
        }
        content.volume = absent;
        content.unmounted = content.take_files_at_mount_point();
        true
    }

    /// The volume hides what was written in its place. Returns false if it is mounted already.
    pub(super) fn mount(&self) -> bool {
        let content = &mut *self.0.lock();
        if content.volume == Volume::Mounted {
            return false;
        }
        content.take_files_at_mount_point();
        content.files.append(&mut content.unmounted);
        content.volume = Volume::Mounted;
        true
    }

    pub(super) fn take_snapshot(&self) {
        let mut content = self.0.lock();
        content.snapshot = Some(content.files.clone());
    }

    /// Returns false if there is no snapshot.
    pub(super) fn restore_snapshot(&self) -> bool {
        let mut content = self.0.lock();
        let Some(files) = content.snapshot.clone() else { return false };
        content.files = files;
        true
    }

    pub(super) fn has_failed_last_write(&self) -> bool {
        self.0.lock().has_failed_last_write
    }

    pub(super) fn fail_power_in_next_write(&self, random: Rng) {
        self.0.lock().power = Power::Failing(random);
    }

    pub(super) fn has_power(&self) -> bool {
        !matches!(self.0.lock().power, Power::Off)
    }

    pub(super) fn restore_power(&self) {
        self.0.lock().power = Power::On;
    }

    /// Lets `change` have the files with saved values.
    pub(super) fn change_saved(&self, change: impl FnOnce(Vec<&mut Vec<u8>>)) {
        let is_saved = |path: &PathBuf| path.extension().is_some_and(|ending| ending == "values");
        change(self.0.lock().files.iter_mut().filter(|(path, _)| is_saved(path)).map(|(_, bytes)| bytes).collect());
    }

    pub(super) fn saved_files(&self) -> BTreeMap<String, Vec<u8>> {
        let content = self.0.lock();
        let name_of = |path: &Path| Some(path.strip_prefix(content.saved_in.as_ref()?).ok()?.to_str()?.to_owned());
        content.files.iter().filter_map(|(path, bytes)| Some((name_of(path)?, bytes.clone()))).collect()
    }

    pub(super) fn replace_saved_files(&self, files: BTreeMap<String, Vec<u8>>) {
        let saved_in = self.0.lock().saved_in.clone();
        let directory = saved_in.expect("the node has saved values on this disk");
        let mut content = self.0.lock();
        content.files.retain(|path, _| !path.starts_with(&directory));
        content.files.extend(files.into_iter().map(|(name, bytes)| (directory.join(name), bytes)));
    }

    pub(super) fn list(&self, directory: &Path) -> Vec<String> {
        let content = self.0.lock();
        content.files.keys().filter_map(|path| Some(path.strip_prefix(directory).ok()?.to_str()?.into())).collect()
    }

    pub(super) fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.0.lock().files.get(path).cloned().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// Like [`open`](Self::open), for the directory with the saved values.
    pub(super) fn open_saved(&self, directory: &Path) -> io::Result<OpenDirectory> {
        self.0.lock().saved_in = Some(directory.into());
        self.open(directory)
    }

    pub(super) fn open(&self, directory: &Path) -> io::Result<OpenDirectory> {
        let mut content = self.0.lock();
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
        self.disk.read(&self.path.join(name))
    }

    fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.disk.0.lock().files.insert(self.path.join(name), bytes.into());
        Ok(())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut content = self.disk.0.lock();
        let bytes = content.files.remove(&self.path.join(from)).ok_or(io::ErrorKind::NotFound)?;
        content.files.insert(self.path.join(to), bytes);
        Ok(())
    }
}

impl OpenDirectory {
    fn writable(&self) -> io::Result<MutexGuard<'_, Content>> {
        let mut content = self.disk.0.lock();
        content.has_failed_last_write = content.fault.is_some();
        if content.fault == Some(DiskFault::ReadOnly) || matches!(content.power, Power::Off) {
            return Err(io::ErrorKind::ReadOnlyFilesystem.into());
        }
        Ok(content)
    }
}

impl SaveDirectory for OpenDirectory {
    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.disk.list(&self.path))
    }

    fn read(&self, name: &str, bytes: &mut Vec<u8>) -> io::Result<()> {
        bytes.extend(StateDirectory::read(self, name)?);
        Ok(())
    }

    fn append(&self, name: &str, length: u64, bytes: &[u8]) -> io::Result<()> {
        let mut content = self.writable()?;
        let mut stored = if content.fault == Some(DiskFault::Full) { bytes.len() / 2 } else { bytes.len() };
        if let Power::Failing(random) = &mut content.power {
            stored = random.index(stored + 1);
            content.power = Power::Off;
        }
        let is_synced = content.fault.is_none() && matches!(content.power, Power::On);
        let file = content.files.entry(self.path.join(name)).or_default();
        if file.len() as u64 != length {
            return Err(io::Error::other("the file is not as long as what was written to it"));
        }
        file.extend_from_slice(&bytes[..stored]);
        content.written_bytes += stored as u64;
        if is_synced { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) }
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        drop(self.writable()?);
        StateDirectory::rename(self, from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.writable()?.files.remove(&self.path.join(name));
        Ok(())
    }
}

impl Drop for OpenDirectory {
    fn drop(&mut self) {
        self.disk.0.lock().open.retain(|open| *open != self.path);
    }
}
