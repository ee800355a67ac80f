//! `swimring demo --rolling`: under load, every process leaves and starts again, one after the other.
//!
//! Most callers use only processes that stay. Some keep using the process that leaves until it turns them away.
//! Stored values may be lost with a process, but no call may fail.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use serde::Serialize;

use super::DemoArgs;
use super::children::Cluster;
use super::load::{self, CallCounts, Entry, Load, Tally};
use super::report::print_verdict;
use crate::command::screen::Screen;

/// How long callers and processes have to connect first. No call may fail in this time, but calls may take longer.
const WARM_UP: Duration = Duration::from_secs(3);
/// How long to measure the usual latency afterwards, without a restart.
const QUIET: Duration = Duration::from_secs(5);
/// How long callers have to switch to other processes before theirs leaves.
const SWITCH_TIME: Duration = Duration::from_millis(200);
/// The load runs until it is stopped: this is longer than any number of rounds takes.
const UNTIL_STOPPED: Duration = Duration::from_secs(86_400);

/// The results of one period of time.
#[derive(Serialize)]
struct Span {
    seconds: f64,
    calls: u64,
    failed: u64,
    ran_twice: u64,
    wrong_value: u64,
    wrong_owner: u64,
    p50_us: u32,
    p99_us: u32,
    /// Calls through the processes that left, answered or failed, until these turned their callers away.
    own_calls: u64,
    own_failed: u64,
}

impl Span {
    fn between(before: &Tally, after: &Tally, took: Duration, through_leavers: CallCounts) -> Self {
        let mut latencies = after.latency_us[before.latency_us.len()..].to_vec();
        latencies.sort_unstable();
        let quantile = |of: usize| latencies.get(latencies.len() * of / 100).copied().unwrap_or(0);
        Self {
            seconds: (took.as_secs_f64() * 10.0).round() / 10.0,
            calls: after.calls() - before.calls(),
            failed: after.failed() - before.failed(),
            ran_twice: after.ran_twice - before.ran_twice,
            wrong_value: after.wrong_value - before.wrong_value,
            wrong_owner: after.wrong_owner - before.wrong_owner,
            p50_us: quantile(50),
            p99_us: quantile(99),
            own_calls: through_leavers.answered,
            own_failed: through_leavers.failed,
        }
    }

    fn describe(&self) -> String {
        format!(
            "{} calls in {:.1} s, {} failed, {} run twice, p50 {:.1} ms, p99 {:.1} ms; {} through leaving processes, {} failed",
            self.calls,
            self.seconds,
            self.failed,
            self.ran_twice,
            f64::from(self.p50_us) / 1e3,
            f64::from(self.p99_us) / 1e3,
            self.own_calls,
            self.own_failed,
        )
    }
}

/// The results of a rolling restart.
#[derive(Serialize)]
pub(super) struct Report {
    nodes: usize,
    rate: u64,
    warm_up: Span,
    quiet: Span,
    rounds: Vec<Span>,
    /// Reads that returned a value which another node had replaced: while views differ, two nodes may answer for a
    /// key.
    replaced_elsewhere: u64,
    /// The errors of failed calls and descriptions of wrong values, with their number.
    said: BTreeMap<String, u64>,
    /// How much higher the p99 of the worst round is than that of the quiet period.
    added_p99_us: u32,
}

impl Report {
    /// What went wrong. Empty for a healthy cluster.
    pub(super) fn problems(&self) -> Vec<String> {
        let spans = || self.rounds.iter().chain([&self.warm_up, &self.quiet]);
        let sum = |of: fn(&Span) -> u64| spans().map(of).sum::<u64>();
        let counts = [
            (sum(|span| span.failed), "calls that failed"),
            (sum(|span| span.own_failed), "calls through a leaving process that failed"),
            (sum(|span| span.ran_twice), "reads of a key that was written more often than it was put"),
            (sum(|span| span.wrong_value), "reads of a wrong value"),
            (sum(|span| span.wrong_owner), "calls that ran at a node whose own view named another owner"),
        ];
        let mut problems: Vec<String> =
            counts.iter().filter(|(count, _)| *count > 0).map(|(count, what)| format!("{count} {what}")).collect();
        if spans().any(|span| span.calls == 0) {
            problems.push("no calls at all".into());
        }
        problems
    }

    pub(super) fn print(&self, json: bool) {
        if json {
            return outln!("{}", serde_json::to_string(self).expect("a report has only text keys"));
        }
        outln!("");
        outln!("  warm-up  {}", self.warm_up.describe());
        outln!("  quiet    {}", self.quiet.describe());
        for (number, round) in self.rounds.iter().enumerate() {
            outln!("  round {:<2} {}", number + 1, round.describe());
        }
        outln!("  added to the p99 by the worst round: {:.1} ms", f64::from(self.added_p99_us) / 1e3);
        outln!("  reads while two nodes owned the key: {}", self.replaced_elsewhere);
        outln!("");
        print_verdict(&self.problems(), &self.said);
    }
}

pub(super) async fn run_rounds(args: &DemoArgs, rounds: u16) -> anyhow::Result<Report> {
    let nodes = usize::from(args.nodes);
    let screen = Screen::new(args.json);
    let workers_max = super::workers::make_room(args, &screen)?;
    let mut cluster = Cluster::start(nodes, &screen).await?;
    let rate = super::workers::choose_rate(args, &cluster, &screen).await?;

    let load = Arc::new(Load::new(cluster.live()));
    let running = load::start(&load, workers_max, rate, UNTIL_STOPPED);
    let mut before = Tally::default();
    let warm_up = watch(&load, &mut before, WARM_UP).await;
    screen.say(&format!("warm-up: {}", warm_up.describe()));
    let quiet = watch(&load, &mut before, QUIET).await;
    screen.say(&format!("quiet: {}", quiet.describe()));
    let mut spans = Vec::new();
    for number in 1..=rounds {
        let begun = Instant::now();
        let mut through_leavers = CallCounts::default();
        for index in 0..nodes {
            let calls = restart(&mut cluster, &load, index).await?;
            through_leavers.answered += calls.answered;
            through_leavers.failed += calls.failed;
        }
        let after = load.tally();
        let span = Span::between(&before, &after, begun.elapsed(), through_leavers);
        screen.say(&format!("round {number}: {}", span.describe()));
        spans.push(span);
        before = after;
    }
    load.end();
    running.await.context("the load ended early")?;
    cluster.end().await;
    let worst = spans.iter().map(|span| span.p99_us).max().unwrap_or(0);
    Ok(Report {
        nodes,
        rate,
        added_p99_us: worst.saturating_sub(quiet.p99_us),
        warm_up,
        quiet,
        rounds: spans,
        replaced_elsewhere: before.replaced_elsewhere,
        said: before.errors,
    })
}

/// Measures the load for `span`, without a restart.
async fn watch(load: &Load, before: &mut Tally, span: Duration) -> Span {
    let begun = Instant::now();
    tokio::time::sleep(span).await;
    let after = load.tally();
    let seen = Span::between(before, &after, begun.elapsed(), CallCounts::default());
    *before = after;
    seen
}

/// Lets one process leave, and starts it again. Counts the calls through it while it leaves.
async fn restart(cluster: &mut Cluster, load: &Load, index: usize) -> anyhow::Result<CallCounts> {
    let mut child = cluster.remove(index);
    load.replace_entries(cluster.live());
    tokio::time::sleep(SWITCH_TIME).await;
    load.mark_moves();
    let reading = tokio::spawn(load::read_until_closed(Entry::of(&child)));
    child.leave().await?;
    let calls = reading.await?;
    load.mark_moves();
    cluster.restart(index, child.name()).await?;
    load.replace_entries(cluster.live());
    Ok(calls)
}
