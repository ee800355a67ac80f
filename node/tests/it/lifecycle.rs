//! A node within an application: calls from any runtime or none, and what becomes of its sockets.

use std::net::{IpAddr, Ipv6Addr, SocketAddr, UdpSocket};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::Duration;

use swimring::proto::view::View;
use swimring::{Builder, CallRequest, NeverReady, Outcome, Request, Swimring, handler};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::mpsc;

use crate::harness::pair::{Pair, id_of};
use crate::harness::{TIMEOUT, Testbed, eventually, in_time, wait_for_agreement};

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Runs a future on this thread, without any async runtime.
fn wait<F: Future>(future: F) -> F::Output {
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut future = pin!(future);
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => thread::park(),
        }
    }
}

#[test]
fn the_first_call_can_come_from_a_thread_without_a_runtime() {
    let pair = Pair::echo();
    let request = CallRequest::new("echo", pair.key_owned_by(&pair.two), "x");
    assert_eq!(wait(pair.one.call(request.clone())).outcome, Outcome::Ok("x".into()));
    assert_eq!(pair.call(request).outcome, Outcome::Ok("x".into()));
}

#[test]
fn a_loop_of_immediate_calls_does_not_starve_other_tasks() {
    let pair = Pair::new(|builder| builder.quick_service("echo", handler(async |request: Request| Ok(request.body))));
    let own = CallRequest::new("echo", pair.key_owned_by(&pair.one), "x");
    let turns = tokio::runtime::Builder::new_current_thread().build().expect("the runtime starts");
    turns.block_on(async {
        let another = tokio::spawn(std::future::ready(()));
        while !another.is_finished() {
            assert_eq!(pair.one.call(own.clone()).await.outcome, Outcome::Ok("x".into()));
        }
    });
}

#[test]
fn calls_end_when_the_runtime_of_their_node_shuts_down() {
    let (started, mut starts) = mpsc::unbounded_channel();
    let serve = move |builder: Builder| {
        let started = started.clone();
        let never = handler(move |_: Request| {
            let _ = started.send(());
            std::future::pending()
        });
        builder.service("never", never)
    };
    let pair = Pair::new(serve.clone());
    let Pair { runtime, testbed, one, two } = &pair;
    let own_runtime = tokio::runtime::Runtime::new().expect("the runtime starts");
    let builder = testbed.builder("three");
    let builder = serve(builder);
    let three = own_runtime.block_on(builder.seed(one.gossip_address().to_string()).start()).expect("the node starts");
    own_runtime.block_on(three.ready()).expect("the node joins");
    let key_of = |node: &Swimring| {
        eventually("the node sees all members", TIMEOUT, || {
            let owner = |key: &String| three.owner(key.as_bytes()) == Ok(node.view().me().node);
            (0..100).map(|number| format!("k{number}")).find(owner)
        })
    };
    let key = key_of(two);
    let own_key = key_of(&three);
    let caller = three.clone();
    let request = |key: &String| CallRequest::new("never", key.clone(), "").timeout(Duration::from_secs(300));
    let calls = [request(&own_key), request(&key), request(&key).idempotent()].map(|request| {
        let caller = caller.clone();
        runtime.spawn(async move { caller.call(request).await.outcome })
    });
    runtime.block_on(async { (starts.recv().await, starts.recv().await, starts.recv().await) });
    own_runtime.shutdown_background();
    for call in calls {
        let outcome = runtime.block_on(async { tokio::time::timeout(TIMEOUT, call).await });
        let outcome = outcome.expect("the call ends").expect("the task does not panic");
        assert!(matches!(outcome, Outcome::Unknown(_)), "{outcome:?}");
    }
    eventually("the other nodes remove the node although a handle to it still exists", TIMEOUT, || {
        let member = one.view().member(three.view().me().node).map(|member| member.state);
        (!member.is_some_and(|state| state.is_present())).then_some(())
    });
}

#[test]
fn a_connection_survives_the_runtime_of_the_caller_that_opened_it() {
    let pair = Pair::echo();
    let request = CallRequest::new("echo", pair.key_owned_by(&pair.two), "x");
    let short = tokio::runtime::Runtime::new().expect("the runtime starts");
    assert_eq!(short.block_on(pair.one.call(request.clone())).outcome, Outcome::Ok("x".into()));
    drop(short);
    let response = pair.call(request);
    assert_eq!(response.outcome, Outcome::Ok("x".into()));
    assert_eq!(response.repeats, 0);
}

#[test]
fn a_node_releases_its_ports_when_it_leaves_even_if_handles_remain() {
    let pair = Pair::echo();
    let gossip = pair.two.gossip_address();
    let calls = pair.two.calls_address();
    let mut events = pair.two.events();
    let mut rings = pair.two.ring_changes();
    let unfinished = pair.runtime.block_on(pair.two.leave(Duration::from_secs(2)));
    assert!(unfinished.is_over(), "{unfinished:?}");
    pair.runtime.block_on(async {
        while events.recv().await != Err(RecvError::Closed) {}
        while !matches!(rings.recv().await, Err(RecvError::Closed)) {}
        assert_eq!(pair.two.ready().await, Err(NeverReady::Ended));
        assert_eq!(pair.two.events().recv().await, Err(RecvError::Closed));
    });
    let testbed = Testbed::new();
    let again = eventually("the ports can be used again", TIMEOUT, || {
        let builder = testbed.builder("two").listen(gossip).listen_calls(calls);
        pair.runtime.block_on(builder.start()).ok()
    });
    pair.runtime.block_on(again.ready()).expect("the new node starts its own cluster");
}

#[test]
fn a_node_releases_its_ports_when_its_runtime_ends_even_if_handles_remain() {
    let pair = Pair::echo();
    let key = pair.key_owned_by(&pair.one);
    let Pair { runtime, one, two, testbed: _testbed } = pair;
    let response = runtime.block_on(two.call(CallRequest::new("echo", key, "x")));
    assert_eq!(response.outcome, Outcome::Ok("x".into()), "the call that opens the connection failed");
    drop(runtime);
    let testbed = Testbed::new();
    let runtime = tokio::runtime::Runtime::new().expect("the runtime starts");
    for (name, node) in [("one", &one), ("two", &two)] {
        eventually("the ports can be used again", TIMEOUT, || {
            let builder = Swimring::builder(testbed.identity(name)).listen(node.gossip_address());
            runtime.block_on(builder.listen_calls(node.calls_address()).start()).ok()
        });
    }
}

#[test]
fn a_node_is_removed_from_the_cluster_when_its_runtime_ends() {
    let testbed = Testbed::new();
    let a = testbed.start("a", &[]);
    let runtime = tokio::runtime::Runtime::new().expect("the runtime starts");
    let builder = testbed.builder("app").seed(&a.gossip);
    let app = runtime.block_on(builder.start()).expect("the node starts");
    wait_for_agreement(&[&a], 2);
    drop(app);
    runtime.shutdown_background();
    a.wait_for_state("app", "down");
}

#[test]
fn a_node_is_reachable_at_a_new_address_that_it_advertises() {
    // macOS lacks the first address, and many containers lack the second.
    let mut addresses = vec![IpAddr::from([127, 0, 0, 2]), Ipv6Addr::LOCALHOST.into()];
    addresses.retain(|address| UdpSocket::bind((*address, 0)).is_ok());
    assert!(!addresses.is_empty(), "this machine has no second loopback address");
    for address in addresses {
        assert_reachable_after_move_to(address);
    }
}

fn assert_reachable_after_move_to(address: IpAddr) {
    let all = if address.is_ipv4() { IpAddr::from([0; 4]) } else { Ipv6Addr::UNSPECIFIED.into() };
    let pair = Pair::new(|builder| {
        let listen = SocketAddr::new(all, 0);
        let echo = handler(async |request: Request| Ok(request.body));
        builder.listen(listen).advertise([127, 0, 0, 1].into()).service("echo", echo)
    });
    let before = pair.two.gossip_address();
    assert!(pair.runtime.block_on(pair.two.advertise([0; 4].into())).is_err(), "an unspecified address was accepted");
    pair.runtime.block_on(pair.two.advertise(address)).expect("the address is valid");
    assert_eq!(pair.two.gossip_address(), SocketAddr::new(address, before.port()));
    let knows = |view: &View| view.member(id_of(&pair.two)).is_some_and(|two| two.record.profile().gossip != before);
    let learned = pair.one.wait_for(knows);
    pair.runtime.block_on(in_time(learned));
    for (from, to) in [(&pair.one, &pair.two), (&pair.two, &pair.one)] {
        // Connections to the old address end, perhaps under this call.
        let request = CallRequest::new("echo", pair.key_owned_by(to), "x").timeout(TIMEOUT).idempotent();
        assert_eq!(pair.runtime.block_on(from.call(request)).outcome, Outcome::Ok("x".into()));
    }
}
