//! What Swimring holds back, it does not then refuse.

use futures_util::future::{join_all, try_join_all};
use swimring::actors::Update;
use tokio::time::{sleep, timeout};

use super::{Command, Events, SECOND, TASKS, call, keys_of};

#[test]
fn a_busy_actor_answers_a_burst_from_any_node_and_leaves_room_for_other_calls() {
    crate::seeds([0]).run(async |sim| {
        let app = Events::default().app(TASKS);
        let limits = swimring::Limits { calls_of_peer_max: 1_200, ..Default::default() };
        sim.start(2, move |builder| app(builder).limits(limits)).await;
        let [busy, other] = keys_of(&sim, 1, 2).try_into().unwrap();
        call(&sim, 0, &busy, Command::Ping).await.unwrap();
        let burst = try_join_all((0..2_600).map(|number| call(&sim, number % 2, &busy, Command::Ping)));
        let bystander = async {
            sleep(SECOND / 10).await;
            timeout(SECOND / 4, call(&sim, 0, &other, Command::Ping)).await.unwrap()
        };
        tokio::try_join!(biased; call(&sim, 1, &busy, Command::Sleep(SECOND / 2)), burst, bystander).unwrap();
    });
}

#[test]
fn watchers_follow_their_key_even_through_a_small_mailbox() {
    crate::seeds([0]).run(async |sim| {
        Events::start(&sim, 2, TASKS.mailbox(4)).await;
        let key = crate::key_of(&sim, 1);
        let mut watchers = Vec::from_iter((0..40).map(|_| sim.node(0).actors(TASKS).watch(key.clone(), Command::Ping)));
        for watcher in &mut watchers {
            watcher.next().await.unwrap().unwrap();
        }
        let (updates, _) = tokio::join!(join_all(watchers.iter_mut().map(|watcher| watcher.next())), sim.leave(1));
        assert!(updates.iter().all(|update| matches!(update, Some(Ok(Update::Snapshot(_))))), "{updates:?}");
    });
}
