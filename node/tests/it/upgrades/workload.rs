//! Redis clients with job queues and counters. Each key has one writer, so a client knows the only right answer to each command.

use std::ops::Range;
use std::sync::RwLock;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use crate::harness::redis::{Answer, RedisClient};
use crate::harness::{Node, SetOnDrop, wait_until};

const QUEUES: usize = 4;
const COUNTERS: usize = 32;
/// A list with so many elements of 1 MiB moves, and is saved, in pieces.
const LARGE_ELEMENTS: usize = 17;
const PAUSE: Duration = Duration::from_millis(20);
const FINISH_JOB: &str =
    "redis.call('XADD', KEYS[2], '*', 'job', ARGV[1]) return redis.call('LREM', KEYS[1], 0, ARGV[1])";

/// Sends each command to the next node. Removing a node waits for the commands in flight.
pub(super) struct Balancer {
    addresses: RwLock<Vec<String>>,
    turn: AtomicUsize,
}

fn address_of(node: &Node) -> String {
    node.redis.clone().expect("it serves Redis clients")
}

impl Balancer {
    pub(super) fn over(nodes: &[Node]) -> Self {
        Self { addresses: RwLock::new(nodes.iter().map(address_of).collect()), turn: AtomicUsize::new(0) }
    }

    pub(super) fn add(&self, node: &Node) {
        self.addresses.write().expect("no writer panics").push(address_of(node));
    }

    pub(super) fn remove(&self, node: &Node) {
        self.addresses.write().expect("no writer panics").retain(|address| *address != address_of(node));
    }

    fn call(&self, command: &[&str]) -> Answer {
        let addresses = self.addresses.read().expect("no writer panics");
        let address = &addresses[self.turn.fetch_add(1, Relaxed) % addresses.len()];
        let answer = RedisClient::connect(address).expect("the node listens").call(command);
        assert!(!answer.is_error(), "{command:?}: {answer:?}");
        answer
    }
}

/// Its jobs are the numbers from 0 on.
struct Queue {
    waiting: String,
    active: String,
    events: String,
    pushed: AtomicUsize,
    finished: AtomicUsize,
}

fn jobs(numbers: Range<usize>) -> Vec<String> {
    numbers.map(|number| number.to_string()).collect()
}

impl Queue {
    fn new(number: usize) -> Self {
        let [waiting, active, events] = ["waiting", "active", "events"].map(|part| format!("{{queue{number}}}{part}"));
        Self { waiting, active, events, pushed: AtomicUsize::new(0), finished: AtomicUsize::new(0) }
    }

    fn produce(&self, balancer: &Balancer) {
        let job = self.pushed.fetch_add(1, Relaxed).to_string();
        balancer.call(&["RPUSH", &self.waiting, &job]);
        // Slower than its worker, which therefore blocks.
        std::thread::park_timeout(4 * PAUSE);
    }

    fn work(&self, balancer: &Balancer) {
        let taken = balancer.call(&["BLMOVE", &self.waiting, &self.active, "LEFT", "RIGHT", "0.5"]);
        let Answer::Text(job) = taken else { return };
        assert_eq!(job, self.finished.load(Relaxed).to_string(), "each job arrives once, and in order");
        let removed = balancer.call(&["EVAL", FINISH_JOB, "2", &self.active, &self.events, &job]);
        assert_eq!(removed.number(), Some(1), "job {job}");
        self.finished.fetch_add(1, Relaxed);
    }

    fn check_stored(&self, client: &mut RedisClient) {
        let finished = self.finished.load(Relaxed);
        let waiting = client.call(&["LRANGE", &self.waiting, "0", "-1"]);
        assert_eq!(waiting.texts(), jobs(finished..self.pushed.load(Relaxed)));
        assert_eq!(client.ask(&["LLEN", &self.active]), ":0");
        let events = client.call(&["XRANGE", &self.events, "-", "+"]).texts();
        let recorded = Vec::from_iter(events.as_chunks().0.iter().map(|[_id, _field, job]| job.clone()));
        assert_eq!(recorded, jobs(0..finished));
    }
}

pub(super) struct Workload {
    queues: [Queue; QUEUES],
    /// How often each counter was raised.
    rounds: AtomicUsize,
}

fn counters() -> impl Iterator<Item = String> {
    (0..COUNTERS).map(|number| format!("counter{number}"))
}

fn large_element(index: usize) -> String {
    format!("{index:04}").repeat(1 << 18)
}

impl Workload {
    pub(super) fn begin(node: &Node) -> Self {
        let mut client = RedisClient::of(node);
        for index in 0..LARGE_ELEMENTS {
            assert_eq!(client.ask(&["RPUSH", "large", &large_element(index)]), format!(":{}", index + 1));
        }
        Self { queues: std::array::from_fn(Queue::new), rounds: AtomicUsize::new(0) }
    }

    /// Fails if any command does.
    pub(super) fn run_during(&self, balancer: &Balancer, change: impl FnOnce()) {
        let is_over = AtomicBool::new(false);
        let repeat = |step: &dyn Fn()| {
            while !is_over.load(Relaxed) {
                step();
            }
        };
        std::thread::scope(|scope| {
            let _ends_clients = SetOnDrop(&is_over);
            scope.spawn(|| repeat(&|| self.raise_counters(balancer)));
            for queue in &self.queues {
                scope.spawn(|| repeat(&|| queue.produce(balancer)));
                scope.spawn(|| repeat(&|| queue.work(balancer)));
            }
            self.wait_for_progress();
            change();
        });
    }

    fn raise_counters(&self, balancer: &Balancer) {
        let round = self.rounds.load(Relaxed) + 1;
        for counter in counters() {
            assert_eq!(balancer.call(&["INCR", &counter]).number(), Some(round as i64), "{counter}");
            std::thread::park_timeout(PAUSE);
        }
        self.rounds.store(round, Relaxed);
    }

    /// Waits until each client has begun and finished another step.
    pub(super) fn wait_for_progress(&self) {
        for steps in self.queues.iter().map(|queue| &queue.finished).chain([&self.rounds]) {
            let before = steps.load(Relaxed);
            wait_until("a client makes progress", || steps.load(Relaxed) > before + 1);
        }
    }

    /// Compares all values with what the clients have done. These must have stopped.
    pub(super) fn check_stored(&self, node: &Node) {
        let mut client = RedisClient::of(node);
        for queue in &self.queues {
            queue.check_stored(&mut client);
        }
        for counter in counters() {
            assert_eq!(client.call(&["GET", &counter]), Answer::Text(self.rounds.load(Relaxed).to_string()));
        }
        for index in 0..LARGE_ELEMENTS {
            let element = client.call(&["LINDEX", "large", &index.to_string()]);
            assert!(element == Answer::Text(large_element(index)), "element {index} of the large list differs");
        }
    }
}
