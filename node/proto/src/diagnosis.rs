//! What is wrong with a cluster, from the reports of its members. This file decides what an operator reads first; each
//! child module has the rules for one subject.

use serde::{Deserialize, Serialize};

/// The name in earlier releases.
#[doc(hidden)]
pub use self::situation::SurveyedMember as MemberSeen;
pub use self::situation::{Death, Difference, Situation, SurveyedMember, ViewGroup};
pub use self::survey::Survey;
pub use self::wording::{duration, names};
#[doc(hidden)]
pub use self::work::shard_ranges;
use crate::report::DataCounts;

mod applications;
mod certificates;
mod effects;
mod limits;
mod load;
mod machines;
mod majority;
mod members;
mod memory;
mod network;
mod releases;
mod restart;
mod situation;
mod survey;
mod values;
mod wording;
mod work;

/// How long a death is the most important problem, in seconds. Afterwards the member was probably removed on purpose.
const DEATH_IS_NEWS_S: u64 = 600;
/// The fraction of its limit from which a store or a listener counts as nearly full.
const NEARLY_FULL: f64 = 0.9;
/// For a problem that concerns the cluster as a whole.
const NO_MEMBERS: [&str; 0] = [];

/// How bad a problem is.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Severity {
    /// Calls fail, or values may get lost.
    Error,
    /// An operator should look at it soon.
    Warning,
    /// Good to know.
    Note,
}

/// Something that an operator should know.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Problem {
    /// How bad it is.
    pub severity: Severity,
    /// A stable identifier for scripts, such as `dead`.
    pub kind: String,
    /// The members that it concerns.
    pub members: Vec<String>,
    /// A sentence for the operator.
    pub text: String,
    /// What to do about it.
    pub advice: String,
}

impl Situation {
    /// Everything that an operator should know, the most important first.
    pub fn problems(&self) -> Vec<Problem> {
        // Among problems of the same severity, this order decides.
        let rules = [
            Self::awaited_nodes,
            Self::deaths,
            Self::unsaved_values,
            Self::silence,
            Self::unhealthy_applications,
            Self::logged_problems,
            Self::unknown_cas,
            Self::broken_paths,
            Self::lost_values,
            Self::connections,
            Self::full_applications,
            Self::clocks,
            Self::expiring_certificates,
            Self::views,
            Self::loopback,
            Self::joining,
            Self::missing,
            Self::full_stores,
            Self::presets,
            Self::draining,
            Self::moving_values,
        ];
        let mut found: Vec<Problem> = rules.iter().flat_map(|rule| rule(self)).collect();
        found.sort_by_key(|problem| problem.severity);
        found
    }

    /// One sentence for the whole cluster.
    pub fn summary(&self, problems: &[Problem]) -> String {
        match problems.iter().find(|problem| problem.severity < Severity::Note) {
            Some(dead) if dead.kind == "dead" => return format!("{}{}", dead.text, self.cost_of_deaths()),
            Some(worst) => return worst.text.clone(),
            None => {}
        }
        let values = match self.data().map(DataCounts::pending).sum::<usize>() {
            _ if self.data().all(|data| data.entries == 0) => "no values are stored",
            _ if self.members.len() == 1 => "it has the only copy of each value",
            0 => "every value has its copies",
            _ => "values are moving to their owners",
        };
        let members = self.members.len();
        format!("all well: {members} member{}, {values}", if members == 1 { "" } else { "s" })
    }
}

fn problem<T: AsRef<str>>(
    severity: Severity,
    kind: &str,
    members: impl AsRef<[T]>,
    text: String,
    advice: &str,
) -> Problem {
    let members = members.as_ref().iter().map(|name| name.as_ref().to_owned()).collect();
    Problem { severity, kind: kind.into(), members, text, advice: advice.into() }
}

#[cfg(test)]
mod tests;
