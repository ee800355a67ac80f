//! Runs many seeds on a few threads. Each run stays on one thread.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc;

/// Calls `run` for each seed on `jobs` threads, and passes each result to `take` as soon as it is there. Starts no further runs
/// once `take` has returned false.
pub(crate) fn each<T: Send>(
    seeds: &[u64],
    jobs: usize,
    run: impl Fn(u64) -> T + Sync,
    mut take: impl FnMut(u64, T) -> bool,
) {
    let next = AtomicU64::new(0);
    let enough = AtomicBool::new(false);
    let jobs = jobs.max(1);
    let (send, receive) = mpsc::sync_channel(jobs);
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            let next = &next;
            let enough = &enough;
            let run = &run;
            let send = send.clone();
            scope.spawn(move || {
                while let Some(&seed) = seeds.get(next.fetch_add(1, Ordering::Relaxed) as usize) {
                    if enough.load(Ordering::Relaxed) || send.send((seed, run(seed))).is_err() {
                        return;
                    }
                }
            });
        }
        drop(send);
        for (seed, outcome) in receive {
            if !take(seed, outcome) {
                enough.store(true, Ordering::Relaxed);
            }
        }
    });
}
