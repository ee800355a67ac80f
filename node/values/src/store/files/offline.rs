//! Reads saved files without a node, and merges those of several nodes by version.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use swimring_membership::Instant;
use swimring_runtime::os::system::{SaveDirectory, System};

use super::{Files, Series};
use crate::replica::GROUPS_LOG2;
use crate::replica::saving::blocks::FileName;
use crate::replica::saving::notes::Moment;
use crate::replica::stored::budget::Budget;
use crate::replica::stored::cells::Layout;
use crate::replica::stored::entries::{Entries, Merged, StoreLimits};

/// What follows `.values` in the name of a saved file: nothing, unless the file was set aside. `None` for any other file.
pub fn suffix_of_saved_file(name: &str) -> Option<&str> {
    let mut ends = name.match_indices('.').map(|(at, _)| at).chain([name.len()]);
    ends.find(|end| FileName::parse(&name[..*end]).is_some()).map(|end| &name[end..])
}

/// The latest version of each key in the files that were read so far.
pub struct SavedValues {
    system: Arc<dyn System>,
    entries: Entries,
    /// The hash of a fixed key in the cluster of these files.
    hash_sample: Option<u64>,
}

/// What was left out of a directory.
#[derive(Debug)]
#[non_exhaustive]
pub struct LeftOut {
    /// The bytes that are damaged, or in files that are missing.
    pub damaged_bytes: u64,
    /// The names of the files that later ones have replaced.
    pub replaced_files: Vec<String>,
}

impl SavedValues {
    /// Nothing is read yet.
    pub fn new(system: Arc<dyn System>) -> Self {
        let limits = StoreLimits { entries_max: usize::MAX, bytes_max: usize::MAX };
        let entries = Entries::new(Layout::new(GROUPS_LOG2, 0), limits, system.seed());
        Self { system, entries, hash_sample: None }
    }

    /// The entries, with tombstones and expired values. Their deadlines count from 1970.
    pub fn entries(&self) -> &Entries {
        &self.entries
    }

    /// Adds the files of a directory. It only lists and reads them.
    ///
    /// # Errors
    /// If they cannot be read, or are of a later release or of another cluster than the earlier ones.
    pub fn read(&mut self, directory: Box<dyn SaveDirectory>) -> io::Result<LeftOut> {
        let (files, all) = Files::read(directory, Arc::clone(&self.system), String::new(), Budget::UNLIMITED)?;
        if all.is_empty() && files.damaged_bytes == 0 {
            return Err(io::Error::other("the files are empty"));
        }
        for series in all {
            // Another cluster hashes keys differently, so the versions of a key would not meet.
            if let Some(checkpoint) = &series.reader.checkpoint
                && *self.hash_sample.get_or_insert(checkpoint.hash_sample) != checkpoint.hash_sample
            {
                return Err(io::Error::other("the files belong to different clusters; export each cluster by itself"));
            }
            self.merge(series);
        }
        let replaced_files = files.obsolete.iter().map(ToString::to_string).collect();
        Ok(LeftOut { damaged_bytes: files.damaged_bytes, replaced_files })
    }

    fn merge(&mut self, mut series: Series) {
        let written = series.saved().facts.written.unwrap_or_default();
        for group in 0..1 << GROUPS_LOG2 {
            for mut saved in series.reader.entries.take_group(group) {
                saved.change.expires = saved.change.expires.map(|deadline| time_of_day_of(deadline, written));
                let Some(change) = self.entries.adopt_if_large(saved) else { continue };
                let theirs = (change.version, change.is_deleted, change.content.value());
                if self.entries.compare(change.place, change.content.key(), theirs) == Merged::Newer {
                    self.entries.replace(change);
                }
            }
        }
    }
}

/// Files give deadlines by a clock of their own, which has not followed the corrections of the machine's clock.
fn time_of_day_of(deadline: Instant, written: Moment) -> Instant {
    deadline + Duration::from_millis(written.time_of_day_ms) - Duration::from_millis(written.file_time_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadline_follows_a_clock_that_was_set_after_the_node_started() {
        let written = Moment { time: 0, time_of_day_ms: 9_000, file_time_ms: 1_000 };
        assert_eq!(time_of_day_of(Instant::from_millis(1_500), written), Instant::from_millis(9_500));
    }

    #[test]
    fn only_saved_files_have_a_suffix() {
        for suffix in ["", ".aside-12", ".damaged"] {
            assert_eq!(suffix_of_saved_file(&format!("values.00000001.0123456789abcdef.values{suffix}")), Some(suffix));
        }
        assert_eq!(suffix_of_saved_file("values.lock"), None);
    }
}
