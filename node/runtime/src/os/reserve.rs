//! Disk space that is set aside, so that a file can still be replaced atomically when the disk is full.
//!
//! The reserve consists of two files. On a full disk, one of them is overwritten, which needs no new blocks, and then swaps
//! names with the replaced file. The first such swap leaves a spare that is too short, which is why there is a second one.
//! A file system that copies on write needs new blocks anyway, so the reserve does not help there.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;

use super::atomic_file::{move_into_place, sync_directory_of, vacant_path_beside};

/// How much a file may grow while the disk is full.
const HEADROOM: usize = 32 * 1024;

/// The space for the next versions of one secret file, whose readers ignore trailing spaces.
pub(super) struct Reserve<'a> {
    path: &'a Path,
}

impl<'a> Reserve<'a> {
    pub(super) fn of(path: &'a Path) -> Self {
        Self { path }
    }

    /// Sets space aside for versions of about this length.
    pub(super) fn provide_for(&self, length: usize) -> io::Result<()> {
        let wanted = (length + HEADROOM).next_multiple_of(HEADROOM);
        for spare in self.spares() {
            if unused_length(&spare).is_none_or(|length| length < wanted) {
                create_filled(&spare, wanted)?;
            }
        }
        Ok(())
    }

    /// Replaces the file without taking new space. Returns false if the reserve has no room for these bytes.
    pub(super) fn replace(&self, bytes: &[u8]) -> io::Result<bool> {
        if !self.path.try_exists()? {
            return Ok(false);
        }
        let has_room = |spare: &PathBuf| unused_length(spare).is_some_and(|length| length >= bytes.len());
        let Some(spare) = self.spares().into_iter().find(has_room) else { return Ok(false) };
        // If the last replacement ended before its sync, a power cut could still give this spare the file's name again.
        sync_directory_of(self.path)?;
        overwrite(&spare, bytes)?;
        self.swap_with(&spare)?;
        Ok(true)
    }

    /// The file exists at all times. No link remains, through which a restored spare would overwrite the file.
    fn swap_with(&self, spare: &Path) -> io::Result<()> {
        let replaced = vacant_path_beside(self.path)?;
        fs::hard_link(self.path, &replaced)?;
        fs::rename(spare, self.path)?;
        move_into_place(&replaced, spare)
    }

    fn spares(&self) -> [PathBuf; 2] {
        ["reserve-1", "reserve-2"].map(|extension| self.path.with_extension(extension))
    }
}

/// The length of a spare that may be overwritten: a plain file of this user without another name.
fn unused_length(spare: &Path) -> Option<usize> {
    let metadata = fs::symlink_metadata(spare).ok()?;
    let is_private = metadata.uid() == rustix::process::geteuid().as_raw() && metadata.mode() & 0o077 == 0;
    let is_unused = metadata.is_file() && metadata.nlink() == 1;
    usize::try_from(metadata.len()).ok().filter(|_| is_private && is_unused)
}

/// The old spare stays until the new one is complete.
fn create_filled(spare: &Path, length: usize) -> io::Result<()> {
    let beside = vacant_path_beside(spare)?;
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(&beside)?;
    if let Err(problem) = file.write_all(&vec![b' '; length]) {
        fs::remove_file(&beside)?;
        return Err(problem);
    }
    fs::rename(&beside, spare)
}

/// Spaces fill the rest, because a shorter file would lose its blocks.
fn overwrite(spare: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::options().write(true).custom_flags(OFlags::NOFOLLOW.bits() as i32).open(spare)?;
    let length = usize::try_from(file.metadata()?.len()).map_err(io::Error::other)?;
    let mut padded = bytes.to_vec();
    padded.resize(length.max(bytes.len()), b' ');
    file.write_all(&padded)?;
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;
    use crate::os::atomic_file;

    fn content(path: &Path) -> String {
        fs::read_to_string(path).unwrap().trim_end().into()
    }

    #[test]
    fn the_reserved_files_take_turns_and_the_current_version_is_never_overwritten() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("state.json");
        let reserve = Reserve::of(&path);
        atomic_file::replace(&path, b"first", true).unwrap();
        reserve.provide_for(5).unwrap();
        let inode = |file: &Path| fs::metadata(file).unwrap().ino();
        let [one, other] = reserve.spares();
        let existing = [inode(&path), inode(&one), inode(&other)];
        for version in ["the second", "a longer third", "4", "the fifth, which is the longest", "the sixth"] {
            let replaced = inode(&path);
            assert!(reserve.replace(version.as_bytes()).unwrap());
            assert_eq!(content(&path), version);
            assert_ne!(inode(&path), replaced);
            assert!(existing.contains(&inode(&path)));
            assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
        }
    }

    #[test]
    fn a_backup_can_be_copied_over_a_directory_whose_reserve_is_in_use() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("state.json");
        let reserve = Reserve::of(&path);
        fs::write(&path, "first").unwrap();
        reserve.provide_for(5).unwrap();
        let [one, other] = reserve.spares();
        let backup = [&path, &one, &other].map(|file| (file, fs::read(file).unwrap()));
        assert!(reserve.replace(b"second").unwrap());
        for (file, bytes) in backup {
            fs::write(file, bytes).unwrap();
        }
        assert_eq!(content(&path), "first");
    }

    #[test]
    fn a_version_that_does_not_fit_changes_nothing_until_the_reserve_has_grown() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("state.json");
        let reserve = Reserve::of(&path);
        fs::write(&path, "first").unwrap();
        assert!(!reserve.replace(b"second").unwrap());
        reserve.provide_for(5).unwrap();
        let large = "x".repeat(3 * HEADROOM);
        assert!(!reserve.replace(large.as_bytes()).unwrap());
        assert_eq!(content(&path), "first");
        reserve.provide_for(2 * HEADROOM).unwrap();
        assert!(reserve.replace(large.as_bytes()).unwrap());
        assert_eq!(content(&path), large);
    }

    #[test]
    fn a_spare_that_is_a_link_or_that_others_can_read_is_created_again_instead_of_overwritten() {
        let spoilers: [fn(&Path, &Path); 3] = [
            |other, spare| symlink(other, spare).unwrap(),
            |other, spare| fs::hard_link(other, spare).unwrap(),
            |other, spare| {
                fs::copy(other, spare).unwrap();
                fs::set_permissions(spare, fs::Permissions::from_mode(0o644)).unwrap();
            },
        ];
        for spoil in spoilers {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join("state.json");
            let other = directory.path().join("other");
            create_filled(&other, 4 * HEADROOM).unwrap();
            let reserve = Reserve::of(&path);
            fs::write(&path, "first").unwrap();
            spoil(&other, &reserve.spares()[0]);
            assert!(!reserve.replace(b"secret").unwrap());
            reserve.provide_for(6).unwrap();
            assert!(reserve.replace(b"secret").unwrap());
            assert_eq!(content(&path), "secret");
            assert_eq!(content(&other), "");
        }
    }
}
