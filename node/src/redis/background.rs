//! Threads for work that takes long and can wait. They have a low priority, so that calls are served in time meanwhile.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, LazyLock, Mutex};

use tokio::sync::oneshot;

type Work = Box<dyn FnOnce() + Send>;

/// On Linux, such a thread gets a tenth of a processor that others want as well.
const NICENESS: i32 = 10;

static QUEUE: LazyLock<Sender<Work>> = LazyLock::new(|| {
    let (sender, receiver) = channel();
    let receiver = Arc::new(Mutex::new(receiver));
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    for _ in 0..(processors / 2).max(1) {
        let receiver = Arc::clone(&receiver);
        let thread = std::thread::Builder::new().name("swimring-scripts".into()).spawn(move || serve(&receiver));
        if let Err(problem) = thread {
            tracing::warn!(%problem, "cannot start a thread for long scripts");
        }
    }
    sender
});

fn serve(queue: &Mutex<Receiver<Work>>) {
    if let Err(problem) = rustix::process::setpriority_process(None, NICENESS) {
        tracing::debug!(%problem, "long scripts run with the priority of everything else");
    }
    loop {
        let next = queue.lock().expect("nothing panics while it holds the lock").recv();
        let Ok(work) = next else { return };
        // The panic is in the log, and whoever waits hears of it.
        _ = catch_unwind(AssertUnwindSafe(work));
    }
}

/// Runs `work` once a thread is free, unless nobody waits for it by then. `None`: it has panicked, or there are no threads.
pub(super) async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    let (sender, result) = oneshot::channel();
    let work = move || {
        if !sender.is_closed() {
            _ = sender.send(work());
        }
    };
    QUEUE.send(Box::new(work)).ok()?;
    result.await.ok()
}
