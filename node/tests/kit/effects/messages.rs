//! Messages from one value to another.

use swimring::test_kit::Faults;

use super::*;

/// Each of three values sends numbered messages to each of two others.
async fn messages_arrive_once_and_in_order(sim: Sim, faults: Faults, settings: fn(Builder) -> Builder) {
    const SENDERS: u32 = 3;
    const RECEIVERS: [u32; 2] = [10, 11];
    const EACH: u32 = 40;
    const SEND: Method<Log, (u32, u32), ()> = Method::new("send");
    let app = move |builder| {
        methods(settings(builder)).method(SEND, |sent, (sender, count), turn| {
            for to in RECEIVERS {
                turn.send(LOGS, &to, HEAR, sender * 1_000 + sent.heard.len() as u32);
            }
            sent.heard.push(0);
            if count > 1 {
                turn.later(500 * MILLISECOND, SEND, (sender, count - 1));
            }
        })
    };
    sim.start(4, app).await;
    for sender in 0..SENDERS {
        logs(&sim, 0).call(SEND, &sender, &(sender, EACH)).await.expect("it begins");
    }
    sim.random_faults(faults, 20 * SECOND).await;
    let logs = logs(&sim, sim.any_node());
    for receiver in RECEIVERS {
        sim.eventually("all arrive", async || heard(&logs, receiver).await.len() >= (SENDERS * EACH) as usize).await;
        let mut heard = heard(&logs, receiver).await;
        // A stable sort keeps the order of each sender.
        heard.sort_by_key(|number| number / 1_000);
        let sent: Vec<u32> =
            (0..SENDERS).flat_map(|sender| (0..EACH).map(move |number| sender * 1_000 + number)).collect();
        assert_eq!(heard, sent);
    }
}

#[test]
fn messages_arrive_once_and_in_order_through_crashes_deploys_and_pauses() {
    let faults = || Faults::none().crashes().deploys().pauses();
    crate::seeds([0]).run(async |sim| messages_arrive_once_and_in_order(sim, faults(), |builder| builder).await);
}

#[test]
#[ignore = "slow"]
fn with_the_majority_rule_messages_arrive_once_in_partitions_too() {
    crate::seeds([0])
        .run(async |sim| messages_arrive_once_and_in_order(sim, Faults::all(), |builder| builder.majority(4)).await);
}

/// The sender's owner dies between the delivery and its note of that. Its value is then away for minutes.
#[test]
fn a_message_that_is_repeated_much_later_takes_effect_once() {
    crate::seeds([0]).run(async |sim| {
        let app = Service::default().app();
        sim.start(4, move |builder| app(builder.store(swimring::Store::default().saved_in("values")))).await;
        let holder_of =
            |key: &u32| sim.node(0).view().ring().owners(sim.node(0).hash(key.to_string().as_bytes()), 2)[1].id;
        let sender = keys_of(&sim, 2).find(|key| holder_of(key) == sim.node(3).id()).unwrap();
        let receiver = keys_of(&sim, 0).find(|key| holder_of(key) == sim.node(1).id()).unwrap();
        let logs = logs(&sim, 0);
        act(&logs, sender, &[Act::Tell { to: receiver, number: 1 }]).await;
        sim.latency_from(0, 2, 4 * SECOND..5 * SECOND);
        sleep(2 * SECOND).await;
        assert_eq!(heard(&logs, receiver).await, [1]);
        sim.kill(2).await;
        sim.kill(3).await;
        sim.latency_from(0, 2, MILLISECOND..2 * MILLISECOND);
        sleep(90 * SECOND).await;
        sim.restart(2).await;
        sim.restart(3).await;
        sim.settled().await;
        act(&logs, sender, &[Act::Tell { to: receiver, number: 2 }]).await;
        sim.eventually("the next one arrives", async || heard(&logs, receiver).await.contains(&2)).await;
        assert_eq!(heard(&logs, receiver).await, [1, 2]);
    });
}

#[test]
fn a_rejected_message_fails_for_good_and_lets_later_ones_pass() {
    crate::seeds([0]).run(async |sim| {
        Service::start(&sim, 2).await;
        let logs = logs(&sim, 0);
        let to = 2;
        let acts = [Act::TellEven { to, number: 2 }, Act::Tell { to, number: 3 }, Act::TellEven { to, number: 5 }];
        act(&logs, 1, &acts).await;
        act(&logs, 1, &[Act::TellEven { to, number: 6 }, Act::Tell { to: 1, number: 7 }]).await;
        sleep(SECOND).await;
        assert_eq!(heard(&logs, to).await, [3, 6]);
        assert_eq!(heard(&logs, 1).await, [7], "a value can send to itself");
        let failed = sim.node(1).failed_effects(None).await.unwrap();
        let reasons: Vec<&str> = failed.iter().map(|effect| &*effect.reason).collect();
        assert_eq!(reasons, ["the key has no value", "\"odd\""]);
        sim.node(1).retry_effect(&failed[0]).await.unwrap();
        sleep(SECOND).await;
        assert_eq!(heard(&logs, to).await, [3, 6, 2]);
    });
}

#[test]
fn a_receiver_forgets_its_senders() {
    crate::seeds([0]).run(async |sim| {
        let store = swimring::Store::default();
        let kept = store.clone();
        let app = Service::default().app();
        sim.start(1, move |builder| app(builder.store(kept.clone()))).await;
        let logs = logs(&sim, 0);
        for sender in 1..=100 {
            act(&logs, sender, &[Act::Tell { to: 0, number: 1 }, Act::Remove]).await;
        }
        sleep(80 * SECOND).await;
        logs.put(&0, &Log::default()).await.unwrap();
        let bytes = store.with(|replica| replica.entries().bytes()).unwrap();
        assert!(bytes < 100, "{bytes} bytes");
    });
}
