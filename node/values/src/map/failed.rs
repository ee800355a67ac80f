//! Lists the effects that have failed permanently, through all owners, and retries or discards them.

use bytes::Bytes;
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use swimring_forwarder::wire::Scope;
use swimring_membership::Formats;
use swimring_membership::codec::{self, Slice};
use swimring_runtime::calls::CallOptions;
use swimring_runtime::host::CALL_TIMEOUT;
use swimring_runtime::service::{Entry, Request, ServiceError, handler};
use swimring_runtime::typed::CallError;

use super::effect::effect_id;
use super::error::refusal;
use super::running::Target;
use super::wire::{EffectStep, Reply};
use super::{MapError, reply};
use crate::encode;
use crate::node::Values;
use crate::replica::stored::entity::split_key;
use crate::replica::stored::outbox::{Address, EffectNumber};
use crate::store::{Replica, Store};

mod retired;

pub(crate) const SERVICE: &str = "swimring.effects";
/// Most effects that one owner lists.
pub const LISTED_MAX: usize = 500;

/// An effect or a message that has failed permanently, and stays with its value.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FailedEffect {
    /// The name of the effect, or of the message's method.
    pub name: String,
    /// See [`Attempt::id`](super::Attempt::id).
    pub id: String,
    /// The map of its value.
    pub map: String,
    /// The key of its value.
    pub key: Vec<u8>,
    /// How many attempts have started.
    pub attempts: u32,
    /// The last error.
    pub reason: String,
    number: EffectNumber,
    copies: u8,
}

pub(crate) fn service(store: Store) -> Entry {
    Entry::new(handler(move |request| answer(store.clone(), request))).everywhere()
}

async fn answer(store: Store, request: Request) -> Result<Bytes, ServiceError> {
    let name: Option<&str> = codec::decode_long(&request.body).map_err(|_| "this is not a question about effects")?;
    let mut listed = store.with(|replica| list(replica, &request, name)).unwrap_or_default();
    if let Some(kinds) = name.and_then(retired::Kinds::of) {
        listed.extend(retired::list(&store, &request, kinds).await);
    }
    Ok(encode(&listed))
}

fn list(replica: &Replica, request: &Request, name: Option<&str>) -> Vec<FailedEffect> {
    let failed = replica.stored.failed_effects(request.received, name).take(LISTED_MAX);
    let described = failed.filter_map(|(entry, effect)| {
        let (map, key) = split_key(entry.content().key())?;
        Some(FailedEffect {
            name: effect.name.into(),
            id: effect_id(entry.key_hash(), effect.number),
            map: map.into(),
            key: key.into(),
            attempts: effect.attempts,
            reason: effect.last_error.unwrap_or_default().into(),
            number: effect.number,
            copies: entry.copies(),
        })
    });
    described.collect()
}

#[expect(missing_docs, reason = "`Swimring` documents these methods")]
impl Values {
    pub async fn failed_effects(&self, name: Option<&str>) -> Result<Vec<FailedEffect>, MapError> {
        let calls = self.calls();
        let view = calls.view();
        let has_effects =
            |owner: &_| view.member(*owner).is_some_and(|member| member.record.formats().contains(Formats::EFFECTS));
        let owners = view.value_ring().members().iter().filter(|member| member.weight > 0).map(|member| member.id);
        let options = CallOptions::new(SERVICE, "effects", encode(&name), CALL_TIMEOUT).idempotent(true);
        let ask = async |owner| {
            let body = calls.call_boxed(options.clone().at(owner, Scope::Members)).await.into_result()?;
            codec::decode_long::<Vec<FailedEffect>>(&body).map_err(|_| CallError::Undecodable)
        };
        let mut effects = try_join_all(owners.filter(has_effects).map(ask)).await?.concat();
        // Retrying them in this order keeps the order of each sender's messages.
        effects.sort_by(|one, other| (&one.map, &one.key, one.number).cmp(&(&other.map, &other.key, other.number)));
        Ok(effects)
    }

    pub async fn retry_effect(&self, effect: &FailedEffect) -> Result<bool, MapError> {
        self.change_failed(effect, EffectStep::Retry(effect.number)).await
    }

    pub async fn discard_effect(&self, effect: &FailedEffect) -> Result<bool, MapError> {
        if effect.number == retired::NUMBER {
            // Its next attempt finds no alarm, and ends.
            return self.map::<[u8], ()>(effect.map.clone().into()).delete(&effect.key).await;
        }
        self.change_failed(effect, EffectStep::Discard(effect.number)).await
    }

    async fn change_failed(&self, effect: &FailedEffect, step: EffectStep<'_>) -> Result<bool, MapError> {
        let entity = Target::at(Address { map: &effect.map, key: Slice(&effect.key) }, effect.copies);
        match reply(&entity.send(self.calls(), step, CALL_TIMEOUT).await?)? {
            Reply::Done => Ok(true),
            Reply::Absent => Ok(false),
            other => Err(refusal(other)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::golden::assert_golden;

    /// Nodes of all later releases have to read these.
    #[test]
    fn the_bytes_of_a_list_stay_the_same() {
        let effect = FailedEffect {
            name: "n".into(),
            id: "i".into(),
            map: "m".into(),
            key: b"k".into(),
            attempts: 2,
            reason: "r".into(),
            number: EffectNumber { time: 3, index: 4 },
            copies: 5,
        };
        assert_eq!(SERVICE, "swimring.effects");
        assert_golden(vec![effect], b"\x01\x01n\x01i\x01m\x01k\x02\x01r\x03\x04\x05");
    }
}
