//! A link between two processes, driven by hand: attempts, deadlines, clocks, silence and several connections.

use std::sync::Arc;

use swimring_forwarder::wire::{LANE_BODY_BYTES_MAX, Refusal, Scope};
use swimring_membership::NodeId;

use super::connection::SILENT_AFTER;
use super::*;
use crate::breaker::ASKED_AFTER;

const TO: Instance = Instance { node: NodeId::from_u128(1), life: 7 };
const NOW: Instant = Instant::from_millis(100);
/// That of [`link`].
const ROUND_TRIP: Duration = Duration::from_millis(10);

fn outbound(deadline: Instant) -> Outbound<Vec<u8>> {
    with_body(deadline, b"v".to_vec())
}

fn with_body(deadline: Instant, body: Vec<u8>) -> Outbound<Vec<u8>> {
    let payload = Arc::new(Payload {
        service: "kv".into(),
        key: b"k".to_vec(),
        body,
        scope: Scope::Owner,
        context: Vec::new(),
        duplex: false,
    });
    Outbound { payload, deadline, idempotent: false, hop: 1, record: None }
}

type TestLink = Link<&'static str, Vec<u8>>;

fn link() -> TestLink {
    let mut link = Link::new(NOW, TO, LinkLimits { calls_max: 2, bytes_max: 100_000 });
    // Asked at 90, answered at 100: the other's clock showed 1,000 when it was 95 here.
    link.connected(NOW, ConnId(1), Some(Instant::from_millis(90)), Instant::from_millis(1_000));
    link
}

/// The frames that the link writes now.
fn take(link: &mut TestLink) -> Vec<Frame<'static>> {
    take_at(link, NOW)
}

/// The frames that the link writes at this time. Leaks their bytes.
fn take_at(link: &mut TestLink, at: Instant) -> Vec<Frame<'static>> {
    let mut frames = Vec::new();
    let mut rest: &[u8] = take_bytes(link, at, ConnId(1)).leak();
    while let Some(length) = Frame::length(rest, 1 << 20).unwrap() {
        frames.push(Frame::decode(&rest[..length]).unwrap().unwrap().0);
        rest = &rest[length..];
    }
    frames
}

fn take_bytes(link: &mut TestLink, at: Instant, conn: ConnId) -> Vec<u8> {
    let mut bytes = Vec::new();
    link.take(at, conn, 1 << 20, &mut bytes);
    bytes
}

/// Answers a clock request without delay, from a clock that shows the same time.
fn answer_clock(link: &mut TestLink, at: Instant, conn: ConnId) {
    let mut answer = Vec::new();
    Frame::ClockIs { sent: at.as_nanos(), clock: at.as_nanos() }.encode(&[], &mut answer);
    link.handle_frame(at, conn, &answer).unwrap();
}

#[test]
fn a_deadline_is_converted_to_the_others_clock() {
    let mut link = link();
    link.enqueue(outbound(NOW + Duration::from_millis(50)), "a").unwrap();
    let Some(Frame::Call(header)) = take(&mut link).pop() else { panic!("a call is queued") };
    assert_eq!(header.deadline, Instant::from_millis(1_055).as_nanos());
    assert_eq!(header.error_us, 5_000);
}

#[test]
fn a_call_takes_a_request_for_the_clock_along_once_a_second() {
    let mut link = Link::new(NOW, TO, LinkLimits::default());
    link.connected(NOW, ConnId(1), Some(NOW), NOW);
    let mut asks_at = |at| {
        link.enqueue(Outbound { idempotent: true, ..outbound(at + SILENT_AFTER) }, "a").unwrap();
        assert!(matches!(take_at(&mut link, at)[..], [Frame::Call(_)]), "the call does not wait");
        matches!(take_at(&mut link, at)[..], [Frame::Clock { .. }])
    };
    assert!(!asks_at(NOW + CLOCK_COMPARED_EVERY / 2));
    assert!(asks_at(NOW + CLOCK_COMPARED_EVERY));
    assert!(!asks_at(NOW + CLOCK_COMPARED_EVERY * 3 / 2));
}

#[test]
fn a_slow_answer_replaces_a_precise_estimate_only_if_it_contradicts_it() {
    let asked = NOW + Duration::from_secs(1);
    let answered = asked + Duration::from_millis(40);
    for (ahead_ms, estimate_ms) in [(10, 0), (90, 90)] {
        let mut link = Link::new(NOW, TO, LinkLimits::default());
        link.connected(NOW, ConnId(1), Some(NOW), NOW);
        let clock = asked + Duration::from_millis(20 + ahead_ms);
        link.handle(answered, ConnId(1), Frame::ClockIs { sent: asked.as_nanos(), clock: clock.as_nanos() }, ());
        link.enqueue(outbound(answered), "a").unwrap();
        let Some(Frame::Call(header)) = take_at(&mut link, answered).pop() else { panic!("a call is queued") };
        assert_eq!(header.deadline, (answered + Duration::from_millis(estimate_ms)).as_nanos());
    }
}

#[test]
fn at_its_deadline_an_attempt_is_unqueued_or_cancelled() {
    let mut link = link();
    link.enqueue(outbound(NOW), "handed over").unwrap();
    take(&mut link);
    link.enqueue(outbound(NOW), "queued").unwrap();
    assert_eq!(link.earliest(), Some(NOW));
    let (over, _) = link.expire(NOW);
    assert_eq!(over.lost, ["handed over"]);
    assert_eq!(over.unsent.iter().map(|(token, _)| *token).collect::<Vec<_>>(), ["queued"]);
    assert!(matches!(take(&mut link)[..], [Frame::Cancel { .. }]), "only the cancellation is sent");
    assert_eq!(link.in_flight_count(), 0);
    assert_eq!(
        link.earliest(),
        Some(NOW + REMINDED_AFTER + 3 * ROUND_TRIP),
        "then the silent process is asked for its clock"
    );
}

#[test]
fn an_attempt_before_its_deadline_stays() {
    let mut link = link();
    let later = NOW + Duration::from_millis(1);
    link.enqueue(outbound(later), "later").unwrap();
    link.enqueue(outbound(NOW), "now").unwrap();
    assert_eq!(link.expire(NOW).0.unsent.len(), 1);
    assert_eq!(link.in_flight_count(), 1);
    assert_eq!(link.earliest(), Some(later));
    assert_eq!(take(&mut link).len(), 1);
    assert!(link.expire(NOW).0.lost.is_empty());
    assert_eq!(link.expire(later).0.lost, ["later"]);
}

#[test]
fn an_abandoned_attempt_is_unqueued_or_cancelled() {
    let mut link = link();
    let first = link.enqueue(outbound(NOW), "a").unwrap();
    link.abandon(first);
    assert!(take(&mut link).is_empty(), "it was never sent");
    let second = link.enqueue(outbound(NOW), "b").unwrap();
    take(&mut link);
    link.abandon(second);
    assert!(matches!(take(&mut link)[..], [Frame::Cancel { seq }] if seq == second));
    link.abandon(second);
    assert!(take(&mut link).is_empty(), "it is cancelled only once");
}

#[test]
fn encoded_replies_are_sent_in_order_and_count_as_work() {
    let mut link = link();
    let mut before = Vec::new();
    for seq in 0..3 {
        Frame::Ok { seq, fence: 1 }.encode(&vec![0; LANE_BODY_BYTES_MAX], &mut before);
    }
    link.reply_encoded(ConnId(1), &mut before);
    link.answer(ConnId(1), &Frame::Ok { seq: 3, fence: 1 }, b"last".to_vec());
    assert!(before.is_empty() && link.has_work());
    let seqs = take(&mut link).into_iter().map(|frame| if let Frame::Ok { seq, .. } = frame { seq } else { u64::MAX });
    assert_eq!(seqs.collect::<Vec<_>>(), [0, 1, 2, 3]);
    assert!(!link.has_work() && !link.has_large_work());
}

#[test]
fn a_process_that_is_silent_after_an_answer_is_asked_and_finally_given_up() {
    let asks = |link: &mut TestLink, at| matches!(take_at(link, at)[..], [Frame::Clock { .. }]);
    let mut link = link();
    link.upkeep(NOW + SILENT_AFTER, false);
    assert!(!asks(&mut link, NOW + SILENT_AFTER), "nothing was replied");
    link.answer(ConnId(1), &Frame::Ok { seq: 0, fence: 1 }, b"v".to_vec());
    take(&mut link);
    link.upkeep(NOW + SILENT_AFTER - Duration::from_millis(1), false);
    assert!(!asks(&mut link, NOW + SILENT_AFTER), "it may simply have nothing to send");
    link.upkeep(NOW + SILENT_AFTER, false);
    assert!(asks(&mut link, NOW + SILENT_AFTER));
    let checks = std::iter::successors(Some(NOW + SILENT_AFTER), |at| Some(*at + Duration::from_millis(100)));
    let given_up =
        checks.take(600).find(|at| link.expire(*at).1 == Some(ConnId(1))).expect("it is given up at some time");
    let after = given_up.since(NOW + SILENT_AFTER);
    assert!((20..=40).contains(&after.as_secs()), "it may only be paused: {after:?}");
    link.hear(given_up, ConnId(1));
    link.upkeep(given_up + SILENT_AFTER * 2, false);
    take_at(&mut link, given_up);
    assert!(!asks(&mut link, given_up + SILENT_AFTER * 2), "something has arrived since");
}

#[test]
fn a_link_behind_a_router_is_kept_alive_only_while_it_is_quiet() {
    let mut link = link();
    link.keep_alive(NOW);
    assert!(take(&mut link).is_empty());
    link.keep_alive(NOW + UPKEEP_EVERY);
    assert!(matches!(take_at(&mut link, NOW + UPKEEP_EVERY)[..], [Frame::Clock { .. }]));
}

#[test]
fn an_idle_link_forgets_the_deadlines_of_its_attempts() {
    let mut link = link();
    let seq = link.enqueue(outbound(NOW + SILENT_AFTER), "a").unwrap();
    link.abandon(seq);
    link.expire(NOW);
    assert_eq!(link.next_check(NOW), None);
}

#[test]
fn a_process_whose_handler_takes_long_does_not_lack_contact() {
    let mut link = link();
    link.enqueue(outbound(NOW + SILENT_AFTER), "a").unwrap();
    take(&mut link);
    let asked = NOW + ASKED_AFTER;
    link.expire(asked);
    assert!(!link.lacks_contact(asked), "it was only just asked");
    link.hear(asked + Duration::from_millis(50), ConnId(1));
    assert!(!link.lacks_contact(asked + ASKED_AFTER), "it has answered");
    let asked = asked + Duration::from_millis(50) + ASKED_AFTER;
    link.enqueue(outbound(NOW + SILENT_AFTER), "b").unwrap();
    take_at(&mut link, asked);
    link.expire(asked + ASKED_AFTER);
    assert!(link.lacks_contact(asked + ASKED_AFTER * 2));
}

#[test]
fn when_a_connection_ends_sent_attempts_are_lost_and_queued_ones_unsent() {
    let mut link = link();
    link.enqueue(outbound(NOW), "handed over").unwrap();
    take(&mut link);
    link.enqueue(outbound(NOW), "queued").unwrap();
    let cut = link.closed(NOW, ConnId(1), Unsent::Unreachable);
    assert_eq!(cut.lost, ["handed over"]);
    assert_eq!(cut.unsent.iter().map(|(token, _)| *token).collect::<Vec<_>>(), ["queued"]);
}

#[test]
fn no_call_is_sent_on_a_connection_that_has_ended_or_is_not_preferred() {
    let mut link = link();
    link.connected(NOW, ConnId(2), Some(NOW), NOW);
    link.prefer(Some(ConnId(1)));
    link.enqueue(outbound(NOW), "a").unwrap();
    let taken = |link: &mut TestLink, conn| !take_bytes(link, NOW, ConnId(conn)).is_empty();
    assert!(!taken(&mut link, 2), "the other one is preferred");
    link.closed(NOW, ConnId(1), Unsent::Unreachable);
    assert!(!taken(&mut link, 1), "this one has ended");
    assert!(taken(&mut link, 2), "now this is the only one");
}

#[test]
fn a_reply_goes_back_on_the_connection_of_its_request() {
    let mut link = link();
    link.connected(NOW, ConnId(2), Some(NOW), NOW);
    link.prefer(Some(ConnId(1)));
    let taken = |link: &mut TestLink, conn| take_bytes(link, NOW, ConnId(conn)).len();
    let answer = Frame::Ok { seq: 1, fence: 1 };
    let long = vec![0; LANE_BODY_BYTES_MAX + 1];
    link.answer(ConnId(2), &answer, b"late".to_vec());
    link.answer(ConnId(2), &answer, long.clone());
    assert!(
        !link.has_work() && link.connection_with_replies() == Some(ConnId(2)),
        "the preferred connection may have ended at the other end"
    );
    assert!(taken(&mut link, 1) == 0 && taken(&mut link, 2) > 0);
    assert_eq!(link.take_large(NOW, ConnId(2)).map(|large| large.body.len()), Some(long.len()));
    assert_eq!(taken(&mut link, 2), 0, "nothing is written twice");
    assert_eq!(link.connection_with_replies(), None);
    link.reply(ConnId(2), &Frame::Refused { seq: 2, why: Refusal::Expired, owner: None, record: None });
    link.closed(NOW, ConnId(2), Unsent::Unreachable);
    assert!(
        link.connection_with_replies().is_none() && taken(&mut link, 1) > 0,
        "the other end may not know yet that it has ended"
    );
    link.answer(ConnId(2), &answer, b"still".to_vec());
    assert!(taken(&mut link, 1) > 0, "a request of an ended connection is answered on another one");
}

#[test]
fn a_clock_request_that_was_lost_with_its_connection_is_repeated() {
    let mut link = TestLink::new(NOW, TO, LinkLimits::default());
    link.connected(NOW, ConnId(2), None, NOW);
    let _lost = take_bytes(&mut link, NOW, ConnId(2));
    link.connected(NOW, ConnId(1), None, NOW);
    take(&mut link);
    link.closed(NOW, ConnId(2), Unsent::Unreachable);
    assert!(matches!(take(&mut link)[..], [Frame::Clock { .. }]), "no call is sent before the clock is known");
}

#[test]
fn a_call_that_needs_the_clock_repeats_an_unanswered_request() {
    let mut link = TestLink::new(NOW, TO, LinkLimits::default());
    link.connected(NOW, ConnId(1), None, NOW);
    assert!(matches!(take(&mut link)[..], [Frame::Clock { .. }]));
    link.enqueue(outbound(NOW + Duration::from_secs(9)), "a").unwrap();
    assert!(link.has_work() && matches!(take(&mut link)[..], [Frame::Clock { .. }]));
    assert!(!link.has_work(), "calls wait for the answer");
    assert_eq!(link.earliest(), Some(NOW + REMINDED_AFTER), "the link soon checks for the answer");
    answer_clock(&mut link, NOW, ConnId(1));
    assert!(matches!(take(&mut link)[..], [Frame::Call(_)]));
}

#[test]
fn an_old_clock_comparison_is_renewed_before_any_call() {
    let mut link = link();
    let later = NOW + Duration::from_secs(3_600);
    link.enqueue(Outbound { idempotent: true, ..outbound(later) }, "a").unwrap();
    let taken = |link: &mut TestLink, now| {
        Frame::decode(take_bytes(link, now, ConnId(1)).leak()).unwrap().map(|(frame, _)| frame)
    };
    let Some(Frame::Clock { sent }) = taken(&mut link, later) else { panic!("the link first asks for the clock") };
    let mut answer = Vec::new();
    Frame::ClockIs { sent, clock: later.as_nanos() }.encode(&[], &mut answer);
    link.handle_frame(later, ConnId(1), &answer).unwrap();
    let Some(Frame::Call(header)) = taken(&mut link, later) else { panic!("now the call is sent") };
    assert_eq!(header.error_us, 0);
}

#[test]
fn an_answer_is_matched_to_its_attempt_only_once() {
    let mut link = link();
    let seq = link.enqueue(outbound(NOW), "a").unwrap();
    take(&mut link);
    let mut answer = Vec::new();
    Frame::Ok { seq, fence: 3 }.encode(b"yes", &mut answer);
    assert!(matches!(link.handle_frame(NOW, ConnId(1), &answer), Ok(Arrival::Ran("a", Ok(b"yes"), 3))));
    assert!(matches!(link.handle_frame(NOW, ConnId(1), &answer), Ok(Arrival::Nothing)));
}

#[test]
fn attempts_over_the_limit_are_refused_with_proof() {
    let mut link = link();
    assert!(link.enqueue(outbound(NOW), "a").is_ok() && link.enqueue(outbound(NOW), "b").is_ok());
    assert!(matches!(link.enqueue(outbound(NOW), "c"), Err(("c", _))));
}

#[test]
fn the_floor_is_the_lowest_attempt_in_flight() {
    let mut link = link();
    let first = link.enqueue(outbound(NOW), "a").unwrap();
    take(&mut link);
    link.enqueue(outbound(NOW), "b").unwrap();
    let Some(Frame::Call(header)) = take(&mut link).pop() else { panic!("a call is queued") };
    assert_eq!(header.seq, first + 1);
    assert_eq!(header.floor, first);
}

#[test]
fn a_large_body_gets_its_own_stream_and_queued_bytes_are_limited() {
    let mut link = link();
    let large = |size| with_body(NOW, vec![7; size]);
    let seq = link.enqueue(large(LANE_BODY_BYTES_MAX + 1), "large").unwrap();
    assert!(matches!(link.enqueue(large(50_000), "too much"), Err((_, _))));
    assert!(take(&mut link).is_empty() && link.has_large_work() && !link.has_work());
    let Some(Large { head, body }) = link.take_large(NOW, ConnId(1)) else { panic!("it is queued") };
    assert!(matches!(Frame::decode(&[head, body].concat()), Ok(Some((Frame::Call(header), _))) if header.seq == seq));
    assert!(link.is_pending(seq), "it was handed over");
    assert!(link.enqueue(large(50_000), "there is room again").is_ok());
}

#[test]
fn calls_do_not_wait_for_all_queued_answers() {
    const BATCH: usize = 1 << 16;
    let mut link = link();
    for seq in 0..40 {
        link.answer(ConnId(1), &Frame::Ok { seq, fence: 1 }, vec![0; LANE_BODY_BYTES_MAX]);
    }
    link.enqueue(outbound(NOW), "a").unwrap();
    let mut batch = Vec::new();
    link.take(NOW, ConnId(1), BATCH, &mut batch);
    assert!(link.has_frames() && link.pending_count() == 1, "the call goes before most answers");

    for seq in 0..3 {
        link.answer(ConnId(1), &Frame::Ok { seq, fence: 1 }, vec![0; LANE_BODY_BYTES_MAX + 1]);
    }
    link.enqueue(with_body(NOW, vec![0; LANE_BODY_BYTES_MAX + 1]), "b").unwrap();
    for _ in 0..2 {
        _ = link.take_large(NOW, ConnId(1)).expect("a large frame");
    }
    assert_eq!(link.pending_count(), 2, "calls and answers alternate");
}

#[test]
fn after_a_goodbye_no_call_is_sent_but_answers_still_arrive() {
    let mut link = link();
    let seq = link.enqueue(outbound(NOW), "handed over").unwrap();
    take(&mut link);
    link.enqueue(outbound(NOW), "queued").unwrap();
    let mut goodbye = Vec::new();
    let mut answer = Vec::new();
    Frame::Goodbye.encode(&[], &mut goodbye);
    Frame::Ok { seq, fence: 3 }.encode(b"yes", &mut answer);
    let Ok(Arrival::Goodbye(back)) = link.handle_frame(NOW, ConnId(1), &goodbye) else { panic!("a goodbye") };
    assert_eq!(back.iter().map(|(token, _)| *token).collect::<Vec<_>>(), ["queued"]);
    assert!(!link.is_connected() && !link.is_obsolete(false));
    assert_eq!(link.over().count(), 0, "an answer is missing");
    assert!(matches!(link.handle_frame(NOW, ConnId(1), &answer), Ok(Arrival::Ran("handed over", ..))));
    assert_eq!(link.over().collect::<Vec<_>>(), [ConnId(1)]);
}

#[test]
fn a_silent_connection_is_checked_before_it_gets_a_call_that_must_not_run_twice() {
    let mut link = link();
    let later = NOW + TRUSTED_SILENCE * 2;
    let take = |link: &mut TestLink| {
        Frame::decode(take_bytes(link, later, ConnId(1)).leak()).ok().flatten().map(|(frame, _)| frame)
    };
    link.enqueue(Outbound { idempotent: true, ..outbound(later) }, "may run twice").unwrap();
    assert!(matches!(take(&mut link), Some(Frame::Call(_))));
    assert!(matches!(take(&mut link), Some(Frame::Clock { .. })), "the comparison of the clocks follows it");
    link.enqueue(outbound(later), "may not").unwrap();
    assert!(matches!(take(&mut link), Some(Frame::Clock { .. })));
    assert!(take(&mut link).is_none() && !link.has_work());
    answer_clock(&mut link, later, ConnId(1));
    assert!(link.has_work() && matches!(take(&mut link), Some(Frame::Call(_))));
}

#[test]
fn only_the_answer_to_a_later_request_shows_that_a_connection_was_still_open() {
    let mut link = link();
    let resumed = NOW + TRUSTED_SILENCE;
    let answer = |link: &mut TestLink, asked: Instant| {
        link.handle(resumed, ConnId(1), Frame::ClockIs { sent: asked.as_nanos(), clock: 0 }, ());
    };
    assert!(link.verify_open_at(NOW, ConnId(1), NOW), "it was opened then");
    assert!(!link.verify_open_at(resumed, ConnId(1), resumed));
    answer(&mut link, NOW);
    assert!(!link.verify_open_at(resumed, ConnId(1), resumed));
    assert!(matches!(take_at(&mut link, resumed)[..], [Frame::Clock { .. }]), "it asks once");
    answer(&mut link, resumed);
    assert!(link.verify_open_at(resumed, ConnId(1), resumed));
}

#[test]
fn the_question_whether_a_connection_is_open_is_repeated_if_it_gets_no_answer() {
    let mut link = link();
    let resumed = NOW + TRUSTED_SILENCE;
    for now in [resumed, resumed + Duration::from_secs(1)] {
        assert!(!link.verify_open_at(now, ConnId(1), resumed));
        assert!(matches!(take_at(&mut link, now)[..], [Frame::Clock { .. }]));
    }
}

#[test]
fn an_unanswered_clock_request_is_repeated() {
    let mut link = link();
    let later = NOW + TRUSTED_SILENCE * 2;
    link.enqueue(outbound(later), "may not run twice").unwrap();
    let take = |link: &mut TestLink| {
        Frame::decode(take_bytes(link, later, ConnId(1)).leak()).ok().flatten().map(|(frame, _)| frame)
    };
    assert!(matches!(take(&mut link), Some(Frame::Clock { .. })));
    assert!(take(&mut link).is_none(), "calls wait for the answer");
    link.upkeep(later, false);
    assert!(matches!(take(&mut link), Some(Frame::Clock { .. })));
}

/// Calls `expire` whenever that is due, until a time. Also returns the connection that was given up.
fn wait(link: &mut TestLink, until: Instant) -> (CutOff<&'static str>, Option<ConnId>) {
    let mut all = CutOff { lost: Vec::new(), unsent: Vec::new() };
    let mut given_up = None;
    while let Some(due) = link.earliest().filter(|due| *due <= until) {
        let (mut over, silent) = link.expire(due);
        all.lost.append(&mut over.lost);
        all.unsent.append(&mut over.unsent);
        given_up = given_up.or(silent);
    }
    (all, given_up)
}

#[test]
fn a_process_that_does_not_answer_gets_no_calls_until_it_does() {
    let mut link = Link::new(NOW, TO, LinkLimits::default());
    link.connected(NOW, ConnId(1), Some(NOW), NOW);
    let soon = NOW + Duration::from_millis(300);
    let later = NOW + Duration::from_secs(60);
    link.enqueue(outbound(soon), "first").unwrap();
    take(&mut link);
    assert_eq!(wait(&mut link, soon).0.lost, ["first"], "no attempt is left");
    let at = NOW + Duration::from_millis(900);
    link.enqueue(Outbound { idempotent: true, ..outbound(later) }, "second").unwrap();
    wait(&mut link, at);
    let frames = take_at(&mut link, at);
    assert!(matches!(frames[..], [.., Frame::Clock { .. }, Frame::Call(_)]), "{frames:?}");

    let at = NOW + Duration::from_secs(3);
    wait(&mut link, at);
    assert!(link.is_broken());
    for _ in 0..1_000 {
        link.enqueue(Outbound { idempotent: true, ..outbound(later) }, "held").unwrap();
    }
    assert!(take_at(&mut link, at).iter().all(|frame| matches!(frame, Frame::Clock { .. })));
    let over = wait(&mut link, NOW + Duration::from_secs(29)).1;
    assert_eq!(over, None, "the second may still be answered");
    let (over, silent) = wait(&mut link, later);
    assert_eq!(silent, Some(ConnId(1)), "after this long it is given up");
    assert_eq!(over.lost, ["second"]);
    assert!(over.unsent.iter().all(|(_, proof)| *proof == NeverSent::testify(Unsent::Silent)));
    assert_eq!(over.unsent.len(), 1_000);

    link.enqueue(outbound(later + TRUSTED_SILENCE), "third").unwrap();
    answer_clock(&mut link, later, ConnId(1));
    assert!(matches!(take_at(&mut link, later)[..], [.., Frame::Call(_)]) && !link.is_broken());
}

#[test]
fn a_write_waits_while_an_answer_is_late_but_not_for_a_slow_handler() {
    for (after, is_held) in [(4 * ROUND_TRIP, false), (6 * ROUND_TRIP, true)] {
        let mut link = link();
        link.enqueue(outbound(NOW + SILENT_AFTER), "slow").unwrap();
        take(&mut link);
        link.enqueue(outbound(NOW + SILENT_AFTER), "next").unwrap();
        if is_held {
            assert!(matches!(take_at(&mut link, NOW + after)[..], [Frame::Clock { .. }]));
            answer_clock(&mut link, NOW + after, ConnId(1));
        }
        assert!(matches!(take_at(&mut link, NOW + after)[..], [Frame::Call(_)]));
    }
}

#[test]
fn a_link_is_stalled_once_a_reminder_is_ignored() {
    let mut link = link();
    link.enqueue(outbound(NOW + SILENT_AFTER), "a").unwrap();
    take(&mut link);
    for (reminders, is_stalled) in [(1, false), (2, true)] {
        let at = NOW + reminders * (REMINDED_AFTER + 3 * ROUND_TRIP);
        wait(&mut link, at);
        assert!(matches!(take_at(&mut link, at)[..], [Frame::Clock { .. }]));
        assert_eq!(link.is_stalled(at), is_stalled);
    }
    link.hear(NOW + ASKED_AFTER, ConnId(1));
    assert!(!link.is_stalled(NOW + ASKED_AFTER));
}

#[test]
fn a_link_that_is_created_again_reuses_no_number() {
    let mut link = link();
    let first = link.enqueue(outbound(NOW), "a").unwrap();
    let mut later = Link::new(NOW + Duration::from_millis(1), TO, LinkLimits::default());
    later.connected(NOW, ConnId(2), Some(NOW), NOW);
    assert!(later.enqueue(outbound(NOW), "b").unwrap() > first);
}

#[test]
fn a_process_that_does_not_read_its_answers_exceeds_the_soft_limit() {
    let mut link = link();
    let reply = vec![0; LANE_BODY_BYTES_MAX];
    while !link.is_over_soft_limit() {
        link.answer(ConnId(1), &Frame::Ok { seq: 1, fence: 1 }, reply.clone());
    }
    let mut bytes = Vec::new();
    link.take(NOW, ConnId(1), usize::MAX, &mut bytes);
    assert!(!link.is_over_soft_limit());
}

#[test]
fn of_two_connections_calls_use_the_one_that_answers() {
    let mut link = Link::new(NOW, TO, LinkLimits::default());
    link.connected(NOW, ConnId(1), Some(NOW), NOW);
    link.connected(NOW, ConnId(2), Some(NOW), NOW);
    link.prefer(Some(ConnId(1)));
    let answers = |link: &mut TestLink, at: Instant| {
        if !take_bytes(link, at, ConnId(2)).is_empty() {
            answer_clock(link, at, ConnId(2));
        }
    };
    let later = NOW + Duration::from_secs(60);
    link.enqueue(outbound(later), "lost").unwrap();
    take(&mut link);
    let mut at = NOW;
    while link.preferred() == Some(ConnId(1)) {
        at = at + Duration::from_millis(100);
        // What arrives on one connection says nothing about the other.
        link.hear(at, ConnId(2));
        link.expire(at);
        assert!(at.since(NOW) <= Duration::from_millis(2_100), "the silence is noticed in time");
    }
    link.enqueue(outbound(later), "taken").unwrap();
    assert!(!link.has_calls(StreamKind::Lane), "the second connection is checked first");
    answers(&mut link, at);
    assert!(link.has_calls(StreamKind::Lane));
    assert!(matches!(Frame::decode(take_bytes(&mut link, at, ConnId(2)).leak()), Ok(Some((Frame::Call(_), _)))));

    let checks = std::iter::successors(Some(at), |at| Some(*at + Duration::from_millis(100)));
    let mut checks = checks.map(|at| {
        answers(&mut link, at);
        (at, link.expire(at).1)
    });
    let (given_up, silent) = checks.find(|(_, silent)| silent.is_some()).unwrap();
    assert!(silent == Some(ConnId(1)) && given_up < later, "the first was silent for too long");
    assert_eq!(link.closed(given_up, ConnId(1), Unsent::Unreachable).lost, ["lost"]);
    assert_eq!(link.preferred(), Some(ConnId(2)));
    assert_eq!(link.pending_count(), 1);
}

#[test]
fn the_invariants_hold_after_a_queued_attempt_is_abandoned() {
    let mut link = link();
    let seq = link.enqueue(outbound(NOW), "a").unwrap();
    link.abandon(seq);
}

#[test]
#[cfg(debug_assertions)]
#[should_panic(expected = "each attempt ends by its deadline")]
fn a_forgotten_deadline_breaks_an_invariant() {
    let mut link = link();
    link.enqueue(outbound(NOW), "a").unwrap();
    link.earliest = None;
    take(&mut link);
}
