//! Redis clients that race each other, or ask for too much, harm no value and no node.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use crate::harness::redis::{REDIS, RedisClient, talk, wait_for_answer};
use crate::harness::{Node, Testbed, wait_until};

/// Sends commands that are too long for a line, and returns the first line of the last answer. The other answers have
/// one line.
fn ask(node: &Node, commands: &[&[&str]]) -> String {
    let mut client = RedisClient::of(node);
    for command in commands {
        client.send_command(command);
    }
    client.lines(commands.len() - 1);
    client.lines(1)
}

/// Sends commands to both nodes at the same time.
fn race(nodes: &[Node; 2], commands: [String; 2]) -> [String; 2] {
    std::thread::scope(|scope| {
        let first = scope.spawn(|| talk(&nodes[0], &commands[0]));
        let second = talk(&nodes[1], &commands[1]);
        [first.join().expect("it has its answers"), second]
    })
}

#[test]
fn of_two_clients_that_rename_one_key_only_one_gets_the_value() {
    let testbed = Testbed::new();
    let nodes: [Node; 2] = testbed.cluster(REDIS);
    for key in 0..30 {
        talk(&nodes[0], &format!("MSET job{key} new mine{key} old yours{key} old"));
        let answers =
            race(&nodes, ["mine", "yours"].map(|name| format!("RENAME job{key} {name}{key}\nGET {name}{key}")));
        assert!(answers.contains(&"+OK $3 new".into()), "{answers:?}");
        assert!(answers.contains(&"-ERR no such key $3 old".into()), "{answers:?}");

        let crossed = [format!("RENAME mine{key} yours{key}"), format!("RENAME yours{key} mine{key}")];
        assert_eq!(race(&nodes, crossed), ["+OK"; 2]);
        assert_eq!(talk(&nodes[0], &format!("EXISTS mine{key} yours{key}")), ":1");
    }
}

#[test]
fn a_list_that_is_renamed_beside_its_writer_has_each_element_once() {
    let testbed = Testbed::new();
    let [a, b] = testbed.cluster(REDIS);
    let is_done = AtomicBool::new(false);
    let pushed = std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut pushed = 0;
            while !is_done.load(Relaxed) {
                talk(&a, &"RPUSH inbox x\n".repeat(10));
                pushed += 10;
            }
            pushed
        });
        for batch in 0..20 {
            wait_for_answer(&b, &format!("RENAME inbox batch{batch}"), "+OK");
        }
        is_done.store(true, Relaxed);
        writer.join().expect("it has its answers")
    });
    let commands: String = (0..20).map(|batch| format!("LLEN batch{batch}\n")).collect();
    let lengths = talk(&a, &format!("{commands}LLEN inbox"));
    assert_eq!(lengths.split(' ').map(|length| length[1..].parse::<usize>().unwrap()).sum::<usize>(), pushed);
}

#[test]
fn what_a_client_makes_a_node_build_has_a_limit() {
    let testbed = Testbed::new();
    let a = testbed.node("a", &[], REDIS);
    wait_for_answer(&a, "SET source 1", "+OK");
    let key = format!("{{u}}{}", "k".repeat(70_000));
    let refused = "-ERR a key has 1 to 1,024 bytes";
    assert_eq!(ask(&a, &[&["WATCH", "{u}"], &["MULTI"], &["SET", &key, "x"]]), refused);
    for command in [&["WATCH", &key][..], &["RENAME", "source", &key], &["MSET", "source", "2", &key, "x"]] {
        assert_eq!(ask(&a, &[command]), refused);
    }
    assert_eq!(talk(&a, "GET source"), "$1 1");

    let large = "x".repeat(1 << 20);
    let repeating = [&["HMGET", "hash"], &["field"; 4_000][..]].concat();
    assert!(ask(&a, &[&["HSET", "hash", "field", &large], &repeating]).contains("more than 16 MiB"));
    let answers = talk(&a, &format!("MULTI\n{}EXEC", "HGET hash field\nTIME\n".repeat(70)));
    assert!(answers.ends_with("have more than 64 MiB") && answers.len() < 66 << 20);
    let empty = [&["RPUSH", "list"], &vec![""; 600_000][..]].concat();
    assert!(ask(&a, &[&["MULTI"], &empty, &empty]).contains("1,048,576 arguments"));
    for command in [&["CLIENT", "SETINFO", "LIB-NAME", "x\nid=7"][..], &["HELLO", "2", "SETNAME", "x y"]] {
        assert!(ask(&a, &[command]).contains("cannot contain spaces"));
    }
}

#[test]
#[cfg(target_os = "linux")]
fn info_shows_the_resident_memory_of_the_process() {
    let testbed = Testbed::new();
    let [a] = testbed.cluster(REDIS);
    let info = talk(&a, "INFO memory");
    let resident = info.split(' ').find_map(|field| field.strip_prefix("used_memory_rss:")?.parse::<u64>().ok());
    assert!(resident.is_some_and(|bytes| (1 << 20..1 << 30).contains(&bytes)), "{info}");
}

#[test]
fn info_counts_the_keys_of_the_cluster_and_the_reads_of_this_node() {
    let testbed = Testbed::new();
    let [a, _b] = testbed.cluster(REDIS);
    let commands: String = (0..20).map(|key| format!("SET k{key} v EX 600\nGET k{key}\nMGET k{key} none\n")).collect();
    talk(&a, &commands);
    let stats = talk(&a, "INFO stats");
    assert!(stats.contains("total_commands_processed:61 keyspace_hits:40 keyspace_misses:20"), "{stats}");
    wait_until("all members have counted", || talk(&a, "INFO").contains("db0:keys=20,expires=20,"));
    assert_eq!(talk(&a, "CLIENT REPLY OFF\nSUBSCRIBE news\nPING"), "*3 $9 subscribe $4 news :1");
}
