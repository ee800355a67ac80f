//! The files in which a store saves its values: which there are, which one is appended to, and when they go. Everything here waits for
//! the disk.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;

use swimring_runtime::os::system::{SaveDirectory, System};

pub(super) use self::reading::Series;
use crate::replica::saving::blocks::{Batch, FileName};
use crate::replica::saving::notes::EarlierFile;

mod aside;
pub(super) mod offline;
mod reading;

/// A batch that would take a file beyond so many bytes begins the next one. A start reads one file at a time into memory.
const FILE_BYTES_MAX: u64 = 32 << 20;
/// The same under a small budget.
const FILE_BYTES_MIN: u64 = 4 << 20;
/// Each start begins a file. Each counts as so many bytes more, so that small ones do not pile up.
const FILE_WEIGHT_BYTES: u64 = 256 << 10;
/// What is appended to the names of files that are kept for the operator.
const OUTDATED: &str = ".outdated";
const DAMAGED: &str = ".damaged";

struct File {
    name: FileName,
    /// Up to where it has to be whole.
    bytes: u64,
    /// It is kept under this ending instead of being removed.
    kept_as: Option<&'static str>,
    /// Whether it is known to be gone. Stamps name it until a rewrite has replaced it, so that the next start knows it too.
    is_removed: bool,
}

impl File {
    fn new(name: FileName, bytes: u64) -> Self {
        Self { name, bytes, kept_as: None, is_removed: false }
    }
}

/// How much the files take.
#[derive(Copy, Clone, Debug)]
pub(super) struct Size {
    pub(super) bytes: u64,
    files: usize,
    /// Whether files wait for their removal. They do not count.
    pub(super) has_superseded: bool,
}

impl Size {
    /// What counts towards the next rewrite, in bytes.
    pub(super) fn weight(self) -> u64 {
        self.bytes + self.files as u64 * FILE_WEIGHT_BYTES
    }
}

/// The files of one process.
pub(super) struct Files {
    directory: Box<dyn SaveDirectory>,
    system: Arc<dyn System>,
    node: String,
    /// The oldest first.
    files: Vec<File>,
    /// Files that an earlier rewrite has replaced, and that are still there.
    obsolete: Vec<FileName>,
    /// Files that the last rewrite has replaced, the oldest first. They are removed between later batches.
    superseded: VecDeque<FileName>,
    /// Whether the last file may be appended to.
    is_open: bool,
    /// How many files were there when the last rewrite began.
    replaced: usize,
    is_rewriting: bool,
    /// The number of the last file of the last complete rewrite, if this process has made one.
    rewritten_until: u64,
    next_number: u64,
    file_bytes_max: u64,
    overruled: Option<aside::Overruled>,
    /// How many bytes were damaged when the files were read.
    pub(super) damaged_bytes: u64,
}

impl Files {
    /// Keeps new files so short that a start has room for one beside a full store.
    pub(super) fn fit_into(&mut self, spare_bytes: usize) {
        self.file_bytes_max = (spare_bytes as u64 / 2).clamp(FILE_BYTES_MIN, FILE_BYTES_MAX);
    }

    pub(super) fn bytes(&self) -> u64 {
        self.files.iter().filter(|file| !file.is_removed).map(|file| file.bytes).sum()
    }

    pub(super) fn size(&self) -> Size {
        Size { bytes: self.bytes(), files: self.files.len(), has_superseded: !self.superseded.is_empty() }
    }

    /// Whether some files are damaged, outdated, or those of another node.
    pub(super) fn are_to_be_replaced(&self) -> bool {
        self.files.iter().any(|file| file.kept_as.is_some() || file.is_removed || file.name.node != self.node)
    }

    /// Keeps the files of a node for the operator once a rewrite has replaced them.
    pub(super) fn note_outdated(&mut self, node: &str) {
        for file in self.files.iter_mut().filter(|file| file.name.node == node) {
            file.kept_as.get_or_insert(OUTDATED);
        }
    }

    /// The names of the files that have vanished since the last call.
    pub(super) fn find_removed(&mut self) -> io::Result<Vec<String>> {
        let listed = BTreeSet::from_iter(self.directory.list()?);
        let mut removed = Vec::new();
        for file in self.files.iter_mut().filter(|file| !file.is_removed && file.bytes > 0) {
            let name = file.name.to_string();
            if !listed.contains(&name) {
                file.is_removed = true;
                removed.push(name);
            }
        }
        Ok(removed)
    }

    /// Removes a file, or renames it if it is to be kept.
    fn retire(&mut self, at: usize) -> io::Result<()> {
        let name = self.files[at].name.to_string();
        match self.files[at].kept_as {
            Some(ending) => self.keep_as(&name, ending)?,
            None => self.directory.remove(&name)?,
        }
        self.files.remove(at);
        self.replaced -= usize::from(at < self.replaced);
        Ok(())
    }

    fn keep_as(&self, name: &str, ending: &str) -> io::Result<()> {
        match self.directory.rename(name, &format!("{name}{ending}")) {
            Err(problem) if problem.kind() == io::ErrorKind::NotFound => Ok(()),
            renamed => renamed,
        }
    }

    /// Removes the files that were outdated at an earlier start, so that they do not pile up.
    fn remove_outdated(&self) -> io::Result<()> {
        let is_outdated = |name: &&String| name.strip_suffix(OUTDATED).and_then(FileName::parse).is_some();
        for name in self.directory.list()?.iter().filter(is_outdated) {
            tracing::info!(file = name, "the node removes an outdated file with saved values");
            self.directory.remove(name)?;
        }
        Ok(())
    }

    /// Lets a rewrite begin in a new file.
    pub(super) fn begin_rewrite(&mut self) {
        self.replaced = self.files.len();
        self.is_rewriting = true;
        self.is_open = false;
    }

    /// Writes a batch. After the last one of a rewrite, the files before it no longer count.
    pub(super) fn write(&mut self, batch: &Batch) -> io::Result<()> {
        self.set_aside_if_overruled()?;
        while let Some(name) = self.obsolete.last() {
            self.keep_as(&name.to_string(), OUTDATED)?;
            self.obsolete.pop();
        }
        let has_room = self.files.last().is_some_and(|file| file.bytes + batch.len() as u64 <= self.file_bytes_max);
        if !std::mem::take(&mut self.is_open) || !has_room {
            let name = FileName { node: self.node.clone(), number: self.next_number, marker: self.system.seed() };
            self.next_number += 1;
            self.files.push(File::new(name, 0));
        }
        let ends_rewrite = batch.trailer.rewritten == Some(true);
        let (file, earlier) = self.files.split_last_mut().expect("there is an open file");
        let earlier = earlier[if ends_rewrite { self.replaced } else { 0 }..].iter();
        let earlier = earlier.filter(|earlier| earlier.name.node == self.node).map(|earlier| EarlierFile {
            number: earlier.name.number,
            marker: earlier.name.marker,
            bytes: earlier.bytes,
        });
        let blocks = batch.encode(file.name.marker, earlier.collect());
        let parts = Vec::from_iter(blocks.iter().map(|part| &**part));
        self.directory.append_parts(&file.name.to_string(), file.bytes, &parts)?;
        file.bytes += parts.iter().map(|part| part.len() as u64).sum::<u64>();
        self.is_open = true;
        if ends_rewrite { self.end_rewrite() } else { Ok(()) }
    }

    fn end_rewrite(&mut self) -> io::Result<()> {
        self.is_rewriting = false;
        self.rewritten_until = self.next_number - 1;
        if self.files.iter().any(|file| file.kept_as == Some(OUTDATED)) {
            self.remove_outdated()?;
        }
        if !self.are_to_be_replaced() {
            let replaced = self.files.drain(..std::mem::take(&mut self.replaced));
            self.superseded.extend(replaced.map(|file| file.name));
        }
        // The oldest first: 0.1.2 reads all files, and without a later one, an earlier one would bring back what was deleted.
        while self.replaced > 0 {
            self.retire(0)?;
        }
        Ok(())
    }

    /// Removes up to so many of the files that the last rewrite has replaced.
    pub(super) fn remove_superseded(&mut self, count: usize) -> io::Result<Size> {
        for _ in 0..count.min(self.superseded.len()) {
            self.directory.remove(&self.superseded[0].to_string())?;
            self.superseded.pop_front();
        }
        Ok(self.size())
    }

    /// Removes what an unfinished rewrite has written. Otherwise attempts would fill the room that the next one needs.
    pub(super) fn undo_rewrite(&mut self) -> io::Result<()> {
        while self.is_rewriting && self.files.len() > self.replaced {
            self.retire(self.files.len() - 1)?;
        }
        Ok(())
    }

    /// Makes room for a rewrite on a disk that the node's own files may have filled. Removes the outdated ones, and then the latest
    /// until the rest has at most `bytes_max`. The rest is an earlier state of the store, and has the last complete rewrite.
    pub(super) fn make_room(&mut self, bytes_max: u64) -> io::Result<()> {
        self.remove_outdated()?;
        while self.bytes() > bytes_max
            && self.overruled.is_none()
            && let [_, .., last] = &self.files[..]
            && last.name.node == self.node
            && last.name.number > self.rewritten_until
            && last.kept_as.is_none()
        {
            tracing::warn!(file = %last.name, "the node's own files fill the disk; it removes the latest one to write all values again");
            self.retire(self.files.len() - 1)?;
        }
        Ok(())
    }
}
