//! How a store that saves its values starts: it reads its files, asks the other members, and takes the values once it may.
//!
//! Until then the node takes no keys, so calls wait or go to other nodes.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use swimring_forwarder::wire::{Refusal, Scope};
use swimring_forwarder::{Outcome, Why};
use swimring_membership::NodeId;
use swimring_proto::epochs::FoundValues;
use swimring_ring::KeyHasher;
use swimring_runtime::calls::CallOptions;
use swimring_runtime::host::{CALL_TIMEOUT, Host, StartError};
use swimring_runtime::log_event;
use swimring_runtime::os::system::{Clock, System, spawn_blocking};
use swimring_runtime::service::{Entry, Request, ServiceError, handler};
use tokio::runtime::Handle;

use super::files::{Files, Series};
use super::saving::{Saving, Writer};
use super::{Replica, Store};
use crate::replica::GROUPS_LOG2;
use crate::replica::saving::start::{Awaited, Resumption, Start, StartStatus};
use crate::replica::stored::budget::Budget;
use crate::replica::stored::lineage::Lineage;

/// The service with which a store that starts asks the others.
pub(crate) const SERVICE: &str = "swimring.store.start";
/// How long a member may take to answer.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause before a waiting node asks again: so long for each member, and at least the minimum.
const PAUSE_PER_MEMBER: Duration = Duration::from_millis(10);
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// How often a node looks whether it has joined its cluster, or taken its values.
const POLL_EVERY: Duration = Duration::from_millis(20);
/// Until then, commands wait for a node that has not joined its cluster. Later, they would only wait in vain.
const JOINED_WITHIN: Duration = CALL_TIMEOUT;
/// How often a node says that it still waits for answers, which usually take a moment.
const WARN_EVERY: Duration = Duration::from_secs(30);
/// How long to wait for a process that is just ending to release the directory.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// The files of a node, and what was read from them.
pub(crate) struct Loaded {
    files: Files,
    series: Vec<Series>,
    /// The hash of a fixed key in this cluster.
    hash_sample: u64,
}

impl Loaded {
    pub(crate) fn values(&self) -> Option<FoundValues> {
        let series = self.series.iter().find(|series| !series.reader.entries.is_empty())?;
        Some(FoundValues { era: series.reader.positions.as_ref().map(|positions| positions.scheme.era) })
    }

    /// Whether the files say that no other node's files are needed.
    pub(crate) fn names_only(&self, name: &str) -> bool {
        self.has_files() && self.series.iter().all(|series| series.saved().checkpoint.members == [name])
    }

    pub(crate) fn has_files(&self) -> bool {
        !self.series.is_empty()
    }

    /// Takes the files of an earlier cluster out of use. Until that succeeds, the node takes no keys.
    async fn disown(self, node: &Host, saving: &Saving) -> Self {
        let has_values = self.values().is_some();
        let has_threads = node.clock().system().has_threads();
        let Self { mut files, hash_sample, .. } = self;
        loop {
            let attempt = spawn_blocking(has_threads, &Handle::current(), move || (files.disown(has_values), files));
            let (result, returned) = attempt.await.expect("removing files does not panic");
            files = returned;
            let problem = result.err().map(|problem| format!("the files of its earlier cluster remain: {problem}"));
            saving.state().report.problem.clone_from(&problem);
            let Some(problem) = problem else { return Self { files, series: Vec::new(), hash_sample } };
            tracing::warn!(problem, "this node has moved to another cluster, and takes no keys yet; trying again");
            tokio::time::sleep(WARN_EVERY).await;
        }
    }
}

/// The service that answers stores that start. `store` has the node's store, if there is one.
pub(crate) fn service(store: Arc<OnceLock<Store>>) -> Entry {
    let answer = move |request: Request| {
        let answer = || {
            let theirs = StartStatus::decode(&request.body).ok_or("this is not the question of a store")?;
            let Some((store, calls)) = store.get().and_then(|store| Some((store, store.calls()?))) else {
                return Ok(StartStatus::default().encode().into());
            };
            for saved in &theirs.saved {
                store.change(|replica| {
                    replica.note_starting(request.received, request.caller, saved, theirs.is_waiting)
                });
            }
            Ok::<Bytes, ServiceError>(store.start_status(&calls.clock).encode().into())
        };
        std::future::ready(answer())
    };
    Entry::new(handler(answer)).everywhere()
}

impl Store {
    /// Whether the values cannot be served yet, because nodes with saved values are missing.
    pub fn is_awaiting_nodes(&self) -> bool {
        self.0.awaits_nodes.load(Relaxed) || self.0.awaits_files.load(Relaxed)
    }

    /// Lets a cluster that waits for nodes with saved values continue without them. Values that only they have are
    /// [missing](Self::gap_members) until they start with their files. Under the majority rule, they are given up, and their files are set aside.
    /// Returns false if this node does not wait.
    pub fn resume(&self) -> bool {
        if let Some(now) = self.now()
            && self.follows_epochs()
            && !self.gap_members().is_empty()
        {
            self.change(|replica| replica.give_up_gaps(now));
            return true;
        }
        self.saving().is_some_and(|saving| {
            let mut state = saving.state();
            state.is_forced = state.report.is_loading;
            state.is_forced
        })
    }

    /// Why the store cannot save its values just now. After the node has ended: why its last changes are not saved.
    pub fn save_problem(&self) -> Option<String> {
        self.saving()?.state().report.problem.clone()
    }

    /// Waits until the store has taken its saved values, so that a list of its keys is complete.
    #[doc(hidden)]
    pub async fn loaded(&self) {
        while self.saving().is_some_and(|saving| !saving.state().saved.is_empty()) {
            tokio::time::sleep(POLL_EVERY).await;
        }
    }

    pub(super) fn saving(&self) -> Option<Arc<Saving>> {
        self.settings().saving.clone()
    }

    fn start_status(&self, clock: &Clock) -> StartStatus {
        let mut status = self.with(|replica| replica.start_status(clock.now())).unwrap_or_default();
        if status.history.since == 0 {
            status.saved = self.saving().map(|saving| saving.state().saved.clone()).unwrap_or_default();
        }
        status.is_waiting = self.0.awaits_nodes.load(Relaxed);
        status.addendum.time_of_day_ms = clock.time_of_day().as_millis() as u64;
        status
    }

    /// Reads the files, before the node joins its cluster. `None` if the store saves nothing.
    pub(crate) async fn read_files(
        &self,
        system: Arc<dyn System>,
        name: String,
        hasher: KeyHasher,
    ) -> Result<Option<Loaded>, StartError> {
        let Some(saving) = self.saving() else { return Ok(None) };
        let began = system.now();
        let failure = |source| StartError::Saved { path: saving.directory.clone(), source };
        let directory = loop {
            match system.saved(&saving.directory) {
                Err(held) if held.kind() == io::ErrorKind::WouldBlock && system.now() < began + LOCK_TIMEOUT => {
                    tokio::time::sleep(LOCK_TIMEOUT / 40).await;
                }
                opened => break opened.map_err(failure)?,
            }
        };
        let reader = Arc::clone(&system);
        let budget = self.settings().budget.unwrap_or(Budget::UNLIMITED);
        let read = move || Files::read(directory, reader, name, budget);
        let has_threads = system.has_threads();
        let read = move || if has_threads { on_own_thread(read)? } else { read() };
        let read = spawn_blocking(has_threads, &Handle::current(), read);
        let (files, series) = read.await.map_err(io::Error::other).and_then(|read| read).map_err(failure)?;
        let hash_sample = hasher.hash(b"swimring").0;
        if series
            .iter()
            .filter_map(|series| series.reader.checkpoint.as_ref())
            .any(|checkpoint| checkpoint.hash_sample != hash_sample)
        {
            let why = "they belong to a cluster with another cluster.key; `swimring data export` and `import` move values between clusters";
            return Err(failure(io::Error::other(why)));
        }
        let values: usize = series.iter().map(|series| series.reader.entries.len()).sum();
        let took = system.now().since(began);
        tracing::info!(directory = %saving.directory.display(), values, bytes = files.bytes(), ?took, "read the saved values");
        let mut state = saving.state();
        state.saved = series.iter().map(Series::saved).collect();
        state.report.is_loading = true;
        state.report.file_bytes = files.bytes();
        state.report.damaged_bytes = files.damaged_bytes;
        Ok(Some(Loaded { files, series, hash_sample }))
    }

    /// Takes the saved values once the node may, lets it take keys, and saves changes until it ends.
    pub(crate) fn load(&self, node: Host, loaded: Loaded) -> impl Future<Output = ()> + Send + use<> {
        let store = self.clone();
        let saving = self.saving().expect("only a store that saves has files");
        saving.state().has_task = true;
        if !saving.state().saved.is_empty() {
            let now = node.calls().clock().now();
            self.change(|replica| replica.stored.expect_files(now));
        }
        async move {
            let _closed = saving.closed.clone().drop_guard();
            let Some((loaded, resumption)) =
                saving.closing.run_until_cancelled(store.await_cluster(&node, &saving, loaded)).await
            else {
                return;
            };
            let Loaded { mut files, series, hash_sample } = loaded;
            store.take_values(&node, &resumption, series, &mut files).await;
            {
                let mut state = saving.state();
                state.saved.clear();
                state.report.is_loading = false;
                state.report.awaited = Vec::new();
                state.report.awaited_members = 0;
            }
            store.0.awaits_nodes.store(false, Relaxed);
            log_event!(node.log(), INFO, event = "loaded", values = store.len(), "this node has its saved values");
            Writer::new(store, Arc::clone(&saving), node, files, hash_sample).run().await;
        }
    }

    async fn await_cluster(&self, node: &Host, saving: &Saving, mut loaded: Loaded) -> (Loaded, Resumption) {
        let expected = self.settings().expected;
        let mut start = Start::new(node.cluster().clone(), node.name().to_string(), expected, self.copies());
        self.await_join(node, saving, &mut start).await;
        if node.has_moved().await {
            saving.state().saved.clear();
            loaded = loaded.disown(node, saving).await;
        }
        let had_epochs = loaded.series.iter().any(|series| series.reader.positions.is_some());
        let resumption = self.await_members(node, saving, start, had_epochs).await;
        (loaded, resumption)
    }

    async fn await_join(&self, node: &Host, saving: &Saving, start: &mut Start) {
        let clock = node.calls().clock();
        let began = node.calls().clock.now();
        while !node.is_joined().await {
            if clock.now() >= began + JOINED_WITHIN
                && let Err(awaited) = start.decide(clock.now(), &self.start_status(&clock), &[], false)
            {
                self.note_awaited(saving, awaited);
            }
            if saving.state().is_forced {
                node.begin_alone().await;
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
    }

    async fn await_members(&self, node: &Host, saving: &Saving, mut start: Start, had_epochs: bool) -> Resumption {
        let clock = node.calls().clock();
        let mut warn_at = clock.now() + WARN_EVERY;
        loop {
            let view = node.view();
            let question = Bytes::from(self.start_status(&clock).encode());
            let others = view.members().filter(|member| member.is_in_service());
            let others = others.map(|member| &member.record).filter(|record| record.id() != node.id());
            let ask = |record: &swimring_membership::Record| {
                let name = record.profile().name.to_string();
                let asked = ask(node, record.id(), question.clone());
                let clock = &clock;
                async move { (name, asked.await, clock.now()) }
            };
            let answers = join_all(others.map(ask).collect::<Vec<_>>()).await;
            let aged = |(name, status, arrived): (_, Option<StartStatus>, _)| {
                (name, status.map(|status| status.after(clock.now().since(arrived))))
            };
            let answers: Vec<_> = answers.into_iter().map(aged).collect();
            let is_forced = saving.state().is_forced;
            // Under epochs, each arc waits for its own holders. Only a majority knows whether epochs are still on.
            let follows_epochs = self.follows_epochs();
            let is_unconfirmed = view.agreement().is_some_and(|agreement| !agreement.is_confirmed);
            let awaits_voters = is_unconfirmed && (follows_epochs || had_epochs) && !is_forced;
            let goes_on = is_forced || follows_epochs && !awaits_voters;
            match start.decide(clock.now(), &self.start_status(&clock), &answers, goes_on) {
                Ok(_) if awaits_voters => {}
                Ok(resumption) => return resumption,
                Err(Awaited::Answers) if clock.now() >= warn_at => {
                    warn_at = clock.now() + WARN_EVERY;
                    tracing::warn!(
                        "this node serves no values yet, because members do not answer or see other members than it does; `swimring data resume` continues without them"
                    );
                }
                Err(awaited) => self.note_awaited(saving, awaited),
            }
            tokio::time::sleep((PAUSE_PER_MEMBER * answers.len() as u32).max(PAUSE_MIN)).await;
        }
    }

    fn note_awaited(&self, saving: &Saving, awaited: Awaited) {
        let (nodes, members) = match awaited {
            Awaited::Answers => return,
            Awaited::Nodes(nodes) => (nodes, 0),
            Awaited::Members(members) => (Vec::new(), members),
        };
        self.0.awaits_nodes.store(true, Relaxed);
        let report = &mut saving.state().report;
        if report.awaited != nodes || report.awaited_members != members {
            let awaited = if nodes.is_empty() { format!("{members} more") } else { nodes.join(",") };
            tracing::info!(
                awaited,
                "this node waits for others before it serves values; `swimring data resume` continues without them"
            );
            report.awaited = nodes;
            report.awaited_members = members;
        }
    }

    async fn take_values(&self, node: &Host, resumption: &Resumption, series: Vec<Series>, files: &mut Files) {
        let clock = node.calls().clock();
        let scheme = self.with(Replica::scheme).flatten();
        if !resumption.lacking.is_empty() && scheme.is_none() {
            let lacking = resumption.lacking.values().cloned().collect::<Vec<_>>().join(",");
            tracing::warn!(lacking, "the cluster continues without complete and current files of some nodes");
        }
        self.change(|replica| replica.continue_history(clock.now(), resumption));
        let mut lineages = BTreeMap::new();
        let mut has_overruled_files = false;
        let drops_patches = self.settings().saves_whole_values && series.iter().any(|series| series.reader.has_patches);
        for mut series in series {
            let saved = series.saved();
            let is_own = saved.node == node.name().as_str();
            let begin = |replica: &mut Replica| {
                Some(replica.saving.begin_taking(
                    clock.now(),
                    &replica.stored,
                    clock.time_of_day(),
                    resumption,
                    &saved,
                    is_own,
                ))
            };
            let Some(taking) = self.change(begin) else { return };
            let has_values = !series.reader.entries.is_empty();
            let is_foreign = self.change(|replica| replica.overrule_foreign(&mut series.reader));
            let is_forked = self.change(|replica| replica.overrule_forked(&mut series.reader, resumption));
            has_overruled_files |= is_foreign || is_forked;
            let mut left_out = 0;
            for group in 0..1 << GROUPS_LOG2 {
                left_out += self.change(|replica| replica.take_saved(clock.now(), &mut series.reader, group, taking));
                tokio::task::coop::consume_budget().await;
            }
            if is_foreign {
                continue;
            }
            let is_of_era = series.reader.seal.as_ref().is_some_and(|seal| seal.scheme == scheme);
            let lineage = if is_of_era { series.reader.lineage } else { Lineage::default() };
            lineages.insert(saved.node.clone(), lineage);
            if let Some(seal) = &series.reader.seal {
                self.change(|replica| {
                    if replica.scheme() == scheme {
                        replica.inherit(seal);
                    }
                });
            }
            let is_outdated = match scheme {
                Some(scheme) => {
                    has_values && series.reader.positions.is_none_or(|positions| positions.scheme != scheme)
                }
                None => resumption.is_outdated(&saved.checkpoint) || left_out > 0,
            };
            if is_outdated {
                tracing::info!(
                    of = saved.node,
                    left_out,
                    "the cluster has gone on since these values were saved: the node takes only those that may be missing, and keeps \
                     their files as `.outdated`"
                );
                files.note_outdated(&saved.node);
            }
        }
        self.change(|replica| {
            replica.continue_lineages(lineages);
            replica.resume(clock.now(), clock.time_of_day(), has_overruled_files || files.are_to_be_replaced());
            if drops_patches {
                replica.saving.abandon_log(&mut replica.stored);
            }
        });
    }
}

async fn ask(node: &Host, member: NodeId, question: Bytes) -> Option<StartStatus> {
    let options = CallOptions::new(SERVICE, "store", question, ASK_TIMEOUT);
    match node.calls().call_boxed(options.at(member, Scope::Members).idempotent(true)).await.outcome {
        Outcome::Ok(answer) => StartStatus::decode(&answer),
        // It runs 0.1.1 or earlier, which saves nothing.
        Outcome::NotExecuted(no) if no.why() == Why::Refused(Refusal::NoService) => {
            Some(StartStatus { is_earlier: true, ..StartStatus::default() })
        }
        _ => None,
    }
}

/// An allocator gives pages to threads. Those of an idle thread stay resident after other threads have freed their contents,
/// whereas those of a thread that has ended do not.
fn on_own_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    let thread = std::thread::Builder::new().name("swimring-load".into()).spawn(work)?;
    Ok(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
}
