//! `swimring demo`: runs a cluster of real processes on this machine, under load, while members leave and join.
//!
//! It starts N processes and a load, kills one process, lets another one leave, starts a new one, and reports what
//! the callers saw. At the end it freezes a process, which then is as silent as a host that has vanished.

mod children;
mod load;
mod report;
mod rolling;
mod workers;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use clap::Args;
use rustix::process::Signal;
use swimring::membership::Rng;
use swimring::server::admin::MemberLine;
use swimring::system::{OperatingSystem, System};
use swimring_runtime::options::numbers::{seconds, whole};
use swimring_runtime::spawning::spawn;

use self::children::Cluster;
use self::load::Load;
use self::report::{Joined, Kept, Killed, Left, Report, Story, Vanished, show_progress};
use super::child_node::AdminClient;
use super::screen::Screen;
use super::value_parsers::switch;
use super::{EndSignals, Failure, PROBLEM_FOUND, REFUSED};

#[derive(Args)]
pub(super) struct DemoArgs {
    /// Number of processes, from 3 to 32
    #[arg(long, env = "SWIMRING_NODES", default_value_t = 5, value_parser = whole::<u16>(3..=32))]
    nodes: u16,
    /// How long to run the load, in seconds, from 10 to 3600
    #[arg(long, env = "SWIMRING_SECONDS", default_value_t = 20, value_parser = seconds(10..=3_600))]
    seconds: u64,
    /// Calls per second, from 1 to 100000; by default, as many as fit this machine, up to 1000
    #[arg(long, env = "SWIMRING_RATE", value_parser = whole::<u64>(1..=100_000))]
    rate: Option<u64>,
    /// Run this many rolling restarts instead: each process in turn leaves and starts again under load
    #[arg(long, env = "SWIMRING_ROLLING", value_name = "ROUNDS", conflicts_with = "seconds", value_parser = whole::<u16>(1..=100))]
    rolling: Option<u16>,
    /// Print one JSON object to standard output
    #[arg(long, env = "SWIMRING_JSON", value_parser = switch)]
    json: bool,
}

/// How long the surviving processes should take at most to notice a killed one.
const NOTICE_MAX: Duration = Duration::from_secs(10);
/// How many values are written before anything happens.
const VALUES: usize = 1_000;
/// How often a surviving process is asked whether it has noticed.
const CHECK_EVERY: Duration = Duration::from_millis(20);

pub(super) fn run(args: &DemoArgs) -> Result<ExitCode, Failure> {
    let runtime = super::workers::runtime()?;
    let result = runtime.block_on(async {
        let mut end_signals = EndSignals::listen()?;
        tokio::select! {
            result = run_scenario(args) => result.map_err(Failure::with(REFUSED)),
            () = end_signals.received(1) => Err(Failure(PROBLEM_FOUND, "interrupted; all processes of the demo end".into())),
        }
    });
    // The standard inputs of the children are closed by now, or close when this process ends.
    runtime.shutdown_timeout(Duration::from_millis(200));
    result.map(|held| if held { ExitCode::SUCCESS } else { ExitCode::from(PROBLEM_FOUND) })
}

/// Runs the scenario that was asked for. Returns whether everything worked.
async fn run_scenario(args: &DemoArgs) -> anyhow::Result<bool> {
    match args.rolling {
        Some(rounds) => {
            let report = rolling::run_rounds(args, rounds).await?;
            report.print(args.json);
            Ok(report.problems().is_empty())
        }
        None => {
            let report = run_story(args).await?;
            report.print(args.json);
            Ok(report.problems().is_empty())
        }
    }
}

async fn run_story(args: &DemoArgs) -> anyhow::Result<Report> {
    let nodes = usize::from(args.nodes);
    let screen = Screen::new(args.json);
    let workers_max = workers::make_room(args, &screen)?;
    let begun = Instant::now();
    let mut cluster = Cluster::start(nodes, &screen).await?;
    screen.say(&format!("{nodes} processes agree on one view after {} ms", begun.elapsed().as_millis()));

    let written = load::write_values(&cluster.live(), VALUES).await?;
    screen.say(&format!("{written} values are written, each with a copy at another process"));
    let rate = workers::choose_rate(args, &cluster, &screen).await?;
    let load = Arc::new(Load::new(cluster.live()));
    let span = Duration::from_secs(args.seconds);
    let running = load::start(&load, workers_max, rate, span);
    let watching = spawn(show_progress(screen.clone(), Arc::clone(&load), span));
    let mut draws = draws();
    // After a fifth of the time, one process is killed; then one leaves, and one joins.
    tokio::time::sleep(span / 5).await;
    let killed = kill(&mut cluster, &load, &mut draws, &screen).await?;
    tokio::time::sleep(span / 10).await;
    let left = leave(&mut cluster, &load, &mut draws, &screen).await?;
    tokio::time::sleep(span / 10).await;
    let joined = join(&mut cluster, &load, &screen).await?;
    running.await.context("the load ended early")?;
    watching.abort();
    let values = Kept { written, kept: load::count_values(&cluster.live(), written).await };
    let took = begun.elapsed();
    let vanished = vanish(&mut cluster, &mut draws, &screen).await?;
    screen.clear();
    let report = Report::new(nodes, took, load.tally(), Story { killed, left, joined, vanished }, values);
    cluster.end().await;
    Ok(report)
}

/// Kills a random process, and asks every surviving one until it has noticed.
async fn kill(cluster: &mut Cluster, load: &Load, draws: &mut Rng, screen: &Screen) -> anyhow::Result<Killed> {
    let victim = draws.index(cluster.len());
    let mut child = cluster.remove(victim);
    let shares = cluster.shares().await?;
    let arcs = shares.get(child.name()).copied().unwrap_or(0);
    load.replace_entries(cluster.live());
    load.mark_dead(child.name());
    let all: u32 = shares.values().sum();
    let share = |arcs: u32| format!("{:.0} % of the keys", 100.0 * f64::from(arcs) / f64::from(all.max(1)));
    screen.say(&format!("kill -9 {}, which owns {}", child.name(), share(arcs)));
    let at = Instant::now();
    child.kill().await?;
    let noticed_ms = ask_survivors(cluster, child.name(), at, screen).await?;
    for (name, gained) in cluster.shares().await? {
        screen.say(&format!("  {name} now owns {}", share(gained)));
    }
    Ok(Killed { node: child.name().into(), noticed_ms, arcs })
}

/// Freezes a random process until all others have noticed. Its ports stay open, so only its silence tells them.
async fn vanish(cluster: &mut Cluster, draws: &mut Rng, screen: &Screen) -> anyhow::Result<Vanished> {
    let mut child = cluster.remove(draws.index(cluster.len()));
    screen.say(&format!("{} freezes, as if its host had vanished", child.name()));
    let at = Instant::now();
    child.signal(Signal::STOP)?;
    let noticed_ms = ask_survivors(cluster, child.name(), at, screen).await?;
    child.kill().await?;
    Ok(Vanished { node: child.name().into(), noticed_ms })
}

/// Returns after how many milliseconds each process has listed the victim as down.
async fn ask_survivors(
    cluster: &Cluster,
    victim: &str,
    at: Instant,
    screen: &Screen,
) -> anyhow::Result<Vec<Option<u64>>> {
    let asked = cluster
        .iter()
        .map(|survivor| wait_until_noticed(survivor.admin.clone(), survivor.name().into(), victim.into(), at));
    let asked: Vec<_> = asked.map(tokio::spawn).collect();
    let mut noticed_ms = Vec::new();
    for task in asked {
        let (survivor, after) = task.await?;
        let text = after.map_or("not at all".into(), |after| format!("after {} ms", after.as_millis()));
        screen.say(&format!("  {survivor} noticed {text}"));
        noticed_ms.push(after.map(|after| after.as_millis() as u64));
    }
    Ok(noticed_ms)
}

async fn wait_until_noticed(
    admin: AdminClient,
    survivor: String,
    victim: String,
    at: Instant,
) -> (String, Option<Duration>) {
    let is_dead_victim = |member: &MemberLine| member.name == victim && member.state == "down";
    while at.elapsed() < NOTICE_MAX * 2 {
        if admin.members().await.is_ok_and(|view| view.members.iter().any(is_dead_victim)) {
            return (survivor, Some(at.elapsed()));
        }
        tokio::time::sleep(CHECK_EVERY).await;
    }
    (survivor, None)
}

/// Lets a random process leave, and counts the calls that failed because of it.
async fn leave(cluster: &mut Cluster, load: &Load, draws: &mut Rng, screen: &Screen) -> anyhow::Result<Left> {
    let leaver = draws.index(cluster.len());
    let mut child = cluster.remove(leaver);
    load.replace_entries(cluster.live());
    // Let the calls through this process finish before it leaves.
    tokio::time::sleep(Duration::from_millis(200)).await;
    let before = load.progress().failed;
    screen.say(&format!("{} leaves gracefully", child.name()));
    let at = Instant::now();
    child.leave().await?;
    tokio::time::sleep(Duration::from_millis(500)).await;
    let errors = load.progress().failed - before;
    screen.say(&format!("  it was gone after {} ms; {errors} calls failed", at.elapsed().as_millis()));
    Ok(Left { node: child.name().into(), errors })
}

/// Starts a new process, and waits until it owns keys.
async fn join(cluster: &mut Cluster, load: &Load, screen: &Screen) -> anyhow::Result<Joined> {
    let at = Instant::now();
    let name = cluster.add().await?.name().to_owned();
    screen.say(&format!("{name} is new"));
    cluster.last().wait_ready().await?;
    let ready_ms = at.elapsed().as_millis() as u64;
    load.replace_entries(cluster.live());
    screen.say(&format!("  it took keys after {ready_ms} ms"));
    Ok(Joined { node: name, ready_ms })
}

/// The random choices of the demo: which process to ask or to kill, and which key to use.
fn draws() -> Rng {
    Rng::new(OperatingSystem.seed())
}
