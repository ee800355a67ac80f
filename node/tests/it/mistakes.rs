//! Common mistakes when starting or administering a node: the node copes with them, or its message says what to do.

use std::net::UdpSocket;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::process::Stdio;

use swimring_runtime::options::variables;

use crate::harness::process::outcome;
use crate::harness::{
    Node, TIMEOUT, Testbed, eventually, free_udp_address, http_request, run, swimring, text, wait_for_agreement,
};

/// Starts a node with these environment variables, and without `--seed`.
fn start_with_variables(testbed: &Testbed, name: &str, variables: &[(&str, &str)]) -> Node {
    testbed.issue("ca", name, name, "2");
    let mut command = testbed.node_command(name, name, &[], &[]);
    command.envs(variables.iter().copied());
    Node::start(command, testbed.path.join(format!("{name}.log"))).expect("the node starts")
}

#[test]
fn an_empty_environment_variable_counts_as_unset_for_every_option() {
    let testbed = Testbed::new();
    testbed.issue("ca", "a", "a", "2");
    for empty in ["", " \n"] {
        let with_empty = |arguments: &[&str]| {
            let mut command = swimring();
            command.args(arguments).envs(variables::of_nodes().into_iter().map(|name| (name, empty)));
            command.envs(variables::OF_OTHER_COMMANDS.iter().map(|name| (name, empty)));
            command
        };
        let (code, output) = outcome(&mut with_empty(&["node", "--identity", "/nowhere"]));
        assert!(
            code == Some(3) && output.contains("ca.pem"),
            "the command complains about something other than the missing identity: {code:?} {output}"
        );
        let mut command = with_empty(&["node", "--identity", &testbed.path_to("a"), "--listen", "127.0.0.1:0"]);
        command.args(["--log-format", "json"]).stdin(Stdio::null());
        let node = Node::start(command, testbed.path.join("a.log")).expect("the node starts");
        wait_for_agreement(&[&node], 1);
        node.wait_for_log("SWIMRING_SEED is empty");
        let (code, output) = outcome(with_empty(&["members", "--admin"]).arg(&node.admin));
        assert_eq!(code, Some(0), "{output}");
    }
    let (code, output) = outcome(swimring().arg("node").env("SWIMRING_IDENTITY", ""));
    assert!(code == Some(2) && output.contains("--identity"), "the missing option is not named: {code:?} {output}");
    let (code, output) = outcome(swimring().args(["node", "--help"]).env("SWIMRING_ZONE", ""));
    assert!(code == Some(0) && output.contains("SWIMRING_ZONE"), "the help does not list the variable: {output}");
}

#[test]
fn a_node_with_an_empty_seed_that_expects_others_waits_until_one_arrives() {
    let testbed = Testbed::new();
    let a = start_with_variables(&testbed, "a", &[("SWIMRING_SEED", ""), ("SWIMRING_EXPECT", "2")]);
    eventually("status says why", TIMEOUT, || a.ask(&["status", "--json"]).1.contains("seed_empty").then_some(()));
    let b = testbed.start("b", &[&a]);
    wait_for_agreement(&[&a, &b], 2);
    eventually("it is ready", TIMEOUT, || (a.admin_get("/health")?["ready"] == true).then_some(()));
}

#[test]
fn seeds_can_be_separated_by_commas_spaces_or_line_breaks() {
    let testbed = Testbed::new();
    let a = testbed.start("a", &[]);
    let unused_address = free_udp_address();
    let lists = [format!("{} {unused_address}", a.gossip), format!("{unused_address},\n{}\n", a.gossip)];
    let joined = [("b", &lists[0]), ("c", &lists[1])].map(|(name, list)| {
        let node = start_with_variables(&testbed, name, &[("SWIMRING_SEED", list)]);
        eventually("the node joins", TIMEOUT, || node.status_of("a"));
        node
    });
    wait_for_agreement(&[&a, &joined[0], &joined[1]], 3);
    for wrong in ["a:7946;b:7946", "http://a:7946", "\"a:7946", "a:7946 b"] {
        let (code, output) = outcome(swimring().args(["node", "--identity", &testbed.path_to("a"), "--seed", wrong]));
        assert!(code == Some(2) && output.contains("commas or spaces separate several"), "{wrong}: {code:?} {output}");
    }
}

#[test]
fn a_misspelled_environment_variable_is_reported_with_a_suggestion() {
    let testbed = Testbed::new();
    let node = start_with_variables(&testbed, "a", &[("SWIMRING_SEEDS", "10.0.0.1:7946")]);
    node.wait_for_log("the variable SWIMRING_SEEDS has no effect: no option reads it; did you mean SWIMRING_SEED?");
    node.wait_for_log("SWIMRING_SEEDS seems to hold seeds");
    wait_for_agreement(&[&node], 1);
    let (code, output) = outcome(swimring().args(["health", "--admin"]).arg(&node.admin).env("SWIMRING_JSN", "1"));
    assert!(code == Some(0) && output.contains("did you mean SWIMRING_JSON?"), "{code:?} {output}");
}

#[test]
fn a_node_without_seeds_warns_when_it_probably_should_have_joined_a_cluster() {
    const ALONE: &str = "this node has no seed and begins a cluster of its own";
    let testbed = Testbed::new();
    let mut a = testbed.start("a", &[]);
    wait_for_agreement(&[&a], 1);
    assert!(!a.log().contains(ALONE), "the node warns although nothing suggests another cluster: {}", a.log());
    testbed.issue("ca", "b", "b", "2");
    let b = testbed.start_with("b", "b", &[], &["--expect", "3"]).expect("the node starts");
    b.wait_for_log(ALONE);
    b.wait_for_log("it should see 3 members");
    let c = testbed.start("c", &[&a]);
    wait_for_agreement(&[&a, &c], 2);
    eventually("a has stored the address of c", TIMEOUT, || {
        let state = std::fs::read_to_string(testbed.path_to("a/state/state.json")).unwrap_or_default();
        state.contains(&c.gossip).then_some(())
    });
    a.kill();
    let again = testbed.start_with("a", "a", &[], &[]).expect("the node starts");
    again.wait_for_log("looks for the members that its state directory remembers");
    wait_for_agreement(&[&again, &c], 2);
}

#[test]
fn a_secret_given_instead_of_a_path_or_name_is_not_printed() {
    let testbed = Testbed::new();
    testbed.issue("ca", "a", "a", "2");
    let key = std::fs::read_to_string(testbed.path.join("a/node.key")).expect("the file exists");
    let line = key.lines().nth(1).expect("a PEM file has several lines").to_owned();
    let token = "5b1f0c6e9a7d48d2b3a4c5d6e7f80912";
    let base64 = "q83vEjRWeJCrze8SNFZ4kKvN7xI0VniQq83vEjRWeJA=";
    let members = ["members", "--admin", "127.0.0.1:1"];
    for (arguments, variable, value, secret) in [
        (&members[..], "SWIMRING_ADMIN_TOKEN", token, token),
        (&members, "SWIMRING_ADMIN_TOKEN", "hunter2", "hunter2"),
        (&members, "SWIMRING_ADMIN_TOKEN", base64, base64),
        (&["members"], "SWIMRING_ADMIN", token, token),
        (&["members", "--help"], "SWIMRING_ADMIN_TOKEN", token, token),
        (&["node"], "SWIMRING_IDENTITY", &*key, &*line),
        (&["node"], "SWIMRING_IDENTITY", token, token),
        (&["certs", "ca", "--out", "/nowhere"], "SWIMRING_CLUSTER", &(token.to_owned() + token), token),
        (&["certs", "ca", "--out", "/nowhere"], "SWIMRING_CLUSTER", &*key, &*line),
        (&["members", "--admin", "/nowhere"], "SWIMRING_SECRET", token, token),
    ] {
        let (_, output) = outcome(swimring().args(arguments).env(variable, value));
        assert!(!output.is_empty() && !output.contains(secret), "{arguments:?} with {variable}: {output}");
    }
    let (code, output) = outcome(swimring().args(members).args(["--admin-token", token]));
    assert!(code == Some(2) && output.contains("--admin-token") && !output.contains(token), "{code:?} {output}");
}

#[test]
fn a_key_with_an_unescaped_question_mark_is_refused() {
    let testbed = Testbed::new();
    let a = testbed.start("a", &[]);
    wait_for_agreement(&[&a], 1);
    assert_eq!(a.put("session", "kept"), 204);
    for (method, path) in [
        ("PUT", "/kv/session?id=1"),
        ("DELETE", "/kv/session?id=1"),
        ("GET", "/kv/session?id=1"),
        ("PUT", "/kv/session?"),
        ("PUT", "/kv/?id=1"),
    ] {
        let answer = a.http(method, path, b"lost");
        assert_eq!(answer.status, 400, "{method} {path}");
        assert!(text(&answer.body).contains("%3F"), "{method} {path}: {}", text(&answer.body));
    }
    let admin = UnixStream::connect(&a.admin).expect("the admin socket accepts connections");
    assert_eq!(http_request(admin, "PUT", "/kv/session?id=1", &[], b"lost").expect("the node answers").status, 400);
    assert_eq!(a.get("session").as_deref(), Some("kept"));
    assert_eq!(a.put("session%3Fid=1", "1"), 204);
    assert_eq!(a.put("session%3Fid=2", "2"), 204);
    assert_eq!(a.get("session%3Fid=1").as_deref(), Some("1"));
}

#[test]
fn the_only_owner_of_keys_can_be_cordoned_only_with_force() {
    let testbed = Testbed::new();
    let a = testbed.start("a", &[]);
    wait_for_agreement(&[&a], 1);
    let ask = |node: &Node, arguments: &[&str]| outcome(swimring().args(arguments).arg("--admin").arg(&node.admin));
    let assert_cordon_is_refused = |node: &Node| {
        let (code, output) = ask(node, &["cordon"]);
        assert!(code == Some(3) && output.contains("no other live member takes keys"), "{code:?} {output}");
        assert_eq!(node.put("key", "value"), 204);
    };
    assert_cordon_is_refused(&a);
    testbed.issue("ca", "b", "b", "2");
    let seeds = std::slice::from_ref(&a.gossip);
    let b = testbed.start_with("b", "b", seeds, &["--weight", "0"]).expect("the node starts");
    wait_for_agreement(&[&a, &b], 2);
    assert_cordon_is_refused(&a);
    assert_eq!(ask(&b, &["cordon"]).0, Some(0), "a node without keys cannot be cordoned");
    let c = testbed.start("c", &[&a]);
    eventually("c owns keys", TIMEOUT, || a.status_of("c").filter(|(_, phase)| phase == "ready"));
    assert_eq!(ask(&a, &["cordon"]).0, Some(0));
    // Now a is cordoned, so c is the only owner left.
    assert_cordon_is_refused(&c);
    assert_eq!(ask(&c, &["cordon", "--force"]).0, Some(0));
    assert_eq!(c.put("key", "value"), 503);
    assert_eq!(ask(&c, &["uncordon"]).0, Some(0));
    assert_eq!(c.put("key", "value"), 204);
}

#[test]
fn health_shows_which_problems_also_fail_the_readiness_probe() {
    let testbed = Testbed::new();
    testbed.issue("ca", "a", "a", "2");
    let a = testbed.start_with("a", "a", &[], &["--expect", "2"]).expect("the node starts");
    eventually("the readiness probe succeeds", TIMEOUT, || (a.http("GET", "/readyz", b"").status == 200).then_some(()));
    let health = a.admin_get("/health").expect("the node answers");
    assert_eq!(health["ready"], false, "{health}");
    assert_eq!(health["readyz"]["ready"], true, "{health}");
    assert_eq!(health["missing"].as_array().map(Vec::len), Some(1));
    assert_eq!(health["readyz"]["missing"], serde_json::json!([]));
    let shown = || text(&run(&["health", "--admin", &a.admin.to_string_lossy()]).stdout);
    assert!(shown().contains("1 of 2 expected members are seen (/readyz does not count this)"), "{}", shown());
    assert!(run(&["cordon", "--force", "--admin", &a.admin.to_string_lossy()]).status.success());
    let health = a.admin_get("/health").expect("the node answers");
    assert_eq!(health["readyz"], serde_json::json!({ "ready": false, "missing": ["this node is cordoned"] }));
    assert!(shown().contains("this node is cordoned (/readyz answers 503 because of this)"), "{}", shown());
}

#[test]
fn the_error_for_an_unusable_admin_address_says_why_it_is_unusable() {
    let testbed = Testbed::new();
    let stale = testbed.path_to("stale.sock");
    let file = testbed.path_to("notes.txt");
    drop(UnixListener::bind(&stale).expect("the path is free"));
    std::fs::write(&file, "notes").expect("the file is writable");
    for (path, why) in [
        (&*stale, "the node that made it has ended"),
        (&*file, "this is not a socket"),
        (&*testbed.path_to("nothing.sock"), "there is no such socket"),
        ("127.0.0.1:1", "no process listens at this port"),
    ] {
        let (code, output) = outcome(swimring().args(["members", "--admin", path]));
        assert!(code == Some(3) && output.contains(why) && output.contains(path), "{code:?} {output}");
    }
}

#[test]
fn the_error_for_a_port_in_use_mentions_that_a_node_needs_two_ports() {
    let testbed = Testbed::new();
    testbed.issue("ca", "a", "a", "2");
    let taken = UdpSocket::bind("127.0.0.1:0").expect("a port is free");
    let port = taken.local_addr().expect("the socket is bound").port();
    for listen in [port, port - 1] {
        let listen = format!("127.0.0.1:{listen}");
        let (code, output) =
            outcome(swimring().args(["node", "--identity", &testbed.path_to("a"), "--listen", &listen]));
        assert!(code == Some(3) && output.contains("one for gossip and the next one for calls"), "{code:?} {output}");
    }
}

#[test]
fn a_seed_of_the_wrong_address_family_is_reported() {
    let testbed = Testbed::new();
    testbed.issue("ca", "a", "a", "2");
    let listen = free_udp_address().to_string();
    let seeds = [listen.clone(), "[::1]:7946".to_owned()];
    let node = testbed.start_with("a", "a", &seeds, &["--listen", &listen]).expect("the node starts");
    node.wait_for_log("this address is IPv6, and this node listens on IPv4 only");
    node.wait_for_log("no seed has let this node in");
    assert!(!node.log().contains("the only seed is the node itself"), "{}", node.log());
}

#[test]
fn the_error_for_an_unusable_state_directory_names_its_option() {
    let testbed = Testbed::new();
    testbed.issue("ca", "a", "a", "2");
    let state = testbed.path_to("a/node.pem/state");
    let (code, output) = outcome(swimring().args(["node", "--identity", &testbed.path_to("a"), "--state", &state]));
    assert!(code == Some(3) && output.contains("--state") && !Path::new(&state).exists(), "{code:?} {output}");
}

#[test]
fn the_log_about_a_silent_seed_mentions_the_packet_size_that_quic_needs() {
    let testbed = Testbed::new();
    testbed.issue("ca", "a", "a", "2");
    let silent = UdpSocket::bind("127.0.0.1:0").expect("a port is free");
    let seed = silent.local_addr().expect("the socket is bound").to_string();
    let node = testbed.start_with("a", "a", &[seed], &[]).expect("the node starts");
    node.wait_for_log("1,200 bytes of UDP payload");
}
