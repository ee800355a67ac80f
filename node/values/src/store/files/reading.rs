//! Reads the files of a directory at a start, and finds out which are obsolete, damaged or missing.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use swimring_membership::Instant;
use swimring_runtime::os::system::{SaveDirectory, System};

use super::aside::set_of;
use super::{DAMAGED, FILE_BYTES_MAX, File, Files};
use crate::replica::saving::blocks::FileName;
use crate::replica::saving::notes::Stamp;
use crate::replica::saving::reading::{Ending, Reader, ending};
use crate::replica::saving::start::{Facts, Saved};
use crate::replica::stored::budget::Budget;
use crate::store::content;

/// What was read from the files of one node.
pub(in crate::store) struct Series {
    node: String,
    /// The deadlines of its entries are times of day.
    pub(in crate::store) reader: Reader,
    stamp: Option<Stamp>,
    is_damaged: bool,
}

impl Series {
    pub(in crate::store) fn saved(&self) -> Saved {
        let facts = Facts {
            is_damaged: self.is_damaged,
            written: self.stamp.as_ref().map(|stamp| stamp.written),
            coverage: self.stamp.as_ref().map(|stamp| stamp.coverage).unwrap_or_default(),
            losses: if self.stamp.is_some() { self.reader.losses.clone() } else { None },
        };
        // Files whose checkpoints are all damaged name no members.
        Saved { node: self.node.clone(), checkpoint: self.reader.checkpoint.clone().unwrap_or_default(), facts }
    }
}

impl Files {
    /// Reads all files, those of each node by themselves.
    pub(in crate::store) fn read(
        directory: Box<dyn SaveDirectory>,
        system: Arc<dyn System>,
        node: String,
        budget: Budget,
    ) -> io::Result<(Self, Vec<Series>)> {
        let listed = directory.list()?;
        let mut names: Vec<FileName> = listed.iter().filter_map(|name| FileName::parse(name)).collect();
        names.sort();
        let numbers = names.iter().map(|name| name.number).chain(listed.iter().filter_map(|name| set_of(name)));
        let mut files = Self {
            directory,
            system,
            node,
            files: Vec::new(),
            obsolete: Vec::new(),
            superseded: VecDeque::new(),
            is_open: false,
            replaced: 0,
            is_rewriting: false,
            rewritten_until: 0,
            next_number: numbers.max().unwrap_or(0).saturating_add(1),
            file_bytes_max: FILE_BYTES_MAX,
            overruled: None,
            damaged_bytes: 0,
        };
        let mut all = Vec::new();
        for names in names.chunk_by(|one, other| one.node == other.node) {
            let series = files.read_series(names, budget)?;
            if series.reader.checkpoint.is_some() || !series.reader.entries.is_empty() {
                all.push(series);
            }
        }
        Ok((files, all))
    }

    /// Reads the files of one node.
    fn read_series(&mut self, names: &[FileName], budget: Budget) -> io::Result<Series> {
        let node = names[0].node.clone();
        // The page faults of a new buffer for each file would take longer than reading it.
        let mut buffer = Vec::new();
        let stamped = self.last_stamp(names, &mut buffer)?;
        let mut expected = Vec::new();
        let mut later = names;
        if let Some((at, stamp)) = &stamped {
            for file in &stamp.files {
                let name = FileName { node: node.clone(), number: file.number, marker: file.marker };
                expected.push(File::new(name, file.bytes));
            }
            let is_obsolete = |name: &&FileName| expected.iter().all(|file| file.name != **name);
            for name in names[..*at].iter().filter(is_obsolete) {
                tracing::info!(file = %name, "later files have replaced this one: the node keeps it as `.outdated`");
                self.obsolete.push(name.clone());
            }
            later = &names[*at..];
        }
        expected.extend(later.iter().map(|name| File::new(name.clone(), 0)));

        let mut reader = Reader::new(Instant::ORIGIN, Duration::ZERO, self.system.seed(), content);
        // A reader refuses nothing, but packs its entries more tightly as it nears the budget.
        reader.entries.budget = budget;
        let mut series = Series { node, reader, stamp: stamped.map(|(_, stamp)| stamp), is_damaged: false };
        for mut file in expected {
            if names.contains(&file.name) {
                self.replay(&mut file, &mut series, &mut buffer)?;
            } else if file.bytes > 0 {
                tracing::warn!(file = %file.name, "a file with saved values is missing; the node uses the others");
                self.damaged_bytes += file.bytes;
                file.is_removed = true;
                series.is_damaged = true;
            }
            self.files.push(file);
        }
        series.reader.entries.repack_after_replay();
        if series.is_damaged {
            series.reader.positions = None;
            series.reader.seal = None;
        }
        Ok(series)
    }

    /// The last stamp of a series, and the position of its file. `None` if 0.1.2 has written the last checkpoint.
    fn last_stamp(&self, names: &[FileName], bytes: &mut Vec<u8>) -> io::Result<Option<(usize, Stamp)>> {
        for (at, name) in names.iter().enumerate().rev() {
            self.read_file(name, bytes)?;
            match ending(name.marker, bytes) {
                Ending::Stamped(stamp) => return Ok(Some((at, stamp))),
                Ending::Unstamped => break,
                Ending::Torn => {}
            }
        }
        Ok(None)
    }

    /// Reads as much of a file as it can, and returns why it cannot read the rest.
    fn read_file(&self, name: &FileName, bytes: &mut Vec<u8>) -> io::Result<Option<io::Error>> {
        bytes.clear();
        match self.directory.read(&name.to_string(), bytes) {
            Err(problem) if problem.kind() == io::ErrorKind::PermissionDenied => Err(about(name, &problem)),
            read => Ok(read.err()),
        }
    }

    /// Replays a file, of which [`File::bytes`] should be whole.
    fn replay(&mut self, file: &mut File, series: &mut Series, bytes: &mut Vec<u8>) -> io::Result<()> {
        let name = &file.name;
        let unread = self.read_file(name, bytes)?;
        let damage = series.reader.read(name.marker, bytes).map_err(|later| about(name, &later))?;
        let whole_until = (bytes.len() - damage.at_end) as u64;
        let cut_off = file.bytes.saturating_sub(whole_until);
        let is_damaged = damage.within > 0 || cut_off > 0 || unread.is_some();
        // A power cut can leave a new file without a single whole block.
        let is_unreadable = whole_until == 0 && !bytes.is_empty();
        if is_damaged || is_unreadable {
            let bytes = damage.within as u64 + cut_off.max(damage.at_end as u64);
            let problem = unread.map(|problem| problem.to_string());
            tracing::warn!(file = %name, bytes, problem, "a file with saved values is damaged; the node uses the rest of it");
            self.damaged_bytes += bytes.max(1);
            file.kept_as = Some(DAMAGED);
        } else if damage.at_end > 0 {
            tracing::info!(file = %name, bytes = damage.at_end, "the end of a file with saved values is torn; the node uses the rest of it");
        }
        series.is_damaged |= is_damaged;
        file.bytes = file.bytes.max(whole_until);
        Ok(())
    }
}

fn about(name: &FileName, problem: &dyn std::fmt::Display) -> io::Error {
    io::Error::other(format!("{name}: {problem}"))
}
