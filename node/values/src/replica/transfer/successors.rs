//! How a node that is about to stop lets the other owners prefill, and learns when they have.

use std::collections::BTreeMap;
use std::time::Duration;

use swimring_membership::{Instance, Instant, NodeId};

use super::listing::Receivers;
use super::message::PrefillState;
use super::prefill::progress_of;
use super::{PREFILL_BYTES_MIN, SILENCE_MAX, Share, Transfers};
use crate::replica::stored::Stored;

/// The pause between two questions to one owner. It grows with their number.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_PER_OWNER: Duration = Duration::from_millis(2);

#[derive(Debug, Default)]
pub(super) struct Successors {
    owners: BTreeMap<Instance, Successor>,
    /// By group. Otherwise this node would rank all its keys again for each owner.
    pub(super) receivers: BTreeMap<u16, Receivers>,
    /// The further leavers with which `receivers` reckons.
    pub(super) leavers: Vec<NodeId>,
}

#[derive(Debug)]
struct Successor {
    state: PrefillState,
    asked_at: Option<Instant>,
    ask_at: Instant,
}

impl Transfers {
    /// Only the first call has an effect.
    pub(crate) fn prefill_successors<W>(&mut self, now: Instant, stored: &Stored<W>) {
        if self.successors.is_some() {
            return;
        }
        let successors = self.successors.insert(Successors::default());
        let is_worthwhile = stored.owns_keys() && stored.entries.bytes() >= PREFILL_BYTES_MIN;
        let Some(view) = stored.view.as_ref().filter(|_| is_worthwhile) else { return };
        for owner in view.owners_with_transfers() {
            let state = PrefillState::Reached { group: 0 };
            successors.owners.insert(owner, Successor { state, asked_at: None, ask_at: now });
        }
        self.note_activity(now);
    }
}

impl Successors {
    /// Also asks those that are done, which keeps their staged entries from expiring.
    pub(super) fn poll_question(&mut self, now: Instant) -> Option<Instance> {
        self.progress()?;
        let (process, owner) =
            self.owners.iter_mut().find(|(_, owner)| owner.asked_at.is_none() && owner.ask_at <= now)?;
        owner.asked_at = Some(now);
        Some(*process)
    }

    /// An owner that refuses is about to stop too.
    pub(super) fn handle_answer(&mut self, now: Instant, from: Instance, state: Option<PrefillState>) {
        let ask_at = now + PAUSE_MIN.max(PAUSE_PER_OWNER * self.owners.len() as u32);
        let Some(owner) = self.owners.get_mut(&from) else { return };
        match state {
            Some(state) => *owner = Successor { state, asked_at: None, ask_at },
            None => _ = self.owners.remove(&from),
        }
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        self.owners.retain(|_, owner| owner.asked_at.is_none_or(|asked_at| now < asked_at + SILENCE_MAX));
    }

    pub(super) fn progress(&self) -> Option<Share> {
        progress_of(self.owners.values().map(|owner| owner.state))
    }
}
