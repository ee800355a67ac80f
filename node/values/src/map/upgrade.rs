//! Which members keep this node from writing entities, because their release would not see them.

use std::collections::BTreeMap;
use std::time::Duration;

use swimring_membership::{Formats, Instant, Name, State};
use swimring_proto::view::View;

/// How long a member that was cut off or paused may take to come back: as long as stores keep tombstones for it.
const EXPECTED_FOR: Duration = Duration::from_secs(3_600);

/// The members of 0.1.1 or earlier that have not left, and when each was last listed.
#[derive(Default)]
pub(super) struct EarlierMembers(BTreeMap<Name, Instant>);

impl EarlierMembers {
    /// Follows a view. Returns a member of 0.1.1 or earlier that is listed, or may come back.
    pub(super) fn observe(&mut self, now: Instant, view: &View) -> Option<Name> {
        let members =
            view.members().map(|member| (&member.record.profile().name, member.state, member.record.formats()));
        self.observe_members(now, members)
    }

    fn observe_members<'a>(
        &mut self,
        now: Instant,
        members: impl Iterator<Item = (&'a Name, State, Formats)>,
    ) -> Option<Name> {
        let mut listed = None;
        for (name, state, formats) in members {
            let is_earlier = !formats.contains(Formats::ENTITIES);
            listed = listed.or(is_earlier.then_some(name));
            if is_earlier && state != State::Left {
                self.0.insert(name.clone(), now);
            } else {
                self.0.remove(name);
            }
        }
        self.0.retain(|_, seen| now.since(*seen) < EXPECTED_FOR);
        listed.or(self.0.keys().next()).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_of_an_earlier_release_counts_until_it_is_upgraded_has_left_or_is_given_up() {
        let name = Name::new("a").unwrap();
        let earlier = Formats::default();
        let mut members = EarlierMembers::default();
        let mut counts = |minutes: u64, listed: Option<(State, Formats)>| {
            let listed = listed.map(|(state, formats)| (&name, state, formats));
            members.observe_members(Instant::from_millis(minutes * 60_000), listed.into_iter()).is_some()
        };
        assert!(counts(0, Some((State::Down, earlier))) && counts(59, None) && !counts(60, None));
        assert!(
            counts(61, Some((State::Alive, earlier))) && counts(62, Some((State::Left, earlier))) && !counts(63, None)
        );
        assert!(counts(64, Some((State::Down, earlier))) && !counts(65, Some((State::Alive, Formats::OWN))));
    }
}
