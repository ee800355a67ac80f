//! Five nodes with values in processes of their own, and a caller without values in this one. Needs Linux.
//!
//! Each process is this program with `--node IDENTITY SEED BUILD`, which has to call [`run_node`].

use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use swimring::typed::typed;
use swimring::{Builder, CallRequest, Name, Store, Swimring, certs};
use tokio::time::sleep;

pub(crate) const NODES: usize = 5;

fn builder(identity: &Path) -> Builder {
    Swimring::builder(identity).listen(([127, 0, 0, 1], 0).into())
}

/// Runs until its standard input ends.
pub(crate) async fn run_node(
    identity: &str,
    seed: &str,
    store: Store,
    app: impl FnOnce(Builder) -> Builder,
    started: impl FnOnce(Swimring),
) {
    let builder = app(builder(identity.as_ref()).seed(seed).store(store.clone()));
    let is_settled = typed(move |request: swimring::Request, (): ()| {
        let data = store.data();
        let owners = request.view.ring().members().iter().filter(|member| member.weight > 0);
        std::future::ready(Ok::<_, String>(
            owners.count() == NODES && data.claiming + data.offering + data.checking == 0 && data.copying < 10,
        ))
    });
    let node = builder.service_everywhere("is_settled", is_settled).start().await.expect("the node starts");
    started(node.clone());
    node.ready().await.expect("it joins");
    println!("ready");
    _ = tokio::task::spawn_blocking(|| std::io::stdin().read(&mut [0])).await;
    node.leave(Duration::from_secs(30)).await;
}

pub(crate) struct Cluster {
    directory: PathBuf,
    pub(crate) node: Swimring,
    processes: [Option<Child>; NODES],
}

impl Cluster {
    pub(crate) async fn start(caller: impl FnOnce(Builder) -> Builder) -> Self {
        let directory = std::env::temp_dir().join(format!("swimring-bench-{}", std::process::id()));
        let name = |name: &str| Name::new(name).expect("the name is valid");
        certs::make_authority(&name("bench"), &directory.join("ca")).expect("the CA can be created");
        for node in (0..NODES).map(|number| format!("n{number}")).chain(["caller".into()]) {
            certs::issue(&directory.join("ca"), &name(&node), &[], 2, &directory.join(node)).expect("it can be issued");
        }
        let node = caller(builder(&directory.join("caller"))).start().await.expect("the node starts");
        let mut cluster = Self { directory, node, processes: Default::default() };
        cluster.start_all().await;
        cluster
    }

    pub(crate) async fn start_all(&mut self) {
        for number in 0..NODES {
            self.spawn(number, "first");
        }
        for number in 0..NODES {
            self.wait_until_ready(number);
        }
        self.settled().await;
    }

    /// Stops the five at once, gracefully.
    pub(crate) fn stop_all(&mut self) {
        for process in self.processes.iter_mut().flatten() {
            drop(process.stdin.take());
        }
        for mut process in self.processes.iter_mut().filter_map(Option::take) {
            process.wait().expect("it ends");
        }
    }

    fn spawn(&mut self, number: usize, build: &str) {
        let mut command = Command::new(std::env::current_exe().expect("the program has a path"));
        command
            .arg("--node")
            .arg(self.directory.join(format!("n{number}")))
            .args([&self.node.gossip_address().to_string(), build]);
        self.processes[number] = Some(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it starts"));
    }

    fn wait_until_ready(&mut self, number: usize) {
        let output = self.processes[number].as_mut().and_then(|process| process.stdout.take()).expect("it is piped");
        assert!(BufReader::new(output).lines().next().is_some(), "n{number} has not joined");
    }

    pub(crate) async fn restart(&mut self, number: usize, build: &str, is_killed: bool) {
        let mut process = self.processes[number].take().expect("it runs");
        if is_killed {
            process.kill().expect("it can be killed");
            self.node.wait_for(|view| view.members().any(|member| !member.state.is_present())).await;
        }
        // Also closes its standard input.
        process.wait().expect("it ends");
        self.spawn(number, build);
        self.wait_until_ready(number);
        self.settled().await;
    }

    pub(crate) async fn settled(&self) {
        let question = CallRequest::with_value("is_settled", "-", &()).expect("it can be encoded");
        loop {
            sleep(Duration::from_millis(300)).await;
            let answers = self.node.call_members(question.clone()).await.into_iter().map(|(_, answer)| answer.value());
            if answers.filter(|answer| *answer == Ok(true)).count() == NODES {
                return;
            }
        }
    }

    /// What this process and the five others use during the next 5 s.
    pub(crate) async fn usage(&self) -> ClusterUsage {
        const SPAN: Duration = Duration::from_secs(5);
        let caller = [std::process::id()];
        let owners: Vec<u32> = self.processes.iter().flatten().map(Child::id).collect();
        let caller_before = cpu_seconds(&caller);
        let owners_before = cpu_seconds(&owners);
        sleep(SPAN).await;
        let usage = |processes: &[u32], before: f64| Usage {
            bytes: resident_bytes(processes),
            cpu_share: (cpu_seconds(processes) - before) / SPAN.as_secs_f64(),
        };
        ClusterUsage { caller: usage(&caller, caller_before), owners: usage(&owners, owners_before) }
    }
}

pub(crate) struct ClusterUsage {
    pub(crate) caller: Usage,
    pub(crate) owners: Usage,
}

/// What some processes use together.
pub(crate) struct Usage {
    pub(crate) bytes: f64,
    /// 1 is one whole CPU.
    pub(crate) cpu_share: f64,
}

fn cpu_seconds(processes: &[u32]) -> f64 {
    const USER_TICKS: usize = 13;
    const SYSTEM_TICKS: usize = 14;
    (sum_of_stat(processes, USER_TICKS) + sum_of_stat(processes, SYSTEM_TICKS)) / 100.0
}

fn resident_bytes(processes: &[u32]) -> f64 {
    const RESIDENT_PAGES: usize = 23;
    sum_of_stat(processes, RESIDENT_PAGES) * 4_096.0
}

/// Adds up one field of `/proc/PID/stat`.
fn sum_of_stat(processes: &[u32], field: usize) -> f64 {
    let read = |id: &u32| {
        let stat = std::fs::read_to_string(format!("/proc/{id}/stat")).expect("this is Linux");
        stat.split(' ').nth(field).and_then(|number| number.parse::<f64>().ok()).expect("the field is a number")
    };
    processes.iter().map(read).sum()
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for process in self.processes.iter_mut().flatten() {
            _ = process.kill().and_then(|()| process.wait());
        }
        _ = std::fs::remove_dir_all(&self.directory);
    }
}
