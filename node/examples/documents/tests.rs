//! The documents under deploys and faults. `SWIMRING_TEST_SEED=0..1000 cargo test --release --features test-kit --example documents` runs many seeds.
#![allow(clippy::unwrap_used, reason = "a failure ends the test")]

use std::cell::{Cell, RefCell};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{SinkExt, StreamExt};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use rusqlite::Connection;
use swimring::membership::Rng;
use swimring::test_kit::{self, Sim};
use swimring::{ActorError, Builder};
use tokio::time::sleep;

use crate::document::{Command, DOCUMENTS, Database, Line, SCHEMA, document};
use crate::editor;

const NAMES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
/// Clients only append, so each save has to begin with the last one.
const AUDIT: &str = "CREATE TABLE overwritten (text TEXT);
    CREATE TRIGGER audit AFTER UPDATE ON documents WHEN substr(new.text, 1, length(old.text)) != old.text
    BEGIN INSERT INTO overwritten VALUES (old.text); END";

/// Each query takes up to 500 ms.
#[derive(Clone)]
struct SlowDatabase {
    connection: Arc<Mutex<Connection>>,
    random: Arc<Mutex<Rng>>,
}

impl Database for SlowDatabase {
    async fn run<T>(&self, query: impl FnOnce(&Connection) -> T + Send) -> T {
        let latency = self.random.lock().unwrap().span(Duration::ZERO, Duration::from_millis(500));
        sleep(latency).await;
        query(&self.connection.lock().unwrap())
    }
}

impl SlowDatabase {
    async fn start_nodes(sim: &Sim, plan: &str) -> Self {
        let connection = Connection::open_in_memory().unwrap();
        connection.execute_batch(&format!("{SCHEMA}; {AUDIT}")).unwrap();
        let database = Self { connection: Arc::new(connection.into()), random: Arc::new(sim.random().into()) };
        let shared = database.clone();
        let task = move |actor| document(actor, shared);
        sim.start_for(plan, move |builder: Builder| builder.actors(DOCUMENTS, task.clone()).start()).await;
        database
    }

    fn all_text(&self, table: &str) -> String {
        let query = format!("SELECT coalesce(group_concat(text, ''), '') FROM {table}");
        self.connection.lock().unwrap().query_row(&query, (), |row| row.get(0)).unwrap()
    }
}

/// `None` if the node that has sent it has ended.
async fn append(sim: &Sim, name: &'static str, text: String) -> Option<Result<Vec<Line>, ActorError>> {
    let command = Command::Write(Line { number: usize::MAX, text });
    sim.request(async move |node| node.actors(DOCUMENTS).call(name, &command).await).await
}

/// Plays a plan while two clients append to each document. Returns the acknowledged lines, and the failures.
async fn edit_during(sim: &Sim, plan: &str) -> (Vec<String>, Vec<Option<ActorError>>) {
    let is_over = Cell::new(false);
    let acknowledged = RefCell::new(Vec::new());
    let failures = RefCell::new(Vec::new());
    let client = async |number: usize| {
        while !is_over.get() {
            let text = format!("{number}@{}", sim.elapsed().as_millis());
            match append(sim, NAMES[number / 2], text.clone()).await {
                Some(Ok(_)) => acknowledged.borrow_mut().push(text),
                failed => failures.borrow_mut().push(failed.and_then(Result::err)),
            }
            sleep(Duration::from_millis(400)).await;
        }
    };
    let play = async {
        sim.play(plan).await;
        is_over.set(true);
    };
    tokio::join!(play, join_all((0..2 * NAMES.len()).map(client)));
    (acknowledged.into_inner(), failures.into_inner())
}

async fn deploy(sim: Sim, options: &str) {
    let joins_at = 2_000 + sim.random().below(4_000);
    let plan = format!(
        "plan 2 ; nodes 3 ; nodes 2 spare ; options {options} ; at {joins_at}ms start nodes(n4 n5)
        at 3s leave n1 for 1s ; then 1s leave n2 for 1s ; then 1s leave n3"
    );
    let database = SlowDatabase::start_nodes(&sim, &plan).await;
    let (mut acknowledged, failures) = edit_during(&sim, &plan).await;
    assert_eq!(failures, []);
    join_all(sim.numbers().into_iter().map(|number| sim.leave(number))).await;
    let mut saved = Vec::from_iter(database.all_text("documents").lines().map(String::from));
    saved.sort();
    acknowledged.sort();
    assert!(saved.len() > 50);
    assert!(saved == acknowledged, "{} lines are saved, and {} were acknowledged", saved.len(), acknowledged.len());
}

async fn overlapping_faults(sim: Sim, options: &str) {
    let mut random = sim.random();
    let mut plan = format!("plan 2 ; nodes 4 ; options {options}");
    for fault in ["cut random(2)", "cut random(1)", "crash random(1)", "pause random(1)"] {
        plan += &format!(" ; at {}ms {fault} for {}ms", 3_000 + random.below(10_000), 100 + random.below(12_000));
    }
    let database = SlowDatabase::start_nodes(&sim, &plan).await;
    edit_during(&sim, &plan).await;
    for name in NAMES {
        let is_saved = async || {
            append(&sim, name, format!("last of {name}")).await;
            database.all_text("documents").contains(&format!("last of {name}"))
        };
        sim.eventually("the document can be edited again", is_saved).await;
    }
    assert_eq!(database.all_text("overwritten"), "");
}

#[test]
fn deploys_lose_no_edit_and_fail_no_request() {
    test_kit::seeds([0]).deny_panics().run(async |sim| deploy(sim, "--expect 3").await);
}

#[test]
fn deploys_lose_no_edit_under_the_majority_rule() {
    test_kit::seeds([0]).deny_panics().run(async |sim| deploy(sim, "--expect 3 --majority").await);
}

#[test]
fn faults_overwrite_no_saved_edit() {
    test_kit::seeds([0]).deny_panics().run(async |sim| overlapping_faults(sim, "--expect 4").await);
}

#[test]
fn faults_overwrite_no_saved_edit_under_the_majority_rule() {
    test_kit::seeds([0]).deny_panics().run(async |sim| overlapping_faults(sim, "--expect 4 --majority").await);
}

#[test]
fn a_socket_follows_its_document_to_the_next_owner() {
    test_kit::seeds([0]).deny_panics().run(async |sim| {
        SlowDatabase::start_nodes(&sim, "plan 2 ; nodes 2").await;
        let owner = sim.owner("a");
        let (client, server) = tokio::io::duplex(4_096);
        let router = TowerToHyperService::new(editor::router(sim.node(1 - owner)));
        sim.spawn_on(
            1 - owner,
            hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(server), router).with_upgrades(),
        );
        let (mut socket, _) = tokio_tungstenite::client_async("ws://app.test/documents/a", client).await.unwrap();
        assert_eq!(socket.next().await.unwrap().unwrap().to_string(), r#"{"snapshot":[]}"#);
        let line = r#"{"number":0,"text":"hello"}"#;
        socket.send(line.into()).await.unwrap();
        let mut next = async || socket.next().await.unwrap().unwrap().to_string();
        assert_eq!(next().await, format!(r#"{{"event":{line}}}"#));
        sim.leave(owner).await;
        assert_eq!(next().await, format!(r#"{{"snapshot":[{line}]}}"#));
    });
}
