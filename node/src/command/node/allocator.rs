//! Makes the allocator return free memory to the system while the node is idle.
//!
//! mimalloc returns a page a second after it became free, but only looks for such pages when it frees another one. The budget of
//! an idle node would stay charged with them. Its function for that is `unsafe`.

use std::hint::black_box;
use std::time::Duration;

const NUDGED_EVERY: Duration = Duration::from_secs(1);
/// So large an allocation has a page of its own. Nothing touches it, so it takes no memory.
const OWN_PAGE_BYTES: usize = 2 << 20;

pub(super) async fn keep_purging() {
    loop {
        tokio::time::sleep(NUDGED_EVERY).await;
        drop(black_box(Vec::<u8>::with_capacity(OWN_PAGE_BYTES)));
    }
}
