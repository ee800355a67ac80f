//! What has recently gone wrong with the commands of actors, at their callers and at their owners. `status` shows it.

use std::collections::BTreeMap;
use std::time::Duration;

use swimring_membership::Instant;
use swimring_proto::member_report::{ActorTrouble, TroubleKind};
use swimring_runtime::failures::shortened;
use swimring_runtime::lock::Lock;
use swimring_runtime::telemetry::metrics::LIVE_TROUBLES;

/// For how long `status` shows a failure.
pub(super) const SHOWN_FOR: Duration = Duration::from_secs(60);

/// By the name of the actors.
#[derive(Default)]
pub struct Troubles(Lock<BTreeMap<(&'static str, TroubleKind), Recent>>);

struct Recent {
    shown_until: Instant,
    trouble: ActorTrouble,
}

impl Troubles {
    /// `why` may quote a command, so it is not logged.
    pub fn note(&self, now: Instant, name: &'static str, kind: TroubleKind, why: &str) {
        metrics::counter!(LIVE_TROUBLES, "live" => name, "trouble" => kind.label()).increment(1);
        let mut all = self.0.lock();
        let recent = all.get(&(name, kind)).filter(|recent| now < recent.shown_until);
        let count = recent.map_or(0, |recent| recent.trouble.count) + 1;
        let trouble = ActorTrouble { name: name.into(), kind, count, last: shortened(why) };
        all.insert((name, kind), Recent { shown_until: now + SHOWN_FOR, trouble });
    }

    pub fn note_loaded(&self, name: &'static str) {
        self.0.lock().remove(&(name, TroubleKind::FailedLoad));
    }

    pub(crate) fn report(&self, now: Instant) -> Vec<ActorTrouble> {
        let mut all = self.0.lock();
        all.retain(|_, recent| now < recent.shown_until);
        all.values().map(|recent| recent.trouble.clone()).collect()
    }
}
