//! A singleton moves if it keeps failing, and stays if it is healthy.

use std::sync::Arc;

use swimring::{Builder, Shard, Shards};
use swimring_runtime::lock::Lock;
use tokio::time::sleep;

use super::SECOND;

/// The nodes at which the singleton has started, and those at which it fails.
#[derive(Clone, Default)]
struct Singleton {
    starts: Arc<Lock<Vec<usize>>>,
    broken: Arc<Lock<Vec<usize>>>,
}

impl Singleton {
    fn app(&self, configure: fn(Builder) -> Builder) -> impl Fn(Builder) -> Builder + use<> {
        let singleton = self.clone();
        let task = move |shard: Shard| {
            let node = shard.node().name().as_str()[1..].parse().expect("the kit numbers its nodes");
            singleton.starts.lock().push(node);
            let works = !singleton.broken.lock().contains(&node);
            async move {
                if works {
                    shard.stopping().cancelled().await;
                }
            }
        };
        move |builder| configure(builder).work(Shards::new("one", 1), task.clone())
    }

    fn starts(&self) -> Vec<usize> {
        self.starts.lock().clone()
    }
}

#[test]
fn it_finds_the_one_machine_on_which_it_works_again_and_stays_there() {
    for repaired in 0..3 {
        crate::seeds([0]).run(async |sim| {
            let singleton = Singleton::default();
            *singleton.broken.lock() = vec![0, 1, 2];
            sim.start(3, singleton.app(|builder| builder)).await;
            sleep(15 * SECOND).await;
            singleton.broken.lock().remove(repaired);
            sleep(30 * SECOND).await;
            let starts = singleton.starts();
            assert_eq!(starts.last(), Some(&repaired));
            sleep(20 * SECOND).await;
            assert_eq!(singleton.starts(), starts);
        });
    }
}

#[test]
fn it_starts_anew_after_a_cut_only_if_the_other_side_has_run_it() {
    for has_majority_rule in [true, false] {
        // With seed 7, the owner refutes a suspicion before it meets the other side.
        crate::seeds([7]).run(async |sim| {
            let singleton = Singleton::default();
            sim.start(
                3,
                singleton.app(if has_majority_rule { |builder| builder.majority(3) } else { |builder| builder }),
            )
            .await;
            sleep(8 * SECOND).await;
            let owner = singleton.starts.lock().drain(..).next_back().expect("it runs");
            let other = (owner + 1) % 3;
            for _ in 0..2 {
                sim.partition(&[other], &[owner, (owner + 2) % 3]);
                sleep(15 * SECOND).await;
                sim.heal();
                sleep(12 * SECOND).await;
            }
            let mut starts = singleton.starts();
            starts.dedup();
            if has_majority_rule {
                assert_eq!(starts, [0; 0]);
            } else {
                assert_eq!([starts[0], starts[starts.len() - 1]], [other, owner]);
            }
        });
    }
}
