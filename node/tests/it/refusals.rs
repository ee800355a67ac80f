//! Invalid input, identities and peers: each is refused with a clear error, and the cluster keeps working.

use std::io::Read;
use std::net::{Shutdown, UdpSocket};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::time::Duration;

use rustix::process::Signal;
use swimring::Builder;
use swimring::ring::Hashing;

use crate::clusters::start_second_b;
use crate::harness::http::Wire;
use crate::harness::process::assert_fails;
use crate::harness::{
    Node, TIMEOUT, Testbed, eventually, free_udp_address, http_request, run, text, wait_for_agreement, wait_until,
};

/// Runs a command that should fail, and returns its exit code and stderr.
fn exit_code_and_stderr(arguments: &[&str]) -> (Option<i32>, String) {
    let output = run(arguments);
    (output.status.code(), text(&output.stderr))
}

#[test]
fn a_node_does_not_start_with_a_missing_invalid_or_world_readable_identity() {
    let testbed = Testbed::new();
    let missing = testbed.path_to("nowhere");
    let (code, output) = exit_code_and_stderr(&["node", "--identity", &missing]);
    assert!(code == Some(3) && output.contains("ca.pem") && output.contains("certs issue"), "{code:?} {output}");
    assert!(!Path::new(&missing).exists(), "the node created the missing directory");
    let identity = testbed.identity("a");
    let output = run(&["node", "--identity", &identity, "--name", "b"]);
    assert_fails(&output, 2, "is for node a, not b");
    testbed.write("a/node.pem", "nothing");
    let output = run(&["node", "--identity", &identity]);
    assert_fails(&output, 3, "holds no certificate");
    testbed.identity("b");
    for secret in ["b/node.key", "b/cluster.key"] {
        testbed.set_mode(secret, 0o644);
        let (code, output) = exit_code_and_stderr(&["node", "--identity", &testbed.path_to("b")]);
        assert!(code == Some(3) && output.contains("chmod 600") && output.contains(secret), "{code:?} {output}");
        testbed.set_mode(secret, 0o600);
    }
}

#[test]
fn a_node_does_not_start_with_a_certificate_that_its_peers_would_refuse() {
    let testbed = Testbed::new();
    testbed.issue("ca", "late", "late", "-2");
    let output = run(&["node", "--identity", &testbed.path_to("late")]);
    assert_fails(&output, 3, "node.pem: the certificate expired 2 days ago");
    testbed.identity("a");
    testbed.create_ca("other-ca", "test");
    testbed.write("a/ca.pem", testbed.read("other-ca/ca.pem"));
    let output = run(&["node", "--identity", &testbed.identity("a")]);
    assert_fails(&output, 3, "node.pem: is not signed by the authority in ca.pem");
}

#[test]
fn a_node_with_the_wrong_certificate_or_cluster_secret_cannot_join_and_logs_why() {
    let testbed = Testbed::new();
    let a = testbed.start("a", &[]);
    testbed.create_ca("other-ca", "test");
    testbed.issue("other-ca", "stranger", "stranger", "2");
    testbed.create_ca("elsewhere-ca", "elsewhere");
    testbed.issue("elsewhere-ca", "foreign", "foreign", "2");
    testbed.identity("keyless");
    testbed.write("keyless/cluster.key", testbed.read("other-ca/cluster.key"));
    // A node of another cluster that uses the same CA.
    testbed.identity("guest");
    testbed.replace_certificate("guest", "neighbours", Duration::from_secs(86_400));
    let handshakes = |reason| a.metric("swimring_handshakes_refused_total", &[("class", "gossip"), ("reason", reason)]);
    for (identity, reason, counted) in [
        ("stranger", "UnknownIssuer", "certificate"),
        ("foreign", "UnknownIssuer", "certificate"),
        ("guest", "is for cluster test, not neighbours", "certificate"),
        ("keyless", "cluster.key", "cluster"),
    ] {
        let before = handshakes(counted);
        let node = testbed.start(identity, &[&a]);
        node.wait_for_log("cannot connect");
        node.wait_for_log(reason);
        // The node keeps trying, but does not become a member.
        let own = node.admin_get("/health").expect("the node answers");
        assert_eq!(own["ready"], false, "{identity}");
        assert!(a.status_of(identity).is_none(), "{identity}");
        node.wait_for_nonzero_metric("swimring_dials_failed_total", &[("class", "gossip"), ("reason", counted)]);
        wait_until("the refused handshake is counted", || handshakes(counted) > before);
    }
    let refusals = a.log().matches("refused a").count();
    assert!(refusals <= 5, "a repeated refusal was logged again: {}", a.log());
    wait_for_agreement(&[&a], 1);
}

#[test]
fn a_node_with_different_hashing_settings_cannot_join() {
    let testbed = Testbed::new();
    let a = testbed.start("a", &[]);
    let refused = || a.metric("swimring_handshakes_refused_total", &[("class", "gossip"), ("reason", "cluster")]);
    let runtime = tokio::runtime::Runtime::new().expect("the runtime starts");
    type Rule = fn(Builder) -> Builder;
    let rules: [(&str, Rule); 3] = [
        ("fast", |builder| builder.hashing(Hashing::Fast)),
        ("blake3", |builder| builder.hashing(Hashing::Blake3)),
        ("coarse", |builder| builder.arcs_log2(12)),
    ];
    for (name, rule) in rules {
        let before = refused();
        let builder = rule(testbed.builder(name).seed(a.gossip.clone()));
        let node = runtime.block_on(builder.start()).expect("the node starts and tries to join");
        wait_until("the handshake is refused", || refused() > before);
        assert!(!node.is_ready() && a.status_of(name).is_none(), "{name}");
    }
    wait_for_agreement(&[&a], 1);
}

#[test]
fn the_error_for_a_port_in_use_names_the_address() {
    let testbed = Testbed::new();
    let taken = UdpSocket::bind("127.0.0.1:0").expect("a port is free");
    let address = taken.local_addr().expect("the socket is bound").to_string();
    let output = run(&["node", "--identity", &testbed.identity("a"), "--listen", &address]);
    assert_fails(&output, 3, &address);
}

#[test]
fn an_unreachable_seed_is_logged_and_retried() {
    let testbed = Testbed::new();
    let silent_socket = UdpSocket::bind("127.0.0.1:0").expect("a port is free");
    let seed = silent_socket.local_addr().expect("the socket is bound").to_string();
    let node = testbed.node("a", &[], &["--seed", &seed]);
    node.wait_for_log("no seed has let this node in; trying again");
    node.wait_for_nonzero_metric("swimring_dials_failed_total", &[("class", "gossip"), ("reason", "silent")]);
    let health = node.admin_get("/health").expect("the node answers");
    assert_eq!(health["ready"], false);
}

#[test]
fn a_member_with_an_unreachable_call_port_owns_no_keys_and_is_logged() {
    let testbed = Testbed::new();
    let a = testbed.start("a", &[]);
    let closed = UdpSocket::bind("127.0.0.1:0").expect("a port is free");
    let free = free_udp_address().to_string();
    let port = closed.local_addr().expect("the socket is bound").port().to_string();
    let arguments = ["--listen", &free, "--advertise", &free, "--advertise-calls", &port];
    let b = testbed.node("b", &[&a], &arguments);
    a.wait_for_state("b", "alive");
    a.wait_for_log("cannot connect to a member for calls");
    b.wait_for_log("a member cannot dial this node where it is advertised");
    assert!((0..40).all(|number| a.put(&format!("key{number}"), "value") == 204));
    assert_eq!(b.http("GET", "/readyz", b"").status, 503);
}

#[test]
fn a_seed_address_with_the_port_for_calls_is_reported() {
    let testbed = Testbed::new();
    let a = testbed.start("a", &[]);
    let member = a.member("a").expect("the node lists itself");
    let calls = member["calls"].as_str().expect("a member has an address for calls");
    let b = testbed.node("b", &[], &["--seed", calls]);
    b.wait_for_log("gossip and calls have ports of their own");
}

#[test]
fn the_readiness_probe_fails_before_a_node_joins_and_while_it_leaves_but_still_serves() {
    let testbed = Testbed::new();
    let silent_socket = UdpSocket::bind("127.0.0.1:0").expect("a port is free");
    let seed = silent_socket.local_addr().expect("the socket is bound").to_string();
    let alone = testbed.node("a", &[], &["--seed", &seed]);
    assert_eq!(alone.http("GET", "/readyz", b"").status, 503);
    assert_eq!(alone.http("GET", "/livez", b"").status, 200);

    let b = testbed.node("b", &[], &["--linger", "600"]);
    b.wait_for_readyz(200);
    b.signal(Signal::TERM);
    b.wait_for_readyz(503);
    assert_eq!(b.put("key", "value"), 204);
    assert_eq!(b.admin_get("/health").expect("the node answers")["missing"][0], "this node leaves");
}

#[test]
fn the_admin_socket_can_be_in_a_state_directory_that_does_not_exist_yet() {
    let testbed = Testbed::new();
    let state = testbed.path_to("new/state");
    let admin = testbed.path_to("new/state/admin.sock");
    let [_a] = testbed.cluster(&["--state", &state, "--admin", &admin]);
}

#[test]
fn metrics_and_readiness_can_have_their_own_port() {
    let testbed = Testbed::new();
    let [a] = testbed.cluster(&["--metrics", "127.0.0.1:0"]);
    let get = |path| Wire::request(a.metrics.as_ref().expect("it serves metrics"), "GET", path, &[]);
    assert!(text(&get("/metrics").body).contains("swimring_"));
    assert_eq!(get("/readyz").status, 200);
    assert_eq!(get("/kv/key").status, 404);
}

#[test]
fn a_leaving_node_ignores_the_first_signal_and_exits_on_the_second() {
    let testbed = Testbed::new();
    let [mut a] = testbed.cluster(&["--linger", "600"]);
    assert_eq!(exit_code_and_stderr(&["leave", "--admin", &a.admin.display().to_string()]).0, Some(0));
    a.wait_for_readyz(503);
    a.signal(Signal::TERM);
    assert_eq!(a.put("key", "value"), 204);
    // Signals within one second count as one, so this repeats the signal until the node exits.
    let code = eventually("the node exits", TIMEOUT, || {
        a.signal(Signal::INT);
        a.process.try_wait().ok().flatten()
    });
    assert_eq!(code.code(), Some(1));
}

#[test]
fn the_last_node_logs_the_values_that_end_with_it() {
    let testbed = Testbed::new();
    let [a] = testbed.cluster(&[]);
    assert_eq!(a.put("key", "value"), 204);
    a.signal(Signal::TERM);
    a.wait_for_log("values_dropped");
}

#[test]
fn two_signals_in_quick_succession_count_as_one() {
    let testbed = Testbed::new();
    let [a, mut b] = testbed.cluster(&[]);
    b.signal(Signal::TERM);
    b.signal(Signal::TERM);
    a.wait_for_state("b", "left");
    assert_eq!(b.wait_for_exit(), Some(0));
}

#[test]
fn a_node_whose_only_seed_is_itself_logs_that_once_and_stays_unready() {
    let testbed = Testbed::new();
    let free = free_udp_address();
    let listen = free.to_string();
    let localhost = format!("localhost:{}", free.port());
    let node = testbed.node("a", &[], &["--seed", &localhost, "--listen", &listen]);
    node.wait_for_log("no seed has let this node in");
    assert_eq!(node.admin_get("/health").expect("the node answers")["ready"], false);
    node.wait_for_nonzero_metric("swimring_findings_total", &[("kind", "seed_is_oneself")]);
    assert_eq!(node.log().matches("the only seed is the node itself").count(), 1);
}

#[test]
fn wrong_usage_exits_with_2() {
    let testbed = Testbed::new();
    let identity = testbed.identity("a");
    let long = format!("k={}", "v".repeat(129));
    for arguments in [
        vec!["node", "--identity", &identity, "--nonsense"],
        vec!["node", "--identity", &identity, "--listen", "127.0.0.1:0", "--tag", &long],
        vec!["node", "--identity", &identity, "--listen", "127.0.0.1:0", "--weight", "2000"],
        vec!["node", "--identity", &identity, "--listen", "127.0.0.1:0", "--save-sync"],
        vec!["node", "--identity", &identity, "--name", "Not A Name"],
        vec!["node", "--identity", &identity, "--listen", "0.0.0.0:0"],
        vec!["node", "--identity", &identity, "--seed", "nowhere"],
        vec!["node", "--identity", &identity, "--log", "warning"],
        vec!["node", "--identity", &identity, "--log", "info,swimring=loud"],
        vec!["node", "--identity", &identity, "--advertise", "127.0.0.1:65535"],
        vec!["node", "--identity", &identity, "--advertise", "127.0.0.1", "--advertise-calls", "80"],
        vec!["members", "--admin", "127.0.0.1:1", "--admin-token", "/nowhere/token"],
        vec!["certs", "issue", "--ca", &identity, "--name", "b", "--out", &identity, "--days", "10000000"],
        vec!["members", "--admin", "10.0.0.1:80"],
        vec!["members", "--admin", "localhost:80"],
        vec!["demo", "--nodes", "1"],
    ] {
        let (code, output) = exit_code_and_stderr(&arguments);
        assert!(code == Some(2) && !output.is_empty(), "{arguments:?}: {code:?} {output}");
    }
}

#[test]
fn a_command_exits_with_3_if_the_admin_socket_does_not_exist() {
    let output = run(&["members", "--admin", "/nowhere/admin.sock"]);
    assert_fails(&output, 3, "/nowhere/admin.sock");
}

#[test]
#[ignore = "slow"]
fn a_command_gives_up_on_a_node_that_is_paused() {
    let testbed = Testbed::new();
    let a = testbed.start("a", &[]);
    a.signal(Signal::STOP);
    let output = run(&["members", "--admin", &testbed.path_to("a.sock")]);
    assert_fails(&output, 3, "silent for 10s");
    a.signal(Signal::CONT);
}

#[test]
fn a_lost_reply_is_an_unknown_outcome_for_a_write_and_a_failure_for_a_read() {
    let testbed = Testbed::new();
    let path = testbed.path_to("dying.sock");
    let dying = UnixListener::bind(&path).expect("the path is free");
    let served = std::thread::spawn(move || {
        for _ in 0..2 {
            let (mut asked, _) = dying.accept().expect("a command connects");
            assert_ne!(asked.read(&mut [0; 1_024]).expect("the command sends a request"), 0);
        }
    });
    assert_eq!(exit_code_and_stderr(&["put", "key", "value", "--admin", &path]).0, Some(1));
    assert_eq!(
        exit_code_and_stderr(&["get", "key", "--admin", &path]).0,
        Some(3),
        "a failed read was reported as an unknown outcome"
    );
    served.join().expect("both commands connect");
}

#[test]
fn the_last_port_cannot_be_used_for_gossip_without_a_port_for_calls() {
    let testbed = Testbed::new();
    let output = run(&["node", "--identity", &testbed.identity("a"), "--listen", "127.0.0.1:65535"]);
    assert_fails(&output, 2, "no port for calls comes after it");
}

#[test]
fn a_file_at_the_path_of_the_admin_socket_is_not_overwritten() {
    let testbed = Testbed::new();
    let notes = testbed.write("notes.txt", "keep this");
    let output = run(&["node", "--identity", &testbed.identity("a"), "--listen", "127.0.0.1:0", "--admin", &notes]);
    assert_fails(&output, 3, "not a socket");
    assert_eq!(std::fs::read_to_string(&notes).expect("the file still exists"), "keep this");
}

#[test]
fn the_admin_endpoint_on_tcp_requires_its_token_and_a_local_host_header() {
    let testbed = Testbed::new();
    let token_file = testbed.path.join("state/admin.token");
    std::fs::create_dir(testbed.path.join("state")).expect("the directory can be created");
    std::fs::write(&token_file, "left behind").expect("the file is writable");
    let a = testbed.node("a", &[], &["--state", &testbed.path_to("state"), "--admin", "127.0.0.1:0"]);
    let mode = std::fs::metadata(&token_file).expect("the token is stored").permissions().mode() & 0o777;
    assert_eq!(mode, 0o600, "the existing token file kept its old mode");
    let token = std::fs::read_to_string(&token_file).expect("the response is readable");
    let address = a.admin.display().to_string();
    let ask = |token: &str, host: &str| {
        let bearer = format!("Bearer {token}");
        Wire::request(&address, "GET", "/health", &[("host", host), ("authorization", &bearer)]).status
    };
    assert_eq!(ask(&token, "localhost"), 200);
    assert_eq!(ask(&token, &address), 200);
    for (token, host) in [("wrong", "localhost"), (&*token, "localhost.evil.example"), (&*token, "evil.example")] {
        assert_eq!(ask(token, host), 401, "{token} {host}");
    }
    let file = token_file.display().to_string();
    let (code, output) = exit_code_and_stderr(&["members", "--admin", &address, "--admin-token", &file]);
    assert_eq!(code, Some(0), "{output}");
}

#[test]
fn a_web_page_that_lets_its_name_lead_to_this_machine_reaches_no_keys() {
    let testbed = Testbed::new();
    let [a] = testbed.cluster(&[]);
    let ask = |host: &str, method: &str| {
        http_request(a.http_stream(), method, "/kv/key", &[("host", host)], b"value").expect("the node answers").status
    };
    assert_eq!(ask("127.0.0.1:8080", "PUT"), 204);
    assert_eq!(ask("localhost", "GET"), 200);
    assert_eq!(ask("page.example:8080", "PUT"), 421);
    assert_eq!(ask("page.example", "GET"), 421);
}

#[test]
fn keys_and_values_beyond_their_limits_are_refused() {
    let testbed = Testbed::new();
    let [a] = testbed.cluster(&[]);
    assert_eq!(a.http("PUT", "/kv/", b"v").status, 400);
    assert_eq!(a.http("PUT", &format!("/kv/{}", "k".repeat(1_025)), b"v").status, 400);
    assert_eq!(a.http("PUT", &format!("/kv/{}", "k".repeat(1_024)), b"v").status, 204);
    // This client sends the whole body before it reads the response.
    let long = http_request(a.http_stream(), "PUT", "/kv/big", &[], &vec![0; 30 << 20]);
    assert_eq!(long.expect("the client gets a response").status, 413);
    let conditional = http_request(a.http_stream(), "PUT", "/kv/lock", &[("if-none-match", "*")], b"v");
    assert_eq!(
        conditional.expect("HTTP answers").status,
        400,
        "ignoring the condition would let two clients take one lock"
    );
    assert_eq!(a.http("PUT", "/kv/ttl", b"v").status, 204);
    let unfit = a.http("POST", "/kv/k", b"v");
    assert_eq!(unfit.status, 405);
    assert_eq!(unfit.header("allow"), Some("GET, HEAD, PUT, DELETE"));
    let head = a.http("HEAD", "/kv/ttl", b"");
    assert_eq!(head.status, 200);
    assert_eq!(&head.body[..], b"");
    assert_eq!(head.header("content-length"), Some("1"));
    assert_eq!(a.http("GET", "/kv/absent", b"").status, 404);
    assert_eq!(a.http("GET", "/kv/%zz", b"").status, 400);
    for (reason, count) in [("key", 3), ("body_too_long", 1), ("method", 1), ("condition", 1)] {
        a.wait_for_metric("swimring_http_refused_total", &[("reason", reason)], count);
    }
    for answer in [a.http("GET", "/kv/ttl", b""), a.http("POST", "/kv/k", b"v")] {
        assert_eq!(answer.header("x-swimring-owner"), Some("a"));
        assert_eq!(answer.header("x-swimring-hops"), Some("0"));
        assert!(answer.header("x-swimring-fence").is_some(), "{answer:?}");
    }
    let output = run(&["lookup", "", "--admin", &testbed.path_to("a.sock")]);
    assert_fails(&output, 2, "1 to 1,024 bytes");
}

#[test]
fn a_value_expires_after_its_time_to_live() {
    let testbed = Testbed::new();
    let [a] = testbed.cluster(&[]);
    let put = |ttl: &str| {
        let headers = [("host", "h"), ("x-ttl-s", ttl)];
        http_request(a.http_stream(), "PUT", "/kv/k", &headers, b"v").expect("HTTP answers").status
    };
    assert_eq!(put("0"), 400);
    assert_eq!(put("soon"), 400);
    assert_eq!(a.get("k"), None);
    a.wait_for_metric("swimring_http_refused_total", &[("reason", "ttl")], 2);
    assert_eq!(put("3600"), 204);
    assert_eq!(a.get("k"), Some("v".into()));
    assert_eq!(put("1"), 204);
    wait_until("the value expires", || a.get("k").is_none());
}

#[test]
fn a_body_that_ends_early_is_refused_and_stores_nothing() {
    let testbed = Testbed::new();
    let [a] = testbed.cluster(&[]);
    let mut client = Wire::new(a.http_stream());
    client.send("PUT /kv/k HTTP/1.1\r\nhost: h\r\ncontent-length: 100\r\n\r\nonly this");
    client.stream().shutdown(Shutdown::Write).expect("the connection can be closed for writing");
    let answer = std::io::read_to_string(client.stream()).expect("the response is readable");
    assert!(answer.starts_with("HTTP/1.1 400") && answer.contains("the body ended early"), "{answer}");
    a.wait_for_metric("swimring_http_refused_total", &[("reason", "body_cut_off")], 1);
    assert_eq!(a.get("k"), None);
}

#[test]
fn a_damaged_or_foreign_state_file_is_set_aside_and_logged() {
    let testbed = Testbed::new();
    let [a] = testbed.cluster(&[]);
    for (name, content) in [
        ("b", b"{\"id\":\"00".to_vec()),
        ("c", std::fs::read(testbed.path_to("a/state/state.json")).expect("a has stored its state")),
    ] {
        testbed.identity(name);
        std::fs::create_dir(testbed.path_to(&format!("{name}/state"))).expect("the directory can be created");
        testbed.write(&format!("{name}/state/state.json"), content);
        let node = testbed.start(name, &[&a]);
        node.wait_for_log("the state could not be used and was set aside");
        node.wait_for_metric("swimring_findings_total", &[("kind", "state_unusable")], 1);
        assert!(Path::new(&testbed.path_to(&format!("{name}/state/state.json.unusable"))).exists());
        wait_for_agreement(&[&a, &node], 2);
        node.signal(Signal::TERM);
        a.wait_for_state(name, "left");
    }
}

#[test]
#[ignore = "slow"]
fn two_nodes_with_copies_of_one_state_directory_never_share_an_incarnation() {
    let testbed = Testbed::new();
    let [a, mut b] = testbed.cluster(&[]);
    let copied = std::fs::read(testbed.path_to("b/state/state.json")).expect("b has stored its state");
    std::fs::create_dir(testbed.path_to("other-state")).expect("the directory can be created");
    testbed.write("other-state/state.json", &copied);
    // While b is alive, a process with the copy is refused.
    let mut duplicate = start_second_b(&testbed, "duplicate", &a);
    assert_eq!(duplicate.wait_for_exit(), Some(3));
    eventually("the refused name is counted", TIMEOUT, || {
        let count = |node: &Node| node.metric("swimring_membership_total", &[("kind", "name_refused")]);
        (count(&a) + count(&b) > 0).then_some(())
    });
    wait_for_agreement(&[&a, &b], 2);
    // After b has restarted twice, the copy has an outdated boot number. The cluster tells the node a higher one.
    for _ in 0..2 {
        b.kill();
        b = testbed.start("b", &[&a]);
        wait_for_agreement(&[&a, &b], 2);
    }
    b.kill();
    testbed.write("other-state/state.json", &copied);
    let old = start_second_b(&testbed, "old", &a);
    wait_for_agreement(&[&a, &old], 2);
    old.wait_for_metric("swimring_findings_total", &[("kind", "boot_raised")], 1);
}

#[test]
fn another_node_at_the_address_of_a_dead_member_is_not_mistaken_for_it() {
    let testbed = Testbed::new();
    let [a, mut b] = testbed.cluster(&[]);
    let listen = b.gossip.clone();
    b.kill();
    // Node c starts its own cluster at the address of b.
    let c = testbed.node("c", &[], &["--listen", &listen]);
    a.wait_for_state("b", "down");
    a.wait_for_nonzero_metric("swimring_dials_failed_total", &[("class", "gossip"), ("reason", "certificate")]);
    assert!(c.log().is_empty() || !c.log().contains("panicked"));
}

#[test]
fn random_datagrams_are_ignored_and_the_cluster_keeps_working() {
    let testbed = Testbed::new();
    let [a, b] = testbed.cluster(&[]);
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a port is free");
    let mut noise = 0x9e37_79b9_u32;
    for size in (1..1_400).cycle().take(20_000) {
        let bytes: Vec<u8> = (0..size)
            .map(|_| {
                noise = noise.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
                (noise >> 24) as u8
            })
            .collect();
        let _ = socket.send_to(&bytes, &a.gossip);
    }
    for reason in ["not_quic", "version", "no_connection"] {
        a.wait_for_nonzero_metric("swimring_datagrams_refused_total", &[("class", "gossip"), ("reason", reason)]);
    }
    a.wait_for_log("datagrams come in that no node sends");
    assert_eq!(a.log().matches("datagrams come in that no node sends").count(), 1);
    for number in 0..20 {
        assert_eq!(b.put(&format!("k{number}"), "v"), 204);
        assert_eq!(a.get(&format!("k{number}")).as_deref(), Some("v"));
    }
    wait_for_agreement(&[&a, &b], 2);
}
