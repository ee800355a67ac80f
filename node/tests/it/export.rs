//! `swimring data export` and `swimring data import` at real nodes.

use std::fs;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use swimring::membership::codec::Blob;
use swimring::proto::redis::stored_key;
use swimring::proto::store::entity::Entity;
use swimring::rdb::{Item, Reader, Record, Writer};
use swimring::server::admin::{Admin, AdminAddress};
use swimring::server::readiness::Departure;
use swimring::{Copies, Encoding, Method, Store, Turn};

use crate::harness::pair::Pair;
use crate::harness::process::assert_fails;
use crate::harness::redis::{REDIS, RedisClient, RedisServer, served, talk};
use crate::harness::testbed::start_all;
use crate::harness::{TIMEOUT, Testbed, swimring, text, wait_for_agreement, wait_until};

fn data(admin: &Path, arguments: &[&str]) -> Command {
    let mut command = swimring();
    command.arg("data").args(arguments).arg("--admin").arg(admin).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

fn run(admin: &Path, arguments: &[&str]) -> Output {
    data(admin, arguments).output().expect("the command runs")
}

/// The JSON of a command that has to end with this exit code.
#[track_caller]
fn report(admin: &Path, arguments: &[&str], code: i32) -> Value {
    let output = run(admin, &[arguments, &["--json"]].concat());
    assert_eq!(output.status.code(), Some(code), "{} {}", text(&output.stdout), text(&output.stderr));
    serde_json::from_slice(&output.stdout).expect("the output is JSON")
}

fn text_record(key: &str, value: &[u8]) -> Record {
    let key = Blob(stored_key(0, key.as_bytes()));
    let value = Blob([&[0], value].concat());
    Record { key, value, expires_ms: None, copies: None }
}

fn file_of(records: &[Record]) -> Vec<u8> {
    let mut writer = Writer::new(Vec::new(), 0).expect("memory takes everything");
    for record in records {
        writer.write(record).expect("memory takes everything");
    }
    writer.finish().expect("memory takes everything")
}

pub(crate) fn sorted_records(file: &[u8]) -> Vec<Record> {
    let mut reader = Reader::new(file).expect("the header is valid");
    let mut records = Vec::new();
    while let Some(Item::Record(record)) = reader.read().expect("the file is valid") {
        records.push(record);
    }
    records.sort_by(|one, other| one.key.0.cmp(&other.key.0));
    records
}

fn drafts(testbed: &Testbed) -> usize {
    let names = fs::read_dir(&testbed.path).expect("the directory exists").flatten().map(|file| file.file_name());
    names.filter(|name| name.to_string_lossy().ends_with(".partial")).count()
}

#[test]
fn a_cluster_with_another_ca_gets_everything_and_keeps_what_it_has_unless_told_otherwise() {
    let old = Testbed::new();
    let new = Testbed::new();
    let [a, _b] = old.cluster(REDIS);
    let [c, d] = new.cluster(REDIS);
    let sets: String = (0..100).map(|key| format!("SET k{key} v{key}\n")).collect();
    talk(&a, &(sets + "SET {u}:s old EX 600\nHSET {u}:h f v\nINCRBY n 41\nDEL k0\nSELECT 15\nRPUSH l a b"));
    assert!((0..20).all(|key| a.put(&format!("plain{key}"), "value") == 204));
    let file = old.path_to("backup.rdb");
    assert_eq!(report(&a.admin, &["export", &file], 0), json!({ "redis_keys": 103, "other_values": 20 }));
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(drafts(&old), 0);

    talk(&c, "SET k1 mine");
    let imported = report(&c.admin, &["import", &file], 0);
    assert_eq!(imported, json!({ "imported": 122, "kept": 1, "expired": 0, "skipped": 0, "reasons": [] }));
    let answers = talk(&d, "MGET k0 k1 k99\nHGET {u}:h f\nINCR n\nSELECT 15\nLRANGE l 0 -1");
    assert_eq!(answers, "*3 $-1 $4 mine $3 v99 $1 v :42 +OK *2 $1 a $1 b");
    assert!((500..=600).contains(&talk(&d, "TTL {u}:s")[1..].parse().unwrap()));
    assert_eq!(report(&d.admin, &["import", "--replace", &file], 0)["imported"], 123);

    // The import has waited for the copies.
    drop(c);
    d.wait_for_state("a", "down");
    assert_eq!(talk(&d, "GET k1\nDBSIZE"), "$2 v1 :102");
    assert!((0..20).all(|key| d.get(&format!("plain{key}")).as_deref() == Some("value")));
    assert!(report(&d.admin, &[], 0)["entries"].as_u64() >= Some(123), "`swimring data` still shows the counts");
}

#[test]
fn each_value_is_exported_once_from_many_pages_while_keys_move() {
    let testbed = Testbed::new();
    let [a, b, _c] = testbed.cluster(REDIS);
    let small = (0..3_000).map(|key| text_record(&format!("k{key}"), &[1; 1_000]));
    let together = (0..1_500).map(|key| text_record(&format!("{{tag}}{key}"), &[2; 1_000]));
    let large = (0..4).map(|key| text_record(&format!("large{key}"), &vec![3; 2 << 20]));
    let file = file_of(&small.chain(together).chain(large).collect::<Vec<_>>());
    let mut import = data(&a.admin, &["import", "-"]).stdin(Stdio::piped()).spawn().unwrap();
    import.stdin.take().unwrap().write_all(&file).unwrap();
    assert_eq!(text(&import.wait_with_output().unwrap().stdout), "imported 4504 values\n");
    for change in ["/cordon", "/uncordon"] {
        // The pipe is full after the first page, so the others are read under another ring.
        let mut export = data(&a.admin, &["export", "-"]).spawn().unwrap();
        let mut first = [0; 1];
        std::io::Read::read_exact(export.stdout.as_mut().unwrap(), &mut first).unwrap();
        assert_eq!(b.admin_http("POST", change, b"").status, 204);
        let output = export.wait_with_output().unwrap();
        assert!(output.status.success(), "{}", text(&output.stderr));
        assert!(sorted_records(&[&first, &*output.stdout].concat()) == sorted_records(&file), "after {change}");
    }
}

#[test]
fn an_export_continues_after_a_large_tag_has_left_its_owner() {
    let testbed = Testbed::new();
    let nodes: [_; 3] = testbed.cluster(REDIS);
    let admin = &nodes[0].admin;
    let file = file_of(&Vec::from_iter((0..2_000).map(|key| text_record(&format!("{{tag}}{key}"), &[2; 1_000]))));
    let mut import = data(admin, &["import", "-"]).stdin(Stdio::piped()).spawn().unwrap();
    import.stdin.take().unwrap().write_all(&file).unwrap();
    assert!(import.wait_with_output().unwrap().status.success());
    // One of them owns the tag.
    for node in &nodes {
        let mut export = data(admin, &["export", "-"]).spawn().unwrap();
        let mut first = [0; 1];
        std::io::Read::read_exact(export.stdout.as_mut().unwrap(), &mut first).unwrap();
        assert_eq!(node.admin_http("POST", "/cordon", b"").status, 204);
        wait_until("the cordoned node has no values", || report(&node.admin, &[], 0)["entries"] == 0);
        let output = export.wait_with_output().unwrap();
        assert!(output.status.success(), "{}", text(&output.stderr));
        assert!(sorted_records(&[&first, &*output.stdout].concat()) == sorted_records(&file));
        assert_eq!(node.admin_http("POST", "/uncordon", b"").status, 204);
    }
}

#[test]
fn values_come_back_from_files_that_were_set_aside_and_replace_others_only_with_consent() {
    let testbed = Testbed::new();
    let directory = testbed.path_to("values");
    let start = || testbed.node("a", &[], &[REDIS, &["--save", &directory]].concat());
    let mut node = start();
    served(&node, "GET changed");
    talk(&node, "SET changed old\nSET deleted old\nSET brief v EX 600\nRPUSH list a b");
    assert_eq!(node.put("plain", "value"), 204);
    node.stop();
    let mut aside = String::new();
    for file in Vec::from_iter(fs::read_dir(&directory).unwrap().map(|file| file.unwrap().path())) {
        if file.extension().is_some_and(|extension| extension == "values") {
            aside = format!("{}.aside-1", file.display());
            fs::rename(file, &aside).unwrap();
        }
    }
    let node = start();
    served(&node, "GET changed");
    talk(&node, "SET deleted new\nDEL deleted\nSET changed new");

    let no_node = testbed.path.join("none.sock");
    wait_until("the latest versions of both sets are exported", || {
        let both = run(&no_node, &["export", "-", "--from", &directory, "--from", &aside]);
        let records = if both.status.success() { sorted_records(&both.stdout) } else { Vec::new() };
        records.len() == 4 && records.contains(&text_record("changed", b"new"))
    });
    let file = testbed.path_to("rescued.rdb");
    assert!(text(&run(&no_node, &["export", &file, "--from", &directory]).stderr).contains(".aside-1"));
    assert_fails(&run(&node.admin, &["export", &aside]), 2, "--from");
    assert_eq!(
        report(&no_node, &["export", &file, "--from", &aside], 0),
        json!({ "redis_keys": 4, "other_values": 1 })
    );

    for (typed, code, value) in [("\n", 3, "$3 new"), ("y\n", 0, "$3 old")] {
        let (mut keyboard, terminal) = crate::development::terminal().unwrap();
        keyboard.write_all(typed.as_bytes()).unwrap();
        let mut import = data(&node.admin, &["import", "--replace", &file]);
        import.stdin(terminal.try_clone().unwrap()).stderr(terminal);
        assert_eq!(import.output().unwrap().status.code(), Some(code));
        assert_eq!(talk(&node, "GET changed"), value);
    }
    assert_eq!(talk(&node, "LRANGE list 0 -1"), "*2 $1 a $1 b");
    assert!((400..=600).contains(&talk(&node, "TTL brief")[1..].parse().unwrap()));
    assert_eq!(node.get("plain").as_deref(), Some("value"));

    fs::write(&aside, "damaged").unwrap();
    report(&no_node, &["export", &file, "--from", &aside], 1);
}

fn serve_admin(pair: &Pair) -> PathBuf {
    let socket = pair.testbed.path.join("admin.sock");
    pair.runtime.block_on(async {
        let listener = AdminAddress::Socket(socket.clone()).bind().await.expect("the path is free");
        let admin = Admin::new(pair.one.clone(), 2, Departure::default());
        admin.serve(listener, Path::new("")).expect("a socket needs no token");
    });
    socket
}

#[test]
fn a_restored_entity_has_its_timers_and_is_not_merged_with_the_value_that_it_replaces() {
    /// Counts, sets a timer, and returns the count.
    const STEP: Method<u32, (), u32> = Method::new("step");
    let step = |count: &mut u32, (), turn: &mut Turn<u32>| {
        turn.later(1_000 * TIMEOUT, STEP, ());
        *count += 1;
        *count
    };
    let pair = Pair::new(|builder| builder.store(Store::default()).method(STEP, step).merge("steps", u32::max));
    let socket = serve_admin(&pair);
    let file = pair.testbed.path_to("steps.rdb");
    let key = pair.key_owned_by(&pair.two);
    let map = pair.one.map::<str, u32>("steps").copies(Copies::Before(1));
    let step = || pair.runtime.block_on(map.call(STEP, &key, &())).unwrap();
    step();
    report(&socket, &["export", &file], 0);
    assert_eq!([step(), step()], [2, 3]);
    report(&socket, &["import", "--replace", &file], 0);
    pair.runtime.block_on(pair.two.cordon(true));
    assert_eq!(step(), 2);
    let records = sorted_records(&run(&socket, &["export", "-"]).stdout);
    assert_eq!(Entity::of(&records[0].value.0).notes().timers.len(), 2);
}

#[test]
fn values_of_maps_are_restored_in_both_encodings() {
    let pairs = [(); 2].map(|()| Pair::new(|builder| builder.store(Store::default())));
    let sockets = pairs.each_ref().map(serve_admin);
    // Each key gets another encoding in the second cluster than in the first.
    for (pair, number) in pairs.iter().zip(0..) {
        for key in 0..20 - 10 * number {
            let encoding = if (key + number) % 2 == 0 { Encoding::Named } else { Encoding::Positional };
            let map = pair.two.map::<str, u32>("carts").encoding(encoding);
            pair.runtime.block_on(map.put(&key.to_string(), &(key + 100 * number))).unwrap();
        }
    }
    let file = pairs[0].testbed.path_to("maps.rdb");
    let new = &pairs[1];
    assert_eq!(report(&sockets[0], &["export", &file], 0)["other_values"], 20);
    let value = |key: u32| new.runtime.block_on(new.two.map::<str, u32>("carts").get(&key.to_string())).unwrap();
    assert_eq!(report(&sockets[1], &["import", &file], 0)["kept"], 10);
    assert!((0..20).all(|key| value(key) == Some(if key < 10 { key + 100 } else { key })));
    assert_eq!(report(&sockets[1], &["import", "--replace", &file], 0)["imported"], 20);
    assert!((0..20).all(|key| value(key) == Some(key)));
}

#[test]
fn a_damaged_file_imports_nothing_and_what_is_left_out_is_named() {
    let testbed = Testbed::new();
    let node = testbed.node("a", &[], &["--max-entries", "2"]);
    let file = testbed.path_to("dump.rdb");
    let whole = file_of(&["a", "b"].map(|key| text_record(key, &vec![0; 1 << 20])));
    fs::write(&file, [&whole[..whole.len() - 8], b"checksum"].concat()).unwrap();
    assert_fails(&run(&node.admin, &["import", &file]), 1, "checksum");
    assert_fails(&run(&node.admin, &["import", &testbed.path_to("missing")]), 2, "missing");
    assert_eq!(report(&node.admin, &[], 0)["entries"], 0);

    let body = b"\x0f\x06events\0\0\0\0\x01\x05group\0\0\0\0\xfd\x01\0\0\0\0\x03old\0\0\x01a\0\0\x01b\0\0\x01c\0";
    fs::write(&file, [b"REDIS0009", &body[..], b"\xff\0\0\0\0\0\0\0\0"].concat()).unwrap();
    let imported = report(&node.admin, &["import", &file], 1);
    assert_eq!(["imported", "expired", "skipped"].map(|field| imported[field].as_u64()), [2, 1, 2].map(Some));
    let named = |at: usize| json!([imported["reasons"][at]["reason"], imported["reasons"][at]["names"]]);
    assert_eq!(
        [0, 1].map(named),
        [json!(["stream", ["\"events\" in database 0"]]), json!(["full", ["\"c\" in database 0"]])]
    );
}

#[test]
fn an_export_that_fails_or_is_interrupted_leaves_the_last_file() {
    let testbed = Testbed::new();
    // The error has to name the member, and any text may contain "b".
    let [a, b] = start_all(["n0", "n1"], |name, seeds| testbed.node(name, seeds, REDIS));
    wait_for_agreement(&[&a, &b], 2);
    let file = testbed.write("backup.rdb", "last");
    assert_fails(&run(&a.admin, &["export", &testbed.path_to("missing/backup.rdb")]), 2, "missing");
    b.signal(Signal::STOP);
    assert_fails(&run(&a.admin, &["export", &file]), 3, "n1");
    a.wait_for_state("n1", "down");
    report(&a.admin, &["export", "--allow-dead", &testbed.path_to("rest.rdb")], 0);
    a.signal(Signal::STOP);
    let export = data(&a.admin, &["export", &file]).spawn().unwrap();
    wait_until("the export begins", || drafts(&testbed) == 1);
    kill_process(Pid::from_child(&export), Signal::INT).unwrap();
    assert_fails(&export.wait_with_output().unwrap(), 1, "interrupted");
    assert_eq!(fs::read_to_string(&file).unwrap(), "last");
    assert_eq!(drafts(&testbed), 0);
}

/// Collections that are small enough for packed encodings, and too large for them.
const FILL: &str = "local values = {'', 'text', 0, -1, 200, -5000, 70000, -9000000, '5000000000', string.rep('ab', 40)}
    for _, size in ipairs({1, 9, 3000}) do for at = 1, size do
        local value = values[at % #values + 1]
        redis.call('SET', 'text' .. at, value, 'PXAT', '4102444800000')
        redis.call('RPUSH', 'list' .. size, value)
        redis.call('HSET', 'hash' .. size, at, value)
        redis.call('SADD', 'set' .. size, 'm' .. at)
        redis.call('SADD', 'numbers' .. size, at * at * at)
        redis.call('ZADD', 'sorted' .. size, at == 2 and '-inf' or at / 3, at)
        redis.call('XADD', 'stream' .. size, at * at .. '-' .. at % 3, 'f' .. at % 2, value)
    end end
    redis.call('XDEL', 'stream9', '4-2')
    redis.call('XTRIM', 'stream1', 'MAXLEN', 0)
    for length = 16370, 16385 do redis.call('RPUSH', 'long', string.rep('x', length)) end
    redis.call('SELECT', 15)
    redis.call('SET', 'other', 'database')";

#[test]
#[ignore = "needs redis-server 7.0 or later"]
fn redis_has_the_same_data_after_a_trip_through_a_cluster() {
    let here = Testbed::new();
    let there = Testbed::new();
    let [a, b] = here.cluster(REDIS);
    let start_redis = |testbed| RedisServer::start("redis-server", testbed, &["--enable-debug-command", "yes"]);
    let mut server = start_redis(&here);
    let redis = &mut server.client;
    assert_eq!(redis.ask(&["EVAL", FILL, "0"]), "$-1");
    let digest = redis.ask(&["DEBUG", "DIGEST"]);
    // Earlier releases of Redis refuse some of these.
    for command in [
        "XADD events IDMP producer message * f v",
        "XADD events 9999999999999-1 f v",
        "XGROUP CREATE events group 0",
        "XREADGROUP GROUP group consumer STREAMS events >",
        "XNACK events group FAIL IDS 1 9999999999999-1",
        "HSETEX fields EX 999 FIELDS 1 f v",
        &format!("HSETEX long-fields EX 999 FIELDS 1 f {}", "v".repeat(999)),
        "ARSET array 0 text 1 1.5 a-text-that-is-longer",
    ] {
        println!("{:?}", redis.call(&Vec::from_iter(command.split(' '))));
    }
    assert_eq!(redis.ask(&["SAVE"]), "+OK");
    let imported = report(&a.admin, &["import", &here.path_to("dump.rdb")], 1);
    println!("{imported}");
    assert_eq!(a.put("not-for-redis", "v"), 204);
    assert_eq!(talk(&b, "HGET hash9 4"), "$3 200");
    assert_eq!(report(&b.admin, &["export", &there.path_to("dump.rdb")], 0)["redis_keys"], imported["imported"]);
    let mut loaded = start_redis(&there);
    assert_eq!(loaded.client.ask(&["DEBUG", "DIGEST"]), digest);
    let left = loaded.client.call(&["TTL", "text1"]).number().unwrap();
    let expires = time::OffsetDateTime::now_utc().unix_timestamp() + left;
    assert!((expires - 4_102_444_800).abs() < 5, "{expires}");
}

#[test]
fn large_collections_of_each_kind_are_exported_in_pieces_and_come_back_as_they_were() {
    let testbed = Testbed::new();
    let [a, b] = testbed.cluster(REDIS);
    let mut client = RedisClient::of(&a);
    for number in 1..=700 {
        let text = format!("{number:03}").repeat(1_000 + number % 7);
        let number = number.to_string();
        client.call(&["RPUSH", "list", &text]);
        client.call(&["HSET", "hash", &number, &text]);
        client.call(&["SADD", "set", &text]);
        client.call(&["ZADD", "zset", &number, &text]);
        client.call(&["XADD", "stream", &number, "field", &text]);
    }
    let reads =
        ["LRANGE list 0 -1", "HGETALL hash", "SMEMBERS set", "ZRANGE zset 0 -1 WITHSCORES", "XRANGE stream - +"];
    let mut read_all = || reads.map(|read| client.call(&Vec::from_iter(read.split(' '))));
    let before = read_all();
    let file = &testbed.path_to("backup.rdb");
    assert_eq!(report(&b.admin, &["export", file], 0)["redis_keys"], 5);
    assert_eq!(talk(&a, "FLUSHALL"), "+OK");
    report(&a.admin, &["import", file], 0);
    assert!(read_all() == before);
}
