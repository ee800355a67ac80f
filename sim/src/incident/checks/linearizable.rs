//! Searches for a linearization of the operations on one key, just in time (Lowe, "Testing for linearizability", 2017).
//!
//! The crates for this stop by the wall clock or not at all, and keep each write without an answer open for ever. Here
//! values name their writes, so such a write has either run before it was seen, or does not matter.
//!
//! A search that resumes `after` a time assumes nothing about the value then, and judges only operations that begin later.

use std::collections::BTreeSet;
use std::time::Duration;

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
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    /// `None`: it may be any value.
    value: Option<BTreeSet<usize>>,
    /// The operations that have begun, and have not taken effect.
    open: BTreeSet<usize>,
}

#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Call,
    Return,
}

pub(super) fn search(history: &History, numbers: &[usize], after: Option<Duration>) -> Search {
    let established = established(history, numbers);
    let mut events = Vec::new();
    for number in numbers {
        let operation = &history.operations[*number];
        let seen = established.get(number).copied();
        let returned = seen.or(operation.is_done().then_some(operation.time.end));
        let is_over = operation.verb == Verb::Read || returned.is_some_and(|at| Some(at) <= after);
        if is_over && !is_judged(history, *number, after) {
            continue;
        }
        if returned.is_some() || is_open_deletion(history, *number) {
            events.push((operation.time.start, Event::Call, *number));
        }
        if !is_unanswered_update(history, *number) {
            events.extend(returned.map(|at| (at, Event::Return, *number)));
        }
    }
    events.sort_unstable();

    let mut states = vec![State { value: after.is_none().then(BTreeSet::new), open: BTreeSet::new() }];
    for (_, event, number) in events {
        if event == Event::Call {
            for state in &mut states {
                state.open.insert(number);
            }
            continue;
        }
        match with_effect_of(history, states, number, after) {
            None => return Search::Undecided,
            Some(next) if next.is_empty() => return Search::FailsAt(number),
            Some(next) => states = next,
        }
    }
    Search::Linearizable
}

fn is_judged(history: &History, number: usize, after: Option<Duration>) -> bool {
    after.is_none_or(|after| after < history.operations[number].time.start)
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
fn with_effect_of(
    history: &History,
    mut states: Vec<State>,
    number: usize,
    after: Option<Duration>,
) -> Option<Vec<State>> {
    let mut seen = BTreeSet::new();
    while let Some(mut state) = states.pop() {
        // A read changes nothing, so it may as well take effect as soon as it can.
        if let Some(value) = &state.value {
            state.open.retain(|open| history.operations[*open].verb != Verb::Read || !fits(history, *open, value));
        }
        if seen.insert(state.clone()) && state.open.contains(&number) {
            // Open deletions are all alike.
            let deletion = state.open.iter().find(|open| is_open_deletion(history, **open));
            let candidates = state.open.iter().filter(|open| !is_open_deletion(history, **open)).chain(deletion);
            states.extend(candidates.filter_map(|next| apply(history, &state, *next, after)));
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

fn apply(history: &History, state: &State, number: usize, after: Option<Duration>) -> Option<State> {
    let operation = &history.operations[number];
    let mut open = &state.open - &[number].into();
    let has_to_return = !is_unanswered_update(history, number) && !is_open_deletion(history, number);
    if has_to_return && state.value.is_none() && !is_judged(history, number, after) {
        // It may have taken effect before the search has resumed.
        return Some(State { value: None, open });
    }
    let mut value = BTreeSet::new();
    if matches!(operation.verb, Verb::Read | Verb::Update) {
        value.extend(operation.found_writes()?);
        let mut takes_effect = |write: &usize| is_unanswered_update(history, *write) && open.remove(write);
        let before = state.value.as_ref().unwrap_or(&value);
        if !before.is_subset(&value) || !value.difference(before).all(&mut takes_effect) {
            return None;
        }
    }
    if matches!(operation.verb, Verb::Put | Verb::Update) {
        value.insert(number);
    }
    Some(State { value: Some(value), open })
}

/// Two grants of a lock are never concurrent, unless one has waited until the other could expire.
pub(super) fn search_lock(history: &History, numbers: &[usize], after: Option<Duration>) -> Search {
    let lifetime = lifetime(Kind::Lock);
    let judged = numbers.iter().copied().filter(|number| is_judged(history, *number, after));
    let grants = Vec::from_iter(judged.filter(|number| is_acknowledged_write(&history.operations[*number])));
    let is_double = |pair: &&[usize]| {
        let [one, next] = [pair[0], pair[1]].map(|grant| &history.operations[grant].time);
        overlap(one, next) && Some(one.end.max(next.end) - one.start) < lifetime
    };
    grants.windows(2).find(is_double).map_or(Search::Linearizable, |pair| Search::FailsAt(pair[1]))
}

/// No two updates find the same number, and no operation finds a lower one than an earlier operation has left.
pub(super) fn search_count(history: &History, numbers: &[usize], after: Option<Duration>) -> Search {
    let with_count = |&number: &usize| match &history.operations[number].found {
        Some(Found::Count(count)) => Some((number, &history.operations[number], *count)),
        _ => None,
    };
    let mut counts =
        Vec::from_iter(numbers.iter().filter(|number| is_judged(history, **number, after)).filter_map(with_count));
    // Of two answers that contradict each other, the later one is wrong.
    counts.sort_by_key(|(_, operation, _)| operation.time.end);
    let mut updated = BTreeSet::new();
    let wrong = counts.iter().find(|(_, operation, count)| {
        let has_fallen = counts.iter().any(|(_, earlier, before)| {
            let left = before + u64::from(earlier.verb == Verb::Update);
            earlier.time.end < operation.time.start && left > *count
        });
        has_fallen || operation.verb == Verb::Update && !updated.insert(*count)
    });
    wrong.map_or(Search::Linearizable, |(number, ..)| Search::FailsAt(*number))
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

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

    fn search_after(operations: &[Operation], second: Option<u64>) -> Search {
        let history = History { operations: operations.into(), ..History::default() };
        search(&history, &Vec::from_iter(0..operations.len()), second.map(Duration::from_secs))
    }

    fn search_in(operations: &[Operation]) -> Search {
        search_after(operations, None)
    }

    #[test]
    fn a_resumed_search_begins_with_any_value_and_a_put_in_flight_takes_effect_once() {
        let history = [put(0..1), put(2..3), put(4..9), read(6, &[0]), read(7, &[2]), read(8, &[0])];
        assert_eq!(search_in(&history), Search::FailsAt(3));
        assert_eq!(search_after(&history[..5], Some(5)), Search::Linearizable);
        assert_eq!(search_after(&history, Some(5)), Search::FailsAt(5));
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
