//! Runs the example as real processes, and holds the manual to its code.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use counter::counter_client::CounterClient;
use counter::{Everything, Hit};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};
use tonic::Status;
use tonic::transport::Channel;

const PATIENCE: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(2);

struct Instance {
    process: Child,
    client: CounterClient<Channel>,
}

impl Instance {
    async fn start(home: &Path) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_counter"));
        command.env_clear().env("SWIMRING_DEV", "1").env("HOME", home).env("TMPDIR", home).current_dir(home);
        let mut process = command.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        let mut lines = BufReader::new(process.stdout.take().unwrap()).lines();
        let address = lines.next_line().await.unwrap().expect("it prints its address");
        Self { process, client: CounterClient::connect(format!("http://{address}")).await.unwrap() }
    }

    async fn stop(&mut self) {
        let id = self.process.id().unwrap().to_string();
        assert!(Command::new("sh").args(["-c", "kill $0", &id]).status().await.unwrap().success());
        assert!(self.process.wait().await.unwrap().success());
    }
}

/// Returns the instance that has counted the hit.
async fn hit(client: &CounterClient<Channel>, number: u64) -> Result<String, Status> {
    let request = Hit { key: format!("k{number}"), is_forwarded: false };
    Ok(client.clone().hit(request).await?.into_inner().instance)
}

/// Returns how many hits were counted until then.
async fn await_three_owners(client: &CounterClient<Channel>) -> u64 {
    let mut owners = BTreeSet::new();
    let mut hits = 0;
    while owners.len() < 3 {
        if let Ok(owner) = hit(client, hits).await {
            owners.insert(owner);
            hits += 1;
        }
        sleep(PAUSE).await;
    }
    hits
}

async fn keep_hitting(client: CounterClient<Channel>) {
    for number in 0.. {
        hit(&client, number).await.expect("no call fails");
        sleep(PAUSE).await;
    }
}

async fn start_three(home: &Path) -> [Instance; 3] {
    [Instance::start(home).await, Instance::start(home).await, Instance::start(home).await]
}

#[tokio::test]
async fn a_rolling_restart_fails_no_call() {
    let home = tempfile::tempdir().unwrap();
    let deploy = async {
        let mut instances = start_three(home.path()).await;
        for restarted in 0..3 {
            // As a load balancer would, the client avoids the instance that restarts.
            let client = instances[(restarted + 1) % 3].client.clone();
            await_three_owners(&client).await;
            let restart = async {
                instances[restarted].stop().await;
                instances[restarted] = Instance::start(home.path()).await;
                await_three_owners(&client).await;
            };
            tokio::select! {
                () = keep_hitting(client.clone()) => unreachable!("the calls never end"),
                () = restart => {}
            }
        }
    };
    timeout(PATIENCE, deploy).await.expect("the deploy ends");
}

#[tokio::test]
async fn each_instance_knows_the_total_of_all() {
    let home = tempfile::tempdir().unwrap();
    let count = async {
        let mut instances = start_three(home.path()).await;
        let hits = await_three_owners(&instances[0].client).await;
        for instance in &mut instances {
            while instance.client.total(Everything {}).await.unwrap().into_inner().hits != hits {
                sleep(PAUSE).await;
            }
        }
    };
    timeout(PATIENCE, count).await.expect("each total becomes the number of hits");
}

#[test]
fn the_manual_quotes_this_program() {
    let without_indentation = |text: &str| Vec::from_iter(text.lines().map(str::trim)).join("\n");
    let program = without_indentation(include_str!("../src/main.rs"));
    let quotes = include_str!("../../../../docs/peers.md").split("```rust,ignore\n").skip(1);
    let quotes = Vec::from_iter(quotes.map(|rest| rest.split("```").next().unwrap()));
    assert!(!quotes.is_empty());
    for quote in quotes {
        assert!(program.contains(&without_indentation(quote)), "{quote}");
    }
}
