//! The members that a node has declared dead, and which of them have come back since. Also those that left after that.

use std::collections::VecDeque;

use swimring_membership::{Event, Loss, State};

/// How many lost members are remembered.
const LOSSES_MAX: usize = 100;

/// A member that was declared dead. The driver chooses how it writes times.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Lost<T> {
    /// The member, and the members that got no answer from it.
    pub loss: Loss,
    /// When it was declared dead.
    pub at: T,
    /// Whether it has been alive again since, or turned out to have left.
    pub is_back: bool,
}

/// The remembered members, the latest last.
#[derive(Clone, Debug)]
pub struct Losses<T>(VecDeque<Lost<T>>);

impl<T> Default for Losses<T> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<T> Losses<T> {
    /// The remembered members, the latest last.
    pub fn iter(&self) -> impl Iterator<Item = &Lost<T>> {
        self.0.iter()
    }

    /// Notes that a member was declared dead.
    pub fn note(&mut self, at: T, loss: Loss) {
        if self.0.len() >= LOSSES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(Lost { loss, at, is_back: false });
    }

    /// Notes whether a member is no longer dead.
    pub fn handle_event(&mut self, event: &Event) {
        if let Event::Changed { id, state, .. } = event
            && *state != State::Down
        {
            for lost in self.0.iter_mut().filter(|lost| lost.loss.id == *id) {
                lost.is_back = true;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use swimring_membership::{Incarnation, Name, NodeId, Phase};

    use super::*;

    #[test]
    fn a_member_that_came_back_and_then_left_is_not_lost() {
        let name = Name::new("d").expect("the name is valid");
        let id = NodeId::of(&name, &name);
        let mut losses = Losses::default();
        let is_back = |losses: &Losses<u32>| losses.iter().map(|lost| lost.is_back).collect::<Vec<_>>();
        let changed = |state| Event::Changed {
            id,
            before: None,
            state,
            incarnation: Incarnation::new(1, 0),
            phase: Phase::Ready,
        };
        losses.note(1, Loss { id, name: name.clone(), by: Vec::new() });
        assert_eq!(is_back(&losses), [false]);
        losses.handle_event(&changed(State::Alive));
        losses.handle_event(&changed(State::Left));
        assert_eq!(is_back(&losses), [true]);
        losses.note(2, Loss { id, name, by: Vec::new() });
        assert_eq!(is_back(&losses), [true, false], "it died again");
    }
}
