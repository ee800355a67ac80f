//! Lets the budget follow a cgroup whose limit changes, as that of a pod which is resized in place.

use std::convert::Infallible;
use std::time::Duration;

use swimring::Store;
use swimring::system::{OperatingSystem, System};
use swimring_runtime::options::table::NodeOptions;
use swimring_runtime::os::cgroup::read_memory_limit;
use swimring_values::store::options::follow_memory_limit;

const READ_EVERY: Duration = Duration::from_secs(2);

/// A limit that is removed leaves the budget as it is, because the machine is no larger than before.
pub(super) async fn follow(store: &Store, options: &NodeOptions) -> Infallible {
    let mut known = OperatingSystem.memory_limit();
    loop {
        tokio::time::sleep(READ_EVERY).await;
        let limit = tokio::task::spawn_blocking(read_memory_limit).await.unwrap_or(known);
        if let Some(changed) = limit.filter(|_| limit != known) {
            follow_memory_limit(store, options, changed);
            known = limit;
        }
    }
}
