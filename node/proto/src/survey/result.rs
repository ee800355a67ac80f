//! What a survey has found. The rules of `swimring status` build on it, in the package `swimring`.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::SurveyedMember;
use crate::capacity::Census;
use crate::member_report::MemberReport;
use crate::report::{DataCounts, DeathImpact, Report};

/// How long a death is the most important problem, in seconds. Afterwards the member was probably removed on purpose.
pub const DEATH_IS_NEWS_S: u64 = 600;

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
    pub fn members_with_weight(&self) -> impl Iterator<Item = &SurveyedMember> {
        self.members.iter().filter(|member| member.seat.weight > 0)
    }

    /// The members that own keys of the ring.
    pub fn owners(&self) -> impl Iterator<Item = &SurveyedMember> {
        self.members.iter().filter(|member| member.share > 0.0)
    }

    /// The report of each member, with its name.
    pub fn reports(&self) -> impl Iterator<Item = (&String, &MemberReport)> + Clone {
        self.members.iter().map(|member| (&member.name, &member.report))
    }

    /// The basics that have arrived, each with the name of its member.
    pub fn basics(&self) -> impl Iterator<Item = (&str, &Report)> {
        self.members.iter().filter_map(|member| Some((&*member.name, member.report.basics.as_ref()?)))
    }

    pub fn data(&self) -> impl Iterator<Item = &DataCounts> {
        self.basics().filter_map(|(_, report)| report.data.as_ref())
    }

    pub fn has_values(&self) -> bool {
        self.data().any(|data| data.entries > 0)
    }

    /// The members, and the addresses of the silent seeds, that may have missing values.
    pub fn gap_members(&self) -> BTreeSet<&String> {
        self.members.iter().flat_map(|member| &member.report.gap_members).collect()
    }

    /// What the last deaths have cost. `None` if no member knows of one, or if there are no values. If members disagree,
    /// the one that saw no loss counts, because releases before 0.1.4 add up deaths that were seconds apart.
    pub fn death_impact(&self) -> Option<&DeathImpact> {
        if !self.has_values() {
            return None;
        }
        let impacts = self.data().filter_map(|data| data.toll.as_ref());
        impacts.filter(|impact| impact.for_s < DEATH_IS_NEWS_S).min_by_key(|impact| impact.loses_values)
    }

    /// Whether the last deaths have cost values.
    pub fn has_lost_values(&self) -> bool {
        self.death_impact().is_some_and(|impact| impact.loses_values)
    }

    /// Whether an operator should hear of a death first: it is recent, and no other member has replaced the dead one.
    pub fn is_news(&self, death: &Death) -> bool {
        let is_replaced = self.expected > 1 && self.members.len() >= self.expected;
        let may_have_values = self.gap_members().contains(&death.name);
        death.ago_s < DEATH_IS_NEWS_S && (!is_replaced || may_have_values)
    }

    /// Whether the cluster still lacks a dead member. `swimring check` then fails, and so does an export.
    pub fn misses(&self, dead: &String) -> bool {
        let has_too_few = self.members.len() < self.expected.max(2);
        let is_news = self.dead.iter().any(|death| death.name == *dead && self.is_news(death));
        has_too_few || is_news || self.gap_members().contains(dead)
    }
}
