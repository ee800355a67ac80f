//! Threads for work that takes long, so that it holds up no other calls.
//!
//! They have the usual priority. Other clients wait for the keys of a script, and a busy machine would starve a lower one.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Condvar, Mutex, MutexGuard, OnceLock};

use tokio::sync::oneshot;

type Work = Box<dyn FnOnce() + Send>;

/// Which work a free thread takes first.
#[derive(Copy, Clone, Debug)]
pub(super) enum Priority {
    /// Commands of other clients wait for it.
    Urgent,
    Normal,
    /// It may take seconds, so it has threads of its own.
    Apart,
}

struct Queue {
    urgent: VecDeque<Work>,
    normal: VecDeque<Work>,
}

struct Pool {
    queue: Mutex<Queue>,
    has_work: Condvar,
    /// How many threads have started.
    threads: OnceLock<usize>,
}

static USUAL: Pool = Pool::new();
static APART: Pool = Pool::new();

impl Pool {
    const fn new() -> Self {
        let queue = Mutex::new(Queue { urgent: VecDeque::new(), normal: VecDeque::new() });
        Self { queue, has_work: Condvar::new(), threads: OnceLock::new() }
    }

    fn start_threads(&'static self) -> usize {
        let cpus = std::thread::available_parallelism().map_or(1, usize::from);
        let start = |_| {
            let thread = std::thread::Builder::new().name("swimring-scripts".into()).spawn(|| self.serve());
            thread.inspect_err(|problem| tracing::warn!(%problem, "cannot start a thread for long scripts")).ok()
        };
        (0..(cpus / 2).max(1)).filter_map(start).count()
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().expect("nothing panics while it holds the lock")
    }

    fn next_work(&self) -> Work {
        let mut queue = self.queue();
        loop {
            match queue.urgent.pop_front().or_else(|| queue.normal.pop_front()) {
                Some(work) => return work,
                None => queue = self.has_work.wait(queue).expect("nothing panics while it holds the lock"),
            }
        }
    }

    fn serve(&self) {
        loop {
            // The panic is in the log, and the caller gets `None`.
            _ = catch_unwind(AssertUnwindSafe(self.next_work()));
        }
    }
}

/// Runs `work` once a thread is free, unless the caller has stopped waiting by then. `None`: it has panicked, or there are no threads.
pub(super) async fn run<T: Send + 'static>(priority: Priority, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    let pool = if matches!(priority, Priority::Apart) { &APART } else { &USUAL };
    if *pool.threads.get_or_init(|| pool.start_threads()) == 0 {
        return None;
    }
    let (sender, result) = oneshot::channel();
    let work = move || {
        if !sender.is_closed() {
            _ = sender.send(work());
        }
    };
    match priority {
        Priority::Urgent => pool.queue().urgent.push_back(Box::new(work)),
        Priority::Normal | Priority::Apart => pool.queue().normal.push_back(Box::new(work)),
    }
    pool.has_work.notify_one();
    result.await.ok()
}
