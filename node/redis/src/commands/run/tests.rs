//! Commands and their answers, as Redis gives them.

use std::sync::Arc;
use std::time::Duration;

use swimring_membership::NodeId;
use swimring_ring::{Placement, Ring, RingMember};
use swimring_values::replica::StoreConfig;
use swimring_values::replica::compat::StoreView;
use swimring_values::replica::stored::cells::{Cells, Layout};
use swimring_values::replica::stored::counter::{Counter, join};
use swimring_values::replica::stored::entries::{KeyValue, StoreLimits};

use super::*;

/// The only node of a cluster, which serves all keys.
fn store(now: Instant) -> Replica<()> {
    let me = NodeId::from_u128(1);
    let layout = Layout::new(4, 8);
    let mut store = Replica::new(StoreConfig {
        me,
        process_id: 1,
        layout,
        limits: StoreLimits { entries_max: 20, bytes_max: 10_000 },
        message_bytes_max: 1 << 20,
        seed: 1,
        allocate: KeyValue::new,
    });
    let ring = Arc::new(Ring::build(Placement { arcs_log2: 8 }, [RingMember { id: me, weight: 1, zone: None }]));
    let owned = Arc::new(Cells::owned(layout, &ring, me));
    store.observe(now, StoreView { ring, owned, others: Vec::new(), down: Vec::new(), retaken: false });
    store
}

/// Runs commands, one a line: seconds since the start, the command, and the answer after `=>`.
fn play(script: &str) {
    play_with(script, |database, words| database.run(words));
    play_with(script, |database, words| {
        database.answer(Basis::Nothing, words, strings::content_of(database.number, words, KeyValue::new)).into_reply()
    });
}

fn play_with(script: &str, run: impl Fn(&mut Database<'_, ()>, &[&[u8]]) -> Reply) {
    let start = Instant::from_millis(1_000);
    let mut store = store(start);
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (left, expected) = line.split_once("=>").expect(line);
        let mut words = left.split_whitespace();
        let seconds: u64 = words.next().and_then(|word| word.parse().ok()).expect(line);
        let words: Vec<&[u8]> = words.map(|word| if word == "''" { b"" } else { word.as_bytes() }).collect();
        let now = start + Duration::from_secs(seconds);
        let unix_ms = 1_000_000 + seconds as i64 * 1_000;
        let mut database =
            Database { store: &mut store, now, unix_ms, place: KeyHash(5), number: 0, copies: 1, writer: None };
        let reply = run(&mut database, &words);
        let mut out = Vec::new();
        reply.write(false, &mut out);
        let shown = String::from_utf8(out).unwrap().replace("\r\n", " ");
        assert_eq!(shown.trim(), expected.trim(), "{line}");
    }
}

#[test]
fn strings_are_set_read_and_deleted_as_in_redis() {
    play(
        "0 GET k => $-1
        0 SET k v => +OK
        0 get k => $1 v
        0 EXPIRE k 5 soon => -ERR Unsupported option soon
        0 SET k w NX => $-1
        0 SET k w XX GET => $1 v
        0 SET n w XX => $-1
        0 SET k w nx xx => -ERR syntax error
        0 SETNX k x => :0
        0 SETNX n x => :1
        0 GETSET n y => $1 x
        0 APPEND n z => :2
        0 STRLEN n => :2
        0 GETRANGE n -1 9 => $1 z
        0 GETRANGE n 1 0 => $0
        0 EXISTS n => :1
        0 TYPE n => +string
        0 GETDEL n => $2 yz
        0 DEL n => :0
        0 SET e '' => +OK
        0 GET e => $0",
    );
}

#[test]
fn keys_expire_as_in_redis() {
    play(
        "0 TTL k => :-2
        0 SET k v EX 10 => +OK
        1 TTL k => :9
        1 PTTL k => :9000
        9 GET k => $1 v
        10 GET k => $-1
        10 SET k v EX 0 => -ERR invalid expire time in 'set' command
        10 SET k v EX a => -ERR value is not an integer or out of range
        10 SET k v EX 10 KEEPTTL => -ERR syntax error
        10 SET k v PXAT 1020000 => +OK
        10 TTL k => :10
        10 SET k w KEEPTTL => +OK
        10 TTL k => :10
        10 SET k w => +OK
        10 TTL k => :-1
        10 EXPIRE k 5 GT => :0
        10 EXPIRE k 5 LT => :1
        10 EXPIRE k 9 NX => :0
        10 EXPIRE k 9 XX => :1
        10 EXPIRE k 9 nx XX => -ERR NX and XX, GT or LT options at the same time are not compatible
        10 EXPIRE k 9 LT NX => -ERR NX and XX, GT or LT options at the same time are not compatible
        10 EXPIRE k 9 LT GT => -ERR GT and LT options at the same time are not compatible
        10 EXPIRE k 9 YY => -ERR Unsupported option YY
        10 EXPIRE k 9223372036854775 => -ERR invalid expire time in 'expire' command
        10 PEXPIRE k 9223372036854775807 => -ERR invalid expire time in 'pexpire' command
        10 EXPIREAT k 1030 => :1
        10 INCRBY k 1 => -ERR value is not an integer or out of range
        10 TTL k => :20
        10 PERSIST k => :1
        10 PERSIST k => :0
        10 GETEX k PX 1500 => $1 w
        11 PTTL k => :500
        11 EXPIRE k -1 => :1
        11 EXISTS k => :0
        11 SET k v => +OK
        11 PEXPIREAT k -9223372036854775808 => :1
        11 EXISTS k => :0
        11 SET k v EXAT 5 => +OK
        11 EXISTS k => :0",
    );
}

#[test]
fn numbers_are_counted_as_in_redis() {
    play(
        "0 INCR n => :1
        0 DECRBY n 5 => :-4
        0 INCRBY n 9223372036854775807 => :9223372036854775803
        0 INCRBY n 5 => -ERR increment or decrement would overflow
        0 DECRBY n -9223372036854775808 => -ERR decrement would overflow
        0 SET f 10.5 EX 5 => +OK
        0 INCRBYFLOAT f 0.1 => $4 10.6
        0 INCRBYFLOAT f 5e3 => $6 5010.6
        0 INCRBYFLOAT f inf => -ERR increment would produce NaN or Infinity
        0 INCRBYFLOAT f x => -ERR value is not a valid float
        0 INCRBYFLOAT third 0.1 => $3 0.1
        0 INCRBYFLOAT third 0.2 => $3 0.3
        0 INCRBYFLOAT third 1e30 => $31 1000000000000000000000000000000
        0 TTL f => :5
        0 INCR f => -ERR value is not an integer or out of range
        0 SET z 007 => +OK
        0 INCR z => -ERR value is not an integer or out of range",
    );
}

#[test]
fn sets_and_sorted_sets_work_as_in_redis() {
    play(
        "0 SADD s a b a => :2
        0 SMISMEMBER s a x => *2 :1 :0
        0 SREM s a x => :1
        0 SPOP s 5 => *1 $1 b
        0 TYPE s => +none
        0 ZADD z 2 b 1 a 3 c 1.5 b => :3
        0 ZADD z GT CH 0 a 4 c -inf d => :2
        0 ZADD z NX XX 1 a => -ERR XX and NX options at the same time are not compatible
        0 ZADD z 1e999 a => -ERR value is not a valid float
        0 ZINCRBY z inf d => -ERR resulting score is not a number (NaN)
        0 ZRANGE z 0 -1 WITHSCORES => *8 $1 d $4 -inf $1 a $1 1 $1 b $3 1.5 $1 c $1 4
        0 ZRANGE z (4 -inf BYSCORE REV LIMIT 1 1 => *1 $1 a
        0 ZRANGE z 0 1 REV => *2 $1 c $1 b
        0 ZREVRANK z a => :2
        0 ZCOUNT z (1 4 => :2
        0 ZREMRANGEBYSCORE z -inf 1 => :2
        0 ZPOPMIN z => *2 $1 b $3 1.5
        0 ZINCRBY z 1e30 c => $5 1e+30
        0 SADD z a => -WRONGTYPE Operation against a key holding the wrong kind of value
        0 RPUSH l a b a c a => :5
        0 LREM l -2 a => :2
        0 LSET l -1 z => +OK
        0 RPOP l 2 => *2 $1 z $1 b
        0 LPOP l => $1 a
        0 LPOP l 1 => *-1
        0 LPUSHX l a => :0
        0 RPUSH l a => :1
        0 RPUSHX l c => :2
        0 LINSERT l AFTER a b => :3
        0 LINSERT l BEFORE x b => :-1
        0 LRANGE l 0 -1 => *3 $1 a $1 b $1 c
        0 HINCRBYFLOAT h f 0.1 => $3 0.1
        0 HINCRBYFLOAT h f 0.2 => $3 0.3
        0 HSTRLEN h f => :3
        0 ZADD n 0 a 0 b 0 c => :3
        0 ZRANGEBYLEX n (a + => *2 $1 b $1 c
        0 ZREVRANGEBYLEX n + - LIMIT 0 1 => *1 $1 c
        0 ZREMRANGEBYLEX n - [a => :1
        0 ZLEXCOUNT n - + => :2",
    );
}

#[test]
fn a_large_collection_keeps_its_expiry_and_ends_with_its_last_element() {
    let members: Vec<String> = (0..40).map(|number| number.to_string()).collect();
    let all = members.join(" ");
    play(&format!(
        "0 SADD s {all} => :40
        0 SCARD s => :40
        0 EXPIRE s 10 => :1
        1 SADD s x => :1
        1 TTL s => :9
        1 SADD s {} => -OOM command not allowed when used memory > 'maxmemory'.
        1 RENAME s t => +OK
        1 SREM t {all} => :40
        1 SREM t x => :1
        1 EXISTS t => :0",
        "y".repeat(9_900)
    ));
}

/// What a key holds after two sides of a partition have run these commands, each at its own time, and met again.
fn met(one: &str, other: &str) -> Option<i64> {
    let start = Instant::from_millis(1_000);
    let held = [one, other].map(|commands| {
        let mut store = store(start);
        for line in commands.split(", ") {
            let (seconds, command) = line.split_once(' ').expect(line);
            let words: Vec<&[u8]> = command.split(' ').map(str::as_bytes).collect();
            let now = start + Duration::from_secs(seconds.parse().expect(line));
            let writer = Some(Writer { id: now.as_nanos(), ..store.writer(now) });
            Database { store: &mut store, now, unix_ms: 0, place: KeyHash(5), number: 0, copies: 1, writer }
                .run(&words);
        }
        let key = inline_key(0, b"k");
        store.entries().find(KeyHash(5), &key).expect("there is a value").content().value().to_vec()
    });
    let joined = join(&inline_key(0, b"k"), &held[0], &held[1])?;
    Some(Counter::decode(&joined[1..]).expect("it is a counter").value())
}

#[test]
fn counters_that_begin_on_both_sides_of_a_partition_count_everything() {
    for (one, other, expected) in [
        ("0 INCR k, 0 EXPIRE k 9", "1 INCRBY k 2", Some(3)),
        ("0 SET k 0 NX EX 9, 0 INCR k", "1 SET k 0 NX EX 9, 1 INCRBY k 2", Some(3)),
        ("0 SETEX k 9 0, 0 INCR k", "1 INCRBY k 2", Some(3)),
        ("0 SET k 5 NX, 0 INCR k", "1 SETNX k 5, 1 INCRBY k 2", Some(8)),
        ("0 INCR k, 0 EXPIRE k 1, 2 INCR k", "3 INCRBY k 2", Some(3)),
        ("0 SET k 5", "1 SET k 6", None),
        ("0 SET k 5, 0 SET k 0, 0 INCR k", "1 SET k 0, 1 INCR k", None),
        ("0 INCR k, 0 DEL k, 0 INCR k", "1 INCR k", None),
    ] {
        assert_eq!(met(one, other), expected, "{one} and {other}");
    }
}

#[test]
fn hashes_have_fields() {
    play(
        "0 HSET h a 1 b 2 => :2
        0 HSET h a 3 c 4 => :1
        0 HGET h a => $1 3
        0 HMGET h a x => *2 $1 3 $-1
        0 HGETALL h => *6 $1 a $1 3 $1 b $1 2 $1 c $1 4
        0 HINCRBY h b 5 => :7
        0 HLEN h => :3
        0 HDEL h a x => :1
        0 HEXISTS h a => :0
        0 HSETNX h b 1 => :0
        0 HSET h a => -ERR wrong number of arguments for 'hset' command
        0 TYPE h => +hash
        0 GET h => -WRONGTYPE Operation against a key holding the wrong kind of value
        0 SET h v => +OK
        0 HGET h a => -WRONGTYPE Operation against a key holding the wrong kind of value
        0 DEL h => :1
        0 HMSET h a 1 => +OK
        0 HDEL h a => :1
        0 EXISTS h => :0
        0 HGETALL h => *0",
    );
}

#[test]
fn keys_are_renamed_with_everything_that_they_have() {
    play(
        "0 RENAME k n => -ERR no such key
        0 SET k v EX 10 => +OK
        0 RENAME k k => +OK
        0 RENAME k n => +OK
        0 EXISTS k => :0
        0 GET n => $1 v
        0 TTL n => :10
        0 HSET h a 1 => :1
        0 RENAMENX h n => :0
        0 RENAME h n => +OK
        0 HGET n a => $1 1
        0 TTL n => :-1
        0 RENAMENX n m => :1
        0 COPY missing missing => -ERR source and destination objects are the same
        0 COPY m m => -ERR source and destination objects are the same
        0 COPY m n => :1
        0 COPY m n => :0
        0 COPY m n REPLACE => :1
        0 COPY x n => :0
        0 COPY m n DB 5 => -ERR syntax error
        0 SWIMRING.DUMP x => $-1
        0 SWIMRING.RESTORE m abc -1 NX => :0",
    );
}

#[test]
fn each_command_on_one_key_has_a_handler_in_its_family() {
    let now = Instant::ORIGIN;
    for spec in table::COMMANDS.iter().filter(|spec| spec.keys == table::Keys::One) {
        let mut command = vec![spec.name, "k"];
        command.resize(spec.arity.unsigned_abs().into(), "1");
        if spec.name == "LINSERT" {
            command[2] = "AFTER";
        }
        assert_ne!(run_at(&mut store(now), now, &command), syntax_error(), "{command:?}");
    }
}

#[test]
fn lists_have_two_ends() {
    play(
        "0 LPUSH l a b => :2
        0 RPUSH l c => :3
        0 LRANGE l 0 -1 => *3 $1 b $1 a $1 c
        0 LINDEX l -1 => $1 c
        0 LINDEX l 3 => $-1
        0 LTRIM l 1 9 => +OK
        0 LLEN l => :2
        0 TYPE l => +list
        0 LTRIM l 5 9 => +OK
        0 EXISTS l => :0",
    );
}

#[test]
fn a_full_store_says_so_in_the_words_of_redis() {
    let long = "x".repeat(9_000);
    play(&format!(
        "0 SET a {long} => +OK
        0 SET b {long} => -OOM command not allowed when used memory > 'maxmemory'.
        0 GET b => $-1"
    ));
}

/// Runs a command at a moment of the node's clock. The time of day is 1,000 s ahead of that.
fn run_at(store: &mut Replica<()>, now: Instant, command: &[&str]) -> Reply {
    let unix_ms = 1_000_000 + (now.as_nanos() / 1_000_000) as i64;
    let words: Vec<&[u8]> = command.iter().map(|word| word.as_bytes()).collect();
    Database { store, now, unix_ms, place: KeyHash(5), number: 0, copies: 1, writer: None }.run(&words)
}

#[test]
fn the_same_time_of_day_is_neither_later_nor_earlier() {
    let mut store = store(Instant::ORIGIN);
    run_at(&mut store, Instant::from_nanos(1_500_000), &["SET", "k", "v", "EXAT", "2000"]);
    for now in [2_100_000, 3_900_000].map(Instant::from_nanos) {
        for option in ["GT", "LT"] {
            assert_eq!(run_at(&mut store, now, &["EXPIREAT", "k", "2000", option]), Reply::Integer(0));
        }
    }
    assert_eq!(run_at(&mut store, Instant::from_millis(4), &["PEXPIREAT", "k", "2000001", "GT"]), Reply::Integer(1));
}

#[test]
fn a_long_key_is_refused_unless_it_is_stored_already() {
    let now = Instant::ORIGIN;
    let mut store = store(now);
    let key = "k".repeat(2_000);
    let refused = Reply::error("a key has 1 to 1,024 bytes");
    assert_eq!(run_at(&mut store, now, &["SET", &key, "v"]), refused);
    assert_eq!(run_at(&mut store, now, &["RENAME", "k", &key]), refused);
    let terms = WriteOptions { expires: None, copies: 0, awaits_copies: false };
    store.put(now, KeyHash(5), KeyValue::new(&inline_key(0, key.as_bytes()), &[STRING]), terms).unwrap();
    assert_eq!(run_at(&mut store, now, &["DEL", &key]), Reply::Integer(1));
}

#[test]
fn reading_and_shrinking_collections_takes_no_room_from_writes() {
    let now = Instant::ORIGIN;
    let mut store = store(now);
    let members: Vec<String> = (0..313).map(|member| member.to_string()).collect();
    let members: Vec<&str> = members.iter().map(String::as_str).collect();
    assert_eq!(run_at(&mut store, now, &[&["SADD", "too many"], &members[..]].concat()), full());
    // A new collection is one value, like an imported one. Open, each of these takes half of the store.
    let keys: Vec<String> = (0..4).map(|key| format!("s{key}")).collect();
    for key in &keys {
        run_at(&mut store, now, &[&["SADD", key], &members[..180]].concat());
    }
    let stored_bytes = store.entries().bytes();
    for key in &keys {
        assert_eq!(run_at(&mut store, now, &["SISMEMBER", key, "7"]), Reply::Integer(1));
        assert_eq!(run_at(&mut store, now, &["SREM", key, "7"]), Reply::Integer(1));
    }
    let entries = store.entries().group(store.entries().group_of(KeyHash(5)));
    assert_eq!(entries.iter().filter(|entry| entry.collection().is_some()).count(), keys.len());
    assert!(store.entries().bytes() < stored_bytes);
    assert!(keys.iter().all(|key| run_at(&mut store, now, &["SCARD", key]) == Reply::Integer(179)));
    assert_eq!(run_at(&mut store, now, &["SADD", "s0", "new"]), Reply::Integer(1));
    assert_eq!(run_at(&mut store, now, &["SADD", "s1", "new"]), full());
}

#[test]
fn commands_that_walk_a_collection_count_as_work() {
    let now = Instant::ORIGIN;
    let mut store = store(now);
    run_at(&mut store, now, &[&["RPUSH", "list"], &[""; 50][..]].concat());
    run_at(&mut store, now, &["SADD", "set", "x"]);
    run_at(&mut store, now, &["LLEN", "list"]);
    for command in [&["LREM", "list", "0", "x"][..], &["COPY", "list", "set"], &["SRANDMEMBER", "set", "-50"]] {
        let before = store.worked();
        run_at(&mut store, now, command);
        assert!(store.worked() - before >= 5_000, "{command:?}");
    }
}
