//! The faults that Swimring is known to have. `docs/guarantees.md` lists them, and `plans/known-faults` has their plans.
//!
//! A known fault is still a violation. The checker only [names it](super::checks), so that a search can tell what is new.

use std::fmt::{self, Display, Formatter};

use serde::{Deserialize, Serialize};

/// Declares the enum, and a list of its variants for the test that looks for their plans.
macro_rules! known_faults {
    ($($variant:ident,)+) => {
        /// Each has the name of its plan.
        #[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
        #[serde(rename_all = "kebab-case")]
        pub(crate) enum KnownFault {
            $($variant,)+
        }

        #[cfg(test)]
        impl KnownFault {
            pub(super) const ALL: &[Self] = &[$(Self::$variant),+];
        }
    };
}

known_faults! {
    EmptyVolumesFoundASecondCluster,
    StandInsTakeTheMajorityWithThem,
    LateVolumesHideTheirStandIns,
    StandInsMeetAMemberThatRemembers,
}

impl Display for KnownFault {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let name = serde_json::to_value(self).map_err(|_| fmt::Error)?;
        f.pad(name.as_str().unwrap_or_default())
    }
}
