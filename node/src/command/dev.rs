//! `swimring dev`: runs development nodes as child processes until Ctrl-C, and lets the user disturb them.

mod keys;
mod launcher;
mod logs;
mod nodes;
mod observer;
mod terminal;
mod welcome;

use std::process::ExitCode;
use std::time::Duration;

use clap::{Arg, Args};
use swimring_runtime::options::numbers::whole;
use tokio::signal::unix::{SignalKind, signal};

use self::keys::{Keys, Request};
use self::launcher::Launcher;
use self::nodes::{NODES_MAX, Nodes};
use self::terminal::Terminal;
use super::node::NodeFlags;
use super::node::image::is_image;
use super::screen::Screen;
use super::{EndSignals, Failure, INTERNAL_ERROR, PROBLEM_FOUND, REFUSED, client_runtime};

/// How often the processes are checked for having ended.
const CHECK_EVERY: Duration = Duration::from_millis(100);

#[derive(Args)]
pub(super) struct DevArgs {
    /// Number of nodes, from 1 to 32; by default 3, or all that have a directory in --save
    #[arg(long, env = "SWIMRING_NODES", value_name = "N", value_parser = whole(1..=NODES_MAX))]
    nodes: Option<usize>,
    #[command(flatten)]
    flags: NodeFlags,
}

/// Adapts the help of an option of `node` to this command.
pub(super) fn adapt_help(option: Arg) -> Arg {
    match option.get_id().as_str() {
        "dev" | "name" | "admin" | "identity" | "token" | "token_file" | "seed" | "seed_file" | "advertise"
        | "advertise_calls" | "require_init" => option.hide(true),
        "http" => {
            option.help("Address of the first node's key-value service; by default 127.0.0.1:8081, if that is free")
        }
        "redis" if is_image() => {
            option.help("Address of the first node's Redis port; by default 0.0.0.0:6379, if there is a password")
        }
        "metrics" if is_image() => {
            option.help("Address of the first node's dashboard and metrics; by default 0.0.0.0:9090")
        }
        "redis" => option.help("Address of the first node's Redis port; by default 127.0.0.1:6381, if that is free"),
        "metrics" => {
            option.help("Address of the first node's dashboard and metrics; by default 127.0.0.1:9091, if that is free")
        }
        "expect" => {
            option.help("Number of members that the cluster should have; by default --nodes").hide_default_value(true)
        }
        "listen" => option.hide_default_value(true),
        "log" => option.default_value(launcher::DEFAULT_LOG),
        _ => option,
    }
}

pub(super) fn run(args: DevArgs) -> Result<ExitCode, Failure> {
    let launcher = Launcher::new(args.flags, args.nodes)?;
    client_runtime()?.block_on(async {
        let mut end_signals = EndSignals::listen()?;
        let mut hangups = signal(SignalKind::hangup()).map_err(Failure::with(INTERNAL_ERROR))?;
        let mut terminal = Terminal::open().map_err(Failure::with(INTERNAL_ERROR))?;
        let has_terminal = terminal.is_some();
        let mut nodes = Nodes::new(launcher);
        let served = tokio::select! {
            served = serve(&mut nodes, terminal.as_mut()) => served,
            () = end_signals.received(1) => Ok(()),
            _ = hangups.recv(), if has_terminal => Ok(()),
        };
        drop(terminal);
        let stopped = tokio::select! {
            stopped = nodes.stop() => stopped,
            () = end_signals.received(1) => Err(anyhow::anyhow!("a second signal has killed the nodes")),
        };
        served.map_err(Failure::with(REFUSED))?;
        stopped.map_err(Failure::with(PROBLEM_FOUND))?;
        Ok(ExitCode::SUCCESS)
    })
}

/// Returns when the user quits.
async fn serve(nodes: &mut Nodes, terminal: Option<&mut Terminal>) -> anyhow::Result<()> {
    nodes.start().await?;
    welcome::print(nodes.launcher(), &nodes.processes(), terminal.is_some());
    let screen = nodes.launcher().screen.clone();
    let observing = observer::observe(nodes.endpoints(), &screen);
    let supervising = async {
        match terminal {
            Some(terminal) => follow_keys(nodes, terminal, &screen).await,
            None => follow_exits(nodes).await,
        }
    };
    tokio::select! {
        never = observing => match never {},
        ended = supervising => ended,
    }
}

/// Without a terminal, the user cannot start a node again. So this fails once the last one has ended.
async fn follow_exits(nodes: &mut Nodes) -> anyhow::Result<()> {
    while !nodes.have_all_ended() {
        tokio::time::sleep(CHECK_EVERY).await;
        nodes.follow_exits().await?;
    }
    anyhow::bail!("all nodes have ended")
}

async fn follow_keys(nodes: &mut Nodes, terminal: &mut Terminal, screen: &Screen) -> anyhow::Result<()> {
    let mut keys = Keys::default();
    loop {
        nodes.follow_exits().await?;
        screen.show(&keys.prompt(&nodes.numbers()));
        let Ok(key) = tokio::time::timeout(CHECK_EVERY, terminal.next_key()).await else { continue };
        let Some(key) = key else { return Ok(()) };
        let done = match keys.press(key, &nodes.numbers()) {
            Some(Request::Quit) => return Ok(()),
            Some(Request::Add) => nodes.add().await,
            Some(Request::Disturb(action, number)) => nodes.disturb(action, number).await,
            None => Ok(()),
        };
        if let Err(problem) = done {
            screen.say(&format!("{problem:#}"));
        }
    }
}
