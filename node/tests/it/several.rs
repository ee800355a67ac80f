//! One request that makes several calls: for many keys, for the first owners of one key, or for every member.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use swimring::{CALLS_AT_ONCE_MAX, CallRequest, NodeId, Outcome, Request, ServiceError, Why, handler};
use tokio::sync::mpsc;

use crate::harness::pair::{Pair, id_of};

#[test]
fn a_batch_of_calls_returns_one_outcome_per_key_in_order() {
    let pair = Pair::new(|builder| {
        let echo = handler(async |request: Request| match request.key.as_ref() {
            b"k7" => Err(ServiceError("not this one".into())),
            _ => Ok(request.key),
        });
        builder.service("echo", echo)
    });
    let keys: Vec<String> = (0..3_000).map(|number| format!("k{number}")).collect();
    let requests = keys.iter().map(|key| CallRequest::new("echo", key.clone(), ""));
    let invalid = CallRequest::new("echo", "", "");
    let mut answers = pair.runtime.block_on(pair.one.call_each(requests.chain([invalid])));
    let last = answers.pop().expect("there is a response for each request");
    assert!(matches!(last.outcome, Outcome::NotExecuted(no) if matches!(no.why(), Why::Invalid(_))));
    assert_eq!(answers.len(), keys.len());
    let owners = [id_of(&pair.one), id_of(&pair.two)];
    for (key, response) in keys.iter().zip(&answers) {
        let expected =
            if key == "k7" { Outcome::Executed("not this one".into()) } else { Outcome::Ok(key.clone().into()) };
        assert_eq!(response.outcome, expected);
        assert_eq!(response.owner, pair.one.owner(key.as_bytes()).ok());
    }
    assert!(
        owners.iter().all(|owner| answers.iter().filter(|response| response.owner == Some(*owner)).count() > 1_000)
    );
    let late = (0..10).map(|_| CallRequest::new("echo", "k1", "").timeout(Duration::ZERO));
    let late = pair.runtime.block_on(pair.one.call_each(late));
    assert!(late.iter().all(|response| matches!(response.outcome, Outcome::NotExecuted(_))), "{late:?}");
}

#[test]
#[ignore = "slow"]
fn a_call_that_hangs_does_not_block_the_rest_of_its_batch() {
    let pair = Pair::new(|builder| {
        let hangs = handler(async |_: Request| std::future::pending().await);
        builder.service("hangs", hangs).service("echo", handler(async |request: Request| Ok(request.key)))
    });
    let within = Duration::from_secs(10);
    let requests = (0..3 * CALLS_AT_ONCE_MAX).map(|number| CallRequest::new("echo", format!("k{number}"), ""));
    let first = CallRequest::new("hangs", "k", "");
    let all = [first].into_iter().chain(requests).map(|request| request.timeout(within));
    let answers = pair.runtime.block_on(pair.one.call_each(all));
    let succeeded = answers.iter().map(|response| matches!(response.outcome, Outcome::Ok(_)));
    assert!(!answers.is_empty() && succeeded.enumerate().all(|(rank, is_ok)| is_ok == (rank > 0)));
}

#[test]
fn a_call_for_several_owners_or_all_members_runs_on_exactly_those_nodes_if_the_service_allows_it() {
    let pair = Pair::new(|builder| {
        let told =
            |request: Request| async move { Ok(Bytes::from(format!("{:?} {:?}", request.scope, request.caller.node))) };
        builder.service("owned", handler(told)).service_everywhere("shared", handler(told))
    });
    let one = id_of(&pair.one);
    let two = id_of(&pair.two);
    let ran = |scope: &str| Outcome::Ok(Bytes::from(format!("{scope} {one:?}")));
    for owner in [&pair.one, &pair.two] {
        let key = pair.key_owned_by(owner);
        let shared = CallRequest::new("shared", key.clone(), "x");
        let both = pair.runtime.block_on(pair.one.call_owners(shared.clone(), 2, 2));
        assert!(both.is_reached() && both.answered() == 2, "{both:?}");
        let first = if id_of(owner) == one { [one, two] } else { [two, one] };
        assert_eq!(both.owners.iter().map(|(node, _)| *node).collect::<Vec<_>>(), first);
        for (node, response) in &both.owners {
            let response = response.as_ref().expect("a quorum of two waits for both owners");
            assert_eq!(response.outcome.clone(), ran("Owners(2)"));
            assert_eq!(response.owner, Some(*node));
        }
        let too_few = pair.runtime.block_on(pair.one.call_owners(shared.clone(), 3, 3));
        assert!(!too_few.is_reached() && too_few.owners.iter().all(|(_, response)| response.is_none()));
        let all = pair.runtime.block_on(pair.one.call_members(shared.clone()));
        let mut at: Vec<NodeId> = all.iter().map(|(node, _)| *node).collect();
        at.sort_unstable();
        let mut expected = [one, two];
        expected.sort_unstable();
        assert_eq!(at, expected);
        assert!(all.iter().all(|(_, response)| response.outcome == ran("Members")), "{all:?}");
        for node in [one, two] {
            let response = pair.runtime.block_on(pair.one.call_member(node, shared.clone()));
            assert_eq!(response.outcome, ran("Members"));
            assert_eq!(response.owner, Some(node), "the call did not run on the given member");
        }
        assert_eq!(pair.call(shared).outcome, ran("Owner"), "a plain call did not run on the owner");
        let owned = CallRequest::new("owned", key, "x");
        let refused = pair.runtime.block_on(pair.one.call_owners(owned.clone(), 2, 1));
        assert!(!refused.is_reached(), "a service for owners only ran on another node: {refused:?}");
        assert_eq!(pair.call(owned).outcome, ran("Owner"));
    }
}

#[test]
fn calls_beyond_the_quorum_keep_running_and_dropping_the_future_cancels_them() {
    let (started, mut starts) = mpsc::unbounded_channel();
    let (finished, mut finishes) = mpsc::unbounded_channel();
    let open = Arc::new(tokio::sync::Semaphore::new(0));
    let permits = Arc::clone(&open);
    let pair = Pair::new(move |builder| {
        let started = started.clone();
        let finished = finished.clone();
        let permits = Arc::clone(&permits);
        let slow_there = handler(move |request: Request| {
            let started = started.clone();
            let finished = finished.clone();
            let permits = Arc::clone(&permits);
            async move {
                if request.view.me() != request.caller {
                    let _ = started.send(());
                    let _notice = DropNotice(finished);
                    permits.acquire().await.expect("the semaphore is never closed").forget();
                }
                Ok(request.body)
            }
        });
        builder.service_everywhere("slow", slow_there)
    });
    let request = CallRequest::new("slow", pair.key_owned_by(&pair.one), "x").timeout(Duration::from_secs(60));
    pair.runtime.block_on(async {
        let quorum = pair.one.call_owners(request.clone(), 2, 1).await;
        assert!(quorum.is_reached() && quorum.answered() == 1);
        starts.recv().await.expect("the handler runs on the other owner as well");
        assert!(finishes.try_recv().is_err(), "the second handler ended when the quorum was reached");
        open.add_permits(1);
        finishes.recv().await.expect("the handler finishes");
        let both = pair.one.call_owners(request, 2, 2);
        tokio::select! {
            _ = both => panic!("both owners answered although one handler is blocked"),
            _ = starts.recv() => {}
        }
        finishes.recv().await.expect("the handler is dropped with its call");
    });
}

/// Sends a message when it is dropped.
struct DropNotice(mpsc::UnboundedSender<()>);

impl Drop for DropNotice {
    fn drop(&mut self) {
        let _ = self.0.send(());
    }
}
