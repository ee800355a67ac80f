//! Simulated scenarios with fixed seeds: bugs that were fixed, and guarantees that must hold.

use std::time::Duration;

use swimring_sim::checks::Property;
use swimring_sim::plan::Plan;
use swimring_sim::world::{Verdict, World};

/// Runs a plan and returns the world at its end. Panics if the run violates any property.
fn run_clean(plan: &str, seed: u64) -> World {
    let mut world = World::new(Plan::parse(plan).expect("the plan is valid"), seed);
    let verdict = world.run(None);
    let core = world.core().map(|core| world.disagreement(core));
    assert_eq!(verdict, Verdict::Clean, "{:?} {core:?}", world.findings.violations);
    world
}

/// How long the cluster took to agree after the faults had ended.
fn converged(world: &World) -> Duration {
    world.converged_after.expect("a clean run has converged")
}

#[test]
fn the_same_plan_and_seed_give_the_same_run() {
    let plan = swimring_sim::plan::profile::plan(swimring_sim::plan::profile::Profile::Pr, 5);
    let run = |seed| {
        let mut world = World::new(plan.clone(), seed);
        world.run(None);
        (world.trace.hash(), world.trace.events)
    };
    let first = run(5);
    assert_eq!(first, run(5));
    assert_ne!(first, run(6));
}

#[test]
#[ignore = "slow"]
fn a_hundred_nodes_merge_within_ten_seconds_after_a_long_partition() {
    // The partition outlasts the suspicion timeout, the reaping of dead members (60 s) and the idle timeout of connections.
    for seed in 0..2 {
        let plan = "plan 1
            world nodes=100 seeds=3 arcs=2^10
            at 60s cut half for 500s
            quiet at 560s core=100%
            expect converged<=10s";
        let world = run_clean(plan, seed);
        assert!(converged(&world) <= Duration::from_secs(10));
        assert!(world.findings.checks.of(Property::L13) >= 4_000, "some nodes did not remove the other half");
    }
}

#[test]
#[ignore = "slow"]
fn an_established_cluster_notices_crashes_and_joins() {
    // 30 nodes form a full mesh. With 300, each member has a few observers.
    for nodes in [30, 300] {
        let plan = format!(
            "plan 1
            world nodes={nodes} zones=3 seeds=3 formed=yes arcs=2^10 limits=shipped
            load rate=20 keys=uniform(1000) deadline=5s
            at 5s crash random(3) ; restart after=15s memory=kept
            at 10s join 2 over 1s
            quiet at 30s core=100%
            expect converged<=5s served=all"
        );
        let world = run_clean(&plan, 1);
        assert!(checks(&world, Property::L13) >= 3 * (nodes - 3), "some nodes did not notice all three crashes");
    }
}

#[test]
#[ignore = "slow"]
fn a_partition_that_heals_near_the_suspicion_timeout_removes_no_reachable_member() {
    for seconds in 8..14 {
        let plan = format!(
            "plan 1\nworld nodes=40 seeds=2 arcs=2^10\nat 70s cut half for {seconds}s\nquiet at 140s core=100%\nexpect converged<=10s"
        );
        run_clean(&plan, seconds);
    }
}

#[test]
fn high_boot_numbers_cause_no_extra_handshakes_when_a_cluster_starts() {
    // A high boot number alone is no reason to dial a member. When it was, a restart took three times as many handshakes.
    let plan = "plan 1
        world nodes=150 seeds=3 mesh=32 arcs=2^8 limits=shipped boots=1000
        at 0s measure for 60s
        quiet at 61s core=100%
        expect converged<=10s handshakes<=1500";
    run_clean(plan, 1);
}

#[test]
fn a_draining_node_tells_all_members_at_once() {
    // Until all members know, two of them answer for one key. Rumours alone would take 300 to 400 ms.
    for seed in 0..5 {
        let plan = "plan 1
            world nodes=100 seeds=3 formed=yes arcs=2^10 limits=shipped
            at 20s drain n5
            quiet at 20s core=100%";
        assert!(converged(&run_clean(plan, seed)) <= Duration::from_millis(100), "seed {seed}");
    }
}

#[test]
fn an_isolated_node_rejoins_by_itself() {
    let plan = "plan 1
        world nodes=7 seeds=1
        at 30s cut isolate n1 for 300s
        quiet at 330s core=100%
        expect converged<=10s";
    assert!(converged(&run_clean(plan, 1)) <= Duration::from_secs(10));
}

#[test]
fn an_isolated_node_waits_longer_before_it_removes_the_others() {
    // The nine others remove the isolated node within 13 s. It waits for most of a minute before it removes them.
    let cut = |nodes: usize, preset: &str, seconds: u64| {
        let end = 60 + seconds;
        format!(
            "plan 1
            world nodes={nodes} seeds=2 preset={preset} limits=shipped
            at 60s cut isolate n4 for {seconds}s
            at 60s measure for {seconds}s
            quiet at {end}s core=100%
            expect converged<=10s"
        )
    };
    assert_eq!(run_clean(&cut(10, "lan", 40), 1).measured[0].downs, 9, "the isolated node removed members within 40 s");
    assert_eq!(run_clean(&cut(10, "lan", 90), 1).measured[0].downs, 18);
    for seed in 0..6 {
        assert_eq!(run_clean(&cut(5, "lan", 40), seed).measured[0].downs, 4, "seed {seed}");
        assert_eq!(run_clean(&cut(8, "local", 30), seed).measured[0].downs, 7, "seed {seed}");
    }
}

#[test]
fn time_spent_asleep_does_not_count_as_isolation() {
    let plan = include_str!("../../sim/plans/asleep.plan");
    for seed in 0..6 {
        _ = run_clean(plan, seed);
    }
}

#[test]
#[ignore = "slow"]
fn a_node_probes_again_after_isolation_before_it_removes_members() {
    // The node sends its final probes while it is isolated. They time out after the network has healed.
    let plan = "plan 1
        world nodes=32 seeds=1 arcs=2^10
        at 3s cut isolate n10 for 56s
        quiet at 62s core=100%";
    for seed in [10, 24, 26, 12_078] {
        _ = run_clean(plan, seed);
    }
}

#[test]
fn with_few_neighbours_all_members_learn_of_a_crash_and_only_neighbours_dial_the_dead_node() {
    let plan = "plan 1
        world nodes=100 seeds=2 arcs=2^8 limits=shipped mesh=16
        at 60s crash n50
        at 61s measure for 19s
        quiet at 80s core=100%";
    let measured = &run_clean(plan, 3).measured[0];
    assert_eq!(measured.downs, 99, "{measured}");
    assert_eq!(measured.false_downs, 0, "{measured}");
    // The twenty neighbours of the dead node and their helpers dial it until it is removed. Then about ten pairs become new
    // neighbours. All other members learn of the crash from rumours, without dialling.
    assert!(measured.handshakes_per_node_h < 200.0, "{measured}");
}

#[test]
#[ignore = "slow"]
fn a_partition_between_nodes_with_few_neighbours_heals() {
    for seconds in [4, 9, 40, 200] {
        let end = 70 + seconds;
        let plan = format!(
            "plan 1
            world nodes=64 seeds=2 arcs=2^8 mesh=16
            at 70s cut half for {seconds}s
            quiet at {end}s core=100%
            expect converged<=15s"
        );
        run_clean(&plan, seconds);
    }
}

#[test]
#[ignore = "slow"]
fn a_node_that_missed_a_rumour_compares_views_with_the_next_peer_it_probes() {
    // With one of these seeds a node missed a record, so its digest differed from that of every peer. It used to compare views
    // only when it met the same peer again a round later.
    let plan = "plan 1
        world nodes=120 seeds=3 arcs=2^12 limits=shipped
        quiet at 20s core=100%
        expect converged<=5s";
    for seed in 1..4 {
        _ = run_clean(plan, seed);
    }
}

#[test]
fn two_nodes_that_removed_each_other_merge_again() {
    let plan = "plan 1
        world nodes=2 seeds=1
        at 30s cut isolate n1 for 300s
        quiet at 330s core=100%
        expect converged<=10s";
    run_clean(plan, 1);
}

#[test]
fn nodes_that_all_crash_and_restart_at_once_form_one_cluster_again() {
    for memory in ["kept", "lost", "stale"] {
        let plan = format!(
            "plan 1\nworld nodes=20 seeds=3\nat 30s crash random(20) ; restart after=2s memory={memory}\nquiet at 60s core=100%"
        );
        run_clean(&plan, 3);
    }
}

#[test]
fn a_paused_owner_does_not_run_old_calls_when_it_resumes() {
    let plan = "plan 1
        world nodes=5 seeds=1 arcs=2^10
        load rate=200 deadline=20s idempotent=0% keys=uniform(100)
        at 30s pause n3 for 40s
        quiet at 100s core=100%";
    let world = run_clean(plan, 2);
    assert!(world.findings.checks.of(Property::F2) > 1_000);
}

#[test]
fn a_process_whose_state_was_lost_never_reuses_a_boot() {
    let plan = "plan 1
        world nodes=6 seeds=2
        at 20s crash n5 ; restart after=1s memory=lost
        at 40s crash n5 ; restart after=1s memory=stale
        quiet at 80s core=100%";
    let world = run_clean(plan, 4);
    assert!(world.findings.checks.of(Property::M1) > 5);
}

#[test]
fn a_restarted_node_quickly_outbids_false_claims_about_its_incarnation() {
    // The node used to outbid only one false claim per second, which took more than a minute.
    for seed in 0..3 {
        let plan = "plan 1
            world nodes=7 seeds=2
            at 30s strangers 4000 of n2 for 150s
            at 120s crash n2 ; restart after=1s memory=lost
            quiet at 122s core=100%
            expect converged<=10s";
        assert!(checks(&run_clean(plan, seed), Property::M17) >= 40);
    }
}

#[test]
fn nodes_that_waited_for_a_seed_join_soon_after_it_returns() {
    // The seed was away for longer than joiners wait for one. Their retries and those for the seed's address were not aligned,
    // so some joiners met the others only in the third round.
    let plan = "plan 1
        world nodes=2 seeds=1 arcs=2^8
        load rate=1
        at 5s crash n1
        at 6s join 12 over 2s
        quiet at 90s core=100%
        expect converged<=8s";
    for seed in 60..70 {
        _ = run_clean(plan, seed);
    }
}

#[test]
fn nodes_are_not_expected_to_join_through_a_seed_whose_name_has_moved() {
    // While the seed is paused, a process with a copy of its state directory takes over its name at another address. Nothing is
    // left at the seed's address, so the two nodes that start later wait for ever.
    let plan = "plan 1
        world nodes=9 seeds=1 arcs=2^8
        load rate=24
        at 10s upgrade n1
        at 20s pause n1 for 6s
        at 22182ms twin n1 memory=kept
        at 40s join 2 over 1s
        quiet at 60s core=100%
        expect converged<=20s served=all";
    for seed in 1..4 {
        let world = run_clean(plan, seed);
        assert_eq!(world.core().map(<[usize]>::len), Some(9));
    }
}

#[test]
fn thirty_percent_packet_loss_removes_no_member() {
    let plan = "plan 1
        world nodes=20 seeds=2
        at 70s loss 30% for 300s
        quiet at 370s core=100%";
    let world = run_clean(plan, 1);
    // L13 tolerates false removals under packet loss. Here there must not be any.
    assert_eq!(world.findings.checks.of(Property::L13), 0);
}

#[test]
#[ignore = "slow"]
fn a_final_probe_that_was_lost_with_its_connection_is_sent_again() {
    // After its isolation, the node sends a final probe to a suspect on a connection that the suspect closed long ago. The
    // probe is lost with the connection. A new connection is ready before the suspicion ends, so the probe can be repeated
    // there.
    let plan = "plan 1
        world nodes=57 zones=3 seeds=2 arcs=2^10
        link latency=uniform(100us,1945us) loss=0.3402%
        load rate=7 keys=zipf(1.1,10000) deadline=1017ms idempotent=45.5701% handler=exp(55ms) body=1
        at 30s cut isolate n52 for 63s
        quiet at 96s core=100%";
    for seed in 129..135 {
        _ = run_clean(plan, seed);
    }
}

#[test]
#[ignore = "slow"]
fn a_node_replaces_a_connection_that_its_peer_has_closed_when_the_peer_dials_again() {
    // Packets are lost in one direction only. One end still receives packets and keeps the connection; the other receives none
    // and closes it. When that end dialled again, calls used the old connection for many more seconds.
    let plan = "plan 1
        world nodes=6 seeds=2
        load rate=40 keys=uniform(1000) deadline=800ms handler=const(5ms) body=16
        at 20s oneway n5 -> n2 for 55s
        quiet at 110s core=100%";
    for seed in 1..7 {
        _ = run_clean(plan, seed);
    }
}

#[test]
#[ignore = "slow"]
fn calls_succeed_soon_after_a_long_one_way_cut() {
    // One end receives packets, but what it sends is lost, and QUIC doubles the delay of each retransmission. Calls between the
    // two nodes still failed 24 s after the cut had ended.
    let plan = "plan 1
        world nodes=20 seeds=2
        link latency=uniform(100us,2ms)
        load rate=300 keys=uniform(1000) deadline=2s handler=const(1ms) body=16
        at 20s oneway n5 -> n2 for 70s
        quiet at 140s core=100%";
    for seed in [1, 3] {
        assert!(checks(&run_clean(plan, seed), Property::F14) >= 20_000);
    }
}

#[test]
#[ignore = "slow"]
fn calls_around_a_broken_link_take_another_way_when_their_relay_dies() {
    let plan = "plan 1
        world nodes=5 seeds=3 formed=yes arcs=2^10
        load rate=50 keys=uniform(1000) deadline=5s idempotent=50% handler=const(1ms)
        at 20s bridge n1 n2 n3 for 60s
        at 30s crash n4
        at 40s crash n5
        quiet at 100s core=50%
        expect converged<=10s";
    for seed in 0..10 {
        assert!(checks(&run_clean(plan, seed), Property::F20) >= 50);
    }
}

#[test]
fn calls_to_a_member_that_returns_do_not_take_the_way_of_an_earlier_detour() {
    // While the member is gone, its link is fixed, and the member through which it was reached dies.
    let plan = "plan 1
        world nodes=3 seeds=3 formed=yes arcs=2^10
        load rate=50 keys=uniform(1000) deadline=5s idempotent=50% handler=const(1ms)
        at 20s bridge n1 n2 n3 for 20s
        at 30s crash n3 ; restart after=50s memory=kept
        at 60s crash n2
        quiet at 100s core=50%
        expect converged<=10s";
    for seed in 0..10 {
        _ = run_clean(plan, seed);
    }
}

#[test]
#[ignore = "slow"]
fn nodes_that_stop_while_most_others_restart_are_removed_in_time() {
    // Four nodes keep running. All others restart, find each other first, and then merge with the four, of which some have just
    // stopped. A restarted node does not list a member that has never answered it. So hardly any node probed the stopped ones,
    // for more than a minute. Three nodes that each probe one of sixty members a second still take a while.
    let leaving = (1..=60).filter(|node| !(2..=5).contains(node)).map(|node| format!("n{node}"));
    let leaving = leaving.collect::<Vec<_>>().join(" ");
    let plan = format!(
        "plan 1
        world nodes=60 seeds=1 arcs=2^8 balanced=yes
        link latency=uniform(0.1ms,2ms)
        at 60s leave nodes({leaving})
        quiet at 66s core=90%"
    );
    for seed in [3, 8, 10, 21, 23] {
        assert!(converged(&run_clean(&plan, seed)) < Duration::from_secs(30), "seed {seed}");
    }
}

#[test]
#[ignore = "slow"]
fn a_third_of_the_cluster_that_dies_at_once_is_removed_within_ten_seconds() {
    // Each node probes one member a second, so it reached some of the twenty dead ones late. A node that found several dead
    // members, and whose helpers were dead too, considered itself unhealthy and removed them last.
    let plan = "plan 1
        world nodes=64 seeds=3 arcs=2^8
        quiet at 40s core=70%";
    for seed in [1, 2, 7, 23, 69, 77] {
        assert!(converged(&run_clean(plan, seed)) < Duration::from_secs(10), "seed {seed}");
    }
}

#[test]
fn the_few_survivors_of_a_mass_crash_agree_as_soon_as_many_would() {
    // They used to take a minute. Each survivor got hardly any answers, so it assumed that it was isolated.
    for (nodes, left, preset, within) in
        [(5, 2, "lan", 10), (8, 2, "lan", 10), (20, 3, "lan", 10), (30, 2, "lan", 10), (8, 2, "wan", 60)]
    {
        let plan = format!(
            "plan 1
            world nodes={nodes} seeds=2 preset={preset} arcs=2^8 limits=shipped
            quiet at 60s core={left}
            expect converged<={within}s"
        );
        for seed in 1..5 {
            assert!(converged(&run_clean(&plan, seed)) <= Duration::from_secs(within), "{nodes}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn members_that_stall_repeatedly_do_not_cause_a_storm_of_probes() {
    // Each stalled member is suspected and refutes that, every time. When all nodes probed every suspect, each sent 92 packets
    // a second. Now each sends 68: at most thirty with updates, and some to check whether other members answer.
    let spell = |index: u64| {
        let at = 30_000 + index * 2_112;
        format!("at {at}ms block nodes(n5 n12 n19 n26 n33 n40 n47 n54) for 2048ms\n")
    };
    let spells: String = (0..28).map(spell).collect();
    let plan = format!(
        "plan 1\nworld nodes=64 seeds=3 arcs=2^8 limits=shipped\n{spells}at 40s measure for 48s\nquiet at 100s core=100%"
    );
    let measured = &run_clean(&plan, 1).measured[0];
    assert!(measured.sent_packets_per_node_s < 75.0, "{measured}");
    assert_eq!(measured.downs, 0, "{measured}");
    assert_eq!(measured.handshakes_per_node_h, 0.0, "{measured}");
}

#[test]
fn a_plan_can_crash_the_owner_of_a_key() {
    let plan = "plan 1
        world nodes=8 seeds=2 arcs=2^10
        load rate=50 keys=uniform(1) deadline=2s handler=const(1ms)
        at 30s crash owner(\"k0\")
        quiet at 32s core=100%";
    // Runs differ in length, and so in their number of calls. This compares only the calls that failed.
    let lost = |plan: &str| {
        let ledger = run_clean(plan, 5).ledger;
        ledger.calls() - ledger.outcomes["ok"]
    };
    let owned = lost(plan);
    let spared = lost(&plan.replace("owner(\"k0\")", "random(0)"));
    assert!(owned > spared, "{owned} calls failed with a crash of the owner, and {spared} without");
}

/// How often the run has checked a property.
fn checks(world: &World, property: Property) -> u64 {
    world.findings.checks.of(property)
}

#[test]
fn one_of_two_processes_with_the_same_name_yields() {
    // First both are in one cluster. Then a partition separates them, so that both are members before they meet.
    for (seed, memory) in [(1, "kept"), (2, "lost"), (3, "stale")] {
        let together = format!(
            "plan 1
            world nodes=8 seeds=2
            at 30s twin n5 memory={memory}
            at 60s twin random(3) memory={memory}
            quiet at 90s core=100%
            expect converged<=10s"
        );
        assert!(checks(&run_clean(&together, seed), Property::M8) >= 4);
        let apart = format!(
            "plan 1
            world nodes=8 seeds=2
            at 30s cut groups(n1 n3 n5 n7 | n2 n4 n6 n8) for 120s
            at 100s twin n5 memory={memory}
            quiet at 150s core=100%
            expect converged<=10s"
        );
        assert!(checks(&run_clean(&apart, seed), Property::M8) >= 1);
    }
}

#[test]
fn a_cluster_does_not_merge_with_another_one_that_took_over_some_of_its_addresses() {
    // One of them is a seed's address, and the other cluster also has the contacts that were stored there.
    for seed in 0..3 {
        let plan = "plan 1
            world nodes=9 seeds=3
            at 30s foreign nodes(n2 n6 n7)
            at 60s crash nodes(n4 n5) ; restart after=20s memory=kept
            at 70s join 2 over 1s
            quiet at 120s core=100%
            expect converged<=10s";
        assert!(checks(&run_clean(plan, seed), Property::M13) >= 1_000);
    }
}

#[test]
fn a_cluster_works_during_a_rolling_upgrade_to_a_later_release() {
    let steps: Vec<String> = (1..=6).map(|node| format!("at {}s upgrade n{node}", 20 + 15 * node)).collect();
    let plan = format!(
        "plan 1
        world nodes=8 seeds=2
        load rate=50 keys=uniform(100) deadline=2s idempotent=50%
        {}
        quiet at 140s core=100%
        expect converged<=10s",
        steps.join("\n")
    );
    assert!(checks(&run_clean(&plan, 7), Property::W1) >= 1_000);
}

#[test]
fn a_single_node_or_a_small_core_survives_a_restart_of_all_nodes() {
    for (nodes, share) in [(1, 100), (3, 1)] {
        let plan = format!(
            "plan 1
            world nodes={nodes} seeds=1
            at 10s quit random({nodes})
            quiet at 12s core={share}%
            expect converged<=10s"
        );
        for seed in 0..5 {
            _ = run_clean(&plan, seed);
        }
    }
}

#[test]
fn calls_to_slow_nodes_may_time_out_until_the_faults_end() {
    let plan = "plan 1
        world nodes=5 seeds=1
        load rate=24 keys=uniform(1) deadline=315ms handler=const(1ms) body=1
        at 6s slow random(2) x1212 for 4s
        quiet at 9s core=100%
        expect converged<=20s";
    for seed in 0..40 {
        _ = run_clean(plan, seed);
    }
}

#[test]
#[ignore = "slow"]
fn whole_nodes_keep_values_and_counters_through_faults_and_repeat_their_run() {
    let plan = "plan 1
        world nodes=3 seeds=3 arcs=2^10
        data rate=8 keys=12 copies=1
        at 8s cut isolate n1 for 60s
        at 30s crash n2 ; restart after=1s
        quiet at 70s core=100%";
    let one = run_clean(plan, 1);
    let two = run_clean(plan, 1);
    assert_eq!(one.trace.hash(), two.trace.hash());
    for property in [Property::S1, Property::S2, Property::S3, Property::S4, Property::S5] {
        assert!(one.findings.checks.of(property) > 0, "{property} was never checked");
    }
}
