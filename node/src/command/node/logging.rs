//! Sets up the log of a node: its format, its filter, and the thread that writes it to standard error.

use std::io::IsTerminal;
use std::sync::Arc;

use swimring::Journal;
use swimring::server::admin::ChangeLog;
use swimring_runtime::options::table::LogFormat;
use tracing_appender::non_blocking::{ErrorCounter, NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, reload};

use super::args::{self, NodeArgs};
use super::front::log_filter;
use super::journal::JournalLayer;

/// The most log lines that wait to be written. Further lines are dropped and counted: a thread that waited for the
/// reader of the log would make this node look dead.
const LINES_MAX: usize = 4_096;

/// Handles to the installed log.
pub(super) struct Logging {
    /// Counts the lines that were dropped.
    pub(super) dropped: ErrorCounter,
    pub(super) journal: Journal,
    /// Replaces the filter, for `swimring log`.
    pub(super) change: Arc<ChangeLog>,
}

/// Installs the global subscriber. Dropping the guard writes the last lines, and may block.
pub(super) fn install(args: &NodeArgs) -> (Logging, WorkerGuard) {
    let (writer, guard) =
        NonBlockingBuilder::default().buffered_lines_limit(LINES_MAX).lossy(true).finish(std::io::stderr());
    let dropped = writer.error_counter();
    let is_plain = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    let layer =
        tracing_subscriber::fmt::layer().with_ansi(std::io::stderr().is_terminal() && !is_plain).with_writer(writer);
    let has_access_log = args.front.access_log;
    let (filter, handle) = reload::Layer::new(log_filter(args.log.clone(), has_access_log));
    let journal = Journal::default();
    let journaled = tracing_subscriber::registry().with(JournalLayer(journal.clone()).with_filter(LevelFilter::INFO));
    match args.options.log_format {
        LogFormat::Text => journaled.with(layer.with_target(false).with_filter(filter)).init(),
        LogFormat::Json => journaled.with(layer.json().with_filter(filter)).init(),
    }
    let change: Arc<ChangeLog> = Arc::new(move |level: &str| {
        let filter = log_filter(args::log(level)?, has_access_log);
        handle.reload(filter).map_err(|problem| problem.to_string())
    });
    (Logging { dropped, journal, change }, guard)
}
