//! Redis clients at real nodes.

use std::collections::BTreeSet;

use rustix::process::Signal;
use swimring::membership::codec::{self, Blob};
use swimring::proto::redis::reply::Reply;
use swimring::{CallRequest, Outcome, Store};

use crate::harness::pair::Pair;
use crate::harness::process::assert_fails;
use crate::harness::redis::{REDIS, RedisClient, start_alone, talk, wait_for_answer};
use crate::harness::{TIMEOUT, Testbed, eventually, run, text, wait_for_agreement, wait_until};

#[test]
fn clients_use_any_node_and_keep_their_keys_while_nodes_restart() {
    let testbed = Testbed::new();
    let [a, mut b] = testbed.cluster(REDIS);
    let sets: String = (0..50).map(|key| format!("SET sess:{key} v{key} EX 600\n")).collect();
    assert_eq!(talk(&a, &sets), vec!["+OK"; 50].join(" "));
    assert_eq!(talk(&b, "MGET sess:1 nothing sess:49\nDEL sess:1 sess:2 x\nDBSIZE"), "*3 $2 v1 $-1 $3 v49 :2 :48");
    b.stop();
    assert_eq!(talk(&a, "DBSIZE\nGET sess:3\nSCAN 0 MATCH sess:*9 COUNT 1000"), {
        let names = "$7 sess:19 $7 sess:29 $7 sess:39 $7 sess:49 $6 sess:9";
        format!(":48 $2 v3 *2 $1 0 *5 {names}")
    });
    let b = testbed.node("b", &[&a], REDIS);
    wait_for_agreement(&[&a, &b], 2);
    assert_eq!(
        talk(&b, "INCR {n}:1\nMULTI\nINCRBY {n}:1 5\nSELECT 1\nGET {n}:1\nEXEC"),
        ":1 +OK +QUEUED +QUEUED +QUEUED *3 :6 +OK $-1"
    );
    assert_eq!(talk(&a, "SELECT 1\nSET other 1\nFLUSHDB\nDBSIZE\nSELECT 0\nDBSIZE"), "+OK +OK +OK :0 +OK :49");
}

#[test]
fn a_scan_lists_a_large_tag_in_pages_while_keys_change_and_move() {
    let testbed = Testbed::new();
    let [a, mut b] = testbed.cluster(REDIS);
    let mut unseen: BTreeSet<String> = (0..5_000).map(|key| format!("{{t}}{key}")).collect();
    for keys in Vec::from_iter(unseen.iter().map(String::as_str)).chunks(500) {
        assert_eq!(talk(&a, &format!("MSET {} v", keys.join(" v "))), "+OK");
    }
    let mut cursor = "0".to_owned();
    let mut page = 0;
    loop {
        let count = if page < 5 { 10 } else { 1_500 };
        let reply = talk(&a, &format!("SCAN {cursor} COUNT {count}"));
        let mut words = reply.split(' ').filter(|word| !word.starts_with(['*', '$']));
        cursor = words.next().unwrap().to_owned();
        let names = Vec::from_iter(words);
        assert!(names.len() <= count, "{reply}");
        for name in &names {
            assert!(unseen.remove(*name) || name.contains("new"), "{name} is listed twice");
        }
        if cursor == "0" {
            break;
        }
        // The groups beside the tag have no keys.
        let Some(listed) = names.first() else { continue };
        assert_eq!(talk(&a, &format!("DEL {listed}\nSET {{t}}new{page} v")), ":1 +OK");
        page += 1;
        if page == 2 {
            b.stop();
        }
    }
    assert_eq!(unseen, BTreeSet::new());
}

/// A part of what `clients.rs` tries with the libraries themselves.
#[test]
fn what_client_libraries_send_is_answered() {
    let testbed = Testbed::new();
    let a = start_alone(&testbed);
    let connected = talk(&a, "HELLO 3 SETNAME web\nclient SETINFO LIB-NAME node-redis\nCLIENT GETNAME");
    assert!(connected.starts_with('%') && connected.ends_with("+OK $3 web"), "{connected}");
    assert!(talk(&a, "CLIENT MAINT_NOTIFICATIONS ON moving-endpoint-type none").starts_with("-ERR unknown subcommand"));
    assert!(talk(&a, "info").contains("loading:0"));
    // A session, a lock, and a rate limiter.
    assert_eq!(talk(&a, "SET sess:1 {} EX 86400\nGET sess:1\nEXPIRE sess:1 9\nDEL sess:1"), "+OK $2 {} :1 :1");
    assert_eq!(talk(&a, "SET lock me NX PX 5000\nSET lock you NX PX 5000"), "+OK $-1");
    let limited = talk(&a, "MULTI\nSET ip 0 EX 60 NX\nINCRBY ip 1\nPTTL ip\nEXEC");
    assert!(limited.starts_with("+OK +QUEUED +QUEUED +QUEUED *3 +OK :1 :"), "{limited}");
}

#[test]
fn libraries_learn_what_they_ask_of_the_server_and_its_clients() {
    let testbed = Testbed::new();
    let a = testbed.node("a", &[], REDIS);
    assert_eq!(
        talk(&a, "CONFIG GET max*-policy databases\nCONFIG GET nothing"),
        "*4 $9 databases $2 32 $16 maxmemory-policy $10 noeviction *0"
    );
    let info = talk(&a, "INFO server memory");
    assert!(["redis_mode:standalone", "uptime_in_seconds:", "maxmemory:"].iter().all(|field| info.contains(field)));
    assert!(!info.contains("role:master") && talk(&a, "INFO replication").contains("role:master"), "{info}");
    assert!(talk(&a, "SCRIPT LOAD return\nINFO memory").contains("number_of_cached_scripts:1"));
    let own = talk(&a, "CLIENT SETNAME me\nCLIENT SETINFO lib-name redis-py\nSELECT 3\nCLIENT INFO");
    assert!(own.contains(" name=me ") && own.contains(" db=3 ") && own.contains(" lib-name=redis-py "), "{own}");
    assert_eq!(talk(&a, "CLIENT REPLY SKIP\nPING\nECHO 1\nCLIENT REPLY OFF\nPING\nCLIENT REPLY ON"), "$1 1 +OK");
    assert_eq!(talk(&a, "CLIENT KILL ID 99\nCLIENT KILL 1.2.3.4:5"), ":0 -ERR No such client");
    let mut idle = RedisClient::of(&a);
    let id = idle.ask(&["CLIENT", "ID"]);
    let id = id.trim_start_matches(':');
    assert!(talk(&a, &format!("CLIENT LIST ID {id}")).contains("cmd=client"));
    assert_eq!(talk(&a, &format!("CLIENT KILL ID {id}")), ":1");
    assert_eq!(idle.rest(), "");
}

#[test]
fn a_command_with_much_data_costs_no_more_than_its_length() {
    let testbed = Testbed::new();
    let a = start_alone(&testbed);
    let mut client = RedisClient::of(&a);
    let fields: Vec<String> = (0..400_000).map(|field| field.to_string()).collect();
    let fields: Vec<&str> = fields.iter().map(String::as_str).collect();
    assert_eq!(client.ask(&[&["HSET", "h"], &fields[..]].concat()), ":200000");
    assert_eq!(client.ask(&[&["HDEL", "h"], &fields[..]].concat()), ":200000");
    assert_eq!(client.ask(&["SET", "text", &"x".repeat(10 << 20)]), "+OK");
    let in_transaction = |command: &str| talk(&a, &format!("MULTI\n{}EXEC", command.repeat(120)));
    assert!(in_transaction("STRLEN text\n").ends_with(" :10485760"));
    let copy = "APPEND text \"\"\n";
    let copied = in_transaction(copy);
    assert!(copied.contains(" *120 :10485760 ") && copied.ends_with("used too much of large values"), "{copied}");
    assert_eq!(talk(&a, &copy.repeat(40)), vec![":10485760"; 40].join(" "));
    // The client reads no answer before it has sent everything.
    assert_eq!(client.ask(&["SET", "long", &"x".repeat(40 << 20)]), "-ERR Protocol error: invalid bulk length");
}

#[test]
fn long_commands_of_several_clients_take_turns_and_keep_their_order() {
    let testbed = Testbed::new();
    let [a, _b] = testbed.cluster(REDIS);
    let client = |name: char| {
        let each =
            |text: fn(String) -> String| -> String { (1_000..4_000).map(|key| text(format!("{name}{key}"))).collect() };
        let keys = each(|key| format!(" {key}"));
        let pairs = each(|key| format!(" {key} {key}"));
        let values = each(|key| format!(" $5 {key}"));
        assert_eq!(talk(&a, &format!("MSET{pairs}\nMGET{keys}\nDEL{pairs}")), format!("+OK *3000{values} :3000"));
        let hash =
            talk(&a, &format!("HSET {name}{pairs} {name}1000 {name}1000\nHMGET {name}{keys} none\nHDEL {name}{pairs}"));
        assert_eq!(hash, format!(":3000 *3001{values} $-1 :3000"));
        let counted = talk(&a, &format!("MULTI\n{}EXEC", each(|key| format!("INCR {key}\nINCR {key}\n"))));
        assert!(counted.ends_with(&format!("*6000{}", " :1 :2".repeat(3_000))));
    };
    std::thread::scope(|scope| {
        for name in "xyz".chars() {
            _ = scope.spawn(move || client(name));
        }
    });
}

#[test]
fn clients_whose_commands_share_calls_get_their_own_answers() {
    let testbed = Testbed::new();
    let [a, _b] = testbed.cluster(REDIS);
    let client = |number: usize| {
        let mut client = RedisClient::of(&a);
        let mut ask = |commands: String| {
            client.send(&commands);
            client.lines(commands.lines().count())
        };
        // Two clients at a time use the same names in different databases.
        assert_eq!(ask(format!("SELECT {}\n", number % 2)), "+OK");
        for round in 0..100 {
            let key = format!("k{}-{round}", number / 2);
            let by = 1_000 * number + round;
            assert_eq!(ask(format!("INCRBY {key} {by}\n")), format!(":{by}"));
            assert_eq!(ask(format!("STRLEN {key}\n")), format!(":{}", by.to_string().len()));
            assert!(ask(format!("LPUSH {key} x\n")).starts_with("-WRONGTYPE"));
            assert_eq!(ask(format!("INCR {key}\nDEL none\nINCR {key}\n")), format!(":{} :0 :{}", by + 1, by + 2));
        }
    };
    std::thread::scope(|scope| {
        for number in 0..16 {
            _ = scope.spawn(move || client(number));
        }
    });
}

#[test]
fn a_transaction_does_not_run_after_a_watched_key_has_changed() {
    let testbed = Testbed::new();
    let a = start_alone(&testbed);
    assert_eq!(talk(&a, "WATCH n\nMULTI\nINCR n\nEXEC"), "+OK +OK +QUEUED *1 :2");
    assert_eq!(talk(&a, "WATCH n\nINCR n\nMULTI\nINCR n\nEXEC\nGET n"), "+OK :3 +OK +QUEUED *-1 $1 3");
    assert_eq!(talk(&a, "WATCH n\nINCR n\nMULTI\nEXEC\nDECR n"), "+OK :4 +OK *-1 :3", "an empty one looks as well");
    assert_eq!(
        talk(&a, "WATCH n\nMULTI\nPUBLISH c x\nUNWATCH\nPING\nGET n\nSELECT 1\nEXEC"),
        "+OK +OK +QUEUED +QUEUED +QUEUED +QUEUED +QUEUED *5 :0 +OK +PONG $1 3 +OK"
    );
    assert_eq!(talk(&a, "WATCH n\nMULTI\nUNWATCH\nINCR n\nDISCARD\nGET n"), "+OK +OK +QUEUED +QUEUED +OK $1 3");
    assert!(
        talk(&a, "WATCH n\nDISCARD\nSET n 3\nMULTI\nINCR n\nEXEC").ends_with("*-1"),
        "a refused DISCARD changes nothing"
    );
    assert!(talk(&a, "WATCH n\nMULTI\nINCR m\nEXEC").contains("-CROSSSLOT"));
    assert!(talk(&a, "MULTI\nXACK q group 1\nINCR n\nEXEC").contains("-EXECABORT"));
    assert_eq!(talk(&a, "GET n"), "$1 3");
}

#[test]
fn scripts_run_at_the_owner_of_their_keys() {
    let testbed = Testbed::new();
    let [a, b] = testbed.cluster(REDIS);
    let script = "redis.call('incrby', KEYS[1], ARGV[1]) redis.call('expire', KEYS[1], 100) return {KEYS[1], redis.call('ttl', KEYS[1])}";
    for key in 0..10 {
        assert_eq!(talk(&a, &format!("EVAL \"{script}\" 1 n{key} 5")), format!("*2 $2 n{key} :100"));
        assert_eq!(talk(&b, &format!("GET n{key}")), "$1 5");
    }
    let name = talk(&b, "SCRIPT LOAD 'return ARGV[1]'").replace("$40 ", "");
    assert_eq!(talk(&b, &format!("EVALSHA {name} 0 x\nSCRIPT EXISTS {name} y")), "$1 x *2 :1 :0");
    assert_eq!(talk(&a, &format!("EVALSHA {name} 0 x\nSCRIPT EXISTS {name}")), "$1 x *1 :1", "the other node knows it");
    assert_eq!(
        talk(&a, &format!("SCRIPT FLUSH\nEVALSHA {name} 0 x")),
        "+OK -NOSCRIPT No matching script. Please use EVAL."
    );
    assert_eq!(talk(&b, &format!("SCRIPT EXISTS {name}")), "*1 :0");
    assert!(talk(&a, "EVAL \"return redis.call('get', 'other')\" 1 k").contains("non local key"));
    // On a busy machine, the command can time out before its script has used up its CPU time.
    let is_stopped = || talk(&a, "EVAL 'while true do end' 1 k").contains("too long");
    eventually("an endless script is stopped", TIMEOUT, || is_stopped().then_some(()));
    assert!(talk(&a, "EVAL 'return 1' 2 a b").starts_with("-CROSSSLOT"));
}

#[test]
fn a_script_sends_its_messages_and_selects_a_database() {
    let testbed = Testbed::new();
    let [a, b] = testbed.cluster(REDIS);
    let mut subscriber = RedisClient::of(&b);
    subscriber.send("SUBSCRIBE free\r\n");
    assert_eq!(subscriber.lines(6), "*3 $9 subscribe $4 free :1");
    for lock in ["one", "two", "three", "four"] {
        let script = "if redis.call('del', KEYS[1]) == 1 then redis.call('publish', 'free', KEYS[1]) end return 1";
        assert_eq!(talk(&a, &format!("SET {lock} me\nEVAL \"{script}\" 1 {lock}")), "+OK :1");
        assert!(subscriber.lines(7).ends_with(&format!(" {lock}")));
    }
    let script = "redis.call('set', KEYS[1], 0) redis.call('select', 3) return redis.call('set', KEYS[1], 3)";
    assert_eq!(talk(&a, &format!("EVAL \"{script}\" 1 k\nGET k\nSELECT 3\nGET k")), "+OK $1 0 +OK $1 3");
    let script = "redis.call('set', KEYS[1], 1) return redis.call('xack', KEYS[1], 'group', 1)";
    assert_eq!(
        talk(&a, &format!("EVAL \"{script}\" 1 k\nGET k")),
        "-ERR Unknown Redis command called from script $1 0",
        "a script that cannot do everything does nothing"
    );
}

#[test]
fn keys_are_renamed_and_copied_from_one_owner_to_another() {
    let testbed = Testbed::new();
    let [a, _b] = testbed.cluster(REDIS);
    for key in 0..10 {
        let commands = format!(
            "HSET old{key} f 1\nEXPIRE old{key} 100\nRENAME old{key} new{key}\nEXISTS old{key}\nHGETALL new{key}\nPERSIST new{key}
            RENAME old{key} x\nSET other{key} 1\nRENAMENX new{key} other{key}\nCOPY new{key} other{key}\nCOPY new{key} other{key} REPLACE
            COPY new{key} new{key} DB 2\nSELECT 2\nHGET new{key} f"
        );
        let expected = ":1 :1 +OK :0 *2 $1 f $1 1 :1 -ERR no such key +OK :0 :0 :1 :1 +OK $1 1";
        assert_eq!(talk(&a, &commands), expected);
    }
}

#[test]
fn messages_reach_the_subscribers_of_all_nodes() {
    let testbed = Testbed::new();
    let [a, b] = testbed.cluster(REDIS);
    let mut subscriber = RedisClient::of(&b);
    subscriber.send("SUBSCRIBE news\r\nPSUBSCRIBE n*\r\n");
    assert_eq!(subscriber.lines(12), "*3 $9 subscribe $4 news :1 *3 $10 psubscribe $2 n* :2");
    // Each message has to arrive. The counts leave out a member that takes more than 250 ms, as on a busy machine.
    wait_until("the counts include b", || {
        let counts = talk(&a, "PUBLISH news hi\nPUBSUB NUMSUB news x\nPUBLISH other x");
        assert_eq!(subscriber.lines(16), "*3 $7 message $4 news $2 hi *4 $8 pmessage $2 n* $4 news $2 hi");
        counts == ":2 *4 $4 news :1 $1 x :0 :0"
    });
    subscriber.send("GET k\r\nUNSUBSCRIBE\r\n");
    assert!(subscriber.lines(1).starts_with("-ERR "));
    drop(subscriber);
    wait_for_answer(&a, "PUBLISH news hi", ":0");
}

#[test]
fn a_frozen_member_delays_only_its_own_messages() {
    let testbed = Testbed::new();
    let [a, frozen] = testbed.cluster(REDIS);
    frozen.signal(Signal::STOP);
    assert_eq!(talk(&a, &"PUBLISH news hi\n".repeat(20)), vec![":0"; 20].join(" "));
    let (state, _) = a.status_of("b").expect("it is a member");
    assert_ne!(state, "down", "the messages waited until the member was given up");
}

/// Commands as nodes send them to each other, with the time of day at the node that the client has asked.
fn ask_at(pair: &Pair, unix_ms: Option<i64>, command: &[&str]) -> Reply {
    let words: Vec<Blob> = command.iter().map(|word| Blob(word.as_bytes().to_vec())).collect();
    let watched = Vec::<(Blob, u64)>::new();
    let mut body = Vec::new();
    codec::encode(&(0_u8, watched, vec![words], unix_ms), &mut body);
    let Outcome::Ok(answer) = pair.call(CallRequest::new("swimring.redis", "k", body)).outcome else {
        panic!("{command:?} has no answer");
    };
    let answers: Option<Vec<Option<Reply>>> = codec::decode_long(&answer).expect("it is an answer");
    answers.and_then(|answers| answers.into_iter().next()).flatten().expect("it has run")
}

#[test]
fn the_clock_of_the_node_that_was_asked_decides_when_a_key_expires() {
    let pair = Pair::new(|builder| builder.store(Store::default()));
    let day = 86_400_000;
    for at in [1_000_000 * day, day, day / 2] {
        let soon = (at + 300_000).to_string();
        let soon_s = (at / 1_000 + 300).to_string();
        let script = "redis.call('SET', KEYS[1], 1, 'EXAT', ARGV[1]) return redis.call('PEXPIREAT', KEYS[1], ARGV[2])";
        for command in [
            &["SET", "k", "v", "PXAT", &soon][..],
            &["SET", "k", "v", "EXAT", &soon_s],
            &["EXPIREAT", "k", &soon_s],
            &["GETEX", "k", "PXAT", &soon],
            &["EVAL", script, "1", "k", &soon_s, &soon],
        ] {
            ask_at(&pair, Some(at), command);
            let left = ask_at(&pair, None, &["TTL", "k"]);
            assert!(matches!(left, Reply::Integer(290..=300)), "{command:?} at {at}: {left:?} seconds to live");
        }
    }
    let script = "local now = redis.call('TIME')[1] redis.call('SET', KEYS[1], 1, 'EXAT', now + 300)
        return redis.call('TTL', KEYS[1])";
    let left = ask_at(&pair, Some(day), &["EVAL", script, "1", "k"]);
    assert!(matches!(left, Reply::Integer(290..=301)), "a script that asks for the time means that clock: {left:?}");
}

#[test]
fn strangers_and_web_pages_are_turned_away() {
    let testbed = Testbed::new();
    let open = testbed.node_command("a", "a", &[], &["--redis", "0.0.0.0:0"]).output().expect("it runs");
    assert_eq!(open.status.code(), Some(2), "{}", String::from_utf8_lossy(&open.stderr));
    let mut command = testbed.node_command("a", "a", &[], &["--redis", "127.0.0.1:0"]);
    command.env("SWIMRING_REDIS_PASSWORD", "secret");
    let a = testbed.spawn("a", command);
    wait_for_answer(&a, "AUTH secret\nSET n 1", "+OK +OK");
    assert_eq!(talk(&a, "GET n"), "-NOAUTH Authentication required.");
    assert!(talk(&a, "AUTH wrong\nGET n").starts_with("-WRONGPASS"));
    assert!(talk(&a, "HELLO 3 AUTH default secret\nGET none").ends_with(" _"));
    let mut silent = RedisClient::of(&a);
    assert_eq!(talk(&a, "AUTH secret\nFLUSHALL /\nFLUSHDB now\nSCRIPT FLUSH x").matches("-ERR").count(), 3);
    let asked = talk(&a, "FLUSHALL / HTTP/1.1\nHost: page.example\n\nAUTH secret\nFLUSHALL");
    assert_eq!(asked, "-ERR this is the Redis protocol, not HTTP");
    let posted = talk(&a, "POST / HTTP/1.1\nHost: localhost\n\nAUTH secret\nSET n 2");
    assert!(posted.starts_with("-ERR this is the Redis protocol") && !posted.contains("+OK"), "{posted}");
    assert_eq!(talk(&a, "AUTH secret\nGET n"), "+OK $1 1");
    assert!(!a.log().contains("secret"));
    assert_eq!(a.log().matches("wrong user name or password").count(), 1, "{}", a.log());
    wait_until("a client that does not log in has to go, even if it resets", || silent.try_ask("RESET").is_none());
    assert!(text(&run(&["node", "--help"]).stdout).contains("--redis"));
}

#[test]
fn the_commands_of_the_key_value_store_say_how_to_reach_a_redis_key() {
    let testbed = Testbed::new();
    let a = start_alone(&testbed);
    assert_eq!(talk(&a, "SET greeting hello"), "+OK");
    assert_fails(&a.run(&["get", "greeting"]), 1, "redis-cli GET");
    assert!(text(&a.run(&["keys"]).stderr).contains("redis-cli --scan"));
}
