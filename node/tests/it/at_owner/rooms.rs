//! The example `rooms` in real processes, through a rolling deploy and a crash.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use axum::extract::Request;
use futures_util::StreamExt;
use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, kill_process, setrlimit};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::sync::{RwLock, RwLockReadGuard, mpsc};
use tokio::task::JoinSet;
use tokio_tungstenite::tungstenite::Message;

use super::client::{in_time, send, text_of, websocket};
use crate::example::program;
use crate::harness::Testbed;

const SOCKETS: usize = 600;
const TALKERS: usize = 3;

struct Instance {
    process: Child,
    http: SocketAddr,
    gossip: String,
}

impl Instance {
    async fn start(testbed: &Testbed, name: &str, seed: Option<&Self>) -> Self {
        Self::start_program(&program("rooms"), testbed, name, seed).await
    }

    async fn start_program(program: &Path, testbed: &Testbed, name: &str, seed: Option<&Self>) -> Self {
        if !testbed.path.join(name).exists() {
            testbed.issue("ca", name, name, "2");
        }
        let mut command = Command::new(program);
        command.arg(testbed.path_to(name)).args(seed.map(|seed| &seed.gossip));
        command.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut process = command.spawn().expect("the process starts");
        let mut lines = BufReader::new(process.stdout.take().expect("stdout is piped")).lines();
        let line = in_time(lines.next_line()).await.ok().flatten().expect("the process prints its addresses");
        let (url, gossip) = line.split_once(" gossip ").expect("it prints two addresses");
        let http = url.trim_start_matches("http://").parse().expect("the address is valid");
        Self { process, http, gossip: gossip.into() }
    }

    async fn stop(&mut self) {
        let id = self.process.id().and_then(|id| Pid::from_raw(id as i32)).expect("the process runs");
        kill_process(id, Signal::TERM).expect("the process runs");
        assert!(in_time(self.process.wait()).await.expect("it is a child").success());
    }

    /// A room that this instance owns, as the instance `entry` sees it.
    async fn find_room(&self, entry: &Self) -> String {
        let own = format!("process {} ", self.process.id().expect("the process runs"));
        let mut number = 0;
        while !say(entry.http, &format!("r{number}"), "").await.starts_with(&own) {
            number += 1;
        }
        format!("r{number}")
    }
}

/// Says a line in a room, which has to succeed.
async fn say(address: SocketAddr, room: &str, line: &str) -> String {
    let request = Request::post(format!("/rooms/{room}")).body(line.to_owned().into()).expect("the request is valid");
    let response = in_time(send(address, request)).await;
    let status = response.status();
    let answer = text_of(response.into_body()).await;
    assert_eq!(status, 200, "{answer}");
    answer
}

/// A load balancer in front of three instances.
struct Balancer {
    /// A request holds a read lock until its response begins, so the write lock takes an instance out of the rotation.
    backends: [RwLock<SocketAddr>; 3],
    turn: AtomicUsize,
}

impl Balancer {
    fn choose(&self) -> RwLockReadGuard<'_, SocketAddr> {
        loop {
            let turn = self.turn.fetch_add(1, Relaxed) % self.backends.len();
            if let Ok(backend) = self.backends[turn].try_read() {
                return backend;
            }
        }
    }
}

/// Listens to a room, and connects again after each close frame, which has to have the code 1012. Reports each connection.
async fn listen(balancer: Arc<Balancer>, room: String, connected: mpsc::UnboundedSender<()>) {
    let path = format!("/rooms/{room}");
    loop {
        let backend = balancer.choose();
        let mut socket = websocket(*backend, &path, "").await;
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
async fn talk(balancer: Arc<Balancer>, is_over: Arc<AtomicBool>) -> usize {
    let mut requests = 0;
    while !is_over.load(Relaxed) {
        let room = format!("r{}", requests % SOCKETS);
        let backend = balancer.choose();
        say(*backend, &room, "hello").await;
        requests += 1;
    }
    requests
}

#[tokio::test]
#[ignore = "slow"]
async fn no_request_fails_in_a_rolling_deploy_beside_600_websockets() {
    deploy_under_load(&program("rooms"), &program("rooms")).await;
}

/// Replaces three instances of the program `from` by the program `to`. No request may fail.
pub(crate) async fn deploy_under_load(from: &Path, to: &Path) {
    // The usual limit of 1,024 files would leave too few for the other tests.
    let maximum = getrlimit(Resource::Nofile).maximum;
    _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    let testbed = Testbed::new();
    let names = ["a", "b", "c"];
    let a = Instance::start_program(from, &testbed, names[0], None).await;
    let b = Instance::start_program(from, &testbed, names[1], Some(&a)).await;
    let c = Instance::start_program(from, &testbed, names[2], Some(&a)).await;
    let mut instances = [a, b, c];
    let backends = instances.each_ref().map(|instance| RwLock::new(instance.http));
    let balancer = Arc::new(Balancer { backends, turn: AtomicUsize::new(0) });

    let (connected, mut connections) = mpsc::unbounded_channel();
    let mut listeners = JoinSet::new();
    for number in 0..SOCKETS {
        listeners.spawn(listen(Arc::clone(&balancer), format!("r{number}"), connected.clone()));
        in_time(connections.recv()).await;
    }
    let is_over = Arc::new(AtomicBool::new(false));
    let talkers: JoinSet<_> = (0..TALKERS).map(|_| talk(Arc::clone(&balancer), Arc::clone(&is_over))).collect();

    for (number, name) in names.into_iter().enumerate() {
        let mut backend = balancer.backends[number].write().await;
        instances[number].stop().await;
        instances[number] = Instance::start_program(to, &testbed, name, Some(&instances[(number + 1) % 3])).await;
        *backend = instances[number].http;
        drop(backend);
        for room in 0..30 {
            say(instances[room % 3].http, &format!("r{room}"), "in between").await;
        }
    }
    is_over.store(true, Relaxed);
    let requests: usize = talkers.join_all().await.into_iter().sum();

    // Each listener has found the new owner of its room.
    for number in 0..SOCKETS {
        let room = format!("r{number}");
        in_time(async { while !say(instances[0].http, &room, "bye").await.ends_with("told 1 listeners\n") {} }).await;
    }
    assert!(listeners.try_join_next().is_none(), "a listener has failed");
    println!("{requests} requests, and {} WebSockets closed with 1012", connections.len());
    assert!(requests > TALKERS && connections.len() >= SOCKETS);
}

#[tokio::test]
async fn a_post_is_not_repeated_after_its_owner_is_killed() {
    let testbed = Testbed::new();
    let a = Instance::start(&testbed, "a", None).await;
    let mut b = Instance::start(&testbed, "b", Some(&a)).await;
    let room = in_time(b.find_room(&a)).await;

    // The interim response shows that the request has gone to its owner.
    let mut client = TcpStream::connect(a.http).await.unwrap();
    let head = format!(
        "POST /rooms/{room} HTTP/1.1\r\nconnection: close\r\nexpect: 100-continue\r\ncontent-length: 4\r\n\r\n"
    );
    client.write_all(head.as_bytes()).await.unwrap();
    let mut interim = [0; 25];
    in_time(client.read_exact(&mut interim)).await.unwrap();
    assert_eq!(&interim, b"HTTP/1.1 100 Continue\r\n\r\n");
    b.process.kill().await.unwrap();
    client.write_all(b"lost").await.unwrap();

    let mut response = String::new();
    in_time(client.read_to_string(&mut response)).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 502 ") && response.contains("x-swimring-outcome: unknown"), "{response}");
    let mut listener = websocket(a.http, &format!("/rooms/{room}"), "").await;
    say(a.http, &room, "next").await;
    assert_eq!(in_time(listener.next()).await.unwrap().unwrap(), Message::from("next"));
}
