//! How many clients each listener of this process serves, so that operators hear when connections run out.

use std::fs::File;
use std::sync::{Arc, Weak};

use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};
use swimring_proto::report::{ConnectionCounts, FILES};
use tokio::sync::Semaphore;

use crate::lock::Lock;

struct Listener {
    clients: &'static str,
    max: usize,
    free: Weak<Semaphore>,
}

/// The listeners of this process. They are gone once their permits are.
static LISTENERS: Lock<Vec<Listener>> = Lock::new(Vec::new());

/// Makes the permits for the clients of a listener: each connection takes one. `swimring status` says when they run out.
pub fn open(clients: &'static str, max: usize) -> Arc<Semaphore> {
    let max = max.min(Semaphore::MAX_PERMITS);
    let free = Arc::new(Semaphore::new(max));
    let mut listeners = LISTENERS.lock();
    listeners.retain(|listener| listener.free.strong_count() > 0);
    listeners.push(Listener { clients, max, free: Arc::downgrade(&free) });
    free
}

/// The listeners that have more than half of their permits taken now. The same for the files of this process.
pub(crate) fn counts() -> Vec<ConnectionCounts> {
    let listeners = LISTENERS.lock();
    let counts = listeners.iter().filter_map(|Listener { clients, max, free }| {
        let open = max - free.upgrade()?.available_permits();
        (open > max / 2).then(|| ConnectionCounts { clients: (*clients).into(), open, max: *max })
    });
    counts.chain(files()).collect()
}

/// The open files of this process, if they are more than half of its limit.
fn files() -> Option<ConnectionCounts> {
    let max = usize::try_from(getrlimit(Resource::Nofile).current?).ok()?;
    let has_no_file = |problem: std::io::Error| Errno::from_io_error(&problem) == Some(Errno::MFILE);
    let open = if File::open("/dev/null").is_err_and(has_no_file) {
        max
    } else {
        // Since Linux 6.2, the size of this directory is the number of its entries. Listing them would take milliseconds.
        std::fs::metadata("/proc/self/fd").ok()?.len() as usize
    };
    (open > max / 2).then(|| ConnectionCounts { clients: FILES.into(), open, max })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listener_is_reported_while_more_than_half_of_its_permits_are_taken() {
        let held = || counts().into_iter().find(|counts| counts.clients == "test");
        let permits = open("test", 3);
        let _first = permits.try_acquire().expect("there are three permits");
        assert_eq!(held(), None);
        let second = permits.try_acquire().expect("there are three permits");
        assert_eq!(held(), Some(ConnectionCounts { clients: "test".into(), open: 2, max: 3 }));
        drop(second);
        assert_eq!(held(), None);
    }
}
