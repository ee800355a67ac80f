//! The two verdicts of a run. *Safety*: no client and no operator got a wrong answer. *Availability*: the cluster served
//! and recovered whenever it had to.

use std::fmt::{self, Display, Formatter};

use serde::{Deserialize, Serialize};

#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Promise {
    Safety,
    Availability,
}

/// The verdict on one promise.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Standing {
    /// No check has failed.
    Held,
    /// A check has failed.
    Violated,
    /// A panic has ended the run.
    Unchecked,
}

/// The verdicts on a run.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize)]
#[non_exhaustive]
pub struct Verdicts {
    /// Whether all answers were right.
    pub safety: Standing,
    /// Whether the cluster served and recovered whenever it had to.
    pub availability: Standing,
}

/// How many plans of a sweep have broken each promise.
#[derive(Copy, Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Tally {
    safety: u64,
    availability: u64,
    only_availability: u64,
}

impl Verdicts {
    pub(crate) fn of(broken: &[Promise], has_panicked: bool) -> Self {
        let standing = |promise| match broken.contains(&promise) {
            true => Standing::Violated,
            false if has_panicked => Standing::Unchecked,
            false => Standing::Held,
        };
        Self { safety: standing(Promise::Safety), availability: standing(Promise::Availability) }
    }
}

impl Tally {
    pub(crate) fn add(&mut self, verdicts: Verdicts) {
        let is_unavailable = verdicts.availability == Standing::Violated;
        self.safety += u64::from(verdicts.safety == Standing::Violated);
        self.availability += u64::from(is_unavailable);
        self.only_availability += u64::from(is_unavailable && verdicts.safety == Standing::Held);
    }
}

impl Display for Standing {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Held => "held",
            Self::Violated => "violated",
            Self::Unchecked => "not checked",
        })
    }
}

impl Display for Verdicts {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "safety: {}; availability: {}", self.safety, self.availability)
    }
}

impl Display for Tally {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Self { safety, availability, only_availability } = self;
        write!(
            f,
            "plans that broke safety: {safety}; availability: {availability}, and {only_availability} of these only that"
        )
    }
}
