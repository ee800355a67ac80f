//! Where values would be after a change, and joiners whose shares do not fit.

use futures_util::future::join_all;
use swimring::test_kit::{Sim, driven};
use swimring::{Builder, Store, Swimring};
use swimring_proto::capacity::Seat;
use swimring_proto::eligibility::Reason;
use swimring_runtime::host::Host;
use swimring_runtime::lock::Lock;
use swimring_values::node::Values;
use tokio::time::sleep;

use crate::epochs::problems;
use crate::majority::{SECOND, numbers};

const MODES: [fn(Builder) -> Builder; 2] = [|builder| builder, |builder| builder.majority(6)];
const BUDGET: usize = 1 << 20;

pub(super) fn host(node: &Swimring) -> Host {
    Values::from(node.clone()).host().clone()
}

fn has_no_room(node: &Swimring) -> bool {
    node.why_not_ready().as_deref() == Some(Reason::NoRoom.text())
}

async fn store(node: &Swimring, keys: std::ops::Range<u64>) {
    for first in keys.clone().step_by(100) {
        let few = first..keys.end.min(first + 100);
        for result in join_all(few.map(async |key| numbers(node).put(&format!("k{key}"), &key).await)).await {
            result.expect("it is stored");
        }
    }
}

/// The percentage of its budget that the fullest store has.
async fn fullest(node: &Swimring) -> u16 {
    let survey = host(node).survey(1).await;
    survey.members.iter().filter_map(|member| member.report.memory_use?.fill_percent).max().expect("they have budgets")
}

/// Six half-full nodes, each of which has the zone that the list has for it when it starts.
struct Cluster {
    sim: Sim,
    zones: std::sync::Arc<Lock<[Option<&'static str>; 6]>>,
    keys: u64,
}

impl Cluster {
    async fn start(sim: Sim, mode: fn(Builder) -> Builder) -> Self {
        let zones = std::sync::Arc::new(Lock::new([None::<&'static str>; 6]));
        let shared = zones.clone();
        let app = move |number: usize, builder| {
            let builder = mode(builder).expected_members(6).store(Store::with_memory(BUDGET));
            match shared.lock()[number] {
                Some(zone) => builder.zone(zone),
                None => builder,
            }
        };
        let nodes = sim.launch(6, app).await;
        sim.settled().await;
        let mut keys = 0;
        while fullest(&nodes[0]).await < 50 {
            store(&nodes[0], keys..keys + 300).await;
            keys += 300;
            sleep(SECOND / 10).await;
        }
        Self { sim, zones, keys }
    }

    async fn restart_in(&self, zone: &'static str, number: usize) -> Swimring {
        self.sim.leave(number).await;
        self.zones.lock()[number] = Some(zone);
        let node = self.sim.restart(number).await;
        self.sim.settled().await;
        node
    }

    /// Stores a new value and deletes it again, twenty times a second, at any node that serves.
    async fn keep_writing(&self) {
        for number in 0.. {
            let write = async move |node: Swimring| {
                numbers(&node).put(&format!("new{}", number % 50), &number).await?;
                numbers(&node).delete(&format!("new{}", (number + 25) % 50)).await
            };
            let writer = self.sim.node(if self.zones.lock()[2].is_some() { 1 } else { 5 });
            write(writer).await.expect("no write is refused");
            sleep(SECOND / 20).await;
        }
    }
}

#[test]
fn zones_are_introduced_into_a_half_full_cluster_as_the_manual_says() {
    for mode in MODES {
        crate::seeds([0]).run(async |sim| {
            let cluster = Cluster::start(sim, mode).await;
            let introduce = async {
                let first = cluster.restart_in("east", 0).await;
                assert!(has_no_room(&first));
                let found = driven::problems(&cluster.sim.node(5)).await;
                assert!(found[0].kind == "no_room" && found[0].text.contains("alone in its zone"), "{found:?}");
                assert!(!driven::restart_blockers(&cluster.sim.node(5), 6).await.is_empty());
                let second = cluster.restart_in("east", 1).await;
                cluster.sim.eventually("both take keys", async || first.is_ready() && second.is_ready()).await;
                cluster.sim.settled().await;
                for (zone, number) in [("west", 2), ("west", 3), ("north", 4), ("north", 5)] {
                    assert!(cluster.restart_in(zone, number).await.is_ready());
                }
            };
            tokio::select! {
                biased;
                () = introduce => {}
                () = cluster.keep_writing() => unreachable!(),
            }
            let node = cluster.sim.node(0);
            assert_eq!(problems(&node).await, [""; 0]);
            for key in (0..cluster.keys).step_by(17) {
                assert_eq!(numbers(&node).get(&format!("k{key}")).await, Ok(Some(key)));
            }
        });
    }
}

#[test]
fn a_joiner_that_is_too_heavy_takes_keys_once_its_weight_is_lower() {
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.start(4, |builder| builder.store(Store::with_memory(BUDGET))).await;
        store(&nodes[0], 0..6_000).await;
        let heavy = sim.launch(1, |_, builder| builder.weight(50).store(Store::with_memory(BUDGET))).await.remove(0);
        sim.eventually("it is refused", async || has_no_room(&heavy)).await;
        sleep(10 * SECOND).await;
        assert_eq!(nodes[0].view().ring_members().len(), 4);
        assert_eq!(driven::restart_blockers(&nodes[0], 4).await, [""; 0], "the cluster does not need it");
        heavy.update_profile(|profile| profile.weight = 1).await.unwrap();
        sim.eventually("it takes keys", async || heavy.is_ready()).await;
    });
}

#[test]
fn a_small_node_takes_keys_if_values_would_otherwise_lack_a_replica() {
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.start(3, crate::app).await;
        store(&nodes[0], 0..1_000).await;
        let small = sim.launch(1, |_, builder| builder.store(Store::with_memory(32 << 10))).await.remove(0);
        sim.eventually("it is refused", async || has_no_room(&small)).await;
        join_all([1, 2].map(|number| sim.kill(number))).await;
        sim.eventually("it takes keys", async || small.is_ready()).await;
    });
}

#[test]
fn the_forecast_is_within_a_twentieth_of_what_the_nodes_of_a_random_cluster_then_hold() {
    crate::seeds(0..2).run(async |sim| {
        let mut random = sim.random();
        let count = 4 + random.index(4);
        let zones = 1 + random.index(3);
        let mut draw = || Seat { weight: 1 + random.index(2) as u16, zone: Some(format!("z{}", random.index(zones))) };
        let seats = Vec::from_iter((0..count).map(|_| draw()));
        let changed = draw();
        let app = move |number: usize, builder| {
            crate::app(builder).weight(seats[number].weight).zone(seats[number].zone.clone().unwrap())
        };
        let nodes = sim.launch(count, app).await;
        sim.settled().await;
        store(&nodes[0], 0..20_000).await;

        let census = host(&nodes[0]).survey(1).await.census();
        let mut planned = census.seats().clone();
        planned.insert("n1".into(), changed.clone());
        planned.remove("n2");
        let forecast = census.forecast(&planned);

        let change = move |profile: &mut swimring_membership::Profile| {
            profile.weight = changed.weight;
            profile.zone = changed.zone;
        };
        nodes[1].update_profile(change).await.unwrap();
        sim.leave(2).await;
        sim.settled().await;
        sleep(10 * SECOND).await;
        for member in host(&nodes[0]).survey(1).await.members {
            let held = member.report.basics.unwrap().data.unwrap().bytes as f64;
            let error = forecast[&member.name].amount.bytes / held - 1.0;
            assert!(error.abs() < 0.05, "{} is off by {error}", member.name);
        }
    });
}
