//! The members that this node recently declared dead. `health` lists them long after `members` has dropped them.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_membership::{Event, Loss};
use swimring_proto::losses as proto;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// A member that this node declared dead.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LostMember {
    /// The name of the member.
    pub name: String,
    /// When it was declared dead, in UTC: `2026-03-14T03:12:07Z`.
    pub at: String,
    /// The members that had reported it as silent, as far as this node knew.
    pub by: Vec<String>,
    /// Whether the member has come back since.
    pub is_back: bool,
}

/// The remembered members, and when each was declared dead, as text.
#[derive(Debug, Default)]
pub(crate) struct Losses(Mutex<proto::Losses<String>>);

impl Losses {
    fn lock(&self) -> MutexGuard<'_, proto::Losses<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the remembered members, the latest last.
    pub(crate) fn all(&self) -> Vec<LostMember> {
        let all = self.lock();
        let all = all.iter().map(|proto::Lost { loss, at, is_back }| LostMember {
            name: loss.name.to_string(),
            at: at.clone(),
            by: loss.by.iter().map(ToString::to_string).collect(),
            is_back: *is_back,
        });
        all.collect()
    }

    /// Notes that a member was declared dead just now, at this time of day.
    pub(crate) fn note(&self, time_of_day: Duration, loss: Loss) {
        // A clock that is set to a year without four digits names no time.
        let now =
            i64::try_from(time_of_day.as_secs()).ok().and_then(|now| OffsetDateTime::from_unix_timestamp(now).ok());
        self.lock().note(now.and_then(|now| now.format(&Rfc3339).ok()).unwrap_or_default(), loss);
    }

    /// Notes whether a member has come back.
    pub(crate) fn handle_event(&self, event: &Event) {
        self.lock().handle_event(event);
    }
}
