//! A node keeps its memory budget, and tells what takes the memory.

use swimring::rdb::{Item, Reader};
use swimring::server::transfer::split;
use swimring_values::encode;

use crate::harness::redis::{Answer, REDIS, RedisClient, talk};
use crate::harness::{Node, Testbed, wait_until};

fn number_in_info(node: &Node, name: &str) -> u64 {
    let info = talk(node, "INFO memory");
    let number = info.split(' ').find_map(|field| field.strip_prefix(name)?.strip_prefix(':')?.parse().ok());
    number.unwrap_or_else(|| panic!("{name} is not in {info}"))
}

#[test]
fn a_node_that_clients_overfill_refuses_them_within_its_budget_and_says_so() {
    const BUDGET: u64 = 160 << 20;
    let testbed = Testbed::new();
    let [a] = testbed.cluster(&[REDIS, &["--memory", "160MiB"]].concat());
    let mut client = RedisClient::of(&a);
    let value = "v".repeat(100_000);
    let is_refused = |number: &u64| client.ask(&["SET", &number.to_string(), &value]).starts_with("-OOM");
    let stored = (0..BUDGET / 100_000).find(is_refused).expect("the budget holds");
    assert!(stored > 300, "{stored}");
    assert_eq!(number_in_info(&a, "mem_budget"), BUDGET);
    assert!(number_in_info(&a, "mem_values") >= stored * 100_000);
    #[cfg(target_os = "linux")]
    assert!(number_in_info(&a, "used_memory_rss") < BUDGET);
    assert!(a.ask(&["status"]).1.contains("% full"));

    assert_eq!(talk(&a, "FLUSHALL"), "+OK");
    assert_eq!(talk(&a, "DBSIZE"), ":0");
}

#[test]
fn the_memory_that_short_values_have_freed_takes_long_ones() {
    let testbed = Testbed::new();
    let [a] = testbed.cluster(&[REDIS, &["--memory", "128MiB"]].concat());
    let mut client = RedisClient::of(&a);
    let short = "s".repeat(4_000);
    let is_refused = |number: &usize| client.ask(&["SET", &number.to_string(), &short]).starts_with("-OOM");
    let stored = (0..100_000).find(is_refused).expect("the budget holds");
    let deleted = (0..stored).filter(|number| number % 4 > 0).map(|number| number.to_string());
    client.call(&Vec::from_iter(["DEL".to_owned()].into_iter().chain(deleted)));
    let long = "l".repeat(40_000);
    for number in 0..stored / 30 {
        wait_until("the node has room", || client.ask(&["SET", &format!("long{number}"), &long]) == "+OK");
    }
}

#[test]
fn clients_whose_long_commands_exceed_the_budget_together_take_turns() {
    let testbed = Testbed::new();
    let [a] = testbed.cluster(&[REDIS, &["--memory", "128MiB"]].concat());
    let value = "v".repeat(2 << 20);
    std::thread::scope(|scope| {
        for _ in 0..40 {
            scope.spawn(|| {
                let mut client = RedisClient::of(&a);
                assert_eq!(client.ask(&["SET", "page", &value]), "+OK");
            });
        }
    });
}

/// A list of 24 MB, of which five copies exceed the budget, and its backup.
fn node_with_a_backlog(testbed: &Testbed) -> (Node, String) {
    let [a] = testbed.cluster(&[REDIS, &["--memory", "160MiB", "--majority", "--expect", "1"]].concat());
    let mut client = RedisClient::of(&a);
    for length in 1..=48 {
        let job = format!("{length}{}", "j".repeat(500_000));
        wait_until("the list grows", || client.ask(&["RPUSH", "{jobs}list", &job]) == format!(":{length}"));
    }
    let file = testbed.path_to("backup.rdb");
    assert_eq!(a.ask(&["data", "export", &file]).0, Some(0));
    (a, file)
}

#[test]
fn a_node_renames_no_collection_that_it_has_no_room_to_copy() {
    let testbed = Testbed::new();
    let (a, _) = node_with_a_backlog(&testbed);
    for target in ["{jobs}other", "other"] {
        assert!(RedisClient::of(&a).ask(&["RENAME", "{jobs}list", target]).starts_with("-OOM"));
    }
    assert_eq!(talk(&a, "LLEN {jobs}list"), ":48");
}

#[test]
fn a_node_restores_the_backup_of_a_large_list_within_the_same_budget() {
    let testbed = Testbed::new();
    let (a, file) = node_with_a_backlog(&testbed);
    let import = |options: &[&str]| a.ask(&[&["data", "import", &file], options].concat());
    let list = || RedisClient::of(&a).call(&["LRANGE", "{jobs}list", "0", "-1"]);
    let original = list();
    let assert_restored = |(code, report): (Option<i32>, String)| {
        assert_eq!((code, report.lines().next()), (Some(0), Some("imported 1 values")));
        assert!(list() == original);
        assert_eq!(talk(&a, "TTL {jobs}list"), ":-1");
    };

    assert_eq!(talk(&a, "DEL {jobs}list"), ":1");
    assert_restored(import(&[]));

    assert_eq!(talk(&a, "LTRIM {jobs}list 0 0"), "+OK");
    assert!(import(&[]).1.contains("kept the present values of 1 keys"));
    assert_eq!(talk(&a, "LLEN {jobs}list"), ":1");
    assert_restored(import(&["--replace", "--yes"]));

    assert_eq!(talk(&a, "DEL {jobs}list\nRPUSH {jobs}list other\nEXPIRE {jobs}list 60"), ":1 :1 :1");
    assert!(import(&[]).1.contains("kept the present values of 1 keys"));
    assert_restored(import(&["--replace", "--yes"]));

    // That is what an interrupted import leaves.
    assert_eq!(talk(&a, "LTRIM {jobs}list 0 0\nEXPIRE {jobs}list 60"), "+OK :1");
    assert_restored(import(&[]));
}

#[test]
fn an_import_in_pieces_stores_each_once_and_stops_if_a_client_interferes() {
    let testbed = Testbed::new();
    let (a, file) = node_with_a_backlog(&testbed);
    let backup = std::fs::read(file).unwrap();
    let Some(Item::Record(list)) = Reader::new(&*backup).unwrap().read().unwrap() else { panic!("there is no list") };
    let pieces = Vec::from_iter(split(&list).take(3).map(|piece| encode(&piece)));
    let send = |number: usize| a.admin_http("POST", "/data/import/piece?replace=true", &pieces[number]);

    assert_eq!([0, 0, 1, 1].map(|number| send(number).status), [200; 4]);
    assert_eq!(talk(&a, "LLEN {jobs}list"), ":2");
    assert_ne!(talk(&a, "TTL {jobs}list"), ":-1");

    assert_eq!(talk(&a, "RPUSH {jobs}list new"), ":3");
    assert!(String::from_utf8_lossy(&send(2).body).contains("a client has changed the key \"{jobs}list\""));
    assert_eq!(talk(&a, "LLEN {jobs}list\nTTL {jobs}list"), ":3 :-1");
}

#[test]
fn an_import_without_room_for_a_large_list_changes_nothing() {
    let testbed = Testbed::new();
    let (a, file) = node_with_a_backlog(&testbed);
    assert_eq!(talk(&a, "DEL {jobs}list\nRPUSH {jobs}list present"), ":1 :1");
    let mut client = RedisClient::of(&a);
    let value = "v".repeat(500_000);
    let is_refused = |number: &u32| client.ask(&["SET", &number.to_string(), &value]).starts_with("-OOM");
    (0..1_000).find(is_refused).expect("the budget holds");
    assert_eq!(talk(&a, "DEL 0 1 2 3 4 5 6 7 8 9"), ":10");
    let assert_skipped = || {
        let (code, report) = a.ask(&["data", "import", &file, "--replace", "--yes"]);
        assert!(code == Some(1) && report.contains("skipped 1: the owner has no room"), "{code:?} {report}");
    };

    assert_skipped();
    assert_eq!(talk(&a, "LLEN {jobs}list\nDEL {jobs}list"), ":1 :1");
    assert_skipped();
    assert_eq!(talk(&a, "EXISTS {jobs}list"), ":0");
}

#[test]
fn an_operator_finds_the_largest_keys_and_tags_and_a_bundle_names_none() {
    let testbed = Testbed::new();
    let [a] = testbed.cluster(REDIS);
    let mut client = RedisClient::of(&a);
    client.ask(&["RPUSH", "forgotten\x1b", &"x".repeat(50_000)]);
    talk(&a, "MSET {cart}a 1 {cart}b 2 short 3");
    let usage = client.call(&["MEMORY", "USAGE", "forgotten\x1b", "SAMPLES", "0"]).number();
    assert!(usage.is_some_and(|bytes| (50_000..70_000).contains(&bytes)), "{usage:?}");
    assert_eq!(talk(&a, "MEMORY USAGE none"), "$-1");

    let largest = &a.json(&["data"])["largest"];
    assert_eq!(largest["keys"][0]["bytes"].as_i64(), usage);
    assert_eq!([&largest["tags"][0]["name"], &largest["tags"][0]["of"]], ["cart", "redis 0"]);
    assert!(a.stdout(&["data"]).contains(r#""forgotten\u{1b}" (redis 0)"#));
    assert!(!a.stdout(&["bundle"]).contains("forgotten"));
}

#[test]
fn sets_are_intersected_and_subtracted_with_and_without_a_common_tag() {
    let testbed = Testbed::new();
    let [a, _b] = testbed.cluster(REDIS);
    let mut client = RedisClient::of(&a);
    for prefix in ["", "{tag}"] {
        let [all, even, few, none] = ["all", "even", "few", "none"].map(|name| format!("{prefix}{name}"));
        for (key, step) in [(&all, 1), (&even, 2), (&few, 501)] {
            let members = (0..2_000).step_by(step).map(|number: usize| number.to_string());
            client.call(&Vec::from_iter(["SADD".into(), key.clone()].into_iter().chain(members)));
        }
        assert_eq!(client.call(&["sinter", &all, &few, &even]).texts(), ["0", "1002"]);
        assert_eq!(client.call(&["SDIFF", &few, &even, &none]).texts(), ["1503", "501"]);
        assert_eq!(client.call(&["SDIFF", &all, &even, &few]).texts().len(), 998);
        assert_eq!(client.call(&["SINTER", &all, &none]), Answer::Array(Vec::new()));
        client.call(&["SET", &none, "text"]);
        assert!(client.ask(&["SINTER", &all, &none]).starts_with("-WRONGTYPE"));
    }
}

#[test]
fn a_full_node_answers_each_long_write_of_a_pipeline() {
    let testbed = Testbed::new();
    let [a] = testbed.cluster(&[REDIS, &["--max-memory", "1MiB"]].concat());
    let value = "v".repeat(4 << 20);
    let pipeline = set_command(&value).repeat(3);
    // It depends on the timing which read gets the last bytes.
    for _ in 0..60 {
        let mut client = RedisClient::of(&a);
        client.send(&pipeline);
        for _ in 0..3 {
            assert!(client.line().is_some_and(|reply| reply.starts_with("-OOM")));
        }
    }
}

#[test]
#[cfg(target_os = "linux")]
fn a_pipeline_of_refused_writes_does_not_pile_up_in_memory() {
    const BUDGET: u64 = 256 << 20;
    const WRITES: usize = 400;
    let testbed = Testbed::new();
    let [a] = testbed.cluster(&[REDIS, &["--memory", "256MiB", "--max-memory", "1MiB"]].concat());
    let lengths = (0..WRITES).map(|number| (1 << 20) + number * 389_123 % (1 << 20));
    let pipeline: String = lengths.map(|length| set_command(&"v".repeat(length))).collect();
    let mut client = RedisClient::of(&a);
    client.send(&pipeline);
    let resident = number_in_info(&a, "used_memory_rss");
    assert!(resident < BUDGET, "{resident}");
    assert_eq!(client.lines(WRITES).matches("-OOM").count(), WRITES);
}

fn set_command(value: &str) -> String {
    format!("*3\r\n$3\r\nSET\r\n$4\r\npage\r\n${}\r\n{value}\r\n", value.len())
}

#[test]
fn the_figures_of_a_full_cluster_in_majority_mode_let_the_usual_alert_fire() {
    let testbed = Testbed::new();
    let nodes: [Node; 3] = testbed.cluster(&[REDIS, &["--memory", "96MiB", "--majority", "--expect", "3"]].concat());
    let mut client = RedisClient::of(&nodes[0]);
    let value = "v".repeat(20_000);
    let is_refused = |number: &u64| client.ask(&["SET", &number.to_string(), &value]).starts_with("-OOM");
    (0..10_000).find(is_refused).expect("the budget holds");
    let is_nearly_full = |node: &Node| 10 * number_in_info(node, "used_memory") > 9 * number_in_info(node, "maxmemory");
    assert!(nodes.iter().any(is_nearly_full));

    let used = number_in_info(&nodes[0], "used_memory");
    assert_eq!(talk(&nodes[0], "FLUSHALL"), "+OK");
    assert!(number_in_info(&nodes[0], "used_memory_peak") >= used);
    #[cfg(target_os = "linux")]
    {
        let status = std::fs::read_to_string(format!("/proc/{}/status", nodes[0].process.id())).expect("the node runs");
        assert!(status.contains("THP_enabled:\t0"));
    }
}
