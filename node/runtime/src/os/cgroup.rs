//! Reads the memory limit that Linux has set for this process: the lowest one of its cgroup and that group's ancestors.

use std::fs::read_to_string;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use crate::lock::Lock;

/// Version 1 writes "no limit" as a number close to 2^63, which depends on the size of a page.
const UNLIMITED_FROM: u64 = 1 << 60;

static LAST_READ: LazyLock<Lock<Option<u64>>> = LazyLock::new(|| Lock::new(read_limit(Path::new("/"))));

/// The limit in bytes, as it was last read.
pub(super) fn memory_limit() -> Option<u64> {
    *LAST_READ.lock()
}

/// Reads the limit again. That can block while the kernel changes any cgroup.
pub fn read_memory_limit() -> Option<u64> {
    let limit = read_limit(Path::new("/"));
    *LAST_READ.lock() = limit;
    limit
}

/// `root` is the directory that holds `proc` and `sys`.
fn read_limit(root: &Path) -> Option<u64> {
    let groups = read_to_string(root.join("proc/self/cgroup")).ok()?;
    // The paths of other mounts need not be UTF-8.
    let mounts = std::fs::read(root.join("proc/self/mountinfo")).ok()?;
    let mounts = String::from_utf8_lossy(&mounts);
    let files = mounts.lines().filter_map(Mount::parse).filter_map(|mount| mount.limit_files(&groups));
    files.flatten().filter_map(|file| read_bytes(&root.join(file))).min()
}

/// `None` if the file is missing or sets no limit, which version 2 writes as `max`.
fn read_bytes(file: &Path) -> Option<u64> {
    let text = read_to_string(file).ok()?;
    let of_ancestors = text.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit "));
    let bytes = of_ancestors.unwrap_or(&text).trim().parse().ok()?;
    (bytes < UNLIMITED_FROM).then_some(bytes)
}

#[derive(Copy, Clone)]
enum Version {
    V1,
    V2,
}

impl Version {
    /// Above `memory.high`, the kernel throttles a process so much that its peers would declare it dead. `memory.stat` also
    /// has the limits of ancestors that a container cannot see, such as that of a task on ECS.
    fn limit_names(self) -> &'static [&'static str] {
        match self {
            Self::V1 => &["memory.limit_in_bytes", "memory.stat"],
            Self::V2 => &["memory.max", "memory.high"],
        }
    }

    /// The group in a line of `/proc/self/cgroup`, if the line is about this version's memory controller.
    fn group_in(self, line: &str) -> Option<&str> {
        let (_number, rest) = line.split_once(':')?;
        let (controllers, group) = rest.split_once(':')?;
        let is_ours = match self {
            Self::V1 => names_memory(controllers),
            Self::V2 => controllers.is_empty(),
        };
        is_ours.then_some(group)
    }
}

fn names_memory(list: &str) -> bool {
    list.split(',').any(|name| name == "memory")
}

/// A mounted hierarchy of cgroups that can limit memory.
struct Mount {
    version: Version,
    /// The group that is mounted. A container often sees only its own one.
    top_group: String,
    /// Relative to the root directory.
    directory: PathBuf,
}

impl Mount {
    /// Reads a line of `/proc/self/mountinfo`, see proc(5).
    fn parse(line: &str) -> Option<Self> {
        let (mount, file_system) = line.split_once(" - ")?;
        let version = match file_system.split(' ').collect::<Vec<_>>()[..] {
            ["cgroup2", ..] => Version::V2,
            ["cgroup", _source, options] if names_memory(options) => Version::V1,
            _ => return None,
        };
        let mut paths = mount.split(' ').skip(3).map(unescape);
        let top_group = paths.next()?;
        let directory = paths.next()?.strip_prefix('/')?.into();
        Some(Self { version, top_group, directory })
    }

    /// The files with the limits of this process's group and its ancestors. `groups` is the text of `/proc/self/cgroup`.
    fn limit_files(&self, groups: &str) -> Option<Vec<PathBuf>> {
        let group = groups.lines().find_map(|line| self.version.group_in(line))?;
        let below_top = Path::new(group).strip_prefix(&self.top_group).ok()?;
        let directories = below_top.ancestors().map(|group| self.directory.join(group));
        let files_in = |directory: PathBuf| self.version.limit_names().iter().map(move |name| directory.join(name));
        Some(directories.flat_map(files_in).collect())
    }
}

/// `mountinfo` writes spaces and backslashes in octal. The names of systemd's units often have backslashes.
fn unescape(path: &str) -> String {
    path.replace(r"\040", " ").replace(r"\134", r"\")
}

#[cfg(test)]
mod tests {
    use super::*;

    const V2: &str = "30 23 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n";
    const HYBRID: &str = "37 36 0:33 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu\n\
                          40 36 0:36 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n\
                          46 36 0:42 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n";

    /// `files` are below `/sys/fs/cgroup`.
    fn limit(mounts: &str, groups: &str, files: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        };
        write("proc/self/mountinfo", mounts);
        write("proc/self/cgroup", groups);
        for (path, text) in files {
            write(&format!("sys/fs/cgroup/{path}"), text);
        }
        read_limit(root.path())
    }

    #[test]
    fn the_lowest_limit_among_the_ancestors_counts() {
        let files = [
            ("a/memory.max", "3000\n"),
            ("a/b/memory.max", "2000\n"),
            ("a/b/c/memory.max", "max\n"),
            ("a/other/memory.max", "1000\n"),
        ];
        assert_eq!(limit(V2, "0::/a/b/c\n", &files), Some(2000));
    }

    #[test]
    fn the_limit_for_throttling_counts_if_it_is_lower() {
        for (high, expected) in [("1000\n", 1000), ("3000\n", 2000), ("max\n", 2000)] {
            let files = [("a/memory.high", high), ("a/b/memory.max", "2000\n")];
            assert_eq!(limit(V2, "0::/a/b\n", &files), Some(expected));
        }
    }

    #[test]
    fn a_container_with_its_own_namespace_has_its_limit_at_the_top() {
        assert_eq!(limit(V2, "0::/\n", &[("memory.max", "2000\n")]), Some(2000));
    }

    #[test]
    fn version_1_is_read_beside_version_2() {
        let files = [("memory/a/memory.limit_in_bytes", "2000\n"), ("memory/other/memory.limit_in_bytes", "1000\n")];
        assert_eq!(limit(HYBRID, "5:cpu:/other\n4:memory:/a\n0::/\n", &files), Some(2000));
    }

    #[test]
    fn a_container_without_a_namespace_has_only_its_own_group_mounted() {
        let mounts = r"40 36 0:36 /pods/a\134x2db /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory";
        let files = [("memory/memory.limit_in_bytes", "2000\n")];
        assert_eq!(limit(mounts, r"4:memory:/pods/a\x2db", &files), Some(2000));
        assert_eq!(limit(mounts, "4:memory:/pods/other", &files), None);
    }

    #[test]
    fn version_1_tells_a_container_the_limit_of_a_group_above_its_mount() {
        let mounts = "40 36 0:36 /ecs/task/container /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory";
        let files = [
            ("memory/memory.limit_in_bytes", "9223372036854771712\n"),
            ("memory/memory.stat", "cache 0\nhierarchical_memory_limit 2000\nhierarchical_memsw_limit 1000\n"),
        ];
        assert_eq!(limit(mounts, "4:memory:/ecs/task/container", &files), Some(2000));
    }

    #[test]
    fn max_huge_numbers_and_missing_files_are_no_limit() {
        assert_eq!(limit(V2, "0::/\n", &[("memory.max", "max\n")]), None);
        let huge = [("memory/memory.limit_in_bytes", "9223372036854771712\n")];
        assert_eq!(limit(HYBRID, "4:memory:/\n", &huge), None);
        assert_eq!(limit(V2, "0::/a\n", &[]), None);
        assert_eq!(limit("nonsense - \n", "nonsense\n", &[]), None);
        assert_eq!(read_limit(tempfile::tempdir().unwrap().path()), None);
    }
}
