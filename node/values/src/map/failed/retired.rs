//! The alarms of actors that no member runs. They wait for a build that does, so they never fail. An operator has to ask for them.

use swimring_membership::{OfferId, State};
use swimring_proto::view::View;
use swimring_proto::view::service_of_actors;
use swimring_runtime::service::Request;

use super::{FailedEffect, LISTED_MAX};
use crate::map::effect::effect_id;
use crate::replica::stored::agenda::outbox_of;
use crate::replica::stored::alarm;
use crate::replica::stored::entity::split_key;
use crate::replica::stored::entries::Entry;
use crate::replica::stored::outbox::EffectNumber;
use crate::replica::{Access, GROUPS_LOG2};
use crate::store::Store;

/// Stands for a whole alarm. No effect has it.
pub(super) const NUMBER: EffectNumber = EffectNumber { time: 0, index: 0 };

/// Which retired kinds of actors are meant.
#[derive(Copy, Clone, PartialEq, Eq)]
pub(super) enum Kinds<'a> {
    All,
    One(&'a str),
}

impl<'a> Kinds<'a> {
    /// Reads `swimring.alarm` or `swimring.alarm:KIND`.
    pub(super) fn of(name: &'a str) -> Option<Self> {
        let rest = name.strip_prefix(alarm::EFFECT)?;
        if rest.is_empty() { Some(Self::All) } else { rest.strip_prefix(':').map(Self::One) }
    }
}

/// Looks at each group by itself, so that no call waits long.
pub(super) async fn list(store: &Store, request: &Request, kinds: Kinds<'_>) -> Vec<FailedEffect> {
    let mut alarms = Vec::new();
    for group in 0..1 << GROUPS_LOG2 {
        store.with(|replica| {
            let is_served =
                |entry: &&Entry| entry.is_live(request.received) && replica.access(entry.key_hash()) == Access::Served;
            let with_timers = replica.entries().group(group).iter().filter(|entry| entry.due().is_some());
            let retired = with_timers.filter(is_served).filter_map(|entry| describe(entry, &request.view, kinds));
            alarms.extend(retired.take(LISTED_MAX - alarms.len()));
        });
        tokio::task::coop::consume_budget().await;
    }
    alarms
}

fn describe(entry: &Entry, view: &View, kinds: Kinds<'_>) -> Option<FailedEffect> {
    let (map, key) = split_key(entry.content().key())?;
    let kind = alarm::kind_of(map).filter(|kind| kinds == Kinds::All || kinds == Kinds::One(kind))?;
    (is_retired(kind, view) && alarm::is_pending(entry)).then(|| FailedEffect {
        name: alarm::EFFECT.into(),
        id: effect_id(entry.key_hash(), NUMBER),
        map: map.into(),
        key: key.into(),
        attempts: outbox_of(entry).effects.iter().map(|effect| effect.attempts).sum(),
        reason: format!("no member runs the actors {kind}"),
        number: NUMBER,
        copies: entry.copies(),
    })
}

/// A member that has crashed may return with them.
fn is_retired(kind: &str, view: &View) -> bool {
    let service = OfferId::of(&service_of_actors(kind));
    !view.members().any(|member| member.state != State::Left && member.record.offers().lists(service))
}
