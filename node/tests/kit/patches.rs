//! A small change of a long value takes few bytes, and lasts as a whole value does.

use futures_util::future::join_all;
use swimring::proto::redis::reply::Reply;
use swimring::test_kit::Sim;
use swimring::test_kit::driven::values::redis_client;
use swimring::{Builder, Map, Store};
use tokio::time::sleep;

use crate::Stores;
use crate::majority::SECOND;

const KEYS: usize = 6;
const LONG_BYTES: usize = 3_000;

/// What the keys should have.
struct Model {
    sim: Sim,
    lines: String,
    rounds: usize,
}

impl Model {
    async fn begin(sim: &Sim) -> Self {
        let model = Self { sim: sim.clone(), lines: "l".repeat(LONG_BYTES), rounds: 0 };
        for key in keys() {
            let hash = format!("{key}h");
            let commands: [&[&str]; 2] = [&["SET", &key, &model.lines], &["HSET", &hash, "long", &model.lines]];
            redis_client(&sim.node(0)).pipeline(&commands).await;
            model.documents().put(&key, &model.lines).await.expect("it is stored");
        }
        model
    }

    fn documents(&self) -> Map<str, String> {
        self.sim.node(0).map("documents").timeout(30 * SECOND)
    }

    async fn change(&mut self) {
        self.rounds += 1;
        let line = format!("line {};", self.rounds);
        self.lines += &line;
        let client = redis_client(&self.sim.node(0));
        let change = async |key: String| {
            let hash = format!("{key}h");
            let commands: [&[&str]; 3] =
                [&["APPEND", &key, &line], &["EXPIRE", &key, "9000"], &["HINCRBY", &hash, "rounds", "1"]];
            let replies = client.pipeline(&commands).await;
            assert!(replies.iter().all(|reply| matches!(reply, Reply::Integer(1..))), "{replies:?}");
            let (_, version) = self.documents().get_with_version(&key).await.expect("it answers").expect("it exists");
            self.documents().put_if(&key, &self.lines, Some(version)).await.expect("no other client writes");
        };
        join_all(keys().map(change)).await;
    }

    async fn check(&self) {
        for key in keys() {
            let hash = format!("{key}h");
            let commands: [&[&str]; 3] = [&["GET", &key], &["HGET", &hash, "rounds"], &["TTL", &key]];
            let replies = redis_client(&self.sim.node(0)).pipeline(&commands).await;
            assert_eq!(replies[..2], [Reply::text(&*self.lines), Reply::text(self.rounds.to_string())]);
            assert!(matches!(replies[2], Reply::Integer(8_000..=9_000)));
            assert_eq!(self.documents().get(&key).await, Ok(Some(self.lines.clone())));
        }
    }
}

fn keys() -> impl Iterator<Item = String> {
    (0..KEYS).map(|number| format!("k{number}"))
}

fn file_bytes(stores: &Stores) -> u64 {
    (0..3).map(|number| stores.of(number).saving_report().expect("it saves").file_bytes).sum()
}

fn assert_small_and_lasting(store: fn() -> Store, configure: fn(Builder) -> Builder) {
    const ROUNDS: usize = 10;
    crate::seeds([0]).run(async |sim| {
        let stores = Stores::start_with(&sim, 3, store, configure).await;
        let mut model = Model::begin(&sim).await;
        sleep(2 * SECOND).await;
        let before = file_bytes(&stores);
        for _ in 0..ROUNDS {
            model.change().await;
        }
        sleep(2 * SECOND).await;
        // Even one of the four writes of a round would take more as a whole value, with its replica.
        let written = (file_bytes(&stores) - before) as usize;
        assert!(written < ROUNDS * KEYS * 2 * LONG_BYTES, "{written}");

        sim.kill(2).await;
        sim.settled().await;
        model.check().await;
        model.change().await;
        sim.restart(2).await;
        sim.settled().await;
        model.change().await;
        sleep(2 * SECOND).await;
        crate::full_stops::kill_all(&sim).await;
        join_all((0..3).map(|number| sim.restart(number))).await;
        sim.settled().await;
        model.check().await;
    });
}

#[test]
fn small_changes_take_few_bytes_and_survive_crashes_in_the_default_mode() {
    assert_small_and_lasting(|| Store::default().saved_in("/values").expecting(3), |builder| builder);
}

#[test]
fn small_changes_take_few_bytes_and_survive_crashes_in_majority_mode() {
    assert_small_and_lasting(|| Store::default().saved_in("/values").synced(), |builder| builder.majority(3));
}
