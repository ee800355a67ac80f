//! Starts the process of one node: turns the options of `swimring dev` into its own, with ports of its own.

use std::ffi::OsString;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::Context;
use swimring::Name;
use swimring::system::{OperatingSystem, System};
use swimring_runtime::development::{ANY_PORT, Project, Registry, name_of};
use swimring_runtime::options::given::{Given, Setting, Source};
use swimring_runtime::options::parsers::{address, switch};
use swimring_runtime::options::row::Form;
use swimring_runtime::options::table::{LogFormat, ROWS};
use swimring_runtime::spawning::spawn;
use tokio::process::Command;

use super::logs;
use super::nodes::NODES_MAX;
use crate::command::child_node::{ChildNode, Listening, node_command};
use crate::command::node::{NodeArgs, NodeFlags, dry_run, explain, image};
use crate::command::screen::Screen;
use crate::command::{Failure, REFUSED, WRONG_USAGE, own_program};

const DEFAULT_NODES: usize = 3;
const CONNECT_TIMEOUT: Duration = Duration::from_millis(100);
pub(super) const DEFAULT_LOG: &str = "error";
/// The options that each node chooses for itself.
const CHOSEN_BY_NODES: [&str; 2] = ["name", "admin"];
/// The options that have had their effect in this process.
const NOT_PASSED_ON: [&str; 4] = ["config", "default_listen", "log_format", "until_stdin_closes"];

/// A service that each node has without being asked.
struct DefaultService {
    option: &'static str,
    /// The usual port of the first node. It is not that of a real Redis or Prometheus, which may start later.
    first_port: u16,
    address_in: fn(&Listening) -> Option<SocketAddr>,
}

const DEFAULT_SERVICES: [DefaultService; 3] = [
    DefaultService { option: "http", first_port: 8_081, address_in: |node| Some(node.http) },
    DefaultService { option: "redis", first_port: 6_381, address_in: |node| node.redis },
    DefaultService { option: "metrics", first_port: 9_091, address_in: |node| node.metrics },
];

pub(super) struct Launcher {
    /// Found once, because Linux forgets the path when a new build replaces the file.
    pub(super) program: PathBuf,
    pub(super) registry: Registry,
    /// How many nodes start at first.
    pub(super) nodes: usize,
    /// Whether the user has named the cluster, so that commands have to name it too.
    pub(super) is_cluster_named: bool,
    pub(super) saves: bool,
    pub(super) is_json: bool,
    pub(super) screen: Screen,
    given: Given,
}

/// Which node to start.
pub(super) struct Launch<'a> {
    /// Counts the nodes of this command from 0, and is added to their ports.
    pub(super) index: usize,
    /// `None`: the node takes the first name that is free.
    pub(super) name: Option<&'a str>,
    /// The addresses of the node's last process.
    pub(super) before: Option<&'a Listening>,
}

impl Launcher {
    pub(super) fn new(NodeFlags(mut given): NodeFlags, wanted_nodes: Option<usize>) -> Result<Self, Failure> {
        if let Some(setting) = CHOSEN_BY_NODES.map(|id| given.setting(id)).iter().find(|setting| setting.is_given()) {
            let option = setting.spelling();
            let text = format!("{option} is for a single node: leave it out, or run `swimring node --dev`");
            return Err(Failure(WRONG_USAGE, text));
        }
        given.set("dev", Source::CommandLine, ["true"]);
        image::prepare_development(&mut given);
        let parse =
            |given: &Given| NodeArgs::parse(given.clone()).map_err(|invalid| Failure(WRONG_USAGE, explain(invalid)));
        let nodes = count_nodes(wanted_nodes, parse(&given)?.options.save.as_deref());
        // These defaults differ from those of `node`.
        for (id, text) in [("expect", &*nodes.to_string()), ("log", DEFAULT_LOG)] {
            if !given.setting(id).is_given() {
                given.set(id, Source::CommandLine, [text]);
            }
        }
        share_memory(&mut given, OperatingSystem.memory_limit(), nodes);
        let args = parse(&given)?;
        for warning in &args.warnings {
            errln!("swimring: {warning}");
        }
        let registry = registry_of(args.options.dev_cluster.clone()).map_err(Failure::with(REFUSED))?;
        given.set("dev_cluster", Source::CommandLine, [registry.cluster().as_str()]);
        let is_json = matches!(args.options.log_format, LogFormat::Json);
        let launcher = Self {
            program: own_program().map_err(Failure::with(REFUSED))?,
            registry,
            nodes,
            is_cluster_named: args.options.dev_cluster.is_some(),
            saves: args.options.save.is_some(),
            is_json,
            screen: Screen::new(is_json),
            given,
        };
        dry_run(args)?;
        Ok(launcher)
    }

    pub(super) async fn launch(&self, launch: &Launch<'_>) -> anyhow::Result<ChildNode> {
        let usual = |service: &DefaultService| self.usual_address(service, launch).unwrap_or(ANY_PORT);
        match self.spawn(self.command(launch, usual)?).await {
            Ok(node) => Ok(node),
            // Another program may have taken a port meanwhile. Any other cause shows again.
            Err(_) => self.spawn(self.command(launch, |_| ANY_PORT)?).await,
        }
    }

    /// The address that the service had before, or its usual one. `None` if that is taken.
    fn usual_address(&self, service: &DefaultService, launch: &Launch<'_>) -> Option<SocketAddr> {
        let first = SocketAddr::new(ANY_PORT.ip(), service.first_port);
        let address = launch.before.and_then(service.address_in).or_else(|| raised(first, launch.index))?;
        (!self.is_reserved(address.port()) && is_free(address)).then_some(address)
    }

    /// Whether an option gives this port to some node, or to the user's application.
    fn is_reserved(&self, port: u16) -> bool {
        let rows = ROWS.iter().filter(|row| row.is_address_to_listen_on() || row.id == "app");
        let texts = rows.flat_map(|row| &self.given.setting(row.id).texts);
        let firsts = texts.filter_map(|text| address(text.to_str()?).ok());
        firsts.filter_map(|first| port.checked_sub(first.port())).any(|distance| usize::from(distance) < NODES_MAX)
    }

    fn command(
        &self,
        launch: &Launch<'_>,
        address_of: impl Fn(&DefaultService) -> SocketAddr,
    ) -> anyhow::Result<Command> {
        let mut command = node_command(&self.program);
        if let Some(name) = launch.name {
            command.args(["--name", name]);
        }
        for row in ROWS.iter().filter(|row| !NOT_PASSED_ON.contains(&row.id)) {
            let setting = self.given.setting(row.id);
            if setting.is_given() {
                pass_on(setting, launch.index, &mut command)?;
            } else if let Some(service) = DEFAULT_SERVICES.iter().find(|service| service.option == row.id) {
                command.arg(format!("--{}={}", row.flag, address_of(service)));
            }
        }
        Ok(command)
    }

    async fn spawn(&self, mut command: Command) -> anyhow::Result<ChildNode> {
        let spawned = command.stderr(Stdio::piped()).spawn();
        let mut process = spawned.with_context(|| format!("cannot start {}", self.program.display()))?;
        let log = process.stderr.take().context("the log of a node is piped")?;
        match ChildNode::of(process).await {
            Ok(node) => {
                spawn(logs::show(log, node.name().to_owned(), self.screen.clone(), self.is_json));
                Ok(node)
            }
            Err(problem) => Err(logs::last_error(log).await.map_or(problem, anyhow::Error::msg)),
        }
    }
}

/// macOS lets a program bind a loopback address while another one listens on all addresses, and gives it that one's traffic.
fn is_free(address: SocketAddr) -> bool {
    TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).is_err() && TcpListener::bind(address).is_ok()
}

fn registry_of(cluster: Option<Name>) -> anyhow::Result<Registry> {
    let home =
        OperatingSystem.state_home().context("the development mode needs a private directory; set XDG_STATE_HOME")?;
    let cluster = match cluster {
        Some(cluster) => cluster,
        None => Project::of_this_process()?.cluster_of_this_program(),
    };
    Ok(Registry::of(&home, cluster))
}

/// A cluster that starts from saved values waits for all nodes that have some.
fn count_nodes(wanted: Option<usize>, save: Option<&Path>) -> usize {
    let has_saved = |number: &usize| save.is_some_and(|save| save.join(name_of(*number).as_str()).is_dir());
    let saved = (1..=NODES_MAX).rfind(has_saved).unwrap_or(0);
    let nodes = wanted.unwrap_or(DEFAULT_NODES.max(saved));
    if nodes < saved {
        errln!(
            "swimring: --save has the values of {saved} nodes, so the cluster may wait for them: use --nodes {saved}, or another directory"
        );
    }
    nodes
}

/// All nodes are in one cgroup. By itself, each would take the whole limit as its budget.
fn share_memory(given: &mut Given, limit: Option<u64>, nodes: usize) {
    if let Some(limit) = limit
        && !given.setting("memory").is_given()
    {
        let share = limit / nodes as u64;
        given.set("memory", Source::CommandLine, [share.to_string()]);
    }
}

/// Port 0 stays, because it stands for any free port.
fn raised(address: SocketAddr, ports: usize) -> Option<SocketAddr> {
    if address.port() == 0 {
        return Some(address);
    }
    let port = u16::try_from(usize::from(address.port()) + ports).ok()?;
    Some(SocketAddr::new(address.ip(), port))
}

/// The setting is valid.
fn pass_on(setting: &Setting, index: usize, command: &mut Command) -> anyhow::Result<()> {
    let row = setting.row;
    let flag = format!("--{}", row.flag);
    let first = &setting.texts[0];
    if let Some(variable) = row.variable.filter(|_| row.is_secret) {
        command.env(variable, first);
    } else if row.form == Form::Switch {
        let is_on = switch(&first.to_string_lossy()) == Ok(true);
        command.args(is_on.then_some(flag));
    } else if row.is_address_to_listen_on() {
        // A node has two UDP ports.
        let step = if matches!(row.id, "listen" | "listen_calls") { 2 } else { 1 };
        let given = address(&first.to_string_lossy()).map_err(anyhow::Error::msg)?;
        let own = raised(given, step * index).with_context(|| format!("{flag} leaves no ports for further nodes"))?;
        command.arg(format!("{flag}={own}"));
    } else {
        let count = if row.takes_several() { setting.texts.len() } else { 1 };
        for text in &setting.texts[..count] {
            let mut argument = OsString::from(format!("{flag}="));
            argument.push(text);
            command.arg(argument);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nodes_share_the_memory_limit_unless_the_user_sets_a_budget() {
        let budget = |chosen: Option<&str>, limit| {
            let mut given = Given::defaults();
            given.set("memory", Source::Variable, chosen);
            share_memory(&mut given, limit, 3);
            given.setting("memory").texts.first().cloned()
        };
        assert_eq!(budget(None, Some(900)), Some("300".into()));
        assert_eq!(budget(Some("1GiB"), Some(900)), Some("1GiB".into()));
        assert_eq!(budget(None, None), None);
    }
}
