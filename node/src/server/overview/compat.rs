//! The part of the answer to `/cluster` that releases have frozen. Programs read the JSON into these types.

use serde::{Deserialize, Serialize};
use swimring_proto::report::Report;
use swimring_proto::survey::ViewGroup;
use swimring_runtime::losses::LostMember;

use crate::server::admin::MemberLine;
use crate::status::Problem;

/// The answer to `/cluster`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Overview {
    /// The name of the cluster.
    pub cluster: String,
    /// The node that answers.
    #[serde(rename = "self")]
    pub own: String,
    /// When the overview was made.
    pub at: String,
    /// The digest of its view.
    pub view: String,
    /// One sentence: that the cluster is healthy, or its most important problem.
    pub summary: String,
    /// Everything that an operator should know, the most important first.
    pub problems: Vec<Problem>,
    /// Why no member should be restarted now. Empty: the next one may be.
    pub restart_blockers: Vec<String>,
    /// The members, sorted by name.
    pub members: Vec<MemberOverview>,
    /// The members, grouped by their views.
    pub views: Vec<ViewGroup>,
    /// The members that this node declared dead, the latest last.
    pub lost: Vec<LostMember>,
    /// Whether this is the admin endpoint, which can also look up keys and cordon the node.
    pub admin: bool,
}

/// A member, with its own report.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct MemberOverview {
    /// What the answering node knows of it.
    #[serde(flatten)]
    pub line: MemberLine,
    /// Whether it has answered.
    pub answered: bool,
    /// Its report. `None` from members of 0.1.0, and from those that do not answer.
    pub report: Option<Report>,
}
