//! An instance of a small application. It echoes bodies, says its name in `x-instance` and the number of the connection
//! in `x-connection`, and adds the headers that a request has in `x-add`.

use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use crate::harness::http::{Message, Wire};
use crate::harness::{TIMEOUT, eventually};

/// The test itself answers a request with this header.
pub(super) const HOLD: &str = "x-hold: yes";
/// An answer for such a request.
pub(super) const DONE: &str = "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 4\r\n\r\ndone";

/// The head of a request that the test answers, and the application's end of its connection.
pub(super) struct Held {
    pub(super) request: Message,
    pub(super) wire: Wire,
}

struct State {
    name: &'static str,
    is_listening: AtomicBool,
    is_healthy: AtomicBool,
    /// The heads of all requests but health checks.
    seen: Mutex<Vec<Message>>,
    held: Sender<Held>,
}

pub(super) struct App {
    pub(super) address: SocketAddr,
    /// Both ends of a connection, which keeps other tests off the port while the application does not listen. With a
    /// socket that is only bound, macOS would let new connections wait instead of refusing them.
    _reservation: [TcpStream; 2],
    acceptor: Option<JoinHandle<()>>,
    state: Arc<State>,
    held: Receiver<Held>,
}

impl Drop for App {
    fn drop(&mut self) {
        self.stop_listening();
    }
}

impl App {
    pub(super) fn start(name: &'static str) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port is free");
        let address = listener.local_addr().expect("it is bound");
        let client = TcpStream::connect(address).expect("it listens");
        let (server, _) = listener.accept().expect("a client waits");
        let (sender, held) = channel();
        let state = Arc::new(State {
            name,
            is_listening: AtomicBool::new(false),
            is_healthy: AtomicBool::new(true),
            seen: Mutex::default(),
            held: sender,
        });
        let mut app = Self { address, _reservation: [client, server], acceptor: None, state, held };
        app.accept_from(listener);
        app
    }

    pub(super) fn listen(&mut self) {
        self.accept_from(TcpListener::bind(self.address).expect("the port is reserved"));
    }

    fn accept_from(&mut self, listener: TcpListener) {
        let state = Arc::clone(&self.state);
        state.is_listening.store(true, Relaxed);
        self.acceptor = Some(std::thread::spawn(move || {
            let accepted = listener.incoming().take_while(|_| state.is_listening.load(Relaxed));
            // macOS reports an error for a client that has gone already.
            for (number, stream) in accepted.flatten().enumerate() {
                let state = Arc::clone(&state);
                std::thread::spawn(move || state.serve(Wire::new(stream), number));
            }
        }));
    }

    /// New connections are refused from now on.
    pub(super) fn stop_listening(&mut self) {
        let Some(acceptor) = self.acceptor.take() else { return };
        self.state.is_listening.store(false, Relaxed);
        // The first connection wakes the thread. Only Linux can shut down a listener.
        eventually("the port is closed", TIMEOUT, || TcpStream::connect(self.address).err());
        acceptor.join().expect("the thread does not panic");
    }

    /// Sets what `/healthz` says.
    pub(super) fn set_healthy(&self, is_healthy: bool) {
        self.state.is_healthy.store(is_healthy, Relaxed);
    }

    pub(super) fn seen(&self) -> Vec<Message> {
        self.state.seen.lock().expect("no thread has panicked").clone()
    }

    pub(super) fn last_seen(&self) -> Message {
        self.seen().pop().expect("a request has arrived")
    }

    /// Waits for the next request with [`HOLD`].
    #[track_caller]
    pub(super) fn held(&self) -> Held {
        self.held.recv_timeout(TIMEOUT).expect("the request reaches this instance")
    }
}

impl State {
    fn serve(&self, mut wire: Wire, number: usize) -> Option<()> {
        loop {
            let request = wire.head()?;
            if request.line.starts_with("GET /healthz ") {
                let status = if self.is_healthy.load(Relaxed) { "204 No Content" } else { "500 Ill" };
                return wire.stream().write_all(format!("HTTP/1.1 {status}\r\n\r\n").as_bytes()).ok();
            }
            self.seen.lock().ok()?.push(request.clone());
            if request.header("x-hold").is_some() {
                return self.held.send(Held { request, wire }).ok();
            }
            let request = wire.complete(request)?;
            let added: String = request.all("x-add").iter().map(|header| format!("{header}\r\n")).collect();
            let name = self.name;
            let length = request.body.len();
            let head = format!(
                "HTTP/1.1 200 OK\r\nx-instance: {name}\r\nx-connection: {number}\r\n{added}content-length: {length}\r\n\r\n"
            );
            wire.stream().write_all(&[head.as_bytes(), &request.body].concat()).ok()?;
        }
    }
}
