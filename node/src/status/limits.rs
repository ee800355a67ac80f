//! Limits of connections, streams and requests that are nearly reached.

use swimring_proto::report::{ConnectionCounts, FILES, FrontReport, LONG_STREAMS};

use super::{Assessment, NEARLY_FULL, Problem, Severity, kinds, problem};

/// The fraction of its limit from which an application counts as nearly full. It refuses WebSockets from seven eighths on.
const APPLICATION_NEARLY_FULL: f64 = 0.75;
const RAISE_FILES: &str = "raise its limit of open files: LimitNOFILE in systemd, or ulimit -n";

impl Assessment {
    pub(super) fn connections(&self) -> Vec<Problem> {
        let all = self.basics().flat_map(|(name, report)| report.connections.iter().map(move |counts| (name, counts)));
        let full = all.filter(|(_, counts)| counts.open as f64 >= counts.max as f64 * NEARLY_FULL);
        let found = full.map(|(name, ConnectionCounts { clients, open, max })| {
            let (text, advice) = match clients.as_str() {
                FILES if open < max => (format!("{name} runs out of files: {open} of {max} are open"), RAISE_FILES),
                FILES => {
                    (format!("{name} accepts no more connections: it may not open more than {max} files"), RAISE_FILES)
                }
                LONG_STREAMS => (
                    format!("{name} runs out of long streams between nodes: {open} of {max} are in use"),
                    "spread clients and keys over more members",
                ),
                _ => (
                    format!("{name} runs out of connections for {clients} clients: {open} of {max} are in use"),
                    "let clients share connections in pools and close idle ones, and spread them over all members",
                ),
            };
            problem(Severity::Warning, kinds::CONNECTIONS, [name], text, advice)
        });
        found.collect()
    }

    pub(super) fn full_applications(&self) -> Vec<Problem> {
        let mut found = Vec::new();
        for (name, report) in self.basics() {
            if let Some(FrontReport { running, running_max: Some(max), .. }) = report.front
                && running as f64 >= max as f64 * APPLICATION_NEARLY_FULL
            {
                let text = format!(
                    "the application at {name} is nearly full: it has {running} requests and WebSockets, and --app-max-requests is {max}"
                );
                let advice = "raise --app-max-requests, or add instances";
                found.push(problem(Severity::Warning, kinds::APP_FULL, [name], text, advice));
            }
        }
        found
    }
}
