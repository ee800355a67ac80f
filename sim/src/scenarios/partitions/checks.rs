//! What must hold after a partition, with or without the majority rule.

use std::collections::BTreeSet;

use super::Mode;
use super::history::{Action, History, KeyHistory, Operation, Partition};
use crate::scenarios::report::{Property, Report};

pub(super) fn check_values(history: &History, keys: &[KeyHistory<'_>], report: &mut Report) {
    let cut_at = history.partitions[0].time.start;
    for key in keys {
        if !key.before.is_empty() {
            report.check(Property::ValueSurvives, keeps_earlier_value(key), || format!("{key:?}"));
        }
        for write in key.writes_of(Action::Append).filter(|write| write.time.end < cut_at) {
            report
                .check(Property::ValueSurvives, !key.has_lost(write), || format!("{} is lost: {key:?}", write.number));
        }
        for deletion in key.writes_of(Action::Delete).filter(|deletion| deletion.is_done()) {
            let holds = stays_deleted(key, deletion);
            report.check(Property::DeletionSurvives, holds, || format!("{} is undone: {key:?}", deletion.number));
        }
        report.count("acknowledged writes", key.writes.iter().filter(|write| write.is_done()).count());
        report
            .count("acknowledged writes that are lost", key.writes.iter().filter(|write| key.has_lost(write)).count());
        report.count("values that were begun for lack of the real one", guesses(key).count());
    }
}

/// The appends that found nothing, although the key had a value that no client has deleted.
fn guesses<'a>(key: &'a KeyHistory<'_>) -> impl Iterator<Item = &'a Operation> {
    key.writes_of(Action::Append).filter(|append| append.found_nothing() && must_exist(key, append))
}

/// Whether a key has had a value from the beginning of the round to the end of an operation.
pub(super) fn must_exist(key: &KeyHistory<'_>, operation: &Operation) -> bool {
    !key.before.is_empty() && !key.writes_of(Action::Delete).any(|deletion| operation.may_follow(deletion))
}

/// Whether the final value builds on the earlier one, or a client has replaced that on purpose.
fn keeps_earlier_value(key: &KeyHistory<'_>) -> bool {
    let Some(first) = key.after.first() else { return key.writes_of(Action::Delete).next().is_some() };
    let Some(origin) = key.write(*first) else { return key.after.starts_with(key.before) };
    // A value that was begun from nothing may follow a deletion on another side.
    let last = key.after.last().and_then(|last| key.write(*last));
    origin.action == Action::Put || last.is_some_and(|last| !must_exist(key, last))
}

fn stays_deleted(key: &KeyHistory<'_>, deletion: &Operation) -> bool {
    let Some(last) = key.after.last() else { return true };
    let Some(last) = key.write(*last) else { return false };
    // If a key is rightly absent on one side, a deletion there cannot know of a value that another side has made.
    let is_repeated = |other: &Operation| other.number != deletion.number && deletion.may_follow(other);
    let was_absent = key.before.is_empty() || key.writes_of(Action::Delete).any(is_repeated);
    last.may_follow(deletion) || deletion.found_nothing() && was_absent
}

/// Checks that the stores have `counted` a lost write for each key that has certainly lost one.
pub(super) fn check_losses_are_counted(
    mode: Mode,
    history: &History,
    keys: &[KeyHistory<'_>],
    counted: usize,
    report: &mut Report,
) {
    let losers: Vec<&KeyHistory<'_>> = keys.iter().filter(|key| has_conflict(mode, history, key)).collect();
    report.count("keys that have certainly lost a write", losers.len());
    report.count("lost writes that the stores have counted", counted);
    if let Some(first) = losers.first() {
        let names = Vec::from_iter(losers.iter().map(|loser| loser.key));
        let details =
            || format!("the stores count {counted}, but {} keys lost writes: {names:?}. {first:?}", names.len());
        report.check(Property::LossIsCounted, counted >= losers.len(), details);
    }
}

pub(super) fn check_no_false_loss(history: &History, keys: &[KeyHistory<'_>], counted: usize, report: &mut Report) {
    if keys.iter().all(|key| is_free_of_conflicts(history, key)) {
        report.check(Property::NoFalseLoss, counted == 0, || format!("the stores count {counted} lost writes"));
    }
}

/// Whether an acknowledged write has certainly lost in a merge.
fn has_conflict(mode: Mode, history: &History, key: &KeyHistory<'_>) -> bool {
    let is_put_on_two_sides = |partition: &Partition| {
        let puts = key.writes_of(Action::Put).filter(|put| put.is_done());
        let sides: BTreeSet<usize> = puts.filter_map(|put| partition.side_of(put)).collect();
        let is_last = |write: &&Operation| write.action != Action::Delete && write.time.end < partition.time.end;
        sides.len() > 1 && key.writes.iter().all(is_last)
    };
    // With the majority rule, the sides serve one after the other. So the later `put` is an ordinary overwrite.
    let puts_conflict = mode == Mode::AllSidesServe && history.partitions.iter().any(is_put_on_two_sides);
    puts_conflict || key.writes_of(Action::Append).any(|append| key.has_lost(append))
}

/// Whether certainly no write has lost in a merge.
fn is_free_of_conflicts(history: &History, key: &KeyHistory<'_>) -> bool {
    let are_all_kept = key.writes.iter().all(|write| write.action == Action::Append && key.shows(write));
    let is_overwritten_on_one_side = |partition: &Partition| {
        let sides: BTreeSet<Option<usize>> = key.writes.iter().map(|write| partition.side_of(write)).collect();
        // A write without an answer may reach the other side late, and then counts as a write of that side.
        let are_all_done = key.writes.iter().all(|write| write.is_done());
        sides.len() == 1 && !sides.contains(&None) && are_all_done && key.writes_of(Action::Append).next().is_none()
    };
    are_all_kept || history.partitions.iter().any(is_overwritten_on_one_side)
}
