//! Keeps files for the operator that may have the only copy of an acknowledged write. The node never removes them.
//!
//! A *set* consists of hard links to all files at one moment. So it takes no time, and no space until the next rewrite.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use swimring_proto::report::SetAside;

use super::Files;
use crate::replica::saving::blocks::FileName;

/// Follows the name of a file, and precedes the number of its set.
const ASIDE: &str = ".aside-";

const SETS_MAX: usize = 8;

/// The number of the set to which a file belongs.
pub(super) fn set_of(name: &str) -> Option<u64> {
    let (original, set) = name.split_once(ASIDE)?;
    FileName::parse(original).and(set.parse().ok())
}

impl Files {
    /// Makes the next write set all files aside first. It fails for as long as earlier sets take `bytes_max` or more.
    pub(in crate::store) fn note_overruled(&mut self, bytes_max: u64) {
        self.overruled = Some(Overruled { bytes_max });
    }

    /// Takes all files out of use, because they are those of another cluster. They are set aside if they have values.
    pub(in crate::store) fn disown(&mut self, has_values: bool) -> io::Result<()> {
        let number = self.next_number - 1;
        let names = self.files.iter().filter(|file| !file.is_removed).map(|file| &file.name);
        let present = self.directory.list()?;
        for name in self.obsolete.iter().chain(names).map(FileName::to_string).filter(|name| present.contains(name)) {
            if has_values {
                self.directory.rename(&name, &format!("{name}{ASIDE}{number}"))?;
            } else {
                self.directory.remove(&name)?;
            }
        }
        self.obsolete.clear();
        self.files.clear();
        self.damaged_bytes = 0;
        Ok(())
    }

    /// `directory` is the path of the files.
    pub(in crate::store) fn report_aside(&self, directory: &Path) -> io::Result<Vec<SetAside>> {
        let mut sets = Vec::from_iter(self.sets_aside()?.into_values());
        for set in &mut sets {
            set.path = std::path::absolute(directory.join(&set.path))?.display().to_string();
        }
        Ok(sets)
    }

    fn sets_aside(&self) -> io::Result<BTreeMap<u64, SetAside>> {
        let mut names = self.directory.list()?;
        names.sort();
        let mut sets: BTreeMap<u64, SetAside> = BTreeMap::new();
        for name in names {
            let Some(number) = set_of(&name) else { continue };
            let set = sets.entry(number).or_default();
            set.bytes += self.directory.size(&name)?;
            set.path = name;
        }
        Ok(sets)
    }

    /// After a crash in between, the next process completes the same set.
    pub(super) fn set_aside_if_overruled(&mut self) -> io::Result<()> {
        let Some(Overruled { bytes_max }) = self.overruled else { return Ok(()) };
        let number = self.next_number - 1;
        let mut earlier = self.sets_aside()?;
        earlier.remove(&number);
        let bytes: u64 = earlier.values().map(|set| set.bytes).sum();
        if earlier.len() >= SETS_MAX || bytes >= bytes_max {
            return Err(io::Error::other(format!(
                "more files have to be set aside, and the limit of {SETS_MAX} sets or {bytes_max} bytes is reached; \
                 export and remove the files *{ASIDE}*, or move them elsewhere"
            )));
        }
        let present = self.directory.list()?;
        for name in self.files.iter().map(|file| file.name.to_string()).filter(|name| present.contains(name)) {
            let link = format!("{name}{ASIDE}{number}");
            self.directory.remove(&link)?;
            self.directory.link(&name, &link)?;
        }
        tracing::warn!(
            files = format!("*{ASIDE}{number}"),
            "the cluster has gone on without this node's saved values, which may have acknowledged writes: the node has \
             set their files aside; `swimring status` says how to export them"
        );
        self.is_open = false;
        self.overruled = None;
        Ok(())
    }
}

/// The files still have to be set aside.
#[derive(Copy, Clone, Debug)]
pub(super) struct Overruled {
    bytes_max: u64,
}
