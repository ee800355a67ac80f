//! Runs a test with many seeds, and says how to repeat the one that failed.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use super::failure::shrink_and_save;
use super::incident::history::History;
use super::incident::script::Script;
use super::panics::{Fatal, message_of};
use super::sim::Sim;
use super::trace::Trace;
use super::world::{Shared, World};

/// Runs this seed alone, or the seeds of a range: `7`, `100..200`.
const SEED: &str = "SWIMRING_TEST_SEED";
/// Runs each seed twice if it is set.
const TWICE: &str = "SWIMRING_TEST_TWICE";
/// Prints what the nodes have sent if it is set.
const TRACE: &str = "SWIMRING_TEST_TRACE";
/// A test that takes longer probably waits for something that never happens.
const TIME_LIMIT: Duration = Duration::from_secs(3_600);

/// The seeds of a test. [`run`](Self::run) runs it once with each.
#[derive(Clone, Debug)]
#[must_use = "call `run`"]
pub struct Seeds {
    seeds: Vec<u64>,
    time_limit: Duration,
    twice: bool,
    fatal: Fatal,
}

/// Runs a test with each of these seeds. The same seed causes the same delays, losses and random decisions of the nodes.
///
/// If the environment variable `SWIMRING_TEST_SEED` is set, that seed runs alone, or those of a range like `100..200`.
///
/// # Panics
/// If the variable is neither.
pub fn seeds(seeds: impl IntoIterator<Item = u64>) -> Seeds {
    let seeds = match std::env::var(SEED) {
        Ok(chosen) => {
            parse(&chosen).unwrap_or_else(|| panic!("{SEED} is {chosen:?}, not a seed or a range like 100..200"))
        }
        Err(_) => seeds.into_iter().collect(),
    };
    let twice = std::env::var_os(TWICE).is_some_and(|value| value != "0");
    Seeds { seeds, time_limit: TIME_LIMIT, twice, fatal: Fatal::Swimring }
}

fn parse(chosen: &str) -> Option<Vec<u64>> {
    match chosen.split_once("..") {
        Some((first, end)) => Some((first.parse().ok()?..end.parse().ok()?).collect()),
        None => Some(vec![chosen.parse().ok()?]),
    }
}

impl Seeds {
    /// The test fails if it is not over after this much virtual time. The default is an hour.
    pub fn time_limit(mut self, limit: Duration) -> Self {
        self.time_limit = limit;
        self
    }

    /// Runs each seed twice, and fails if the nodes do not send the same packets at the same times. The environment variable
    /// `SWIMRING_TEST_TWICE=1` does the same for all tests.
    ///
    /// A difference means that something in the application, or in the test, does not come from the seed.
    pub fn twice(mut self) -> Self {
        self.twice = true;
        self
    }

    /// Fails the test after any panic, also one in a task or a handler of the application, which tokio or the node
    /// catches. Without this, only those in Swimring's own code fail it.
    pub fn deny_panics(mut self) -> Self {
        self.fatal = Fatal::All;
        self
    }

    /// Runs the test. The future needs no tokio runtime around it, so call this in a plain `#[test]`.
    ///
    /// # Panics
    /// If the test or Swimring's own code panics, or the test is not over at the time limit. Standard error then names
    /// the seed, the virtual time, the faults so far, and the command that runs the seed again. A test with
    /// [`Sim::play`] or [`Sim::random_faults`] first runs up to 40 more times, to find the fewest faults that fail it.
    pub fn run(self, test: impl AsyncFn(Sim)) {
        for seed in &self.seeds {
            let trace = self.run_once(*seed, &test);
            if self.twice
                && let Some(difference) = trace.difference(&self.run_once(*seed, &test))
            {
                panic!(
                    "two runs with seed {seed} differ: {difference}. Something does not come from the seed: the order of a \
                     `HashMap`, a `select!` without `biased`, a clock of `std`, a thread, or random numbers of your own"
                );
            }
        }
    }

    fn run_once(&self, seed: u64, test: &impl AsyncFn(Sim)) -> Trace {
        let shared = Shared::new(seed, if self.twice { Trace::complete() } else { Trace::default() });
        let (ending, panic) = self.run_in(&shared, test);
        if let Some(panic) = panic {
            eprintln!("{}", describe_failure(&shared));
            self.shrink(&shared, ending, test);
            resume_unwind(panic);
        }
        if std::env::var_os(TRACE).is_some() {
            eprintln!("seed {seed}: {}", ending.trace);
        }
        ending.trace
    }

    fn run_in(&self, shared: &Arc<Shared>, test: &impl AsyncFn(Sim)) -> (Ending, Option<Box<dyn Any + Send>>) {
        let mut world = World::new(shared.clone(), self.fatal);
        if shared.lock().is_quiet {
            world.panics.silence();
        }
        let ended = catch_unwind(AssertUnwindSafe(|| {
            let test = pin!(test(Sim::new(shared.clone())));
            let is_over = world.run(test, self.time_limit);
            assert!(is_over, "the test is not over after {} s of virtual time", self.time_limit.as_secs());
        }));
        let place = world.panics.last_place();
        // Nodes that end in the middle of something may panic as well. The first panic says what went wrong.
        let panic = ended.and(catch_unwind(AssertUnwindSafe(|| drop(world)))).err();
        let history = std::mem::take(&mut *shared.history.lock());
        let message = panic.as_deref().map(|payload| message_of(payload));
        (Ending { history, panic: message, place, trace: shared.network.take_trace() }, panic)
    }

    /// Shrinks the last script of a failed test, if it has one.
    fn shrink(&self, failed: &Shared, ending: Ending, test: &impl AsyncFn(Sim)) {
        let mut played = std::mem::take(&mut failed.lock().played);
        let Some(last) = played.pop() else { return };
        let run_with = |smaller: &Script| {
            let shared = quiet(failed.seed);
            shared.lock().replacement = Some((played.len(), smaller.clone()));
            self.run_in(&shared, test).0
        };
        eprintln!("{}", shrink_and_save(failed.seed, last, ending, run_with));
    }
}

/// What is left of a run.
#[derive(Debug)]
pub struct Ending {
    /// Empty unless a script was played.
    pub history: History,
    /// The message of the panic that has ended it.
    pub panic: Option<String>,
    place: Option<String>,
    trace: Trace,
}

impl Ending {
    /// How many packets the nodes have sent.
    pub fn packets(&self) -> u64 {
        self.trace.count
    }

    /// Covers the time, the ends and the length of each packet.
    pub fn hash(&self) -> u64 {
        self.trace.hash
    }

    /// Whether both have panicked at the same place. The kit reports many failures from one, so the beginnings of the
    /// messages count too.
    pub(super) fn fails_like(&self, other: &Self) -> bool {
        let beginning =
            |ending: &Self| Some(ending.panic.as_ref()?.split([':', '\n']).next()?.replace(char::is_numeric, ""));
        self.place == other.place && beginning(self) == beginning(other)
    }
}

fn quiet(seed: u64) -> Arc<Shared> {
    let shared = Shared::new(seed, Trace::default());
    shared.lock().is_quiet = true;
    shared
}

/// Runs a test once, whatever the environment says. Any panic ends it, and none is printed.
pub fn run_quietly(seed: u64, test: impl AsyncFn(Sim)) -> Ending {
    let settings = Seeds { seeds: vec![seed], time_limit: Duration::MAX, twice: false, fatal: Fatal::All };
    settings.run_in(&quiet(seed), &test).0
}

fn describe_failure(shared: &Shared) -> String {
    let state = shared.lock();
    let mut text = format!("\nseed {} failed after {:.3} s of virtual time", shared.seed, state.now.as_secs_f64());
    if !state.faults.is_empty() {
        text += ". Until then:";
    }
    for (at, fault) in &state.faults {
        text += &format!("\n{:>12.3} s  {fault}", at.as_secs_f64());
    }
    text + &format!("\nrun it again: {}\n", command(shared.seed))
}

/// The command that runs the current test with one seed.
fn command(seed: u64) -> String {
    let mut command = format!("{SEED}={seed} cargo test");
    if let Ok(package) = std::env::var("CARGO_PKG_NAME") {
        command += &format!(" -p {package}");
    }
    if !cfg!(debug_assertions) {
        command += " --release";
    }
    // The test harness names the threads of tests, unless it runs them one by one.
    match std::thread::current().name() {
        Some(name) if name != "main" => command + &format!(" {name} -- --exact"),
        _ => command,
    }
}
