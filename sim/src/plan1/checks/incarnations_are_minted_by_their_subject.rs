//! M3: no node believes an incarnation that the member itself has not minted.

use std::collections::BTreeMap;

use swimring::proto::control::ControlEvent;
use swimring_membership::wire::Header;
use swimring_membership::{Event, Incarnation, NodeId};

use super::{BOOT_LEAP_MAX, Facts, Findings, Oracle, Property};

#[derive(Default)]
pub(super) struct Watch {
    /// The highest count that each node has minted in each boot.
    minted: BTreeMap<(NodeId, u32), u32>,
    /// The incarnation that each machine had when it was last looked at, to skip the map if nothing has changed.
    last: Vec<Option<(NodeId, Incarnation)>>,
}

impl Watch {
    fn learn(&mut self, facts: &Facts<'_>, host: usize) {
        let machine = &facts.hosts[host];
        let Some(control) = &machine.control else { return };
        let said = (machine.id, control.membership().record().incarnation());
        if self.last.len() <= host {
            self.last.resize(host + 1, None);
        }
        if self.last[host].replace(said) != Some(said) {
            self.note(said.0, said.1);
        }
    }

    fn note(&mut self, id: NodeId, minted: Incarnation) {
        let count = self.minted.entry((id, minted.boot)).or_insert(minted.count);
        *count = (*count).max(minted.count);
    }
}

impl Oracle for Watch {
    fn on_start(&mut self, facts: &Facts<'_>, host: usize, _out: &mut Findings) {
        self.learn(facts, host);
    }

    fn after_message(&mut self, facts: &Facts<'_>, host: usize, _header: Option<&Header>, _out: &mut Findings) {
        self.learn(facts, host);
    }

    fn on_event(&mut self, facts: &Facts<'_>, host: usize, event: &ControlEvent, out: &mut Findings) {
        self.learn(facts, host);
        let ControlEvent::Membership(Event::Changed { id, incarnation, .. }) = event else {
            return;
        };
        let own = facts.hosts[host].control.as_ref().map(|control| control.membership().record().incarnation());
        if *id == facts.hosts[host].id && own.is_some_and(|own| *incarnation <= own) {
            // The subject itself: it may mint several incarnations within one step.
            self.note(*id, *incarnation);
        }
        let minted = self.minted.get(&(*id, incarnation.boot)).is_some_and(|count| incarnation.count <= *count);
        // Rogue peers may raise a boot in small steps. Nodes believe that until the subject refutes it.
        let is_lie = incarnation.boot >= BOOT_LEAP_MAX;
        out.check(facts, Property::M3, &[host], minted || is_lie, || {
            format!("believes {incarnation} of {id:?}, which never said so")
        });
    }
}
