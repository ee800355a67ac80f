//! Shards, tasks for keys, jobs, effects and messages run, and run once.

use super::circumstances::Circumstances;
use super::full_stores;
use crate::incident::application::inbox_of;
use crate::incident::findings::{Findings, Property, Rule};
use crate::incident::history::{Operation, Period, Run, Task};
use crate::incident::impact::runs_by_task;
use crate::incident::script::Kind;

pub(super) fn check(run: &Circumstances<'_>, findings: &mut Findings) {
    let by_task = runs_by_task(run.history);
    for (task, runs) in &by_task {
        match task {
            Task::Shard { .. } | Task::Key(_) => check_exclusive(run, runs, findings),
            Task::Job { .. } | Task::Effect(_) => check_single(run, runs, findings),
            Task::Timer => {}
        }
    }
    for (order, key) in run.history.keys.iter().enumerate().filter(|(_, key)| key.kind == Some(Kind::Order)) {
        let Some(kept) = final_value(run, order) else { continue };
        for write in kept {
            let has_run = by_task.contains_key(&Task::Effect(*write));
            findings.check(Property::EffectRuns, run.history.end, has_run, || run.history.describe(*write));
        }
        let name = inbox_of(&key.name);
        let inbox = run.history.keys.iter().position(|key| key.name == name).expect("each order has an inbox");
        check_messages(run, [order, inbox], findings);
    }
}

fn final_value<'a>(run: &Circumstances<'a>, key: usize) -> Option<&'a [usize]> {
    run.operations_of(key).next_back()?.1.found_writes().filter(|_| run.last().is_settled)
}

fn describe(run: &Circumstances<'_>, first: &Run, again: &Run) -> String {
    let task = match &first.task {
        Task::Shard { work, number } => format!("shard {number} of {work}"),
        Task::Job { name, .. } => format!("a run of the job {name}"),
        Task::Effect(write) => format!("the effect of #{write}"),
        Task::Key(key) => format!("the task of {key}"),
        Task::Timer => "a timer".into(),
    };
    let [here, there] = [again.node, first.node].map(|node| run.history.name(node));
    format!("{task} begins at {here}, and {there} runs it from {:.3?} to {:.3?}", first.time.start, first.time.end)
}

fn check_exclusive(run: &Circumstances<'_>, runs: &[&Run], findings: &mut Findings) {
    for (index, next) in runs.iter().enumerate() {
        let began = next.time.start..next.time.start;
        // The task of a stalled node takes no step.
        let is_active =
            |earlier: &Run| !run.around(&began).iter().any(|now| now.nodes[earlier.node].process.is_stalled());
        match runs[..index].iter().find(|earlier| next.time.start < earlier.time.end && is_active(earlier)) {
            Some(earlier) => findings
                .classify(Property::RunsOnce, began.start, rule_of_sides(run, &began), || describe(run, earlier, next)),
            None => findings.pass(Property::RunsOnce),
        }
    }
    if run.last().is_settled && run.last().nodes.iter().any(|node| node.is_ready) {
        let runs_at_end = runs.iter().any(|last| last.time.end >= run.history.end);
        findings
            .check(Property::ShardsRun, run.history.end, runs_at_end, || format!("{:?} runs nowhere", runs[0].task));
    }
}

pub(super) fn rule_of_sides(run: &Circumstances<'_>, period: &Period) -> Option<Rule> {
    let has_given_up = run.has_given_up_in_episode(period);
    let has_interim_side = run.has_interim_cluster(period) && !run.settings.has_majority_rule;
    run.has_two_sides(period)
        .then_some(Rule::BothSides)
        .or(has_given_up.then_some(Rule::GivenUp))
        .or(run.has_second_cluster(period).then_some(Rule::NewSeeds))
        .or(has_interim_side.then_some(Rule::LateVolumes))
}

fn check_single(run: &Circumstances<'_>, runs: &[&Run], findings: &mut Findings) {
    findings.pass(Property::RunsOnce);
    for again in &runs[1..] {
        let between = runs[0].time.start..again.time.start;
        // A crash ends the majority some seconds later, and the node can then no longer store the end of its run.
        let has_lost_majority = run.settings.has_majority_rule
            && run.around(&between).iter().any(|now| now.nodes.iter().all(|node| !node.is_ready));
        let is_interrupted =
            has_lost_majority || !run.lost_in(&between).is_empty() || run.splits_in(&between).next().is_some();
        let rule = rule_of_sides(run, &between).or(is_interrupted.then_some(Rule::Interrupted));
        findings.classify(Property::RunsOnce, between.end, rule, || describe(run, runs[0], again));
    }
}

fn check_messages(run: &Circumstances<'_>, keys: [usize; 2], findings: &mut Findings) {
    let [Some(sent), Some(received)] = keys.map(|key| final_value(run, key)) else { return };
    let equal = sent.iter().zip(received).take_while(|(sent, received)| sent == received).count();
    let Some(first) = sent.get(equal).into_iter().chain(received.get(equal)).min() else {
        return findings.pass(Property::MessageArrives);
    };
    // Messages arrive in order, so one waits only if all later ones do.
    let may_wait = |write: usize| {
        let mut from_here = sent.iter().skip_while(|sent| **sent != write);
        sent.contains(&write) && from_here.all(|sent| !received.contains(sent)) && is_inbox_full(run, keys[1])
    };
    // The fault that explains the first difference need not explain a later message that only one of the values has.
    let unmatched = sent.iter().chain(received).filter(|write| sent.contains(write) != received.contains(write));
    let last = unmatched.max().filter(|last| *last != first);
    for &write in [first].into_iter().chain(last) {
        let rule = rule_for_message(run, keys, &run.history.operations[write]);
        let rule = rule.or(may_wait(write).then_some(Rule::StoreFull));
        findings.classify(Property::MessageArrives, run.history.end, rule, || {
            let write = run.history.describe(write);
            format!("{} messages were sent and {} received; they differ at {write}", sent.len(), received.len())
        });
    }
}

/// A message then waits in the outbox of its sender.
fn is_inbox_full(run: &Circumstances<'_>, inbox: usize) -> bool {
    let last_read = run.operations_of(inbox).next_back();
    let is_full = last_read.is_some_and(|(_, read)| full_stores::has_full_holder(run, read, &read.time));
    is_full && run.history.has_waiting_messages
}

fn rule_for_message(run: &Circumstances<'_>, keys: [usize; 2], write: &Operation) -> Option<Rule> {
    let since = write.time.start..run.history.end;
    // A gap can outlast the episode that has opened it.
    let since_whole = run.last_whole_before(since.start)..since.end;
    let has_lost_holders = keys.iter().any(|key| !run.lost_holders(&since_whole, *key).is_empty());
    let may_be_evicted = full_stores::is_evictable(run, Kind::Order) && full_stores::has_full_node(run, &since);
    let has_lost_only_holder = keys.iter().any(|key| full_stores::has_lost_only_holder(run, *key, write, since.end));
    rule_of_sides(run, &since)
        .or(has_lost_holders.then_some(Rule::HoldersLost))
        .or(run.rule_of_second_history(&since))
        .or(may_be_evicted.then_some(Rule::Evicted))
        .or(has_lost_only_holder.then_some(Rule::StoreFull))
}
