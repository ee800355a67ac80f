//! Shards under random changes and faults, of which many overlap. `SWIMRING_TEST_SEED=0..1000` runs many seeds.

use std::collections::BTreeSet;
use std::time::Duration;

use swimring::membership::Rng;
use swimring::test_kit::Sim;
use swimring::{Builder, Shards};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::SECOND;
use super::ledger::{Ledger, Overlap};

const SHARDS: u32 = 8;
const FIRST_NODES: usize = 4;
const ROUNDS: usize = 2;
const STEPS_OF_ROUND: usize = 4;

struct Trouble {
    sim: Sim,
    ledger: Ledger,
    rng: Rng,
    has_majority_rule: bool,
    /// The nodes that are leaving, paused or dead. Each comes back by itself.
    troubled: BTreeSet<usize>,
    recoveries: JoinSet<()>,
    cordoned: Option<usize>,
}

impl Trouble {
    fn pick(&mut self, count: usize) -> usize {
        self.rng.index(count)
    }

    fn time_up_to(&mut self, longest: Duration) -> Duration {
        self.rng.span(Duration::ZERO, longest)
    }

    /// A node that has had no trouble in this round.
    fn healthy_node(&mut self) -> usize {
        let mut healthy = self.sim.numbers();
        healthy.retain(|number| !self.troubled.contains(number));
        healthy[self.pick(healthy.len())]
    }

    async fn join(&mut self, count: usize) {
        let app = self.ledger.app(Shards::new("orders", SHARDS), self.rng.span(Duration::ZERO, SECOND));
        let has_majority_rule = self.has_majority_rule;
        let with_rule = move |builder: Builder| if has_majority_rule { builder.majority(FIRST_NODES) } else { builder };
        self.sim.launch(count, move |number, builder| with_rule(app(number, builder))).await;
    }

    async fn move_cordon(&mut self, to: usize) {
        let before = self.cordoned.replace(to);
        if let Some(number) = before.filter(|number| !self.troubled.contains(number)) {
            self.sim.node(number).uncordon().await;
        }
        self.sim.node(to).cordon(true).await;
    }

    async fn step(&mut self) {
        let sim = self.sim.clone();
        let number = self.healthy_node();
        let time = self.time_up_to(8 * SECOND);
        match self.pick(if self.has_majority_rule { 7 } else { 5 }) {
            0 => {
                let count = 1 + self.pick(2);
                self.join(count).await;
            }
            1 => self.move_cordon(number).await,
            2 => self.recover_after(number, async move {
                sim.leave(number).await;
                sleep(time).await;
                sim.restart(number).await;
            }),
            3 => self.recover_after(number, async move {
                sim.kill(number).await;
                sleep(time).await;
                sim.restart(number).await;
            }),
            4 => {
                self.ledger.pause(number);
                self.recover_after(number, async move {
                    sleep(time).await;
                    sim.resume(number);
                });
            }
            _ => {
                let all = 0..sim.numbers().into_iter().chain(self.troubled.clone()).max().unwrap_or_default() + 1;
                let (one, other): (Vec<usize>, Vec<usize>) = all.partition(|_| self.pick(2) == 0);
                sim.partition(&one, &other);
                self.recoveries.spawn(async move {
                    sleep(2 * time).await;
                    sim.heal();
                });
            }
        }
    }

    fn recover_after(&mut self, number: usize, trouble: impl Future<Output = ()> + Send + 'static) {
        self.troubled.insert(number);
        self.recoveries.spawn(trouble);
    }

    async fn calm_down(&mut self) {
        std::mem::take(&mut self.recoveries).join_all().await;
        self.troubled.clear();
        self.cordoned = None;
        // The cordon stays at a node that was paused when it moved on.
        for number in self.sim.numbers() {
            self.sim.node(number).uncordon().await;
        }
        self.sim.settled().await;
        sleep(3 * SECOND).await;
        self.ledger.wait_for_all(SHARDS).await;
        self.ledger.assert_clean();
    }

    async fn check_planned_change(&mut self) {
        let sim = self.sim.clone();
        let number = self.healthy_node();
        let mut members = sim.numbers().len();
        match self.pick(3) {
            0 => {
                self.join(1).await;
                members += 1;
            }
            1 => {
                self.move_cordon(number).await;
                members -= 1;
            }
            _ => {
                self.recover_after(number, async move {
                    sim.leave(number).await;
                    sleep(5 * SECOND).await;
                    sim.restart(number).await;
                });
                members -= 1;
            }
        }
        sleep(5 * SECOND).await;
        assert!(self.ledger.runs_all(SHARDS), "not each shard runs 5 s after a planned change");
        let loads = self.ledger.loads();
        assert!(loads.len() == members.min(SHARDS as usize) && loads[loads.len() - 1] <= loads[0] + 1, "{loads:?}");
    }
}

async fn run(sim: Sim, has_majority_rule: bool) {
    let ledger = Ledger::new(&sim, if has_majority_rule { Overlap::Never } else { Overlap::WhileApart });
    let mut trouble = Trouble {
        rng: sim.random(),
        sim,
        ledger,
        has_majority_rule,
        troubled: BTreeSet::new(),
        recoveries: JoinSet::new(),
        cordoned: None,
    };
    trouble.join(FIRST_NODES).await;
    trouble.calm_down().await;
    for round in 0..ROUNDS {
        for _ in 0..STEPS_OF_ROUND {
            // One node stays healthy.
            if trouble.troubled.len() + 1 < FIRST_NODES {
                trouble.step().await;
            }
            sleep(trouble.time_up_to(2 * SECOND)).await;
        }
        trouble.calm_down().await;
        if round + 1 == ROUNDS {
            trouble.check_planned_change().await;
        }
    }
    trouble.ledger.assert_clean();
}

#[test]
fn no_shard_runs_at_two_members_that_consider_each_other_present() {
    crate::seeds([0]).run(async |sim| run(sim, false).await);
}

#[test]
fn with_the_majority_rule_no_shard_runs_twice_even_in_partitions() {
    crate::seeds([0]).run(async |sim| run(sim, true).await);
}
