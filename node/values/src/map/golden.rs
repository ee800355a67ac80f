//! The bytes that 0.1.3 has added to the calls of maps. They never change.

use swimring_membership::codec::{Blob, Slice};
use swimring_membership::{Instance, NodeId};
use swimring_ring::KeyHash;

use super::effect::{Failed, effect_id};
use super::encoding::{Encoding, encode_failed};
use super::inspect::{self, InspectedEffect, InspectedTimer, InspectedValue, Inspection};
use super::wire::{Action, CopyPolicy, Delivery, EffectStep, Failure, InGap, Operation, Outcome, Policy, Reply};
use crate::golden::assert_golden;
use crate::replica::stored::outbox::{Address, EffectNumber, Inquiry, Stage, StoredEffect, Task};

const NUMBER: EffectNumber = EffectNumber { time: 1, index: 2 };
const SENDER: Address<'_> = Address { map: "m", key: Slice(b"k") };

#[test]
fn policies_keep_their_bytes() {
    let policy = Policy { copies: CopyPolicy::before(2), ttl_ms: Some(5), in_gap: InGap::Refuse };
    assert_golden(policy, &[2, 1, 0, 1, 5, 1]);
    assert_golden(InGap::Guess, &[0]);

    let bytes = b"\x01m\x02\x01\0\x01\x05\0\x01";
    let operation = Operation { map: "m", copies: policy.copies, ttl_ms: policy.ttl_ms, action: Action::Get };
    assert_golden((operation, InGap::Refuse), bytes);
    assert_eq!(&*policy.encode_operation("m", Action::Get), bytes);
}

#[test]
fn the_steps_of_effects_keep_their_bytes() {
    let process = Instance { node: NodeId::from_u128(4), life: 5 };
    let begin = EffectStep::Begin { number: NUMBER, attempts: 3, process, lease_ns: 6 };
    assert_golden(Action::Effect(begin), &[13, 0, 1, 2, 3, 4, 5, 6]);
    assert_golden(EffectStep::Finish { number: NUMBER, attempts: 3, outcome: Outcome::Done }, &[1, 1, 2, 3, 0]);
    assert_golden(Outcome::Then("m", Slice(b"a")), b"\x01\x01m\x01a");
    assert_golden(Outcome::Error("e"), b"\x02\x01e");
    assert_golden(Outcome::Failure("f"), b"\x03\x01f");
    assert_golden(Outcome::Unstored, &[4]);
    let delivery = Delivery { from: SENDER, number: NUMBER, valid_until: 3, method: "n", argument: Slice(b"a") };
    assert_golden(EffectStep::Deliver(delivery), b"\x02\x01m\x01k\x01\x02\x03\x01n\x01a");
    assert_golden(EffectStep::Inquire(NUMBER), &[3, 1, 2]);
    let inquiry = Inquiry { from: SENDER, number: NUMBER, dropped_at: Some(3) };
    assert_golden(EffectStep::NoteInquiries(vec![inquiry]), b"\x04\x01\x01m\x01k\x01\x02\x01\x03");
    assert_golden(EffectStep::Retry(NUMBER), &[5, 1, 2]);
    assert_golden(EffectStep::Discard(NUMBER), &[6, 1, 2]);
}

#[test]
fn replies_keep_their_bytes() {
    let effect = StoredEffect {
        set_by: (0, 0),
        number: NUMBER,
        name: "e",
        task: Task::Handler,
        argument: Slice(b"a"),
        on_failure: None,
        stage: Stage::Running { process: Instance { node: NodeId::from_u128(4), life: 5 }, until: 6 },
        since: 7,
        attempts: 8,
        last_error: Some("x"),
        is_orphan: true,
    };
    assert_golden(Reply::Done, &[13]);
    assert_golden(Reply::Begun(9, effect), b"\x0e\x09\x01\x02\x01e\0\x01a\0\x01\x04\x05\x06\x07\x08\x01\x01x\x01");
    assert_golden(Reply::FailedForGood, &[15]);
    assert_golden(Reply::Rejected("r"), b"\x10\x01r");
    assert_golden(Reply::NotNow("r"), b"\x11\x01r");
    assert_golden(Reply::Dropped(3), &[18, 3]);
    assert_golden(Reply::Failed(Failure::MayBeMissing), &[11, 8]);
    assert_golden(Failure::NoValue, &[9]);
    assert_golden(Failure::TooManyEffects, &[10]);
    assert_golden(Failure::UnknownEffect("e".into()), b"\x0b\x01e");
    assert_golden(Failure::EarlierRelease("a".into()), b"\x0c\x01a");
    assert_golden(Failure::TooLarge, &[13]);
}

/// Applications use it as an idempotency key, also for attempts before and after an upgrade.
#[test]
fn an_effect_keeps_its_id() {
    assert_eq!(effect_id(KeyHash(0xab), NUMBER), concat!("00000000000000ab", "0000000000000001", "0002"));
}

#[test]
fn the_argument_of_on_failure_keeps_its_bytes() {
    let bytes = b"\x82\xa8argument\x07\xa6reason\xa1r";
    assert_eq!(encode_failed(&[7], "r"), bytes);
    assert_eq!(Encoding::Named.decode(bytes), Ok(Failed { argument: 7_u8, reason: "r".into() }));
}

#[test]
fn an_inspection_keeps_its_bytes() {
    let value = InspectedValue { encoding: Encoding::Named, bytes: Blob(vec![1]), version: 2, expires_in_ms: Some(3) };
    let timer = InspectedTimer { method: "t".into(), argument: Blob(vec![4]), due_in_ms: -1 };
    let effect = InspectedEffect {
        id: "i".into(),
        name: "n".into(),
        receiver: Some(("m".into(), Blob(vec![5]))),
        argument: Blob(vec![6]),
        state: "failed".into(),
        attempts: 7,
        last_error: Some("x".into()),
    };
    let inspection =
        Inspection { value: Some(value), timers: Some(vec![timer]), effects: vec![effect], may_be_missing: true };
    let bytes = b"\x84\xa5value\x84\xa8encoding\xa5Named\xa5bytes\xc4\x01\x01\xa7version\x02\xadexpires_in_ms\x03\
        \xa6timers\x91\x83\xa6method\xa1t\xa8argument\xc4\x01\x04\xa9due_in_ms\xff\
        \xa7effects\x91\x87\xa2id\xa1i\xa4name\xa1n\xa8receiver\x92\xa1m\xc4\x01\x05\xa8argument\xc4\x01\x06\
        \xa5state\xa6failed\xa8attempts\x07\xaalast_error\xa1x\
        \xaemay_be_missing\xc3";
    assert_eq!(inspect::SERVICE, "swimring.map.inspect");
    assert_eq!(Encoding::Named.encode(&inspection).unwrap(), bytes);
    assert_eq!(Encoding::Named.decode(bytes), Ok(inspection));
}
