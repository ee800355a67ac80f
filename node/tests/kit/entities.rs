//! Values with methods: the application that these tests share.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring::test_kit::Sim;
use swimring::{Builder, Map, Method};

use crate::key_of;

mod keys;
mod merges;
mod methods;
mod once;
mod timers;
mod types;
mod waits;

const SECOND: Duration = Duration::from_secs(1);
const MILLISECOND: Duration = Duration::from_millis(1);

/// How often each call has taken effect.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
struct Tally {
    runs: BTreeMap<u64, u64>,
    merges: u64,
}

impl Tally {
    fn total(&self) -> u64 {
        self.runs.values().sum()
    }

    fn merge(earlier: Self, mut later: Self) -> Self {
        for (call, runs) in earlier.runs {
            later.runs.entry(call).and_modify(|held| *held = runs.max(*held)).or_insert(runs);
        }
        Self { merges: earlier.merges.max(later.merges) + 1, ..later }
    }
}

/// Counts a run of the call with this number, and returns the total.
const NOTE: Method<Tally, u64, u64> = Method::new("note");
/// Sets a timer that runs [`NOTE`].
const NOTE_AFTER: Method<Tally, (Duration, u64), ()> = Method::new("note_after");
/// Notes call 0 every second.
const TICK: Method<Tally, (), ()> = Method::new("tick");
const STOP: Method<Tally, (), ()> = Method::new("stop");
/// Removes the value, and returns its total.
const TAKE: Method<Tally, (), u64> = Method::new("take");
/// Returns the total if it is above the argument.
const ABOVE: Method<Tally, u64, Option<u64>> = Method::new("above");
/// A call for which [`NOTE`] panics.
const FATAL: u64 = u64::MAX;

fn app(builder: Builder) -> Builder {
    builder
        .method(NOTE, |tally, call, _| {
            *tally.runs.entry(call).or_default() += 1;
            if call == FATAL {
                std::panic::resume_unwind(Box::new("the method fails"));
            }
            tally.total()
        })
        .method(NOTE_AFTER, |_, (delay, call), turn| turn.later(delay, NOTE, call))
        .method(TICK, |tally, (), turn| {
            *tally.runs.entry(0).or_default() += 1;
            turn.later(SECOND, TICK, ());
        })
        .method(STOP, |_, (), turn| turn.cancel(TICK))
        .method(TAKE, |tally, (), turn| {
            turn.remove();
            tally.total()
        })
        .reading_method(ABOVE, |tally, seen| Some(tally.total()).filter(|total| *total > seen))
        .merge("merged", Tally::merge)
}

fn map(sim: &Sim, node: usize, name: &'static str) -> Map<str, Tally> {
    sim.node(node).map(name).timeout(120 * SECOND)
}

async fn read(map: &Map<str, Tally>, key: &str) -> Tally {
    map.get(key).await.expect("the owner answers").unwrap_or_default()
}
