//! Effects and messages: the application that these tests share.

use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring::test_kit::Sim;
use swimring::{Builder, DeclaredMap, Effect, Failed, MapError, MapOf, Method};
use swimring_runtime::lock::Lock;
use tokio::time::sleep;

mod declared;
mod failures;
mod messages;
mod moves;

const SECOND: Duration = Duration::from_secs(1);
const MILLISECOND: Duration = Duration::from_millis(1);

/// The numbers that a value has heard, in their order.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
struct Log {
    heard: Vec<u32>,
    failures: Vec<Failed<u32>>,
}

const LOGS: MapOf<u32, Log> = MapOf::new("logs");
const BRIEF_LOGS: MapOf<u32, Log> = MapOf::new("brief").expires_after(Duration::from_secs(2));

/// Passes a number to the [`Service`], and then to [`HEAR`].
const REPORT: Effect<Log, u32> = Effect::new("report").at_once(8).give_up_after(Duration::from_secs(900));
const HEAR: Method<Log, u32, ()> = Method::new("hear");
/// Like [`HEAR`], but needs a value, and refuses odd numbers after it has changed that.
const HEAR_EVEN: Method<Log, u32, Result<(), String>> = Method::new("hear_even");
const NOTE_FAILURE: Method<Log, Failed<u32>, ()> = Method::new("note_failure");
const ACT: Method<Log, Vec<Act>, ()> = Method::new("act");

#[derive(Copy, Clone, Serialize, Deserialize)]
enum Act {
    Report(u32),
    ReportOrNote(u32),
    Tell { to: u32, number: u32 },
    TellEven { to: u32, number: u32 },
    Remove,
}

/// What the effects change.
#[derive(Clone, Default)]
struct Service(Arc<Lock<ServiceState>>);

#[derive(Default)]
struct ServiceState {
    is_down: bool,
    /// Whether its errors are final.
    declines: bool,
    takes: Duration,
    /// The id and the argument of each attempt.
    attempts: Vec<(String, u32)>,
    running: usize,
    most_at_once: usize,
}

impl Service {
    fn state(&self) -> MutexGuard<'_, ServiceState> {
        self.0.lock()
    }

    /// The arguments of all attempts, sorted.
    fn numbers(&self) -> Vec<u32> {
        let mut numbers: Vec<u32> = self.state().attempts.iter().map(|(_, number)| *number).collect();
        numbers.sort_unstable();
        numbers
    }

    /// Returns how long the attempt takes.
    fn begin(&self, id: &str, number: u32) -> Duration {
        let mut state = self.state();
        state.attempts.push((id.into(), number));
        state.running += 1;
        state.most_at_once = state.most_at_once.max(state.running);
        state.takes
    }

    fn app(&self) -> impl Fn(Builder) -> Builder + Send + Sync + use<> {
        let service = self.clone();
        move |builder| {
            let service = service.clone();
            methods(builder).effect(REPORT, async move |effect, number| {
                sleep(service.begin(effect.id(), number)).await;
                let mut state = service.state();
                state.running -= 1;
                match *state {
                    ServiceState { declines: true, .. } => effect.give_up("declined"),
                    ServiceState { is_down: true, .. } => Err("the service is down".into()),
                    _ => effect.then(HEAR, number),
                }
            })
        }
    }

    async fn start(sim: &Sim, nodes: usize) -> Self {
        let service = Self::default();
        sim.start(nodes, service.app()).await;
        service
    }
}

fn methods(builder: Builder) -> Builder {
    builder
        .map(LOGS)
        .map(BRIEF_LOGS)
        .method(HEAR, |log, number, _| log.heard.push(number))
        .method(NOTE_FAILURE, |log, failed, _| log.failures.push(failed))
        .try_method(HEAR_EVEN, |log, number, turn| {
            log.heard.push(number);
            if number % 2 == 0 {
                return Ok(());
            }
            turn.later(MILLISECOND, HEAR, number);
            turn.effect(REPORT, number);
            Err("odd".to_string())
        })
        .method(ACT, |_, acts, turn| {
            for act in acts {
                match act {
                    Act::Report(number) => _ = turn.effect(REPORT, number),
                    Act::ReportOrNote(number) => turn.effect(REPORT, number).on_failure(NOTE_FAILURE),
                    Act::Tell { to, number } => _ = turn.send(LOGS, &to, HEAR, number),
                    Act::TellEven { to, number } => _ = turn.send(LOGS, &to, HEAR_EVEN, number),
                    Act::Remove => turn.remove(),
                }
            }
        })
}

fn logs(sim: &Sim, node: usize) -> DeclaredMap<u32, Log> {
    sim.node(node).open(LOGS).timeout(60 * SECOND)
}

fn keys_of(sim: &Sim, owner: usize) -> impl Iterator<Item = u32> {
    (0..10_000).filter(move |key| sim.owner(key.to_string()) == owner)
}

fn key_of(sim: &Sim, owner: usize) -> u32 {
    keys_of(sim, owner).next().expect("it owns keys")
}

async fn act(logs: &DeclaredMap<u32, Log>, key: u32, acts: &[Act]) {
    logs.call(ACT, &key, acts).await.expect("the method runs");
}

async fn heard(logs: &DeclaredMap<u32, Log>, key: u32) -> Vec<u32> {
    logs.get(&key).await.expect("the owner answers").unwrap_or_default().heard
}
