//! An operator can see which requests fail or are slow.

use crate::harness::redis::{REDIS, RedisClient, talk};
use crate::harness::{Testbed, wait_until};

/// Runs for at least 0.15 s.
const SLOW_SCRIPT: &str = "
    local function now() local time = redis.call('TIME') return time[1] + time[2] / 1e6 end
    local began = now()
    repeat until now() - began > 0.15";

#[test]
fn failing_commands_are_counted_and_named() {
    let testbed = Testbed::new();
    let [a, b] = testbed.cluster(REDIS);
    talk(&a, &format!("SET text x\n{}", "LPUSH text y\n".repeat(30)));

    let info = RedisClient::of(&a).call(&["INFO", "commandstats", "errorstats"]).texts().concat();
    assert!(info.contains("cmdstat_lpush:calls=30,") && info.contains("failed_calls=30"), "{info}");
    assert!(info.contains("errorstat_WRONGTYPE:count=30"), "{info}");
    assert_eq!(a.metric("swimring_redis_errors_total", &[("error", "WRONGTYPE")]), 30);
    let problem = "30 of 30 LPUSH commands at a have failed in the last minute, the last with WRONGTYPE";
    wait_until("another member names them", || b.stdout(&["status"]).contains(problem));
}

#[test]
fn a_slow_script_is_named_and_its_key_stays_out_of_json() {
    let testbed = Testbed::new();
    let [a] = testbed.cluster(REDIS);
    let mut client = RedisClient::of(&a);
    let mut log = String::new();
    // In the first second of a node, they may have waited for their keys to move.
    wait_until("status names the key, and the log the cause", || {
        assert!(!client.call(&["EVAL", SLOW_SCRIPT, "1", "secret-key", "secret-argument"]).is_error());
        log = format!("{:?}", client.call(&["SLOWLOG", "GET", "1"]));
        log.contains("waited for its handler") && a.stdout(&["status"]).contains("for the key secret-key")
    });

    assert!(log.contains("secret-key") && !log.contains("secret-argument"), "{log}");
    let json = a.stdout(&["status", "--json"]);
    assert!(json.contains("requests_slow") && !json.contains("secret-key"), "{json}");

    let script = SLOW_SCRIPT.replace('\n', " ");
    talk(&a, &format!("EVAL \"return 1\" 1 {{a}}quick\nEVAL \"{script}\" 1 {{a}}slow"));
    let log = format!("{:?}", client.call(&["SLOWLOG", "GET", "1"]));
    assert!(log.contains("or a later script") || log.contains("{a}slow"), "{log}");
    assert_eq!(talk(&a, "SLOWLOG RESET\nSLOWLOG LEN"), "+OK :0");
}
