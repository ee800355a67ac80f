//! The state that members publish: each watcher ends with exactly the peers and the state that exist.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt, StreamExt};
use swimring::cluster::{Peer, PeerChange};
use swimring::published::{Change, PublishError, Published, Watch};
use swimring::test_kit::Sim;
use swimring::{Builder, NodeId, StartError, Store, Swimring};
use swimring_membership::Rng;
use swimring_runtime::lock::Lock;
use tokio::time::{sleep, timeout};

use crate::Stores;
use crate::majority::SECOND;

const SIZES: Published<u64> = Published::new("sizes");
const TEXTS: Published<String> = Published::new("texts");

fn plain(builder: Builder) -> Builder {
    builder
}

/// What the watch has after a second, such as `n1 a=7`. The changes of each member keep their order.
async fn changes_in(watch: &mut Watch<u64>) -> Vec<String> {
    sleep(SECOND).await;
    let mut changes = Vec::from_iter(std::iter::from_fn(|| watch.next().now_or_never()?));
    changes.sort_by_key(|change| change.peer.name().to_string());
    let show = |Change { peer, key, value, .. }: Change<u64>| match value {
        Some(value) => format!("{} {key}={value}", peer.name()),
        None => format!("{} {key} gone", peer.name()),
    };
    changes.into_iter().map(show).collect()
}

#[test]
fn a_watch_reports_the_present_entries_of_its_prefix_and_then_their_changes() {
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.start(3, plain).await;
        for node in &nodes {
            node.publish(SIZES, "logs/1", &1).unwrap();
            node.publish(SIZES, "traces/1", &2).unwrap();
            node.publish(TEXTS, "logs/1", &"of another name".into()).unwrap();
        }
        let mut watch = nodes[0].watch_published(SIZES, "logs/").unwrap();
        assert_eq!(changes_in(&mut watch).await, ["n0 logs/1=1", "n1 logs/1=1", "n2 logs/1=1"]);

        nodes[1].publish(SIZES, "logs/1", &1).unwrap();
        nodes[1].publish(SIZES, "logs/2", &3).unwrap();
        assert!(nodes[2].unpublish(SIZES, "logs/1"));
        assert_eq!(changes_in(&mut watch).await, ["n1 logs/2=3", "n2 logs/1 gone"]);

        sim.restart(1).await.publish(SIZES, "logs/2", &3).unwrap();
        sim.settled().await;
        assert_eq!(changes_in(&mut watch).await, ["n1 logs/2 gone", "n1 logs/1 gone", "n1 logs/2=3"]);

        let began = sim.elapsed();
        sim.leave(1).await;
        assert!(sim.elapsed() - began < 2 * SECOND, "a subscriber holds up no shutdown");
        assert_eq!(changes_in(&mut watch).await, ["n1 logs/2 gone"]);

        nodes[0].close().await;
        assert_eq!(watch.next().await, None);
    });
}

#[test]
fn state_stays_current_after_a_long_time_without_changes() {
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.start(2, plain).await;
        let mut watch = nodes[0].watch_published(SIZES, "").unwrap();
        sleep(900 * SECOND).await;
        nodes[1].publish(SIZES, "", &1).unwrap();
        assert!(timeout(Duration::from_millis(20), watch.next()).await.is_ok());
    });
}

#[test]
fn state_takes_a_detour_around_a_blocked_port() {
    for (from, to) in [(0, 1), (1, 0)] {
        crate::seeds([0]).run(async |sim| {
            let nodes = sim.start(5, plain).await;
            let mut watch = nodes[0].watch_published(SIZES, "").unwrap();
            watch.entries().await;
            sim.cut_calls_one_way(from, to);
            for value in 0..3 {
                nodes[1].publish(SIZES, "", &value).unwrap();
                assert!(timeout(15 * SECOND, watch.next()).await.is_ok(), "{from} to {to}");
                sleep(20 * SECOND).await;
            }
        });
    }
}

#[test]
fn the_entries_of_a_joiner_lack_no_member_even_if_none_is_ready() {
    crate::seeds([0]).run(async |sim| {
        for node in sim.launch(3, |_, builder| builder.not_ready()).await {
            for key in 0..1_800 {
                node.publish(SIZES, &key.to_string(), &key).unwrap();
            }
        }
        sleep(10 * SECOND).await;
        let joiner = sim.launch(1, |_, builder| builder.not_ready()).await.remove(0);
        let watch = joiner.watch_published(SIZES, "").unwrap();
        assert_eq!(timeout(2 * SECOND, watch.entries()).await.unwrap().unwrap().len(), 3 * 1_800);
    });
}

#[test]
fn a_node_refuses_a_watch_beyond_its_limit_until_one_has_ended() {
    crate::seeds([0]).run(async |sim| {
        let node = sim.start(1, plain).await.remove(0);
        let mut watches = Vec::from_iter((0..128).map(|_| node.watch_published(SIZES, "").unwrap()));
        assert_eq!(node.watch_published(SIZES, "").err(), Some(PublishError::TooManyWatches));
        watches.pop();
        assert!(node.watch_published(SIZES, "").is_ok());
    });
}

#[test]
fn a_value_of_another_type_counts_as_absent() {
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.start(2, plain).await;
        let mut watch = nodes[0].watch_published(SIZES, "").unwrap();
        nodes[1].publish(SIZES, "a", &1).unwrap();
        assert_eq!(changes_in(&mut watch).await, ["n1 a=1"]);
        nodes[1].publish(Published::<String>::new("sizes"), "a", &"large".into()).unwrap();
        assert_eq!(changes_in(&mut watch).await, ["n1 a gone"]);
    });
}

#[test]
fn a_member_of_an_earlier_release_has_no_state_and_hears_of_a_hand_over() {
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.start_for("plan 2 first=n0 ; nodes 2 ; nodes 1 release=0.1.6", |builder| builder.start()).await;
        nodes[1].publish(SIZES, "a", &1).unwrap();
        let watch = nodes[0].watch_published(SIZES, "").unwrap();
        assert_eq!(timeout(SECOND, watch.entries()).await.unwrap().unwrap().len(), 1);
        nodes[0].hand_over().await;
        assert!(!nodes[2].peer(nodes[0].id()).unwrap().is_ready());
    });
}

#[test]
fn state_takes_memory_only_at_its_author_and_its_watchers_and_counts_in_their_budgets() {
    crate::seeds([0]).run(async |sim| {
        let stores = Stores::start(&sim, 3, || Store::with_memory(16 << 20)).await;
        let text = "x".repeat(60_000);
        let refusal = (0..100).find_map(|key| sim.node(1).publish(TEXTS, &key.to_string(), &text).err());
        assert_eq!(refusal, Some(PublishError::Full));
        let mut watch = sim.node(0).watch_published(TEXTS, "").unwrap();
        while timeout(SECOND, watch.next()).await.is_ok() {}
        sleep(10 * SECOND).await;
        let uses = || [0, 1, 2].map(|number| stores.of(number).memory_use());
        assert_eq!(uses().map(|memory| memory.published / 1_000_000), [4, 4, 0]);
        assert_eq!(uses().map(|memory| memory.fill_percent.unwrap() / 10), [3, 3, 0]);
        drop(watch);
        sleep(SECOND).await;
        assert_eq!(uses()[0].published, 0);
    });
}

/// What one process has published, and what it has made of its two streams.
#[derive(Default)]
struct Knowledge {
    own: BTreeMap<String, u64>,
    peers: BTreeMap<NodeId, Peer>,
    sizes: BTreeMap<(NodeId, String), u64>,
}

/// Of the latest process of each node.
#[derive(Clone, Default)]
struct Programs(Arc<Lock<BTreeMap<NodeId, Knowledge>>>);

impl Programs {
    fn change<T>(&self, node: &Swimring, change: impl FnOnce(&mut Knowledge) -> T) -> T {
        change(self.0.lock().entry(node.id()).or_default())
    }

    async fn start(self, builder: Builder, mut random: Rng) -> Result<Swimring, StartError> {
        let node = builder.start().await?;
        self.change(&node, std::mem::take);
        let mut pause = || Duration::from_millis([0, 30, 700][random.index(3)]);
        tokio::spawn(self.clone().read_peers(node.clone(), pause()));
        tokio::spawn(self.read_sizes(node.clone(), pause()));
        Ok(node)
    }

    async fn read_peers(self, node: Swimring, pause: Duration) {
        let mut peers = node.peers();
        while let Some(change) = peers.next().await {
            self.change(&node, |Knowledge { peers, .. }| match change {
                PeerChange::Added(peer) => assert_eq!(peers.insert(peer.id(), peer), None),
                PeerChange::Updated(peer) => {
                    assert!(peers.insert(peer.id(), peer.clone()).is_some_and(|old| old != peer))
                }
                PeerChange::Removed(peer) => assert_eq!(peers.remove(&peer.id()), Some(peer)),
            });
            sleep(pause).await;
        }
    }

    async fn read_sizes(self, node: Swimring, pause: Duration) {
        let mut watch = node.watch_published(SIZES, "").expect("it is the only watch");
        while let Some(Change { peer, key, value, .. }) = StreamExt::next(&mut watch).await {
            let before = self.change(&node, |Knowledge { sizes, .. }| match value {
                Some(value) => sizes.insert((peer.id(), key), value),
                None => sizes.remove(&(peer.id(), key)),
            });
            assert!(before < value || before.is_some() && value.is_none(), "{value:?} follows {before:?}");
            sleep(pause).await;
        }
    }

    /// The values of each key only grow.
    fn write(&self, sim: &Sim, node: &Swimring) {
        let mut random = sim.random();
        let key = format!("k{}", random.below(6));
        let value = sim.elapsed().as_millis() as u64;
        if random.below(3) == 0 {
            let had_value = self.change(node, |knowledge| knowledge.own.remove(&key)).is_some();
            assert_eq!(node.unpublish(SIZES, &key), had_value);
        } else {
            node.publish(SIZES, &key, &value).expect("it is within the limits");
            self.change(node, |knowledge| knowledge.own.insert(key, value));
        }
    }

    async fn keep_writing(&self, sim: &Sim) {
        loop {
            sleep(Duration::from_millis(sim.random().below(400))).await;
            for number in sim.numbers() {
                self.write(sim, &sim.node(number));
            }
        }
    }

    /// What a node believes that is not so.
    fn mistake(&self, sim: &Sim) -> Option<String> {
        let nodes = Vec::from_iter(sim.numbers().into_iter().map(|number| sim.node(number)));
        let programs = self.0.lock();
        let mut sizes = BTreeMap::new();
        for node in &nodes {
            sizes.extend(programs[&node.id()].own.iter().map(|(key, value)| ((node.id(), key.clone()), *value)));
        }
        let facts =
            |peer: &Peer| (peer.id(), (peer.is_ready(), peer.is_leaving(), peer.tag("round").map(String::from)));
        let peers = BTreeMap::from_iter(nodes.iter().filter_map(|node| node.peer(node.id())).map(|own| facts(&own)));
        nodes.iter().find_map(|node| {
            let knowledge = &programs[&node.id()];
            let believed = (BTreeMap::from_iter(knowledge.peers.values().map(facts)), &knowledge.sizes);
            let actual = (peers.clone(), &sizes);
            (believed != actual).then(|| format!("{} has {believed:?} instead of {actual:?}", node.name()))
        })
    }
}

const NODES: usize = 5;

async fn inflict_faults(sim: &Sim) {
    for round in 0..6 {
        let mut random = sim.random();
        let mut numbers = Vec::from_iter(0..NODES);
        random.shuffle(&mut numbers);
        let [victim, other, ..] = numbers[..] else { unreachable!("there are more nodes") };
        sim.node(other).set_tag("round", round.to_string()).await.expect("it is within the limits");
        match random.below(9) {
            0 => sim.partition(&numbers[..1], &numbers[1..]),
            1 => sim.partition(&numbers[..2], &numbers[2..]),
            2 => sim.cut_one_way(victim, other),
            3 => sim.cut_calls_one_way(victim, other),
            4 => sim.lose(0.3),
            5 => sim.pause(victim),
            6 => sim.kill(victim).await,
            7 => sim.leave(victim).await,
            _ => sim.node(victim).set_ready(false).await,
        }
        sleep(Duration::from_millis([300, 2_000, 3_500, 20_000][random.index(4)])).await;
        sim.resume(victim);
        if !sim.numbers().contains(&victim) {
            sim.restart(victim).await;
        }
        if random.below(3) > 0 {
            sim.heal();
        }
    }
    sim.heal();
}

fn each_watcher_ends_with_what_exists(configure: fn(Builder) -> Builder) {
    crate::seeds(0..2).run(async |sim| {
        let programs = Programs::default();
        let started = programs.clone();
        let random = Lock::new(sim.random());
        let app = move |builder| started.clone().start(configure(builder), Rng::new(random.lock().next_u64()));
        sim.start_with(NODES, app).await;
        tokio::select! {
            biased;
            () = inflict_faults(&sim) => {}
            () = programs.keep_writing(&sim) => {}
        }
        sim.settled().await;
        // The slowest reader needs 21 s for all keys.
        let deadline = sim.elapsed() + 40 * SECOND;
        while let Some(mistake) = programs.mistake(&sim) {
            assert!(sim.elapsed() < deadline, "{mistake}");
            sleep(SECOND).await;
        }
    });
}

#[test]
fn each_watcher_ends_with_what_exists_after_random_faults() {
    each_watcher_ends_with_what_exists(plain);
}

#[test]
fn each_watcher_ends_with_what_exists_after_random_faults_in_majority_mode() {
    each_watcher_ends_with_what_exists(|builder| builder.majority(NODES));
}
