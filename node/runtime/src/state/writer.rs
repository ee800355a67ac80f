//! Writes the state on a thread of its own, so that a slow disk does not delay probes.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::JoinHandle;

use swimring_membership::Instant;
use swimring_proto::majority::Remembered;
use tokio::sync::oneshot;

use super::{Stored, write};
use crate::lock::Lock;
use crate::log_event;
use crate::os::system::{StateDirectory, System};
use crate::telemetry::event_log::EventLog;
use crate::telemetry::metrics;
use crate::telemetry::write_timer::WriteTimer;

/// One for the new file, and one for its directory.
const SYNCS_PER_WRITE: u32 = 2;

pub(super) struct Writer {
    disk: Arc<Disk>,
    /// The thread, and how to wake it. `None` in a simulation.
    thread: Option<(JoinHandle<()>, SyncSender<()>)>,
    /// Without a thread: the version that is being written, and since when.
    simulated: Option<(Stored, Instant)>,
}

/// What the writer shares with its thread.
struct Disk {
    directory: Box<dyn StateDirectory>,
    path: PathBuf,
    system: Arc<dyn System>,
    log: EventLog,
    progress: Lock<Progress>,
    timer: Arc<Lock<WriteTimer>>,
}

#[derive(Default)]
struct Progress {
    /// Each version contains everything, so only the latest one waits.
    waiting: Option<Stored>,
    /// The votes that have reached the disk since the last poll.
    stored_votes: Option<Remembered>,
    has_failed: bool,
    /// Those that want to know whether the waiting version has reached the disk, and the one that is being written.
    listeners_of_waiting: Vec<oneshot::Sender<bool>>,
    listeners_of_present: Vec<oneshot::Sender<bool>>,
}

impl Writer {
    pub(super) fn start(
        system: Arc<dyn System>,
        directory: Box<dyn StateDirectory>,
        path: PathBuf,
        log: EventLog,
    ) -> io::Result<Self> {
        let disk = Arc::new(Disk { directory, path, system, log, progress: Lock::default(), timer: Arc::default() });
        let mut writer = Self { disk: Arc::clone(&disk), thread: None, simulated: None };
        if disk.system.has_threads() {
            let (wake, woken) = sync_channel(1);
            let run = move || {
                while woken.recv().is_ok() {
                    disk.write_waiting();
                }
            };
            writer.thread = Some((std::thread::Builder::new().name("swimring-state".into()).spawn(run)?, wake));
        }
        Ok(writer)
    }

    pub(super) fn timer(&self) -> &Arc<Lock<WriteTimer>> {
        &self.disk.timer
    }

    pub(super) fn has_failed(&self) -> bool {
        self.disk.progress.lock().has_failed
    }

    pub(super) fn submit(&mut self, stored: Stored, listener: Option<oneshot::Sender<bool>>) {
        let mut progress = self.disk.progress.lock();
        progress.waiting = Some(stored);
        progress.listeners_of_waiting.extend(listener);
        drop(progress);
        match &self.thread {
            // If the channel is full, the thread is about to wake.
            Some((_, wake)) => _ = wake.try_send(()),
            None => self.simulate(),
        }
    }

    pub(super) fn poll_stored_votes(&mut self) -> Option<Remembered> {
        if self.simulated.is_some() {
            self.simulate();
        }
        self.disk.progress.lock().stored_votes.take()
    }

    /// Finishes the writes whose time has passed.
    fn simulate(&mut self) {
        let now = self.disk.system.now();
        let takes = SYNCS_PER_WRITE * self.disk.system.simulated_sync_time();
        loop {
            self.simulated = self.simulated.take().or_else(|| Some((self.disk.begin_write()?, now)));
            let Some((stored, _)) = self.simulated.take_if(|(_, since)| *since + takes <= now) else { return };
            self.disk.finish_write(stored);
        }
    }

    /// A simulated crash also drops the writer, so only this call lets its last writes through.
    pub(super) fn close(&mut self) {
        if let Some((stored, _)) = self.simulated.take() {
            self.disk.finish_write(stored);
            self.disk.write_waiting();
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        if let Some((thread, wake)) = self.thread.take() {
            drop(wake);
            let _ = thread.join();
        }
    }
}

impl Disk {
    fn write_waiting(&self) {
        if let Some(stored) = self.begin_write() {
            self.finish_write(stored);
        }
    }

    fn begin_write(&self) -> Option<Stored> {
        let mut progress = self.progress.lock();
        let stored = progress.waiting.take()?;
        progress.listeners_of_present = std::mem::take(&mut progress.listeners_of_waiting);
        drop(progress);
        self.timer.lock().begin(self.system.now());
        Some(stored)
    }

    /// Logs when writes begin to fail, and when they work again.
    fn finish_write(&self, stored: Stored) {
        let written = write(self.directory.as_ref(), &stored);
        self.timer.lock().end(self.system.now());
        let was_failing = std::mem::replace(&mut self.progress.lock().has_failed, written.is_err());
        for listener in std::mem::take(&mut self.progress.lock().listeners_of_present) {
            _ = listener.send(written.is_ok());
        }
        let path = self.path.display();
        match written {
            Ok(()) => {
                self.progress.lock().stored_votes = stored.votes;
                if was_failing {
                    log_event!(self.log, INFO, event = "state_stored", %path, "the node's state can be stored again");
                }
            }
            Err(problem) => {
                metrics::finding("state_not_stored");
                if !was_failing {
                    log_event!(self.log, ERROR, event = "state_not_stored", %path, %problem, "the node's state cannot be stored; trying again");
                }
            }
        }
    }
}
