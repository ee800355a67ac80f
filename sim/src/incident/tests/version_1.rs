//! Statements of `plan 1` in a `plan 2`.

use super::*;
use crate::plan::Plan;

/// One for each form that sim/README.md lists, with a part of what the error has to name. `None`: it works.
const STATEMENTS: &[(&str, Option<&str>)] = &[
    ("world nodes=5 zones=2", Some("`nodes 2 zone=a")),
    ("load rate=20 keys=zipf(1.1,100)", Some("`data rate=20")),
    ("data rate=5 keys=10", None),
    ("data rate=5 copies=2", Some("--copies 2")),
    ("link loss=1% dup=1% between n1 zone:b", None),
    ("link latency=const(5ms)", Some("latency=30ms")),
    ("link latency=uniform(1ms,2ms)", Some("20ms..40ms")),
    ("link latency=exp(5ms)", Some("20ms..40ms")),
    ("link latency=bimodal(1ms,9ms,1%)", Some("20ms..40ms")),
    ("link reorder=1ms", Some("1ms..20ms")),
    ("link corrupt=1%", Some("loss=")),
    ("quiet at 300s core=70%", Some("settle")),
    ("expect converged<=10s served=all", Some("unavailable<=10s")),
    ("at 1s measure for 9s ; expect false-downs<=0", Some("bandwidth")),
    ("expect sent<=1000 ; at 1s measure for 9s", Some("nothing like it")),
    ("at 1s cut half for 9s", Some("cut random(2)")),
    ("at 1s partition isolate n3 for 9s", Some("`cut n3`")),
    ("at 1s cut zone a for 9s", Some("cut zone:east")),
    ("at 1s cut groups(n1 n2 | n3) for 9s", Some("from nodes(")),
    ("at 1s cut ring for 9s", Some("cut n1 from n3")),
    ("at 1s oneway n1 -> zone:b for 9s", None),
    ("at 1s bridge zone:a n3 zone:b for 9s", Some("cut WHO from WHO")),
    ("at 1s loss 30% of n3 for 9s", Some("link loss=")),
    ("at 1s dup 5% for 9s", Some("link dup=")),
    ("at 1s reorder 5ms for 9s", Some("link latency=")),
    ("at 1s bursts 80% share=5% length=1s for 9s", Some("every 5s")),
    ("at 1s firewall n1 for 9s", Some("port=calls")),
    ("at 1s firewall n1 only calls for 9s", Some("port=calls")),
    ("at 1s hole 1300 of n1 for 9s", Some("mtu=")),
    ("at 1s router n1 memory=20s for 9s", Some("nothing like it")),
    ("at 1s kill random(2) ; restart after=9s memory=kept", None),
    ("at 1s crash n1 ; restart after=9s memory=lost", Some("wiped")),
    ("at 1s crash n1 ; restart after=9s memory=stale", Some("restored")),
    ("at 1s pause owner(\"k\") for 9s", None),
    ("at 1s block n1 for 9s", Some("cut WHO")),
    ("at 1s slow n1 x50 for 9s", Some("latency=200ms")),
    ("at 1s clock n1 drift=200ppm", None),
    ("at 1s replace n4", Some("spare")),
    ("at 1s renumber n4", Some("nothing like it")),
    ("at 1s foreign n4", Some("nothing like it")),
    ("at 1s twin n4 memory=kept", Some("nothing like it")),
    ("at 1s join 5 over 1s", Some("spare")),
    ("at 1s leave n1", None),
    ("at 1s roll n1", Some("deploy")),
    ("at 1s quit n1", Some("leave WHO")),
    ("at 1s drain n1", Some("cordon")),
    ("at 1s upgrade n1", None),
    ("at 1s weigh n1 3", Some("--weight")),
    ("at 1s overload x3 for 9s", Some("load rate=")),
    ("at 1s strangers 3 of n1 for 9s", Some("nothing like it")),
    ("at 1s status n1", Some("run status at")),
];

#[test]
fn a_statement_of_plan_1_works_or_its_error_names_the_right_one() {
    for (statement, way_out) in STATEMENTS {
        let world = if statement.starts_with("world") { "" } else { "world nodes=5 zones=2" };
        let as_plan_1 = Plan::parse(&format!("plan 1\n{world}\n{statement}"));
        assert!(as_plan_1.is_ok(), "{statement}: {as_plan_1:?}");
        let error = Script::parse(&format!("plan 2\nnodes 3 zone=a ; nodes 2 zone=b\n{statement}")).err();
        match (error, way_out) {
            (None, None) => {}
            (Some(error), Some(way_out)) => assert!(error.problem.contains(way_out), "{statement}: {error}"),
            (error, _) => panic!("{statement}: {error:?}"),
        }
    }
}
