//! M5: a node that was told about an incarnation of a member holds at least that incarnation afterwards, even if the
//! member's state did not change. memberlist breaks this when *dead* arrives for a dead member at a higher incarnation.

use swimring_membership::State;
use swimring_membership::wire::{Header, Update};

use super::{BOOT_STEP_MAX, Facts, Findings, Oracle, Property};

pub(super) struct Watch;

impl Oracle for Watch {
    fn after_message(&mut self, facts: &Facts<'_>, host: usize, header: Option<&Header>, out: &mut Findings) {
        let Some(control) = &facts.hosts[host].control else {
            return;
        };
        let membership = control.membership();
        if !membership.is_confirmed() {
            return;
        }
        for update in header.map(|header| header.updates.as_slice()).unwrap_or_default() {
            let (Update::Suspect(id, told, _) | Update::Down(id, told, _) | Update::Left(id, told)) = update else {
                continue;
            };
            if let Some((state, held)) = membership.roster().belief(*id)
                && *id != membership.id()
            {
                // *Left* is the final state of a boot. A claim that raises the boot far is rate-limited, because it may be a lie.
                let over = state == State::Left && held.boot == told.boot;
                let over = over || told.boot.saturating_sub(held.boot) > BOOT_STEP_MAX;
                out.check(facts, Property::M5, &[host], held >= *told || over, || {
                    format!("was told {update:?} and holds {held}")
                });
            }
        }
    }
}
