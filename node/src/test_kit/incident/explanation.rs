//! Why a run had its impact: what the nodes believed, which keys they claimed, and what became of their operations.
//! These are facts of the history. Whether they break a guarantee is for the checks to say.

use std::fmt::{self, Display, Formatter};

use serde::Serialize;

use self::changes::Event;
use self::claims::{Claims, Dispute, DisputeKind};
use self::outcomes::{Outcomes, Setback};
use super::history::{History, Nodes, Process};

pub mod beliefs;
pub mod changes;
pub mod claims;
pub mod outcomes;
pub mod sides;
pub mod waits;
pub(super) mod wording;

#[cfg(test)]
mod tests;

/// The most events of one side, and the most disputes, that are put into words. The charts show the others.
const TOLD_MAX: usize = 16;

/// What each side saw, in words. The report and `swimring-sim demo` both show it.
#[derive(Clone, Debug, Serialize)]
pub struct Explanation {
    pub sides: Vec<Account>,
    /// When keys had several owners, or none.
    pub keys: Vec<Entry>,
}

/// What one side saw.
#[derive(Clone, Debug, Serialize)]
pub struct Account {
    pub name: String,
    pub events: Vec<Entry>,
    /// What became of the operations of its callers. `None` if it had no callers.
    pub operations: Option<String>,
    /// How some of them failed or waited.
    pub setbacks: Vec<String>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Entry {
    pub when: String,
    pub what: String,
}

impl Explanation {
    pub fn of(history: &History) -> Self {
        let sides = sides::of(history);
        let claims = Claims::over_time(history);
        let disputes = claims::disputes(&claims);
        let keys = disputes.iter().map(|dispute| Entry::of_dispute(history, &sides, dispute));
        Self { sides: sides.iter().map(|side| Account::of(history, side)).collect(), keys: shortened(keys.collect()) }
    }
}

impl Account {
    fn of(history: &History, side: &Nodes) -> Self {
        let events = changes::seen_by(history, side);
        let entries = events.iter().map(|event| Entry::of_event(history, side, event));
        let outcomes = Outcomes::of(history, side);
        Self {
            name: wording::full_name(history, side),
            events: shortened(entries.collect()),
            operations: outcomes.totals(),
            setbacks: outcomes.setbacks.iter().map(Setback::sentence).collect(),
        }
    }
}

impl Entry {
    fn of_event(history: &History, side: &Nodes, event: &Event) -> Self {
        let predicate = event.predicate(history);
        let is_whole_side = event.observers == *side;
        let what = if is_whole_side {
            predicate
        } else {
            format!("{} {predicate}", wording::node_names(history, &event.observers))
        };
        Self { when: wording::period(&event.time), what }
    }

    fn of_dispute(history: &History, sides: &[Nodes], dispute: &Dispute) -> Self {
        let share = wording::percent(dispute.largest_share);
        let length = wording::length(&dispute.time);
        let what = match dispute.kind {
            DisputeKind::Unclaimed => format!("for {length}, up to {share} of the keys were claimed by no node"),
            DisputeKind::Doubled => {
                let parties = sides.iter().map(|side| side & &dispute.claimants).filter(|party| !party.is_empty());
                let parties = Vec::from_iter(parties.map(|party| wording::node_names(history, &party)));
                format!(
                    "for {length}, several nodes claimed up to {share} of the keys at once: {}",
                    parties.join(" against ")
                )
            }
        };
        Self { when: wording::period(&dispute.time), what }
    }
}

/// Whether a process can answer calls.
fn is_running(process: Process) -> bool {
    matches!(process, Process::Running | Process::Leaving)
}

/// Leaves out the middle of a long list, because the end tells when the cluster has recovered.
fn shortened(mut entries: Vec<Entry>) -> Vec<Entry> {
    if entries.len() > TOLD_MAX {
        let middle = TOLD_MAX / 2..entries.len() + 1 - TOLD_MAX / 2;
        let gap = Entry { when: "…".into(), what: format!("{} more, which the report's charts show", middle.len()) };
        entries.splice(middle, [gap]);
    }
    entries
}

impl Display for Entry {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{:>15}  {}", self.when, self.what)
    }
}

impl Display for Explanation {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        for side in &self.sides {
            writeln!(f, "{}:", side.name)?;
            for event in &side.events {
                writeln!(f, "  {event}")?;
            }
            if let Some(operations) = &side.operations {
                writeln!(f, "  {operations}")?;
            }
            for setback in &side.setbacks {
                writeln!(f, "  - {setback}")?;
            }
        }
        if !self.keys.is_empty() {
            writeln!(f, "key ownership:")?;
        }
        self.keys.iter().try_for_each(|entry| writeln!(f, "  {entry}"))
    }
}
