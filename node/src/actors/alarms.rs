//! One durable alarm for each key: a value with a timer, whose effect sends a stored command to the actor.
//!
//! Every node with a store has these methods, because the owner of the value need not run the actor.

use std::any::type_name;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use swimring_membership::codec::Blob;
use swimring_runtime::typed::format::Format;
use swimring_values::replica::stored::alarm;
use swimring_work::shards::Wanted;

use super::routing::{Route, TIMEOUT};
use super::{ActorError, Declaration};
use crate::{Attempt, Builder, CALL_TIMEOUT_MAX, Effect, EffectResult, Map, Method, NodeHandle, Swimring, Turn};

/// With `None`, it removes the alarm.
const SET: Method<Alarm, Option<Alarm>, ()> = Method::new(alarm::SET);
const RING: Method<Alarm, (), ()> = Method::new(alarm::TIMER);
const END: Method<Alarm, Serial, ()> = Method::new("swimring.alarm.end");
/// The limit is for each kind of actor. They limit their own loads, so it only has to cover many slow commands.
const DELIVER: Effect<Alarm, Delivery> = Effect::new(alarm::EFFECT)
    .at_once(1_024)
    .timeout(CALL_TIMEOUT_MAX.saturating_add(TIMEOUT))
    .give_up_after(Duration::MAX);

/// Tells an alarm from the earlier ones of its key.
type Serial = u64;

/// Later releases have to read it.
#[derive(Default, Serialize, Deserialize)]
struct Alarm {
    actors: String,
    has_shards: bool,
    /// Since 1970.
    due: Duration,
    command: Blob,
    /// Of each attempt. A later reply would not count, and the alarm would repeat forever.
    timeout_s: u64,
    serial: Serial,
}

#[derive(Serialize, Deserialize)]
struct Delivery {
    actors: String,
    serial: Serial,
}

fn alarms_of(node: &Swimring, actors: &str) -> Map<[u8], Alarm> {
    // A guess would be dropped when the real value returns.
    node.map(alarm::map_of(actors)).refusing_in_gaps().timeout(TIMEOUT)
}

pub(super) async fn set<C: Serialize>(
    node: &Swimring,
    declared: &Declaration,
    key: &[u8],
    due: SystemTime,
    command: &C,
) -> Result<(), ActorError> {
    let command = Format::Named.encode(command).map_err(ActorError::unencodable)?;
    node.work.command_readers.check(type_name::<C>(), &command).map_err(ActorError::unencodable)?;
    let alarm = Alarm {
        actors: declared.name.into(),
        has_shards: declared.shards.is_some(),
        due: due.duration_since(UNIX_EPOCH).unwrap_or_default(),
        command: Blob(command),
        timeout_s: TIMEOUT.saturating_add(declared.limits.command_within).min(CALL_TIMEOUT_MAX).as_secs(),
        serial: 0,
    };
    store(node, declared, key, Some(alarm)).await
}

pub(super) async fn cancel(node: &Swimring, declared: &Declaration, key: &[u8]) -> Result<(), ActorError> {
    store(node, declared, key, None).await
}

async fn store(node: &Swimring, declared: &Declaration, key: &[u8], alarm: Option<Alarm>) -> Result<(), ActorError> {
    if !declared.has_alarms {
        return Err(ActorError::Invalid(format!("{} has no alarms: declare it with `Actor::alarms`", declared.name)));
    }
    // Boxed, because each idle actor would otherwise have room for the call.
    Box::pin(alarms_of(node, declared.name).call(SET, key, &alarm)).await.map_err(ActorError::Alarm)
}

impl Builder {
    /// Lets the node's store keep alarms, if it has one.
    pub(crate) fn with_alarms(self) -> Self {
        if self.values.store.is_none() {
            return self;
        }
        let node = self.node_handle();
        let with_methods = self.method(SET, replace).method(RING, ring).method(END, end);
        with_methods.effect(DELIVER, move |attempt, delivery| deliver(node, attempt, delivery))
    }
}

fn replace(alarm: &mut Alarm, next: Option<Alarm>, turn: &mut Turn<Alarm>) {
    let Some(next) = next else { return turn.remove() };
    let serial = (turn.time().as_nanos() as Serial).max(alarm.serial + 1);
    *alarm = Alarm { serial, ..next };
    turn.cancel(RING);
    turn.at(UNIX_EPOCH + alarm.due, RING, ());
}

fn ring(alarm: &mut Alarm, (): (), turn: &mut Turn<Alarm>) {
    let due = UNIX_EPOCH + alarm.due;
    // Timers follow the hybrid logical clock, which may have stepped forward.
    if turn.time_of_day() < due {
        return turn.at(due, RING, ());
    }
    turn.effect(DELIVER, Delivery { actors: alarm.actors.clone(), serial: alarm.serial });
}

async fn deliver(node: NodeHandle, attempt: Attempt<Alarm>, delivery: Delivery) -> EffectResult {
    let node = node.get().await?;
    let present = alarms_of(&node, &delivery.actors).get(attempt.key()).await?;
    let Some(alarm) = present.filter(|alarm| alarm.serial == delivery.serial) else { return attempt.done() };
    let route = Route::new(&node, &alarm.actors, alarm.has_shards, Wanted::OfKey(attempt.key()));
    let encode = |format| match format {
        Format::Named => Ok(alarm.command.0.clone()),
        Format::Positional => Err(ActorError::Invalid("the owner runs 0.1.4, which has no alarms".into())),
    };
    Route { timeout: Duration::from_secs(alarm.timeout_s), not_before: Some(alarm.due), ..route }.call(encode).await?;
    attempt.then(END, alarm.serial)
}

/// The actor may have set its next alarm meanwhile.
fn end(alarm: &mut Alarm, serial: Serial, turn: &mut Turn<Alarm>) {
    if alarm.serial == serial {
        turn.remove();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn alarm_at(second: u64) -> Alarm {
        Alarm {
            actors: "a".into(),
            has_shards: false,
            due: Duration::from_secs(second),
            command: Blob(vec![7]),
            timeout_s: 4,
            serial: 3,
        }
    }

    #[test]
    fn a_stored_alarm_has_the_same_bytes_and_names_in_every_release() {
        let golden = b"\x86\xa6actors\xa1a\xaahas_shards\xc2\xa3due\x82\xa4secs\x09\xa5nanos\x00\xa7command\xc4\x01\x07\xa9timeout_s\x04\xa6serial\x03";
        assert_eq!(Format::Named.encode(&alarm_at(9)).unwrap(), golden);
        let delivery = Delivery { actors: "a".into(), serial: 3 };
        assert_eq!(Format::Named.encode(&delivery).unwrap(), b"\x82\xa6actors\xa1a\xa6serial\x03");
        let names = [SET.name(), RING.name(), END.name(), DELIVER.name()];
        assert_eq!(names, ["swimring.alarm.set", "swimring.alarm.ring", "swimring.alarm.end", "swimring.alarm"]);
    }

    #[test]
    fn a_timer_that_runs_early_is_set_again() {
        let mut turn = Turn::new("k", Duration::from_secs(7));
        ring(&mut alarm_at(9), (), &mut turn);
        assert_eq!(Vec::from_iter(turn.timers()), [(Duration::from_secs(2), RING.name())]);
        assert_eq!(turn.effects().count(), 0);
    }
}
