//! Replaces a file so that a crash leaves either the old or the new content.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// Writes a new file next to the old one, and renames it. The new file keeps the owner of the old one. A secret is
/// readable only by its owner; any other file also keeps its mode.
pub(crate) fn replace(path: &Path, bytes: &[u8], is_secret: bool) -> io::Result<()> {
    let beside = vacant_path_beside(path)?;
    let mut options = fs::OpenOptions::new();
    options.write(true).create_new(true);
    // Set the mode when the file is created, so that no other user can open a secret before.
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let mut file = options.open(&beside)?;
    #[cfg(unix)]
    if let Ok(old) = fs::metadata(path) {
        use std::os::unix::fs::{MetadataExt, fchown};
        // Only root can change the owner, and only root has to.
        _ = fchown(&file, Some(old.uid()), Some(old.gid()));
        if !is_secret {
            file.set_permissions(old.permissions())?;
        }
    }
    file.write_all(bytes)?;
    file.sync_all()?;
    move_into_place(&beside, path)
}

/// The path at which the next version of a file is prepared.
pub(super) fn vacant_path_beside(path: &Path) -> io::Result<PathBuf> {
    let mut beside = path.as_os_str().to_owned();
    beside.push(".new");
    // An interrupted attempt may have left this file. It may also be a link that the directory's owner has put there,
    // to a file of another user: remove it instead of writing through it.
    if let Err(problem) = fs::remove_file(&beside)
        && problem.kind() != io::ErrorKind::NotFound
    {
        return Err(problem);
    }
    Ok(beside.into())
}

pub(super) fn move_into_place(beside: &Path, path: &Path) -> io::Result<()> {
    fs::rename(beside, path)?;
    // Otherwise a power failure may undo the renaming.
    sync_directory_of(path)
}

pub(super) fn sync_directory_of(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), |directory| fs::File::open(directory)?.sync_all())
}
