//! Scripts at real nodes: which keys they may use, what a refusal leaves behind, and their turn on a busy key.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use crate::harness::Testbed;
use crate::harness::redis::{start_alone, talk, wait_for_answer};

#[test]
fn a_script_uses_every_key_that_lives_with_its_declared_ones() {
    let testbed = Testbed::new();
    let node = start_alone(&testbed);
    let script = "local n = redis.call('LPOP', KEYS[1]) return redis.call('INCR', '{mail}:' .. n)";
    talk(&node, "RPUSH {mail}:waiting 7\nSET {mail}:7 41");
    assert_eq!(talk(&node, &format!("EVAL \"{script}\" 1 {{mail}}:waiting\nGET {{mail}}:7")), ":42 $2 42");
    assert_eq!(talk(&node, "EVAL 'return KEYS[1] .. ARGV[1]' 1 '' name"), "$4 name", "an empty prefix");
    assert_eq!(talk(&node, "EVAL \"return redis.call('GET', KEYS[1] .. KEYS[2])\" 2 '' n"), "$1 1");
    let long_key = "k".repeat(1_025);
    assert_eq!(talk(&node, &format!("EVAL 'return 1' 1 {long_key}")), "-ERR a key has 1 to 1,024 bytes");
}

#[test]
fn a_script_that_the_node_refuses_changes_nothing() {
    let testbed = Testbed::new();
    let node = start_alone(&testbed);
    let megabyte = "local s, t = ('x'):rep(2^20), {} redis.call('HSET', '{n}h', 'f', s) redis.call('SET', '{n}s', s)";
    let memory = "too much memory";
    for (refused, why) in [
        ("redis.call('GET', 'elsewhere')", "non local key"),
        ("redis.call('MSET', '{n}a', 1, 'elsewhere', 1)", "non local key"),
        ("redis.call('RENAME', 'n', '{n}' .. ('k'):rep(70000))", "1,024 bytes"),
        ("redis.call('GET', '')", "1,024 bytes"),
        ("redis.call('KEYS', '*')", "not allowed"),
        ("for i = 1, 17 do t[i] = s end return t", "answer is too long"),
        ("for i = 1, 7000 do t[i] = '{n}s' end redis.call('MGET', unpack(t))", memory),
        ("for i = 1, 7000 do redis.call('COPY', '{n}s', '{n}' .. i) end", memory),
        ("for i = 1, 7000 do redis.call('PUBLISH', 'c', s) end", memory),
    ] {
        let answer = talk(&node, &format!("EVAL \"redis.call('INCR', KEYS[1]) {megabyte} {refused}\" 1 n"));
        // On a slow machine, the time ends before the memory.
        assert!(answer.contains(why) || why == memory && answer.contains("runs for too long"), "{refused}: {answer}");
        assert_eq!(talk(&node, "GET n\nDBSIZE"), "$1 1 :1", "{refused}");
    }
    talk(&node, "EVAL \"redis.call('INCR', KEYS[1]) error('its own')\" 1 n");
    assert_eq!(talk(&node, "GET n"), "$1 2", "as in Redis, a script's own error undoes nothing");
}

#[test]
fn slow_scripts_and_writers_of_their_key_all_get_their_turn() {
    const SCRIPTS_EACH: usize = 5;
    let testbed = Testbed::new();
    let node = start_alone(&testbed);
    let script = "local n = redis.call('GET', KEYS[1]) for i = 1, 3e5 do end return redis.call('SET', KEYS[1], n + 1)";
    let scripts = format!("EVAL \"{script}\" 1 n\n").repeat(SCRIPTS_EACH);
    let is_over = AtomicBool::new(false);
    let write = || {
        let mut writes = 0;
        while !is_over.load(Relaxed) {
            assert!(talk(&node, "INCR n").starts_with(':'));
            writes += 1;
        }
        writes
    };
    let (answers, writes) = std::thread::scope(|scope| {
        let writers = [(); 2].map(|()| scope.spawn(write));
        let clients = [(); 3].map(|()| scope.spawn(|| talk(&node, &scripts)));
        let answers = clients.map(|client| client.join());
        is_over.store(true, Relaxed);
        (answers.map(Result::unwrap), writers.map(|writer| writer.join().unwrap()))
    });
    assert!(answers.iter().all(|answers| *answers == ["+OK"; SCRIPTS_EACH].join(" ")), "{answers:?}");
    let sum = 1 + answers.len() * SCRIPTS_EACH + writes.iter().sum::<usize>();
    assert_eq!(talk(&node, "INCRBY n 0"), format!(":{sum}"), "no change is lost");
}

#[test]
fn a_script_that_does_not_fit_keeps_the_hash_that_it_would_have_shrunk() {
    let testbed = Testbed::new();
    let node = testbed.node("a", &[], &["--redis", "127.0.0.1:0", "--max-memory", "2MiB"]);
    wait_for_answer(&node, "SET n 1", "+OK");
    let eval = |script: &str| talk(&node, &format!("EVAL \"{script}\" 1 n"));
    eval("for i = 1, 100 do redis.call('HSET', '{n}a', i, ('x'):rep(10000)) end");
    talk(&node, "EVAL \"redis.call('SET', KEYS[1], ('x'):rep(900000))\" 1 other");
    let rebuild = "redis.call('DEL', '{n}a') redis.call('HSET', '{n}a', 1, 1)";
    let answer = eval(&format!(
        "{rebuild} for _, k in ipairs{{'b', 'c'}} do redis.call('SET', '{{n}}' .. k, ('x'):rep(800000)) end"
    ));
    assert!(answer.starts_with("-OOM"), "{answer}");
    assert_eq!(talk(&node, "HLEN {n}a\nEXISTS {n}b {n}c"), ":100 :0");
}
