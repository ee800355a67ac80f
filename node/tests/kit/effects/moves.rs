//! Effects whose values move: in a deploy, a crash, and a stop of all nodes.

use swimring::Store;

use super::*;

/// Starts an effect that takes three seconds at each of five values of node 2.
async fn start_slow_effects(sim: &Sim, service: &Service) -> Vec<u32> {
    service.state().takes = 3 * SECOND;
    let keys: Vec<u32> = keys_of(sim, 2).take(5).collect();
    for key in &keys {
        act(&logs(sim, 0), *key, &[Act::Report(*key)]).await;
    }
    sleep(100 * MILLISECOND).await;
    assert_eq!(service.numbers(), keys);
    keys
}

async fn each_has_ended_once(sim: &Sim, keys: &[u32]) {
    let logs = logs(sim, 0);
    for key in keys {
        sim.eventually("the effect ends", async || !heard(&logs, *key).await.is_empty()).await;
    }
    sleep(4 * SECOND).await;
    for key in keys {
        assert_eq!(heard(&logs, *key).await, [*key]);
    }
}

#[test]
fn a_planned_move_repeats_no_effect() {
    crate::seeds([0]).run(async |sim| {
        let service = Service::start(&sim, 3).await;
        let keys = start_slow_effects(&sim, &service).await;
        sim.node(2).cordon(true).await;
        sleep(SECOND).await;
        sim.leave(2).await;
        each_has_ended_once(&sim, &keys).await;
        assert_eq!(service.numbers(), keys);
    });
}

#[test]
fn a_crash_repeats_an_effect_under_its_id_also_with_the_majority_rule() {
    crate::seeds([0]).run(async |sim| {
        let service = Service::default();
        let app = service.app();
        sim.start(3, move |builder| app(builder.majority(3))).await;
        let keys = start_slow_effects(&sim, &service).await;
        sim.kill(2).await;
        each_has_ended_once(&sim, &keys).await;
        let mut attempts = service.state().attempts.clone();
        attempts.sort();
        assert_eq!(attempts.len(), 2 * keys.len());
        assert!(attempts.chunks(2).all(|pair| pair[0] == pair[1]), "{attempts:?}");
    });
}

#[test]
fn an_effect_does_not_start_before_its_change_has_a_copy() {
    crate::seeds([0]).run(async |sim| {
        let service = Service::start(&sim, 2).await;
        let key = key_of(&sim, 1);
        sim.latency_from(1, 0, 200 * MILLISECOND..201 * MILLISECOND);
        let at_owner = logs(&sim, 1);
        let call = sim.spawn_on(1, async move { act(&at_owner, key, &[Act::Report(1)]).await });
        sleep(190 * MILLISECOND).await;
        assert!(service.numbers().is_empty());
        call.await.unwrap();
        sim.eventually("it starts", async || service.numbers() == [1]).await;
    });
}

#[test]
fn waiting_effects_survive_a_stop_of_all_nodes() {
    crate::seeds([0]).run(async |sim| {
        let service = Service::default();
        service.state().is_down = true;
        let app = service.app();
        sim.start(3, move |builder| app(builder.store(Store::default().saved_in("values")))).await;
        let keys: Vec<u32> = (0..20).collect();
        for key in &keys {
            act(&logs(&sim, 0), *key, &[Act::Report(*key)]).await;
        }
        tokio::join!(biased; sim.leave(0), sim.leave(1), sim.leave(2));
        service.state().is_down = false;
        service.state().attempts.clear();
        tokio::join!(biased; sim.restart(0), sim.restart(1), sim.restart(2));
        sim.settled().await;
        each_has_ended_once(&sim, &keys).await;
        assert_eq!(service.numbers(), keys);
    });
}

#[test]
fn the_retries_of_a_node_that_is_cut_off_erase_nothing() {
    crate::seeds([0]).run(async |sim| {
        let service = Service::start(&sim, 3).await;
        service.state().is_down = true;
        let key = key_of(&sim, 2);
        let logs = logs(&sim, 0);
        act(&logs, key, &[Act::Report(1)]).await;
        sim.partition(&[2], &[0, 1]);
        logs.call(HEAR, &key, &7).await.unwrap();
        let version_at = async |node| super::logs(&sim, node).get_with_version(&key).await.unwrap().unwrap().1;
        let before = version_at(2).await;
        sleep(SECOND).await;
        sim.eventually("it tries again", async || version_at(2).await > before).await;
        sim.heal();
        sim.settled().await;
        assert!(heard(&logs, key).await.contains(&7));
    });
}
