//! Where the gossip driver runs: on a thread with its own tokio runtime, so that an application that blocks its workers
//! does not delay probes. If the system allows no threads, it is a task of the runtime that starts the node.

use std::io;

use tokio::runtime::{Builder, Runtime};

use crate::spawning::spawn;

/// The runtime of the gossip thread, until that takes it. `None`: the current one.
pub(super) struct DriverRuntime(Option<Runtime>);

impl DriverRuntime {
    pub(super) fn new(has_threads: bool) -> io::Result<Self> {
        let own = has_threads.then(|| Builder::new_current_thread().enable_all().build());
        Ok(Self(own.transpose()?))
    }

    /// Runs `open` with this runtime as the current one.
    pub(super) fn within<T>(&self, open: impl FnOnce() -> T) -> T {
        let _within = self.0.as_ref().map(Runtime::enter);
        open()
    }

    pub(super) fn run(mut self, driver: impl Future<Output = ()> + Send + 'static) -> io::Result<()> {
        if self.0.is_none() {
            spawn(driver);
            return Ok(());
        }
        let run = move || self.0.take().map(|runtime| runtime.block_on(driver));
        std::thread::Builder::new().name("swimring-gossip".into()).spawn(run)?;
        Ok(())
    }
}

impl Drop for DriverRuntime {
    /// If the thread cannot be started, this is dropped within the application's runtime, where blocking is not allowed.
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
