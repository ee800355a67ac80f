//! Plans with nodes that hide the newest formats.

use swimring_membership::Formats;

use super::*;

#[test]
fn an_upgrade_and_a_rollback_change_the_formats_that_members_see() {
    let ending = run_quietly(0, async |sim| {
        let plan = "plan 2 ; nodes 1 release=0.1.5 ; nodes 1 older ; nodes 1
                    at 0s upgrade nodes(n1 n2) ; then settle ; then rollback nodes(n1 n3) ; then settle";
        let script = Script::parse(plan).unwrap();
        let stage = Stage { sim };
        let formats_of = |node| {
            let view = stage.sim.node(1).view();
            view.member(stage.sim.node(node).id()).unwrap().record.formats()
        };
        stage.start(&script, |_, builder| builder.start()).await;
        assert_eq!([0, 1, 2].map(formats_of), [Formats::OF_0_1_5, Formats::OF_0_1_4, Formats::OWN]);
        stage.play(&script).await;
        assert_eq!([0, 1, 2].map(formats_of), [Formats::OF_0_1_5, Formats::OWN, Formats::OF_0_1_4]);
    });
    assert_eq!(ending.panic, None);
}

#[test]
fn an_upgrade_and_a_rollback_of_a_durable_cluster_need_no_rule() {
    let (cost, rules) = allowed(
        "nodes 3 older ; options --majority --expect 3 --save /values --save-sync ; data keys=9 kinds=all
         at 0s upgrade all ; then settle ; then rollback all",
    );
    assert!(cost.operations > 50 && rules.is_empty(), "{cost:?} {rules:?}");
}
