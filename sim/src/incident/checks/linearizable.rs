//! Searches for a linearization of the operations on one key, just in time (Lowe, "Testing for linearizability", 2017).
//!
//! The crates for this stop by the wall clock or not at all, and keep each write without an answer open for ever. Here
//! values name their writes, so such a write has either run before it was seen, or does not matter.

use std::collections::BTreeSet;

use crate::incident::anomalies::{established, is_acknowledged_write};
use crate::incident::history::{Found, History, Outcome, overlap};
use crate::incident::script::{Kind, Verb};
use crate::incident::settings::lifetime;

/// Each concurrent overwrite doubles the states.
const STATES_MAX: usize = 50_000;

#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum Search {
    Linearizable,
    /// No order explains the answer of this operation.
    FailsAt(usize),
    Undecided,
}

/// One way in which the history so far can have happened.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
struct State {
    value: BTreeSet<usize>,
    /// The operations that have begun, and have not taken effect.
    open: BTreeSet<usize>,
}

#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Call,
    Return,
}

pub(super) fn search(history: &History, numbers: &[usize]) -> Search {
    let established = established(history, numbers);
    let mut events = Vec::new();
    for number in numbers {
        let operation = &history.operations[*number];
        let seen = established.get(number).copied();
        let returned = seen.or(operation.is_done().then_some(operation.time.end));
        if returned.is_some() || is_open_deletion(history, *number) {
            events.push((operation.time.start, Event::Call, *number));
        }
        if !is_unanswered_update(history, *number) {
            events.extend(returned.map(|at| (at, Event::Return, *number)));
        }
    }
    events.sort_unstable();

    let mut states = vec![State::default()];
    for (_, event, number) in events {
        if event == Event::Call {
            for state in &mut states {
                state.open.insert(number);
            }
            continue;
        }
        match with_effect_of(history, states, number) {
            None => return Search::Undecided,
            Some(next) if next.is_empty() => return Search::FailsAt(number),
            Some(next) => states = next,
        }
    }
    Search::Linearizable
}

/// It leaves no trace in a value, so it may take effect at any later time.
fn is_open_deletion(history: &History, number: usize) -> bool {
    history.operations[number].verb == Verb::Delete && history.operations[number].outcome == Outcome::Unknown
}

/// It takes effect together with the first operation that finds it.
fn is_unanswered_update(history: &History, number: usize) -> bool {
    history.operations[number].verb == Verb::Update && history.operations[number].found_writes().is_none()
}

/// The states that follow once an operation has taken effect, after any others. `None` if there are too many.
fn with_effect_of(history: &History, mut states: Vec<State>, number: usize) -> Option<Vec<State>> {
    let mut seen = BTreeSet::new();
    while let Some(mut state) = states.pop() {
        // A read changes nothing, so it may as well take effect as soon as it can.
        state.open.retain(|open| history.operations[*open].verb != Verb::Read || !fits(history, *open, &state.value));
        if seen.insert(state.clone()) && state.open.contains(&number) {
            // Open deletions are all alike.
            let deletion = state.open.iter().find(|open| is_open_deletion(history, **open));
            let candidates = state.open.iter().filter(|open| !is_open_deletion(history, **open)).chain(deletion);
            states.extend(candidates.filter_map(|next| apply(history, &state, *next)));
        }
        if seen.len() > STATES_MAX {
            return None;
        }
    }
    Some(seen.into_iter().filter(|state| !state.open.contains(&number)).collect())
}

fn fits(history: &History, number: usize, value: &BTreeSet<usize>) -> bool {
    let found = history.operations[number].found_writes();
    found.is_none_or(|found| found.len() == value.len() && found.iter().all(|write| value.contains(write)))
}

fn apply(history: &History, state: &State, number: usize) -> Option<State> {
    let operation = &history.operations[number];
    let mut open = &state.open - &[number].into();
    let mut value = BTreeSet::new();
    if matches!(operation.verb, Verb::Read | Verb::Update) {
        value.extend(operation.found_writes()?);
        let mut takes_effect = |write: &usize| is_unanswered_update(history, *write) && open.remove(write);
        if !state.value.is_subset(&value) || !value.difference(&state.value).all(&mut takes_effect) {
            return None;
        }
    }
    if matches!(operation.verb, Verb::Put | Verb::Update) {
        value.insert(number);
    }
    Some(State { value, open })
}

/// Two grants of a lock are never concurrent, unless one has waited until the other could expire.
pub(super) fn search_lock(history: &History, numbers: &[usize]) -> Search {
    let lifetime = lifetime(Kind::Lock);
    let grants =
        Vec::from_iter(numbers.iter().copied().filter(|number| is_acknowledged_write(&history.operations[*number])));
    let is_double = |pair: &&[usize]| {
        let [one, next] = [pair[0], pair[1]].map(|grant| &history.operations[grant].time);
        overlap(one, next) && Some(one.end.max(next.end) - one.start) < lifetime
    };
    grants.windows(2).find(is_double).map_or(Search::Linearizable, |pair| Search::FailsAt(pair[1]))
}

/// No two updates find the same number, and no operation finds a lower one than an earlier operation.
pub(super) fn search_count(history: &History, numbers: &[usize]) -> Search {
    let with_count = |&number: &usize| match &history.operations[number].found {
        Some(Found::Count(count)) => Some((number, &history.operations[number], *count)),
        _ => None,
    };
    let counts = Vec::from_iter(numbers.iter().filter_map(with_count));
    let mut updated = BTreeSet::new();
    let wrong = counts.iter().find(|(_, operation, count)| {
        let has_fallen =
            counts.iter().any(|(_, earlier, before)| earlier.time.end < operation.time.start && before > count);
        has_fallen || operation.verb == Verb::Update && !updated.insert(*count)
    });
    wrong.map_or(Search::Linearizable, |(number, ..)| Search::FailsAt(*number))
}

#[cfg(test)]
mod tests {
    use std::ops::Range;
    use std::time::Duration;

    use super::*;
    use crate::incident::history::Operation;

    fn unanswered(verb: Verb, seconds: Range<u64>) -> Operation {
        Operation::new(0, Some(0), verb, Duration::from_secs(seconds.start)..Duration::from_secs(seconds.end))
    }

    fn put(seconds: Range<u64>) -> Operation {
        Operation { outcome: Outcome::Done, ..unanswered(Verb::Put, seconds) }
    }

    fn read(second: u64, found: &[usize]) -> Operation {
        Operation { verb: Verb::Read, found: Some(Found::Writes(found.into())), ..put(second..second) }
    }

    fn search_in(operations: &[Operation]) -> Search {
        search(&History { operations: operations.into(), ..History::default() }, &Vec::from_iter(0..operations.len()))
    }

    #[test]
    fn concurrent_puts_have_any_order_but_only_one() {
        let history = [put(0..9), put(0..9), read(1, &[1]), read(2, &[0]), read(3, &[1])];
        assert_eq!(search_in(&history[..4]), Search::Linearizable);
        assert_eq!(search_in(&history), Search::FailsAt(4));
    }

    #[test]
    fn a_deletion_without_an_answer_may_run_late_but_only_once() {
        let history = [unanswered(Verb::Delete, 0..1), put(2..3), read(4, &[]), put(5..6), read(7, &[])];
        assert_eq!(search_in(&history[..4]), Search::Linearizable);
        assert_eq!(search_in(&history), Search::FailsAt(4));
    }

    #[test]
    fn two_updates_cannot_build_on_the_same_value() {
        let update = Operation { verb: Verb::Update, ..read(2, &[0]) };
        assert_eq!(search_in(&[put(0..1), update.clone(), update]), Search::FailsAt(2));
    }
}
