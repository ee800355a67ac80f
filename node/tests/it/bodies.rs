//! Large bodies: how they travel, and what happens when one end does not accept them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use swimring::server::http::VALUE_BYTES_MAX;
use swimring::{Builder, CallRequest, Limits, Outcome, Request, Why, handler};

use crate::firewall::{BlockedAddresses, firewalled_sockets};
use crate::harness::Testbed;
use crate::harness::http::Wire;
use crate::harness::pair::{Pair, id_of};

#[test]
fn large_bodies_reach_the_owner_and_return() {
    let pair = Pair::echo();
    for size in [0, 65_536, 65_537, 1 << 20, 16 << 20] {
        let body: Bytes = (0..size).map(|at: u32| (at % 251) as u8).collect();
        for (owner, hops) in [(&pair.one, 0), (&pair.two, 1)] {
            let response = pair.call(CallRequest::new("echo", pair.key_owned_by(owner), body.clone()));
            assert!(response.outcome == Outcome::Ok(body.clone()), "{size} bytes: {response:?}");
            assert_eq!(response.hops, hops);
            assert_eq!(response.owner, Some(id_of(owner)));
        }
    }
    let response = pair.call(CallRequest::new("echo", "k", vec![0; (16 << 20) + 1]));
    assert!(matches!(response.outcome, Outcome::NotExecuted(no) if matches!(no.why(), Why::Invalid(_))));
}

#[test]
fn a_body_that_is_too_long_for_the_peer_fails_only_its_own_call() {
    const MIB: usize = 1 << 20;
    // The node that starts first accepts bodies of at most 1 MiB, the other of 4 MiB.
    let is_first = AtomicBool::new(true);
    let pair = Pair::new(|builder: Builder| {
        let body_bytes_max = if is_first.swap(false, Ordering::Relaxed) { MIB } else { 4 * MIB };
        let limits = Limits { body_bytes_max, ..Limits::default() };
        let sized = handler(async |request: Request| {
            let length = std::str::from_utf8(&request.body).ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0);
            Ok(Bytes::from(vec![7; length]))
        });
        builder.limits(limits).service("sized", sized)
    });
    let of_one = pair.key_owned_by(&pair.one);
    let of_two = pair.key_owned_by(&pair.two);
    // A short call on the same connection is not affected.
    let long = CallRequest::new("sized", of_one.clone(), vec![b' '; 2 * MIB]);
    let short = || CallRequest::new("sized", of_one.clone(), "70000");
    let (long, short) = pair.runtime.block_on(async { tokio::join!(pair.two.call(long), pair.two.call(short())) });
    assert!(
        matches!(&long.outcome, Outcome::NotExecuted(no) if matches!(no.why(), Why::Refused(_))),
        "the request is too long: {:?}",
        long.outcome
    );
    assert_eq!(short.outcome, Outcome::Ok(vec![7; 70_000].into()));
    let answer = |length: usize| pair.call(CallRequest::new("sized", of_two.clone(), length.to_string())).outcome;
    assert_eq!(answer(MIB), Outcome::Ok(vec![7; MIB].into()));
    assert_eq!(answer(MIB + 1), Outcome::Executed("the answer is too long".into()));
    assert_eq!(answer(MIB), Outcome::Ok(vec![7; MIB].into()));
    // The same for the answer to a duplex call.
    let (duplex, _writer, _reader) = CallRequest::new("sized", of_two.clone(), (MIB + 1).to_string()).duplex();
    let (duplex, plain) = pair.runtime.block_on(async {
        tokio::join!(pair.one.call(duplex), pair.one.call(CallRequest::new("sized", of_two.clone(), "70000")))
    });
    assert_eq!(duplex.outcome, Outcome::Executed("the answer is too long".into()));
    assert_eq!(plain.outcome, Outcome::Ok(vec![7; 70_000].into()));
}

#[test]
#[ignore = "slow"]
fn small_calls_are_answered_while_large_bodies_fill_a_slow_link() {
    let pair = Pair::new(|builder| {
        let length = handler(async |request: Request| Ok(request.body.len().to_string().into()));
        // 500 ns for each byte are 2 MB/s.
        let slow = firewalled_sockets(BlockedAddresses::default(), Duration::from_nanos(500));
        builder.service("length", length).system(Arc::new(slow))
    });
    let key = pair.key_owned_by(&pair.two);
    let call = |length: usize, seconds: u64| {
        let request = CallRequest::new("length", key.clone(), vec![0; length]);
        pair.one.call(request.timeout(Duration::from_secs(seconds)))
    };
    pair.runtime.block_on(async {
        let mut large = std::pin::pin!(futures_util::future::join_all((0..8).map(|_| call(3 << 19, 60))));
        let mut passed = 0;
        let large_responses = loop {
            tokio::select! {
                large_responses = &mut large => break large_responses,
                small = call(1, 2) => assert_eq!(small.outcome, Outcome::Ok("1".into()), "after {passed}"),
            }
            passed += 1;
        };
        assert!(
            large_responses.iter().all(|response| response.outcome == Outcome::Ok("1572864".into())),
            "{large_responses:?}"
        );
        assert!(passed > 0);
    });
}

#[test]
fn clients_that_do_not_read_their_responses_can_hold_only_a_limited_amount_of_memory() {
    let testbed = Testbed::new();
    // One value of the largest size takes its whole pool.
    let [a] = testbed.cluster(&["--memory", "200MiB"]);
    assert_eq!(a.put("k", &"v".repeat(VALUE_BYTES_MAX)), 204);
    let mut stalled = Wire::new(a.http_stream());
    stalled.send("GET /kv/k HTTP/1.1\r\nhost: h\r\n\r\n");
    let head = stalled.head().expect("the response begins");
    assert_eq!(head.header("content-length"), Some(&*VALUE_BYTES_MAX.to_string()));

    assert_eq!(a.get("k").map(|value| value.len()), Some(VALUE_BYTES_MAX));
    assert!(stalled.rest().len() < VALUE_BYTES_MAX, "it was dropped for the other client");
}

#[test]
fn http_clients_whose_values_exceed_the_budget_together_take_turns() {
    let testbed = Testbed::new();
    let nodes: [_; 2] = testbed.cluster(&["--memory", "128MiB"]);
    let value = "v".repeat(2 << 20);
    std::thread::scope(|scope| {
        for node in nodes.iter().cycle().take(12) {
            scope.spawn(|| {
                assert_eq!(node.put("page", &value), 204);
                assert!(node.get("page").as_ref() == Some(&value));
            });
        }
    });
}
