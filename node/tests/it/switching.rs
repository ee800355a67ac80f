//! What a team needs to switch from Redis with Sentinel: health checks, deep pipelines, and queues without tags.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::harness::process::assert_fails;
use crate::harness::redis::{REDIS, RedisClient, start_alone, talk, wait_for_answer};
use crate::harness::{Testbed, wait_until};

const MAJORITY: &[&str] = &["--majority", "--expect", "3"];

#[test]
fn a_node_without_a_majority_closes_its_connections_and_fails_health_checks() {
    let testbed = Testbed::new();
    let [a, mut b, mut c] = testbed.cluster(&[REDIS, MAJORITY].concat());
    assert_eq!(a.ask(&["check", "--wait", "60"]).0, Some(0));
    let [mut idle, mut subscriber, mut worker] = [(); 3].map(|()| RedisClient::of(&a));
    assert_eq!(idle.ask(&["PING"]), "+PONG");
    subscriber.call(&["SUBSCRIBE", "news"]);
    worker.send_command(&["BRPOP", "jobs", "0"]);
    assert!(talk(&a, "INFO replication").contains("role:master"));

    b.kill();
    c.kill();
    for client in [idle, subscriber, worker] {
        assert_eq!(client.rest(), "");
    }
    assert!(talk(&a, "PING").starts_with("-LOADING"));
    let info = talk(&a, "INFO persistence replication");
    assert!(info.contains("loading:1") && !info.contains("role:master"), "{info}");
}

#[test]
fn a_pop_without_a_timeout_gets_no_nil_when_its_node_stops() {
    let testbed = Testbed::new();
    let mut node = start_alone(&testbed);
    let [mut endless, mut limited] = [(); 2].map(|()| RedisClient::of(&node));
    endless.send_command(&["BRPOP", "jobs", "0"]);
    limited.send_command(&["BRPOP", "jobs", "600"]);
    wait_until("both are blocked", || talk(&node, "INFO clients").contains("blocked_clients:2"));
    node.stop();
    assert_eq!([endless.rest(), limited.rest()], ["", "*-1\r\n"]);
}

#[test]
fn each_node_lists_the_clients_of_all() {
    let testbed = Testbed::new();
    let [a, b] = testbed.cluster(REDIS);
    let mut worker = RedisClient::of(&b);
    assert_eq!(worker.ask(&["CLIENT", "SETNAME", "mailer"]), "+OK");
    let mut dashboard = RedisClient::of(&a);
    let mut list = String::new();
    wait_until("the worker is listed", || {
        list = dashboard.call(&["CLIENT", "LIST"]).texts().concat();
        list.contains("name=mailer")
    });
    let line = list.lines().find(|line| line.contains("name=mailer")).unwrap();
    let id = line.split(['=', ' ']).nth(1).unwrap();
    assert_eq!(dashboard.ask(&["CLIENT", "KILL", "ID", id, "SKIPME", "no"]), ":0");
}

#[test]
fn a_deep_pipeline_of_all_kinds_keeps_the_order_of_each_key_and_of_its_messages() {
    const TURNS: usize = 600;
    let testbed = Testbed::new();
    let [a, b] = testbed.cluster(REDIS);
    let mut subscriber = RedisClient::of(&b);
    subscriber.call(&["SUBSCRIBE", "news"]);
    let mut commands = String::new();
    let mut expected = Vec::new();
    for turn in 0..TURNS {
        let key = turn % 7;
        let count = 3 * (turn / 7);
        commands += &format!("INCR n{key}\nMULTI\nINCR n{key}\nRPUSH q{key} job\nPUBLISH news {turn}\nEXEC\n");
        commands += &format!("EVAL \"return redis.call('INCR', KEYS[1])\" 1 n{key}\nLPOP q{key}\n");
        expected.push(format!(":{} +OK +QUEUED +QUEUED +QUEUED *3 :{} :1", count + 1, count + 2));
        expected.push(format!(":{} $3 job", count + 3));
    }
    let replies = talk(&a, &commands);
    // On a busy machine, `PUBLISH` may not count the subscriber.
    let mut words = replies.split(' ');
    for of_turn in expected.chunks(2) {
        assert_eq!(Vec::from_iter(words.by_ref().take(8)).join(" "), of_turn[0]);
        assert_eq!(Vec::from_iter(words.by_ref().skip(1).take(3)).join(" "), of_turn[1]);
    }
    for turn in 0..TURNS {
        assert_eq!(subscriber.answer().texts(), ["message", "news", &turn.to_string()]);
    }
}

#[test]
fn scripts_on_many_keys_each_run_once_beside_one_that_is_slow_and_one_that_fails() {
    const KEYS: usize = 500;
    let testbed = Testbed::new();
    let [a, _b] = testbed.cluster(REDIS);
    let mut commands = String::new();
    let mut expected = Vec::new();
    for key in 0..KEYS {
        let (before, after) = match key {
            100 => ("for i = 1, 3e6 do end", ""),
            200 => ("", "and redis.error_reply('REFUSED')"),
            _ => ("", ""),
        };
        commands +=
            &format!("EVAL \"{before} return redis.call('INCRBY', KEYS[1], ARGV[1]) {after}\" 1 n{key} {key}\n");
        commands += &format!("INCR n{key}\n");
        let reply = if after.is_empty() { format!(":{key}") } else { "-ERR REFUSED".into() };
        expected.push(format!("{reply} :{}", key + 1));
    }
    assert_eq!(talk(&a, &commands), expected.join(" "));
}

#[test]
fn a_pipeline_gets_all_its_replies_however_long_they_are_together() {
    let testbed = Testbed::new();
    let node = start_alone(&testbed);
    let mut client = RedisClient::of(&node);
    let page = "p".repeat(1 << 20);
    for keys in [1, 20] {
        for key in 0..keys {
            client.ask(&["SET", &key.to_string(), &page]);
        }
        client.send(&(0..80).map(|read| format!("GET {}\r\nINCR reads{keys}\r\n", read % keys)).collect::<String>());
        for read in 1..=80 {
            assert!(client.answer().texts() == [&*page]);
            assert_eq!(client.answer().number(), Some(read));
        }
    }
}

#[test]
fn a_full_store_refuses_a_script_without_the_commands_beside_it() {
    let testbed = Testbed::new();
    let node = testbed.node("a", &[], &[REDIS, &["--max-entries", "2"]].concat());
    wait_for_answer(&node, "MSET {t}a 1 {t}b 2", "+OK");
    let replies = talk(&node, "GET {t}a\nEVAL \"return redis.call('SET', KEYS[1], 3)\" 1 {t}c\nGET {t}b");
    assert!(replies.starts_with("$1 1 -OOM") && replies.ends_with("$1 2"), "{replies}");
}

#[test]
fn the_keys_of_an_unsharded_database_live_together_whatever_their_tags() {
    let testbed = Testbed::new();
    let [a, b] = testbed.cluster(REDIS);
    let script = "EVAL \"return redis.call('RPUSH', KEYS[2], redis.call('GET', 'job'))\" 2 {x}a {y}b";
    assert!(talk(&a, script).contains("16 to 31"));
    assert_eq!(talk(&a, &format!("SELECT 16\nSET job 7\n{script}")), "+OK +OK :1");
    let transaction = "SELECT 16\nWATCH job {y}b\nMULTI\nLMOVE {y}b done LEFT LEFT\nRENAME job old\nEXEC";
    assert_eq!(talk(&b, transaction), "+OK +OK +OK +QUEUED +QUEUED *2 $1 7 +OK");
    assert_eq!(
        talk(&b, "SELECT 16\nDBSIZE\nKEYS d*\nCOPY old new DB 31\nBLPOP none done 1"),
        "+OK :2 *1 $4 done :1 *2 $4 done $1 7"
    );
    wait_until("both are counted", || {
        talk(&a, "INFO keyspace").contains("db16:keys=1,expires=0,avg_ttl=0 db31:keys=1")
    });
    assert_eq!(talk(&a, "FLUSHALL\nSELECT 31\nDBSIZE\nSELECT 32"), "+OK +OK :0 -ERR DB index is out of range");
}

#[test]
fn a_cache_evicts_no_key_of_an_unsharded_database() {
    let testbed = Testbed::new();
    let node = testbed.node("a", &[], &[REDIS, &["--max-entries", "3", "--eviction", "allkeys-lru"]].concat());
    wait_for_answer(&node, "SELECT 16\nMSET a 1 b 2", "+OK +OK");
    assert!(!talk(&node, &(0..50).map(|page| format!("SET page{page} x\n")).collect::<String>()).contains("OOM"));
    assert_eq!(talk(&node, "SELECT 16\nSET c 3\nEXISTS a b c"), "+OK +OK :3");
    assert!(talk(&node, "SELECT 16\nSET d 4").contains("-OOM"));
}

#[test]
fn a_backup_of_a_working_queue_has_each_job_once_and_can_get_another_database() {
    const JOBS: usize = 3_000;
    let testbed = Testbed::new();
    let [a, b] = testbed.cluster(REDIS);
    let mut client = RedisClient::of(&a);
    client.ask(&["SELECT", "16"]);
    let data = "d".repeat(1_000);
    for first in (0..JOBS).step_by(100) {
        client.send(
            &(first..first + 100).map(|job| format!("SET job{job} {data}\r\nLPUSH wait {job}\r\n")).collect::<String>(),
        );
        client.lines(200);
    }
    let file = testbed.path_to("dump.rdb");
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                client.call(&["RPOPLPUSH", "wait", "active"]);
            }
        });
        wait_until("the worker has begun", || talk(&b, "SELECT 16\nEXISTS active") == "+OK :1");
        let exported = b.run(&["data", "export", &file, "--database", "16=0"]);
        is_done.store(true, Ordering::Relaxed);
        assert!(exported.status.success());
    });

    assert_eq!(a.json(&["data", "import", &file, "--database", "0=17"])["skipped"], 0);
    let count = "return {redis.call('LLEN', 'wait') + redis.call('LLEN', 'active'), redis.call('STRLEN', 'job2999')}";
    assert_eq!(talk(&a, &format!("SELECT 17\nEVAL \"{count}\" 0")), format!("+OK *2 :{JOBS} :1000"));
    assert_fails(&a.run(&["data", "export", &file, "--database", "16=17"]), 2, "would mix two databases");
    let warnings = a.run(&["data", "export", &file, "--database", "25=0"]).stderr;
    let warnings = String::from_utf8_lossy(&warnings);
    assert!(warnings.contains("25 has no keys") && warnings.contains("17 keeps its number"), "{warnings}");
}
