//! Finds and reads the files that `data export --from` names. It takes no lock, and changes nothing.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use swimring_runtime::os::system::{OperatingSystem, SaveDirectory};
use swimring_values::store::{SavedValues, suffix_of_saved_file};

use crate::command::{Failure, WRONG_USAGE};

/// What the files of all paths contain.
pub(super) struct Contents {
    pub(super) values: SavedValues,
    pub(super) is_damaged: bool,
}

impl Contents {
    pub(super) fn read(paths: &[PathBuf]) -> Result<Self, Failure> {
        let mut contents = Self { values: SavedValues::new(Arc::new(OperatingSystem)), is_damaged: false };
        for path in paths {
            let cannot_read = |problem| Failure(WRONG_USAGE, format!("cannot read {}: {problem}", path.display()));
            contents.add(path).map_err(cannot_read)?;
        }
        Ok(contents)
    }

    fn add(&mut self, path: &Path) -> io::Result<()> {
        let set = if fs::metadata(path)?.is_dir() { FileSet::current_in(path)? } else { FileSet::around(path)? };
        let suffix = set.suffix.clone();
        let left_out = self.values.read(Box::new(set))?;
        for name in &left_out.replaced_files {
            errln!(
                "swimring: left out {name}{suffix}, which later files replace; to export it, copy it to an empty directory"
            );
        }
        if left_out.damaged_bytes > 0 {
            self.is_damaged = true;
            errln!(
                "swimring: {}: {} bytes of these files are damaged or missing, so values may be absent or outdated",
                path.display(),
                left_out.damaged_bytes
            );
        }
        Ok(())
    }
}

/// `None` if the path does not have the name of a saved file.
pub(super) fn suffix_of(path: &Path) -> Option<&str> {
    suffix_of_saved_file(path.file_name()?.to_str()?)
}

/// The saved files of a directory that have one suffix. They appear under their names without it.
struct FileSet {
    directory: PathBuf,
    suffix: String,
}

impl FileSet {
    /// The files with which a node would start. Tells the operator of the others.
    fn current_in(directory: &Path) -> io::Result<Self> {
        let mut sets = names_by_suffix(directory)?;
        let has_current = sets.remove("").is_some();
        for name in sets.values().filter_map(|names| names.iter().min()) {
            let file = directory.join(name);
            errln!("swimring: left out files that were set aside; to export them, use --from {}", file.display());
        }
        if !has_current {
            return Err(io::Error::other(
                "it has no files named *.values; name the directory of --save, or one saved file",
            ));
        }
        Ok(Self { directory: directory.into(), suffix: String::new() })
    }

    /// The set to which a file belongs.
    fn around(file: &Path) -> io::Result<Self> {
        let misnamed = || {
            io::Error::other("the name of a saved file begins with NODE.NUMBER.MARKER.values, and must not be changed")
        };
        let suffix = suffix_of(file).ok_or_else(misnamed)?;
        Ok(Self { directory: file.with_file_name("."), suffix: suffix.into() })
    }
}

fn names_by_suffix(directory: &Path) -> io::Result<BTreeMap<String, Vec<String>>> {
    let mut sets: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for file in fs::read_dir(directory)? {
        let name = file?.file_name().to_string_lossy().into_owned();
        if let Some(suffix) = suffix_of_saved_file(&name) {
            sets.entry(suffix.into()).or_default().push(name);
        }
    }
    Ok(sets)
}

impl SaveDirectory for FileSet {
    fn list(&self) -> io::Result<Vec<String>> {
        let names = names_by_suffix(&self.directory)?.remove(&self.suffix).unwrap_or_default();
        Ok(names.iter().filter_map(|name| name.strip_suffix(&self.suffix)).map(String::from).collect())
    }

    fn read(&self, name: &str, bytes: &mut Vec<u8>) -> io::Result<()> {
        File::open(self.directory.join(format!("{name}{}", self.suffix)))?.read_to_end(bytes).map(drop)
    }

    fn append(&self, _: &str, _: u64, _: &[u8]) -> io::Result<()> {
        Err(ErrorKind::ReadOnlyFilesystem.into())
    }

    fn rename(&self, _: &str, _: &str) -> io::Result<()> {
        Err(ErrorKind::ReadOnlyFilesystem.into())
    }

    fn remove(&self, _: &str) -> io::Result<()> {
        Err(ErrorKind::ReadOnlyFilesystem.into())
    }
}
