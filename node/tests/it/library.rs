//! The library as an application uses it: two nodes in this process, over real QUIC.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use swimring::proto::arcs::ArcEvent;
use swimring::ring::{ArcMove, Hashing};
use swimring::server::kv::Store;
use swimring::typed::{CallError, typed};
use swimring::{
    Builder, CallRequest, Limits, Outcome, Preset, Request, ServiceError, Settings, StartError, Swimring, Why, handler,
};
use tokio::sync::mpsc;
use tower::ServiceExt;

use crate::harness::pair::{Pair, id_of, wait_for_members};
use crate::harness::{Testbed, in_time, wait_until};
use crate::system::WrappedSockets;

#[test]
fn nodes_with_custom_hashing_settings_agree_on_owners() {
    let pair = Pair::new(|builder| {
        let echo = handler(async |request: Request| Ok(request.body));
        builder.arcs_log2(12).hashing(Hashing::Fast).service("echo", echo)
    });
    assert_eq!(pair.one.view().ring().arcs(), 1 << 12);
    assert_eq!(pair.one.hash(b"k"), pair.two.hash(b"k"));
    let response = pair.call(CallRequest::new("echo", pair.key_owned_by(&pair.two), "x"));
    assert_eq!(response.outcome, Outcome::Ok("x".into()));
    assert_eq!(response.hops, 1);
}

#[test]
fn a_node_is_a_tower_service_and_accepts_a_precomputed_hash() {
    let pair = Pair::echo();
    let key = pair.key_owned_by(&pair.two);
    let node = pair.one.clone().map_request(|key: String| {
        let hash = pair.one.hash(key.as_bytes());
        CallRequest::new("echo", key, "x").hashed(hash)
    });
    let response = pair.runtime.block_on(node.oneshot(key)).expect("a node is always ready for calls");
    assert_eq!(response.outcome, Outcome::Ok("x".into()));
    assert_eq!(response.hops, 1);
}

#[test]
fn a_node_does_not_start_if_its_sockets_cannot_be_used() {
    let testbed = Testbed::new();
    let unusable = WrappedSockets::new(|_| Err(io::Error::other("this socket cannot be used")));
    let builder = testbed.builder("one").system(Arc::new(unusable));
    let runtime = tokio::runtime::Runtime::new().expect("the runtime starts");
    let started = runtime.block_on(builder.start()).map(|_| ());
    assert!(started.expect_err("the node has no working socket").to_string().contains("this socket cannot be used"));
}

#[test]
fn a_builder_reports_invalid_services_seeds_identities_and_limits() {
    let service = || handler(async |request: Request| Ok(request.body));
    let refused = |builder: Builder| {
        let runtime = tokio::runtime::Runtime::new().expect("the runtime starts");
        runtime.block_on(builder.start()).expect_err("the configuration is invalid")
    };
    let named = |name: &str| Swimring::builder("nowhere").service(name, service());
    let twice = named("twice").quick_service("twice", service());
    for builder in [named(""), named(&"x".repeat(65)), twice, named("swimring.echo")] {
        assert!(matches!(refused(builder), StartError::Service(_)));
    }
    assert!(matches!(refused(named("echo").seed("nowhere")), StartError::Seed(seed) if seed == "nowhere"));
    assert!(matches!(refused(named("echo")), StartError::Identity(_)));
    let long = Limits { body_bytes_max: 1 << 30, ..Limits::default() };
    assert!(matches!(refused(named("echo").limits(long)), StartError::Bodies(_)));
    let short = named("echo").limits(Limits { body_bytes_max: 1_000, ..Limits::default() }).store(Store::default());
    assert!(matches!(refused(short), StartError::BodiesForStore(1_000)));
}

#[test]
fn a_panic_in_a_profile_update_reaches_its_caller_and_the_node_keeps_working() {
    let pair = Pair::new(|builder| builder);
    let change = pair.one.update_profile(|_| panic!("as asked"));
    assert!(catch_unwind(AssertUnwindSafe(|| pair.runtime.block_on(change))).is_err());
    let weigh = pair.one.update_profile(|profile| profile.weight = 3);
    pair.runtime.block_on(weigh).expect("3 is a valid weight");
    let of_one = || pair.two.view().member(id_of(&pair.one)).map(|member| member.record.profile().weight);
    wait_until("the other node learns the new weight", || of_one() == Some(3));
    pair.runtime.block_on(pair.one.close());
    wait_until("the closed node is not ready", || !pair.one.is_ready());
}

#[test]
fn a_quick_service_can_answer_at_once_wait_fail_or_panic() {
    let quick = handler(async |request: Request| match request.body.as_ref() {
        b"wait" => {
            tokio::task::yield_now().await;
            Ok(request.body)
        }
        b"fail" => Err(ServiceError("no".into())),
        b"panic" => panic!("as asked"),
        _ => Ok(request.body),
    });
    let pair = Pair::new(move |builder| builder.quick_service("quick", quick.clone()));
    let key = pair.key_owned_by(&pair.two);
    for _ in 0..3 {
        let ask = |body: &'static str| pair.call(CallRequest::new("quick", key.clone(), body)).outcome;
        assert_eq!(ask("at once"), Outcome::Ok("at once".into()));
        assert_eq!(ask("wait"), Outcome::Ok("wait".into()));
        assert_eq!(ask("fail"), Outcome::Executed("no".into()));
        assert_eq!(ask("panic"), Outcome::Executed("the handler panicked".into()));
    }
    assert_eq!(pair.two.admission_stats().admitted, 12, "a call did not run exactly once");
}

#[test]
fn a_service_that_panics_when_cloned_or_stays_broken_fails_only_its_own_calls() {
    let clone_panics = Arc::new(AtomicBool::new(false));
    let fails = Arc::new(AtomicBool::new(false));
    let service = FailingService { clone_panics: Arc::clone(&clone_panics), fails: Arc::clone(&fails), broken: false };
    let pair =
        Pair::new(move |builder| builder.quick_service("quick", service.clone()).service("slow", service.clone()));
    for (service, owner) in [("quick", &pair.two), ("slow", &pair.two), ("quick", &pair.one), ("slow", &pair.one)] {
        let key = pair.key_owned_by(owner);
        let ask = || pair.call(CallRequest::new(service, key.clone(), "x")).outcome;
        clone_panics.store(true, Ordering::Relaxed);
        assert_eq!(ask(), Outcome::Executed("the handler panicked".into()));
        clone_panics.store(false, Ordering::Relaxed);
        assert_eq!(ask(), Outcome::Ok("x".into()));
        fails.store(true, Ordering::Relaxed);
        assert_eq!(ask(), Outcome::Executed("broken".into()));
        fails.store(false, Ordering::Relaxed);
        assert_eq!(ask(), Outcome::Ok("x".into()), "a new clone of the service is broken as well");
    }
    assert_eq!(pair.two.admission_stats().admitted, 8);
    pair.runtime.block_on(async {
        let left = tokio::time::timeout(Duration::from_secs(10), pair.two.leave(Duration::from_secs(60))).await;
        assert!(left.is_ok(), "a failed call still counts as running");
    });
}

/// A service that panics when it is cloned while `clone_panics` is set. A clone that is polled while `fails` is set
/// stays broken.
struct FailingService {
    clone_panics: Arc<AtomicBool>,
    fails: Arc<AtomicBool>,
    broken: bool,
}

impl Clone for FailingService {
    fn clone(&self) -> Self {
        assert!(!self.clone_panics.load(Ordering::Relaxed), "as asked");
        Self { clone_panics: Arc::clone(&self.clone_panics), fails: Arc::clone(&self.fails), broken: false }
    }
}

impl tower::Service<Request> for FailingService {
    type Response = Bytes;
    type Error = ServiceError;
    type Future = std::future::Ready<Result<Bytes, ServiceError>>;

    fn poll_ready(&mut self, _: &mut std::task::Context<'_>) -> std::task::Poll<Result<(), ServiceError>> {
        self.broken |= self.fails.load(Ordering::Relaxed);
        std::task::Poll::Ready(if self.broken { Err("broken".to_owned().into()) } else { Ok(()) })
    }

    fn call(&mut self, request: Request) -> Self::Future {
        std::future::ready(Ok(request.body))
    }
}

#[test]
fn a_typed_service_receives_and_returns_values() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Sum {
        numbers: Vec<i64>,
        name: String,
    }
    let pair = Pair::new(|builder| {
        let sum = typed(async |_: Request, Sum { numbers, name }: Sum| match numbers.iter().sum::<i64>() {
            0 => Err("nothing to add".to_owned()),
            sum => Ok((name, sum)),
        });
        builder.quick_service("sum", sum)
    });
    for owner in [&pair.one, &pair.two] {
        let ask = |numbers: &[i64]| {
            let sum = Sum { numbers: numbers.to_vec(), name: "a".into() };
            let request =
                CallRequest::with_value("sum", pair.key_owned_by(owner), &sum).expect("the value can be encoded");
            pair.call(request).value::<(String, i64)>()
        };
        assert_eq!(ask(&[1, 2, 39]), Ok(("a".into(), 42)));
        assert_eq!(ask(&[1, -1]), Err(CallError::Executed("nothing to add".into())));
        let other =
            pair.call(CallRequest::with_value("sum", pair.key_owned_by(owner), &7u8).expect("a number can be encoded"));
        assert_eq!(
            other.value::<(String, i64)>(),
            Err(CallError::Executed("the body is no value of this service".into()))
        );
    }
    let request =
        CallRequest::with_value("absent", pair.key_owned_by(&pair.two), &7u8).expect("a number can be encoded");
    let missing = pair.call(request).value::<u8>().expect_err("there is no such service");
    assert!(missing.is_not_executed(), "{missing}");
}

#[test]
fn an_answer_that_is_too_long_counts_as_a_handler_error() {
    let long = handler(async |_: Request| Ok(Bytes::from(vec![0; (16 << 20) + 1])));
    let pair = Pair::new(move |builder| builder.service("long", long.clone()));
    for owner in [&pair.one, &pair.two] {
        let response = pair.call(CallRequest::new("long", pair.key_owned_by(owner), "x"));
        assert_eq!(response.outcome, Outcome::Executed(Bytes::from_static(b"the answer is too long")));
    }
}

#[test]
fn a_failed_or_panicked_handler_counts_as_executed_and_later_calls_succeed() {
    let moody = handler(async |request: Request| match request.body.as_ref() {
        b"fail" => Err(ServiceError("no".into())),
        b"panic" => panic!("as asked"),
        _ => Ok(request.body),
    });
    // This one panics before it returns its future.
    let hasty = handler(|request: Request| {
        assert!(request.body.is_empty(), "as asked");
        async { Ok(Bytes::new()) }
    });
    let pair = Pair::new(move |builder| builder.service("moody", moody.clone()).service("hasty", hasty.clone()));
    let key = pair.key_owned_by(&pair.two);
    let ask = |body: &'static str| pair.call(CallRequest::new("moody", key.clone(), body)).outcome;
    assert_eq!(ask("fail"), Outcome::Executed("no".into()));
    assert_eq!(ask("panic"), Outcome::Executed("the handler panicked".into()));
    assert_eq!(ask("well"), Outcome::Ok("well".into()));
    for owner in [&pair.one, &pair.two] {
        let response = pair.call(CallRequest::new("hasty", pair.key_owned_by(owner), "x"));
        assert_eq!(response.outcome, Outcome::Executed("the handler panicked".into()));
    }
}

#[test]
fn a_call_to_an_unknown_service_is_not_executed() {
    let pair = Pair::new(|builder| builder);
    for owner in [&pair.one, &pair.two] {
        let response = pair.call(CallRequest::new("absent", pair.key_owned_by(owner), "x"));
        let Outcome::NotExecuted(no) = response.outcome else { panic!("{response:?}") };
        assert!(no.to_string().contains("no such service"), "{no}");
    }
}

#[test]
fn the_owner_drops_a_handler_when_its_call_is_dropped_or_times_out() {
    let (started, mut starts) = mpsc::unbounded_channel();
    let running = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&running);
    let pair = Pair::new(move |builder| {
        let started = started.clone();
        let running = Arc::clone(&counted);
        builder.service(
            "slow",
            handler(move |_: Request| {
                let started = started.clone();
                let running = Arc::clone(&running);
                async move {
                    running.fetch_add(1, Ordering::SeqCst);
                    let _guard = RunningGuard(running);
                    let _ = started.send(());
                    std::future::pending().await
                }
            }),
        )
    });
    let key = pair.key_owned_by(&pair.two);
    pair.runtime.block_on(async {
        let call = pair.one.call(CallRequest::new("slow", key.clone(), "x"));
        tokio::select! {
            response = call => panic!("the handler should not answer: {response:?}"),
            _ = starts.recv() => {}
        }
    });
    wait_until("the handler is dropped", || running.load(Ordering::SeqCst) == 0);
    // The same happens at the deadline.
    let begun = std::time::Instant::now();
    let response = pair.call(CallRequest::new("slow", key, "x").timeout(Duration::from_secs(2)));
    assert!(matches!(response.outcome, Outcome::Unknown(_)), "{response:?}");
    assert!(begun.elapsed() < Duration::from_secs(20));
    wait_until("the handler is dropped", || running.load(Ordering::SeqCst) == 0);
}

struct RunningGuard(Arc<AtomicUsize>);

impl Drop for RunningGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

#[test]
fn an_application_is_told_which_arcs_its_node_may_gain_and_which_it_has_gained() {
    let pair = Pair::new(|builder| builder);
    let count = |arcs: &[ArcMove]| arcs.iter().map(|moved| moved.count).sum::<u32>();
    pair.runtime.block_on(async {
        let mut events = pair.one.arc_events();
        let ring = Arc::clone(pair.one.view().ring());
        let mut next = async || in_time(events.next()).await.expect("the node runs");
        let ArcEvent::Won { arcs, fence } = next().await else {
            panic!("the first event does not list the arcs that the node owns")
        };
        assert_eq!(count(&arcs), ring.owned_count(id_of(&pair.one)));
        // The other node disappears without a goodbye, so it is suspected first.
        pair.two.close().await;
        let ArcEvent::Expected { lose, win } = next().await else {
            panic!("the suspicion did not announce the arcs that may be gained")
        };
        assert_eq!(count(&lose), 0);
        assert_eq!(count(&win), ring.owned_count(id_of(&pair.two)));
        let ArcEvent::Won { arcs, fence: later } = next().await else { panic!("the removal did not assign the arcs") };
        assert!(arcs == win && later > fence, "{fence} and {later}");
        assert_eq!(next().await, ArcEvent::Expected { lose: Vec::new(), win: Vec::new() });
        pair.one.close().await;
        drop(pair.one);
        assert_eq!(in_time(events.next()).await, None);
    });
}

#[test]
fn a_cluster_too_large_for_a_full_mesh_still_detects_a_dead_member() {
    // By default up to 256 members all probe each other. Here only up to four do.
    let settings = Settings { mesh_max: 4, ..Settings::preset(Preset::Local) };
    let testbed = Testbed::new();
    let runtime = tokio::runtime::Runtime::new().expect("the runtime starts");
    let mut nodes: Vec<Swimring> = Vec::new();
    for number in 0..16 {
        let mut builder = testbed.builder(&format!("n{number}")).settings(settings.clone()).arcs_log2(10);
        if let Some(seed) = nodes.first() {
            builder = builder.seed(seed.gossip_address().to_string());
        }
        nodes.push(runtime.block_on(builder.start()).expect("the node starts"));
    }
    wait_for_members(&Vec::from_iter(&nodes), 16);
    let gone = nodes.pop().expect("there are 16 nodes");
    runtime.block_on(gone.close());
    wait_for_members(&Vec::from_iter(&nodes), 15);
}

#[test]
fn endless_recursion_between_handlers_fails_without_a_stack_overflow() {
    let node = Arc::new(OnceLock::<Swimring>::new());
    let itself = Arc::clone(&node);
    let again = move |request: Request| {
        let node = Arc::clone(&itself);
        async move {
            let node = node.get().expect("the node has started");
            let call = CallRequest::new("again", request.key, "").timeout(Duration::from_secs(1));
            node.call(call).await.into_result().map_err(|_| ServiceError("the recursion did not end".into()))
        }
    };
    let pair = Pair::new(move |builder| builder.service("again", handler(again.clone())));
    node.set(pair.one.clone()).expect("the node is set once");
    let response =
        pair.call(CallRequest::new("again", pair.key_owned_by(&pair.one), "").timeout(Duration::from_secs(1)));
    assert!(!matches!(response.outcome, Outcome::Ok(_)), "{response:?}");
}

#[test]
fn a_cordoned_node_still_answers_calls_for_its_former_keys() {
    let own = async |_: Request| Ok(Bytes::from_static(b"all of it"));
    let pair = Pair::new(move |builder| builder.service_everywhere("own", handler(own)));
    pair.runtime.block_on(pair.two.cordon(true));
    let two = pair.two.view().me().node;
    wait_until("all keys have moved", || pair.one.view().ring().owned_count(two) == 0);
    let response = pair.runtime.block_on(pair.one.call_member(two, CallRequest::new("own", "any", "")));
    assert_eq!(response.outcome, Outcome::Ok("all of it".into()));
}

#[test]
fn a_permit_that_a_tower_layer_holds_is_released_after_each_call() {
    let held = Arc::new(AtomicUsize::new(0));
    let service = Queueing { held: Arc::clone(&held), waits: false };
    let pair = Pair::new(move |builder| builder.quick_service("queueing", service.clone()));
    for owner in [&pair.one, &pair.two] {
        let response = pair.call(CallRequest::new("queueing", pair.key_owned_by(owner), "x"));
        assert_eq!(response.outcome, Outcome::Executed("too many".into()));
        wait_until("the permit is released", || held.load(Ordering::Relaxed) == 0);
    }
}

#[test]
fn a_call_is_answered_even_if_its_future_panics_when_it_is_dropped() {
    struct Explosive(Pin<Box<tokio::time::Sleep>>);
    impl Future for Explosive {
        type Output = Result<Bytes, ServiceError>;

        fn poll(mut self: Pin<&mut Self>, context: &mut std::task::Context<'_>) -> std::task::Poll<Self::Output> {
            self.0.as_mut().poll(context).map(|()| Ok("done".into()))
        }
    }
    impl Drop for Explosive {
        fn drop(&mut self) {
            panic!("as planned");
        }
    }
    let sleep = |request: Request| Box::pin(tokio::time::sleep(Duration::from_millis(request.body[0].into())));
    let service = tower::service_fn(move |request| Explosive(sleep(request)));
    let pair = Pair::new(move |builder| builder.quick_service("quick", service).service("slow", service));
    for (service, owner) in [("quick", &pair.one), ("quick", &pair.two), ("slow", &pair.one), ("slow", &pair.two)] {
        // A short wait ends in the task that reads the call, and a long one in a task of its own.
        for milliseconds in [1, 1, 50] {
            let outcome = pair.call(CallRequest::new(service, pair.key_owned_by(owner), vec![milliseconds])).outcome;
            assert!(matches!(outcome, Outcome::Ok(_) | Outcome::Executed(_)), "{service}: {outcome:?}");
        }
    }
}

/// A service that takes a permit when it is polled, and then refuses the call. Dropping the service releases the
/// permit.
struct Queueing {
    held: Arc<AtomicUsize>,
    waits: bool,
}

impl Clone for Queueing {
    fn clone(&self) -> Self {
        Self { held: Arc::clone(&self.held), waits: false }
    }
}

impl Drop for Queueing {
    fn drop(&mut self) {
        self.held.fetch_sub(usize::from(self.waits), Ordering::Relaxed);
    }
}

impl tower::Service<Request> for Queueing {
    type Response = Bytes;
    type Error = ServiceError;
    type Future = std::future::Ready<Result<Bytes, ServiceError>>;

    fn poll_ready(&mut self, _: &mut std::task::Context<'_>) -> std::task::Poll<Result<(), ServiceError>> {
        self.held.fetch_add(usize::from(!self.waits), Ordering::Relaxed);
        self.waits = true;
        std::task::Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Request) -> Self::Future {
        std::future::ready(Err(ServiceError("too many".into())))
    }
}

#[test]
fn the_context_of_a_call_reaches_local_and_remote_handlers() {
    let return_context = async |request: Request| Ok(request.context);
    let pair = Pair::new(|builder| {
        builder.quick_service("quick", handler(return_context)).service("slow", handler(return_context))
    });
    let context: Bytes = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01".into();
    for (service, owner) in [("quick", &pair.one), ("quick", &pair.two), ("slow", &pair.one), ("slow", &pair.two)] {
        let request = CallRequest::new(service, pair.key_owned_by(owner), "x");
        assert_eq!(
            pair.call(request.clone()).outcome,
            Outcome::Ok(Bytes::new()),
            "a call has a context although none was set"
        );
        assert_eq!(pair.call(request.clone().context(context.clone())).outcome, Outcome::Ok(context.clone()));
        let long = pair.call(request.context(vec![0; 1_025])).outcome;
        assert!(matches!(long, Outcome::NotExecuted(no) if matches!(no.why(), Why::Invalid(_))), "{long:?}");
    }
}
