//! Operates nodes inside an application with the `swimring` command: the example `embedded`, and nodes in this process.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Command, Output};
use std::time::Duration;

use axum::extract::Path;
use axum::{Router, routing::post};
use serde_json::{Value, json};
use swimring::published::Published;
use swimring::router::ServeError;
use swimring::server::admin::AdminAddress;
use swimring::{Activation, Builder, Effect, Encoding, Live, Map, Method, Preset, Store};
use tokio_util::sync::CancellationToken;

use crate::harness::example::{Example, program};
use crate::harness::{Process, TIMEOUT, Testbed, eventually, http_request, run, text};

/// A process of the example. It installs no `tracing` subscriber.
struct Instance {
    process: Process,
    http: String,
    gossip: String,
    /// The options that lead a command to its admin endpoint.
    admin: Vec<String>,
}

impl Instance {
    fn start(testbed: &Testbed, name: &str, variables: &[(&str, &str)]) -> Self {
        let mut command = Command::new(program("embedded"));
        command.arg("127.0.0.1:0").env_clear().envs(variables.iter().copied());
        command.env("SWIMRING_IDENTITY", testbed.identity(name)).env("TMPDIR", &testbed.path);
        command.env("SWIMRING_LISTEN", "127.0.0.1:0").env("SWIMRING_PRESET", "local");
        let Example { process, http, gossip } = Example::start(&mut command);
        let socket = testbed.path_to(&format!("{name}/state/swimring-test-{name}.sock"));
        Self { process, http, gossip, admin: vec!["--admin".into(), socket] }
    }

    fn run(&self, command: &[&str]) -> Output {
        let admin: Vec<&str> = self.admin.iter().map(String::as_str).collect();
        run(&[command, &admin].concat())
    }

    /// The output of a command that has to succeed.
    fn output(&self, command: &[&str]) -> String {
        let output = self.run(command);
        assert!(output.status.success(), "{command:?}: {}{}", text(&output.stdout), text(&output.stderr));
        text(&output.stdout)
    }

    fn json(&self, command: &[&str]) -> Value {
        serde_json::from_str(&self.output(command)).expect("the output is JSON")
    }

    fn wait_until_ready(&self) {
        eventually("the node is ready", TIMEOUT, || self.run(&["health"]).status.success().then_some(()));
    }

    fn enter(&self, trip: &str, phase: &str) {
        let stream = TcpStream::connect(&self.http).expect("the instance listens");
        let response = http_request(stream, "POST", &format!("/trips/{trip}/{phase}"), &[], b"");
        assert_eq!(response.expect("the instance answers").status, 200);
    }
}

fn pair(testbed: &Testbed) -> (Instance, Instance) {
    let a = Instance::start(testbed, "a", &[("SWIMRING_EXPECT", "2"), ("SWIMRING_ZOEN", "west")]);
    let b = Instance::start(testbed, "b", &[("SWIMRING_SEED", &a.gossip), ("SWIMRING_ADVERTISE", "localhost")]);
    a.output(&["check", "--wait", "20"]);
    (a, b)
}

#[test]
fn the_commands_work_with_embedded_nodes() {
    let testbed = Testbed::new();
    let (a, b) = pair(&testbed);
    assert!(a.output(&["status"]).starts_with("all well"));
    assert_eq!(a.json(&["bundle"])["data"]["entries"], 0);
    b.output(&["cordon"]);
    b.output(&["uncordon"]);
    assert_eq!(b.run(&["leave"]).status.code(), Some(3), "only the application ends its node");

    let events = a.json(&["events", "--json"]);
    let events = events["events"].as_array().expect("it is a list");
    for kind in ["joined", "draining"] {
        assert!(events.iter().any(|event| event["kind"] == kind && event["about"] == "b"), "{kind}: {events:?}");
    }
    assert!(b.output(&["events"]).contains("SWIMRING_ZOEN"));
}

#[test]
fn an_operator_looks_into_a_map_through_any_node() {
    let testbed = Testbed::new();
    let (a, b) = pair(&testbed);
    a.enter("t7", "requested");
    a.enter("t%208", "riding");
    for instance in [&a, &b] {
        let shown = instance.json(&["get", "--map", "trips", "t7"]);
        assert_eq!(shown["value"], json!({ "phase": "requested" }));
        assert!((86_000_000..=86_400_000).contains(&shown["expires_in_ms"].as_u64().unwrap()), "{shown}");
        let timer = &shown["timers"][0];
        assert_eq!(timer["method"], "trip.enter");
        assert_eq!(timer["argument"], "abandoned");
        assert!((500_000..=600_000).contains(&timer["due_in_ms"].as_i64().unwrap()), "{shown}");
        assert_eq!(instance.output(&["keys", "--map", "trips"]), "t%208\nt7\n");
    }
    assert_eq!(a.json(&["get", "--map", "trips", "t 8"])["timers"], json!([]));
    assert_eq!(a.json(&["get", "--map", "trips", "--encoded", "t%208"])["value"]["phase"], "riding");

    for (command, code) in
        [(&["keys"][..], 0), (&["get", "t7"], 3), (&["keys", "--map", "trps"], 0), (&["get", "--map", "trps", "t7"], 1)]
    {
        let output = a.run(command);
        assert_eq!(output.status.code(), Some(code), "{command:?}");
        assert!(text(&output.stderr).contains("\"trips\""), "{command:?}: {}", text(&output.stderr));
    }
    assert_eq!(a.run(&["get", "--map", "kv", "t7"]).status.code(), Some(2));
}

#[test]
fn at_a_tcp_port_the_dashboard_is_open_and_maps_need_the_token() {
    let testbed = Testbed::new();
    let free = crate::harness::free_tcp_address().to_string();
    let mut a = Instance::start(&testbed, "a", &[("SWIMRING_ADMIN", &free)]);
    a.admin = vec!["--admin".into(), free.clone()];
    a.enter("t7", "riding");
    let status = |path| http_request(TcpStream::connect(&free).unwrap(), "GET", path, &[], b"").unwrap().status;
    assert_eq!(status("/"), 200);
    for path in ["/maps", "/maps/keys?map=trips", "/maps/value?map=trips&key=t7"] {
        assert_eq!(status(path), 401, "{path}");
    }
    a.admin.extend(["--admin-token".into(), testbed.path_to("a/state/admin.token")]);
    assert_eq!(a.json(&["get", "--map", "trips", "t7"])["value"]["phase"], "riding");
}

#[test]
fn a_shutdown_ends_open_event_streams_and_keeps_the_values() {
    let testbed = Testbed::new();
    let save = testbed.path_to("saved");
    let mut a = Instance::start(&testbed, "a", &[("SWIMRING_SAVE", &save)]);
    a.wait_until_ready();
    a.enter("t7", "riding");
    let mut stream = TcpStream::connect(&a.http).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.write_all(b"GET /trips/t7 HTTP/1.1\r\nhost: localhost\r\n\r\n").unwrap();
    let mut stream = BufReader::new(stream);
    assert!(stream.by_ref().lines().any(|line| line.unwrap().contains("riding")));

    a.process.stop();
    let mut rest = String::new();
    stream.read_to_string(&mut rest).unwrap();
    assert!(rest.ends_with("0\r\n\r\n"), "the response is complete: {rest:?}");

    let a = Instance::start(&testbed, "a", &[("SWIMRING_SAVE", &save)]);
    a.wait_until_ready();
    assert_eq!(a.json(&["get", "--map", "trips", "t7"])["value"]["phase"], "riding");
}

#[tokio::test(flavor = "multi_thread")]
async fn many_keys_and_values_without_names_are_shown_and_a_taken_address_is_refused() {
    let testbed = Testbed::new();
    let socket = testbed.path_to("admin.sock");
    let builder = |name: &str| {
        testbed.issue("ca", name, name, "2");
        let builder = Builder::new(testbed.path_to(name)).listen(([127, 0, 0, 1], 0).into()).preset(Preset::Local);
        builder.store(Store::default()).admin_at(AdminAddress::Socket(socket.clone().into()))
    };
    let node = builder("a").admin_metrics(|| "rides 7\n".into()).start().await.unwrap();
    node.ready().await.unwrap();
    let old: Map<[u8], u8> = node.map("old").encoding(Encoding::Positional);
    for number in 0..2_500_u16 {
        old.put(&number.to_be_bytes(), &7).await.unwrap();
    }
    let json = |command: &[&str]| -> Value {
        let output = run(&[command, &["--json", "--admin", &socket]].concat());
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{}", text(&output.stderr)))
    };
    assert_eq!(json(&["keys", "--map", "old"])["keys"].as_array().unwrap().len(), 2_500);
    let shown = json(&["get", "--map", "old", "--encoded", "%00%FF"]);
    assert_eq!(shown["value"], json!({ "hex": "07" }));
    assert!(shown["notes"][0].as_str().unwrap().contains("Map::rewrite"));
    assert_eq!(json(&["bundle"])["metrics"], "rides 7\n");

    let refused = builder("b").start().await.unwrap_err().to_string();
    assert!(refused.contains(&socket), "{refused}");
    node.leave(Duration::from_secs(1)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_sees_the_published_state_of_all_members() {
    const SHARDS: Published<Vec<String>> = Published::new("shards");
    let testbed = Testbed::new();
    let socket = testbed.path_to("admin.sock");
    let builder = |name| Builder::new(testbed.identity(name)).listen(([127, 0, 0, 1], 0).into());
    let a = builder("a").admin_at(AdminAddress::Socket(socket.clone().into())).start().await.unwrap();
    let b = builder("b").seed(a.gossip_address().to_string()).start().await.unwrap();
    a.wait_for(|view| view.members().count() == 2).await;
    a.publish(SHARDS, "traces/1", &Vec::new()).unwrap();
    b.publish(SHARDS, "logs/a&b \x1b", &vec!["é".into()]).unwrap();
    let output = |command: &[&str]| run(&[&["published"], command, &["--admin", &socket]].concat());
    let entries = |command: &[&str]| {
        let listing: Value = serde_json::from_slice(&output(&[command, &["--json"]].concat()).stdout).unwrap();
        listing["entries"].clone()
    };
    let of_a = json!({ "member": "a", "name": "shards", "key": "traces/1", "value": [] });
    let of_b = json!({ "member": "b", "name": "shards", "key": "logs/a&b \x1b", "value": ["é"] });
    assert_eq!(entries(&[]), json!([of_a, of_b]));
    assert_eq!(entries(&["shards", "--prefix", "logs/a&"]), json!([of_b]));
    assert_eq!(entries(&["--member", "A"]), json!([of_a]));
    assert_eq!(entries(&["shard"]), json!([]));
    let table = text(&output(&[]).stdout);
    assert!(table.contains("logs/a&b") && !table.contains('\x1b'), "{table}");
    assert_eq!(output(&["--member", "c"]).status.code(), Some(2));

    for node in [&a, &b] {
        for key in 0..50 {
            node.publish(SHARDS, &key.to_string(), &vec!["x".repeat(60_000)]).unwrap();
        }
    }
    assert_eq!(output(&[]).status.code(), Some(1), "a listing that lacks a member says so");
    assert!(output(&["--member", "b"]).status.success());
    a.close().await;
    b.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_sees_a_failed_effect_retries_it_and_discards_it() {
    const FINISH: Method<u32, u32, ()> = Method::new("trip.finish");
    const CHARGE: Effect<u32, u32> = Effect::new("trip.charge");
    let testbed = Testbed::new();
    let socket = testbed.path_to("admin.sock");
    testbed.issue("ca", "a", "a", "2");
    let node = Builder::new(testbed.path_to("a"))
        .listen(([127, 0, 0, 1], 0).into())
        .admin_at(AdminAddress::Socket(socket.clone().into()))
        .method(FINISH, |_, cents, turn| _ = turn.effect(CHARGE, cents))
        .effect(CHARGE, async |effect, _| effect.give_up("the card is declined"))
        .start()
        .await
        .unwrap();
    node.map("trips").call(FINISH, "t7", &900).await.unwrap();
    let output = |command: &[&str]| run(&[command, &["--admin", &socket]].concat());
    let shows = |command: &[&str], expected: &str| {
        eventually(expected, TIMEOUT, || text(&output(command).stdout).contains(expected).then_some(()));
    };
    shows(&["status"], "1 effect trip.charge has failed permanently");
    shows(&["effects"], "trip.charge of trips t7, attempt 1: the card is declined");
    shows(&["get", "--map", "trips", "t7"], "\"argument\": 900");
    assert_eq!(output(&["effects", "--discard"]).status.code(), Some(2), "it needs a name or an id");
    assert_eq!(output(&["effects", "trip.chrage", "--retry"]).status.code(), Some(1));
    assert!(output(&["effects", "trip.charge", "--retry"]).status.success());
    shows(&["effects"], "attempt 2");
    assert!(output(&["effects", "trip.charge", "--discard"]).status.success());
    shows(&["effects", "--json"], r#"{"effects":[]}"#);
    node.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn serve_finishes_its_requests_before_the_actors_end_and_reports_a_failed_save() {
    const ACTORS: Live<String, ()> = Live::new("actors");
    let testbed = Testbed::new();
    let stop = CancellationToken::new();
    let stopped = stop.clone().cancelled_owned();
    let actor = async move |mut live: Activation<String, ()>| {
        while let Some((command, reply)) = live.next().await {
            match &*command {
                "refuse" => reply.refuse("a secret"),
                "drop" => drop(reply),
                _ => {
                    stop.cancel();
                    reply.send(&());
                }
            }
        }
        Err("the database is down")
    };
    let builder = Builder::new(testbed.identity("a")).listen(([127, 0, 0, 1], 0).into());
    let node = builder.actors(ACTORS, actor).start().await.unwrap();
    let actors = node.actors(ACTORS);
    let call_often = async move |Path(command): Path<String>| {
        for _ in 0..1_000 {
            actors.call("key", &command).await?;
        }
        Ok::<_, swimring::LiveError>(())
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let send = move |path| http_request(TcpStream::connect(address).unwrap(), "POST", path, &[], b"").unwrap();
    let client = std::thread::spawn(move || ["/refuse", "/drop", "/stop"].map(send));

    let server = swimring::serve(listener, Router::new().route("/{command}", post(call_often)), &node).until(stopped);
    let ended = tokio::time::timeout(TIMEOUT, server).await.unwrap();
    assert!(matches!(ended, Err(ServeError::Unfinished(left)) if left.own == 1), "{ended:?}");
    let responses = client.join().unwrap();
    assert!(!text(&responses[0].body).contains("secret"));
    assert_eq!(responses.map(|response| response.status), [409, 502, 200]);
}
