//! Effects under load on five real processes that save their values: through a deploy, five `kill -9`, an outage of the service that
//! the effects call, and a stop of all nodes.
//!
//! `cargo bench -p swimring-benches --bench effects -- [--values N] [--rate N] [--outage SECONDS]`
//!
//! This process makes calls at a fixed rate, each with one effect, and is the payment service. It prints one line of JSON for each phase.
//! It fails if a call fails, an effect is lost or has two ids, or a value has not counted each of its effects once. Needs Linux.

mod nodes;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::{Duration, SystemTime};

use clap::Parser;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use swimring::typed::typed;
use swimring::{Builder, CallRequest, DeclaredMap, Effect, MapOf, Method, Request, Store, Swimring};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use self::nodes::{Cluster, NODES, run_node};

/// How long the payment service takes.
const PAYMENT_TAKES: Duration = Duration::from_millis(50);
const CALM: Duration = Duration::from_secs(10);

#[derive(Parser)]
struct Arguments {
    /// How many values there are.
    #[arg(long, default_value_t = 100_000)]
    values: u64,
    /// Effects a second.
    #[arg(long, default_value_t = 1_000)]
    rate: u32,
    /// For how many seconds the payment service is down.
    #[arg(long, default_value_t = 600)]
    outage: u64,
    /// Set by `cargo bench`. Without it, nothing is measured.
    #[arg(long)]
    bench: bool,
    /// Run as one of the five.
    #[arg(long, num_args = 3, hide = true)]
    node: Vec<String>,
}

#[derive(Default, Serialize, Deserialize)]
struct Account {
    orders: u64,
    paid: u64,
}

#[derive(Serialize, Deserialize)]
struct Charge {
    order: u64,
    id: String,
    started: SystemTime,
}

const ACCOUNTS: MapOf<u64, Account> = MapOf::new("accounts");
const ORDER: Method<Account, u64, ()> = Method::new("order");
const PAID: Method<Account, (), ()> = Method::new("paid");
const CHARGE: Effect<Account, u64> = Effect::new("charge");

fn app(builder: Builder, node: Arc<OnceLock<Swimring>>) -> Builder {
    builder
        .map(ACCOUNTS)
        .method(ORDER, |account, order, turn| {
            account.orders += 1;
            turn.effect(CHARGE, order);
        })
        .method(PAID, |account, (), _| account.paid += 1)
        .effect(CHARGE, async move |effect, order| {
            let charge = Charge { order, id: effect.id().into(), started: SystemTime::now() };
            let node = node.get().ok_or("the node is starting")?;
            node.call(CallRequest::with_value("pay", "-", &charge)?).await.value::<()>()?;
            effect.then(PAID, ())
        })
}

#[derive(Clone, Default)]
struct Payments(Arc<Mutex<Books>>);

#[derive(Default)]
struct Books {
    is_down: bool,
    /// The first charge of each order.
    charges: HashMap<u64, Charge>,
    repeated: u64,
    with_other_id: u64,
    refused: u64,
    running: u64,
    most_at_once: u64,
}

impl Payments {
    fn books(&self) -> MutexGuard<'_, Books> {
        self.0.lock().expect("nothing panics under the lock")
    }

    async fn pay(self, charge: Charge) -> Result<(), String> {
        self.book(charge)?;
        // In a task, because the call ends when its node is killed.
        let takes = tokio::spawn(async move {
            sleep(PAYMENT_TAKES).await;
            self.books().running -= 1;
        });
        takes.await.map_err(|error| error.to_string())
    }

    fn book(&self, charge: Charge) -> Result<(), String> {
        let books = &mut *self.books();
        if books.is_down {
            books.refused += 1;
            return Err("the service is down".into());
        }
        books.running += 1;
        books.most_at_once = books.most_at_once.max(books.running);
        if let Some(first) = books.charges.get(&charge.order) {
            books.repeated += 1;
            books.with_other_id += u64::from(first.id != charge.id);
        } else {
            books.charges.insert(charge.order, charge);
        }
        Ok(())
    }
}

struct Answered {
    order: u64,
    took: Duration,
    at: SystemTime,
}

struct Shop {
    accounts: DeclaredMap<u64, Account>,
    payments: Payments,
    arguments: Arguments,
    orders: u64,
}

impl Shop {
    /// Makes orders while `phase` runs.
    async fn order_during(&mut self, phase: impl Future<Output = ()>) -> Vec<Answered> {
        let accounts = self.accounts.clone();
        let first = self.orders;
        let values = self.arguments.values;
        let (stop, stopped) = tokio::sync::watch::channel(false);
        let mut ticks = tokio::time::interval(Duration::from_secs(1) / self.arguments.rate);
        let load = tokio::spawn(async move {
            let mut calls = JoinSet::new();
            for order in (first..).take_while(|_| !*stopped.borrow()) {
                ticks.tick().await;
                let accounts = accounts.clone();
                calls.spawn(async move {
                    let begun = Instant::now();
                    accounts.call(ORDER, &(order % values), &order).await.expect("no call fails");
                    Answered { order, took: begun.elapsed(), at: SystemTime::now() }
                });
            }
            calls.join_all().await
        });
        phase.await;
        stop.send_replace(true);
        let answered = load.await.expect("no call panics");
        self.orders += answered.len() as u64;
        answered
    }

    /// Waits until each order is charged, for as long as there is progress. Returns how long that took.
    async fn all_charged(&self) -> Duration {
        let begun = Instant::now();
        let charged = || self.payments.books().charges.len() as u64;
        let mut progress = (charged(), begun);
        while charged() < self.orders {
            sleep(Duration::from_millis(100)).await;
            if charged() > progress.0 {
                progress = (charged(), Instant::now());
            }
            assert!(progress.1.elapsed() < Duration::from_secs(120), "{} effects are lost", self.orders - charged());
        }
        begun.elapsed()
    }

    async fn measure(&mut self, name: &str, phase: impl Future<Output = ()>) {
        let answered = self.order_during(phase).await;
        self.all_charged().await;
        let mut books = self.payments.books();
        let waited = |call: &Answered| books.charges[&call.order].started.duration_since(call.at).unwrap_or_default();
        let to_effect = quantiles(answered.iter().map(waited));
        let repeated = std::mem::take(&mut books.repeated);
        let call = quantiles(answered.iter().map(|call| call.took));
        println!(
            "{name}: {}",
            json!({ "effects": answered.len(), "repeated": repeated, "call_ms": call, "answer_to_effect_ms": to_effect })
        );
    }

    async fn outage(&mut self, cluster: &mut Cluster) {
        let before = cluster.usage().await.owners.bytes;
        self.payments.books().is_down = true;
        let answered = self.order_during(sleep(Duration::from_secs(self.arguments.outage))).await;
        let refused = self.payments.books().refused;
        let usage = cluster.usage().await;
        let last_tenth = answered.iter().filter(|call| call.order >= self.orders - answered.len() as u64 / 10);
        let figures = json!({
            "effects": answered.len(),
            "attempts_a_second": refused / self.arguments.outage.max(1),
            "call_ms_at_the_end": quantiles(last_tenth.map(|call| call.took)),
            "bytes_for_each_effect": ((usage.owners.bytes - before) / answered.len() as f64).round(),
            "cpu_share_while_they_wait": { "owners": usage.owners.cpu_share, "service": usage.caller.cpu_share },
        });
        println!("outage: {figures}");

        cluster.stop_all();
        cluster.start_all().await;
        self.payments.books().most_at_once = 0;
        self.payments.books().is_down = false;
        let took = self.all_charged().await;
        let Books { most_at_once, repeated, .. } = *self.payments.books();
        println!(
            "after a stop of all: {}",
            json!({ "seconds": took.as_secs(), "most_at_once": most_at_once, "repeated": repeated })
        );
    }

    async fn check_accounts(&self) {
        sleep(CALM).await;
        let keys: Vec<u64> = (0..self.arguments.values).collect();
        let read = self.accounts.get_many(&keys).await;
        let accounts: Vec<Account> =
            read.into_iter().map(|read| read.expect("it is read").expect("it is there")).collect();
        assert_eq!(accounts.iter().map(|account| account.orders).sum::<u64>(), self.orders);
        assert!(accounts.iter().all(|account| account.paid == account.orders), "each effect ends once");
        assert_eq!(self.payments.books().with_other_id, 0);
        println!("all {} effects have ended once", self.orders);
    }
}

fn quantiles(times: impl Iterator<Item = Duration>) -> Value {
    let mut times: Vec<Duration> = times.collect();
    times.sort_unstable();
    let ms_at = |percent: usize| {
        times.get(times.len().saturating_sub(1) * percent / 100).map(|time| time.as_micros() as f64 / 1e3)
    };
    json!({ "p50": ms_at(50), "p99": ms_at(99) })
}

#[tokio::main]
async fn main() {
    let arguments = Arguments::parse();
    if let [identity, seed, _] = &*arguments.node {
        let node = Arc::new(OnceLock::new());
        let store = Store::default().saved_in(format!("{identity}/values"));
        return run_node(
            identity,
            seed,
            store,
            |builder| app(builder, Arc::clone(&node)),
            |started| _ = node.set(started),
        )
        .await;
    }
    if !arguments.bench {
        return;
    }
    let payments = Payments::default();
    let service = payments.clone();
    let pay = typed(move |_: Request, charge| service.clone().pay(charge));
    let mut cluster = Cluster::start(|builder| builder.services_only().service("pay", pay)).await;
    let accounts = cluster.node.open(ACCOUNTS).timeout(Duration::from_secs(30));
    let keys: Vec<u64> = (0..arguments.values).collect();
    let empty = Account::default();
    assert!(accounts.put_many(keys.iter().map(|key| (key, &empty))).await.iter().all(Result::is_ok));

    let mut shop = Shop { accounts, payments, arguments, orders: 0 };
    shop.measure("calm", sleep(CALM)).await;
    for (name, is_killed) in [("deploy", false), ("kills", true)] {
        let restarts = async {
            for number in 0..NODES {
                cluster.restart(number, "first", is_killed).await;
            }
        };
        shop.measure(name, restarts).await;
    }
    shop.outage(&mut cluster).await;
    shop.check_accounts().await;
}
