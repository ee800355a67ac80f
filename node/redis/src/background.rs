//! Threads for work that takes long and can wait. On Linux they have a low priority, so that calls are served in time.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Condvar, LazyLock, Mutex, MutexGuard};

use tokio::sync::oneshot;

type Work = Box<dyn FnOnce() + Send>;

/// On Linux, such a thread gets a tenth of a contended CPU.
const NICENESS: i32 = 10;

/// Which work a free thread takes first.
#[derive(Copy, Clone, Debug)]
pub(super) enum Priority {
    /// Commands of other clients wait for it.
    Urgent,
    Normal,
}

struct Queue {
    urgent: VecDeque<Work>,
    normal: VecDeque<Work>,
}

impl Queue {
    fn push(&mut self, priority: Priority, work: Work) {
        match priority {
            Priority::Urgent => self.urgent.push_back(work),
            Priority::Normal => self.normal.push_back(work),
        }
    }

    fn pop(&mut self) -> Option<Work> {
        self.urgent.pop_front().or_else(|| self.normal.pop_front())
    }
}

static QUEUE: Mutex<Queue> = Mutex::new(Queue { urgent: VecDeque::new(), normal: VecDeque::new() });
static HAS_WORK: Condvar = Condvar::new();

/// How many threads have started.
static THREADS: LazyLock<usize> = LazyLock::new(|| {
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    let start = |_| {
        let thread = std::thread::Builder::new().name("swimring-scripts".into()).spawn(serve);
        thread.inspect_err(|problem| tracing::warn!(%problem, "cannot start a thread for long scripts")).ok()
    };
    (0..(cpus / 2).max(1)).filter_map(start).count()
});

fn queue() -> MutexGuard<'static, Queue> {
    QUEUE.lock().expect("nothing panics while it holds the lock")
}

fn next_work() -> Work {
    let mut queue = queue();
    loop {
        match queue.pop() {
            Some(work) => return work,
            None => queue = HAS_WORK.wait(queue).expect("nothing panics while it holds the lock"),
        }
    }
}

fn serve() {
    // Other systems would lower the priority of the whole process.
    if cfg!(target_os = "linux")
        && let Err(problem) = rustix::process::setpriority_process(None, NICENESS)
    {
        tracing::debug!(%problem, "long scripts run with the priority of everything else");
    }
    loop {
        // The panic is in the log, and the caller gets `None`.
        _ = catch_unwind(AssertUnwindSafe(next_work()));
    }
}

/// Runs `work` once a thread is free, unless the caller has stopped waiting by then. `None`: it has panicked, or there are no threads.
pub(super) async fn run<T: Send + 'static>(priority: Priority, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    if *THREADS == 0 {
        return None;
    }
    let (sender, result) = oneshot::channel();
    let work = move || {
        if !sender.is_closed() {
            _ = sender.send(work());
        }
    };
    queue().push(priority, Box::new(work));
    HAS_WORK.notify_one();
    result.await.ok()
}
