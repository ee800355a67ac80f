//! Prepared directories: how an operator says that a node's directories are the real ones.
//!
//! A node cannot tell a first start from one before its volume is mounted. So `swimring init` writes one random mark into
//! the state and the data directory, and with `--require-init` a node starts only where it finds that, or its own files.

use std::io;
use std::path::{Path, PathBuf};

use swimring_membership::{Name, NodeId};

use crate::host::StartError;
use crate::os::system::System;
use crate::state;

/// The file with the mark.
const MARK: &str = "prepared";
const NEW_MARK: &str = "prepared.new";
/// The ending of data files. Their names begin with that of their node and a dot.
const DATA_ENDING: &str = ".values";

/// The directories of one node.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
pub struct Directories {
    pub state: PathBuf,
    /// `None`: the node saves no values.
    pub data: Option<PathBuf>,
}

/// The node whose directories these should be.
#[derive(Copy, Clone, Debug)]
pub(crate) struct Owner<'a> {
    pub(crate) id: NodeId,
    pub(crate) name: &'a Name,
}

#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Role {
    State,
    Data,
}

/// What a directory had when it was looked at.
#[derive(Clone, Debug)]
pub struct Directory {
    pub role: Role,
    pub path: PathBuf,
    mark: Option<String>,
    /// The files that a node has written there.
    files: Vec<String>,
    /// Whether a node has used it only in the other role.
    is_swapped: bool,
}

impl Role {
    pub fn noun(self) -> &'static str {
        match self {
            Self::State => "state directory",
            Self::Data => "data directory",
        }
    }

    fn is_written_by_node(self, file: &str) -> bool {
        match self {
            Self::State => file == state::FILE,
            Self::Data => file.ends_with(DATA_ENDING),
        }
    }

    fn other(self) -> Self {
        match self {
            Self::State => Self::Data,
            Self::Data => Self::State,
        }
    }

    /// What to do if a directory of another node is meant to be here.
    fn way_to_take_over(self) -> &'static str {
        match self {
            Self::State => "If they are, check the node's name and credentials",
            Self::Data => "To use these files here all the same, run `swimring init` with the node's options",
        }
    }

    fn failure(self, path: &Path, source: io::Error) -> StartError {
        match self {
            Self::State => StartError::State { path: path.into(), source },
            Self::Data => StartError::Saved { path: path.into(), source },
        }
    }
}

impl Directory {
    /// Creates nothing, because a node that refuses to start must leave nothing below a mount point.
    fn inspect(system: &dyn System, role: Role, path: &Path) -> Result<Self, StartError> {
        let failure = |source| role.failure(path, source);
        let mut files = system.list_files(path).map_err(failure)?;
        let mark = files.iter().any(|file| file == MARK).then(|| system.read_file(&path.join(MARK)));
        let mark = mark.transpose().map_err(failure)?.map(|bytes| String::from_utf8_lossy(&bytes).trim().to_owned());
        let had_other_role = files.iter().any(|file| role.other().is_written_by_node(file));
        files.retain(|file| role.is_written_by_node(file));
        let is_swapped = had_other_role && files.is_empty();
        Ok(Self { role, path: path.into(), mark: mark.filter(|mark| !mark.is_empty()), files, is_swapped })
    }

    /// One that a node has used counts too, so that a running cluster can turn `--require-init` on.
    pub fn is_prepared(&self) -> bool {
        self.mark.is_some() || !self.files.is_empty()
    }

    /// A data directory with a mark may have the files of another node, which an operator has put there.
    fn is_of_other_node(&self, system: &dyn System, owner: Owner<'_>) -> Result<bool, StartError> {
        if self.files.is_empty() {
            return Ok(false);
        }
        if self.role == Role::Data {
            let own = format!("{}.", owner.name);
            return Ok(self.mark.is_none() && !self.files.iter().any(|file| file.starts_with(&own)));
        }
        let stored = system.read_file(&self.path.join(state::FILE));
        Ok(state::is_of_other_node(&stored.map_err(|source| self.role.failure(&self.path, source))?, owner.id))
    }

    fn write_mark(&self, system: &dyn System, mark: &str) -> io::Result<()> {
        let line = format!("{mark}\n");
        if self.role == Role::State {
            return system.state(&self.path)?.replace(MARK, line.as_bytes());
        }
        let directory = system.saved(&self.path)?;
        directory.remove(NEW_MARK)?;
        directory.append(NEW_MARK, 0, line.as_bytes())?;
        directory.rename(NEW_MARK, MARK)
    }

    fn describe(&self) -> String {
        let path = std::path::absolute(&self.path).unwrap_or_else(|_| self.path.clone());
        format!("the {} {}", self.role.noun(), path.display())
    }
}

impl Directories {
    /// Fails unless all are prepared, and belong together. `owner`: `None` if the node's credentials are not at hand.
    pub(crate) fn check(&self, system: &dyn System, owner: Option<Owner<'_>>) -> Result<(), StartError> {
        for directory in self.inspect(system)? {
            if !directory.is_prepared() {
                return Err(StartError::NotPrepared { directory: directory.describe() });
            }
            if let Some(owner) = owner
                && directory.is_of_other_node(system, owner)?
            {
                let why = format!("{} is that of another node than {}", directory.describe(), owner.name);
                return Err(StartError::WrongDirectory { why, otherwise: directory.role.way_to_take_over() });
            }
        }
        Ok(())
    }

    /// Gives all the same mark, and changes no other file. Returns them as they were before.
    pub fn prepare(&self, system: &dyn System) -> Result<Vec<Directory>, StartError> {
        let directories = self.inspect(system)?;
        let mark = directories.iter().find_map(|directory| directory.mark.clone());
        let mark = mark.unwrap_or_else(|| format!("{:016x}{:016x}", system.seed(), system.seed()));
        for directory in directories.iter().filter(|directory| directory.mark.is_none()) {
            match directory.write_mark(system, &mark) {
                // A running node has it, and it counts as prepared without a mark.
                Err(held) if held.kind() == io::ErrorKind::WouldBlock && directory.is_prepared() => {}
                written => {
                    written.map_err(|source| StartError::CannotPrepare { directory: directory.describe(), source })?
                }
            }
        }
        Ok(directories)
    }

    /// Fails if their marks differ, or if they are swapped.
    fn inspect(&self, system: &dyn System) -> Result<Vec<Directory>, StartError> {
        let state = Directory::inspect(system, Role::State, &self.state)?;
        let Some(data) = &self.data else { return Ok(vec![state]) };
        let data = Directory::inspect(system, Role::Data, data)?;
        if state.mark.is_some() && data.mark.is_some() && state.mark != data.mark {
            let why = format!("{} and {} were not prepared together", state.describe(), data.describe());
            let otherwise = "To use the data directory here all the same, remove its file `prepared`, and run \
                             `swimring init` with the node's options";
            return Err(StartError::WrongDirectory { why, otherwise });
        }
        if state.is_swapped && data.is_swapped {
            let why = format!("{} and {} have each other's files", state.describe(), data.describe());
            return Err(StartError::WrongDirectory { why, otherwise: "If they are, swap --state and --save" });
        }
        Ok(vec![state, data])
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::os::system::OperatingSystem;

    const ID: NodeId = NodeId::from_u128(7);

    fn directories(root: &Path, state: &str, data: &str) -> Directories {
        Directories { state: root.join(state), data: Some(root.join(data)) }
    }

    fn check(directories: &Directories) -> Result<(), StartError> {
        directories.check(&OperatingSystem, Some(Owner { id: ID, name: &Name::new("a").unwrap() }))
    }

    /// Leaves the files that a node of any release does.
    fn used_by(root: &Path, name: &str, id: NodeId) -> Directories {
        let used = directories(root, &format!("{name}-state"), &format!("{name}-data"));
        let data = used.data.as_ref().unwrap();
        for directory in [&used.state, data] {
            fs::create_dir(directory).unwrap();
        }
        fs::write(used.state.join(state::FILE), format!(r#"{{"id":"{id}","boot":1,"contacts":[]}}"#)).unwrap();
        fs::write(data.join(format!("{name}.00000001.0000000000000001.values")), "").unwrap();
        used
    }

    #[test]
    fn a_check_refuses_missing_directories_and_does_not_create_them() {
        let root = tempfile::tempdir().unwrap();
        let own = directories(root.path(), "state", "data");
        assert!(matches!(check(&own), Err(StartError::NotPrepared { .. })));
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 0);
        own.prepare(&OperatingSystem).unwrap();
        check(&own).unwrap();
        for (state, data) in [("state", "unmounted"), ("unmounted", "data")] {
            assert!(matches!(check(&directories(root.path(), state, data)), Err(StartError::NotPrepared { .. })));
        }
    }

    #[test]
    fn directories_that_were_prepared_apart_are_refused_and_not_prepared_again() {
        let root = tempfile::tempdir().unwrap();
        for (state, data) in [("a-state", "a-data"), ("b-state", "b-data")] {
            directories(root.path(), state, data).prepare(&OperatingSystem).unwrap();
        }
        let mixed = directories(root.path(), "a-state", "b-data");
        assert!(matches!(check(&mixed), Err(StartError::WrongDirectory { .. })));
        assert!(matches!(mixed.prepare(&OperatingSystem), Err(StartError::WrongDirectory { .. })));
    }

    #[test]
    fn a_new_disk_gets_the_mark_of_the_other_directory() {
        let root = tempfile::tempdir().unwrap();
        directories(root.path(), "state", "data").prepare(&OperatingSystem).unwrap();
        for (state, data) in [("state", "new-data"), ("new-state", "data"), ("state", "state")] {
            let replaced = directories(root.path(), state, data);
            replaced.prepare(&OperatingSystem).unwrap();
            check(&replaced).unwrap();
        }
    }

    #[test]
    fn used_directories_count_as_prepared_for_their_own_node() {
        let root = tempfile::tempdir().unwrap();
        let own = used_by(root.path(), "a", ID);
        let other = used_by(root.path(), "ab", NodeId::from_u128(8));
        check(&own).unwrap();
        for mixed in [Directories { state: other.state, ..own.clone() }, Directories { data: other.data, ..own }] {
            assert!(matches!(check(&mixed), Err(StartError::WrongDirectory { .. })), "{mixed:?}");
        }
    }

    #[test]
    fn used_directories_are_refused_in_each_other_s_place() {
        let root = tempfile::tempdir().unwrap();
        used_by(root.path(), "a", ID).prepare(&OperatingSystem).unwrap();
        let swapped = directories(root.path(), "a-data", "a-state");
        assert!(matches!(check(&swapped), Err(StartError::WrongDirectory { .. })));
    }

    #[test]
    fn the_directories_of_a_running_node_need_no_mark() {
        let root = tempfile::tempdir().unwrap();
        let own = used_by(root.path(), "a", ID);
        let _held = OperatingSystem.state(&own.state).unwrap();
        assert!(own.prepare(&OperatingSystem).unwrap().iter().all(Directory::is_prepared));
    }
}
