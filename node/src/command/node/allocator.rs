//! Keeps the resident memory of a node close to what it has allocated.

use std::hint::black_box;
use std::time::Duration;

const NUDGED_EVERY: Duration = Duration::from_secs(1);
/// So large an allocation has a page of its own. Nothing touches it, so it takes no memory.
const OWN_PAGE_BYTES: usize = 2 << 20;

/// Where Linux uses transparent huge pages for all processes, one used byte takes 2 MiB. The allocator's feature `no_thp` only
/// stops asking for them. Child processes inherit this, so only a node does it.
pub(super) fn refuse_huge_pages() {
    #[cfg(target_os = "linux")]
    if let Err(problem) = rustix::thread::disable_transparent_huge_pages(true) {
        tracing::warn!(%problem, "cannot turn transparent huge pages off, so this node may exceed its memory budget");
    }
}

/// mimalloc returns a page a second after it became free, but only looks for such pages when it frees another one. An idle node
/// would keep them. Its function for that is `unsafe`.
pub(super) async fn keep_purging() {
    loop {
        tokio::time::sleep(NUDGED_EVERY).await;
        drop(black_box(Vec::<u8>::with_capacity(OWN_PAGE_BYTES)));
    }
}
