//! What the majority rule promises about the sides of a cut.

use std::time::Duration;

use super::checks::must_exist;
use super::history::{Action, History, KeyHistory, Operation, Outcome, Partition, Sighting};
use super::{Shape, Side, Size, client};
use crate::scenarios::report::{Property, Report};

/// The small side has to stop within this time after a cut.
const STOPS_WITHIN: Duration = Duration::from_secs(4);
/// The large side has to serve all its keys within this time after a cut.
const SERVES_WITHIN: Duration = Duration::from_secs(15);
/// The rule may lose a write if a cut of at most this length is followed by another within [`CUT_AGAIN_WITHIN`].
const SHORT_CUT_MAX: Duration = Duration::from_secs(10);
const CUT_AGAIN_WITHIN: Duration = Duration::from_millis(1_500);

pub(super) fn check(history: &History, keys: &[KeyHistory<'_>], report: &mut Report) {
    for partition in &history.partitions {
        check_sides(history, partition, report);
    }
    let minorities: Vec<Minority<'_>> =
        history.partitions.iter().map(|partition| Minority::of(history, partition)).collect();
    let is_in_minority = |operation: &Operation| minorities.iter().any(|minority| minority.touches(operation));
    for key in keys {
        let answers = history.operations.iter().filter(|operation| operation.key == key.key && operation.is_done());
        for answer in answers.filter(|answer| !is_in_minority(answer)) {
            // A deletion is not refused in a gap, and cannot say whether there was a value.
            if answer.action != Action::Delete && must_exist(key, answer) {
                report.check(Property::NeverAbsent, !answer.found_nothing(), || format!("{answer:?}"));
            }
            if answer.action != Action::Read {
                let holds = is_kept(key, answer, &minorities);
                report.check(Property::MajorityKeepsWrites, holds, || format!("{} is lost: {key:?}", answer.number));
            }
        }
        for write in key.writes.iter().filter(|write| write.is_done() && is_in_minority(write)) {
            let is_lost = key.has_lost(write);
            report.count("acknowledged writes of small sides", 1);
            report.count("acknowledged writes of small sides that are lost", usize::from(is_lost));
            let holds = !is_lost || is_in_double_cut(history, write);
            report.check(Property::MinorityKeepsWrites, holds, || format!("{} is lost: {key:?}", write.number));
        }
    }
}

/// Whether a write was acknowledged around a short cut that another followed at once. Only a spare copy may have held
/// it then, which is the exception in `docs/guarantees.md`.
fn is_in_double_cut(history: &History, write: &Operation) -> bool {
    history.partitions.windows(2).any(|pair| {
        let first = &pair[0].time;
        let second = &pair[1].time;
        let is_double = first.end <= first.start + SHORT_CUT_MAX && second.start <= first.end + CUT_AGAIN_WITHIN;
        is_double && (first.start..second.start + STOPS_WITHIN).contains(&write.time.end)
    })
}

/// Whether the final value shows a write, or a client that could know of the write has replaced it.
fn is_kept(key: &KeyHistory<'_>, write: &Operation, minorities: &[Minority<'_>]) -> bool {
    let is_cut_off = |overwrite: &Operation| {
        minorities
            .iter()
            .any(|minority| minority.confines(overwrite) && write.time.start > minority.partition.time.start)
    };
    key.shows(write) || key.overwrites_of(write).any(|overwrite| !is_cut_off(overwrite))
}

/// The nodes of a partition that are not known to be on the side that goes on.
struct Minority<'a> {
    partition: &'a Partition,
    nodes: Vec<usize>,
}

impl<'a> Minority<'a> {
    fn of(history: &History, partition: &'a Partition) -> Self {
        let goes_on = |side: &Side| match side.size {
            Size::Large => true,
            Size::Small => false,
            Size::Half | Size::Unknown => first_late_answer(history, partition, side).is_some(),
        };
        let others = partition.cut.sides.iter().filter(|side| !goes_on(side));
        Self { partition, nodes: others.flat_map(|side| side.nodes.clone()).collect() }
    }

    /// Whether an operation was in flight at one of these nodes during the cut.
    fn touches(&self, operation: &Operation) -> bool {
        let cut = &self.partition.time;
        self.nodes.contains(&operation.node) && cut.start < operation.time.end && operation.time.start < cut.end
    }

    fn confines(&self, operation: &Operation) -> bool {
        self.nodes.contains(&operation.node) && self.partition.side_of(operation).is_some()
    }
}

/// The first operation that a side has acknowledged after the small sides had to stop.
fn first_late_answer<'a>(history: &'a History, partition: &Partition, side: &Side) -> Option<&'a Operation> {
    let late = partition.time.start + STOPS_WITHIN..partition.time.end;
    let is_late = |operation: &&Operation| side.nodes.contains(&operation.node) && late.contains(&operation.time.end);
    history.operations.iter().filter(is_late).find(|operation| operation.is_done())
}

fn check_sides(history: &History, partition: &Partition, report: &mut Report) {
    if partition.time.end <= partition.time.start + STOPS_WITHIN {
        return;
    }
    let sides = &partition.cut.sides;
    let answers: Vec<&Operation> =
        sides.iter().filter_map(|side| first_late_answer(history, partition, side)).collect();
    let is_long = partition.time.end > partition.time.start + SERVES_WITHIN + 2 * client::TIMEOUT;
    if partition.cut.shape == Shape::Bridge {
        if is_long {
            report.check(Property::MajorityServes, !answers.is_empty(), || "no side serves across a bridge".into());
        }
        return;
    }
    report.check(Property::OneSideServes, answers.len() <= 1, || format!("{answers:?}"));
    for side in sides {
        let has_answered = answers.iter().any(|answer| side.nodes.contains(&answer.node));
        let has_lost = !has_answered && !answers.is_empty();
        if side.size == Size::Small || side.size != Size::Large && has_lost {
            check_stops(history, partition, side, report);
        } else if is_long && (side.size != Size::Unknown || has_answered) {
            check_serves(history, partition, side, report);
        }
    }
}

fn check_stops(history: &History, partition: &Partition, side: &Side, report: &mut Report) {
    let late = partition.time.start + STOPS_WITHIN..partition.time.end;
    let is_within = |operation: &&Operation| side.nodes.contains(&operation.node) && late.contains(&operation.time.end);
    for operation in history.operations.iter().filter(is_within) {
        let is_refused = matches!(operation.outcome, Outcome::NotExecuted | Outcome::Refused);
        let holds = is_refused || !operation.is_done() && operation.time.start < late.start;
        report.check(Property::MinorityRefuses, holds, || format!("{operation:?}"));
    }
    let is_late = |sighting: &&Sighting| side.nodes.contains(&sighting.node) && late.contains(&sighting.at);
    if !history.timers.is_empty() {
        let timer = history.timers.iter().find(is_late);
        report.check(Property::MinorityRunsNoTimer, timer.is_none(), || format!("{timer:?}"));
    }
    let ready = history.ready.iter().find(is_late);
    report.check(Property::MinorityIsUnready, ready.is_none(), || format!("{ready:?}"));
}

fn check_serves(history: &History, partition: &Partition, side: &Side, report: &mut Report) {
    let late = partition.time.start + SERVES_WITHIN..partition.time.end;
    let is_late = |operation: &&Operation| late.contains(&operation.time.start) && late.contains(&operation.time.end);
    // A node that was still joining may never have reached this side.
    let has_joined =
        |node: usize| history.ready.iter().any(|ready| ready.node == node && ready.at < partition.time.start);
    let is_here = |operation: &&Operation| side.nodes.contains(&operation.node) && has_joined(operation.node);
    for operation in history.operations.iter().filter(is_late).filter(is_here) {
        let is_answered = operation.is_done() || operation.outcome == Outcome::Refused;
        report.check(Property::MajorityServes, is_answered, || format!("{operation:?}"));
    }
    let has_answered = first_late_answer(history, partition, side).is_some();
    report.check(Property::MajorityServes, has_answered, || format!("{side:?} acknowledges nothing"));
}
