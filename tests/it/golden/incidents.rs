//! The text of `plan 2` and the traces of its runs, as 0.1.4 to 0.1.6 have released them.
//!
//! The types of a script may change. Then adapt the expected values here, but never the texts.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::Value;
use swimring::test_kit::incident::script::{
    Action, Command, DiskAction, Kind, Limit, Link, Load, Measure, Port, ProcessAction, Quality, Repeat, Script, Start,
    Step, Verb, Who,
};
use swimring_sim::tools::incidents::Run;

use super::simulator::contains_all;

const SECOND: Duration = Duration::from_secs(1);

fn file(name: &str) -> PathBuf {
    [env!("CARGO_MANIFEST_DIR"), "it/golden", name].iter().collect()
}

fn text(name: &str) -> String {
    fs::read_to_string(file(name)).expect("the file is part of the repository")
}

fn script(statements: &str) -> Script {
    Script::parse(&format!("plan 2\n{statements}")).unwrap_or_else(|problem| panic!("{statements}: {problem}"))
}

fn action(text: &str) -> Action {
    script(&format!("at 1s {text}\nthen heal")).steps.remove(0).action
}

fn node(number: usize) -> Who {
    Who::Nodes(vec![number])
}

#[test]
fn every_statement_is_parsed_and_printed_unchanged() {
    let of_releases = ["0.1.4", "0.1.5", "0.1.6"].map(|release| text(&format!("{release}/everything.plan")));
    for pinned in of_releases.iter().map(String::as_str).chain(["plan 2 first=n0\nnodes 1\nat 1s crash n0\n"]) {
        let script = Script::parse(pinned).expect("every released statement is known");
        assert_eq!(script.to_string(), pinned);
    }
}

#[test]
fn defaults_and_other_spellings_keep_their_meaning() {
    for (written, meant) in [
        ("", "data rate=20 keys=100 kinds=registers,bookings,lists deadline=5s"),
        ("data rate=7/s", "data rate=7"),
        ("data kinds=all", "data kinds=registers,sessions,bookings,lists,locks,stocks,counters,transfers,orders"),
        ("nodes 1 ; nodes 2 # ; nodes 4\r\n", "nodes 3"),
        ("options --copies=2 ; options --majority", "options --copies 2 --majority"),
        ("at 0.5h heal ; then 2m heal ; then 1.5s heal", "at 1800s heal ; then 120s heal ; then 1500000us heal"),
        ("then settle", "then 0s settle"),
        ("link latency=3ms", "link latency=3ms..3ms between all all"),
        ("link dup=1% of n1", "link dup=1% between n1 all"),
        ("at 1s cut n1 for 2s", "at 1s link loss=100% between n1 others for 2s"),
        ("at 1s oneway n1 -> n2 for 2s", "at 1s link loss=100% from n1 to n2 for 2s"),
        ("at 1s firewall n1 port=calls for 2s", "at 1s link loss=100% port=calls from all to n1 for 2s"),
        ("at 1s crash n1 ; restart after=2s", "at 1s crash n1 for 2s"),
        ("at 1s power-cut n1 ; restart after=2s memory=kept", "at 1s power-cut n1 for 2s"),
        ("at 1s crash nodes(n1, n2)", "at 1s crash nodes(n1 n2)"),
        ("at 1s crash owner(k1)", "at 1s crash owner(\"k1\")"),
        ("at 1s load rate=1", "at 1s load rate=1 ops=read,update,put,delete writers=all churn=0"),
        ("expect lost<=0", "expect lost<=0 at all"),
    ] {
        assert_eq!(script(written), script(meant), "{written}");
    }
}

/// Printing would hide a change of units or directions that the parser shares.
#[test]
fn times_shares_and_directions_keep_their_meaning() {
    let quality = Quality {
        loss: Some(15_000),
        latency: Some(Duration::from_micros(250)..Duration::from_millis(2)),
        duplicates: Some(30_000),
        mtu: Some(1_300),
        rejects: false,
        port: Some(Port::Gossip),
    };
    let link = Link { quality, from: node(1), to: Who::Zone("east".into()), is_one_way: true };
    assert_eq!(
        script("link loss=1.5% latency=250us..2ms dup=3% mtu=1300 port=gossip from n1 to zone:east").links,
        [link]
    );

    let repeated = Step {
        start: Start::At(SECOND),
        action: Action::Clock { who: node(1), ahead_ms: -2_000 },
        lasts: Some(3 * SECOND),
        repeat: Some(Repeat { every: 4 * SECOND, times: 5 }),
    };
    let next = Step::new(Start::Then(6 * SECOND), Action::Settle, None);
    assert_eq!(script("at 1s clock n1 behind=2s for 3s every 4s times 5 ; then 6s settle").steps, [repeated, next]);

    let verbs = vec![Verb::Delete, Verb::Put, Verb::Update, Verb::Read];
    let load = Load { rate: 1, verbs, writers: Who::Random(2), churn: 3 };
    assert_eq!(action("load rate=1 ops=delete,put,update,read writers=random(2) churn=3"), Action::Load(load));

    let limit = Limit { measure: Measure::Unavailable, bound: 2_000, callers: node(1) };
    assert_eq!(script("expect unavailable<=2s at n1").limits, [limit]);
}

#[test]
fn keywords_keep_their_meaning() {
    let script = Script::parse(&text("0.1.4/everything.plan")).expect("every statement of 0.1.4 is known");
    let mut processes = Vec::new();
    let mut disks = Vec::new();
    let mut commands = Vec::new();
    for step in &script.steps {
        match step.action {
            Action::Process(action, _) => processes.push(action),
            Action::Disk(action, _) => disks.push(action),
            Action::Run(command, _) => commands.push(command),
            _ => {}
        }
    }
    let measures = Vec::from_iter(script.limits.iter().map(|limit| limit.measure));

    use DiskAction::{Backup, CopiedTwice, Damaged, Empty, FileRemoved, Full, Old, ReadOnly, Wiped};
    use Kind::{Booking, Counter, List, Lock, Order, Register, Session, Stock, Transfer};
    use Measure::{Failed, Lost, Operations, Slowest, Stale, Unavailable};
    use ProcessAction::{Cordon, Crash, Deploy, Leave, Pause, PowerCut, Start, Stuck};
    assert_eq!(processes, [Crash, PowerCut, Start, Deploy, Pause, Stuck, Cordon, Leave, Start]);
    assert_eq!(disks, [Full, ReadOnly, Backup, Old, CopiedTwice, Damaged, FileRemoved, Empty, Wiped]);
    assert_eq!(commands, [Command::Status, Command::Resume, Command::GiveUp, Command::ResetMajority]);
    assert_eq!(measures, [Operations, Failed, Stale, Lost, Unavailable, Slowest]);
    assert_eq!(script.data.kinds, [Register, Session, Booking, List, Lock, Stock, Counter, Transfer, Order]);
}

#[test]
fn a_trace_is_read_without_losing_fields() {
    for name in ["0.1.4/crash.trace", "0.1.5/kill.trace", "0.1.6/upgrade.trace"] {
        let run = Run::read(&file(name)).expect("the trace of a release is valid");
        let now: Value = serde_json::from_str(&run.trace()).expect("a trace is JSON");
        let then: Value = serde_json::from_str(&text(name)).expect("a trace is JSON");
        assert!(contains_all(&now, &then), "{then} became {now}");
    }
}
