//! What job queues need of real nodes: blocking pops, writes that survive a crash once, and long lists.

use std::sync::atomic::{AtomicUsize, Ordering};

use crate::harness::redis::{Answer, REDIS, RedisClient, start_alone, talk, wait_for_answer};
use crate::harness::{Node, Testbed, wait_until};

fn cluster_with_majority(testbed: &Testbed) -> [Node; 3] {
    let nodes: [Node; 3] = testbed.cluster(&[REDIS, &["--majority", "--expect", "3"]].concat());
    let (code, report) = nodes[0].ask(&["check", "--wait", "60"]);
    assert_eq!(code, Some(0), "{report}");
    nodes
}

fn wait_for_blocked(node: &Node, clients: usize) {
    wait_until("the clients are blocked", || {
        talk(node, "INFO clients").split(' ').any(|line| line == format!("blocked_clients:{clients}"))
    });
}

/// The only blocked client of a node.
fn blocked(node: &Node, command: &[&str]) -> RedisClient {
    let mut client = RedisClient::of(node);
    client.send_command(command);
    wait_for_blocked(node, 1);
    client
}

#[test]
fn blocked_clients_wait_on_at_the_next_owner() {
    let testbed = Testbed::new();
    let [a, b, mut c] = testbed.cluster(REDIS);
    let tag = a.key_of("c");
    let [jobs, active, events] = ["jobs", "active", "events"].map(|name| format!("{{{tag}}}{name}"));
    let mut worker = blocked(&a, &["BLMOVE", &jobs, &active, "LEFT", "RIGHT", "0"]);
    let mut reader = blocked(&b, &["XREAD", "BLOCK", "0", "STREAMS", &events, "$"]);
    c.stop();
    assert_eq!(talk(&b, &format!("RPUSH {jobs} job\nXADD {events} 7 state added")), ":1 $3 7-0");
    assert_eq!(worker.lines(2), "$3 job");
    assert_eq!(reader.answer().texts(), [&events, "7-0", "state", "added"]);
    assert_eq!(talk(&a, &format!("LLEN {jobs}\nLLEN {active}")), ":0 :1");
}

#[test]
fn a_client_that_has_gone_takes_no_job() {
    let testbed = Testbed::new();
    let node = start_alone(&testbed);
    drop(blocked(&node, &["BRPOP", "jobs", "0"]));
    wait_for_blocked(&node, 0);
    assert_eq!(talk(&node, "LPUSH jobs first"), ":1");
    let mut worker = RedisClient::of(&node);
    assert_eq!(worker.call(&["BRPOP", "urgent", "jobs", "0"]).texts(), ["jobs", "first"]);
    assert_eq!(worker.ask(&["BRPOP", "urgent", "jobs", "0.01"]), "*-1");
}

#[test]
fn a_crash_of_the_owner_loses_and_doubles_no_job() {
    const WORKERS: usize = 16;
    const JOBS_EACH: usize = 150;
    let testbed = Testbed::new();
    let [a, _b, mut c] = cluster_with_majority(&testbed);
    let queue = a.key_of("c");
    let next_job = AtomicUsize::new(0);
    let work = || {
        let mut client = RedisClient::of(&a);
        let push_and_pop = |_| {
            let job = next_job.fetch_add(1, Ordering::Relaxed).to_string();
            let pushed = client.call(&["EVAL", "return redis.call('LPUSH', KEYS[1], ARGV[1])", "1", &queue, &job]);
            assert!(!pushed.is_error(), "{pushed:?}");
            match client.call(&["RPOP", &queue]) {
                Answer::Text(job) => job.parse::<usize>().expect("a job is a number"),
                other => panic!("{other:?} instead of a job"),
            }
        };
        Vec::from_iter((0..JOBS_EACH).map(push_and_pop))
    };
    let mut taken = std::thread::scope(|scope| {
        let workers = [(); WORKERS].map(|()| scope.spawn(work));
        wait_until("the workers have begun", || next_job.load(Ordering::Relaxed) > 2 * WORKERS);
        c.kill();
        workers.map(|worker| worker.join().expect("no command has failed")).concat()
    });
    taken.sort_unstable();
    assert_eq!(taken, Vec::from_iter(0..WORKERS * JOBS_EACH));
    assert_eq!(talk(&a, &format!("LLEN {queue}")), ":0");
}

#[test]
fn nobody_sees_half_of_the_scripts_of_a_transaction() {
    let testbed = Testbed::new();
    let [a, b] = testbed.cluster(REDIS);
    let push = "EVAL \"return redis.call('RPUSH', KEYS[1], 'job')\" 1 {flow}jobs";
    let transactions = format!("MULTI\n{push}\n{push}\nEXEC\n").repeat(100);
    let mut reader = RedisClient::of(&b);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| talk(&a, &transactions));
        while !writer.is_finished() {
            assert_eq!(reader.call(&["LLEN", "{flow}jobs"]).number().map(|jobs| jobs % 2), Some(0));
        }
    });
    assert_eq!(reader.ask(&["LLEN", "{flow}jobs"]), ":200");
}

#[test]
fn a_list_that_is_longer_than_a_call_is_exported_imported_moved_and_popped() {
    let testbed = Testbed::new();
    let [a, _b, mut c] = cluster_with_majority(&testbed);
    let queue = a.key_of("c");
    let job = |number: usize| format!("{number:04}").repeat(1 << 18);
    let mut client = RedisClient::of(&a);
    for number in 1..=20 {
        assert_eq!(client.ask(&["RPUSH", &queue, &job(number)]), format!(":{number}"));
    }
    let file = testbed.path_to("dump.rdb");
    assert_eq!(a.json(&["data", "export", &file])["redis_keys"], 1);
    assert_eq!(client.ask(&["DEL", &queue]), ":1");
    assert_eq!(a.json(&["data", "import", &file])["imported"], 1);
    c.stop();
    wait_for_answer(&a, &format!("LLEN {queue}"), ":20");
    assert!(client.call(&["LPOP", &queue, "20"]).texts() == Vec::from_iter((1..=20).map(job)));
}
