//! The input of a diagnosis: the members as the asking node sees them, and their reports.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swimring_membership::{Phase, State};

use crate::capacity::{Census, Seat};
use crate::member_report::MemberReport;
use crate::report::Report;

/// A member as the asking node sees it, and what it has answered.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
pub struct SurveyedMember {
    /// The name in its certificate.
    pub name: String,
    /// Its state in the view of the asking node.
    pub state: State,
    /// Whether it takes keys.
    pub phase: Phase,
    /// The fraction of all keys that it owns, from 0 to 1.
    pub share: f64,
    /// Its weight in the ring, and its zone, whether or not it takes keys.
    pub seat: Seat,
    /// Whether it has a weight, in the ring or only for its services.
    pub has_weight: bool,
    /// Whether the cluster has known no earlier process of this name.
    pub is_first_process: bool,
    /// Its address for calls.
    pub calls: String,
    /// Whether it has answered at all.
    pub answered: bool,
    /// Empty but for the release, if it has not answered or has refused.
    pub report: MemberReport,
    /// If it has not answered: which members could reach it for calls.
    pub reached_by: BTreeMap<String, bool>,
}

/// A member that was declared dead.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Death {
    /// Its name.
    pub name: String,
    /// How long ago that was.
    pub ago_s: u64,
    /// The members that got no answer from it.
    pub by: Vec<String>,
}

/// Members that have the same view.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct ViewGroup {
    /// The digest of their view.
    pub view: String,
    /// Their names.
    pub members: Vec<String>,
    /// Where their view differs from that of the asking node.
    pub differences: Vec<Difference>,
}

/// What two views say of one member.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Difference {
    /// The member.
    pub name: String,
    /// What the group believes. `None`: it does not know the member.
    pub state: Option<String>,
    /// What the asking node believes.
    pub here: Option<String>,
}

/// All that is known of a cluster at one moment. It contains hot keys until [`hide_keys`](Self::hide_keys) is called.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
pub struct Survey {
    /// The name of the asking node.
    pub me: String,
    /// All members that are not gone.
    pub members: Vec<SurveyedMember>,
    /// The members that are dead and have not come back.
    pub dead: Vec<Death>,
    /// The members, grouped by their views. The group of the asking node comes first.
    pub views: Vec<ViewGroup>,
    /// How many members there should be.
    pub expected: usize,
    /// The asking node's `--expect`. `expected` may also count further members that are here.
    pub required: usize,
}

impl Survey {
    /// Leaves only the hashes of hot keys, in the reports and so in the problems.
    pub fn hide_keys(&mut self) {
        let loads = self.members.iter_mut().filter_map(|member| member.report.load.as_mut());
        for hot in loads.flat_map(|load| &mut load.hot_keys) {
            hot.key = None;
        }
        let requests = self.members.iter_mut().filter_map(|member| member.report.requests.as_mut());
        for slowest in
            requests.flat_map(|requests| &mut requests.troubles).filter_map(|trouble| trouble.slowest.as_mut())
        {
            slowest.key = None;
        }
    }

    /// The owners, and what the stores of all members hold.
    pub fn census(&self) -> Census {
        Census::new(self.owners().map(|member| (member.name.clone(), member.seat.clone())).collect(), self.reports())
    }

    /// The members that own keys of the ring, or could.
    pub(super) fn members_with_weight(&self) -> impl Iterator<Item = &SurveyedMember> {
        self.members.iter().filter(|member| member.seat.weight > 0)
    }

    /// The members that own keys of the ring.
    pub(super) fn owners(&self) -> impl Iterator<Item = &SurveyedMember> {
        self.members.iter().filter(|member| member.share > 0.0)
    }

    /// The report of each member, with its name.
    pub(super) fn reports(&self) -> impl Iterator<Item = (&String, &MemberReport)> + Clone {
        self.members.iter().map(|member| (&member.name, &member.report))
    }

    /// The basics that have arrived, each with the name of its member.
    pub(super) fn basics(&self) -> impl Iterator<Item = (&str, &Report)> {
        self.members.iter().filter_map(|member| Some((&*member.name, member.report.basics.as_ref()?)))
    }
}
