//! Nodes of the earlier releases beside today's: mixed clusters, upgrades and rollbacks.
//!
//! `.ci/long previous` runs these tests with the last release, and `.ci/long releases` with all that CHANGELOG.md names.
//! `SWIMRING_TEST_RELEASES` is a directory with their `swimring` programs, each named by its number. `SWIMRING_TEST_EXAMPLES`
//! has a directory for each, with its builds of `rooms` and `messages`.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

use self::durable::DurableCluster;
use crate::at_owner::rooms::deploy_under_load;
use crate::export::sorted_records;
use crate::harness::example::{Example, program, variables};
use crate::harness::http::Wire;
use crate::harness::node::stop_all;
use crate::harness::redis::{REDIS, served};
use crate::harness::testbed::{NAMES, start_all};
use crate::harness::{Node, PROGRAM, TIMEOUT, Testbed, eventually, text, wait_for_agreement};
use crate::tokens::token_of;
use crate::values::Cluster;

mod durable;
mod workload;

const FIRST: &str = "0.1.0";
/// The first release whose values follow their keys.
const FIRST_WITH_COPIES: &str = "0.1.1";
const FIRST_WITH_ACTORS: &str = "0.1.4";
/// The first release with `--save`.
const FIRST_WITH_SAVING: &str = "0.1.2";
const FIRST_WITH_EXPORT: &str = "0.1.2";
/// The first release with tokens and `--majority`.
const FIRST_WITH_MAJORITY: &str = "0.1.3";
const FIRST_WITH_ROUTER: &str = "0.1.3";
const FIRST_WITH_QUEUES: &str = "0.1.5";

struct Release {
    number: String,
    program: PathBuf,
    /// For nodes that save their values.
    options: &'static [&'static str],
}

impl Release {
    fn example(&self, name: &str) -> PathBuf {
        let directory = std::env::var_os("SWIMRING_TEST_EXAMPLES").expect("SWIMRING_TEST_EXAMPLES names a directory");
        PathBuf::from(directory).join(&self.number).join(name)
    }

    fn today() -> Self {
        Self { number: env!("CARGO_PKG_VERSION").into(), program: PROGRAM.into(), options: &[] }
    }

    /// Today's release, as `docs/upgrading.md` says to run it before a rollback.
    fn before_a_rollback() -> Self {
        Self { options: &["--save-whole"], ..Self::today() }
    }

    /// The earlier releases from `oldest` on, in their order.
    fn since(oldest: &str) -> Vec<Self> {
        let directory = std::env::var_os("SWIMRING_TEST_RELEASES").expect("SWIMRING_TEST_RELEASES names a directory");
        let mut releases = Vec::new();
        for file in std::fs::read_dir(directory).expect("the directory exists") {
            let file = file.expect("the directory can be listed");
            releases.push(Self {
                number: file.file_name().to_string_lossy().into(),
                program: file.path(),
                options: &[],
            });
        }
        let parts = |number: &str| -> Vec<u32> { number.split('.').map(|part| part.parse().expect(number)).collect() };
        releases.sort_by_key(|release| parts(&release.number));
        releases.retain(|release| parts(&release.number) >= parts(oldest));
        assert!(!releases.is_empty(), "there is no program of {oldest} or later");
        releases
    }

    fn start(&self, testbed: &Testbed, name: &str, seeds: &[&Node]) -> Node {
        testbed.start_program(&self.program, name, seeds, &[])
    }

    /// Starts three nodes that save their values, and waits until they serve Redis clients.
    fn start_saving(&self, testbed: &Testbed) -> [Node; 3] {
        let nodes = start_all(["a", "b", "c"], |name, seeds| {
            let options = ["--save", &testbed.path_to(&format!("{name}.saved")), "--redis", "127.0.0.1:0"];
            testbed.start_program(&self.program, name, seeds, &[&options, self.options].concat())
        });
        wait_for_agreement(&nodes.each_ref(), 3);
        assert!(nodes[0].run(&["check", "--wait", "20"]).status.success());
        nodes
    }

    /// Starts a node that joins with a token, obeys the majority rule, and saves its values.
    fn start_voter(&self, testbed: &Testbed, name: &str, seed: Option<&Node>) -> Node {
        let path = |extension: &str| testbed.path_to(&format!("{name}.{extension}"));
        let mut command = Command::new(&self.program);
        command.env_clear().env("SWIMRING_NAME", name).env("SWIMRING_TOKEN", token_of(testbed, "ca"));
        command.args(["node", "--majority", "--preset", "local", "--listen", "127.0.0.1:0", "--log-format", "json"]);
        command.args(["--admin", &path("sock"), "--state", &path("state"), "--save", &path("saved")]);
        command.stdin(Stdio::null());
        if let Some(seed) = seed {
            command.args(["--seed", &seed.gossip]);
        }
        testbed.spawn(name, command)
    }
}

/// Writes a key of the member `owner` through `caller`, and reads it at both.
fn assert_calls_arrive(caller: &Node, owner: &Node, owner_name: &str) {
    let mut keys = (0..).map(|number| format!("{owner_name}-{number}"));
    let key = eventually(&format!("a key belongs to {owner_name}"), TIMEOUT, || {
        let key = keys.next()?;
        let answer = caller.http("GET", &format!("/kv/{key}"), b"");
        (answer.status == 404 && answer.header("x-swimring-owner") == Some(owner_name)).then_some(key)
    });
    assert_eq!(caller.put(&key, "value"), 204, "{}", caller.log());
    assert_eq!(caller.get(&key).as_deref(), Some("value"));
    assert_eq!(owner.get(&key).as_deref(), Some("value"));
}

#[test]
#[ignore = "needs the programs of earlier releases"]
fn a_mixed_cluster_agrees_on_one_view_and_serves_calls_both_ways() {
    let today = Release::today();
    for earlier in Release::since(FIRST) {
        for (first, second) in [(&earlier, &today), (&today, &earlier)] {
            println!("{} joins {}", second.number, first.number);
            let testbed = Testbed::new();
            let a = first.start(&testbed, "a", &[]);
            let b = second.start(&testbed, "b", &[&a]);
            let c = first.start(&testbed, "c", &[&b]);
            wait_for_agreement(&[&a, &b, &c], 3);
            assert_calls_arrive(&a, &b, "b");
            assert_calls_arrive(&b, &a, "a");
            assert_calls_arrive(&b, &c, "c");
        }
    }
}

/// Upgrades three nodes from each release with copies, and rolls them back, while clients read and write. `replace`
/// ends one node and starts it again.
fn upgrade_and_roll_back(replace: impl Fn(&mut Cluster, &'static str, &Release)) {
    const SIZE: usize = 3;
    for earlier in Release::since(FIRST_WITH_COPIES) {
        println!("from {} and back", earlier.number);
        let mut cluster = Cluster::of_program(&earlier.program, SIZE, 1_000, 256);
        for release in [Release::today(), earlier] {
            cluster.install(&release.program);
            for name in &NAMES[..SIZE] {
                replace(&mut cluster, name, &release);
            }
        }
    }
}

#[test]
#[ignore = "needs the programs of earlier releases"]
fn a_rolling_upgrade_and_a_rollback_lose_no_acknowledged_write() {
    upgrade_and_roll_back(|cluster, name, release| {
        cluster.restart(name);
        cluster.check(&format!("restart of {name} as {}", release.number));
    });
}

#[test]
#[ignore = "needs the programs of earlier releases"]
fn an_upgrade_and_a_rollback_that_kill_each_node_lose_no_acknowledged_write() {
    upgrade_and_roll_back(|cluster, name, release| {
        cluster.crash(name);
        cluster.check(&format!("return of {name} as {}", release.number));
    });
}

#[test]
#[ignore = "needs the programs of earlier releases"]
fn a_durable_cluster_with_queues_fails_no_command_in_an_upgrade_or_a_rollback() {
    for earlier in Release::since(FIRST_WITH_QUEUES) {
        let mut cluster = DurableCluster::start(&earlier);
        for release in [&Release::today(), &Release::before_a_rollback(), &earlier] {
            cluster.roll_under_load(release);
            cluster.kill_and_start_all(release);
        }
    }
}

#[test]
#[ignore = "needs the programs of earlier releases"]
fn each_release_starts_from_the_saved_files_of_the_other() {
    const WRITES: &str =
        "SET string s EX 9999\nHSET hash f h\nRPUSH list l\nSADD set m\nZADD sorted 2 z\nSET deleted 1\nDEL deleted";
    const READS: &str =
        "GET string\nPERSIST string\nHGET hash f\nLINDEX list 0\nSISMEMBER set m\nZSCORE sorted z\nGET deleted";
    let today = Release::today();
    for earlier in Release::since(FIRST_WITH_SAVING) {
        for (writer, reader) in [(&earlier, &today), (&today, &earlier)] {
            println!("{} reads the files of {}", reader.number, writer.number);
            let testbed = Testbed::new();
            let mut nodes = writer.start_saving(&testbed);
            assert_eq!(served(&nodes[0], WRITES), "+OK :1 :1 :1 :1 +OK :1");
            let keys = || (0..100).map(|key| key.to_string());
            for key in keys() {
                assert_eq!(nodes[1].put(&key, &key), 204);
            }
            stop_all(&mut nodes);

            let nodes = reader.start_saving(&testbed);
            assert_eq!(served(&nodes[2], READS), "$1 s :1 $1 h $1 l :1 $1 2 $-1");
            for key in keys() {
                assert_eq!(nodes[0].get(&key), Some(key));
            }
        }
    }
    for earlier in Release::since(FIRST_WITH_MAJORITY) {
        assert_voters_can_swap_releases(&earlier, &today);
    }
}

#[test]
#[ignore = "needs the programs of earlier releases"]
fn a_rollback_keeps_the_values_that_were_saved_as_patches() {
    let long = "l".repeat(1_000);
    for earlier in Release::since(FIRST_WITH_SAVING) {
        let testbed = Testbed::new();
        let mut nodes = Release::today().start_saving(&testbed);
        assert_eq!(served(&nodes[0], &format!("SET log {long}\nAPPEND log !\nEXPIRE log 9999")), "+OK :1001 :1");
        stop_all(&mut nodes);
        stop_all(&mut Release::before_a_rollback().start_saving(&testbed));
        let nodes = earlier.start_saving(&testbed);
        assert_eq!(served(&nodes[1], "GETRANGE log -2 -1\nPERSIST log"), "$2 l! :1");
    }
}

#[test]
#[ignore = "needs the programs of earlier releases"]
fn each_member_of_a_mixed_cluster_exports_tags_that_exceed_a_page() {
    const TAGS: usize = 12;
    const KEYS_OF_TAG: usize = 60;
    let value = "v".repeat(20_000);
    let today = Release::today();
    for earlier in Release::since(FIRST_WITH_EXPORT) {
        println!("with a member of {}", earlier.number);
        let testbed = Testbed::new();
        let a = testbed.start_program(&earlier.program, "a", &[], REDIS);
        let b = testbed.start_program(&today.program, "b", &[&a], REDIS);
        let c = testbed.start_program(&today.program, "c", &[&a], REDIS);
        wait_for_agreement(&[&a, &b, &c], 3);
        assert!(b.run(&["check", "--wait", "20"]).status.success());
        for tag in 0..TAGS {
            let writes: String = (0..KEYS_OF_TAG).map(|key| format!("SET {{{tag}}}{key} {value}\n")).collect();
            assert_eq!(served(&b, &writes), ["+OK"; KEYS_OF_TAG].join(" "));
        }
        for (release, node) in [(&earlier, &a), (&today, &b)] {
            let mut export = Command::new(&release.program);
            export.args(["data", "export", "-", "--admin"]).arg(&node.admin);
            let output = export.output().expect("the command runs");
            assert!(output.status.success(), "{}: {}", release.number, text(&output.stderr));
            assert_eq!(sorted_records(&output.stdout).len(), TAGS * KEYS_OF_TAG, "{}", release.number);
        }
    }
}

/// Starts a mixed cluster, and waits until all three nodes vote and serve.
fn start_voters(testbed: &Testbed, releases: [&Release; 3]) -> [Node; 3] {
    let a = releases[0].start_voter(testbed, "a", None);
    let b = releases[1].start_voter(testbed, "b", Some(&a));
    let c = releases[2].start_voter(testbed, "c", Some(&a));
    wait_for_agreement(&[&a, &b, &c], 3);
    let has_all_voters =
        |member: &Value| member["majority"]["has_majority"] == true && member["majority"]["voters"] == 3;
    eventually("each node counts three voters", TIMEOUT, || {
        let cluster = a.admin_get("/cluster")?;
        cluster["members"].as_array()?.iter().all(has_all_voters).then_some(())
    });
    assert!(a.run(&["check", "--wait", "20"]).status.success());
    [a, b, c]
}

/// Stops a mixed cluster, and starts each node as the other release.
fn assert_voters_can_swap_releases(earlier: &Release, today: &Release) {
    println!("voters of {} and {} swap their directories", earlier.number, today.number);
    let testbed = Testbed::new();
    let keys = || (0..100).map(|key| key.to_string());
    let mut nodes = start_voters(&testbed, [earlier, today, earlier]);
    for key in keys() {
        assert_eq!(nodes[1].put(&key, &key), 204);
    }
    stop_all(&mut nodes);

    let nodes = start_voters(&testbed, [today, earlier, today]);
    for key in keys() {
        assert_eq!(nodes[1].get(&key), Some(key));
    }
    for name in ["a", "b", "c"] {
        assert!(!testbed.path.join(format!("{name}.state/state.json.unusable")).exists());
    }
}

#[test]
#[ignore = "needs the programs of earlier releases"]
fn status_names_the_release_of_each_member_and_notes_the_mix() {
    let testbed = Testbed::new();
    let mut releases = vec![Release::today()];
    releases.extend(Release::since(FIRST));
    let mut nodes: Vec<Node> = Vec::new();
    for (release, name) in releases.iter().zip('a'..) {
        let node = release.start(&testbed, &name.to_string(), &Vec::from_iter(nodes.first()));
        nodes.push(node);
    }
    wait_for_agreement(&Vec::from_iter(&nodes), nodes.len());

    let status = nodes[0].json(&["status"]);
    let members = status["members"].as_array().expect("the status lists members");
    for (release, name) in releases.iter().zip('a'..) {
        let member = members.iter().find(|member| member["name"] == name.to_string()).expect("each node is a member");
        assert_eq!(member["release"], release.number, "{member}");
    }
    let problems = status["problems"].as_array().expect("the status lists problems");
    assert!(problems.iter().any(|problem| problem["kind"] == "releases"), "{problems:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs the programs of earlier releases"]
async fn no_request_of_a_router_fails_in_an_upgrade_or_a_rollback() {
    let today = program("rooms");
    for release in Release::since(FIRST_WITH_ROUTER) {
        let earlier = release.example("rooms");
        deploy_under_load(&earlier, &today).await;
        deploy_under_load(&today, &earlier).await;
    }
}

const MESSAGES: [&str; 7] = ["plain", "options", "restyled", "renamed", "json", "long", "deep"];

/// The messages that come back unchanged, for each of two builds as the caller.
fn delivered_between(first: &Path, second: &Path) -> [Vec<&'static str>; 2] {
    let testbed = Testbed::new();
    let first = Example::start(Command::new(first).envs(variables(testbed.identity("a"), None)));
    let second = Example::start(Command::new(second).envs(variables(testbed.identity("b"), Some(&first))));
    [&first, &second].map(|caller| {
        MESSAGES
            .into_iter()
            .filter(|name| Wire::request(&caller.http, "GET", &format!("/{name}"), &[]).body == b"same")
            .collect()
    })
}

#[test]
#[ignore = "needs the programs of earlier releases"]
fn one_program_gets_every_message_that_an_earlier_release_has_delivered() {
    let today = program("messages");
    assert_eq!(delivered_between(&today, &today), [MESSAGES; 2]);
    for release in Release::since(FIRST_WITH_ACTORS) {
        let earlier = release.example("messages");
        let [before, _] = delivered_between(&earlier, &earlier);
        let mixed = delivered_between(&today, &earlier);
        println!("{} alone: {before:?}; as the owner and as the caller: {mixed:?}", release.number);
        assert!(before.contains(&"plain"));
        assert!(mixed.iter().all(|delivered| before.iter().all(|name| delivered.contains(name))));
    }
}
