//! The identities, tokens, state directories and saved files of earlier releases still work. They are in
//! `tests/it/golden`, in the root of the repository.
//!
//! A later release may add fields to `state.json`, each with a default. A release ignores fields that it does not know,
//! and drops them when it writes the file.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use serde_json::Value;
use swimring::certs::Token;
use swimring::{Activation, Live, Schedule, Store};

use crate::harness::http::Wire;
use crate::harness::node::stop_all;
use crate::harness::redis::served;
use crate::harness::{Node, TIMEOUT, Testbed, eventually, in_time, run, text, wait_for_agreement, wait_until};
use crate::tokens;

/// The gossip address of node `a` in the stored contacts of node `b`.
const ADDRESS_OF_A: &str = "127.81.7.1:7946";

/// A testbed with the CA, identity and state directories of 0.1.0.
fn first_release_testbed() -> Testbed {
    let testbed = Testbed::new();
    for name in &["authority", "a", "b"] {
        testbed.copy_golden(&format!("1/{name}"), name);
    }
    testbed
}

fn stored_state(testbed: &Testbed, directory: &str) -> Value {
    let bytes = fs::read(testbed.path.join(directory).join("state.json")).expect("the state is there");
    serde_json::from_slice(&bytes).expect("the state is JSON")
}

#[test]
fn a_node_can_use_the_identity_and_state_of_the_first_release() {
    let testbed = first_release_testbed();
    let a = testbed.node("a", &[], &["--state", &testbed.path_to("new")]);
    let path = testbed.path.join("b/state/state.json");
    let stored = fs::read_to_string(&path).expect("the state is there");
    assert!(stored.contains(ADDRESS_OF_A), "{stored}");
    let stored = stored.replace(ADDRESS_OF_A, &a.gossip).replacen('{', "{\"a field of a later release\":[1],", 1);
    fs::write(path, stored).expect("the file is writable");
    let before = stored_state(&testbed, "b/state");
    let b = testbed.start("b", &[]);
    let after = stored_state(&testbed, "b/state");
    let number = |state: &Value, key: &str| state[key].as_u64().expect("a number");
    assert_eq!(number(&after, "boot"), number(&before, "boot") + 1, "the start did not raise the boot number by one");
    assert!(number(&after, "fence") > number(&before, "fence"), "the new fence is not above the stored one");
    assert_eq!([&after["id"], &after["ports"]], [&before["id"], &before["ports"]], "peers cannot recognize the node");
    // Node b has no seed. It knows node a only from its state.
    wait_for_agreement(&[&a, &b], 2);
    assert!(!testbed.path.join("b/state/state.json.unusable").exists());
}

#[test]
fn a_ca_of_the_first_release_can_issue_identities_for_its_cluster() {
    let testbed = first_release_testbed();
    for (directory, whose) in [("a", "node a of cluster golden"), ("authority", "authority of cluster golden")] {
        let file = if directory == "a" { "a/node.pem" } else { "authority/ca.pem" };
        let shown = run(&["certs", "show", &testbed.path_to(file)]);
        assert!(text(&shown.stdout).contains(whose), "{shown:?}");
    }
    testbed.issue("authority", "c", "c", "2");
    let a = testbed.node("a", &[], &["--state", &testbed.path_to("new")]);
    let c = testbed.start("c", &[&a]);
    wait_for_agreement(&[&a, &c], 2);
}

/// A testbed that also has the token, the state directory and the saved files of 0.1.3.
fn testbed_of_0_1_3() -> Testbed {
    let testbed = first_release_testbed();
    testbed.copy_golden("0.1.3", ".");
    testbed
}

/// Starts the node that has written the files of 0.1.3 or later.
fn start_voter(testbed: &Testbed, options: &[&str]) -> Node {
    tokens::start(testbed, "c", |node| {
        node.args(["--majority", "--redis", "127.0.0.1:0", "--admin", &testbed.path_to("c.sock")]);
        node.args(["--token-file", &testbed.path_to("token")]).args(options);
        node.args(["--state", &testbed.path_to("state"), "--save", &testbed.path_to("saved")])
    })
}

#[test]
fn a_token_of_0_1_3_is_read_and_written_unchanged() {
    let testbed = testbed_of_0_1_3();
    let pinned = fs::read_to_string(testbed.path.join("token")).expect("the token is there");
    let token = Token::of_ca(&testbed.path.join("authority")).expect("the CA is valid");
    assert_eq!(token.expose(), pinned.trim_end());
    assert_eq!(pinned.parse(), Ok(token));
}

#[test]
fn a_node_keeps_the_voters_and_serves_the_values_of_0_1_3() {
    let testbed = testbed_of_0_1_3();
    let before = stored_state(&testbed, "state");
    assert!(before["votes"]["voters"].is_object(), "{before}");
    let node = start_voter(&testbed, &[]);
    wait_until("the node has its majority", || served(&node, "GET string") == "$1 s");
    assert_eq!(served(&node, "HGET hash f\nGET deleted\nINCR counter"), "$1 h $-1 :43");
    let status = node.stdout(&["status", "--json"]);
    assert!(status.contains("problems") && !status.contains("damaged_files"), "{status}");

    let after = eventually("the voters begin epochs", TIMEOUT, || {
        Some(stored_state(&testbed, "state")).filter(|state| state["votes"]["lists"].is_object())
    });
    assert_ne!(after["boot"], before["boot"], "the node has not written its state");
    // The choice of an epoch is a new edition of the same voters.
    for kept in ["/votes/token", "/votes/voters/members", "/votes/voters/edition/founding"] {
        assert!(before.pointer(kept).is_some(), "{before}");
        assert_eq!(after.pointer(kept), before.pointer(kept), "{kept}");
    }
    assert_eq!(served(&node, "GET string\nGET deleted\nINCR counter"), "$1 s $-1 :44");
    stop_all(&mut [node]);
}

/// Without its record, a daily job would wait until midnight.
#[test]
fn a_job_finds_the_last_run_that_0_1_3_has_recorded() {
    let testbed = testbed_of_0_1_3();
    let node = start_voter(&testbed, &[]);
    for key in ["single", "sharded 0/2", "sharded 1/2"] {
        let record: Value = eventually("the node serves", TIMEOUT, || {
            let shown = node.run(&["get", "--map", "swimring.jobs", key]);
            serde_json::from_slice(&shown.stdout).ok()
        });
        assert_eq!(record["value"], 1_728_000_000_000_u64, "{record}");
    }
    for (job, shards) in [("single", 1), ("sharded", 2)] {
        let mut client = Wire::new(UnixStream::connect(&node.admin).expect("the admin socket accepts connections"));
        client.send(format!("GET /work/{job}?shards={shards}&every_ms=86400000 HTTP/1.0\r\nhost: localhost\r\n\r\n"));
        let mut lines = BufReader::new(client.stream()).lines().map_while(Result::ok);
        eventually(&format!("{job} runs"), TIMEOUT, || lines.next().filter(|line| line == "event: start"));
    }
}

/// A testbed with the state directory and the saved files of 0.1.4 or later, and the token of their node.
fn testbed_of(release: &str) -> Testbed {
    let testbed = Testbed::new();
    testbed.copy_golden("0.1.3", "earlier");
    fs::rename(testbed.path.join("earlier/token"), testbed.path.join("token")).expect("the token is there");
    testbed.copy_golden(release, ".");
    testbed
}

#[test]
fn a_node_continues_the_epochs_and_serves_the_values_of_0_1_4() {
    let testbed = testbed_of("0.1.4");
    let before = stored_state(&testbed, "state");
    let node = start_voter(&testbed, &["--save-sync"]);
    wait_until("the node has its majority", || served(&node, "GET string") == "$1 s");
    assert_eq!(served(&node, "HGET hash f\nLINDEX list 1\nGET deleted\nINCR counter"), "$1 h $1 b $-1 :43");
    let status = node.stdout(&["status", "--json"]);
    assert!(status.contains("problems") && !status.contains("damaged_files"), "{status}");
    assert!(!status.contains("lost_values"), "{status}");

    let after = stored_state(&testbed, "state");
    for kept in ["/votes/token", "/votes/voters/members", "/votes/lists/era"] {
        assert!(before.pointer(kept).is_some(), "{before}");
        assert_eq!(after.pointer(kept), before.pointer(kept), "{kept}");
    }
    let epoch = |state: &Value| state["votes"]["lists"]["epochs"].as_array()?.last()?[0].as_u64();
    assert!(epoch(&after) > epoch(&before), "the new process owns keys without a new epoch: {after}");
    stop_all(&mut [node]);
}

fn job_named<'a>(listing: &'a Value, pointer: &str, name: &str) -> &'a Value {
    let mut jobs = listing["jobs"].as_array().into_iter().flatten();
    jobs.find(|job| job.pointer(pointer).is_some_and(|found| found == name))
        .unwrap_or_else(|| panic!("{listing} lacks {name}"))
}

#[test]
fn a_node_knows_the_jobs_of_0_1_4_and_repeats_their_interrupted_run() {
    let testbed = testbed_of("0.1.4");
    let stored = stored_state(&testbed, "state");
    let node = start_voter(&testbed, &["--save-sync"]);
    wait_until("the node has its majority", || served(&node, "GET string") == "$1 s");
    assert_eq!(job_named(&node.json(&["jobs"]), "/name", "yearly")["last"]["failure"], "exit status: 1");

    let mut client = Wire::new(UnixStream::connect(&node.admin).expect("the admin socket accepts connections"));
    client.send("GET /work/sharded?shards=2&every_ms=31536000000 HTTP/1.0\r\nhost: localhost\r\n\r\n");
    let mut lines = BufReader::new(client.stream()).lines().map_while(Result::ok);
    let start = eventually("the job runs", TIMEOUT, || {
        let event: Value = serde_json::from_str(lines.next()?.strip_prefix("data: ")?).ok()?;
        (event["event"] == "start").then_some(event)
    });
    assert_eq!(start["due_ms"], job_named(&stored, "/id/name", "sharded")["present"]["due_ms"]);
}

/// Another text would count as a changed schedule, which makes up for no runs.
#[test]
fn schedules_have_the_text_that_0_1_4_has_recorded() {
    let stored = stored_state(&testbed_of("0.1.4"), "state");
    for (name, schedule) in [
        ("yearly", Schedule::cron("30 2 1 Jan *", "Europe/Berlin").expect("the schedule is valid")),
        ("sharded", Schedule::every(Duration::from_secs(365 * 86_400))),
    ] {
        assert_eq!(job_named(&stored, "/id/name", name)["schedule"], schedule.to_string());
    }
}

#[test]
fn a_node_serves_the_streams_and_queues_of_0_1_5() {
    let testbed = testbed_of("0.1.5");
    let node = start_voter(&testbed, &["--save-sync"]);
    wait_until("the node has its majority", || served(&node, "GET string") == "$1 s");
    assert_eq!(served(&node, "XRANGE stream - +"), "*2 *2 $3 1-1 *2 $1 f $1 a *2 $3 2-1 *2 $1 f $1 b");
    assert_eq!(served(&node, "XADD stream 3-* f d\nXADD emptied 7-* f v"), "$3 3-2 $3 7-8", "no id is given twice");
    assert_eq!(served(&node, "LRANGE {q}waiting 0 -1\nLRANGE {q}active 0 -1"), "*1 $1 c *1 $1 a");
    assert_eq!(served(&node, "DBSIZE"), ":5", "a receipt is no key");
    let status = node.stdout(&["status", "--json"]);
    assert!(status.contains("problems") && !status.contains("damaged_files"), "{status}");
    assert!(!status.contains("lost_values"), "{status}");
    stop_all(&mut [node]);
}

#[test]
fn a_node_serves_the_patches_collections_and_unsharded_databases_of_0_1_6() {
    let testbed = testbed_of("0.1.6");
    let before = stored_state(&testbed, "state");
    let node = start_voter(&testbed, &["--save-sync"]);
    wait_until("the node has its majority", || served(&node, "GET string") == "$1 s");
    assert_eq!(served(&node, "GETRANGE long 7998 -1"), "$10 llappended");
    let expiry = std::time::UNIX_EPOCH + Duration::from_secs(4_102_444_800);
    let lifetime = expiry.duration_since(std::time::SystemTime::now()).unwrap().as_secs();
    let ttl: u64 = served(&node, "TTL long").trim_start_matches(':').parse().unwrap();
    assert!(ttl.abs_diff(lifetime) < 600, "the patch with the expiry is missing: {ttl} s instead of {lifetime} s");
    assert_eq!(served(&node, "LLEN list\nLINDEX list 249\nLINDEX list -1"), ":499 $7 changed $10 element499");
    assert_eq!(served(&node, "HLEN hash\nHGET hash field7\nHGET hash field499"), ":499 $-1 $3 499");
    assert_eq!(served(&node, "SCARD set\nSISMEMBER set member499"), ":500 :1");
    assert_eq!(served(&node, "ZCARD sorted\nZRANGE sorted -1 -1"), ":500 *1 $7 member3");
    assert_eq!(served(&node, "SELECT 16\nLRANGE waiting 0 -1\nLRANGE active 0 -1"), "+OK *1 $1 b *1 $1 a");
    let status = node.stdout(&["status", "--json"]);
    assert!(status.contains("problems") && !status.contains("damaged_files"), "{status}");
    assert!(before["checksum"].is_string(), "{before}");
    assert_eq!(stored_state(&testbed, "state")["votes"]["token"], before["votes"]["token"], "the checksum was refused");
    stop_all(&mut [node]);
}

#[tokio::test]
async fn an_alarm_of_0_1_5_wakes_its_actor() {
    type Reminder = Option<(String, u32)>;
    const REMINDERS: Live<Reminder, ()> = Live::new("reminders").alarms();

    let testbed = first_release_testbed();
    testbed.copy_golden("0.1.5/alarm", "saved");
    let (ring, mut rung) = tokio::sync::mpsc::unbounded_channel();
    let remind = async move |mut actor: Activation<Reminder, ()>| {
        while let Some((reminder, reply)) = actor.next().await {
            ring.send((actor.key().to_vec(), reminder)).expect("the test waits");
            reply.send(&());
        }
    };
    let builder = testbed
        .builder("a")
        .state(testbed.path.join("new"))
        .store(Store::default().saved_in(testbed.path.join("saved")));
    let node = builder.actors(REMINDERS, remind).start().await.expect("it starts");
    assert_eq!(in_time(rung.recv()).await, Some((b"kitchen".into(), Some(("tea".into(), 300)))));
    node.close().await;
}
