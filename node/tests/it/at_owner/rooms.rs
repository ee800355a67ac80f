//! The example `rooms` in real processes, through a rolling deploy and a crash.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use futures_util::StreamExt;
use tokio::sync::{RwLock, RwLockReadGuard, mpsc};
use tokio::task::JoinSet;
use tokio_tungstenite::tungstenite::Message;

use super::websocket;
use crate::harness::example::{Example, program, variables};
use crate::harness::http::Wire;
use crate::harness::{SetOnDrop, TIMEOUT, Testbed, eventually, in_time, text, wait_until};

const SOCKETS: usize = 600;
const TALKERS: usize = 3;

fn start(program: &Path, testbed: &Testbed, name: &str, seed: Option<&Example>) -> Example {
    let mut command = Command::new(program);
    // Up to 0.1.4, the example takes arguments instead of variables.
    command.arg(testbed.identity(name)).args(seed.map(|seed| &seed.gossip));
    Example::start(command.envs(variables(testbed.identity(name), seed)))
}

/// Says a line in a room, which has to succeed.
fn say(address: &str, room: &str, line: &str) -> String {
    let mut client = Wire::connect(address);
    client.send(format!("POST /rooms/{room} HTTP/1.1\r\ncontent-length: {}\r\n\r\n{line}", line.len()));
    let response = client.message();
    assert_eq!(response.status, 200, "{}", text(&response.body));
    text(&response.body)
}

/// A load balancer in front of three instances.
struct Balancer {
    /// A request holds a read lock until its response begins, so the write lock takes an instance out of the rotation.
    backends: [RwLock<String>; 3],
    turn: AtomicUsize,
}

impl Balancer {
    fn choose(&self) -> RwLockReadGuard<'_, String> {
        loop {
            let turn = self.turn.fetch_add(1, Relaxed) % self.backends.len();
            if let Ok(backend) = self.backends[turn].try_read() {
                return backend;
            }
        }
    }
}

/// Listens to a room, and connects again after each close frame, which has to have the code 1012. Reports each
/// connection.
async fn listen(balancer: Arc<Balancer>, room: String, connected: mpsc::UnboundedSender<()>) {
    let path = format!("/rooms/{room}");
    loop {
        let backend = balancer.choose();
        let mut socket = websocket(&backend, &path, "").await;
        drop(backend);
        _ = connected.send(());
        let mut code = None;
        while let Some(Ok(message)) = socket.next().await {
            if let Message::Close(Some(frame)) = message {
                code = Some(u16::from(frame.code));
            }
        }
        assert_eq!(code, Some(1_012));
    }
}

/// Talks in all rooms until `is_over`. Returns the number of requests.
fn talk(balancer: &Balancer, is_over: &AtomicBool) -> usize {
    let mut requests = 0;
    while !is_over.load(Relaxed) {
        let room = format!("r{}", requests % SOCKETS);
        let backend = balancer.choose();
        say(&backend, &room, "hello");
        requests += 1;
    }
    requests
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn no_request_fails_in_a_rolling_deploy_beside_600_websockets() {
    deploy_under_load(&program("rooms"), &program("rooms")).await;
}

/// Replaces three instances of the program `from` by the program `to`. No request may fail. This blocks its thread, so
/// the WebSockets need a worker thread.
pub(crate) async fn deploy_under_load(from: &Path, to: &Path) {
    let testbed = Testbed::new();
    let names = ["a", "b", "c"];
    let a = start(from, &testbed, names[0], None);
    let b = start(from, &testbed, names[1], Some(&a));
    let c = start(from, &testbed, names[2], Some(&a));
    let mut instances = [a, b, c];
    let backends = instances.each_ref().map(|instance| RwLock::new(instance.http.clone()));
    let balancer = Arc::new(Balancer { backends, turn: AtomicUsize::new(0) });

    let (connected, mut connections) = mpsc::unbounded_channel();
    let mut listeners = JoinSet::new();
    for number in 0..SOCKETS {
        listeners.spawn(listen(Arc::clone(&balancer), format!("r{number}"), connected.clone()));
        in_time(connections.recv()).await;
    }
    let is_over = Arc::new(AtomicBool::new(false));
    let talking = SetOnDrop(&is_over);
    let mut talkers = JoinSet::new();
    for _ in 0..TALKERS {
        let balancer = Arc::clone(&balancer);
        let is_over = Arc::clone(&is_over);
        talkers.spawn_blocking(move || talk(&balancer, &is_over));
    }

    for (number, name) in names.into_iter().enumerate() {
        let mut backend = balancer.backends[number].write().await;
        instances[number].process.stop();
        instances[number] = start(to, &testbed, name, Some(&instances[(number + 1) % 3]));
        backend.clone_from(&instances[number].http);
        drop(backend);
        for room in 0..30 {
            say(&instances[room % 3].http, &format!("r{room}"), "in between");
        }
    }
    drop(talking);
    let requests: usize = talkers.join_all().await.into_iter().sum();

    // Each listener has found the new owner of its room.
    for number in 0..SOCKETS {
        let room = format!("r{number}");
        wait_until("the room has its listener", || {
            say(&instances[0].http, &room, "bye").ends_with("told 1 listeners\n")
        });
    }
    assert!(listeners.try_join_next().is_none(), "a listener has failed");
    println!("{requests} requests, and {} WebSockets closed with 1012", connections.len());
    assert!(requests > TALKERS && connections.len() >= SOCKETS);
}

#[tokio::test]
async fn a_post_is_not_repeated_after_its_owner_is_killed() {
    let testbed = Testbed::new();
    let a = start(&program("rooms"), &testbed, "a", None);
    let b = start(&program("rooms"), &testbed, "b", Some(&a));
    let at_b = format!("process {} ", b.process.id());
    let mut rooms = (0..).map(|number| format!("r{number}"));
    let room =
        eventually("b owns a room", TIMEOUT, || rooms.next().filter(|room| say(&a.http, room, "").starts_with(&at_b)));

    // The interim response shows that the request has gone to its owner.
    let mut client = Wire::connect(&a.http);
    let head = format!(
        "POST /rooms/{room} HTTP/1.1\r\nconnection: close\r\nexpect: 100-continue\r\ncontent-length: 4\r\n\r\n"
    );
    client.send(head);
    assert_eq!(client.bytes(25).unwrap(), b"HTTP/1.1 100 Continue\r\n\r\n");
    drop(b);
    client.send("lost");

    assert_eq!(client.message().outcome(), (502, "unknown"));
    assert!(client.ends());
    let mut listener = websocket(&a.http, &format!("/rooms/{room}"), "").await;
    say(&a.http, &room, "next");
    assert_eq!(in_time(listener.next()).await.unwrap().unwrap(), Message::from("next"));
}
