//! A steady load of puts and gets through random nodes, which also checks the values that callers read.
//!
//! Each key belongs to one worker, which makes one call at a time. So the worker knows the last acknowledged put, the
//! puts that may still take effect, and whether the owner has changed since.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context;
use http_body_util::{BodyExt, Full};
use hyper::body::Bytes;
use hyper::{HeaderMap, Request, StatusCode};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use swimring::membership::Rng;
use swimring_runtime::lock::Lock;
use tokio::task::JoinHandle;

use crate::command::child_node::ChildNode;

/// Keys of each worker.
const KEYS: usize = 32;
/// Enough that most of them find their connections open.
const TIMED_PUTS: u64 = 200;
/// The most different error texts that are kept.
const ERRORS_MAX: usize = 32;
/// How long a worker waits for the node that it has asked.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A node that accepts calls over HTTP.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Entry {
    pub(super) name: String,
    pub(super) http: String,
}

impl Entry {
    pub(super) fn of(node: &ChildNode) -> Self {
        Self { name: node.name().into(), http: node.listening.http.to_string() }
    }
}

/// The nodes in use, and the results so far.
pub(super) struct Load {
    entries: Lock<Vec<Entry>>,
    dead: Lock<Vec<String>>,
    /// Counts how often processes have left or joined.
    epoch: AtomicU64,
    tally: Lock<Tally>,
    over: AtomicBool,
}

/// What the callers saw.
#[derive(Clone, Default, Debug)]
pub(super) struct Tally {
    pub(super) ok: u64,
    pub(super) executed_error: u64,
    pub(super) not_executed: u64,
    pub(super) unknown: u64,
    pub(super) wrong_value: u64,
    pub(super) wrong_owner: u64,
    pub(super) absent_after_move: u64,
    /// Reads that returned a value which another node had replaced: while views differ, two nodes may answer for a
    /// key.
    pub(super) replaced_elsewhere: u64,
    /// Reads of a key that was written more often than its worker has put it.
    pub(super) ran_twice: u64,
    pub(super) forwarded: u64,
    pub(super) hops_max: u64,
    /// The latency of every answered call, in microseconds.
    pub(super) latency_us: Vec<u32>,
    /// The errors of failed calls and descriptions of wrong values, with their number.
    pub(super) errors: BTreeMap<String, u64>,
}

#[derive(Copy, Clone, Default)]
pub(super) struct CallCounts {
    pub(super) answered: u64,
    pub(super) failed: u64,
}

impl Tally {
    pub(super) fn calls(&self) -> u64 {
        self.ok + self.failed()
    }

    pub(super) fn failed(&self) -> u64 {
        self.executed_error + self.not_executed + self.unknown
    }

    fn wrong(&mut self, error: String) {
        self.wrong_value += 1;
        self.note(error);
    }

    /// Counts an error text. After [`ERRORS_MAX`] different ones, new texts are dropped.
    fn note(&mut self, error: String) {
        if self.errors.len() < ERRORS_MAX || self.errors.contains_key(&error) {
            *self.errors.entry(error).or_default() += 1;
        }
    }
}

impl Load {
    pub(super) fn new(entries: Vec<Entry>) -> Self {
        Self {
            entries: Lock::new(entries),
            dead: Lock::default(),
            epoch: AtomicU64::new(0),
            tally: Lock::default(),
            over: AtomicBool::new(false),
        }
    }

    pub(super) fn replace_entries(&self, entries: Vec<Entry>) {
        *self.entries.lock() = entries;
    }

    pub(super) fn mark_dead(&self, name: &str) {
        self.dead.lock().push(name.to_owned());
    }

    /// A process is about to leave, or has joined: keys may move away and back.
    pub(super) fn mark_moves(&self) {
        self.epoch.fetch_add(1, Ordering::SeqCst);
    }

    /// Ends the load early.
    pub(super) fn end(&self) {
        self.over.store(true, Ordering::Relaxed);
    }

    fn is_dead(&self, name: &str) -> bool {
        self.dead.lock().iter().any(|dead| dead == name)
    }

    pub(super) fn progress(&self) -> CallCounts {
        let tally = self.tally.lock();
        CallCounts { answered: tally.ok, failed: tally.failed() }
    }

    pub(super) fn tally(&self) -> Tally {
        self.tally.lock().clone()
    }

    fn count(&self, change: impl FnOnce(&mut Tally)) {
        change(&mut self.tally.lock());
    }

    fn entry(&self, draws: &mut Rng) -> Entry {
        let entries = self.entries.lock();
        entries[draws.index(entries.len())].clone()
    }
}

/// Starts the load for `span`.
pub(super) fn start(load: &Arc<Load>, workers_max: u64, rate: u64, span: Duration) -> JoinHandle<()> {
    let workers = super::workers::wanted_for(rate).min(workers_max);
    let load = Arc::clone(load);
    tokio::spawn(async move {
        let tasks: Vec<_> =
            (0..workers).map(|number| tokio::spawn(worker(Arc::clone(&load), number, workers, rate, span))).collect();
        for task in tasks {
            let _ = task.await;
        }
    })
}

/// The owner of a key, and the epoch in which it was the owner.
#[derive(Clone, PartialEq, Eq, Debug)]
struct OwnerEpoch {
    node: String,
    epoch: u64,
}

/// What a worker knows about one of its keys.
#[derive(Clone, Debug, Default)]
struct KeyHistory {
    /// The value of the last acknowledged put, and the owner that acknowledged it.
    acknowledged: Option<(u64, OwnerEpoch)>,
    /// The last put that each node has acknowledged.
    by_node: BTreeMap<String, u64>,
    /// Later puts with an unknown outcome.
    possible: Vec<u64>,
    /// The number of puts so far.
    puts: u64,
}

impl KeyHistory {
    /// Whether `read` can be the current value, as far as the worker knows.
    fn expects(&self, read: u64) -> bool {
        self.possible.contains(&read) || self.acknowledged.as_ref().is_some_and(|(value, _)| *value == read)
    }

    /// Describes the last acknowledged put, for an error message.
    fn last(&self) -> String {
        match &self.acknowledged {
            Some((value, owner)) => format!("{value} was put last, at {}", owner.node),
            None => "its value had moved away".to_owned(),
        }
    }
}

async fn worker(load: Arc<Load>, number: u64, workers: u64, rate: u64, span: Duration) {
    let client = client();
    let mut draws = super::draws();
    let mut known: BTreeMap<usize, KeyHistory> = BTreeMap::new();
    let mut value = number << 40;
    let begun = Instant::now();
    let gap = Duration::from_secs_f64(workers as f64 / rate as f64);
    let mut next = begun + gap.mul_f64(number as f64 / workers as f64);
    while begun.elapsed() < span && !load.over.load(Ordering::Relaxed) {
        tokio::time::sleep_until(next.into()).await;
        // If the worker is late by more than one call, skip calls instead of sending a burst.
        next = (next + gap).max(Instant::now() - gap);
        let key = draws.index(KEYS);
        let put = draws.chance(500_000).then(|| {
            value += 1;
            value
        });
        let entry = load.entry(&mut draws);
        let asked = Instant::now();
        let epoch = load.epoch.load(Ordering::SeqCst);
        let response = ask(&client, &entry, &format!("w{number}-{key}"), put).await;
        let latency = asked.elapsed();
        let known = known.entry(key).or_default();
        known.puts += u64::from(put.is_some());
        match response {
            Some(response) => {
                // A put counts for the epoch in which it was sent, a read for the one in which it was answered.
                let epoch = if put.is_some() { epoch } else { load.epoch.load(Ordering::SeqCst) };
                let owner = OwnerEpoch { node: response.header("x-swimring-owner").to_owned(), epoch };
                load.count(|tally| check_answer(tally, known, put, &response, owner, latency));
            }
            // There was no response, so a put may have taken effect. A node that was just killed is not expected to
            // answer.
            None => {
                known.possible.extend(put);
                if !load.is_dead(&entry.name) {
                    load.count(|tally| {
                        tally.unknown += 1;
                        tally.note(format!("{} did not answer", entry.name));
                    });
                }
            }
        }
    }
}

/// Writes values through the first node, and returns how many.
pub(super) async fn write_values(entries: &[Entry], count: usize) -> anyhow::Result<usize> {
    let client = client();
    for value in 0..count {
        let response = ask(&client, &entries[0], &format!("before-{value}"), Some(value as u64)).await;
        let status = response.context("a process did not answer")?.status;
        anyhow::ensure!(status == StatusCode::NO_CONTENT, "a process refused a value: {status}");
    }
    Ok(count)
}

/// The median time of a put while there is no other load.
pub(super) async fn time_of_put(entries: &[Entry]) -> anyhow::Result<Duration> {
    let client = client();
    let mut times = Vec::new();
    for (value, entry) in (0..TIMED_PUTS).zip(entries.iter().cycle()) {
        let begun = Instant::now();
        ask(&client, entry, &format!("timed-{value}"), Some(value)).await.context("a process did not answer")?;
        times.push(begun.elapsed());
    }
    times.sort_unstable();
    Ok(times[times.len() / 2])
}

/// Reads these values through all nodes, and returns how many are there and right.
pub(super) async fn count_values(entries: &[Entry], count: usize) -> usize {
    let client = client();
    let mut kept = 0;
    for value in 0..count {
        let response = ask(&client, &entries[value % entries.len()], &format!("before-{value}"), None).await;
        kept += usize::from(response.is_some_and(|response| response.body == value.to_string()));
    }
    kept
}

/// Reads keys through one node until it closes the connection or turns callers away. Counts the calls until then.
pub(super) async fn read_until_closed(entry: Entry) -> CallCounts {
    let client = client();
    let mut calls = CallCounts::default();
    loop {
        let key = format!("k{}", calls.answered);
        let Some(response) = ask(&client, &entry, &key, None).await else {
            return calls;
        };
        match response.status {
            StatusCode::OK | StatusCode::NOT_FOUND => calls.answered += 1,
            // The node says that it is leaving.
            StatusCode::SERVICE_UNAVAILABLE if response.body.windows(LEAVING.len()).any(|part| part == LEAVING) => {
                return calls;
            }
            _ => calls.failed += 1,
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

/// The error of a node that is leaving.
const LEAVING: &[u8] = b"this node is going away";

fn client() -> Client<HttpConnector, Full<Bytes>> {
    let mut connector = HttpConnector::new();
    connector.set_nodelay(true);
    Client::builder(TokioExecutor::new()).build(connector)
}

struct FullResponse {
    status: StatusCode,
    headers: HeaderMap,
    body: Bytes,
}

impl FullResponse {
    fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }
}

async fn ask(
    client: &Client<HttpConnector, Full<Bytes>>,
    entry: &Entry,
    key: &str,
    put: Option<u64>,
) -> Option<FullResponse> {
    let uri = format!("http://{}/kv/{key}", entry.http);
    let request = match put {
        Some(value) => Request::put(uri).body(Full::new(Bytes::from(value.to_string()))),
        None => Request::get(uri).body(Full::default()),
    };
    let response = async {
        let response = client.request(request.ok()?).await.ok()?;
        let (parts, body) = response.into_parts();
        Some(FullResponse { status: parts.status, headers: parts.headers, body: body.collect().await.ok()?.to_bytes() })
    };
    tokio::time::timeout(TIMEOUT, response).await.ok().flatten()
}

/// Counts a response, and checks it against what the worker knows.
fn check_answer(
    tally: &mut Tally,
    known: &mut KeyHistory,
    put: Option<u64>,
    response: &FullResponse,
    owner: OwnerEpoch,
    latency: Duration,
) {
    let hops: u64 = response.header("x-swimring-hops").parse().unwrap_or(0);
    tally.hops_max = tally.hops_max.max(hops);
    tally.forwarded += u64::from(hops > 0);
    tally.wrong_owner += u64::from(!response.header("x-swimring-misrouted").is_empty());
    tally.latency_us.push(u32::try_from(latency.as_micros()).unwrap_or(u32::MAX));
    match response.status {
        StatusCode::NO_CONTENT | StatusCode::OK | StatusCode::NOT_FOUND => tally.ok += 1,
        StatusCode::INTERNAL_SERVER_ERROR => tally.executed_error += 1,
        StatusCode::GATEWAY_TIMEOUT => {
            tally.unknown += 1;
            known.possible.extend(put);
        }
        _ => tally.not_executed += 1,
    }
    if !matches!(response.status, StatusCode::NO_CONTENT | StatusCode::OK | StatusCode::NOT_FOUND) {
        tally.note(String::from_utf8_lossy(&response.body).trim().to_owned());
    }
    match (put, response.status) {
        (Some(value), StatusCode::NO_CONTENT) => {
            known.by_node.insert(owner.node.clone(), value);
            known.acknowledged = Some((value, owner));
            known.possible.clear();
        }
        (None, StatusCode::OK) => {
            let read = std::str::from_utf8(&response.body).ok().and_then(|text| text.parse::<u64>().ok());
            match read {
                Some(read) if known.expects(read) => {}
                // While views differ, a node may still answer for a key that has moved, with the last value that it
                // got itself.
                Some(read) if known.by_node.get(&owner.node) == Some(&read) => tally.replaced_elsewhere += 1,
                _ => tally.wrong(format!(
                    "{} answered with {}, but {}",
                    owner.node,
                    String::from_utf8_lossy(&response.body),
                    known.last()
                )),
            }
            let writes: u64 = response.header("x-swimring-writes").parse().unwrap_or(0);
            tally.ran_twice += u64::from(writes > known.puts);
        }
        (None, StatusCode::NOT_FOUND) => {
            if let Some((_, put_at)) = &known.acknowledged {
                let moved = *put_at != owner || !response.header("x-swimring-moved").is_empty();
                if moved {
                    tally.absent_after_move += 1;
                    known.acknowledged = None;
                } else {
                    tally.wrong(format!("{} answered with nothing, but {}", owner.node, known.last()));
                }
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use hyper::header::{HeaderName, HeaderValue};

    use super::*;

    /// The results of a worker's calls for one key.
    #[derive(Default)]
    struct Key {
        tally: Tally,
        history: KeyHistory,
    }

    impl Key {
        fn put(&mut self, value: u64, node: &str) {
            self.check(Some(value), StatusCode::NO_CONTENT, node, "", &[]);
        }

        fn read(&mut self, body: &'static str, node: &str) {
            self.check(None, StatusCode::OK, node, body, &[]);
        }

        fn miss(&mut self, node: &str, marks: &[&'static str]) {
            self.check(None, StatusCode::NOT_FOUND, node, "", marks);
        }

        fn check(
            &mut self,
            put: Option<u64>,
            status: StatusCode,
            node: &str,
            body: &'static str,
            marks: &[&'static str],
        ) {
            let headers = marks.iter().map(|mark| (HeaderName::from_static(mark), HeaderValue::from_static("1")));
            let response =
                FullResponse { status, headers: headers.collect(), body: Bytes::from_static(body.as_bytes()) };
            check_answer(
                &mut self.tally,
                &mut self.history,
                put,
                &response,
                OwnerEpoch { node: node.to_owned(), epoch: 0 },
                Duration::ZERO,
            );
        }
    }

    #[test]
    fn a_node_must_answer_with_the_last_value_that_it_got() {
        let mut key = Key::default();
        key.put(1, "a");
        key.put(2, "a");
        key.read("2", "a");
        assert_eq!(key.tally.wrong_value, 0);
        key.read("1", "a");
        assert_eq!(key.tally.wrong_value, 1, "this node has replaced that value itself");
        key.read("1", "b");
        assert_eq!(key.tally.wrong_value, 2, "that node never got a value");
    }

    #[test]
    fn while_a_key_moves_two_nodes_may_answer_with_their_own_values() {
        let mut key = Key::default();
        key.put(1, "new");
        key.put(2, "old");
        key.read("1", "new");
        key.miss("new", &[]);
        key.read("2", "old");
        assert_eq!(key.tally.wrong_value, 0);
        assert_eq!(key.tally.replaced_elsewhere, 2);
    }

    #[test]
    fn a_value_may_be_lost_only_if_its_key_has_moved() {
        let mut key = Key::default();
        key.put(1, "a");
        key.miss("a", &["x-swimring-moved"]);
        assert_eq!(key.tally.wrong_value, 0);
        assert_eq!(key.tally.absent_after_move, 1);
        key.put(2, "a");
        key.miss("a", &[]);
        assert_eq!(key.tally.wrong_value, 1);
    }
}
