//! M2: a node replaces what it believes about a member only by newer information, until the member is reaped.

use swimring::proto::control::ControlEvent;
use swimring_membership::{Event, Incarnation, State};

use super::{Facts, Findings, Oracle, Property};

pub(super) struct Watch;

impl Oracle for Watch {
    fn on_event(&mut self, facts: &Facts<'_>, host: usize, event: &ControlEvent, out: &mut Findings) {
        let ControlEvent::Membership(Event::Changed { id, before: Some(before), state, incarnation, .. }) = event
        else {
            return;
        };
        let before = *before;
        let after = (*state, *incarnation);
        let (held, held_at) = before;
        let holds = before == after || is_above(*state, *incarnation, held, held_at);
        out.check(facts, Property::M2, &[host], holds, || format!("believed {before:?} of {id:?}, then {after:?}"));
    }
}

/// The precedence of updates, written here independently of `membership`: the higher boot wins; within a boot *left* wins, then
/// the higher count, then the more final state.
fn is_above(state: State, at: Incarnation, held: State, held_at: Incarnation) -> bool {
    if at.boot != held_at.boot {
        return at.boot > held_at.boot;
    }
    match (state, held) {
        (State::Left, State::Left) => at.count > held_at.count,
        (State::Left, _) => true,
        (_, State::Left) => false,
        _ if at.count != held_at.count => at.count > held_at.count,
        (State::Alive, _) => false,
        (State::Suspect, _) => held == State::Alive,
        (State::Down, _) => held != State::Down,
    }
}
