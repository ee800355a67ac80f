//! What other members have to respect about a member, whatever its phase. Part of its record.

use serde::{Deserialize, Serialize};

/// The default is what a record of 0.1.4 or earlier says.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Commitments {
    /// It is joining again, and the tasks of its former keys have not all ended. The next owners have to ask it.
    pub stops_tasks: bool,
    /// Its keys are linearizable. A new member that would end that takes no keys.
    pub follows_epochs: bool,
}
