//! Members that are missing, still joining or draining, and members whose views differ.

use swimring_membership::Phase;
use swimring_proto::eligibility::Reason;
use swimring_proto::survey::{Difference, ViewGroup};

use super::reasons::is_starting;
use super::{Assessment, NO_MEMBERS, Problem, Severity, SurveyedMember, duration, kinds, names, problem};

/// Most differences between two views that a sentence lists.
const DIFFERENCES_MAX: usize = 2;

impl Assessment {
    pub(super) fn missing(&self) -> Vec<Problem> {
        let present = self.members.len();
        if present >= self.expected {
            return Vec::new();
        }
        let text = format!("{present} of {} expected members are here", self.expected);
        vec![problem(
            Severity::Error,
            kinds::MISSING,
            NO_MEMBERS,
            text,
            "start those that do not run, repair the network to those that do, or change --expect",
        )]
    }

    /// Whether the asking node has met no other since it started.
    pub(super) fn is_alone_without_cluster(&self) -> bool {
        self.dead.is_empty() && matches!(&*self.members, [only] if is_starting(only))
    }

    pub(super) fn refusing_seeds(&self) -> Option<Problem> {
        let refused = || self.reports().filter(|(_, report)| !report.refusing_seeds.is_empty());
        let seeds = names(&refused().next()?.1.refusing_seeds);
        let members = Vec::from_iter(refused().map(|(name, _)| name));
        let text = format!("{} cannot join, and will begin no second cluster: refused by {seeds}", names(&members));
        let advice = "keep the running nodes. Give the new ones the same token or CA, label and ring settings, and check the clocks. If such \
                      an address now belongs to another cluster, remove it from the seeds";
        Some(problem(Severity::Error, kinds::SEED_REFUSES, &members, text, advice))
    }

    pub(super) fn joining(&self) -> Vec<Problem> {
        if let Some((_, report)) = self.reports().find(|(_, report)| !report.awaited_seeds.is_empty()) {
            let text = format!("the new nodes wait for silent seeds: {}", names(&report.awaited_seeds));
            let advice = "start these seeds, or open the network to them. They may have a cluster, so the nodes wait 30 s before they begin their own";
            return vec![problem(Severity::Error, kinds::JOINING, NO_MEMBERS, text, advice)];
        }
        // A member without a majority is in the phase of a joiner.
        if self.has_lost_majority() {
            return Vec::new();
        }
        if let [only] = &*self.members
            && is_starting(only)
            && only.reason() != Some(Reason::Loading)
        {
            return vec![waits_for_its_cluster(only)];
        }
        if !self.awaited_nodes().is_empty() {
            return Vec::new();
        }
        if self.members.iter().all(is_starting) {
            let text = "no member takes keys yet: all of them are still joining".into();
            return vec![problem(Severity::Error, kinds::JOINING, NO_MEMBERS, text, "this should take a few seconds")];
        }
        self.slow_starts()
    }

    /// Members that are joining have other rules.
    pub(super) fn lack_of_owners(&self) -> Option<Problem> {
        if self.members.iter().any(|member| member.has_weight && member.phase != Phase::Draining) {
            return None;
        }
        let text =
            "no member owns keys, so all requests for keys fail: each has the weight 0, is cordoned or is not ready";
        let advice = "start a member with a weight, or use `swimring weigh NAME 1` or `swimring uncordon NAME`";
        Some(problem(Severity::Error, kinds::NO_OWNERS, NO_MEMBERS, text.into(), advice))
    }

    pub(super) fn draining(&self) -> Vec<Problem> {
        let draining = self.members.iter().filter(|member| member.phase == Phase::Draining);
        let draining = draining.filter(|member| member.reason() != Some(Reason::NotReady));
        let (kept, others): (Vec<_>, Vec<_>) = draining.partition(|member| member.reason() == Some(Reason::KeptCordon));
        let describe = |members: Vec<&SurveyedMember>, state: &str| {
            let members = Vec::from_iter(members.iter().map(|member| &member.name));
            let text = match &*members {
                [] => return None,
                [one] => format!("{one} gives up its keys: it is {state}"),
                several => format!("{} give up their keys: they are {state}", names(several)),
            };
            let advice = "`swimring uncordon NAME` makes a member take keys again";
            Some(problem(Severity::Note, kinds::DRAINING, &members, text, advice))
        };
        describe(others, "cordoned or leaving")
            .into_iter()
            .chain(describe(kept, "cordoned, also across restarts"))
            .collect()
    }

    pub(super) fn not_ready(&self) -> Vec<Problem> {
        let not_ready = self.members.iter().filter(|member| member.reason() == Some(Reason::NotReady));
        let not_ready: Vec<&String> = not_ready.map(|member| &member.name).collect();
        if not_ready.is_empty() {
            return Vec::new();
        }
        let text = format!("the application is not ready at {}", names(&not_ready));
        let advice = "a member takes keys once its application is ready. If that lasts, read the application's log";
        vec![problem(Severity::Note, kinds::NOT_READY, &not_ready, text, advice)]
    }

    pub(super) fn views(&self) -> Vec<Problem> {
        // The largest group is right. With equal numbers, that of the asking node is.
        let Some(usual) = self.views.iter().rev().max_by_key(|group| group.members.len()) else { return Vec::new() };
        let others = self.views.iter().filter(|group| group.view != usual.view);
        others.map(|group| differing_view(group, usual)).collect()
    }
}

fn waits_for_its_cluster(member: &SurveyedMember) -> Problem {
    let name = &member.name;
    let mut text = format!("{name} waits for its cluster: no seed has let it in for {}", duration(member.uptime_s()));
    if let Some(report) = &member.report.basics
        && let Some(failed) = report.findings.iter().find(|finding| finding.kind == "join_failed")
        && let Some((_, why)) = failed.text.split_once(" (why ")
        && !why.is_empty()
    {
        // `why` ends with the closing parenthesis.
        text += &format!(" ({why}");
    }
    if member.report.majority.is_some_and(|majority| majority.has_majority && majority.voters == 1) {
        return problem(
            Severity::Error,
            kinds::JOINING,
            [name],
            text,
            "wait: the only voter continues alone within 30 s",
        );
    }
    let advice = format!(
        "start the other members. If they run, correct --seed, the firewalls, the certificate or the token. If they are lost permanently, \
         start a new node with the same --seed as {name}: the two begin again within 30 s"
    );
    problem(Severity::Error, kinds::JOINING, [name], text, &advice)
}

fn differing_view(group: &ViewGroup, usual: &ViewGroup) -> Problem {
    // Differences are relative to the asking node. If that is in this group, the usual group lists them.
    let has_asking_node = group.differences.is_empty();
    let differences = if has_asking_node { &usual.differences } else { &group.differences };
    let mut beliefs = Vec::new();
    for Difference { name, state, here } in differences.iter().take(DIFFERENCES_MAX) {
        let state = if has_asking_node { here } else { state };
        beliefs.push(format!("{name} is {}", state.as_deref().unwrap_or("no member")));
    }
    let who = names(&group.members);
    let is_one = group.members.len() == 1;
    let have = if is_one { "has" } else { "have" };
    let mut text = format!("{who} {have} another view of the cluster than the others");
    if !beliefs.is_empty() {
        let they_believe = if is_one { "it believes" } else { "they believe" };
        text += &format!(": {they_believe} that {}", beliefs.join(" and "));
    }
    let advice =
        format!("if this lasts for a minute, check the network between the members, and read the log of {who}");
    problem(Severity::Error, kinds::VIEW_DIFFERS, &group.members, text, &advice)
}
