//! Finds where an export goes. Another account that can write to a directory on the way must not redirect it, to replace a file of this
//! account or to read the values.

use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;
use rustix::io::Errno;

/// Most symbolic links in one path, as in Linux.
const LINKS_MAX: usize = 40;

pub(super) enum Destination {
    /// A regular file, which may not exist yet. Its path has no symbolic links, so those stay when the file is replaced.
    File(PathBuf),
    /// A pipe or a device, which must not be replaced by a file.
    Stream(File),
}

impl Destination {
    pub(super) fn find(path: &Path) -> io::Result<Self> {
        Self::find_for(rustix::process::geteuid().as_raw(), path)
    }

    fn find_for(user: u32, path: &Path) -> io::Result<Self> {
        let mut path = std::path::absolute(path)?;
        for _ in 0..LINKS_MAX {
            let Some((link, metadata)) = first_link(&path) else { return Self::at(user, path) };
            // The kernel makes the links in /proc. That to a pipe, as behind /dev/stdout, has no path as its target.
            if !link.starts_with("/proc") {
                check_owner(user, link, &metadata, "symbolic link")?;
            } else if link == path && !fs::metadata(link)?.is_file() {
                return OpenOptions::new().write(true).open(link).map(Self::Stream);
            }
            let mut followed = link.with_file_name(fs::read_link(link)?);
            followed.extend(path.components().skip(link.components().count()));
            path = followed;
        }
        Err(Errno::LOOP.into())
    }

    /// `path` has no symbolic links.
    fn at(user: u32, path: PathBuf) -> io::Result<Self> {
        let Some(metadata) = fs::symlink_metadata(&path).ok().filter(|metadata| !metadata.is_file()) else {
            return Ok(Self::File(path));
        };
        if metadata.file_type().is_fifo() {
            check_owner(user, &path, &metadata, "pipe")?;
        }
        OpenOptions::new().write(true).custom_flags(OFlags::NOFOLLOW.bits() as i32).open(path).map(Self::Stream)
    }
}

/// The shortest prefix of a path that is a symbolic link.
fn first_link(path: &Path) -> Option<(&Path, Metadata)> {
    let prefixes: Vec<&Path> = path.ancestors().collect();
    let mut existing = prefixes.into_iter().rev().map_while(|path| Some((path, fs::symlink_metadata(path).ok()?)));
    existing.find(|(_, metadata)| metadata.is_symlink())
}

fn check_owner(user: u32, path: &Path, metadata: &Metadata, kind: &str) -> io::Result<()> {
    let owner = metadata.uid();
    if owner == user || owner == 0 {
        return Ok(());
    }
    let problem = format!("{} is a {kind} of another account (user {owner}); choose another path", path.display());
    Err(io::Error::new(ErrorKind::PermissionDenied, problem))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{lchown, symlink};

    use super::*;

    /// Makes sure that the file is not root's, which all accounts trust. Returns its owner.
    fn give_away(path: &Path) -> u32 {
        if rustix::process::geteuid().is_root() {
            lchown(path, Some(1_234), None).unwrap();
        }
        fs::symlink_metadata(path).unwrap().uid()
    }

    fn refusal(user: u32, path: &Path) -> Option<ErrorKind> {
        Destination::find_for(user, path).err().map(|problem| problem.kind())
    }

    #[test]
    fn a_link_is_followed_only_for_its_owner_wherever_it_stands_in_the_path() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().canonicalize().unwrap();
        fs::create_dir(root.join("real")).unwrap();
        for (link, target) in [("file", "real/dump"), ("folder", "real"), ("chain", "file"), ("circle", "circle")] {
            symlink(target, root.join(link)).unwrap();
        }
        let owner = give_away(&root.join("file"));
        give_away(&root.join("folder"));
        for path in ["file", "folder/dump", "chain"].map(|path| root.join(path)) {
            assert_eq!(refusal(owner + 1, &path), Some(ErrorKind::PermissionDenied), "{path:?}");
            let found = Destination::find_for(owner, &path).unwrap();
            assert!(matches!(found, Destination::File(found) if found == root.join("real/dump")), "{path:?}");
        }
        assert!(refusal(owner, &root.join("circle")).is_some());
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_named_pipe_of_another_account_gets_no_values_and_an_inherited_pipe_does() {
        let directory = tempfile::tempdir().unwrap();
        let named = directory.path().join("dump");
        rustix::fs::mkfifoat(rustix::fs::CWD, &named, rustix::fs::Mode::RWXU).unwrap();
        let other = give_away(&named) + 1;
        assert_eq!(refusal(other, &named), Some(ErrorKind::PermissionDenied));

        let (_reader, writer) = io::pipe().unwrap();
        let inherited = format!("/dev/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&writer));
        assert!(matches!(Destination::find_for(other, Path::new(&inherited)), Ok(Destination::Stream(_))));
    }
}
