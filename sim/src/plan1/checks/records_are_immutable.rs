//! M9: all nodes hold the same record of a process at a given incarnation.

use std::collections::BTreeMap;

use swimring::proto::control::ControlEvent;
use swimring_membership::{Event, Incarnation, NodeId};

use super::{Facts, Findings, Oracle, Property};

#[derive(Default)]
pub(super) struct Watch {
    /// The hash of every record that a node has held, by its node, incarnation and process id.
    hashes: BTreeMap<(NodeId, Incarnation, u64), u128>,
}

impl Oracle for Watch {
    fn on_event(&mut self, facts: &Facts<'_>, host: usize, event: &ControlEvent, out: &mut Findings) {
        let ControlEvent::Membership(Event::Changed { id, .. }) = event else {
            return;
        };
        let member = facts.hosts[host].control.as_ref().and_then(|control| control.membership().member(*id));
        let Some(record) = member.map(|member| &member.record) else {
            return;
        };
        let first = self.hashes.entry((*id, record.incarnation(), record.life())).or_insert(record.hash());
        out.check(facts, Property::M9, &[host], *first == record.hash(), || {
            format!("believes another record of {id:?} at {} than others do", record.incarnation())
        });
    }
}
