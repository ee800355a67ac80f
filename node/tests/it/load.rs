//! Load and hot keys at real nodes: what the commands show, and who may see keys.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use serde_json::Value;

use crate::harness::http::Wire;
use crate::harness::redis::{REDIS, talk};
use crate::harness::{Node, Process, TIMEOUT, Testbed, eventually, run, swimring, text};

/// Waits until the first screen of `top --keys` has a row that ends with this service and key. Returns the words of
/// that row.
pub(crate) fn wait_for_hot_key(node: &Node, service: &str, key: &str) -> Vec<String> {
    let end = format!("{service} {key}");
    eventually(&format!("top --keys lists {end}"), TIMEOUT, || {
        let mut command = swimring();
        command.args(["top", "--keys", "--admin"]).arg(&node.admin).stdout(Stdio::piped());
        let mut top = Process::spawn(&mut command);
        let lines = BufReader::new(top.stdout.take().expect("stdout is piped")).lines().map_while(Result::ok);
        // Each screen begins with the summary and an empty line.
        let screen = lines.skip(2).take_while(|line| !line.is_empty());
        let mut rows = screen.map(|line| Vec::from_iter(line.split_whitespace().map(String::from)));
        rows.find(|words| words.join(" ").ends_with(&end))
    })
}

/// Sends these lines to the Redis port, and waits for all replies.
fn send_commands(node: &Node, commands: impl Iterator<Item = String>) {
    let replies = talk(node, &Vec::from_iter(commands).join("\n"));
    assert_eq!(replies.split(' ').find(|reply| reply.starts_with('-')), None);
}

#[test]
fn redis_keys_with_a_twentieth_of_the_commands_are_listed_and_count_at_their_owner() {
    let testbed = Testbed::new();
    let [a, b] = testbed.cluster(REDIS);
    let tag = a.key_of("b");
    // Each of the three hot keys takes another way to the store.
    let commands = |hot: String, from: u32| {
        let tag = tag.clone();
        (from..from + 1_000)
            .map(move |number| if number % 5 == 0 { hot.clone() } else { format!("GET {{{tag}}}{number}") })
    };
    send_commands(&a, commands(format!("INCR {{{tag}}}far"), 0));
    send_commands(&b, ["SELECT 3".into()].into_iter().chain(commands(format!("GET {{{tag}}}near"), 1_000)));
    send_commands(&a, commands(format!("EVAL return 1 {{{tag}}}script"), 2_000));
    send_commands(&a, (3_000..4_000).map(|number| format!("GET {{{tag}}}{number}")));

    for (service, key) in [("redis", "far"), ("redis 3", "near"), ("redis", "script")] {
        assert_eq!(wait_for_hot_key(&a, service, &format!("{{{tag}}}{key}"))[0], "b");
    }
    let load_of_b = eventually("b has served all commands", TIMEOUT, || {
        let load = a.admin_get("/cluster")?["members"][1]["load"].clone();
        (load["served"] == 4_000).then_some(load)
    });
    assert!(load_of_b["cpu_ms"].as_u64() > Some(0), "{load_of_b}");
    let status = a.stdout(&["status"]);
    let row_of_b = status.lines().find(|line| line.starts_with("b ")).unwrap();
    assert!(row_of_b.contains(" 4000 "), "{status}");
}

#[test]
fn only_a_reader_with_the_admin_token_sees_keys_and_they_cannot_control_its_terminal() {
    let testbed = Testbed::new();
    let options = ["--admin", "127.0.0.1:0", "--metrics", "127.0.0.1:0"];
    let a = testbed.node("a", &[], &options);
    for _ in 0..20 {
        assert_eq!(a.get("hunter2%1B%5B2J%FF"), None);
    }
    let admin = a.admin.to_string_lossy();
    let token_file = testbed.path_to("a/state/admin.token");
    let get = |address: &str, path, headers: &[(&str, &str)]| Wire::request(address, "GET", path, headers);
    let bearer = format!("Bearer {}", std::fs::read_to_string(&token_file).unwrap());
    let with_keys = get(&admin, "/cluster/keys", &[("authorization", &bearer)]);
    let hot = &serde_json::from_slice::<Value>(&with_keys.body).unwrap()["members"][0]["load"]["hot_keys"][0];
    assert_eq!(hot["key"], r"hunter2\u{1b}[2J\xff");

    let metrics = a.metrics.as_deref().unwrap();
    let command =
        |arguments: &[&str]| run(&[arguments, &["--admin", &admin, "--admin-token", &token_file]].concat()).stdout;
    let public = [
        get(metrics, "/cluster", &[]).body,
        get(&admin, "/cluster", &[]).body,
        command(&["bundle"]),
        command(&["status", "--json"]),
    ];
    for shown in public.map(|bytes| text(&bytes)) {
        assert!(shown.contains(hot["hash"].as_str().unwrap()) && !shown.contains("hunter2"), "{shown}");
    }
    assert_eq!(get(metrics, "/cluster/keys", &[]).status, 404);
    assert_eq!(run(&["top", "--keys", "--admin", &admin]).status.code(), Some(3));
}

#[test]
fn the_hash_of_a_key_differs_between_clusters() {
    let hashes = [Testbed::new(), Testbed::new()].map(|testbed| {
        let [a] = testbed.cluster(&[]);
        for _ in 0..20 {
            assert_eq!(a.get("1234"), None);
        }
        wait_for_hot_key(&a, "kv", "1234").swap_remove(4)
    });
    assert_ne!(hashes[0], hashes[1]);
}
