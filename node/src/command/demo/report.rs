//! The output of a demo: progress lines, and a table or a JSON object at the end.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::Serialize;

use super::load::{CallCounts, Load, Tally};
use crate::command::screen::Screen;

/// The process that was killed.
#[derive(Serialize)]
pub(super) struct Killed {
    pub(super) node: String,
    /// For each surviving process, the time from the SIGKILL until it showed the killed one as *down*; `None` if it
    /// never did.
    pub(super) noticed_ms: Vec<Option<u64>>,
    pub(super) arcs: u32,
}

/// The process that left.
#[derive(Serialize)]
pub(super) struct Left {
    pub(super) node: String,
    /// Calls that failed while it left.
    pub(super) errors: u64,
}

/// The process that joined.
#[derive(Serialize)]
pub(super) struct Joined {
    pub(super) node: String,
    pub(super) ready_ms: u64,
}

/// The process that was frozen.
#[derive(Serialize)]
pub(super) struct Vanished {
    pub(super) node: String,
    /// Like [`Killed::noticed_ms`].
    pub(super) noticed_ms: Vec<Option<u64>>,
}

/// What has happened to the processes.
pub(super) struct Story {
    pub(super) killed: Killed,
    pub(super) left: Left,
    pub(super) joined: Joined,
    pub(super) vanished: Vanished,
}

/// The values that were written before anything happened.
#[derive(Serialize)]
pub(super) struct Kept {
    pub(super) written: usize,
    /// Those that were still there at the end.
    pub(super) kept: usize,
}

/// The results of a demo.
#[derive(Serialize)]
pub(super) struct Report {
    nodes: usize,
    seconds: f64,
    calls: u64,
    ok: u64,
    executed_error: u64,
    not_executed: u64,
    unknown: u64,
    wrong_value: u64,
    wrong_owner: u64,
    absent_after_move: u64,
    replaced_elsewhere: u64,
    ran_twice: u64,
    forwarded: u64,
    hops_max: u64,
    p50_us: u32,
    p99_us: u32,
    killed: Killed,
    left: Left,
    joined: Joined,
    vanished: Vanished,
    values: Kept,
    /// The errors of failed calls and descriptions of wrong values, with their number.
    said: BTreeMap<String, u64>,
}

impl Report {
    pub(super) fn new(nodes: usize, took: Duration, mut tally: Tally, story: Story, values: Kept) -> Self {
        let Story { killed, left, joined, vanished } = story;
        tally.latency_us.sort_unstable();
        let quantile = |of: usize| tally.latency_us.get(tally.latency_us.len() * of / 100).copied().unwrap_or(0);
        Self {
            nodes,
            seconds: (took.as_secs_f64() * 1_000.0).round() / 1_000.0,
            calls: tally.calls(),
            ok: tally.ok,
            executed_error: tally.executed_error,
            not_executed: tally.not_executed,
            unknown: tally.unknown,
            wrong_value: tally.wrong_value,
            wrong_owner: tally.wrong_owner,
            absent_after_move: tally.absent_after_move,
            replaced_elsewhere: tally.replaced_elsewhere,
            ran_twice: tally.ran_twice,
            forwarded: tally.forwarded,
            hops_max: tally.hops_max,
            p50_us: quantile(50),
            p99_us: quantile(99),
            killed,
            left,
            joined,
            vanished,
            values,
            said: tally.errors,
        }
    }

    /// What went wrong. Empty for a healthy cluster.
    pub(super) fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        let mut wrong = |count: u64, what: &str| {
            if count > 0 {
                problems.push(format!("{count} {what}"));
            }
        };
        wrong(self.wrong_value, "reads of a wrong value");
        wrong(self.absent_after_move, "reads of a value that was lost with its owner");
        wrong((self.values.written - self.values.kept) as u64, "values lost that were written before");
        wrong(self.wrong_owner, "calls that ran at a node whose own view named another owner");
        wrong(self.ran_twice, "reads of a key that was written more often than it was put");
        wrong(self.left.errors, "calls that failed while a process left gracefully");
        wrong(self.hops_max.saturating_sub(2), "hops too many");
        let count_late =
            |noticed_ms: &[Option<u64>]| noticed_ms.iter().filter(|ms| ms.is_none_or(|ms| ms > 10_000)).count() as u64;
        wrong(count_late(&self.killed.noticed_ms), "survivors that did not notice the kill within 10 s");
        wrong(count_late(&self.vanished.noticed_ms), "survivors that did not notice the frozen process within 10 s");
        if self.calls == 0 {
            problems.push("no calls at all".into());
        }
        problems
    }

    pub(super) fn print(&self, json: bool) {
        if json {
            outln!("{}", serde_json::to_string(self).expect("a report has only text keys"));
            return;
        }
        let row = |name: &str, value: String| outln!("  {name:<34} {value}");
        outln!("");
        row("calls", format!("{} in {:.1} s", self.calls, self.seconds));
        row("answered", self.ok.to_string());
        row("handler failed", self.executed_error.to_string());
        row("not executed (safe to repeat)", self.not_executed.to_string());
        row("unknown (may have run)", self.unknown.to_string());
        row("forwarded", format!("{} ({:.0} %), at most {} hops", self.forwarded, self.share(), self.hops_max));
        row(
            "latency p50, p99",
            format!("{:.1} ms, {:.1} ms", f64::from(self.p50_us) / 1e3, f64::from(self.p99_us) / 1e3),
        );
        row("values written before, there after", format!("{} of {}", self.values.kept, self.values.written));
        row("values lost with their owner", self.absent_after_move.to_string());
        row("reads while two nodes owned the key", self.replaced_elsewhere.to_string());
        row(
            "wrong values, owners, duplicates",
            format!("{}, {}, {}", self.wrong_value, self.wrong_owner, self.ran_twice),
        );
        row("kill -9 noticed by all", noticed_by_all(&self.killed.node, &self.killed.noticed_ms));
        row("vanished host noticed by all", noticed_by_all(&self.vanished.node, &self.vanished.noticed_ms));
        row("errors while a process left", format!("{} ({})", self.left.errors, self.left.node));
        row("a new process took keys", format!("{} after {} ms", self.joined.node, self.joined.ready_ms));
        outln!("");
        print_verdict(&self.problems(), &self.said);
    }

    fn share(&self) -> f64 {
        self.forwarded as f64 * 100.0 / self.calls.max(1) as f64
    }
}

fn noticed_by_all(node: &str, noticed_ms: &[Option<u64>]) -> String {
    // `None` if one of them never noticed.
    let slowest = noticed_ms.iter().try_fold(0, |slowest, ms| ms.map(|ms| slowest.max(ms)));
    slowest.map_or_else(|| format!("{node} not within the run"), |ms| format!("{node} after {ms} ms"))
}

/// Ends a report with what went wrong, and with the errors that callers saw.
pub(super) fn print_verdict(problems: &[String], errors: &BTreeMap<String, u64>) {
    if problems.is_empty() {
        outln!("Everything held.");
    }
    for problem in problems {
        outln!("WRONG: {problem}");
    }
    for (error, count) in errors {
        outln!("  {count} times: {error}");
    }
    if cfg!(debug_assertions) {
        outln!("This is a development build. With `--release` it is several times as fast.");
    }
}

/// Prints the progress of the load: every 250 ms on a terminal, every 5 s elsewhere.
pub(super) async fn show_progress(screen: Screen, load: Arc<Load>, span: Duration) {
    let begun = Instant::now();
    let every = if screen.is_live() { Duration::from_millis(250) } else { Duration::from_secs(5) };
    loop {
        tokio::time::sleep(every).await;
        let CallCounts { answered, failed } = load.progress();
        let calls = answered + failed;
        let left = span.saturating_sub(begun.elapsed()).as_secs();
        let text = format!("{calls} calls, {failed} failed, {left} s to go");
        if screen.is_live() { screen.show(&text) } else { screen.say(&text) }
    }
}
