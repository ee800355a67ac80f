//! What is wrong with a cluster, from the reports of its members. This file decides what an operator reads first; each
//! child module has the rules for one subject.

use std::ops::{Deref, DerefMut};

use serde::{Deserialize, Serialize};
use swimring_proto::report::DataCounts;
use swimring_proto::survey::{Death, Survey, SurveyedMember};
use swimring_proto::wording::{duration, names};

pub use self::work::shard_ranges;

mod applications;
mod capacity;
mod certificates;
mod clusters;
pub(crate) mod compat;
mod deaths;
mod effects;
mod failure_domains;
mod impairments;
mod jobs;
mod kinds;
mod limits;
mod live;
mod load;
mod losses;
mod machines;
mod majority;
mod members;
mod memory;
mod network;
mod reasons;
mod rebalancing;
mod releases;
mod requests;
mod restart;
mod slow_disks;
mod slow_members;
mod values;
mod work;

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

/// Lists why a node is outside its cluster before the symptoms. Their usual advice would begin a second cluster, or give up values that are safe.
fn put_first(found: &mut Vec<Problem>, cause: Problem, advice: &str) {
    let is_symptom = |found: &Problem| match &*found.kind {
        "no_majority" | "joining" | "dead" | "gaps" => true,
        "awaiting_nodes" => found.members.is_empty(),
        _ => false,
    };
    for symptom in found.iter_mut().filter(|found| is_symptom(found)) {
        symptom.advice = advice.into();
    }
    found.insert(0, cause);
}

/// A survey, with the rules that judge it.
#[derive(Clone, Debug)]
pub struct Assessment(Survey);

impl From<Survey> for Assessment {
    fn from(survey: Survey) -> Self {
        Self(survey)
    }
}

impl Deref for Assessment {
    type Target = Survey;

    fn deref(&self) -> &Survey {
        &self.0
    }
}

impl DerefMut for Assessment {
    fn deref_mut(&mut self) -> &mut Survey {
        &mut self.0
    }
}

impl Assessment {
    pub fn into_survey(self) -> Survey {
        self.0
    }

    /// Everything that an operator should know, the most important first.
    pub fn problems(&self) -> Vec<Problem> {
        // Among problems of the same severity, this order decides.
        let mut found = Vec::from_iter(self.second_cluster().or_else(|| self.lack_of_majority()));
        found.extend(self.awaited_nodes());
        found.extend(self.deaths());
        found.extend(self.impairments());
        found.extend(self.unsaved_values());
        found.extend(self.slow_disks());
        found.extend(self.silence());
        found.extend(self.slow_members());
        found.extend(self.unhealthy_applications());
        found.extend(self.refused_resets());
        found.extend(self.files_set_aside());
        found.extend(self.lost_values());
        found.extend(self.gaps());
        found.extend(self.lost_writes());
        found.extend(self.logged_problems());
        found.extend(self.other_clusters());
        found.extend(self.unknown_cas());
        found.extend(self.refused_members());
        found.extend(self.unfinished_replacement());
        found.extend(self.broken_paths());
        found.extend(self.connections());
        found.extend(self.full_applications());
        found.extend(self.clocks());
        found.extend(self.expiring_certificates());
        found.extend(self.views());
        found.extend(self.loopback());
        found.extend(self.joiners_without_room());
        found.extend(self.faulty_members(&found));
        found.extend(self.lack_of_owners());
        found.extend(self.joining());
        found.extend(self.missing());
        found.extend(self.full_stores());
        found.extend(self.lack_of_reserve());
        found.extend(self.presets());
        found.extend(self.draining());
        found.extend(self.not_ready());
        found.extend(self.prefilling_members());
        found.extend(self.moving_values());
        found.extend(self.members_without_rule());
        found.extend(self.epochs_off());
        found.extend(self.members_without_sync());
        found.extend(self.low_expectation());
        found.extend(self.slow_failovers());
        found.extend(self.short_memory());
        found.extend(self.stuck_work());
        found.extend(self.refused_commands());
        found.extend(self.failing_work());
        found.extend(self.declined_work());
        found.extend(self.troubled_jobs());
        found.extend(self.differing_offers());
        found.extend(self.troubled_tasks());
        found.extend(self.troubled_effects());
        found.extend(self.troubled_requests());
        found.extend(self.uneven_load());
        found.extend(self.mixed_releases());
        found.extend(self.critical_domains());
        if let Some(at) = found.iter().position(|found| found.kind == "seed_empty") {
            let cause = found.remove(at);
            put_first(&mut found, cause, "correct the seeds first");
        }
        if let Some(at) = found.iter().position(|found| found.kind == "address_lost") {
            let cause = found.remove(at);
            put_first(&mut found, cause, "restore the lost address first");
        }
        if let Some(cause) = self.refusing_seeds() {
            put_first(&mut found, cause, "correct the token, the label or the seeds first");
        }
        if let Some(cause) = self.outdated_token() {
            put_first(&mut found, cause, "replace the outdated token or certificate first");
        } else if self.is_alone_without_cluster()
            && let Some(at) = found.iter().position(|found| found.kind == "seed_unknown")
        {
            let cause = Problem { severity: Severity::Error, ..found.remove(at) };
            put_first(&mut found, cause, "correct the seeds first");
        }
        found.sort_by_key(|problem| problem.severity);
        found
    }

    /// One sentence for the whole cluster.
    pub fn summary(&self, problems: &[Problem]) -> String {
        match problems.iter().find(|problem| problem.severity < Severity::Note) {
            Some(dead) if dead.kind == "dead" => return self.headline_of_deaths(&dead.members),
            Some(missing) if missing.kind == "missing" => {
                let cost = self.missing_values().map(|values| format!(", and {values}")).unwrap_or_default();
                return format!("{}{cost}", missing.text);
            }
            Some(worst) => return worst.text.clone(),
            None => {}
        }
        let values = match self.data().map(DataCounts::pending).sum::<usize>() {
            _ if !self.has_values() => "no values are stored",
            _ if self.members.len() == 1 => "it has the only copy of each value",
            _ if self.members_with_weight().count() == 1 => "one of them has the only copy of each value",
            0 => "every value has its copies",
            _ => "values are moving to their owners",
        };
        let members = self.members.len();
        format!("all well: {members} member{}, {values}{}", if members == 1 { "" } else { "s" }, self.promise())
    }
}

fn problem<T: AsRef<str>>(
    severity: Severity,
    kind: kinds::Kind<'_>,
    members: impl AsRef<[T]>,
    text: String,
    advice: &str,
) -> Problem {
    let members = members.as_ref().iter().map(|name| name.as_ref().to_owned()).collect();
    Problem { severity, kind: kind.name().into(), members, text, advice: advice.into() }
}

#[cfg(test)]
mod tests;
