//! The map in which 0.1.3 keeps the last run of each job. Jobs still read and write it, for upgrades and rollbacks.

use std::time::Duration;

use swimring_membership::Formats;
use swimring_proto::jobs::JobId;
use swimring_runtime::log_event;

use crate::{Map, MapError, Swimring};

const RETRY_AFTER: Duration = Duration::from_millis(500);

/// When the last run of one job was due, in milliseconds since 1970.
#[derive(Clone)]
pub(super) struct LastRun {
    node: Swimring,
    map: Map<str, u64>,
    key: String,
}

impl LastRun {
    pub(super) fn of(node: &Swimring, JobId { name, shards, shard }: &JobId) -> Self {
        let key = if *shards == 1 { name.clone() } else { format!("{name} {shard}/{shards}") };
        Self { node: node.clone(), map: node.map("swimring.jobs"), key }
    }

    pub(super) async fn read(&self) -> Option<u64> {
        self.insist(|| self.map.get(&self.key)).await?
    }

    /// A job waits for the store only if a member depends on that.
    pub(super) async fn write(&self, due_ms: u64) {
        let own = self.clone();
        let writing = async move {
            own.insist(|| own.map.put(&own.key, &due_ms)).await;
        };
        if self.is_needed() { writing.await } else { self.node.host.calls().spawn(writing) }
    }

    fn is_needed(&self) -> bool {
        self.node
            .view()
            .members()
            .any(|member| member.state.is_present() && !member.record.formats().contains(Formats::JOBS))
    }

    /// Repeats an operation for as long as a member of 0.1.3 could otherwise repeat a run.
    async fn insist<T, F: Future<Output = Result<T, MapError>>>(&self, operation: impl Fn() -> F) -> Option<T> {
        let mut has_warned = false;
        loop {
            let problem = match operation().await {
                Ok(result) => return Some(result),
                Err(problem) => problem,
            };
            if !self.is_needed() || matches!(problem, MapError::MayBeMissing) {
                tracing::debug!(job = self.key, %problem, "a job continues without the map of 0.1.3");
                return None;
            }
            if !std::mem::replace(&mut has_warned, true) {
                log_event!(self.node.host.log(), WARN, event = "job_unsaved", job = self.key, %problem, "a job waits for the store, which members of 0.1.3 need");
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }
}
