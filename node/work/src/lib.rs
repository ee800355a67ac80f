//! Shards, jobs and actors: runs the tasks that belong to this node. [`handover`] decides which, and when.
//!
//! This package is a part of [`swimring`](https://docs.rs/swimring). Only what that re-exports is stable.
//! `TAKEOVER.md` in this package says why no task runs twice at once.

#![cfg(unix)]
#![expect(missing_docs, reason = "only the packages of Swimring use it")]

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use swimring_membership::{Instant, OfferId, Phase, SHARDS_MAX, WORK_MAX, codec};
use swimring_proto::member_report::{LiveReport, WorkReport};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

pub use self::assignment::Assignment;
use self::driver::Input;
use self::handover::{Liveness, Question};
use self::keys::KeyOwner;
pub use self::setup::prepare;
use self::shards::ShardDirectory;
use swimring_runtime::host::Host;
use swimring_runtime::lock::Lock;
use swimring_runtime::service::{Entry, Request, ServiceError, handler};
pub use swimring_runtime::tasks::InvalidWork;
use swimring_runtime::tasks::NAME_BYTES_MAX;
use swimring_runtime::typed::format::Readers;

mod assignment;
mod driver;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
pub mod handover;
pub mod invocations;
pub mod jobs;
pub mod keys;
pub mod mailboxes;
mod setup;
pub mod shards;
pub mod spacing;
#[doc(hidden)]
pub mod times;
pub mod troubles;

/// How long the command of a job has between SIGTERM and SIGKILL.
pub const LAST_CALL: Duration = Duration::from_secs(5);
/// The longest time that a task may get to stop.
const STOP_WITHIN_MAX: Duration = Duration::from_secs(86_400);

/// Starts the task of a shard. The node holds the shard until the future has ended. The error says why the task has failed.
pub type Runner = Arc<dyn Fn(Assignment) -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

/// One kind of work, as a node offers it.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
pub struct WorkSettings {
    pub name: String,
    pub shards: u32,
    pub stop_within: Duration,
    /// The schedule of a job, and whatever else has to be the same at all members.
    pub job_terms: Option<String>,
    /// Whether it runs in other processes, which may outlive the node.
    pub is_external: bool,
}

impl WorkSettings {
    pub fn id(&self) -> OfferId {
        OfferId::of(&self.name)
    }

    /// Checks whether a node can offer this beside `others`.
    pub fn check<'a>(&self, mut others: impl ExactSizeIterator<Item = &'a Self>) -> Result<(), InvalidWork> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.:".contains(&byte);
        let is_full = others.len() >= WORK_MAX;
        if !(1..=NAME_BYTES_MAX).contains(&self.name.len()) || !self.name.bytes().all(is_allowed) {
            Err(InvalidWork::Name(self.name.clone()))
        } else if !(1..=SHARDS_MAX).contains(&self.shards) {
            Err(InvalidWork::Shards(self.shards))
        } else if let Some(other) = others.find(|other| other.id() == self.id()) {
            Err(InvalidWork::Taken(other.name.clone()))
        } else if is_full {
            Err(InvalidWork::TooMany)
        } else {
            Ok(())
        }
    }

    fn terms(&self) -> String {
        let runs = self.job_terms.as_deref().unwrap_or("always");
        if self.shards == 1 { runs.into() } else { format!("{runs}, {} shards", self.shards) }
    }

    pub fn stop_within(&self) -> Duration {
        self.stop_within.min(STOP_WITHIN_MAX)
    }
}

/// Work that a node offers. The offer stays if this is dropped.
#[derive(Clone, Debug, Default)]
pub struct Offer {
    withdrawing: CancellationToken,
    withdrawn: CancellationToken,
}

impl Offer {
    /// Stops the tasks, and ends the offer once they have ended.
    pub fn withdraw(&self) {
        self.withdrawing.cancel();
    }

    /// Whether the offer has ended.
    pub fn is_withdrawn(&self) -> bool {
        self.withdrawn.is_cancelled()
    }

    /// Waits until all tasks have ended, because the offer was withdrawn or the node has left.
    pub async fn withdrawn(&self) {
        self.withdrawn.cancelled().await;
    }
}

/// The handle to the task that drives the work of a node.
#[derive(Clone)]
pub struct Work {
    /// Of the actors that this node runs.
    pub command_readers: Readers,
    /// Unbounded, because each sender waits for its result, or sends once for each shard.
    inbox: mpsc::UnboundedSender<Input>,
    /// Cancelled when the node begins to leave. It withdraws all offers.
    leaving: CancellationToken,
    /// Cancelled when the node has no time left for its tasks to stop.
    cut_off: CancellationToken,
    /// Cancelled when all offers have ended.
    finished: CancellationToken,
    pub shards: Arc<ShardDirectory>,
    pub jobs: Arc<jobs::Jobs>,
    /// Cancelled a few seconds before `cut_off`.
    pub last_call: CancellationToken,
    live: Arc<Lock<Vec<Arc<KeyOwner>>>>,
    /// Of the watchers that subscribe again.
    pub resubscriptions: Arc<spacing::Spacing>,
    pub troubles: Arc<troubles::Troubles>,
    /// The actors that have failed or were dropped since the node began to give up its keys.
    unsaved: Arc<AtomicUsize>,
}

impl Work {
    fn new(command_readers: Readers) -> (Self, mpsc::UnboundedReceiver<Input>) {
        let (inbox, inputs) = mpsc::unbounded_channel();
        let token = CancellationToken::new;
        (
            Self {
                command_readers,
                inbox,
                leaving: token(),
                cut_off: token(),
                finished: token(),
                shards: Arc::default(),
                jobs: Arc::default(),
                last_call: token(),
                live: Arc::default(),
                resubscriptions: Arc::default(),
                troubles: Arc::default(),
                unsaved: Arc::default(),
            },
            inputs,
        )
    }

    /// Offers work until the node leaves, or `withdrawing` is cancelled. If the node leaves or has ended, the offer ends at once.
    pub async fn offer(
        &self,
        settings: WorkSettings,
        runner: Runner,
        withdrawing: CancellationToken,
    ) -> Result<Offer, InvalidWork> {
        let offer = Offer { withdrawing, withdrawn: self.finished.child_token() };
        let (reply, checked) = oneshot::channel();
        self.send(Input::Offer { settings, runner, offer: offer.clone(), reply });
        checked.await.unwrap_or(Ok(()))?;
        Ok(offer)
    }

    /// Withdraws all offers permanently, and waits until their tasks have ended.
    pub async fn finish(&self) {
        self.leaving.cancel();
        self.finished.cancelled().await;
    }

    /// An actor has failed or was dropped. If that belongs to the node's departure, the shutdown reports it.
    fn note_unsaved_task(&self, host: &Host) {
        let is_draining = host.view().member(host.id()).is_some_and(|own| own.record.phase() == Phase::Draining);
        if is_draining || self.leaving.is_cancelled() {
            self.unsaved.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn live_reports(&self) -> Vec<LiveReport> {
        self.live.lock().iter().filter_map(|owner| owner.report()).collect()
    }

    async fn reports(&self) -> Vec<WorkReport> {
        let (reply, reports) = oneshot::channel();
        self.send(Input::Report(reply));
        reports.await.unwrap_or_default()
    }

    /// The service that answers members that have won shards.
    fn service(&self) -> Entry {
        let work = self.clone();
        let answer = move |request: Request| {
            let work = work.clone();
            async move {
                let question: Question = codec::decode_known(&request.body).map_err(ServiceError::new)?;
                let (reply, answer) = oneshot::channel();
                work.send(Input::Question(question, reply));
                let answer = answer.await.map_err(|_| ServiceError::from("this node does not offer the work"))?;
                let mut body = Vec::new();
                codec::encode(&answer, &mut body);
                Ok(Bytes::from(body))
            }
        };
        Entry::new(handler(answer)).everywhere()
    }

    fn send(&self, input: Input) {
        // This fails only if the node has ended. The input is dropped then, which ends the wait for its result.
        _ = self.inbox.send(input);
    }
}

/// Whether tasks may run at this node. Read the view after this.
fn liveness(host: &Host, now: Instant) -> Liveness {
    Liveness { term: host.calls().term_for_new_tasks(now), removals: host.removals() }
}
