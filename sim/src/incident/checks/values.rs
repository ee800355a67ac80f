//! What clients find in values: no write is missed without a rule, none is torn, doubled or made up, and all expire.

use std::collections::BTreeSet;
use std::time::Duration;

use super::circumstances::Circumstances;
use super::full_stores;
use super::linearizable::{self, Search};
use super::loss_rules::Case;
use crate::incident::anomalies::{EXPIRY_MARGIN, Miss, is_acknowledged_write};
use crate::incident::findings::{Findings, Property, Rule, Subject};
use crate::incident::history::{Found, Operation, overlap};
use crate::incident::script::{Kind, Verb};
use crate::incident::settings::lifetime;

/// A stale read or a lost write, and the rule that allows it.
#[derive(Copy, Clone)]
pub(super) struct Judged {
    pub(super) miss: Miss,
    pub(super) rule: Option<Rule>,
}

impl Judged {
    /// The operation that it has happened to.
    pub(super) fn subject(&self) -> usize {
        if self.miss.is_loss { self.miss.write } else { self.miss.reader }
    }
}

pub(super) fn check(run: &Circumstances<'_>, misses: &[Miss], findings: &mut Findings) -> Vec<Judged> {
    let mut all = Vec::new();
    for of_reader in misses.chunk_by(|one, next| one.reader == next.reader) {
        let judged = of_reader.iter().map(|miss| Judged { miss: *miss, rule: Case::new(run, *miss).rule() });
        let (losses, others): (Vec<Judged>, Vec<Judged>) = judged.partition(|judged| judged.miss.is_loss);
        all.extend(losses);
        // A stale read counts once, with a write that no rule lets it miss if there is one.
        all.extend(others.into_iter().min_by_key(|judged| judged.rule));
    }
    attribute_lost_counts(run, &mut all);
    for judged in &all {
        classify(run, judged, findings);
    }
    for (key, kind) in run.history.keys.iter().enumerate().filter_map(|(index, key)| Some((index, key.kind?))) {
        check_contents(run, key, kind, findings);
        if run.settings.has_majority_rule {
            check_order(run, key, kind, findings);
        }
    }
    all
}

/// A counter shows how many of its updates are lost, but not which. Each loss needs an update of its own that a rule allows to be lost.
fn attribute_lost_counts(run: &Circumstances<'_>, all: &mut [Judged]) {
    let is_lost_count = |judged: &Judged| judged.miss.is_loss && Case::new(run, judged.miss).kind == Kind::Counter;
    let (allowed, open): (Vec<_>, Vec<_>) =
        all.iter_mut().filter(|judged| is_lost_count(judged)).partition(|judged| judged.rule.is_some());
    let mut taken = BTreeSet::from_iter(allowed.iter().map(|judged| judged.miss.write));
    for judged in open {
        let case = Case::new(run, judged.miss);
        let mut earlier = run.operations_of(case.key).filter(|(number, update)| {
            is_acknowledged_write(update) && update.time.end < case.reader.time.start && !taken.contains(number)
        });
        let found = earlier.find_map(|(write, _)| Some((write, Case::new(run, Miss { write, ..judged.miss }).rule()?)));
        if let Some((write, rule)) = found {
            taken.insert(write);
            *judged = Judged { miss: Miss { write, ..judged.miss }, rule: Some(rule) };
        }
    }
}

fn classify(run: &Circumstances<'_>, &Judged { miss, rule }: &Judged, findings: &mut Findings) {
    let case = Case::new(run, miss);
    let property = match case.kind {
        _ if !case.reader.is_done() => Property::Reachable,
        _ if rule.is_none() && case.sides_without_past().any(|has_restarted| !has_restarted) => Property::OneCluster,
        _ if case.is_overwritten_value_of_cache() => Property::NoOverwrittenValue,
        Kind::Lock if run.settings.has_majority_rule && case.reader.verb == Verb::Update => Property::LockIsExclusive,
        _ if run.settings.has_majority_rule => Property::Linearizable,
        _ if !miss.is_loss => Property::ReadsAreFresh,
        _ if case.write.verb == Verb::Delete => Property::DeletionSurvives,
        _ => Property::ValueSurvives,
    };
    findings.classify(property, Subject::Miss(miss).at(case.reader.time.end), rule, || {
        let how = match miss.is_loss {
            true if case.reader.is_done() => "shows the loss of",
            true => "is the last read, and cannot reach",
            false => "has missed",
        };
        format!("{} {how} {}", run.history.describe(miss.reader), run.history.describe(miss.write))
    });
}

fn check_contents(run: &Circumstances<'_>, key: usize, kind: Kind, findings: &mut Findings) {
    for (number, operation) in run.operations_of(key) {
        let ended = operation.time.end;
        let describe = || run.history.describe(number);
        if is_acknowledged_write(operation) && operation.lost_at.is_none() {
            findings.pass(if operation.verb == Verb::Delete {
                Property::DeletionSurvives
            } else {
                Property::ValueSurvives
            });
        }
        if operation.found.is_some() && !operation.is_stale {
            findings.pass(Property::ReadsAreFresh);
            if full_stores::is_evictable(run, kind) {
                findings.pass(Property::NoOverwrittenValue);
            }
        }
        match &operation.found {
            Some(Found::HalfOf(write)) => {
                let evidence = Subject::Operation(*write).at(ended);
                findings.classify(Property::Atomic, evidence, rule_for_half(run, key, *write, operation), describe)
            }
            Some(Found::Count(count)) => check_count(run, key, number, *count, findings),
            Some(Found::Writes(found)) => {
                check_found_writes(run, number, found, findings);
                if kind == Kind::Transfer {
                    findings.pass(Property::Atomic);
                }
                if let Some((lifetime, write)) = lifetime(kind).zip(found.last()) {
                    check_expiry(run, number, *write, lifetime, findings);
                }
            }
            None => {}
        }
    }
}

/// A number does not list its updates. If it has more than can have run, refused ones are the likely cause.
fn check_count(run: &Circumstances<'_>, key: usize, reader: usize, count: u64, findings: &mut Findings) {
    let ended = run.history.operations[reader].time.end;
    let updates = run
        .operations_of(key)
        .filter(|(other, update)| *other != reader && update.verb == Verb::Update && update.time.start <= ended);
    let possible = updates.clone().filter(|(_, update)| update.may_have_written()).count() as u64;
    let sent = updates.count() as u64;
    let message = || format!("{}, but only {possible} can have run", run.history.describe(reader));
    findings.check(Property::AtMostOnce, ended, count <= sent, message);
    findings.check(
        Property::RefusalIsFinal,
        Subject::Operation(reader).at(ended),
        count <= possible || sent < count,
        message,
    );
}

fn check_found_writes(run: &Circumstances<'_>, reader: usize, found: &[usize], findings: &mut Findings) {
    let ended = run.history.operations[reader].time.end;
    let message = |write: Option<&usize>, how: &str| {
        let write = write.map(|write| run.history.describe(*write)).unwrap_or_default();
        format!("{} has {write}{how}", run.history.describe(reader))
    };
    let mut seen = BTreeSet::new();
    let repeated = found.iter().find(|write| !seen.insert(**write));
    findings.check(Property::AtMostOnce, ended, repeated.is_none(), || message(repeated, " once too often"));
    let refused = found.iter().find(|write| !run.history.operations[**write].may_have_written());
    let evidence = Subject::Operation(refused.copied().unwrap_or(reader)).at(ended);
    findings.check(Property::RefusalIsFinal, evidence, refused.is_none(), || message(refused, ""));
}

fn check_expiry(run: &Circumstances<'_>, reader: usize, write: usize, lifetime: Duration, findings: &mut Findings) {
    let age = run.history.operations[write].time_in_flight().end..run.history.operations[reader].time.start;
    if age.end <= age.start + lifetime + EXPIRY_MARGIN + run.settings.drift_in(lifetime) {
        return findings.pass(Property::ExpiresOnTime);
    }
    let rule = run.has_restarted_with_wrong_clocks(&age).then_some(Rule::WrongClocks);
    findings.classify(Property::ExpiresOnTime, age.end, rule, || {
        format!("{} long after {}", run.history.describe(reader), run.history.describe(write))
    });
}

/// The accounts of a transfer are merged, damaged and evicted one by one.
fn rule_for_half(run: &Circumstances<'_>, key: usize, transfer: usize, reader: &Operation) -> Option<Rule> {
    let write = &run.history.operations[transfer];
    // The reply to the transaction itself shows that it has run in part.
    if write == reader {
        return None;
    }
    let since_write = write.time.start..reader.time.end;
    let of_eviction = full_stores::may_evict(run, Kind::Transfer, write, &since_write).then_some(Rule::Evicted);
    let unread = run.since_settled_read(key, reader);
    if run.has_second_cluster(&(unread.start.max(write.time.start)..unread.end)) {
        return Some(Rule::NewSeeds);
    }
    // A job and its data have different holders, so a rollback may undo only one of them.
    if run.only_key(reader).is_none() && run.may_roll_back(&since_write) {
        return Some(Rule::SetAside);
    }
    if run.settings.has_majority_rule || run.is_settled(&unread) {
        return of_eviction;
    }
    // A gap can outlast the episode that has opened it.
    let since = run.last_whole_before(write.time.start);
    let written_by = if write.is_done() { write.time.end } else { reader.time.end };
    if run.has_two_sides(&(since..written_by)) {
        Some(Rule::LaterWrite)
    } else if !run.lost_holders(&(since..reader.time.end), key).is_empty() {
        Some(Rule::GapWrite)
    } else {
        of_eviction
    }
}

/// Misses cover operations that follow each other. This covers concurrent ones. Where no order exists, the search
/// resumes after that episode.
fn check_order(run: &Circumstances<'_>, key: usize, kind: Kind, findings: &mut Findings) {
    let property = if kind == Kind::Lock { Property::LockIsExclusive } else { Property::Linearizable };
    let search = match kind {
        Kind::Lock => linearizable::search_lock,
        Kind::Stock | Kind::Counter => linearizable::search_count,
        _ => linearizable::search,
    };
    let mut after = None;
    loop {
        let number = match search(run.history, &run.by_key[key], after) {
            Search::Linearizable => return findings.pass(property),
            Search::Undecided => {
                findings.undecided.insert(run.history.keys[key].name.clone());
                return;
            }
            Search::FailsAt(number) => number,
        };
        let operation = &run.history.operations[number];
        let episode = run.with_episodes(&operation.time);
        let is_judged_as_miss = run.operations_of(key).any(|(_, read)| read.is_stale && overlap(&read.time, &episode));
        if !is_judged_as_miss {
            findings.classify(
                property,
                Subject::Operation(number).at(operation.time.end),
                rule_for_disorder(run, key, operation),
                || format!("no order of the operations explains {}", run.history.describe(number)),
            );
        }
        assert!(after < Some(episode.end), "a resumed search fails only at a later operation");
        after = Some(episode.end);
    }
}

fn rule_for_disorder(run: &Circumstances<'_>, key: usize, operation: &Operation) -> Option<Rule> {
    let period = run.since_settled_read(key, operation);
    if let Some(rule) = run.rule_of_second_history(&period) {
        return Some(rule);
    }
    let kind = run.history.keys[key].kind;
    if kind.is_some_and(|kind| full_stores::may_evict(run, kind, operation, &period)) {
        return Some(Rule::Evicted);
    }
    let has_lost_files =
        |holder: usize| run.history.disk_losses.iter().any(|loss| loss.node == holder && period.contains(&loss.at));
    let forgets = |holder: &usize| !run.settings.syncs || has_lost_files(*holder);
    run.lost_holders(&period, key).iter().any(|holders| holders.iter().all(forgets)).then_some(Rule::HoldersLost)
}
