//! How a store recognises the alarm of an actor: an entity in a map for its kind, with a timer and then an effect.

use super::agenda::outbox_of;
use super::entity::Entity;
use super::entries::Entry;

/// The method that sets or cancels an alarm.
pub const SET: &str = "swimring.alarm.set";
/// The method of the timer.
pub const TIMER: &str = "swimring.alarm.ring";
/// The effect that delivers the command.
pub const EFFECT: &str = "swimring.alarm";
const MAP_SUFFIX: &str = ".wake";

/// The map with the alarms of one kind of actor.
pub fn map_of(kind: &str) -> String {
    [kind, MAP_SUFFIX].concat()
}

/// The reverse of [`map_of`].
pub fn kind_of(map: &str) -> Option<&str> {
    map.strip_suffix(MAP_SUFFIX)
}

/// Whether an entity is an alarm that has yet to ring, or to be answered.
pub fn is_pending(entry: &Entry) -> bool {
    let entity = Entity::of(entry.content().value());
    let is_set = entity.notes().timers.iter().any(|timer| timer.method == TIMER);
    entity.value.is_some() && (is_set || is_ringing(entry))
}

/// Whether an entity is an alarm whose command has yet to be answered.
pub fn is_ringing(entry: &Entry) -> bool {
    outbox_of(entry).effects.iter().any(|effect| effect.name == EFFECT)
}
