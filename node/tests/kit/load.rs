//! What members serve, which keys they list as hot, and when a busy member is noted.

use std::future::{Ready, ready};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use swimring::test_kit::{Sim, driven};
use swimring::{Builder, CallRequest, Limits, Map, Outcome, Request, ServiceError, Swimring, handler};
use swimring_proto::member_report::Load;
use swimring_proto::report::SERVICE;
use swimring_runtime::host::report_json;
use tokio::time::sleep;

use crate::sharing;

fn app(builder: Builder) -> Builder {
    crate::app(builder).service("chat", handler(async |_: Request| Ok(Bytes::new())))
}

async fn chat(node: &Swimring, key: &str) {
    let outcome = node.call(CallRequest::new("chat", key.to_owned(), "")).await.outcome;
    assert!(matches!(outcome, Outcome::Ok(_)), "{outcome:?}");
}

/// Distinct keys of one member.
fn keys_of(sim: &Sim, owner: usize) -> impl Iterator<Item = String> {
    let node = sim.node(owner);
    (0..).map(|number| format!("k{number}")).filter(move |key| node.owner(key.as_bytes()) == Ok(node.id()))
}

async fn load_of(sim: &Sim, member: usize) -> Load {
    let response = sim.node(0).call_member(sim.node(member).id(), CallRequest::new(SERVICE, "report", "{}")).await;
    let Outcome::Ok(body) = response.outcome else { panic!("{response:?}") };
    report_json::decode(&body).and_then(|report| report.load).expect("the member reports its load")
}

/// Sends 4,000 calls for keys of n1 at 200 a second, in turn from n0 and from n1 itself. About one in twenty has the same key, and all
/// others are distinct. Checks that this key alone is listed.
fn lists_a_key_with_a_twentieth(service: &str, send: impl AsyncFn(&Swimring, &str)) {
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.start(2, app).await;
        sim.settled().await;
        let mut random = sim.random();
        let mut keys = keys_of(&sim, 1);
        let hot = keys.next().expect("there are endless keys");
        let mut ticks = tokio::time::interval(Duration::from_millis(5));
        for (number, cold) in keys.take(4_000).enumerate() {
            ticks.tick().await;
            send(&nodes[number % 2], if random.below(20) == 0 { &hot } else { &cold }).await;
        }
        sleep(Duration::from_secs(2)).await;

        let load = load_of(&sim, 1).await;
        assert_eq!(load.served, 4_000);
        let [listed] = &*load.hot_keys else { panic!("{load:?}") };
        assert_eq!(listed.key, Some(hot));
        assert_eq!(listed.service, service);
        assert!((0.03..0.07).contains(&load.share_of(listed)), "{load:?}");
        assert_eq!(load_of(&sim, 0).await.served, 0, "n0 has only made calls");
    });
}

#[test]
fn a_key_with_a_twentieth_of_the_calls_is_listed() {
    lists_a_key_with_a_twentieth("chat", chat);
}

#[test]
fn a_key_with_a_twentieth_of_the_operations_of_a_map_is_listed() {
    lists_a_key_with_a_twentieth("map carts", async |node, key| {
        let carts: Map<str, u64> = node.map("carts");
        assert_eq!(carts.get(key).await, Ok(None));
    });
}

#[test]
fn a_key_with_a_twentieth_of_the_requests_of_proxies_is_listed() {
    lists_a_key_with_a_twentieth("front door", async |node, key| {
        node.count_request(node.owner(key.as_bytes()).unwrap(), "front door", key.as_bytes());
    });
}

#[test]
fn a_key_is_listed_although_its_redis_commands_share_calls_with_other_keys() {
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.start(2, app).await;
        sim.settled().await;
        let keys: Vec<String> = keys_of(&sim, 1).take(3_801).collect();
        let (hot, cold) = keys.split_first().unwrap();
        for cold in cold.chunks(19) {
            let commands: Vec<_> = cold.iter().chain([hot]).map(|key| ["GET", key]).collect();
            let commands: Vec<&[&str]> = commands.iter().map(|command| &command[..]).collect();
            sharing::ask(&nodes[0], &commands).await.unwrap();
        }
        let load = load_of(&sim, 1).await;
        assert_eq!(load.served, 4_000);
        let [listed] = &*load.hot_keys else { panic!("{load:?}") };
        assert_eq!(listed.key.as_ref(), Some(hot));
        assert_eq!(listed.service, "redis");
    });
}

#[test]
fn large_and_refused_calls_count_once() {
    let app = |builder: Builder| {
        let slow = handler(async |_: Request| {
            sleep(Duration::from_secs(2)).await;
            Ok(Bytes::new())
        });
        app(builder).service("slow", slow).limits(Limits { calls_of_peer_max: 8, ..Limits::default() })
    };
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.start(2, app).await;
        sim.settled().await;
        let key = keys_of(&sim, 1).next().unwrap();
        let pages: Map<str, String> = nodes[0].map("pages");
        for _ in 0..10 {
            pages.put(&key, &"x".repeat(70_000)).await.unwrap();
        }
        let load = load_of(&sim, 1).await;
        assert_eq!(load.served, 10);
        assert_eq!(load.hot_keys[0].service, "map pages");
        assert_eq!(load_of(&sim, 0).await.served, 0, "copies are no load");

        let slow = CallRequest::new("slow", key, "").timeout(Duration::from_secs(1));
        nodes[0].call_each(vec![slow; 20]).await;
        // Until these calls have ended at their owner too, it would refuse the question about its load.
        sleep(Duration::from_millis(100)).await;
        let refused = nodes[1].admission_stats().overloaded;
        assert!(refused >= 12);
        assert_eq!(load_of(&sim, 1).await.served, 10 + 8 + refused);
    });
}

/// Makes 200 calls a second, each at the owner of its key.
async fn keep_calling(sim: &Sim, seconds: u64, key_of: impl Fn(u64) -> String) {
    for second in 0..seconds {
        for number in 200 * second..200 * (second + 1) {
            let key = key_of(number);
            chat(&sim.node(sim.owner(&key)), &key).await;
        }
        sleep(Duration::from_secs(1)).await;
    }
}

#[test]
#[ignore = "slow"]
fn a_member_is_noted_only_while_it_stays_busy_and_restarts_may_go_on() {
    crate::seeds([0]).twice().run(async |sim| {
        let nodes = sim.start(3, app).await;
        sim.settled().await;
        let even = |number| format!("user:{number}");
        keep_calling(&sim, 70, even).await;
        assert_eq!(driven::problems(&nodes[0]).await, []);

        let skewed = |number| if number % 2 == 0 { "room:lobby".into() } else { even(number) };
        keep_calling(&sim, 30, skewed).await;
        assert_eq!(driven::problems(&nodes[0]).await, []);
        keep_calling(&sim, 42, skewed).await;
        let found = driven::problems(&nodes[0]).await;
        let [note] = &*found else { panic!("{found:?}") };
        assert_eq!(note.members, [format!("n{}", sim.owner("room:lobby"))]);
        assert!(note.text.contains("room:lobby"), "{note:?}");
        assert_eq!(driven::survey(&nodes[0], 3).await.restart_blockers(), [""; 0]);

        keep_calling(&sim, 20, even).await;
        assert_eq!(driven::problems(&nodes[0]).await, []);
    });
}

#[test]
fn local_calls_count_once_if_they_are_nested_or_have_to_wait_for_a_layer() {
    crate::seeds([0]).run(async |sim| {
        let own: Arc<OnceLock<Swimring>> = Arc::default();
        let node = Arc::clone(&own);
        let outer = handler(move |_: Request| {
            let node = Arc::clone(&node);
            async move {
                chat(node.get().unwrap(), "inner").await;
                Ok(Bytes::new())
            }
        });
        let app = move |builder| app(builder).service("outer", outer.clone()).service("late", ReadyLate::default());
        let nodes = sim.start(1, app).await;
        sim.settled().await;
        let node = own.get_or_init(|| nodes[0].clone());
        for service in ["outer", "late"].repeat(10) {
            assert!(matches!(node.call(CallRequest::new(service, "k", "")).await.outcome, Outcome::Ok(_)));
        }
        let load = load_of(&sim, 0).await;
        assert_eq!(load.served, 30);
        assert_eq!(Vec::from_iter(load.hot_keys.iter().map(|hot| hot.calls)), [10; 3]);
    });
}

/// A service that is ready when it is asked for the second time.
#[derive(Clone, Default)]
struct ReadyLate {
    was_asked: bool,
}

impl tower::Service<Request> for ReadyLate {
    type Response = Bytes;
    type Error = ServiceError;
    type Future = Ready<Result<Bytes, ServiceError>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), ServiceError>> {
        context.waker().wake_by_ref();
        if std::mem::replace(&mut self.was_asked, true) { Poll::Ready(Ok(())) } else { Poll::Pending }
    }

    fn call(&mut self, _: Request) -> Self::Future {
        ready(Ok(Bytes::new()))
    }
}
