use super::*;
use crate::outcome::Unsent;

const DEADLINE: Instant = Instant::from_millis(1_000);
const NOW: Instant = Instant::from_millis(10);
const A: Instance = Instance { node: NodeId::from_u128(1), life: 10 };
const B: Instance = Instance { node: NodeId::from_u128(2), life: 20 };

struct Fixture {
    call: Call<&'static str>,
    budget: Budget,
}

fn fixture(idempotent: bool) -> Fixture {
    let spec = CallSpec { deadline: DEADLINE, idempotent };
    Fixture { call: Call::new(spec, CallConfig::default(), Rng::new(1)), budget: Budget::default() }
}

impl Fixture {
    /// Resolves the call to `to`, and returns the attempt that is queued for it.
    fn send_to(&mut self, to: Instance) -> u32 {
        assert_eq!(self.call.step(), Step::Resolve);
        self.call.resolved(NOW, Resolution::There(to));
        self.sent(to, 1)
    }

    fn sent(&mut self, to: Instance, hop: u8) -> u32 {
        match self.call.step() {
            Step::Send { attempt, to: sent_to, hop: sent_hop } if sent_to == to && sent_hop == hop => attempt,
            other => panic!("expected an attempt to {to:?}, got {other:?}"),
        }
    }

    fn outcome(&mut self) -> Outcome<&'static str> {
        match self.call.step() {
            Step::Done(outcome) => outcome,
            other => panic!("expected an outcome, got {other:?}"),
        }
    }

    fn is_pausing(&mut self) -> bool {
        matches!(self.call.step(), Step::Wait(until) if until < DEADLINE)
    }
}

#[test]
fn a_call_that_this_node_owns_runs_locally() {
    let mut fixture = fixture(false);
    assert_eq!(fixture.call.step(), Step::Resolve);
    fixture.call.resolved(NOW, Resolution::Here);
    assert_eq!(fixture.call.step(), Step::Run);
    fixture.call.ran(Ok("answer"));
    assert_eq!(fixture.outcome(), Outcome::Ok("answer"));
}

#[test]
fn a_call_waits_while_no_member_owns_keys_until_its_deadline() {
    let mut fixture = fixture(false);
    let mut now = NOW;
    loop {
        assert_eq!(fixture.call.step(), Step::Resolve);
        fixture.call.resolved(now, Resolution::Nobody);
        match fixture.call.step() {
            Step::Wait(until) => now = until,
            ended => break assert_eq!(ended, Step::Done(Outcome::NotExecuted(NotExecuted::because(Why::NoOwner)))),
        }
        fixture.call.timeout(now);
    }
    assert!(now > NOW + Duration::from_millis(800), "it gave up at {now:?}");
}

#[test]
fn an_answer_or_an_error_of_the_handler_ends_the_call() {
    for (result, expected) in [(Ok("fine"), Outcome::Ok("fine")), (Err("bad"), Outcome::Executed("bad"))] {
        let mut fixture = fixture(false);
        let attempt = fixture.send_to(A);
        fixture.call.answered(attempt, result);
        assert_eq!(fixture.outcome(), expected);
    }
}

#[test]
fn a_call_that_is_not_idempotent_is_not_retried_once_it_was_handed_over() {
    let mut fixture = fixture(false);
    let attempt = fixture.send_to(A);
    fixture.call.lost(NOW, attempt, &mut fixture.budget);
    assert_eq!(fixture.outcome(), Outcome::Unknown(Unknown::Lost));
}

#[test]
fn an_idempotent_call_is_retried_after_its_connection_was_lost() {
    let mut fixture = fixture(true);
    let attempt = fixture.send_to(A);
    fixture.call.lost(NOW, attempt, &mut fixture.budget);
    assert!(fixture.is_pausing());
    fixture.call.timeout(NOW + Duration::from_millis(200));
    fixture.send_to(B);
}

#[test]
fn a_call_that_was_never_handed_over_is_retried_idempotent_or_not() {
    for idempotent in [false, true] {
        let mut fixture = fixture(idempotent);
        let attempt = fixture.send_to(A);
        fixture.call.unsent(NOW, attempt, NeverSent::testify(Unsent::Unreachable), &mut fixture.budget);
        assert!(fixture.is_pausing());
    }
}

#[test]
fn a_process_that_is_not_the_owner_names_it_and_the_call_takes_a_second_hop() {
    let mut fixture = fixture(false);
    let attempt = fixture.send_to(A);
    fixture.call.refused(NOW, attempt, Refusal::NotOwner, Some(B.node), &mut fixture.budget);
    assert_eq!(fixture.call.step(), Step::Find(B.node));
    fixture.call.named(NOW, Resolution::There(B), &mut fixture.budget);
    let second = fixture.sent(B, 2);
    // After two hops the call waits until the views agree.
    fixture.call.refused(NOW, second, Refusal::NotOwner, Some(A.node), &mut fixture.budget);
    assert!(fixture.is_pausing());
    assert_eq!(fixture.call.hops, 2);
}

#[test]
fn an_owner_that_is_found_after_the_deadline_is_not_asked() {
    let mut fixture = fixture(false);
    let attempt = fixture.send_to(A);
    fixture.call.refused(NOW, attempt, Refusal::NotOwner, Some(B.node), &mut fixture.budget);
    fixture.call.named(DEADLINE, Resolution::There(B), &mut fixture.budget);
    assert_eq!(fixture.outcome(), Outcome::NotExecuted(NotExecuted::because(Why::Deadline)));
}

#[test]
fn a_refusal_by_the_receiver_makes_a_retry_safe() {
    for why in [Refusal::Overloaded { retry_after_ms: 1 }, Refusal::Unconfirmed, Refusal::NotOwner] {
        let mut fixture = fixture(false);
        let attempt = fixture.send_to(A);
        fixture.call.refused(NOW, attempt, why, None, &mut fixture.budget);
        assert!(fixture.is_pausing(), "{why:?}");
    }
}

#[test]
fn a_call_that_the_receiver_takes_for_expired_is_retried_only_before_its_deadline() {
    let mut early = fixture(false);
    let attempt = early.send_to(A);
    early.call.refused(NOW, attempt, Refusal::Expired, None, &mut early.budget);
    assert!(early.is_pausing());

    let mut late = fixture(false);
    let attempt = late.send_to(A);
    late.call.refused(late.call.deadline(), attempt, Refusal::Expired, None, &mut late.budget);
    assert_eq!(late.outcome(), Outcome::NotExecuted(NotExecuted::because(Why::Refused(Refusal::Expired))));
}

#[test]
fn a_permanent_refusal_ends_the_call() {
    let mut fixture = fixture(true);
    let attempt = fixture.send_to(A);
    fixture.call.refused(NOW, attempt, Refusal::NoService, None, &mut fixture.budget);
    assert!(matches!(fixture.outcome(), Outcome::NotExecuted(_)));
}

#[test]
fn an_earlier_attempt_that_was_lost_keeps_the_outcome_unknown() {
    let mut fixture = fixture(true);
    let attempt = fixture.send_to(A);
    fixture.call.lost(NOW, attempt, &mut fixture.budget);
    fixture.call.timeout(NOW + Duration::from_millis(200));
    let second = fixture.send_to(B);
    fixture.call.refused(NOW, second, Refusal::NoService, None, &mut fixture.budget);
    assert_eq!(fixture.outcome(), Outcome::Unknown(Unknown::Lost));
}

#[test]
fn the_deadline_ends_a_call_that_was_never_sent() {
    let mut early = fixture(false);
    early.call.step();
    early.call.timeout(DEADLINE);
    assert_eq!(early.outcome(), Outcome::NotExecuted(NotExecuted::because(Why::Deadline)));
}

#[test]
fn a_call_whose_process_stalls_past_the_deadline_is_not_retried() {
    let mut fixture = fixture(false);
    let attempt = fixture.send_to(A);
    fixture.call.refused(NOW, attempt, Refusal::NotOwner, None, &mut fixture.budget);
    assert!(fixture.is_pausing());
    fixture.call.timeout(DEADLINE);
    assert_eq!(fixture.outcome(), Outcome::NotExecuted(NotExecuted::because(Why::Deadline)));
}

#[test]
fn at_the_deadline_the_outcome_depends_on_whether_the_attempt_was_handed_over() {
    let mut back = fixture(false);
    let attempt = back.send_to(A);
    back.call.timeout(DEADLINE);
    assert_eq!(back.call.step(), Step::Await, "the queue reports what happened to the attempt");
    back.call.unsent(DEADLINE, attempt, NeverSent::testify(Unsent::Late), &mut back.budget);
    assert_eq!(back.outcome(), Outcome::NotExecuted(NotExecuted::because(Why::Deadline)));
    let mut gone = fixture(false);
    let attempt = gone.send_to(A);
    gone.call.late(attempt);
    assert_eq!(gone.outcome(), Outcome::Unknown(Unknown::Deadline));
}

#[test]
fn a_call_is_not_retried_when_the_budget_is_used_up() {
    let mut fixture = fixture(true);
    while fixture.budget.spend(Repeat::Trouble) {}
    let attempt = fixture.send_to(A);
    let full = Refusal::Overloaded { retry_after_ms: 40 };
    fixture.call.refused(NOW, attempt, full, None, &mut fixture.budget);
    let Outcome::NotExecuted(why) = fixture.outcome() else { panic!("it did not run") };
    assert_eq!(why.retry_after(), Some(Duration::from_millis(40)));
}

#[test]
fn retries_after_a_lost_process_are_not_limited_by_the_budget() {
    let mut budget = Budget::default();
    for _ in 0..500 {
        let mut fixture = fixture(true);
        let attempt = fixture.send_to(A);
        fixture.call.lost(NOW, attempt, &mut budget);
        assert!(fixture.is_pausing(), "its key has a successor");
    }
}

#[test]
fn a_call_that_crashes_its_owners_is_given_up_after_a_few() {
    let mut fixture = fixture(true);
    for turn in 1..=LOST_MAX {
        let attempt = fixture.send_to(A);
        fixture.call.lost(NOW, attempt, &mut fixture.budget);
        if turn < LOST_MAX {
            let Step::Wait(until) = fixture.call.step() else { panic!("it waits") };
            fixture.call.timeout(until);
        }
    }
    assert_eq!(fixture.outcome(), Outcome::Unknown(Unknown::Lost));
}

#[test]
fn a_call_that_was_refused_for_overload_waits_as_long_as_it_was_told() {
    let mut fixture = fixture(true);
    let attempt = fixture.send_to(A);
    fixture.call.refused(NOW, attempt, Refusal::Overloaded { retry_after_ms: 40 }, None, &mut fixture.budget);
    let Step::Wait(until) = fixture.call.step() else { panic!("it waits") };
    assert!((40..80).contains(&until.since(NOW).as_millis()), "{until:?}");
    fixture.call.timeout(until);

    let attempt = fixture.send_to(A);
    fixture.call.refused(NOW, attempt, Refusal::Overloaded { retry_after_ms: u32::MAX }, None, &mut fixture.budget);
    assert!(matches!(fixture.outcome(), Outcome::NotExecuted(_)), "the retry would come after the deadline");
}

#[test]
fn a_retry_while_a_key_moves_uses_its_own_budget() {
    let mut fixture = fixture(false);
    while fixture.budget.spend(Repeat::Trouble) {}
    let attempt = fixture.send_to(A);
    fixture.call.refused(NOW, attempt, Refusal::NotOwner, None, &mut fixture.budget);
    assert!(fixture.is_pausing());
    assert_eq!(Repeat::ALL.map(|why| fixture.call.repeats_for(why)), [0, 0, 1]);
}

#[test]
fn reports_of_earlier_attempts_are_ignored() {
    let mut fixture = fixture(true);
    let attempt = fixture.send_to(A);
    fixture.call.unsent(NOW, attempt, NeverSent::testify(Unsent::Unreachable), &mut fixture.budget);
    fixture.call.answered(attempt, Ok("late"));
    assert!(fixture.is_pausing());
}

#[test]
fn no_attempt_begins_after_the_deadline() {
    for resolution in [Resolution::Here, Resolution::There(A)] {
        let mut late = fixture(true);
        late.call.resolved(DEADLINE, resolution);
        assert_eq!(late.outcome(), Outcome::NotExecuted(NotExecuted::because(Why::Deadline)));
    }
}

#[test]
fn a_call_for_one_member_ends_when_that_member_is_leaving() {
    let mut fixture = fixture(true);
    let first = fixture.send_to(A);
    fixture.call.lost(NOW, first, &mut fixture.budget);
    assert!(fixture.is_pausing());
    fixture.call.gone(first);
    assert!(fixture.is_pausing(), "the report is for an earlier attempt");

    let mut fixture = self::fixture(false);
    let attempt = fixture.send_to(A);
    fixture.call.gone(attempt);
    assert_eq!(fixture.outcome(), Outcome::NotExecuted(NotExecuted::because(Why::Gone)));
}
