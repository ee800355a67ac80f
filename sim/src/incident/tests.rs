//! Small incidents whose impact is known, wrong plans, and the limits of the guarantees.

use super::findings::Rule;
use super::impact::{Cost, Impact};
use super::*;

mod addresses;
mod clusters;
mod drift;
mod ejection;
mod failover;
mod founding;
mod known_faults;
mod probation;
mod room;
mod sizes;
mod upgrades;
mod version_1;
mod volumes;

fn run(statements: &str) -> Incident {
    Incident::run(&Script::parse(&format!("plan 2\n{statements}")).unwrap(), 0)
}

/// The cost of an incident without a violation, and the rules that it has used.
fn allowed(statements: &str) -> (Cost, Vec<Rule>) {
    let incident = run(statements);
    assert_eq!(incident.verdict(), Verdict::Clean, "{:?}", incident.findings.violations);
    (Impact::of(&incident.history).total, incident.findings.rules.into_keys().collect())
}

/// Runs a plan of `sim/plans` with further statements, and expects no violation.
fn passes(plan: &str, statements: &str) -> Incident {
    let text = std::fs::read_to_string(format!("plans/{plan}.plan")).unwrap();
    let incident = Incident::run(&Script::parse(&format!("{text}\n{statements}")).unwrap(), 0);
    assert_eq!(incident.verdict(), Verdict::Clean, "{plan}: {:?}", incident.findings.violations);
    incident
}

/// Whether a `status` that a step has run at a node has reported this kind of problem.
fn has_reported(incident: &Incident, node: usize, kind: &str) -> bool {
    let mut asked = incident.history.statuses.iter().filter(|status| !status.is_probe && status.node == node);
    asked.any(|status| status.problems.iter().any(|problem| problem == kind))
}

/// The names and texts of the plans in a folder.
fn plans_in(folder: &str) -> Vec<(String, String)> {
    let paths = std::fs::read_dir(format!("plans/{folder}")).unwrap().map(|entry| entry.unwrap().path());
    let plans = Vec::from_iter(paths.map(|path| (path.display().to_string(), std::fs::read_to_string(path).unwrap())));
    assert!(!plans.is_empty());
    plans
}

#[test]
fn a_deploy_needs_no_rule() {
    let (cost, rules) =
        allowed("nodes 3 ; data keys=18 kinds=all ; work w shards=3 ; job j every=1s ; at 1s deploy all");
    assert!(cost.operations > 50 && rules.is_empty(), "{cost:?} {rules:?}");
}

#[test]
fn a_crash_of_all_nodes_loses_each_value_unless_it_is_saved() {
    let plan = "nodes 2 ; data rate=0 keys=10 ; at 2s crash all";
    assert_eq!(allowed(&format!("{plan} for 1s")).0.lost_writes, 10);
    assert_eq!(allowed(&format!("{plan} for 1s ; options --save /values")).0.lost_writes, 0);
    let (cost, _) = allowed(&format!("{plan} ; options --save /values"));
    assert_eq!([cost.lost_writes, cost.unreachable_writes], [0, 10]);
}

#[test]
fn a_missed_limit_counts_against_the_promise_that_it_is_about() {
    use verdicts::Standing::{Held, Violated};
    let verdicts = |statements: &str| {
        let Verdicts { safety, availability } = run(&format!("nodes 2 ; data rate=0 keys=4 ; {statements}")).verdicts();
        [safety, availability]
    };
    assert_eq!(verdicts("at 2s crash all for 1s"), [Held, Held]);
    assert_eq!(verdicts("at 2s crash all for 1s ; expect lost<=0"), [Violated, Held]);
    assert_eq!(verdicts("at 2s crash all ; options --save /values ; expect lost<=0"), [Held, Violated]);
}

#[test]
fn a_paused_node_serves_no_caller_and_runs_no_shard() {
    let impact =
        Impact::of(&run("nodes 3 ; data rate=2 keys=5 deadline=1s ; work w shards=3 ; at 0s pause n1 for 20s").history);
    let paused = impact.faults[0].groups[0].cost;
    assert!((10_000..=impact.total.unavailable_ms).contains(&paused.unavailable_ms), "{impact}");
    assert!(impact.work[0].idle_ms > 1_000 && impact.work[0].doubled == 0, "{impact}");
}

#[test]
fn a_partition_costs_writes_or_with_the_majority_rule_availability() {
    let plan = "nodes 2 zone=a ; nodes 3 zone=b ; data keys=20 deadline=1s ; at 1s cut zone:a for 10s";
    let (cost, rules) = allowed(plan);
    assert!(cost.stale_reads > 0 && cost.lost_writes > 0 && rules.contains(&Rule::LaterWrite), "{cost:?}");
    let (cost, _) = allowed(&format!("{plan} ; options --majority --expect 5"));
    assert!(cost.stale_reads + cost.lost_writes == 0 && cost.unavailable_ms > 9_000, "{cost:?}");
}

#[test]
fn the_lost_writes_of_a_side_that_restarts_from_its_files_are_counted_and_a_mere_crash_counts_none() {
    let counted = |steps: &str| {
        let plan = format!("nodes 3 ; options --save /values --expect 3 ; data keys=5 kinds=registers ; {steps}");
        run(&plan).history.reported_lost_writes
    };
    assert!(counted("at 0s cut n1 for 12s ; then crash n1 for 100ms") > 0);
    assert_eq!(counted("at 2s crash n1 for 8s"), 0);
}

#[test]
fn the_first_line_of_the_status_tells_of_a_loss_although_no_member_is_known_as_dead() {
    let plan = "nodes 5 ; options --majority --save /values --expect 5 ; data keys=5 kinds=registers ; \
                at 1s crash all ; at 2s start nodes(n1 n2 n3) ; at 12s run data resume at n1 ; \
                at 16s run status at n1 ; then start nodes(n4 n5)";
    let summaries = Vec::from_iter(run(plan).history.statuses.into_iter().map(|status| status.summary));
    let truth = "3 of 5 expected members are here, and some writes may be lost";
    assert!(summaries.iter().any(|summary| summary == truth), "{summaries:?}");
}

#[test]
fn an_update_on_a_value_from_outdated_files_erases_no_later_write() {
    let (_, rules) = allowed(
        "nodes 3 ; options --save /values --expect 3 ; data keys=10 kinds=lists deadline=1s
         at 0s crash n1 for 8s ; at 8s cut n2 for 20s ; at 10s cut n1 for 15s",
    );
    assert!(rules.contains(&Rule::GapWrite), "{rules:?}");
}

#[test]
fn an_owner_takes_its_values_even_beyond_its_limits() {
    allowed(
        "nodes 6 ; options --max-entries 60 ; data rate=0 keys=150 kinds=sessions
         at 0s cordon nodes(n2 n3 n4 n5 n6) ; then load rate=100 ops=read ; then 3s settle
         expect stale<=0 ; expect lost<=0",
    );
}

#[test]
fn the_options_of_a_single_node_count_for_the_rules() {
    let (_, rules) = allowed("nodes 1 ; nodes 1 --weight 0 ; data rate=2 keys=4 ; at 1s leave n1 for 2s");
    assert!(rules.contains(&Rule::HoldersLost), "{rules:?}");
    let (_, rules) = allowed("nodes 2 ; nodes 1 --majority --expect 3 ; data rate=1 keys=4 ; at 1s crash nodes(n1 n2)");
    assert!(rules.contains(&Rule::AwaitsMembers), "{rules:?}");
}

#[test]
fn a_limit_counts_only_its_callers() {
    let plan = "nodes 2 ; data keys=4 ; at 0s leave n1 ; expect operations>=20 at";
    assert_eq!(run(&format!("{plan} n1")).findings.oracle(), "Expect");
    assert_eq!(run(&format!("{plan} n2")).findings.oracle(), "");
}

#[test]
fn a_step_that_hits_nothing_says_so() {
    let incident = run("nodes 1 ; data keys=1 ; at 0s start n1 ; then cut n1 for 1s ; then pause n1 for 10ms");
    let hits = Vec::from_iter(Impact::of(&incident.history).faults.iter().map(|fault| fault.has_hit));
    assert_eq!(hits, [false, false, true]);
}

#[test]
fn a_plan_may_have_synonyms_and_the_times_of_flags() {
    let printed = |steps: &str| Script::parse(&format!("plan 2\nnodes 3\n{steps}")).unwrap().to_string();
    assert_eq!(
        printed("job kill every=1m 30s ; at 30 partition n1 from n2 for 1m30s ; then 2 min kill n3 for 5min"),
        printed("job kill every=90s ; at 30s cut n1 from n2 for 90s ; then 120s kill n3 for 300s")
    );
}

#[test]
fn a_wrong_plan_gets_its_line_and_the_way_out() {
    for (statement, way_out) in [
        ("at 1s cut n4 for 1s", "n1 to n3"),
        ("at 1s cut zone:west for 1s", "east"),
        ("at 1s cut n1", "`for 30s`"),
        ("at 1s cut zone east for 1s", "cut WHO"),
        ("crash n1", "at 30s crash n1"),
        ("at 1s crsh n1", "crash"),
        ("at 1s roll n1", "deploy"),
        ("at 1x crash n1", "unit"),
        ("kill n1", "at 30s kill n1"),
        ("link latency=30", "30ms"),
        ("at 1s disk n1 full for 1s", "--save"),
        ("at 1s disk n1 slow for 1s", "slow=900ms"),
        ("at 1s disk n1 slow=900 for 1s", "900ms"),
        ("at 1s pause n1 for 2s every 1s times 2", "longer"),
        ("options --majorty", "--majority"),
        ("options --copies 7", "--copies"),
        ("options --save-sync", "--save and --majority"),
        ("options --save true", "directory"),
        ("options --tag a=1 --tag a=2", "twice"),
        ("nodes 1 --no-majorty", "--majority"),
        ("nodes 1 --majority --no-majority", "contradicts"),
        ("nodes 2 --save-sync", "--save and --majority"),
        ("nodes 1 --weight 2 spare", "[spare] [cluster=second [namesakes]] [FLAGS]"),
        ("nodes 1 --weight 2 older", "[older]"),
        ("options --majority ; data kinds=queues ; nodes 1 older", "no queues"),
        ("data kinds=all,jobs", "--save /values"),
        ("nodes 1 release=0.1.3", "0.1.5"),
        ("at 1s clock n1 drift=5", "-5%"),
        ("at 1s clock n1 drift=-90%", "50%"),
        ("routed 3", "via="),
        ("routed 3 via=proxy", "front"),
        ("data keys=2 ; routed 3 via=front", "keys="),
        ("tasks 3 save=1h", "5s"),
        ("link loss=50%", "at 30s"),
        ("data rate=10000 keys=1", "keys="),
        ("bandwidth link=1Gbit", "unit"),
        ("bandwidth disk=0", "256KiB/s"),
        ("stored 1GiB value=0", "32B"),
        ("stored 1MiB tagged=2MiB", "lower"),
        ("stored 5GiB scale=1", "scale=10"),
        ("stored 5GiB ; bandwidth link=10MiB/s", "scale=40"),
        ("expect lost<1", "lost<="),
    ] {
        let error = Script::parse(&format!("plan 2\nnodes 3 zone=east\n{statement}")).unwrap_err();
        assert!(error.line == 3 && error.problem.contains(way_out), "{statement}: {error}");
    }
}

#[test]
fn the_plans_of_the_limits_need_their_rules_and_violate_nothing() {
    for (name, text) in plans_in("limits") {
        let claim = text.lines().find_map(|line| line.strip_prefix("# Needs ")).unwrap();
        let (rule, seed) = claim.trim_end_matches('.').split_once(" with seed ").unwrap();
        let script = Script::parse(&text).unwrap();
        // A change of the protocol changes the run of each seed.
        let seeds = std::iter::once(seed.parse().unwrap()).chain(0..50);
        let mut runs = seeds.map(|seed| Incident::run(&script, seed).findings);
        let findings = runs.find(|findings| findings.rules.keys().any(|used| used.to_string() == rule)).expect(&name);
        assert!(findings.violations.is_empty(), "{name}: {:?}", findings.violations);
    }
}
