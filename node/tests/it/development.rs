//! The development mode and `swimring dev`, as one user with several projects meets them.

use std::fs::{self, File};
use std::io::Write;
use std::net::{TcpListener, UdpSocket};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::fs::{Mode, OFlags};
use rustix::process::{Pid, Signal, kill_process};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{LocalModes, tcgetattr};
use serde_json::Value;

use crate::harness::example::program;
use crate::harness::process::outcome;
use crate::harness::{Node, PROGRAM, Process, TIMEOUT, Testbed, eventually, wait_for_agreement, wait_until};
use crate::image::in_image;

/// A project in the home directory of a user.
struct Project<'a> {
    home: &'a Testbed,
    name: &'static str,
}

impl<'a> Project<'a> {
    fn new(home: &'a Testbed, name: &'static str) -> Self {
        fs::create_dir_all(home.path.join(name).join(".git")).expect("the home is writable");
        Self { home, name }
    }

    fn command(&self, program: impl AsRef<Path>, arguments: &[&str]) -> Command {
        let mut command = Command::new(program.as_ref());
        command.args(arguments).current_dir(self.home.path.join(self.name)).stdin(Stdio::null());
        command.env_clear().env("HOME", &self.home.path).env("TMPDIR", &self.home.path);
        command
    }

    /// The command with the variables of the image. A folder stands in for the volume.
    fn in_container(&self, arguments: &[&str]) -> Command {
        let mut command = self.command(PROGRAM, arguments);
        in_image(&mut command, &self.home.path.join("volume"));
        command
    }

    /// The output of a command that has to succeed.
    #[track_caller]
    fn ask(&self, arguments: &[&str]) -> String {
        let (code, output) = outcome(&mut self.command(PROGRAM, arguments));
        assert_eq!(code, Some(0), "{arguments:?}: {output}");
        output.trim().into()
    }

    fn json(&self, arguments: &[&str]) -> Value {
        serde_json::from_str(&self.ask(&[arguments, &["--json"]].concat())).expect("the output is JSON")
    }

    fn node(&self, log: &str, options: &[&str]) -> Node {
        self.home.spawn(log, self.command(PROGRAM, &[&["node", "--dev", "--log-format", "json"], options].concat()))
    }

    /// Starts a process that prints to [`output`](Self::output).
    fn start(&self, command: &mut Command) -> Process {
        let output = File::create(self.home.path.join("output")).expect("the home is writable");
        Process::spawn(command.stderr(output.try_clone().expect("the file is open")).stdout(output))
    }

    fn dev(&self, options: &[&str], keyboard: Stdio) -> Process {
        let dev = self.start(self.command(PROGRAM, &["dev"]).args(options).stdin(keyboard));
        self.wait_for("keys: n1");
        // On a busy machine, the command stops waiting, and says so.
        if self.output().contains("the cluster is not ready yet") {
            self.ask(&["check", "--wait", "120"]);
        }
        dev
    }

    fn output(&self) -> String {
        fs::read_to_string(self.home.path.join("output")).unwrap_or_default()
    }

    fn wait_for(&self, text: &str) {
        wait_until(text, || self.output().contains(text));
    }

    fn signal(&self, node: &str, signal: Signal) {
        let output = self.output();
        let row = output.lines().find(|line| line.starts_with(node)).expect("the table has the node");
        let pid = row.split_whitespace().nth(1).and_then(|pid| Pid::from_raw(pid.parse().ok()?));
        kill_process(pid.expect("the row has the process"), signal).expect("the node runs");
    }

    fn count_running_nodes(&self) -> usize {
        let home = self.home.path.join(".local/state/swimring");
        let clusters = fs::read_dir(home.join("dev")).expect("a cluster has run").flatten();
        let names = clusters.filter_map(|cluster| cluster.file_name().to_str()?.parse().ok());
        names.map(|name| swimring_runtime::development::Registry::of(&home, name).running().len()).sum()
    }
}

impl Drop for Project<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.output());
        }
    }
}

/// The two ends of a terminal: the user's keyboard, and the standard input of a program.
pub(crate) fn terminal() -> std::io::Result<(File, File)> {
    let keyboard = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY)?;
    grantpt(&keyboard)?;
    unlockpt(&keyboard)?;
    let path = ptsname(&keyboard, Vec::new())?;
    let input = rustix::fs::open(path, OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC, Mode::empty())?;
    Ok((keyboard.into(), input.into()))
}

fn a_value_survives_its_owner() {
    let home = Testbed::new();
    let project = Project::new(&home, "shop");
    let mut dev = project.dev(&[], Stdio::null());
    let lookup = project.json(&["lookup", "greeting"]);
    let owner = lookup["owner"].as_str().expect("the key has an owner");
    let others = Vec::from_iter(["n1", "n2", "n3"].into_iter().filter(|name| *name != owner));
    project.ask(&["put", "greeting", "hello", "--admin", others[0]]);
    project.signal(owner, Signal::KILL);
    project.wait_for(&format!("{owner} is dead"));
    assert_eq!(project.ask(&["get", "greeting", "--admin", others[1]]), "hello");
    assert_eq!(project.ask(&["get", "greeting"]), "hello");
    dev.signal(Signal::INT);
    assert_eq!(dev.wait_for_exit(), Some(0));
    assert_eq!(project.count_running_nodes(), 0);
}

#[test]
fn a_value_survives_its_owner_also_while_the_usual_ports_are_taken() {
    a_value_survives_its_owner();
    // A port that cannot be bound is taken already.
    let _tcp = [6_381, 6_382, 6_383, 8_081, 8_082, 8_083, 9_091, 9_092, 9_093]
        .map(|port| TcpListener::bind(("127.0.0.1", port)));
    let _udp = [7_946, 7_947].map(|port| UdpSocket::bind(("127.0.0.1", port)));
    a_value_survives_its_owner();
}

#[test]
fn keys_kill_add_restart_and_pause_nodes() {
    let home = Testbed::new();
    let project = Project::new(&home, "shop");
    let (mut keyboard, input) = terminal().unwrap();
    let mut dev = project.dev(&["--preset", "local"], input.try_clone().unwrap().into());
    for (keys, effect) in [
        ("k2", "n2 is dead"),
        ("a", "n4 is ready"),
        ("r2", "n2 is ready"),
        ("p3", "n3 is dead"),
        ("p3", "n3 is ready"),
        ("r1", "started n1"),
        ("k9", "no node n9"),
    ] {
        keyboard.write_all(keys.as_bytes()).unwrap();
        project.wait_for(effect);
    }
    keyboard.write_all(b"q").unwrap();
    assert_eq!(dev.wait_for_exit(), Some(0));
    assert!(tcgetattr(&input).unwrap().local_modes.contains(LocalModes::ECHO | LocalModes::ICANON));
}

#[test]
fn restarts_that_are_typed_at_once_lose_no_value() {
    let home = Testbed::new();
    let project = Project::new(&home, "shop");
    let (mut keyboard, input) = terminal().unwrap();
    let _dev = project.dev(&["--nodes", "2"], input.into());
    project.ask(&["put", "greeting", "hello"]);
    keyboard.write_all(b"r1r2").unwrap();
    project.wait_for("started n1");
    project.wait_for("started n2");
    assert_eq!(project.ask(&["get", "greeting"]), "hello");
}

#[test]
fn commands_skip_a_paused_node_and_no_node_outlives_a_killed_command() {
    let home = Testbed::new();
    let project = Project::new(&home, "shop");
    let dev = project.dev(&["--nodes", "2"], Stdio::null());
    project.signal("n1", Signal::STOP);
    assert_eq!(project.json(&["members"])["self"], "n2");
    assert_eq!(project.count_running_nodes(), 2);
    dev.signal(Signal::KILL);
    wait_until("the nodes end", || project.count_running_nodes() == 0);
}

#[test]
fn a_cluster_that_saves_has_its_values_in_the_next_session() {
    let home = Testbed::new();
    let project = Project::new(&home, "shop");
    let options = ["--majority", "--save", "values", "--save-sync"];
    let mut dev = project.dev(&[&options[..], &["--nodes", "4"]].concat(), Stdio::null());
    project.ask(&["put", "greeting", "hello"]);
    dev.stop();
    let mut dev = project.dev(&options, Stdio::null());
    assert_eq!(project.ask(&["get", "greeting"]), "hello");
    assert_eq!(project.count_running_nodes(), 4);
    dev.stop();
}

#[test]
fn nodes_that_start_at_once_meet_only_those_of_their_project() {
    let home = Testbed::new();
    let shop = Project::new(&home, "shop");
    let blog = Project::new(&home, "blog");
    let [a, b, c, other] = std::thread::scope(|scope| {
        let starts = [(&shop, "a"), (&shop, "b"), (&shop, "c"), (&blog, "other")];
        starts.map(|(project, log)| scope.spawn(|| project.node(log, &[]))).map(|start| start.join().unwrap())
    });
    wait_for_agreement(&[&a, &b, &c], 3);
    wait_for_agreement(&[&other], 1);
    shop.ask(&["put", "title", "shop"]);
    blog.ask(&["put", "title", "blog"]);
    assert_eq!(shop.ask(&["get", "title"]), "shop");

    let members = shop.json(&["members"]);
    let guest = blog.node("guest", &["--dev-cluster", members["cluster"].as_str().unwrap()]);
    wait_for_agreement(&[&a, &guest], 4);
}

#[test]
fn a_node_begins_the_cluster_if_the_one_that_it_waits_for_dies() {
    let home = Testbed::new();
    let project = Project::new(&home, "shop");
    let mut first = project.node("first", &[]);
    first.signal(Signal::STOP);
    let second = project.node("second", &[]);
    second.wait_for_log("no seed has let this node in");
    first.kill();
    wait_for_agreement(&[&second], 1);
}

#[test]
fn the_secret_of_another_user_admits_no_node() {
    let homes = [Testbed::new(), Testbed::new()];
    let [own, other] = homes.each_ref().map(|home| Project::new(home, "shop"));
    let node = own.node("node", &["--dev-cluster", "shop"]);
    wait_for_agreement(&[&other.node("node", &["--dev-cluster", "shop"])], 1);

    let token = other.home.path_to(".local/state/swimring/dev/shop/token");
    let mut command = other.command(PROGRAM, &["node", "--token-file", &token, "--seed", &node.gossip]);
    command.args(["--name", "stranger", "--listen", "127.0.0.1:0", "--log-format", "json"]);
    let stranger = other.home.spawn("stranger", command);
    wait_until("it is refused", || stranger.stdout(&["health"]).contains("the same token"));
    assert_eq!(node.status_of("stranger"), None);
}

#[test]
fn the_mode_is_no_fallback_and_refuses_the_settings_of_production() {
    let home = Testbed::new();
    let project = Project::new(&home, "shop");
    let (code, output) = outcome(&mut project.command(PROGRAM, &["node"]));
    assert!(code == Some(2) && output.contains("swimring node --dev"), "{output}");
    let assert_refused = |mut command: Command, variable: &str, value: &str| {
        let (code, output) = outcome(command.env("SWIMRING_DEV", "1").env(variable, value));
        assert!(code != Some(0) && output.contains("for this machine only"), "{command:?}: {output}");
    };
    for (variable, value) in [
        ("SWIMRING_SEED", "127.0.0.1:1"),
        ("SWIMRING_SEED_FILE", "seeds"),
        ("SWIMRING_LISTEN", "0.0.0.0:0"),
        ("SWIMRING_LISTEN_CALLS", "0.0.0.0:0"),
        ("SWIMRING_ADVERTISE", "127.0.0.2"),
        ("SWIMRING_TOKEN_FILE", "token"),
    ] {
        assert_refused(project.command(PROGRAM, &["node"]), variable, value);
        assert_refused(project.command(PROGRAM, &["dev"]), variable, value);
        assert_refused(project.command(program("hello"), &[]), variable, value);
    }
    assert_refused(project.command(PROGRAM, &["node"]), "SWIMRING_HTTP", "0.0.0.0:0");
    assert_refused(project.command(PROGRAM, &["dev"]), "SWIMRING_HTTP", "0.0.0.0:0");
    assert_refused(project.command(PROGRAM, &["node"]), "SWIMRING_METRICS", "0.0.0.0:0");
}

#[test]
fn the_image_runs_a_development_cluster_whose_redis_port_can_be_published_with_a_password() {
    let home = Testbed::new();
    let project = Project::new(&home, "shop");
    let command = |arguments: &[&str]| project.in_container(arguments);
    let (code, output) = outcome(&mut command(&["node"]));
    assert!(code == Some(3) && output.contains("IMAGE dev"), "{output}");
    let mut dev = command(&["dev", "--nodes", "1", "--redis", "0.0.0.0:0", "--metrics", "0.0.0.0:0"]);
    let (code, output) = outcome(&mut dev);
    assert!(code == Some(2) && output.contains("SWIMRING_REDIS_PASSWORD"), "{output}");

    let _dev = project.start(dev.env("SWIMRING_REDIS_PASSWORD", "secret"));
    project.wait_for("--askpass");
    let (code, output) = outcome(&mut command(&["members"]));
    assert_eq!(code, Some(0), "the image's health check fails: {output}");
}

#[test]
fn a_development_cluster_in_the_image_survives_a_crash_and_finds_its_values_in_the_next_container() {
    let home = Testbed::new();
    let project = Project::new(&home, "shop");
    let values = home.path_to("volume/values");
    let run = |arguments: &[&str]| outcome(&mut project.in_container(arguments));
    let start = || {
        // A new container has nothing but the volume.
        let container = Testbed::new();
        let mut dev = project.in_container(&["dev", "--nodes", "1", "--save", &values, "--metrics", "127.0.0.1:0"]);
        let dev = project.start(dev.env("HOME", &container.path).env("TMPDIR", &container.path));
        project.wait_for("docker exec");
        (dev, container)
    };
    let (mut dev, _first) = start();
    project.signal("n1", Signal::KILL);
    project.wait_for("started n1");
    wait_until("n1 takes a write", || run(&["put", "greeting", "hello"]).0 == Some(0));
    dev.stop();

    let _second = start();
    wait_until("n1 has the value", || run(&["get", "greeting"]).1.trim() == "hello");
}

#[test]
fn a_single_development_node_ignores_the_identity_that_the_image_names() {
    let home = Testbed::new();
    let project = Project::new(&home, "shop");
    let _node = project.start(&mut project.in_container(&["node", "--dev"]));
    project.wait_for("runs in the development cluster");
}

#[test]
fn a_breakpoint_in_the_only_node_ends_no_task() {
    /// Twice the liveness lease of the preset `local`.
    const PAUSE: Duration = Duration::from_secs(3);
    let home = Testbed::new();
    let project = Project::new(&home, "shop");
    let variables = [("SWIMRING_DEV", "1"), ("SWIMRING_PRESET", "local")];
    let workers = project.start(project.command(program("workers"), &[]).envs(variables));
    let count = |text: &str| project.output().matches(text).count();
    wait_until("all shards run", || count(" starts ") == 8);
    workers.signal(Signal::STOP);
    let paused_at = Instant::now();
    let reports = eventually("the pause is over", TIMEOUT, || (paused_at.elapsed() > PAUSE).then(|| count("report ")));
    workers.signal(Signal::CONT);
    wait_until("the job continues", || count("report ") > reports + 1);
    assert_eq!(count(" starts "), 8, "{}", project.output());
}
