//! Keeps the resident memory of a node close to what it has allocated.

use std::hint::black_box;
use std::io;
use std::time::Duration;

const NUDGED_EVERY: Duration = Duration::from_millis(100);
/// So large an allocation has a page of its own. Nothing touches it, so it takes no memory.
const OWN_PAGE_BYTES: usize = 2 << 20;
#[cfg(target_os = "linux")]
const OPTIONS: [(&str, &str); 2] = [
    // For how many milliseconds mimalloc keeps a free page resident. With its default of a second, greedy clients leave a node of
    // 256 MiB with 45 MiB of such pages on average, and with enough at times to get it killed. With 50, a takeover leaves 20 MiB more.
    ("MIMALLOC_PURGE_DELAY", "10"),
    // How many pages with holes of one size a thread takes back. No other thread can fill or free those, so a repacking there would
    // only add pages.
    ("MIMALLOC_PAGE_MAX_RECLAIM", "4"),
];

/// Replaces this process by the same command with those [`OPTIONS`] that are not set. mimalloc reads its variables before `main`,
/// and its function for options is `unsafe`. Nothing may have been read or opened before.
pub(super) fn restart_with_options() -> io::Result<()> {
    #[cfg(target_os = "linux")]
    if unset_options().next().is_some() {
        use std::ffi::OsStr;
        use std::os::unix::ffi::OsStrExt;
        use std::os::unix::process::CommandExt;
        use std::path::Path;
        use std::process::Command;

        // The path by which it was started, so that the process keeps its name.
        let program = Path::new(".").join(OsStr::from_bytes(rustix::param::linux_execfn().to_bytes()));
        let mut arguments = std::env::args_os();
        let mut command = Command::new(program);
        command.arg0(arguments.next().unwrap_or_default()).args(arguments).envs(unset_options());
        return Err(command.exec());
    }
    Ok(())
}

#[cfg(target_os = "linux")]
fn unset_options() -> impl Iterator<Item = (&'static str, &'static str)> {
    OPTIONS.into_iter().filter(|(name, _)| std::env::var_os(name).is_none())
}

/// Where Linux uses transparent huge pages for all processes, one used byte takes 2 MiB. The allocator's feature `no_thp` only
/// stops asking for them. Child processes inherit this, so only a node does it.
pub(super) fn refuse_huge_pages() {
    #[cfg(target_os = "linux")]
    if let Err(problem) = rustix::thread::disable_transparent_huge_pages(true) {
        tracing::warn!(%problem, "cannot turn transparent huge pages off, so this node may exceed its memory budget");
    }
}

/// mimalloc returns a page some time after it became free, but only looks for such pages when it frees another one. An idle node
/// would keep them. Its function for that is `unsafe`.
pub(super) async fn keep_purging() {
    loop {
        tokio::time::sleep(NUDGED_EVERY).await;
        drop(black_box(Vec::<u8>::with_capacity(OWN_PAGE_BYTES)));
    }
}
