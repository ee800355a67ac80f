//! Counts the commands of a node's clients: for `INFO`, and through their meters for `status` and the metrics.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use metrics::Counter;
use swimring_membership::Instant;
use swimring_runtime::calls::Calls;
use swimring_runtime::lock::Lock;
use swimring_runtime::telemetry::meter::{Ending, Meter};

use super::slow_log::SlowLog;
use crate::commands::refusal::Answer;
use crate::commands::reply::Reply;
use crate::commands::table::{self, Definition, Family};
use crate::counts;

/// Scripts can return any error. Further kinds count as this one, and so does a first word that might be data.
const ERROR_KINDS_MAX: usize = 64;
const USUAL_ERROR: &str = "ERR";
const ERROR_KIND_BYTES_MAX: usize = 16;

/// The commands with one name.
struct Record {
    meter: Meter,
    microseconds: AtomicU64,
    failed: AtomicU64,
}

/// In the order of the table.
struct Records(Box<[OnceLock<Box<Record>>]>);

impl Default for Records {
    fn default() -> Self {
        Self(std::iter::repeat_with(OnceLock::new).take(table::COUNT).collect())
    }
}

#[derive(Default)]
pub(crate) struct Statistics {
    commands: AtomicU64,
    hits: AtomicU64,
    misses: AtomicU64,
    blocked: AtomicU64,
    records: Records,
    errors: Lock<BTreeMap<String, (u64, Counter)>>,
    pub(super) slow_log: SlowLog,
}

/// Counts a client as blocked until it is dropped.
pub(super) struct BlockedClient<'a>(&'a Statistics);

impl Drop for BlockedClient<'_> {
    fn drop(&mut self) {
        self.0.blocked.fetch_sub(1, Relaxed);
    }
}

impl Statistics {
    pub(super) fn count_blocked(&self) -> BlockedClient<'_> {
        self.blocked.fetch_add(1, Relaxed);
        BlockedClient(self)
    }

    pub(super) fn blocked(&self) -> u64 {
        self.blocked.load(Relaxed)
    }

    pub(super) fn count_commands(&self, commands: usize) {
        self.commands.fetch_add(commands as u64, Relaxed);
    }

    /// Counts the answer to a read of one key. Only the owner knows whether the key exists, so an empty answer counts as a miss.
    pub(super) fn count_read(&self, reply: &Reply) {
        let is_miss = match reply {
            Reply::Error(_) => return,
            // `TTL` answers -2 for a missing key.
            Reply::Null | Reply::NullArray | Reply::Integer(0 | -2) => true,
            Reply::Array(parts) | Reply::Set(parts) => parts.iter().all(|part| *part == Reply::Null),
            Reply::Map(pairs) => pairs.is_empty(),
            Reply::Scored(scored) => scored.is_empty(),
            Reply::Status(kind) => kind == "none",
            _ => false,
        };
        let count = if is_miss { &self.misses } else { &self.hits };
        count.fetch_add(1, Relaxed);
    }

    fn record_of(&self, calls: &Calls, Definition { spec, .. }: &Definition) -> &Record {
        let position = table::position_of(spec).expect("clients have only the commands of the table");
        self.records.0[position].get_or_init(|| {
            let meter = Meter::of_redis_command(spec.name, calls);
            Box::new(Record { meter, microseconds: AtomicU64::new(0), failed: AtomicU64::new(0) })
        })
    }

    pub(super) fn meter_of(&self, calls: &Calls, definition: &Definition) -> &Meter {
        &self.record_of(calls, definition).meter
    }

    /// Counts the replies to commands with one name. `None`: it is unknown.
    pub(super) fn record(
        &self,
        calls: &Calls,
        definition: Option<&Definition>,
        began: Instant,
        took: Duration,
        replies: &[Answer],
    ) {
        let Some(definition) = definition else {
            for reply in replies.iter().map(Answer::as_reply) {
                if let Some(error) = error_in(&reply) {
                    self.count_error(calls, error);
                }
            }
            return;
        };
        let record = self.record_of(calls, definition);
        let is_transaction = definition.family == Family::Transactions;
        let mut succeeded = replies.len() as u64;
        for reply in replies.iter().map(Answer::as_reply) {
            let Some(error) = (if is_transaction { first_error_in(&reply) } else { error_in(&reply) }) else {
                continue;
            };
            let kind = self.count_error(calls, error);
            succeeded -= 1;
            record.failed.fetch_add(1, Relaxed);
            record.meter.count(Ending::Error, 1);
            // Libraries probe for scripts, and for features of the connection.
            if kind != "NOSCRIPT" && definition.family != Family::Connection {
                record.meter.note_failure(began + took, kind);
            }
        }
        record.meter.count(Ending::Ok, succeeded);
        record.meter.time(began, took);
        record.microseconds.fetch_add(took.as_micros() as u64 * replies.len() as u64, Relaxed);
    }

    /// Returns its kind.
    #[cold]
    fn count_error<'a>(&self, calls: &Calls, error: &'a str) -> &'a str {
        calls.requests.count_redis_error();
        let mut errors = self.errors.lock();
        let is_kind = |word: &&str| {
            let is_code =
                (1..=ERROR_KIND_BYTES_MAX).contains(&word.len()) && word.bytes().all(|byte| byte.is_ascii_uppercase());
            is_code && (errors.len() < ERROR_KINDS_MAX || errors.contains_key(*word))
        };
        let kind = error.split(' ').next().filter(is_kind).unwrap_or(USUAL_ERROR);
        let (count, counter) = errors.entry(kind.into()).or_insert_with(|| (0, counts::errors(kind)));
        *count += 1;
        counter.increment(1);
        kind
    }

    /// The section `Commandstats`.
    pub(super) fn command_lines(&self) -> String {
        let mut lines = String::new();
        for (spec, record) in table::all().zip(&self.records.0) {
            let Some(Record { meter, microseconds, failed }) = record.get().map(|record| &**record) else { continue };
            let name = spec.name.to_ascii_lowercase();
            let calls = meter.answered();
            let microseconds = microseconds.load(Relaxed);
            let mean = microseconds as f64 / calls.max(1) as f64;
            let failed = failed.load(Relaxed);
            _ = writeln!(
                lines,
                "cmdstat_{name}:calls={calls},usec={microseconds},usec_per_call={mean:.2},rejected_calls=0,failed_calls={failed}"
            );
        }
        lines
    }

    /// The section `Errorstats`.
    pub(super) fn error_lines(&self) -> String {
        self.errors.lock().iter().map(|(kind, (count, _))| format!("errorstat_{kind}:count={count}\n")).collect()
    }

    /// Its lines in the section `Stats`.
    pub(super) fn lines(&self) -> String {
        let commands = self.commands.load(Relaxed);
        let hits = self.hits.load(Relaxed);
        let misses = self.misses.load(Relaxed);
        let errors: u64 = self.errors.lock().values().map(|(count, _)| count).sum();
        format!(
            "total_commands_processed:{commands}\nkeyspace_hits:{hits}\nkeyspace_misses:{misses}\ntotal_error_replies:{errors}\n"
        )
    }
}

fn error_in(reply: &Reply) -> Option<&str> {
    if let Reply::Error(error) = reply { Some(error) } else { None }
}

/// Also looks at the replies within that of `EXEC`.
fn first_error_in(reply: &Reply) -> Option<&str> {
    if let Reply::Array(replies) = reply { replies.iter().find_map(error_in) } else { error_in(reply) }
}
