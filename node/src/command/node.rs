//! `swimring node`: runs one node of a cluster, with the key-value service.

mod addresses;
mod allocator;
mod args;
mod dry_run;
mod front;
pub(super) mod image;
mod init;
mod journal;
mod listeners;
mod logging;
mod memory_limit;
mod passed_listeners;
mod passwords;
mod supervisor;
#[cfg(feature = "otlp")]
mod traces;
mod validation;

use std::convert::Infallible;
use std::io::{ErrorKind, IsTerminal};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use ::metrics::counter;
use anyhow::Context;
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder};
use swimring::front::Front;
use swimring::server::admin::Render;
use swimring::server::kv::{self, Store};
use swimring::server::readiness::Departure;
use swimring::stopping::{Stop, StopPolicy};
use swimring::system::{OperatingSystem, System};
use swimring::{Builder, StartError, Swimring, metrics};
use swimring_runtime::credentials::identity_source::IdentitySource;
use swimring_runtime::host::HostSettings;
use swimring_runtime::options::variables::UnusedVariable;
use swimring_runtime::options::{advertise, alone};
use swimring_runtime::os::file_limit;
use swimring_runtime::spawning::spawn;
use swimring_runtime::telemetry::event_log::EventLog;
use swimring_runtime::telemetry::metrics::REDIS_SECONDS;
use swimring_values::store::options::standalone_store;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;
use tracing_appender::non_blocking::ErrorCounter;

pub(super) use self::args::{NodeArgs, NodeFlags, explain, given_by_environment};
pub(super) use self::dry_run::dry_run;
pub(super) use self::init::{InitArgs, adapt_init_help, init};
use self::listeners::{ClientServers, Listeners, RunningNode};
use self::logging::Logging;
use self::passed_listeners::PassedListeners;
use super::{EndSignals, Failure, INTERNAL_ERROR, PROBLEM_FOUND, REFUSED, WRONG_USAGE, workers, write_with_timeout};

/// How often the metrics recorder aggregates its samples.
const UPKEEP_EVERY: Duration = Duration::from_secs(5);
/// How long each step of a shutdown may take: clients disconnect, the node leaves the cluster, the last responses are read.
const GRACE: Duration = Duration::from_secs(5);
/// How long the last node waits for a successor: so many times `--linger`, and at most the usual time that a new pod needs.
const SUCCESSOR_WAIT_LINGERS: u32 = 3;
const SUCCESSOR_WAIT_MAX: Duration = Duration::from_secs(30);
/// How often a leaving node logs how many values are left.
const REPORT_EVERY: Duration = Duration::from_secs(2);
/// How often the node checks whether it still has a terminal.
const TERMINAL_EVERY: Duration = Duration::from_secs(5);

/// `unused`: environment variables that were probably meant for this node, but have no effect.
pub(super) fn run(mut flags: NodeFlags, unused: &[UnusedVariable]) -> Result<ExitCode, Failure> {
    let restarted = allocator::restart_with_options();
    image::forget_unmounted_identity(&mut flags.0);
    let args = NodeArgs::of(flags).map_err(|problem| {
        // There is no log yet, and a misspelt variable may be the cause.
        for unused in unused {
            errln!("swimring: {unused}");
        }
        Failure(WRONG_USAGE, problem)
    })?;
    if image::lacks_credentials(&args.given) {
        return Err(Failure(REFUSED, image::NO_CREDENTIALS.into()));
    }
    let passed = PassedListeners::take().map_err(Failure::with(REFUSED))?;
    let (logging, log_writer) = logging::install(&args);
    for unused in unused {
        tracing::warn!("{unused}");
    }
    for warning in &args.warnings {
        tracing::warn!("{warning}");
    }
    #[cfg(feature = "otlp")]
    let _traces = traces::export().map_err(Failure::with(REFUSED))?;
    file_limit::raise();
    if let Err(problem) = restarted {
        tracing::warn!(
            %problem,
            "cannot execute this program again: set MIMALLOC_PURGE_DELAY=10 and MIMALLOC_PAGE_MAX_RECLAIM=4, or it may exceed its memory budget"
        );
    }
    allocator::refuse_huge_pages();
    let runtime = workers::runtime()?;
    let ended = runtime.block_on(serve(args, passed, unused, logging));
    // Do not wait for a DNS lookup that is still running.
    runtime.shutdown_background();
    write_with_timeout(move || drop(log_writer));
    ended.map(|()| ExitCode::SUCCESS)
}

fn start_failure(problem: StartError) -> Failure {
    let code = match &problem {
        StartError::Profile(_)
        | StartError::Config(_)
        | StartError::Seed(_)
        | StartError::SyncAlone
        | StartError::Unspecified(_)
        | StartError::NoName { .. }
        | StartError::OtherNode { .. } => WRONG_USAGE,
        StartError::Listen { source, .. } if source.kind() == ErrorKind::InvalidInput => WRONG_USAGE,
        _ => REFUSED,
    };
    Failure(code, problem.to_string())
}

async fn serve(
    mut args: NodeArgs,
    passed: PassedListeners,
    unused: &[UnusedVariable],
    logging: Logging,
) -> Result<(), Failure> {
    // Listen for signals first, so that the node also ends cleanly while it is still starting.
    let mut end_signals = EndSignals::listen()?;
    let hangups = signal(SignalKind::hangup()).map_err(Failure::with(INTERNAL_ERROR))?;
    // With a handler for SIGXFSZ, a write above the file size limit fails instead of ending the process.
    let _too_large =
        signal(SignalKind::from_raw(rustix::process::Signal::XFSZ.as_raw())).map_err(Failure::with(INTERNAL_ERROR))?;
    let parent_ended = CancellationToken::new();
    if args.options.until_stdin_closes {
        watch_parent(parent_ended.clone()).map_err(Failure::with(INTERNAL_ERROR))?;
    }
    let render = install_metrics(logging.dropped).map_err(Failure::with(INTERNAL_ERROR))?;
    let passed = passed.assign(&listeners::services(&args)).map_err(|problem| Failure(WRONG_USAGE, problem))?;
    validation::check(&args, &listeners::services_with(&args, &passed)).map_err(Failure::with(WRONG_USAGE))?;
    let store = standalone_store(&args.options, args.eviction, OperatingSystem.memory_limit());
    let identity = args.identity.take().expect("the command line was checked").map_err(Failure::with(REFUSED))?;
    let mut host = args.options.host_settings(identity.clone());
    // Before the listeners, whose admin socket would fail in a missing directory with a less helpful message.
    if host.requires_init {
        host.check_prepared(args.options.save.clone()).map_err(start_failure)?;
    }
    let advertised = tokio::select! {
        biased;
        found = addresses::advertised(&args.options) => found.map_err(Failure::with(REFUSED))?,
        () = end_signals.received(1) => return Ok(()),
    };
    advertise::apply(&mut host, advertised, args.options.advertise_calls).map_err(Failure::with(WRONG_USAGE))?;
    make_state_directory(&host).map_err(Failure::with(REFUSED))?;
    let listeners = Listeners::open(&args, passed).await.map_err(Failure::with(REFUSED))?;
    if let Some(address) = listeners.reachable_http() {
        tracing::warn!(%address, "other machines can reach the --http address, and read and change all keys without a password: let a \
            firewall or a proxy protect it, or listen on 127.0.0.1");
    }
    host.services.insert(kv::SERVICE.into(), store.clone().service());
    let builder = Builder::from(host).journal(logging.journal).store(store.clone());
    let (builder, front) = Front::attach(builder, args.front.clone());
    // The start may wait for a seed, to find the address to advertise.
    let node = tokio::select! {
        biased;
        started = builder.start() => started.map_err(start_failure)?,
        () = end_signals.received(1) => return Ok(()),
    };
    let door = (listeners.has_front() || args.front.app.is_some()).then(|| front.start(&node));
    if !args.options.has_seeds() && !args.options.has_empty_seed() && !args.options.dev {
        alone::warn_if_unintended(&EventLog::default(), args.options.expect, unused);
    }
    let running = RunningNode { node, store, departure: Departure::default(), servers: ClientServers::new(door) };
    let RunningNode { node, departure, .. } = &running;
    if let Err(problem) = listeners.serve(&args, &running, node.state_directory(), &render, logging.change).await {
        node.leave(GRACE).await;
        return Err(Failure::with(REFUSED)(problem));
    }
    spawn(allocator::keep_purging());
    spawn(supervisor::report(node.clone(), departure.clone()));
    // How many more signals end the process at once. After `swimring leave`, the first signal only repeats the
    // request.
    let signals_left = tokio::select! {
        failure = wait_for_failure(node) => {
            node.close().await;
            return Err(failure);
        }
        never = memory_limit::follow(&running.store, &args.options) => match never {},
        () = end_signals.received(1) => 1,
        () = wait_for_hangup(node, hangups, identity.noun()) => 1,
        () = departure.wanted.cancelled() => 2,
        () = parent_ended.cancelled() => {
            node.close().await;
            return Ok(());
        }
    };
    tokio::select! {
        left = leave(&running, &args) => left,
        () = parent_ended.cancelled() => {
            node.close().await;
            Ok(())
        }
        () = end_signals.received(signals_left) => Err(Failure(PROBLEM_FOUND, "a second signal ended the node before it had left the cluster".into())),
    }
}

/// `None` if the start chooses it. If the identity directory is missing, the start reports that.
fn known_state_directory(host: &HostSettings) -> Option<PathBuf> {
    match (&host.state, &host.identity) {
        (Some(state), _) => Some(state.clone()),
        (None, IdentitySource::Directory(identity)) if identity.is_dir() => Some(identity.join("state")),
        (None, _) => None,
    }
}

/// The admin socket may be in the state directory.
fn make_state_directory(host: &HostSettings) -> anyhow::Result<()> {
    let Some(path) = known_state_directory(host) else { return Ok(()) };
    let made = swimring_runtime::os::state_directory::create(&path);
    made.with_context(|| {
        format!("cannot create the state directory {} (choose another one with --state)", path.display())
    })
}

/// Reads the `source` of the identity again at every SIGHUP. Returns at the SIGHUP that reports a closed terminal.
async fn wait_for_hangup(node: &Swimring, mut hangups: Signal, source: &str) {
    let has_terminal = || std::io::stdin().is_terminal();
    let mut had_terminal = has_terminal();
    loop {
        tokio::select! {
            _ = hangups.recv() => {}
            // If the terminal has closed without a signal, later SIGHUPs are requests to reload.
            () = tokio::time::sleep(TERMINAL_EVERY) => {
                had_terminal = has_terminal();
                continue;
            }
        }
        if had_terminal && !has_terminal() {
            return;
        }
        match node.renew_identity().await {
            Ok(true) => tracing::info!("the {source} was read again: new connections use the new identity"),
            Ok(false) => tracing::info!("the {source} was read again and has not changed"),
            Err(problem) => {
                tracing::warn!(%problem, "cannot use the {source}; the node keeps its current identity")
            }
        }
    }
}

/// Waits until the node ends without being told to, and returns the reason.
async fn wait_for_failure(node: &Swimring) -> Failure {
    tokio::select! {
        () = node.ended() => Failure(INTERNAL_ERROR, "the gossip thread or the store of this node has failed".into()),
        lost = node.name_lost() => Failure(REFUSED, lost.to_string()),
    }
}

/// Keeps serving for `--linger`, while the application finishes its requests and its work, and while the values move to other nodes. Then
/// disconnects the clients, and leaves the cluster.
async fn leave(running: &RunningNode, args: &NodeArgs) -> Result<(), Failure> {
    let RunningNode { node, store, departure, servers } = running;
    departure.begun.cancel();
    let disconnecting = CancellationToken::new();
    let disconnect = async {
        disconnecting.cancel();
        if !servers.close(GRACE).await {
            tracing::warn!("some clients have not taken their answers in time");
        }
    };
    let stop = Stop {
        finish_requests: Box::pin(linger(running, args)),
        disconnect: Box::pin(disconnect),
        ..Stop::new(stop_policy(args))
    };
    tokio::select! {
        biased;
        // After that, the node ends on purpose.
        Some(failure) = disconnecting.run_until_cancelled(wait_for_failure(node)) => {
            node.close().await;
            return Err(failure);
        }
        _ = stop.run(node) => {}
        never = report_progress(store) => match never {},
    }
    departure.over.cancel();
    departure.servers.close();
    let _ = tokio::time::timeout(GRACE, departure.servers.wait()).await;
    match store.save_problem() {
        Some(problem) => Err(Failure(PROBLEM_FOUND, format!("the last changes are not saved: {problem}"))),
        None => Ok(()),
    }
}

/// Serves until clients, the application and the work no longer need this node.
async fn linger(RunningNode { node, servers, .. }: &RunningNode, args: &NodeArgs) {
    let linger = Duration::from_secs(args.options.linger);
    let clients = async {
        if let Some(door) = &servers.front {
            door.dismiss_clients();
        }
        tokio::time::sleep(linger).await;
        if let Some(door) = &servers.front {
            front::drain(door, args.front.app.is_some()).await;
        }
    };
    tokio::join!(clients, stop_work(node, args.front.drain));
}

fn stop_policy(args: &NodeArgs) -> StopPolicy {
    let linger = Duration::from_secs(args.options.linger);
    let mut policy = StopPolicy::after_values(GRACE);
    policy.serves_others_for = args.front.drain;
    policy.hands_over_early = !linger.is_zero();
    let may_get_successor = args.options.has_seeds() && args.options.expect > 1;
    if may_get_successor {
        policy.awaits_successor_for = SUCCESSOR_WAIT_MAX.min(linger * SUCCESSOR_WAIT_LINGERS);
    }
    policy
}

/// Lets the processes of `swimring run` end, while the node still serves them.
async fn stop_work(node: &Swimring, drain: Duration) {
    if tokio::time::timeout(drain, node.stop_work()).await.is_err() {
        tracing::warn!(
            "--drain is over: the processes of `swimring run` that have not ended are killed in a few seconds"
        );
    }
}

/// Tells the log and the supervisor how far the hand-over is.
async fn report_progress(store: &Store) -> Infallible {
    loop {
        tokio::time::sleep(REPORT_EVERY).await;
        if let Some(progress) = store.rebalancing() {
            tracing::info!(left = store.leftovers(), %progress, "handing values over to other nodes");
            supervisor::report_hand_over(progress);
        }
    }
}

/// The upper bounds of the buckets in the histogram of call latencies.
const CALL_SECONDS_BUCKETS: [f64; 13] =
    [0.0001, 0.000_25, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.5, 1.0, 5.0];

/// Installs the metrics recorder, and returns a function that renders the metrics.
fn install_metrics(dropped: ErrorCounter) -> anyhow::Result<Arc<Render>> {
    let mut builder = PrometheusBuilder::new();
    for times in [metrics::CALL_SECONDS, metrics::SERVICE_SECONDS, REDIS_SECONDS] {
        builder = builder.set_buckets_for_metric(Matcher::Full(times.into()), &CALL_SECONDS_BUCKETS)?;
    }
    let handle = builder.install_recorder()?;
    let upkeep = handle.clone();
    spawn(async move {
        // Aggregate the samples even if nobody reads the metrics, or they use more and more memory.
        let mut turns = tokio::time::interval(UPKEEP_EVERY);
        loop {
            turns.tick().await;
            upkeep.run_upkeep();
        }
    });
    Ok(Arc::new(move || {
        counter!(metrics::LOG_LINES_DROPPED).absolute(dropped.dropped_lines() as u64);
        handle.run_upkeep();
        handle.render()
    }))
}

/// Cancels `ended` when standard input closes, which the parent holds open.
fn watch_parent(ended: CancellationToken) -> std::io::Result<()> {
    // A paused node has to continue to notice that. All systems continue a process group that becomes orphaned, but
    // it does not become one if the first process of a container adopts it.
    #[cfg(target_os = "linux")]
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::CONT))?;
    // Use a plain thread: the runtime would wait for a blocking read that never ends.
    std::thread::Builder::new().spawn(move || {
        _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
        ended.cancel();
    })?;
    Ok(())
}
