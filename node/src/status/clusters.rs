//! Other clusters with the same token, which members have refused or which have refused them.

use std::collections::{BTreeMap, BTreeSet};

use swimring_proto::affiliation::Objection;

use super::{Assessment, Problem, Severity, kinds, names, problem};

/// The two ends of the refusals for one reason.
struct Parties<'a> {
    objection: &'a Objection,
    members: BTreeSet<&'a str>,
    addresses: BTreeSet<String>,
}

impl Assessment {
    pub(super) fn other_clusters(&self) -> Vec<Problem> {
        let mut by_reason = BTreeMap::new();
        for (name, report) in self.reports() {
            for refused in &report.other_clusters {
                let objection = &refused.objection;
                let new = || Parties { objection, members: BTreeSet::new(), addresses: BTreeSet::new() };
                let parties = by_reason.entry(objection.to_string()).or_insert_with(new);
                parties.members.insert(name);
                parties.addresses.insert(refused.address.to_string());
            }
        }
        by_reason.into_values().map(describe).collect()
    }
}

fn describe(Parties { objection, members, addresses }: Parties<'_>) -> Problem {
    let members = Vec::from_iter(members);
    let addresses = names(&Vec::from_iter(addresses));
    let (kind, why) = match objection {
        Objection::Label { own, theirs } => {
            (kinds::OTHER_LABEL, format!("the label is {own} here, and {theirs} there"))
        }
        other => (kinds::OTHER_CLUSTER, other.to_string()),
    };
    let advice = match objection {
        Objection::Label { .. } => {
            "if they are two clusters, remove the addresses of each from the seeds of the other. Otherwise correct --label"
        }
        Objection::Stray => "restart the node that has the new seeds: it then joins the cluster to which they lead",
        Objection::Moved | Objection::Namesake | Objection::Stranger => {
            "remove the addresses of each cluster from the seeds of the other, and give each cluster its own --label"
        }
    };
    let text = format!("{} and the other cluster at {addresses} refuse each other: {why}", names(&members));
    problem(Severity::Warning, kind, &members, text, advice)
}
