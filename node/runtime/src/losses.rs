//! The members that this node recently declared dead. `health` lists them long after `members` has dropped them.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_membership::{Event, Loss};
use swimring_proto::losses as proto;

use crate::host::timestamp;
use crate::lock::Lock;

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

impl LostMember {
    pub(crate) fn of(proto::Lost { loss, at, is_back }: proto::Lost<Duration>) -> Self {
        let by = loss.by.iter().map(ToString::to_string).collect();
        Self { name: loss.name.to_string(), at: timestamp(at.as_secs()), by, is_back }
    }
}

/// The remembered members, each with the time of day at which it was declared dead.
#[derive(Debug, Default)]
pub(crate) struct Losses(Lock<proto::Losses<Duration>>);

impl Losses {
    /// Returns the remembered members, the latest last.
    pub(crate) fn all(&self) -> Vec<proto::Lost<Duration>> {
        self.0.lock().iter().cloned().collect()
    }

    /// Notes that a member was declared dead just now, at this time of day.
    pub(crate) fn note(&self, time_of_day: Duration, loss: Loss) {
        self.0.lock().note(time_of_day, loss);
    }

    /// Notes whether a member has come back.
    pub(crate) fn handle_event(&self, event: &Event) {
        self.0.lock().handle_event(event);
    }
}
