//! The files in which a store saves its values: which there are, which one is appended to, and when they go. Everything here waits for
//! the disk.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use super::content;
use crate::transport::system::{SaveDirectory, System};
use crate::values::replica::saving::log::{Batch, FileName};
use crate::values::replica::saving::reading::Reader;

/// After so many bytes, the next file begins. A start reads one file at a time into memory.
const FILE_BYTES_MAX: u64 = 32 << 20;
/// What is appended to the names of files that are kept for the operator.
const OUTDATED: &str = ".outdated";
const DAMAGED: &str = ".damaged";

struct File {
    name: FileName,
    bytes: u64,
    /// It is kept under this ending instead of being removed.
    kept_as: Option<&'static str>,
}

/// The files of one process.
pub(super) struct Files {
    directory: Box<dyn SaveDirectory>,
    system: Arc<dyn System>,
    node: String,
    /// The oldest first.
    files: Vec<File>,
    /// Whether the last file may be appended to.
    is_open: bool,
    /// How many files were there when the last rewrite began.
    replaced: usize,
    is_rewriting: bool,
    next_number: u64,
    /// How many bytes were damaged when the files were read.
    pub(super) damaged_bytes: u64,
}

impl Files {
    /// Reads all files, those of each node by themselves.
    pub(super) fn read(
        directory: Box<dyn SaveDirectory>,
        system: Arc<dyn System>,
        node: String,
    ) -> io::Result<(Self, BTreeMap<String, Reader>)> {
        let mut names: Vec<FileName> = directory.list()?.iter().filter_map(|name| FileName::parse(name)).collect();
        names.sort();
        let next_number = names.iter().map(|name| name.number.saturating_add(1)).max().unwrap_or(1);
        let (mut readers, mut files, mut bytes, mut damaged_bytes) = (BTreeMap::new(), Vec::new(), Vec::new(), 0);
        for name in names {
            let about = |problem: &dyn std::fmt::Display| io::Error::other(format!("{name}: {problem}"));
            bytes.clear();
            let unread = match directory.read(&name.to_string(), &mut bytes) {
                Err(problem) if problem.kind() == io::ErrorKind::PermissionDenied => return Err(about(&problem)),
                read => read.err(),
            };
            let new = || Reader::new(system.now(), system.time_of_day(), system.seed(), content);
            let damage = readers
                .entry(name.node.clone())
                .or_insert_with(new)
                .read(name.marker, &bytes)
                .map_err(|later| about(&later))?;
            let is_damaged = damage.within > 0 || unread.is_some() || damage.at_end == bytes.len() && !bytes.is_empty();
            if is_damaged {
                damaged_bytes += (damage.within + damage.at_end).max(1) as u64;
                let (bytes, problem) = (damage.within + damage.at_end, unread.map(|problem| problem.to_string()));
                tracing::warn!(file = %name, bytes, problem, "a file with saved values is damaged; the node uses the rest of it");
            } else if damage.at_end > 0 {
                tracing::info!(file = %name, bytes = damage.at_end, "the end of a file with saved values is torn; the node uses the rest of it");
            }
            files.push(File { name, bytes: bytes.len() as u64, kept_as: is_damaged.then_some(DAMAGED) });
        }
        Ok((
            Self {
                directory,
                system,
                node,
                files,
                is_open: false,
                replaced: 0,
                is_rewriting: false,
                next_number,
                damaged_bytes,
            },
            readers,
        ))
    }

    pub(super) fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.bytes).sum()
    }

    /// Notes that the files of a node must not be read again.
    pub(super) fn note_outdated(&mut self, node: &str) {
        self.files.iter_mut().filter(|file| file.name.node == node).for_each(|file| file.kept_as = Some(OUTDATED));
    }

    /// Renames the outdated files, in place of those that were outdated at an earlier start.
    fn set_aside(&mut self) -> io::Result<()> {
        let is_outdated = |file: &File| file.kept_as == Some(OUTDATED);
        if !self.files.iter().any(is_outdated) {
            return Ok(());
        }
        let is_earlier = |name: &&String| name.strip_suffix(OUTDATED).and_then(FileName::parse).is_some();
        self.directory.list()?.iter().filter(is_earlier).try_for_each(|name| self.directory.remove(name))?;
        while let Some(at) = self.files.iter().position(is_outdated) {
            self.retire(at)?;
        }
        Ok(())
    }

    /// Removes a file, or renames it if it is to be kept.
    fn retire(&mut self, at: usize) -> io::Result<()> {
        let (name, kept_as) = (self.files[at].name.to_string(), self.files[at].kept_as);
        match kept_as.map_or_else(
            || self.directory.remove(&name),
            |ending| self.directory.rename(&name, &format!("{name}{ending}")),
        ) {
            Err(problem) if problem.kind() != io::ErrorKind::NotFound => return Err(problem),
            _ => self.files.remove(at),
        };
        self.replaced -= usize::from(at < self.replaced);
        Ok(())
    }

    /// Lets a rewrite begin in a new file.
    pub(super) fn begin_rewrite(&mut self) {
        (self.replaced, self.is_rewriting, self.is_open) = (self.files.len(), true, false);
    }

    /// Writes a batch. After the last one of a rewrite, removes the files before it.
    pub(super) fn write(&mut self, batch: &Batch) -> io::Result<()> {
        self.set_aside()?;
        if !std::mem::take(&mut self.is_open) {
            let name = FileName { node: self.node.clone(), number: self.next_number, marker: self.system.seed() };
            self.next_number += 1;
            self.files.push(File { name, bytes: 0, kept_as: None });
        }
        let file = self.files.last_mut().expect("there is an open file");
        let bytes = batch.encode(file.name.marker);
        self.directory.append(&file.name.to_string(), file.bytes, &bytes)?;
        file.bytes += bytes.len() as u64;
        self.is_open = file.bytes < FILE_BYTES_MAX;
        if batch.rewritten != Some(true) {
            return Ok(());
        }
        self.is_rewriting = false;
        // The oldest first: without a later file, an earlier one would bring back what was deleted.
        while self.replaced > 0 {
            self.retire(0)?;
        }
        Ok(())
    }

    /// Removes what an unfinished rewrite has written. Otherwise attempts would fill the room that the next one needs.
    pub(super) fn undo_rewrite(&mut self) -> io::Result<()> {
        while self.is_rewriting && self.files.len() > self.replaced {
            self.retire(self.files.len() - 1)?;
        }
        Ok(())
    }
}
