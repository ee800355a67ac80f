//! Large collections stay right while only their edits are copied and saved.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use futures_util::future::join_all;
use swimring::membership::codec::{self, Slice};
use swimring::proto::redis::reply::Reply;
use swimring::test_kit::Sim;
use swimring::{CallRequest, Swimring};

use crate::saving::saving;

/// Runs a command on the keys with the tag `t`, as the node of a Redis client sends it to their owner.
async fn run(node: &Swimring, command: &[&str]) -> Reply {
    let mut body = Vec::new();
    let arguments = command.iter().map(|word| Slice(word.as_bytes())).collect::<Vec<_>>();
    codec::encode(&(0_u8, Vec::<u8>::new(), vec![arguments]), &mut body);
    let answer = node.call(CallRequest::new("swimring.redis", "t", body).timeout(Duration::from_secs(60))).await;
    let answers: Option<Vec<Option<Reply>>> =
        codec::decode_long(&answer.into_result().expect("it runs")).expect("it is valid");
    answers.and_then(|mut answers| answers.pop()?).expect("there is an answer")
}

#[derive(Default)]
struct Model {
    list: VecDeque<String>,
    hash: BTreeMap<String, String>,
    steps: usize,
}

impl Model {
    /// Makes some edits, several at a time. An edit that a copy misses, or gets twice, shows in the list.
    async fn edit(&mut self, sim: &Sim, node: usize) {
        const SCRIPT: &str =
            "redis.call('hset', KEYS[1], ARGV[1], ARGV[2]) return redis.call('rpush', KEYS[2], ARGV[2])";
        let node = sim.node(node);
        for _ in 0..30 {
            self.steps += 1;
            let field = format!("f{}", sim.random().index(200));
            let value = format!("v{}", self.steps);
            let push = ["RPUSH", "{t}list", &value];
            let gone = format!("g{}", self.steps - 1);
            let set = ["HSET", "{t}hash", &format!("g{}", self.steps), ""];
            let delete = ["HDEL", "{t}hash", &gone];
            join_all([run(&node, &push), run(&node, &set), run(&node, &delete)]).await;
            run(&node, &["EVAL", SCRIPT, "3", "{t}hash", "{t}list", "{t}list", &field, &value]).await;
            self.list.extend([value.clone(), value.clone()]);
            self.hash.extend([(field, value), (format!("g{}", self.steps), String::new())]);
            self.hash.remove(&gone);
            if self.steps.is_multiple_of(3) {
                assert_eq!(
                    run(&node, &["LPOP", "{t}list"]).await,
                    Reply::text(self.list.pop_front().expect("it has some"))
                );
            }
        }
    }

    async fn check(&self, node: &Swimring) {
        assert_eq!(
            run(node, &["LRANGE", "{t}list", "0", "-1"]).await,
            Reply::Array(self.list.iter().cloned().map(Reply::text).collect())
        );
        assert_eq!(run(node, &["HLEN", "{t}hash"]).await, Reply::Integer(self.hash.len() as i64));
        let fields: Vec<&str> = ["HMGET", "{t}hash"].into_iter().chain(self.hash.keys().map(String::as_str)).collect();
        assert_eq!(run(node, &fields).await, Reply::Array(self.hash.values().cloned().map(Reply::text).collect()));
    }
}

#[test]
#[ignore = "slow"]
fn edits_survive_crashes_of_owners_and_of_copies_lost_packets_and_a_power_cut() {
    crate::seeds([0]).run(async |sim| {
        sim.start(4, saving).await;
        let mut model = Model::default();
        for round in 0..6 {
            let owner = sim.owner("t");
            let next = sim.node(0).view().ring().owners(sim.node(0).hash(b"t"), 2)[1].id;
            let holder = (0..4).find(|node| sim.node(*node).id() == next).unwrap();
            sim.lose(if round % 2 == 0 { 0.0 } else { 0.02 });
            model.edit(&sim, owner).await;
            if round % 3 == 2 {
                // The copy misses edits, which another node gets in its place.
                sim.pause(holder);
                model.edit(&sim, owner).await;
                sim.resume(holder);
                sim.settled().await;
                model.edit(&sim, owner).await;
            }
            sim.heal();
            sim.kill(owner).await;
            sim.settled().await;
            model.check(&sim.node(holder)).await;
            model.edit(&sim, holder).await;
            sim.restart(owner).await;
            sim.settled().await;
        }
        model.edit(&sim, 0).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        join_all((0..4).map(|node| sim.kill(node))).await;
        join_all((0..4).map(|node| sim.restart(node))).await;
        model.check(&sim.node(1)).await;
    });
}
