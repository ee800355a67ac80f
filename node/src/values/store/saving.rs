//! Writes the log of a store to its files, behind the answers, and goes on when the disk fails.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use swimring_membership::Instant;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::files::Files;
use super::{Replica, Store};
use crate::proto::report::SavingReport;
use crate::transport::system::{Clock, spawn_blocking};
use crate::values::replica::saving::log::{Batch, Mark};
use crate::values::replica::saving::start::Saved;

/// How often changes are written. With a disk that takes as long again, a power cut costs less than half a second.
const WRITE_EVERY: Duration = Duration::from_millis(200);
/// How often an idle store writes a mark. It has to be more often than deletions are forgotten, or its files would count as outdated.
const MARK_EVERY: Duration = Duration::from_secs(20);
/// How many bytes a rewrite adds to a batch. Changes wait for the disk behind them.
const REWRITE_BATCH_BYTES: usize = 4 << 20;
/// The files are rewritten once they are twice as large as the entries, and have so many bytes.
const REWRITE_FROM_BYTES: u64 = 64 << 20;
/// About how many bytes an entry takes in a file besides its key and value.
const RECORD_BYTES: usize = 40;
/// The first and the longest pause after the disk has failed.
const RETRY_AFTER: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));
/// How long a node that ends waits for one write.
const LAST_WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// Where a store saves its values, and how that goes.
#[derive(Debug)]
pub(super) struct Saving {
    pub(super) directory: PathBuf,
    state: Mutex<State>,
    /// Cancelled when the node ends, and when everything is written then.
    pub(super) closing: CancellationToken,
    pub(super) closed: CancellationToken,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) report: SavingReport,
    /// The files that the store has not taken yet.
    pub(super) saved: Vec<Saved>,
    /// Whether an operator has said to go on without the nodes that are missing.
    pub(super) is_forced: bool,
    /// Whether a node has started the task that loads and writes.
    pub(super) has_task: bool,
    /// When the oldest batch that is not on the disk was taken, and the one that is being written.
    unsaved_since: Option<Instant>,
    writing_since: Option<Instant>,
}

impl Saving {
    pub(super) fn new(directory: PathBuf) -> Self {
        let (state, closing, closed) = Default::default();
        Self { directory, state, closing, closed }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn report(&self, now: Instant) -> SavingReport {
        let state = self.state();
        SavingReport {
            unsaved_for_s: state.unsaved_since.map_or(0, |since| now.since(since).as_secs()),
            ..state.report.clone()
        }
    }

    /// Waits until everything is written, or the disk hangs.
    pub(super) async fn close(&self, clock: &Clock) {
        self.closing.cancel();
        if !self.state().has_task {
            return;
        }
        while tokio::time::timeout(WRITE_EVERY, self.closed.cancelled()).await.is_err() {
            if self.state().writing_since.is_some_and(|since| clock.now().since(since) > LAST_WRITE_TIMEOUT) {
                self.state().report.problem = Some("the disk does not answer".into());
                return tracing::error!(directory = %self.directory.display(), "the disk does not answer: the last changes are not saved");
            }
        }
    }
}

/// The task that writes.
pub(super) struct Writer {
    store: Store,
    saving: Arc<Saving>,
    clock: Clock,
    /// See [`Mark::places`].
    places: u64,
    files: Arc<Mutex<Files>>,
    file_bytes: u64,
    /// The last mark that was written, and when.
    marked: Option<(Mark, Instant)>,
    /// How long to wait, while the disk fails.
    retry_after: Option<Duration>,
}

impl Writer {
    pub(super) fn new(store: Store, saving: Arc<Saving>, clock: Clock, (files, places): (Files, u64)) -> Self {
        let (file_bytes, files) = (files.bytes(), Arc::new(Mutex::new(files)));
        Self { store, saving, clock, places, files, file_bytes, marked: None, retry_after: None }
    }

    /// Writes until the node ends.
    pub(super) async fn run(mut self) {
        loop {
            let is_last = self.saving.closing.is_cancelled();
            let had_unsaved = self.store.with(Replica::has_unsaved) == Some(true);
            let written = self.write_next(is_last).await;
            let has_unsaved = self.store.with(Replica::has_unsaved) == Some(true);
            let pause = match written {
                Err(problem) => self.note_failure(&problem, is_last).await,
                Ok(is_rewriting) if is_rewriting && (has_unsaved || !is_last) => continue,
                // The mark after a rewrite says that the files are complete.
                Ok(is_rewriting) if has_unsaved || !is_rewriting && had_unsaved => continue,
                Ok(_) => WRITE_EVERY,
            };
            if is_last {
                return;
            }
            _ = tokio::time::timeout(pause, self.saving.closing.cancelled()).await;
        }
    }

    /// Runs work on the files where it holds up no other task.
    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Files) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let files = Arc::clone(&self.files);
        let work = move || work(&mut files.lock().unwrap_or_else(PoisonError::into_inner));
        self.saving.state().writing_since = Some(self.clock.now());
        let done = spawn_blocking(self.clock.system().has_threads(), &Handle::current(), work).await;
        self.saving.state().writing_since = None;
        done.map_err(io::Error::other)?
    }

    /// Writes one batch. Returns whether a rewrite has more.
    async fn write_next(&mut self, is_last: bool) -> io::Result<bool> {
        let (store, clock) = (self.store.clone(), self.clock.clone());
        let is_large = |replica: &Replica| {
            let entries = replica.entries();
            let needed = entries.bytes() + (entries.len() + entries.deleted()) * RECORD_BYTES + entries.deleted_bytes();
            self.file_bytes > REWRITE_FROM_BYTES.max(2 * needed as u64)
        };
        let begins = store.change(|replica| {
            let begins = replica.needs_rewrite(is_large(replica)) && (!is_last || replica.has_unsaved());
            if begins {
                replica.begin_rewrite(clock.now(), clock.time_of_day());
            }
            begins
        });
        while store.change(|replica| replica.continue_rewrite(REWRITE_BATCH_BYTES)) {
            tokio::task::yield_now().await;
        }
        let now = clock.now();
        let batch = store.change(|replica| replica.take_batch(now, clock.time_of_day(), (self.places, store.copies())));
        let batch = batch.ok_or_else(|| io::Error::other("the disk is too slow for the changes"))?;
        if !is_last && !self.is_needed(now, &batch) {
            return Ok(false);
        }
        let (mark, rewritten) = (batch.mark.clone(), batch.rewritten);
        self.saving.state().unsaved_since.get_or_insert(now);
        let write = move |files: &mut Files| {
            if begins {
                files.begin_rewrite();
            }
            files.write(&batch).map(|()| files.bytes())
        };
        self.file_bytes = self.on_disk(write).await?;
        // After a rewrite, the next mark says that the files are complete.
        self.marked = Some((mark, now)).filter(|_| rewritten.is_none());
        if rewritten == Some(true) {
            store.change(Replica::end_rewrite);
        }
        self.note_success();
        Ok(rewritten == Some(false))
    }

    fn is_needed(&self, now: Instant, batch: &Batch) -> bool {
        let is_known = |(mark, at): &(Mark, Instant)| {
            (&mark.members, mark.copies, mark.history.since)
                == (&batch.mark.members, batch.mark.copies, batch.mark.history.since)
                && now < *at + MARK_EVERY
        };
        batch.len() > 0 || batch.rewritten.is_some() || !self.marked.as_ref().is_some_and(is_known)
    }

    fn note_success(&mut self) {
        let is_saved = self.store.with(Replica::has_unsaved) == Some(false);
        let mut state = self.saving.state();
        state.report.file_bytes = self.file_bytes;
        if is_saved {
            (state.unsaved_since, state.report.problem) = (None, None);
            if self.retry_after.take().is_some() {
                tracing::info!(directory = %self.saving.directory.display(), "the node saves its values again");
            }
        }
    }

    /// Returns how long to wait before the next attempt.
    async fn note_failure(&mut self, problem: &io::Error, is_last: bool) -> Duration {
        self.store.change(Replica::abandon_log);
        let (directory, was_failing) = (self.saving.directory.display(), self.retry_after.is_some());
        if is_last {
            tracing::error!(%directory, %problem, "the node ends, and cannot save its last changes");
        } else if !was_failing {
            tracing::warn!(%directory, %problem, "cannot save values; the node serves from memory, and tries again");
        }
        {
            let mut state = self.saving.state();
            state.report.problem = Some(format!("{directory}: {problem}"));
            state.unsaved_since.get_or_insert(self.clock.now());
        }
        // The first rewrite that fails has changes that the earlier files lack.
        if was_failing && let Err(problem) = self.on_disk(Files::undo_rewrite).await {
            tracing::debug!(%problem, "cannot remove an unfinished file");
        }
        *self.retry_after.insert(self.retry_after.map_or(RETRY_AFTER.0, |last| (last * 2).min(RETRY_AFTER.1)))
    }
}
