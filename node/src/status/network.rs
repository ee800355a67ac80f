//! Members that do not answer, and paths between members that are broken.

use std::collections::{BTreeMap, BTreeSet};

use swimring_membership::State;

use super::{Assessment, Problem, Severity, SurveyedMember, kinds, names, problem};

/// For each member, the members that cannot reach it.
type UnreachedBy<'a> = BTreeMap<&'a str, BTreeSet<&'a str>>;

impl Assessment {
    /// Whether the asking node reaches a member, but its report comes too late.
    pub(super) fn is_late(&self, member: &SurveyedMember) -> bool {
        !member.answered && member.state == State::Alive && member.reached_by.get(&self.me) == Some(&true)
    }

    pub(super) fn silence(&self) -> Vec<Problem> {
        if self.is_impaired(&self.me) {
            return Vec::new();
        }
        let silent = self.members.iter().filter(|member| !member.answered && member.report.impairment.is_none());
        let suspects =
            Vec::from_iter(silent.clone().filter(|member| member.state == State::Suspect).map(|member| &member.name));
        if suspects.len() < 2 {
            return silent.map(|member| self.explain_silence(member)).collect();
        }
        let text = format!("{} do not answer: they may have crashed, or be cut off from {}", names(&suspects), self.me);
        let advice = "ask one of them too. If they still run, repair the network, and restart none";
        let others = silent.filter(|member| member.state != State::Suspect).map(|member| self.explain_silence(member));
        [problem(Severity::Error, kinds::SILENT, &suspects, text, advice)].into_iter().chain(others).collect()
    }

    fn explain_silence(&self, member: &SurveyedMember) -> Problem {
        let SurveyedMember { name, calls, .. } = member;
        let members_that = |reach: bool| -> Vec<&String> {
            member.reached_by.iter().filter(|(_, reached)| **reached == reach).map(|(other, _)| other).collect()
        };
        let can = members_that(true);
        let cannot = members_that(false);
        let get = if cannot.len() == 1 { "gets" } else { "get" };
        let cannot = names(&cannot);
        if member.state == State::Suspect {
            let text = format!("{name} does not answer: {cannot} {get} nothing from it, and it may be dead");
            problem(
                Severity::Error,
                kinds::SILENT,
                [name],
                text,
                "wait a few seconds: it will answer or be declared dead",
            )
        } else if self.is_late(member) {
            let text = format!("{name} can be reached, but answers too late to say how it is");
            problem(Severity::Note, kinds::LATE, [name], text, "ask again; if this lasts, its machine is overloaded")
        } else if can.is_empty() {
            let share = if member.share < 0.01 {
                "some".into()
            } else {
                format!("at least {:.0} % of the", member.share * 100.0)
            };
            let text = format!(
                "{name} cannot be reached for calls at {calls}: {cannot} {get} no answer, and calls for {share} keys fail"
            );
            let advice = format!(
                "ask again in 15 s, when a crash or a stuck runtime would be known. Otherwise open UDP port {calls} in its \
                 firewall, or check --advertise-calls"
            );
            problem(Severity::Error, kinds::CALLS_UNREACHABLE, [name], text, &advice)
        } else {
            let text = format!("{cannot} cannot reach {name} for calls at {calls}, but {} can", names(&can));
            problem(
                Severity::Error,
                kinds::PATH_BROKEN,
                [name],
                text,
                "check firewalls and routes between these machines",
            )
        }
    }

    /// Members that answer the asking node, but that other members cannot connect to.
    pub(super) fn broken_paths(&self) -> Vec<Problem> {
        let has_answered = |name: &str| self.members.iter().any(|member| member.name == name && member.answered);
        let mut unreached_by = UnreachedBy::new();
        for (name, report) in self.basics().filter(|(name, _)| !self.is_impaired(name)) {
            let unreached = report.unreachable.iter().map(|port| &port.name).chain(&report.suspects);
            for target in unreached.filter(|target| has_answered(target) && !self.is_impaired(target)) {
                unreached_by.entry(target).or_default().insert(name);
            }
        }
        let mut found = Vec::new();
        for (&name, by) in &unreached_by {
            let text = match mutually_unreached(&unreached_by, name) {
                // A path that is broken in both directions is one problem, listed under the lower name.
                Some(other) if other <= name => continue,
                Some(other) => format!("{name} and {other} cannot reach each other, though both answer other members"),
                None => {
                    format!("{} cannot reach {name}, though {name} answers other members", names(&Vec::from_iter(by)))
                }
            };
            let mut members = vec![name];
            members.extend(by);
            let advice = "allow UDP between these machines, for both ports of each member";
            found.push(problem(Severity::Warning, kinds::PATH_BROKEN, &members, text, advice));
        }
        found
    }

    /// Members that advertise a loopback address although others do not. A host name that stands for 127.0.1.1 in
    /// `/etc/hosts` causes that.
    pub(super) fn loopback(&self) -> Vec<Problem> {
        let is_loopback =
            |member: &SurveyedMember| member.calls.starts_with("127.") || member.calls.starts_with("[::1]");
        if self.members.iter().all(is_loopback) {
            return Vec::new();
        }
        let mut found = Vec::new();
        for SurveyedMember { name, calls, .. } in self.members.iter().filter(|member| is_loopback(member)) {
            let text = format!("{name} cannot be reached from other machines: it advertises {calls}");
            let advice = "set --advertise to an address that leads other machines to it";
            found.push(problem(Severity::Error, kinds::LOOPBACK, [name], text, advice));
        }
        found
    }
}

/// The only member that cannot reach `name`, if `name` is also the only one that cannot reach it.
fn mutually_unreached<'a>(unreached_by: &UnreachedBy<'a>, name: &str) -> Option<&'a str> {
    let only_one = |target: &str| unreached_by.get(target).filter(|by| by.len() == 1)?.first().copied();
    let other = only_one(name)?;
    (only_one(other)? == name).then_some(other)
}
