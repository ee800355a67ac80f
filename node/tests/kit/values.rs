//! Values stay while nodes restart, join, change and die under load.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use futures_util::future::join_all;
use swimring::test_kit::Sim;
use swimring::{Copies, Map};

use super::app;
use crate::key_of;

#[test]
fn a_write_that_needs_a_copy_does_not_succeed_because_the_node_for_it_was_removed() {
    crate::seeds([1]).run(async |sim| {
        let nodes = sim.start(2, app).await;
        let key = key_of(&sim, 0);
        sim.cut(0, 1);
        // Begins while n0 still counts on n1, and waits until long after it does not.
        let map: Map<str, u64> = nodes[0].map("exact").copies(Copies::Exactly(1)).timeout(Duration::from_secs(60));
        let failure = map.put(&key, &1).await.unwrap_err();
        assert!(!failure.is_not_executed(), "{failure}");
    });
}

#[test]
fn a_hand_over_gives_up_while_nothing_moves_and_loses_nothing_once_it_has_succeeded() {
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.start(2, app).await;
        let key = key_of(&sim, 1);
        let map: Map<str, u64> = nodes[0].map("single").copies(Copies::None);
        map.put(&key, &1).await.unwrap();
        let hand_over = || {
            let node = sim.node(1);
            sim.spawn_on(1, async move { node.hand_over().await })
        };
        sim.cut(0, 1);
        assert!(!hand_over().await.unwrap());
        sim.heal();
        sim.eventually("n0 has taken the value", async || hand_over().await.unwrap()).await;
        sim.kill(1).await;
        sim.settled().await;
        assert_eq!(map.get(&key).await, Ok(Some(1)));
    });
}

const KEYS: usize = 60;
const CLIENTS: usize = 4;

/// Clients that read and write all the time. Each key has one writer, which counts up.
struct Clients {
    sim: Sim,
    /// The nodes that a load balancer would send requests to.
    listed: RefCell<Vec<usize>>,
    /// For each key, the last number that was sent, and the last one that was acknowledged.
    keys: Vec<(Cell<u64>, Cell<u64>)>,
    failed_writes: Cell<usize>,
}

impl Clients {
    /// Starts three nodes, and writes all values.
    async fn start(sim: &Sim) -> Self {
        sim.start(3, app).await;
        let listed = RefCell::new(vec![0, 1, 2]);
        let keys = vec![Default::default(); KEYS];
        let clients = Self { sim: sim.clone(), listed, keys, failed_writes: Cell::new(0) };
        join_all((0..KEYS).map(|key| clients.write(key))).await;
        clients
    }

    fn any_node(&self) -> (usize, Map<str, u64>) {
        let listed = self.listed.borrow();
        let number = listed[self.sim.random().index(listed.len())];
        (number, self.sim.node(number).map("numbers").timeout(Duration::from_secs(30)))
    }

    fn unlist(&self, number: usize) {
        self.listed.borrow_mut().retain(|listed| *listed != number);
    }

    async fn write(&self, key: usize) {
        let (sent, acknowledged) = &self.keys[key];
        sent.set(sent.get() + 1);
        match self.any_node().1.put(&format!("k{key}"), &sent.get()).await {
            Ok(_) => acknowledged.set(sent.get()),
            Err(_) => self.failed_writes.set(self.failed_writes.get() + 1),
        }
    }

    async fn read(&self, key: usize) {
        let (sent, acknowledged) = &self.keys[key];
        let earliest = acknowledged.get();
        let (number, map) = self.any_node();
        match map.get(&format!("k{key}")).await {
            Ok(Some(found)) if (earliest..=sent.get()).contains(&found) => {}
            Err(_) if !self.sim.numbers().contains(&number) => {}
            other => panic!("k{key} is {other:?} at n{number}, and {earliest} was acknowledged"),
        }
    }

    async fn run(&self, client: usize) {
        let mut random = self.sim.random();
        loop {
            self.write(random.index(KEYS / CLIENTS) * CLIENTS + client).await;
            self.read(random.index(KEYS)).await;
            tokio::time::sleep(random.span(Duration::ZERO, Duration::from_millis(100))).await;
        }
    }

    async fn run_during(&self, changes: impl Future<Output = ()>) {
        tokio::select! {
            biased;
            _ = join_all((0..CLIENTS).map(|client| self.run(client))) => {}
            () = changes => {}
        }
    }

    /// Waits until nothing moves, lists all nodes that run, and reads all values.
    async fn check(&self) {
        self.sim.settled().await;
        self.listed.replace(self.sim.numbers());
        join_all((0..KEYS).map(|key| self.read(key))).await;
    }
}

#[test]
fn planned_changes_lose_no_value_and_fail_no_call() {
    crate::seeds([0]).run(async |sim| {
        let clients = Clients::start(&sim).await;
        let changes = async {
            for number in 0..3 {
                clients.unlist(number);
                sim.leave(number).await;
                sim.restart(number).await;
                clients.check().await;
            }
            for is_cordoned in [true, false] {
                sim.node(0).cordon(is_cordoned).await;
                clients.check().await;
            }
            sim.start(1, app).await;
            clients.check().await;
            sim.node(0).update_profile(|profile| profile.weight = 2).await.unwrap();
            clients.check().await;
            clients.unlist(3);
            sim.leave(3).await;
            clients.check().await;
        };
        clients.run_during(changes).await;
        assert_eq!(clients.failed_writes.get(), 0);
    });
}

#[test]
fn a_crash_loses_nothing_that_was_acknowledged() {
    crate::seeds(0..2).run(async |sim| {
        let clients = Clients::start(&sim).await;
        let crashes = async {
            for number in [1, 0] {
                clients.unlist(number);
                sim.kill(number).await;
                clients.check().await;
                sim.restart(number).await;
                clients.check().await;
            }
        };
        clients.run_during(crashes).await;
    });
}
