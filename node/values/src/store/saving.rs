//! Writes the log of a store to its files, behind the answers, and continues when the disk fails.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use swimring_membership::{Backoff, Instant};
use swimring_proto::eligibility::Reason;
use swimring_proto::report::SavingReport;
use swimring_runtime::host::Host;
use swimring_runtime::lock::Lock;
use swimring_runtime::log_event;
use swimring_runtime::os::system::{Clock, spawn_blocking};
use swimring_runtime::telemetry::write_timer::WriteTimer;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use self::patience::Patience;
use super::files::{Files, Size};
use super::{Replica, Store};
use crate::replica::saving::blocks::{Batch, Trailer};
use crate::replica::saving::start::Saved;
use crate::replica::stored::log::Checkpoint;

mod patience;

/// How often changes are written. With a disk that takes as long again, a power cut costs less than half a second.
const WRITE_EVERY: Duration = Duration::from_millis(200);
/// After a batch of so many bytes, the next one follows sooner. Otherwise a burst would overflow the log although the disk keeps up.
const BURST_BYTES: usize = 2 << 20;
const WRITE_EVERY_IN_BURST: Duration = Duration::from_millis(20);
/// How often an idle store writes a checkpoint. It has to be more often than tombstones expire, or its files would count as outdated.
const CHECKPOINT_EVERY: Duration = Duration::from_secs(10);
/// How often a busy store looks whether its files are still there.
const VERIFY_EVERY: Duration = Duration::from_secs(5);
/// Smaller files are not worth a rewrite.
const REWRITE_FROM_BYTES: u64 = 64 << 20;
/// About how many bytes an entry takes in a file besides its key and value.
const RECORD_BYTES: usize = 40;
/// The first and the longest pause after the disk has failed.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

/// How long a node that ends waits for one write.
const LAST_WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// Where a store saves its values, and how that goes.
#[derive(Debug)]
pub(super) struct Saving {
    pub(super) directory: PathBuf,
    state: Lock<State>,
    /// Cancelled when the node ends, and when everything is written then.
    pub(super) closing: CancellationToken,
    pub(super) closed: CancellationToken,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) report: SavingReport,
    /// The files that the store has not taken yet.
    pub(super) saved: Vec<Saved>,
    /// Whether an operator has said to continue without the nodes that are missing.
    pub(super) is_forced: bool,
    /// Whether a node has started the task that loads and writes.
    pub(super) has_task: bool,
    /// When the oldest batch that is not on the disk was taken, and the one that is being written.
    unsaved_since: Option<Instant>,
    writing_since: Option<Instant>,
    pub(super) write_timer: WriteTimer,
}

impl Saving {
    pub(super) fn new(directory: PathBuf) -> Self {
        Self { directory, state: Lock::default(), closing: CancellationToken::new(), closed: CancellationToken::new() }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub(super) fn report(&self, now: Instant) -> SavingReport {
        let state = self.state();
        let mut report = state.report.clone();
        report.unsaved_for_s = state.unsaved_since.map_or(0, |since| now.since(since).as_secs());
        report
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

/// About how many bytes a rewrite takes.
fn needed_bytes(replica: &Replica) -> usize {
    let entries = replica.entries();
    entries.bytes() + (entries.len() + entries.deleted()) * RECORD_BYTES + entries.sums.tombstones.bytes
}

/// Lets a simulated write take its time. A crash in the first half loses it, and one in the second half only its confirmation.
async fn delayed<T>(sync_time: Duration, write: impl Future<Output = T>) -> T {
    if sync_time.is_zero() {
        return write.await;
    }
    tokio::time::sleep(sync_time / 2).await;
    let written = write.await;
    tokio::time::sleep(sync_time / 2).await;
    written
}

/// The task that writes.
pub(super) struct Writer {
    store: Store,
    saving: Arc<Saving>,
    node: Host,
    /// Why the node takes no keys. If it syncs, that lasts until a write has succeeded.
    withheld_for: Option<Reason>,
    patience: Patience,
    clock: Clock,
    /// See [`Checkpoint::hash_sample`].
    hash_sample: u64,
    files: Arc<Lock<Files>>,
    size: Size,
    /// Of the last batch.
    batch_bytes: usize,
    /// When to look next whether the files are still there.
    verify_at: Instant,
    /// The last checkpoint that was written, and when.
    last_checkpoint: Option<(Checkpoint, Instant)>,
    /// How long to wait, while the disk fails.
    retry_after: Option<Duration>,
}

impl Writer {
    pub(super) fn new(store: Store, saving: Arc<Saving>, node: Host, mut files: Files, hash_sample: u64) -> Self {
        files.fit_into(store.client_memory().pool.capacity());
        let size = files.size();
        let files = Arc::new(Lock::new(files));
        Self {
            store,
            saving,
            clock: node.calls().clock(),
            node,
            withheld_for: Some(Reason::Loading),
            patience: Patience::default(),
            hash_sample,
            files,
            size,
            batch_bytes: 0,
            verify_at: Instant::ORIGIN,
            last_checkpoint: None,
            retry_after: None,
        }
    }

    /// Writes until the node ends.
    pub(super) async fn run(mut self) {
        self.withhold_keys(Some(Reason::Loading)).await;
        loop {
            let is_last = self.saving.closing.is_cancelled();
            self.verify_files(is_last).await;
            let had_unsaved = self.store.with(Replica::has_unsaved) == Some(true);
            let written = self.write_and_tidy(is_last).await;
            let has_unsaved = self.store.with(Replica::has_unsaved) == Some(true);
            let has_failed = written.is_err();
            let reason = match self.withheld_for {
                Some(Reason::Loading) if !has_failed => Reason::Loading,
                _ => Reason::DiskFails,
            };
            self.withhold_keys((has_failed || has_unsaved || self.patience.stays_out()).then_some(reason)).await;
            let pause = match written {
                Err(problem) => self.note_failure(&problem, is_last).await,
                Ok(is_rewriting) if is_rewriting && (has_unsaved || !is_last) => continue,
                // The checkpoint after a rewrite says that the files are complete.
                Ok(is_rewriting) if has_unsaved || !is_rewriting && had_unsaved => continue,
                Ok(_) if self.size.has_superseded => continue,
                Ok(_) if self.batch_bytes > BURST_BYTES => WRITE_EVERY_IN_BURST,
                Ok(_) => WRITE_EVERY,
            };
            if is_last {
                return;
            }
            tokio::select! {
                biased;
                () = self.saving.closing.cancelled() => {}
                // What has arrived during one write goes into the next.
                () = self.store.0.unsaved.notified(), if !has_failed => {}
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// A node that syncs could confirm nothing without its disk. Any other serves from memory.
    async fn withhold_keys(&mut self, reason: Option<Reason>) {
        let reason = reason.filter(|_| self.store.syncs());
        let before = std::mem::replace(&mut self.withheld_for, reason);
        if reason == before {
            return;
        }
        // In this order, so that the node takes no keys in between.
        if let Some(reason) = reason {
            self.node.set_reason(reason, true).await;
        }
        if let Some(before) = before {
            self.node.set_reason(before, false).await;
        }
    }

    /// Runs work on the files where it holds up no other task.
    async fn on_disk<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&mut Files) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        self.watch(self.in_background(work)).await
    }

    /// Like [`on_disk`](Self::on_disk), for the write of a batch. Its duration tells how slow the disk is.
    async fn write_timed(
        &mut self,
        write: impl FnOnce(&mut Files) -> io::Result<Size> + Send + 'static,
    ) -> io::Result<Size> {
        self.saving.state().write_timer.begin(self.clock.now());
        let sync_time = self.clock.system().simulated_write_time(self.batch_bytes);
        let written = self.watch(delayed(sync_time, self.in_background(write))).await;
        let took = self.saving.state().write_timer.end(self.clock.now());
        self.store.change(|replica| replica.note_write(self.batch_bytes, took));
        self.patience.note_write(took, !self.store.syncs() || self.lacks_other_owners());
        written
    }

    fn lacks_other_owners(&self) -> bool {
        let voters = self.store.majority().map_or(0, |majority| majority.standing().voters);
        let view = self.node.view();
        2 * view.members().filter(|member| member.owns() && member.record.id() != self.node.id()).count() <= voters
    }

    fn in_background<T, W>(&self, work: W) -> impl Future<Output = io::Result<T>> + use<T, W>
    where
        T: Send + 'static,
        W: FnOnce(&mut Files) -> io::Result<T> + Send + 'static,
    {
        let files = Arc::clone(&self.files);
        let work = move || work(&mut files.lock());
        let has_threads = self.clock.system().has_threads();
        async move { spawn_blocking(has_threads, &Handle::current(), work).await.map_err(io::Error::other)? }
    }

    /// Waits for the disk, and gives up the keys if it hangs.
    async fn watch<T>(&mut self, writing: impl Future<Output = T>) -> T {
        self.saving.state().writing_since = Some(self.clock.now());
        let mut writing = std::pin::pin!(writing);
        let done = match tokio::time::timeout(self.patience.hangs_after(), &mut writing).await {
            Ok(done) => done,
            Err(_) => {
                self.withhold_keys(Some(Reason::DiskFails)).await;
                writing.await
            }
        };
        self.saving.state().writing_since = None;
        done
    }

    /// Starts a rewrite if files were removed under the node. Reports those that are set aside.
    async fn verify_files(&mut self, is_last: bool) {
        if !is_last && self.clock.now() < self.verify_at {
            return;
        }
        self.verify_at = self.clock.now() + VERIFY_EVERY;
        let saving = Arc::clone(&self.saving);
        let inspect = move |files: &mut Files| {
            let set_aside = files.report_aside(&saving.directory)?;
            saving.state().report.set_aside = set_aside;
            files.find_removed()
        };
        let removed = self.on_disk(inspect).await;
        let directory = self.saving.directory.display();
        match removed {
            Ok(removed) if removed.is_empty() => {}
            Ok(removed) => {
                let files = removed.join(",");
                log_event!(self.store.log(), WARN, %directory, files, "files with saved values were removed; the node writes all values again");
                self.store.change(|replica| replica.saving.abandon_log(&mut replica.stored));
            }
            // The next write reports a broken disk.
            Err(problem) => tracing::debug!(%directory, %problem, "cannot list the files with saved values"),
        }
    }

    /// Whether the files are so much larger than the entries that a rewrite is due. It has to fit beside them into three times the
    /// limit of the store.
    fn is_large(&self, replica: &Replica) -> bool {
        let needed = needed_bytes(replica);
        let waste_max = needed.min(replica.entries().limits().bytes_max / 2).max(needed / 4);
        self.size.weight() > REWRITE_FROM_BYTES.max((needed + waste_max) as u64)
    }

    /// Writes one batch, and removes one file that a rewrite has replaced, so that no reply waits for the removal of all.
    /// Returns whether a rewrite has more.
    async fn write_and_tidy(&mut self, is_last: bool) -> io::Result<bool> {
        let is_rewriting = self.write_next(is_last).await?;
        if self.size.has_superseded {
            let count = if is_last || !self.store.syncs() { usize::MAX } else { 1 };
            self.size = self.on_disk(move |files| files.remove_superseded(count)).await?;
        }
        Ok(is_rewriting)
    }

    /// Writes one batch. Returns whether a rewrite has more.
    async fn write_next(&mut self, is_last: bool) -> io::Result<bool> {
        let store = self.store.clone();
        let clock = self.clock.clone();
        let begins = store.change(|replica| {
            let begins = replica.saving.needs_rewrite(&replica.stored, self.is_large(replica))
                && (!is_last || replica.has_unsaved());
            if begins {
                replica.saving.begin_rewrite(&mut replica.stored);
            }
            begins
        });
        let bytes_max = store.with(|replica| replica.saving.rewrite_batch_bytes(&replica.stored)).unwrap_or(0);
        while store.change(|replica| replica.continue_rewrite(bytes_max)) {
            tokio::task::yield_now().await;
        }
        let now = clock.now();
        let batch =
            store.change(|replica| replica.take_batch(now, clock.time_of_day(), self.hash_sample, store.copies()));
        let batch = batch.ok_or_else(|| io::Error::other("the disk is too slow for the changes"))?;
        self.batch_bytes = batch.len();
        // Only a write shows whether a slow disk has recovered.
        if !is_last && !self.is_needed(now, &batch) && !self.patience.stays_out() {
            return Ok(false);
        }
        let Trailer { ref checkpoint, rewritten, step, overrules_files, .. } = batch.trailer;
        let checkpoint = checkpoint.clone();
        self.saving.state().unsaved_since.get_or_insert(now);
        let aside_bytes_max = REWRITE_FROM_BYTES.max(store.limits().bytes_max as u64);
        if overrules_files {
            self.verify_at = now;
        }
        let write = move |files: &mut Files| {
            if overrules_files {
                files.note_overruled(aside_bytes_max);
            }
            if begins {
                files.begin_rewrite();
                files.remove_superseded(usize::MAX)?;
            }
            files.write(&batch).map(|()| files.size())
        };
        self.size = self.write_timed(write).await?;
        // After a rewrite, the next checkpoint says that the files are complete.
        self.last_checkpoint = rewritten.is_none().then_some((checkpoint, now));
        if rewritten == Some(true) {
            store.change(|replica| replica.saving.end_rewrite(&mut replica.stored));
        }
        store.change(|replica| replica.note_saved(clock.now(), step));
        store.0.saved.notify_waiters();
        self.note_success();
        Ok(rewritten == Some(false))
    }

    fn is_needed(&self, now: Instant, batch: &Batch) -> bool {
        let Trailer { checkpoint: new, rewritten, losses, lineage, overrules_files, .. } = &batch.trailer;
        let is_known = |(checkpoint, at): &(Checkpoint, Instant)| {
            checkpoint.members == new.members
                && checkpoint.copies == new.copies
                && checkpoint.history.since == new.history.since
                && now < *at + CHECKPOINT_EVERY
        };
        batch.len() > 0
            || rewritten.is_some()
            || losses.is_some()
            || lineage.is_some()
            || *overrules_files
            || !self.last_checkpoint.as_ref().is_some_and(is_known)
    }

    fn note_success(&mut self) {
        let is_saved = self.store.with(Replica::has_unsaved) == Some(false);
        let mut state = self.saving.state();
        state.report.file_bytes = self.size.bytes;
        if is_saved {
            state.unsaved_since = None;
            state.report.problem = None;
            if self.retry_after.take().is_some() {
                tracing::info!(directory = %self.saving.directory.display(), "the node saves its values again");
            }
        }
    }

    /// Returns how long to wait before the next attempt.
    async fn note_failure(&mut self, problem: &io::Error, is_last: bool) -> Duration {
        self.store.change(|replica| replica.saving.abandon_log(&mut replica.stored));
        let directory = self.saving.directory.display();
        let was_failing = self.retry_after.is_some();
        if is_last {
            tracing::error!(%directory, %problem, "the node ends, and cannot save its last changes");
        } else if !was_failing {
            let meanwhile = if self.store.syncs() { "gives up its keys" } else { "serves from memory" };
            log_event!(self.store.log(), WARN, %directory, %problem, "cannot save values; the node {meanwhile}, and tries again");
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
        // The latest files of a node that syncs have what it has confirmed.
        if !is_last
            && !self.store.syncs()
            && matches!(problem.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
        {
            let values_max = self.store.with(needed_bytes).unwrap_or(0).max(self.store.limits().bytes_max);
            let bytes_max = REWRITE_FROM_BYTES.max(values_max.saturating_mul(2) as u64);
            if let Err(problem) = self.on_disk(move |files| files.make_room(bytes_max)).await {
                tracing::debug!(%problem, "cannot remove a file to make room");
            }
        }
        *self.retry_after.insert(BACKOFF.after(self.retry_after.unwrap_or_default()))
    }
}
