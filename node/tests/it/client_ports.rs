//! Clients of a node that starts, stops or restarts: they wait, or go to another node, but never get an error.

use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;

use rustix::process::Signal;

use crate::harness::redis::{REDIS, RedisClient, talk, wait_for_answer};
use crate::harness::{Node, Testbed, http_request};

/// How the increments of one client have ended.
struct Increments {
    /// The answer was a number.
    counted: usize,
    /// The connection ended before the answer.
    cut_off: usize,
    /// All other answers.
    errors: Vec<String>,
}

/// Increments a key at any of the nodes until `is_over`, and never repeats a command.
fn count(key: &str, nodes: &[String], is_over: &AtomicBool) -> Increments {
    let mut counted = 0;
    let mut cut_off = 0;
    let mut errors = Vec::new();
    let mut client = None::<RedisClient>;
    let mut turns = nodes.iter().cycle();
    while !is_over.load(SeqCst) {
        let Some(open) = client.as_mut().filter(|client| !client.is_closed()) else {
            client = RedisClient::connect(turns.next().expect("there are nodes"));
            continue;
        };
        match open.try_ask(&format!("INCR {key}")) {
            Some(answer) if answer.starts_with(':') => counted += 1,
            Some(answer) => errors.push(answer),
            None => cut_off += 1,
        }
    }
    Increments { counted, cut_off, errors }
}

/// Stops a node, starts it again at the same addresses, and waits until it is ready.
pub(crate) fn restart(testbed: &Testbed, node: &mut Node, name: &str, seed: &str) {
    node.stop();
    let redis = node.redis.clone().expect("it serves Redis clients");
    let options = ["--listen", &node.gossip.clone(), "--redis", &redis, "--seed", seed];
    *node = testbed.node(name, &[], &options);
    node.wait_for_readyz(200);
}

#[test]
fn no_client_gets_an_error_while_all_nodes_are_restarted() {
    let testbed = Testbed::new();
    let [mut a, mut b, mut c] = testbed.cluster(REDIS);
    let nodes: Arc<[String]> = [&a, &b, &c].map(|node| node.redis.clone().expect("it serves Redis clients")).into();
    let is_over = Arc::new(AtomicBool::new(false));
    let clients = [0, 1, 2, 3, 4, 5].map(|client| {
        let nodes = Arc::clone(&nodes);
        let is_over = Arc::clone(&is_over);
        std::thread::spawn(move || count(&format!("count:{client}"), &nodes, &is_over))
    });
    let seeds = [a.gossip.clone(), b.gossip.clone()];
    for (node, name, seed) in [(&mut c, "c", 0), (&mut b, "b", 0), (&mut a, "a", 1)] {
        restart(&testbed, node, name, &seeds[seed]);
    }
    is_over.store(true, SeqCst);
    for (client, thread) in clients.into_iter().enumerate() {
        let Increments { counted, cut_off, errors } = thread.join().expect("the client does not panic");
        assert!(errors.is_empty(), "{errors:?}");
        let stored = talk(&a, &format!("GET count:{client}"));
        let stored: usize = stored.split(' ').next_back().and_then(|count| count.parse().ok()).expect("it is a number");
        assert!(
            (counted..=counted + cut_off).contains(&stored),
            "{counted} counted, {cut_off} cut off, {stored} stored"
        );
    }
}

#[test]
fn a_starting_node_holds_commands_until_it_has_joined() {
    let testbed = Testbed::new();
    let a = testbed.node("a", &[], REDIS);
    wait_for_answer(&a, "SET k v", "+OK");
    let b = testbed.node("b", &[&a], REDIS);
    let by_http = std::thread::spawn({
        let stream = b.http_stream();
        move || http_request(stream, "PUT", "/kv/k", &[], b"v").expect("the node answers").status
    });
    assert_eq!(talk(&b, "KEYS *\nGET k"), "*1 $1 k $1 v");
    assert_eq!(by_http.join().expect("the client does not panic"), 204);
}

#[test]
fn the_first_message_of_a_starting_node_reaches_the_subscribers_of_others() {
    let testbed = Testbed::new();
    let a = testbed.node("a", &[], REDIS);
    wait_for_answer(&a, "SET k v", "+OK");
    let mut subscriber = RedisClient::of(&a);
    assert_eq!(subscriber.try_ask("SUBSCRIBE room").as_deref(), Some("*3"));
    let b = testbed.node("b", &[&a], REDIS);
    // The count omits a member that answers late, so only the message itself shows that it has arrived.
    assert!(talk(&b, "PUBLISH room hello").starts_with(':'));
    assert!(std::iter::from_fn(|| subscriber.line()).any(|line| line == "hello"));
}

#[test]
fn a_client_that_asks_for_it_is_told_to_move_before_the_node_stops() {
    let testbed = Testbed::new();
    let mut a = testbed.node("a", &[], REDIS);
    wait_for_answer(&a, "SET k 1", "+OK");
    let mut client = RedisClient::of(&a);
    assert!(client.try_ask("HELLO 3").is_some_and(|answer| answer.starts_with('%')));
    while client.line().is_some_and(|line| line != "*0") {}
    let wish = "CLIENT MAINT_NOTIFICATIONS ON moving-endpoint-type";
    // This type asks for the address of another node.
    assert!(client.try_ask(&format!("{wish} internal-ip")).is_some_and(|answer| answer.starts_with("-ERR unknown")));
    assert_eq!(client.try_ask(&format!("{wish} none")).as_deref(), Some("+OK"));
    a.signal(Signal::TERM);
    assert_eq!(client.lines(6), ">4 $6 MOVING :1 :1 _");
    assert_eq!(client.try_ask("INCR k").as_deref(), Some(":2"), "commands under way are still answered");
    assert_eq!(client.line(), None);
    assert_eq!(a.wait_for_exit(), Some(0), "{}", a.log());
}

/// Wraps a command so that it inherits this listener as descriptors 3 and 4, as from a service manager.
pub(crate) fn pass(listener: &TcpListener, command: &Command) -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-c", "exec 3<&0 4<&0 </dev/null; export LISTEN_PID=$$; exec \"$@\"", "sh"]);
    shell.arg(command.get_program()).args(command.get_args()).env("LISTEN_FDS", "1").env("LISTEN_FDNAMES", "redis");
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => shell.env(name, value),
            None => shell.env_remove(name),
        };
    }
    shell.stdin(Stdio::from(OwnedFd::from(listener.try_clone().expect("the socket can be passed on"))));
    shell
}

#[test]
fn new_connections_wait_for_the_next_process_if_the_service_manager_holds_the_socket() {
    let testbed = Testbed::new();
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let address = listener.local_addr().expect("the socket is bound").to_string();
    let start = || testbed.spawn("a", pass(&listener, &testbed.node_command("a", "a", &[], &[])));
    let mut a = start();
    assert_eq!(a.redis.as_ref(), Some(&address));
    assert_eq!(talk(&a, "SET k v"), "+OK");
    a.stop();
    let mut client = RedisClient::connect(&address).expect("the connection waits");
    let _next = start();
    assert_eq!(client.try_ask("SET k v").as_deref(), Some("+OK"));
}

#[test]
fn a_service_takes_all_sockets_with_its_name() {
    let testbed = Testbed::new();
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let mut command = pass(&listener, &testbed.node_command("a", "a", &[], &[]));
    command.env("LISTEN_FDS", "2").env("LISTEN_FDNAMES", "redis:redis");
    let a = testbed.spawn("a", command);
    assert_eq!(talk(&a, "SET k v"), "+OK");
}

#[test]
fn a_passed_socket_that_no_option_uses_is_an_error() {
    let testbed = Testbed::new();
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let mut command = pass(&listener, &testbed.node_command("a", "a", &[], &["--redis", "127.0.0.1:0"]));
    command.env("LISTEN_FDNAMES", "swimring.socket");
    let log = testbed.path.join("a.log");
    assert!(Node::start(command, log.clone()).is_none(), "the clients of the socket would wait for ever");
    let port = listener.local_addr().expect("the socket is bound").port().to_string();
    assert!(std::fs::read_to_string(log).expect("there is a log").contains(&port));
}

/// Whether the system will ask whether the other end of a connection is still there. Reads what `ss -o` shows.
#[cfg(target_os = "linux")]
fn is_kept_alive(client: &std::net::TcpStream) -> bool {
    let port = |address: std::io::Result<std::net::SocketAddr>| format!(":{:04X}", address.expect("it is open").port());
    let server = port(client.peer_addr());
    let client = port(client.local_addr());
    let table = std::fs::read_to_string("/proc/net/tcp").expect("Linux has this table");
    let rows = table.lines().map(|row| row.split_whitespace().collect::<Vec<_>>());
    // The number before the colon is the kind of the timer.
    rows.filter(|row| row[1].ends_with(&server) && row[2].ends_with(&client)).any(|row| row[5].starts_with("02:"))
}

#[cfg(target_os = "linux")]
#[test]
fn the_system_notices_when_the_machine_of_a_client_has_vanished() {
    let testbed = Testbed::new();
    let options = ["--redis", "127.0.0.1:0", "--metrics", "127.0.0.1:0"];
    let a = testbed.node("a", &[], &options);
    let connect = |address: &Option<String>| {
        std::net::TcpStream::connect(address.as_ref().expect("it listens")).expect("it accepts")
    };
    for client in [a.http_stream(), connect(&a.redis), connect(&a.metrics)] {
        crate::harness::wait_until("the connection is kept alive", || is_kept_alive(&client));
    }
}
