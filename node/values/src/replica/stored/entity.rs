//! An entry of a map with field names: the value, its timers and its outbox, the answers that may be asked for again, and its history.
//!
//! They are one entry, so they move, are copied and are restored together. Its key is the length of the map's name plus [`MARK`], that
//! name, and the application's key. Its bytes are the time of the first timer (0: none), the [`Notes`] as a byte string (empty: none),
//! and the value (empty: none). All times are readings of the hybrid logical clock.

use serde::{Deserialize, Serialize};
use swimring_membership::codec::{self, Slice};

use super::encoding::encode_long;
use super::entries::KeyValue;
use super::history::{History, Write};
use super::outbox::hold_same_item;

/// Added to the first byte of a stored key. Earlier values may begin with any byte, so only the key can tell them apart.
pub const MARK: u8 = 0x80;
/// Most timers of one entity. Each write copies them all.
pub const TIMERS_MAX: usize = 1_024;
/// Most remembered calls of one entity, and the bytes of their answers.
const CALLS_MAX: usize = 4_096;
const ANSWER_BYTES_MAX: usize = 1 << 20;

/// The name of the map and the application's key, if a stored key is that of an entity.
pub fn split_key(stored: &[u8]) -> Option<(&str, &[u8])> {
    let (first, rest) = stored.split_first()?;
    let (map, key) = rest.split_at_checked(first.checked_sub(MARK)?.into())?;
    Some((std::str::from_utf8(map).ok()?, key))
}

pub(crate) fn is_entity(stored_key: &[u8]) -> bool {
    stored_key.first().is_some_and(|first| *first >= MARK)
}

/// Whether only the answers to recent calls are left of an entity.
pub fn is_removed(key: &[u8], bytes: &[u8]) -> bool {
    is_entity(key) && matches!(Entity::of(bytes), Entity { value: None, due: None, .. })
}

/// When the first timer of an entry is due.
pub(crate) fn due(content: &KeyValue) -> Option<u64> {
    if is_entity(content.key()) { Entity::of(content.value()).due } else { None }
}

/// Names a call in all its attempts. A process uses a slot of a key for one call at a time, with rising numbers. So an entity remembers
/// one call for each slot, however many it has run.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct CallId {
    /// The random id of the calling process.
    pub process: u64,
    /// The slot.
    pub slot: u8,
    /// The number of the call.
    pub number: u64,
}

impl CallId {
    fn shares_slot(self, other: Self) -> bool {
        self.process == other.process && self.slot == other.slot
    }
}

/// A call that has changed the entity.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Remembered<'a> {
    /// The id of the call.
    pub id: CallId,
    /// Until when its caller may ask again.
    pub until: u64,
    /// Its answer. `None` if there was no room for it.
    #[serde(borrow)]
    pub answer: Option<Slice<'a>>,
}

/// A method that runs at a set time.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Timer<'a> {
    /// When it is due, by the hybrid logical clock.
    pub at: u64,
    /// The write that has set it.
    pub set_by: Write,
    /// The name of the method.
    pub method: &'a str,
    /// Its argument.
    #[serde(borrow)]
    pub argument: Slice<'a>,
}

/// What an entity has besides its value.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Notes<'a> {
    /// The writes that it contains. It comes first, because every copy is checked against it.
    pub history: History,
    /// Its timers, in the order in which they were set.
    #[serde(borrow)]
    pub timers: Vec<Timer<'a>>,
    /// The calls that may be repeated, the oldest first.
    #[serde(borrow)]
    pub calls: Vec<Remembered<'a>>,
}

impl<'a> Notes<'a> {
    /// The remembered call that keeps this one from running: itself, or a later one after its caller gave it up.
    pub fn recall(&self, id: CallId) -> Option<&Remembered<'a>> {
        self.calls.iter().find(|call| call.id.shares_slot(id) && call.id.number >= id.number)
    }

    /// Remembers a call in place of the last one of its slot. Returns false if there are too many.
    #[must_use]
    pub fn remember(&mut self, call: Remembered<'a>) -> bool {
        self.calls.retain(|held| !held.id.shares_slot(call.id));
        self.calls.push(call);
        let mut left = ANSWER_BYTES_MAX;
        for call in self.calls.iter_mut().rev() {
            call.answer = call.answer.filter(|answer| answer.0.len() <= left);
            left -= call.answer.map_or(0, |answer| answer.0.len());
        }
        self.calls.len() <= CALLS_MAX
    }

    /// The bytes of an entity up to its value.
    pub fn encode(&self) -> Vec<u8> {
        let is_empty = *self == Self::default();
        let notes = if is_empty { Vec::new() } else { encode_long(self, 0, 32 * self.calls.len()) };
        let due = self.timers.iter().map(|timer| timer.at.max(1)).min().unwrap_or(0);
        encode_long(&(due, Slice(&notes)), 0, notes.len())
    }

    /// Adds the notes of an earlier version that was written apart.
    fn join(&mut self, earlier: &Self) {
        // A timer that the other side has seen, and does not have, has run or was cancelled there.
        self.timers.retain(|timer| {
            !earlier.history.has(timer.set_by)
                || earlier.timers.iter().any(|theirs| theirs == timer || hold_same_item(theirs, timer))
        });
        // A timer that sets itself again has done so on both sides, and must not double.
        let is_on_both_sides = |theirs: &Timer<'_>| {
            let mut new = self.timers.iter().filter(|timer| !earlier.history.has(timer.set_by));
            new.any(|timer| timer.method == theirs.method && timer.argument == theirs.argument)
        };
        let new = earlier.timers.iter().filter(|timer| !self.history.has(timer.set_by) && !is_on_both_sides(timer));
        let new: Vec<Timer<'a>> = new.copied().collect();
        self.timers.extend(new);
        for call in &earlier.calls {
            if self.recall(call.id).is_none() {
                // Above the limit, new calls are refused until these have expired.
                _ = self.remember(*call);
            }
        }
        self.history.join(&earlier.history);
    }
}

/// The parts of a stored entity.
#[derive(Copy, Clone, Debug, Default)]
pub struct Entity<'a> {
    /// When its first timer is due.
    pub due: Option<u64>,
    notes: &'a [u8],
    /// `None`: it was removed, and only its answers are left.
    pub value: Option<&'a [u8]>,
}

/// The bytes before the value of an entity without notes.
pub const NO_NOTES: &[u8] = &[0, 0];

impl<'a> Entity<'a> {
    /// Splits the bytes of an entry. A deleted one has none.
    pub fn of(bytes: &'a [u8]) -> Self {
        let ((due, Slice(notes)), value) = match bytes.strip_prefix(NO_NOTES) {
            Some(value) => ((0, Slice(&[])), value),
            None => codec::decode_long_prefix(bytes).unwrap_or(((0, Slice(&[])), &[])),
        };
        Self { due: (due > 0).then_some(due), notes, value: (!value.is_empty()).then_some(value) }
    }

    /// Decodes its notes.
    pub fn notes(&self) -> Notes<'a> {
        self.decode()
    }

    fn decode<T: Deserialize<'a> + Default>(&self) -> T {
        if self.notes.is_empty() { T::default() } else { codec::decode_long(self.notes).unwrap_or_default() }
    }

    /// Whether writes of `other` that have to be merged would be lost if this one replaced it.
    pub(crate) fn lacks_writes_of(&self, other: &Self) -> bool {
        let history: History = self.decode();
        !history.is_empty() && !history.covers(&other.decode())
    }

    /// Whether its map has a merge function.
    pub(crate) fn is_merged(&self) -> bool {
        !self.decode::<History>().is_empty()
    }

    /// The bytes of an entity with the writes of this one, and of an earlier version that it lacks writes of. `merge` gets the earlier
    /// value and the later one, if they were written apart. Without its result, the later one wins.
    pub(crate) fn join(&self, earlier: &Self, merge: impl FnOnce(&[u8], &[u8]) -> Option<Vec<u8>>) -> Vec<u8> {
        if !earlier.lacks_writes_of(self) {
            return [&earlier.notes().encode(), earlier.value.unwrap_or_default()].concat();
        }
        let mut notes = self.notes();
        notes.join(&earlier.notes());
        let merged = earlier.value.zip(self.value).and_then(|(earlier, later)| merge(earlier, later));
        if merged.is_none() {
            // The effects of timers that have run on the other side are lost with its value.
            notes.timers = self.notes().timers;
        }
        [&notes.encode(), merged.as_deref().or(self.value).unwrap_or_default()].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::stored::counter::Writer;

    fn call(process: u64, number: u64, answer: &[u8]) -> Remembered<'_> {
        Remembered { id: CallId { process, slot: 1, number }, until: 9, answer: Some(Slice(answer)) }
    }

    fn set(notes: &mut Notes<'static>, id: u64, time: u64, method: &'static str) {
        notes.history.add(Writer { id, time, settled: 0 }, 0);
        notes.timers.push(Timer { at: time + 10, set_by: (id, time), method, argument: Slice(b"a") });
    }

    /// Nodes of all later releases have to read these.
    #[test]
    fn the_bytes_of_an_entity_stay_the_same() {
        let mut notes = Notes::default();
        assert_eq!(notes.encode(), NO_NOTES);
        set(&mut notes, 2, 3, "m");
        assert!(notes.remember(call(4, 5, b"r")));
        let bytes = b"\x0d\x14\0\x01\x02\x03\x01\x0d\x02\x03\x01m\x01a\x01\x04\x01\x05\x09\x01\x01rvalue";
        assert_eq!([&notes.encode(), &b"value"[..]].concat(), bytes);
        let entity = Entity::of(bytes);
        assert_eq!(entity.due, Some(13));
        assert_eq!(entity.notes(), notes);
        assert_eq!(entity.value, Some(&b"value"[..]));
        assert_eq!(split_key(b"\x83mapkey"), Some(("map", &b"key"[..])));
        assert_eq!(split_key(b"\x03mapkey"), None);
    }

    #[test]
    fn an_entity_remembers_one_call_for_each_slot_within_limits() {
        let mut notes = Notes::default();
        let long = vec![0; ANSWER_BYTES_MAX];
        assert!((0..100).all(|number| notes.remember(call(0, number, b"short"))));
        assert_eq!([98, 99, 100].map(|number| notes.recall(call(0, number, b"").id).is_some()), [true, true, false]);
        assert!(notes.remember(call(1, 0, &long)));
        assert_eq!(notes.calls.iter().map(|call| call.answer.is_some()).collect::<Vec<_>>(), [false, true]);
        notes.calls.extend((2..CALLS_MAX as u64).map(|process| call(process, 0, b"")));
        assert!(notes.remember(call(1, 1, b"")) && !notes.remember(call(u64::MAX, 0, b"")));
    }

    #[test]
    fn a_value_that_wins_against_a_removal_keeps_its_timers() {
        let mut kept = Notes::default();
        set(&mut kept, 1, 1, "close");
        let mut removed = Notes { timers: Vec::new(), ..kept.clone() };
        removed.history.add(Writer { id: 2, time: 2, settled: 0 }, 0);
        set(&mut kept, 3, 3, "remind");
        let joined =
            Entity::of(&[&kept.encode(), &b"v"[..]].concat()).join(&Entity::of(&removed.encode()), |_, _| None);
        assert_eq!(Entity::of(&joined).notes().timers, kept.timers);
    }

    #[test]
    fn a_join_keeps_the_timers_that_neither_side_has_run() {
        let mut one = Notes::default();
        for method in ["ran here", "waits", "ran there"] {
            set(&mut one, 1, 1, method);
        }
        let mut other = one.clone();
        one.timers.remove(0);
        other.timers.pop();
        for method in ["tick", "new here"] {
            set(&mut one, 2, 3, method);
        }
        for method in ["tick", "new there"] {
            set(&mut other, 3, 2, method);
        }
        one.join(&other);
        assert_eq!(
            one.timers.iter().map(|timer| timer.method).collect::<Vec<_>>(),
            ["waits", "tick", "new here", "new there"]
        );
    }
}
