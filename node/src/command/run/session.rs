//! One event stream of the node, and the processes that it has started. None of them outlives the stream.

use std::collections::BTreeMap;

use http_body_util::BodyExt;
use hyper::body::{Bytes, Incoming};
use hyper::{Method, Request, StatusCode};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use swimring::server::admin::AdminAddress;
use swimring::server::work::{Event, PROGRAM, Run};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Duration;

use super::Supervisor;
use super::parent::uptime;
use super::process::{Ended, Orders, Outcome, Process};
use crate::command::client::{self, TIMEOUT, UNKNOWN_COMMAND};
use crate::command::{Failure, REFUSED, WRONG_USAGE};

/// Why there is no event stream any more.
pub(super) enum Ending {
    /// Another try may succeed.
    Interrupted(String),
    Fatal(Failure),
}

enum Input {
    Event(Event),
    Ended(Ended),
    Signal,
    LeaseExpired,
    /// The session has to end, for this reason.
    Over(String),
}

pub(super) struct Session<'a> {
    supervisor: &'a Supervisor,
    pub(super) address: AdminAddress,
    token: Option<String>,
    events: Events,
    /// By the number of their run.
    orders: BTreeMap<u64, Orders>,
    processes: JoinSet<Ended>,
    is_withdrawing: bool,
}

impl<'a> Session<'a> {
    pub(super) async fn open(supervisor: &'a Supervisor) -> Result<Self, Ending> {
        let Supervisor { path, query, program, .. } = supervisor;
        let address = &supervisor.admin.own_address().map_err(|Failure(_, problem)| Ending::Interrupted(problem))?;
        // A node writes the file at its start.
        let token = supervisor.admin.token().map_err(|Failure(_, problem)| Ending::Interrupted(problem))?;
        let mut request = Request::builder().uri(format!("{path}?{query}"));
        if let Some(program) = program {
            request = request.header(PROGRAM, program);
        }
        let response =
            tokio::time::timeout(TIMEOUT, client::open(address, token.as_deref(), request, Bytes::new())).await;
        let response = response.unwrap_or_else(|_| Err(client::Unanswered::Silent(TIMEOUT).into()));
        let response =
            response.map_err(|problem| Ending::Interrupted(format!("no answer from {address}: {problem:#}")))?;
        let status = response.status();
        let body = response.into_body();
        if status != StatusCode::OK {
            return Err(refusal(status, body).await);
        }
        Ok(Self {
            supervisor,
            token,
            events: Events { body, unread: Vec::new() },
            orders: BTreeMap::new(),
            processes: JoinSet::new(),
            address: address.clone(),
            is_withdrawing: false,
        })
    }

    /// Follows the events until the stream ends, and then kills the processes that are left.
    pub(super) async fn run(mut self) -> Ending {
        let (requests, queued) = mpsc::unbounded_channel();
        let sending = send_deletes(self.address.clone(), self.token.clone(), queued);
        let why = tokio::select! {
            why = self.follow_events(requests) => why,
            why = sending => why,
        };
        for orders in self.orders.values() {
            orders.abort.cancel();
        }
        // The stream stays open until here, because its end tells the node that nothing runs any more.
        self.processes.join_all().await;
        Ending::Interrupted(why)
    }

    async fn follow_events(&mut self, deletes: mpsc::UnboundedSender<String>) -> String {
        loop {
            let input = self.next_input().await;
            // Checked first: after a pause of this process, the events that wait are old, and the parents have killed the processes.
            if self.is_running() && self.lease_left().is_zero() {
                return "killed the processes, because the node is silent or has lost its majority, or a pause was too long".into();
            }
            // Sending fails only if the session is ending anyway.
            match input {
                Input::Event(event) => self.on_event(event),
                Input::Ended(ended) => _ = deletes.send(self.on_ended(ended)),
                Input::Signal => _ = deletes.send(self.on_signal()),
                Input::LeaseExpired => {}
                Input::Over(why) => return why,
            }
        }
    }

    async fn next_input(&mut self) -> Input {
        let is_running = self.is_running();
        let lease_left = self.lease_left();
        tokio::select! {
            biased;
            () = self.supervisor.aborting.cancelled() => Input::Over("a second signal has arrived".into()),
            () = self.supervisor.launcher.stopping.cancelled(), if !self.is_withdrawing => Input::Signal,
            event = self.events.next() => event.map_or_else(Input::Over, Input::Event),
            () = tokio::time::sleep(lease_left), if is_running => Input::LeaseExpired,
            Some(ended) = self.processes.join_next() => Input::Ended(ended.expect("supervising a process does not panic")),
        }
    }

    fn lease_left(&self) -> Duration {
        self.supervisor.launcher.lease_until.lock().saturating_sub(uptime())
    }

    fn is_running(&self) -> bool {
        !self.orders.is_empty()
    }

    /// Returns the path whose deletion withdraws the offer.
    fn on_signal(&mut self) -> String {
        if self.is_running() {
            self.supervisor.messages.say("waiting for the processes to end; a second signal kills them");
        }
        self.is_withdrawing = true;
        self.supervisor.path.clone()
    }

    fn on_event(&mut self, event: Event) {
        match event {
            Event::Start(run) => self.start(&run),
            Event::Stop { run, .. } => {
                if let Some(orders) = self.orders.get(&run) {
                    orders.stop.cancel();
                }
            }
            Event::Abort { run, .. } => {
                if let Some(orders) = self.orders.get(&run) {
                    orders.abort.cancel();
                }
            }
            Event::Lease { lease_ms, .. } => {
                *self.supervisor.launcher.lease_until.lock() = uptime() + Duration::from_millis(lease_ms);
            }
            _ => {}
        }
    }

    fn start(&mut self, run: &Run) {
        let Supervisor { name, launcher, .. } = self.supervisor;
        if run.due_ms.is_none() {
            self.supervisor.messages.say(format!("starting shard {} of {name} (fence {})", run.shard, run.fence));
        }
        let orders = Orders::default();
        self.orders.insert(run.run, orders.clone());
        let process = Process { run: run.clone(), orders, launcher: launcher.clone() };
        self.processes.spawn(process.supervise());
    }

    /// Returns the path whose deletion tells the node.
    fn on_ended(&mut self, ended: Ended) -> String {
        let Ended { run, outcome } = ended;
        self.orders.remove(&run.run);
        let name = &self.supervisor.name;
        let what =
            if run.due_ms.is_some() { format!("a run of {name}") } else { format!("shard {} of {name}", run.shard) };
        let path = format!("/runs/{}", run.run);
        if matches!(outcome, Outcome::CutOff) {
            self.supervisor.messages.say(format!("{what} was stopped before its end; `swimring jobs` shows why"));
            return format!("{path}?cut_off=true");
        }
        if let Outcome::Failed(failure) = outcome {
            self.supervisor.messages.say(format!("{what} has failed: {failure}"));
            return format!("{path}?failure={}", utf8_percent_encode(&failure, NON_ALPHANUMERIC));
        }
        if run.due_ms.is_none() {
            self.supervisor.messages.say(format!("{what} has ended"));
        }
        path
    }
}

async fn refusal(status: StatusCode, body: Incoming) -> Ending {
    let body = tokio::time::timeout(TIMEOUT, body.collect()).await.ok().and_then(Result::ok);
    let text = String::from_utf8_lossy(&body.unwrap_or_default().to_bytes()).trim().to_owned();
    match status {
        StatusCode::CONFLICT => Ending::Interrupted("another process offers this work through the same node".into()),
        StatusCode::BAD_REQUEST if text.contains("unknown field") => {
            Ending::Interrupted("--cron and --timeout need a node of 0.1.4 or later".into())
        }
        StatusCode::BAD_REQUEST => Ending::Fatal(Failure(WRONG_USAGE, text)),
        // The node may be rolled back, and be upgraded again later.
        StatusCode::NOT_FOUND => Ending::Interrupted(UNKNOWN_COMMAND.into()),
        _ if status.is_client_error() => Ending::Fatal(Failure(REFUSED, text)),
        _ => Ending::Interrupted(format!("the node refuses: {text}")),
    }
}

/// Sends a `DELETE` for each path, one after the other. Returns only if one does not reach the node.
async fn send_deletes(
    address: AdminAddress,
    token: Option<String>,
    mut paths: mpsc::UnboundedReceiver<String>,
) -> String {
    while let Some(path) = paths.recv().await {
        match client::ask(&address, token.as_deref(), Method::DELETE, &path, Bytes::new(), TIMEOUT).await {
            // A node of 0.1.3 refuses `cut_off`. The end of the stream tells it the same.
            Ok(response) if response.status.is_server_error() || response.status == StatusCode::BAD_REQUEST => {
                return format!("the node responds with {}", response.status);
            }
            Ok(_) => {}
            Err(problem) => return format!("no answer from {address}: {problem:#}"),
        }
    }
    std::future::pending().await
}

/// Reads the events of a response.
struct Events {
    body: Incoming,
    /// What has arrived after the last line that was read.
    unread: Vec<u8>,
}

impl Events {
    /// The next event, or why there are no more. Cancel-safe.
    async fn next(&mut self) -> Result<Event, String> {
        loop {
            while let Some(end) = self.unread.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.unread.drain(..=end).collect();
                if let Some(data) = line.strip_prefix(b"data: ") {
                    return serde_json::from_slice(data)
                        .map_err(|problem| format!("the node sent an invalid event: {problem}"));
                }
            }
            match self.body.frame().await {
                Some(Ok(frame)) => self.unread.extend(frame.data_ref().into_iter().flatten()),
                Some(Err(_)) => return Err("the connection to the node was cut off".into()),
                None => return Err("the node has left".into()),
            }
        }
    }
}
