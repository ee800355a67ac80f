//! The constants of the design, and the ways to get it wrong.

/// A span, or a reading of one node's clock.
pub(crate) type Seconds = f64;

pub(crate) const NEVER: Seconds = f64::NEG_INFINITY;

/// No clock runs this much faster than another.
const CLOCK_MARGIN: f64 = 1.1;

/// The majority lease of the releases up to 0.1.6.
pub(crate) const EARLIER_LEASE: Seconds = 4.0;

#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(crate) enum Mistake {
    GrantGoesToAnUnnamedMember,
    NoMarginForClocks,
    OneVoterSuffices,
    VerdictIgnoresTheAgeOfItsPoll,
    VerdictOverridesALaterContact,
    NewTermServesAtOnce,
    NewTermWaitsForItsOwnLength,
    RestartForgetsPromises,
    RestartAssumesItsOwnLength,
    AcceptedVotersAreNotAsked,
    NewVotersInheritNothing,
    RestartForgetsTheInheritance,
    /// This one is safe, but slow.
    NewVotersInheritAPromiseToAnyone,
    EarlierPollSupportsOnlyItsSender,
    EarlierVoterHasPromisedNothing,
    UpgradeForgetsEarlierPromises,
}

/// The design, with at most one mistake.
#[derive(Copy, Clone, Debug)]
pub(crate) struct Rules(Option<Mistake>);

impl Rules {
    pub(crate) const ALL: Self = Self(None);

    pub(crate) fn with(mistake: Mistake) -> Self {
        Self(Some(mistake))
    }

    pub(crate) fn have(self, mistake: Mistake) -> bool {
        self.0 == Some(mistake)
    }

    pub(crate) fn margin(self) -> f64 {
        if self.have(Mistake::NoMarginForClocks) { 1.0 } else { CLOCK_MARGIN }
    }
}
