//! Judges a plan with a second cluster: nothing may pass between the two, and the second one has to recover as well.

use super::circumstances::Circumstances;
use crate::incident::findings::{Findings, Property};
use crate::incident::history::Crossed;

pub(super) fn check(run: &Circumstances<'_>, findings: &mut Findings) {
    findings.pass(Property::ClustersStayApart);
    for crossing in &run.history.crossings {
        let deed = match crossing.what {
            Crossed::Name => "lists a process",
            Crossed::Vote => "serves under the voters",
            Crossed::Value => "returns a value",
        };
        findings.check(Property::ClustersStayApart, crossing.at, false, || {
            format!("{} {deed} of the other cluster", run.history.name(crossing.node))
        });
    }
    let problem = run.history.second_cluster_problem.as_deref();
    findings.check(Property::Recovers, run.history.end, problem.is_none(), || {
        format!("in the second cluster, {}", problem.unwrap_or_default())
    });
}
