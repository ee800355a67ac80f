//! The outbox of an entity: its effects, and the receipts for the messages that it has got. Decisions only.
//!
//! Each item is stored as a timer that is never due. So it moves, is copied and is saved with its value, and an owner that runs 0.1.2
//! keeps it. All times are readings of the hybrid logical clock, in nanoseconds.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_membership::codec::{self, Slice};
use swimring_membership::{Backoff, Instance};

use super::encoding::encode;
use super::entity::{Notes, Timer};
use super::history::Write;

/// The method of the timers that hold items.
pub(crate) const ITEM: &str = "swimring.outbox";
/// The time of those timers.
pub(crate) const NEVER: u64 = u64::MAX;
pub(crate) const SECOND: u64 = 1_000_000_000;

/// Most effects of one entity, failed ones included. Each write copies them all.
pub(crate) const EFFECTS_MAX: usize = 1_024;
/// Most senders for which one entity keeps a receipt.
const RECEIPTS_MAX: usize = 4_096;
/// The pauses after the errors of an effect.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
/// For how long after its start an attempt to deliver a message is accepted. A closed receipt is kept for as long.
pub(crate) const DELIVERY_VALID_FOR: u64 = 5 * SECOND;
/// When a sender that still has a message, or does not answer, is asked again.
const ASKED_AGAIN_AFTER: u64 = 10 * SECOND;

/// Orders the effects of one entity, also across its owners.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub(crate) struct EffectNumber {
    /// The time of the turn that has asked for the effect. No two turns on one key hash have the same.
    pub(crate) time: u64,
    /// Its position among the effects of that turn.
    pub(crate) index: u16,
}

/// An entity in any map.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Address<'a> {
    pub(crate) map: &'a str,
    #[serde(borrow)]
    pub(crate) key: Slice<'a>,
}

/// What is left to do for an effect.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Task<'a> {
    /// Run the application's handler that has the effect's name.
    Handler,
    /// Call the method that has the effect's name on another entity. `policy` is the encoded policy of that entity's map.
    Message {
        #[serde(borrow)]
        to: Address<'a>,
        #[serde(borrow)]
        policy: Slice<'a>,
    },
    /// Call this method on the effect's own entity, which ends the effect. The first try has failed.
    Then(&'a str),
}

#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Stage {
    Waiting {
        due: u64,
    },
    /// No other process starts it before `until`, for as long as this one is a member.
    Running {
        process: Instance,
        until: u64,
    },
    /// It stays until an operator retries or discards it.
    Failed,
}

#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct StoredEffect<'a> {
    /// The write that has added it.
    #[serde(skip)]
    pub(crate) set_by: Write,
    pub(crate) number: EffectNumber,
    pub(crate) name: &'a str,
    #[serde(borrow)]
    pub(crate) task: Task<'a>,
    #[serde(borrow)]
    pub(crate) argument: Slice<'a>,
    /// The method that is called on its own entity if it fails permanently.
    pub(crate) on_failure: Option<&'a str>,
    pub(crate) stage: Stage,
    /// When it was added, or last retried by an operator.
    pub(crate) since: u64,
    /// How many attempts have started.
    pub(crate) attempts: u32,
    pub(crate) last_error: Option<&'a str>,
    /// Whether its value has been removed. A later value of the same key hears nothing of it.
    pub(crate) is_orphan: bool,
}

/// Says that all messages of a sender up to a number have arrived.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Receipt<'a> {
    #[serde(skip)]
    set_by: Write,
    #[serde(borrow)]
    pub(crate) from: Address<'a>,
    pub(crate) number: EffectNumber,
    /// Why the message with that number has had no effect.
    pub(crate) rejection: Option<&'a str>,
    stage: ReceiptStage,
}

#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
enum ReceiptStage {
    /// The sender may repeat the message at any time. At `due`, it is asked whether it still has it.
    Open { due: u64 },
    /// The sender has dropped the message. An attempt that is still on its way is refused after `until`.
    Closed { until: u64 },
}

/// Variants are only ever added at the end. A release keeps those that it does not know.
#[derive(Serialize, Deserialize)]
enum Item<'a> {
    Effect(#[serde(borrow)] StoredEffect<'a>),
    Receipt(#[serde(borrow)] Receipt<'a>),
    Expiry(u64),
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Outbox<'a> {
    /// In the order of their numbers.
    pub(crate) effects: Vec<StoredEffect<'a>>,
    receipts: Vec<Receipt<'a>>,
    /// When the value would expire if the outbox did not [hold it](Self::holds_entity).
    pub(crate) expiry: Option<u64>,
}

impl<'a> Outbox<'a> {
    /// Moves the items out of the timers of an entity.
    pub(crate) fn take_from(timers: &mut Vec<Timer<'a>>) -> Self {
        let mut outbox = Self::default();
        timers.retain(|timer| {
            let set_by = timer.set_by;
            match item_of(timer) {
                Some(Item::Effect(effect)) => outbox.effects.push(StoredEffect { set_by, ..effect }),
                Some(Item::Receipt(receipt)) => outbox.receipts.push(Receipt { set_by, ..receipt }),
                Some(Item::Expiry(at)) => outbox.expiry = outbox.expiry.max(Some(at)),
                None => return true,
            }
            false
        });
        // A merge appends the effects of the other side.
        outbox.effects.sort_by_key(|effect| effect.number);
        outbox
    }

    /// Like [`Notes::encode`], with the items among the timers. `write` is the write that stores them.
    pub(crate) fn encode_with(&self, notes: Notes<'_>, write: Write) -> Vec<u8> {
        if self.is_empty() {
            return notes.encode();
        }
        let effects = self.effects.iter().map(|effect| (effect.set_by, Item::Effect(*effect)));
        let receipts = self.receipts.iter().map(|receipt| (receipt.set_by, Item::Receipt(*receipt)));
        let expiry = self.expiry.map(|at| (write, Item::Expiry(at)));
        let items = effects.chain(receipts).chain(expiry);
        let encoded: Vec<(Write, Vec<u8>)> = items.map(|(set_by, item)| (set_by, encode(&item))).collect();
        let mut notes: Notes<'_> = notes;
        for (set_by, item) in &encoded {
            notes.timers.push(Timer { at: NEVER, set_by: *set_by, method: ITEM, argument: Slice(item) });
        }
        notes.encode()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.effects.is_empty() && self.receipts.is_empty()
    }

    /// Whether the entity must neither expire nor be evicted, because an effect would be lost or a message could take effect again.
    pub(crate) fn holds_entity(&self) -> bool {
        !self.effects.is_empty() || self.receipts_due().is_some()
    }

    /// Until when the entity has to stay for its closed receipts.
    pub(crate) fn needed_until(&self) -> Option<u64> {
        self.receipts.iter().filter_map(Receipt::closed_until).max()
    }

    /// Drops the receipts whose messages can no longer arrive.
    pub(crate) fn expire(&mut self, time: u64) {
        self.receipts.retain(|receipt| receipt.closed_until().is_none_or(|until| time <= until));
    }

    pub(crate) fn effect(&self, number: EffectNumber) -> Option<&StoredEffect<'a>> {
        self.effects.iter().find(|effect| effect.number == number)
    }

    /// Removes an effect. [`insert`](Self::insert) puts it back.
    pub(crate) fn take(&mut self, number: EffectNumber) -> Option<StoredEffect<'a>> {
        let position = self.effects.iter().position(|effect| effect.number == number)?;
        Some(self.effects.remove(position))
    }

    pub(crate) fn insert(&mut self, effect: StoredEffect<'a>) {
        debug_assert!(self.effect(effect.number).is_none(), "no two effects of an entity have the same number");
        let position = self.effects.partition_point(|earlier| earlier.number < effect.number);
        self.effects.insert(position, effect);
    }

    /// The receipt that keeps this message from taking effect: its own, or that of a later one.
    pub(crate) fn receipt_for(&self, from: Address<'_>, number: EffectNumber) -> Option<&Receipt<'a>> {
        self.receipts.iter().find(|receipt| receipt.from == from && receipt.number >= number)
    }

    /// Adds a receipt in place of the sender's last one. Returns false if there are too many.
    #[must_use]
    pub(crate) fn add_receipt(&mut self, receipt: Receipt<'a>) -> bool {
        self.receipts.retain(|held| held.from != receipt.from);
        self.receipts.push(receipt);
        self.receipts.len() <= RECEIPTS_MAX
    }

    /// When the next sender has to be asked about its message.
    pub(crate) fn receipts_due(&self) -> Option<u64> {
        self.receipts.iter().filter_map(Receipt::due).min()
    }

    pub(crate) fn due_receipts(&self, time: u64) -> impl Iterator<Item = &Receipt<'a>> {
        self.receipts.iter().filter(move |receipt| receipt.due().is_some_and(|due| due <= time))
    }

    /// Notes what a sender has said of its message.
    pub(crate) fn note_inquiry(&mut self, time: u64, inquiry: &Inquiry<'_>) {
        let is_asked = |receipt: &&mut Receipt<'_>| receipt.from == inquiry.from && receipt.number == inquiry.number;
        for receipt in self.receipts.iter_mut().filter(is_asked) {
            receipt.stage = match inquiry.dropped_at {
                Some(dropped_at) => ReceiptStage::Closed { until: dropped_at + DELIVERY_VALID_FOR },
                None => ReceiptStage::Open { due: time + ASKED_AGAIN_AFTER },
            };
        }
    }
}

/// What a sender has said of a message.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Inquiry<'a> {
    #[serde(borrow)]
    pub(crate) from: Address<'a>,
    pub(crate) number: EffectNumber,
    /// A time of the sender at which it no longer had the message. `None`: it has it, or has not answered.
    pub(crate) dropped_at: Option<u64>,
}

impl<'a> Receipt<'a> {
    pub(crate) fn new(set_by: Write, from: Address<'a>, number: EffectNumber, rejection: Option<&'a str>) -> Self {
        let (_, time) = set_by;
        // At a whole second, so that one write closes all recent receipts of a busy entity.
        let due = (time / SECOND + 2) * SECOND;
        Self { set_by, from, number, rejection, stage: ReceiptStage::Open { due } }
    }

    fn due(&self) -> Option<u64> {
        if let ReceiptStage::Open { due } = self.stage { Some(due) } else { None }
    }

    fn closed_until(&self) -> Option<u64> {
        if let ReceiptStage::Closed { until } = self.stage { Some(until) } else { None }
    }
}

impl<'a> StoredEffect<'a> {
    /// The entity to which it may still send a message.
    pub(crate) fn receiver(&self) -> Option<Address<'a>> {
        match self.task {
            Task::Message { to, .. } if self.stage != Stage::Failed => Some(to),
            _ => None,
        }
    }

    /// Lets it wait for its next attempt. Up to a quarter is added to the pause, so that effects which failed together spread out.
    pub(crate) fn postponed(self, time: u64, error: &'a str) -> Self {
        let pause = BACKOFF.pause(self.attempts.saturating_sub(1)).as_nanos() as u64;
        let jitter = self.number.time.wrapping_mul(0x9e37_79b9_7f4a_7c15) % (pause / 4);
        Self { stage: Stage::Waiting { due: time + pause + jitter }, last_error: Some(error), ..self }
    }

    pub(crate) fn failed(self, error: &'a str) -> Self {
        Self { stage: Stage::Failed, last_error: Some(error), ..self }
    }
}

fn item_of<'a>(timer: &Timer<'a>) -> Option<Item<'a>> {
    if timer.method == ITEM { codec::decode_long(timer.argument.0).ok() } else { None }
}

/// Whether two timers hold the same item, which may have progressed differently on two sides of a partition.
pub(super) fn hold_same_item(one: &Timer<'_>, other: &Timer<'_>) -> bool {
    if one.set_by != other.set_by {
        return false;
    }
    match (item_of(one), item_of(other)) {
        (Some(Item::Effect(one)), Some(Item::Effect(other))) => one.number == other.number,
        (Some(Item::Receipt(one)), Some(Item::Receipt(other))) => one.from == other.from,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::golden::assert_golden;
    use crate::replica::stored::entity::Entity;

    const NUMBER: EffectNumber = EffectNumber { time: 3, index: 1 };
    const SENDER: Address<'_> = Address { map: "m", key: Slice(b"k") };

    fn effect() -> StoredEffect<'static> {
        StoredEffect {
            set_by: (2, 3),
            number: NUMBER,
            name: "e",
            task: Task::Message { to: SENDER, policy: Slice(b"p") },
            argument: Slice(b"a"),
            on_failure: Some("f"),
            stage: Stage::Waiting { due: 4 },
            since: 3,
            attempts: 5,
            last_error: None,
            is_orphan: false,
        }
    }

    /// Nodes of all later releases have to read these.
    #[test]
    fn the_bytes_of_an_outbox_stay_the_same() {
        let never = b"\xfd\xff\xff\xff\xff\xff\xff\xff\xff";
        let timer = |item: &[u8]| [&never[..], b"\x02\x03\x0fswimring.outbox", &[item.len() as u8], item].concat();
        let timers = [
            timer(b"\0\x03\x01\x01e\x01\x01m\x01k\x01p\x01a\x01\x01f\0\x04\x03\x05\0\0"),
            timer(b"\x01\x01m\x01k\x03\x01\x01\x01r\x01\x09"),
            timer(b"\x02\x07"),
        ];
        let bytes = [&never[..], &[125, 0, 0, 3], &timers.concat(), &[0]].concat();
        let receipt =
            Receipt { stage: ReceiptStage::Closed { until: 9 }, ..Receipt::new((2, 3), SENDER, NUMBER, Some("r")) };
        let outbox = Outbox { effects: vec![effect()], receipts: vec![receipt], expiry: Some(7) };
        assert_eq!(outbox.encode_with(Notes::default(), (2, 3)), bytes);
        assert_eq!(Outbox::take_from(&mut Entity::of(&bytes).notes().timers), outbox);

        assert_golden(Task::Then("t"), b"\x02\x01t");
        assert_golden(Stage::Failed, &[2]);
        assert_golden(ReceiptStage::Open { due: 4 }, &[0, 4]);
    }

    #[test]
    fn items_are_timers_that_are_never_due_and_unknown_ones_stay() {
        let of_later_release = Timer { at: NEVER, set_by: (1, 1), method: ITEM, argument: Slice(b"\x7f") };
        let outbox = Outbox { effects: vec![effect()], expiry: Some(7), ..Outbox::default() };
        let bytes = outbox.encode_with(Notes { timers: vec![of_later_release], ..Notes::default() }, (2, 4));
        assert_eq!(Entity::of(&bytes).due, Some(NEVER));
        let mut timers = Entity::of(&bytes).notes().timers;
        assert_eq!(Outbox::take_from(&mut timers), outbox);
        assert_eq!(timers, [of_later_release]);
    }

    #[test]
    fn a_receipt_stays_until_its_sender_has_dropped_the_message_and_no_attempt_can_arrive() {
        let mut outbox = Outbox::default();
        assert!(outbox.add_receipt(Receipt::new((2, 3), SENDER, NUMBER, None)));
        outbox.note_inquiry(SECOND, &Inquiry { from: SENDER, number: NUMBER, dropped_at: None });
        outbox.expire(NEVER);
        assert!(outbox.holds_entity());
        outbox.note_inquiry(SECOND, &Inquiry { from: SENDER, number: NUMBER, dropped_at: Some(9) });
        outbox.expire(9 + DELIVERY_VALID_FOR);
        assert!(outbox.receipt_for(SENDER, NUMBER).is_some() && !outbox.holds_entity());
        outbox.expire(10 + DELIVERY_VALID_FOR);
        assert!(outbox.is_empty());
    }
}
