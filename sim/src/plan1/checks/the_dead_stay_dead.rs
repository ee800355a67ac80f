//! M4: a member that was down or has left comes back only at a higher incarnation, even after it was reaped.

use std::collections::BTreeMap;

use swimring::proto::control::ControlEvent;
use swimring_membership::{Event, Incarnation, NodeId, State};

use super::{Facts, Findings, Oracle, Property};
use crate::network::connections::Process;

#[derive(Default)]
pub(super) struct Watch {
    /// The last state and incarnation of members that are gone, by the observing process and the member.
    gone: BTreeMap<(Process, NodeId), (State, Incarnation)>,
}

impl Oracle for Watch {
    fn on_event(&mut self, facts: &Facts<'_>, host: usize, event: &ControlEvent, out: &mut Findings) {
        let ControlEvent::Membership(Event::Changed { id, state, incarnation, .. }) = event else {
            return;
        };
        let key = (facts.hosts[host].process(), *id);
        if state.is_present() {
            if let Some((was, at)) = self.gone.get(&key) {
                let higher = if *was == State::Left { incarnation.boot > at.boot } else { incarnation > at };
                out.check(facts, Property::M4, &[host], higher, || {
                    format!("{id:?} was {was:?} at {at}, and is {state:?} at {incarnation}")
                });
            }
        } else {
            self.gone.insert(key, (*state, *incarnation));
        }
    }
}
