//! What is wrong with a cluster, from what its members say. Decides what an operator reads first.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use swimring_membership::{Phase, State};

use super::report::{DataCounts, Report};

mod applications;
mod limits;
mod majority;
mod memory;
mod releases;
mod survey;
mod values;

pub use self::survey::Survey;

/// A clock that differs from most others by more than this is reported.
const CLOCK_DIFFERENCE_MAX_MS: i64 = 2_000;
/// A certificate that expires within this time is reported, or in the last tenth of its validity if that is shorter.
const CERTIFICATE_SOON_S: u64 = 7 * 86_400;
/// A dead member is the most important problem for so long. Afterwards it was probably removed on purpose.
const DEATH_IS_NEWS_S: u64 = 600;
/// A member that has not joined after this time needs help.
const JOINS_WITHIN_S: u64 = 30;
/// From this part on, a store is nearly full, and connections have nearly run out.
const NEARLY_FULL: f64 = 0.9;
/// Most names in a sentence.
const NAMES_MAX: usize = 4;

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
    /// What it is, as a word.
    pub kind: String,
    /// The members that it concerns.
    pub members: Vec<String>,
    /// What it is, as a sentence.
    pub text: String,
    /// What to do about it.
    pub advice: String,
}

/// A member as the asking node sees it, and what it has answered.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct MemberSeen {
    /// Its name.
    pub name: String,
    /// Its state.
    pub state: State,
    /// Whether it takes keys.
    pub phase: Phase,
    /// The part of all keys that it owns.
    pub share: f64,
    /// Its address for calls.
    pub calls: String,
    /// Whether it has answered at all.
    pub answered: bool,
    /// What it says. A member of 0.1.0 answers without one.
    pub report: Option<Report>,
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

/// Members that believe the same.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct ViewGroup {
    /// The digest of their view.
    pub view: String,
    /// Their names.
    pub members: Vec<String>,
    /// What they believe otherwise than the asking node.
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

/// All that is known of a cluster at one moment.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Situation {
    /// The name of the asking node.
    pub me: String,
    /// All members that are not gone.
    pub members: Vec<MemberSeen>,
    /// The members that are dead and have not come back.
    pub dead: Vec<Death>,
    /// The members by what they believe. The group of the asking node comes first.
    pub views: Vec<ViewGroup>,
    /// How many members there should be.
    pub expected: usize,
}

/// Names in a sentence: `a, b and c`.
pub fn names<T: AsRef<str>>(all: &[T]) -> String {
    let all: Vec<&str> = all.iter().map(AsRef::as_ref).collect();
    match &*all {
        [] => "nobody".into(),
        [one] => (*one).into(),
        _ if all.len() > NAMES_MAX => {
            format!("{} and {} others", all[..NAMES_MAX - 1].join(", "), all.len() + 1 - NAMES_MAX)
        }
        [rest @ .., last] => format!("{} and {last}", rest.join(", ")),
    }
}

/// A duration in words.
pub fn duration(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        7_200..172_800 => format!("{} h", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    }
}

impl Situation {
    fn reports(&self) -> impl Iterator<Item = (&str, &Report)> {
        self.members.iter().filter_map(|member| Some((&*member.name, member.report.as_ref()?)))
    }

    /// Everything that an operator should know, the most important first.
    pub fn problems(&self) -> Vec<Problem> {
        let rules = [
            Self::awaited_nodes,
            Self::deaths,
            Self::unsaved_values,
            Self::silence,
            Self::ill_applications,
            Self::disk_and_log,
            Self::authorities,
            Self::broken_paths,
            Self::lost_values,
            Self::connections,
            Self::full_applications,
            Self::clocks,
            Self::certificates,
            Self::views,
            Self::loopback,
            Self::joining,
            Self::missing,
            Self::full_stores,
            Self::presets,
            Self::notes,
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

    /// Whether an operator should hear of a death first. Otherwise, it is long ago, or another member has taken the place.
    fn is_news(&self, death: &Death) -> bool {
        death.ago_s < DEATH_IS_NEWS_S && !self.is_whole()
    }

    fn deaths(&self) -> Vec<Problem> {
        let dead = self.dead.iter().map(|death| {
            let Death { name, ago_s, by } = death;
            let severity = if self.is_news(death) { Severity::Error } else { Severity::Note };
            let by = if by.is_empty() { "the others".into() } else { names(by) };
            let text = format!("{name} is dead: {by} got no answer from it {} ago", duration(*ago_s));
            problem(severity, "dead", [name], text, "look at its machine and its log, and start it again")
        });
        dead.collect()
    }

    /// Whether the asking node reaches a member that answers too late.
    fn is_late(&self, member: &MemberSeen) -> bool {
        !member.answered && member.state == State::Alive && member.reached_by.get(&self.me) == Some(&true)
    }

    fn silence(&self) -> Vec<Problem> {
        let silent = self.members.iter().filter(|member| !member.answered).map(|member| {
            let MemberSeen { name, calls, .. } = member;
            let who = |reached: bool| -> Vec<&String> {
                member.reached_by.iter().filter(|(_, has)| **has == reached).map(|(who, _)| who).collect()
            };
            let can = who(true);
let cannot = who(false);
            let get = if cannot.len() == 1 { "gets" } else { "get" };
            let (severity, kind, text, advice) = if member.state == State::Suspect {
                let text =
                    format!("{name} does not answer: {} {get} nothing from it, and it may be dead", names(&cannot));
                (Severity::Error, "silent", text, "wait a few seconds: it will answer or be declared dead".into())
            } else if self.is_late(member) {
                let text = format!("{name} can be reached, but answers too late to say how it is");
                (Severity::Note, "late", text, "ask again; if this lasts, its machine is overloaded".into())
            } else if can.is_empty() {
                let share =
                    if member.share < 0.01 { "some".into() } else { format!("{:.0} % of the", member.share * 100.0) };
                let text = format!(
                    "{name} cannot be reached for calls at {calls}: {} {get} no answer, and calls for {share} keys fail",
                    names(&cannot)
                );
                let advice = format!(
                    "if it is not declared dead within seconds, gossip with it works: open UDP port {calls} in its firewall, or \
                     check --advertise-calls"
                );
                (Severity::Error, "calls_unreachable", text, advice)
            } else {
                let text =
                    format!("{} cannot reach {name} for calls at {calls}, but {} can", names(&cannot), names(&can));
                (Severity::Error, "path_broken", text, "check firewalls and routes between these machines".into())
            };
            problem(severity, kind, [name], text, &advice)
        });
        silent.collect()
    }

    /// What members have logged. The same line of several members is one problem.
    fn disk_and_log(&self) -> Vec<Problem> {
        /// By kind and subject: the members that say so, and what they say.
        type Said<'a> = BTreeMap<(&'a str, Option<&'a str>), (Vec<&'a str>, &'a str, u64)>;
        let mut found = Said::new();
        for (name, report) in self.reports() {
            // Why a member has not joined stands with that.
            for finding in report.findings.iter().filter(|finding| finding.kind != "join_failed") {
                let held = found.entry((&finding.kind, finding.about.as_deref()));
                let ago_s = finding.for_s.unwrap_or_default();
                held.or_insert_with(|| (Vec::new(), &finding.text, ago_s)).0.push(name);
            }
        }
        let found = found.into_iter().map(|((kind, _), (members, text, ago_s))| {
            let (severity, advice) = match kind {
                "state_not_stored" => {
                    let advice =
                        "free space, correct the rights, or remove what is in the way; until then, do not restart it";
                    (Severity::Error, advice)
                }
                "identity_unusable" => (Severity::Error, "correct the files in its identity directory"),
                "handshake_refused" => (Severity::Note, "if a node should join from there, check its certificate"),
                "seed_unknown" => (Severity::Note, "if this lasts, correct --seed or the DNS"),
                "paused" => (Severity::Note, "it runs again; if this repeats, its machine is overloaded"),
                _ => (Severity::Warning, "see its log"),
            };
            let text = format!("{}: {text}, {} ago", names(&members), duration(ago_s));
            problem(severity, kind, &members, text, advice)
        });
        found.collect()
    }

    /// An exchange of the authority that is not finished: some members would refuse new connections of others.
    fn authorities(&self) -> Vec<Problem> {
        let mut refused: BTreeMap<&str, (Vec<&str>, BTreeSet<&str>)> = BTreeMap::new();
        for (name, report) in self.reports().filter(|(_, report)| !report.authority.is_empty()) {
            let refuses =
                |(_, other): &(&str, &Report)| !other.trusts.is_empty() && !other.trusts.contains(&report.authority);
            let by: Vec<&str> = self.reports().filter(refuses).map(|(other, _)| other).collect();
            if !by.is_empty() {
                let held = refused.entry(&report.authority).or_default();
                held.0.push(name);
                held.1.extend(by);
            }
        }
        let found = refused.into_iter().map(|(authority, (members, by))| {
            let by: Vec<&str> = by.into_iter().collect();
            let verb = if by.len() == 1 { "does" } else { "do" };
            let text = format!(
                "the certificate of {} is signed by an authority that {} {verb} not accept, so new connections between them fail",
                names(&members),
                names(&by)
            );
            let advice = format!(
                "if you are exchanging the authority, add the new one ({authority}) to ca.pem of {}: no restart is needed. If not, \
                 renew the certificate with the old one",
                names(&by)
            );
            let all: Vec<&str> = members.into_iter().chain(by).collect();
            problem(Severity::Error, "authority_unknown", &all, text, &advice)
        });
        found.collect()
    }

    /// Members that answer this node, but that others cannot connect to.
    fn broken_paths(&self) -> Vec<Problem> {
        let mut found: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        let answers = |name: &str| self.members.iter().any(|member| member.name == name && member.answered);
        for (name, report) in self.reports() {
            let there = report.unreachable.iter().map(|there| &there.name).chain(&report.suspects);
            for there in there.filter(|there| answers(there)) {
                _ = found.entry(there).or_default().insert(name);
            }
        }
        // Most paths are broken in both directions. That is one problem.
        let sides = found.clone();
        found.retain(|name, by| other_side(&sides, name, by).is_none_or(|other| *name < other));
        let found = found.into_iter().map(|(name, by)| {
            let by_all: Vec<&str> = by.iter().copied().collect();
            let text = match other_side(&sides, name, &by) {
                Some(other) => format!("{name} and {other} cannot reach each other, though both answer other members"),
                None => format!("{} cannot reach {name}, though {name} answers other members", names(&by_all)),
            };
            let all: Vec<&str> = [name].into_iter().chain(by).collect();
            let advice = "allow UDP between these machines, for both ports of each member";
            problem(Severity::Warning, "path_broken", &all, text, advice)
        });
        found.collect()
    }

    fn clocks(&self) -> Vec<Problem> {
        let mut offsets: Vec<i64> = self.reports().map(|(_, report)| report.clock_offset_ms).collect();
        offsets.sort_unstable();
        let Some(usual) = offsets.get(offsets.len().saturating_sub(1) / 2).copied() else { return Vec::new() };
        let wrong = self.reports().map(|(name, report)| (name, report.clock_offset_ms - usual));
        let wrong = wrong.filter(|(_, offset)| offset.abs() > CLOCK_DIFFERENCE_MAX_MS).map(|(name, offset)| {
            let side = if offset > 0 { "ahead of" } else { "behind" };
            // The answer took a moment, so an hour may look like 59 minutes and 59 seconds.
            let seconds = offset.unsigned_abs().div_ceil(1_000);
            let by = duration(if seconds < 120 { seconds } else { (seconds + 30) / 60 * 60 });
            let text = format!("the clock of {name} is {by} {side} the others");
            problem(Severity::Warning, "clock", [name], text, "let NTP set it: certificates and EXPIREAT depend on it")
        });
        wrong.collect()
    }

    fn certificates(&self) -> Vec<Problem> {
        let found =
            self.reports().filter(|(_, report)| report.certificate_expires_s > 0).filter_map(|(name, report)| {
                let left = report.certificate_expires_s.saturating_sub(report.clock_ms / 1_000);
                let (severity, text) = match left {
                    0 => (Severity::Error, format!("the certificate of {name} has expired, and nobody connects to it")),
                    _ if left < CERTIFICATE_SOON_S.min(report.certificate_lasts_s / 10) => {
                        (Severity::Warning, format!("the certificate of {name} expires in {}", duration(left)))
                    }
                    _ => return None,
                };
                Some(problem(severity, "certificate", [name], text, "run `swimring certs renew` for it"))
            });
        found.collect()
    }

    fn views(&self) -> Vec<Problem> {
        // The majority is right. With equal numbers, the asking node is.
        let Some(usual) = self.views.iter().rev().max_by_key(|group| group.members.len()) else { return Vec::new() };
        let others = self.views.iter().filter(|group| group.view != usual.view);
        let found = others.map(|group| {
            // Differences are towards the asking node. If that is in the minority, they stand with the others.
            let (known, is_turned) =
                if group.differences.is_empty() { (&usual.differences, true) } else { (&group.differences, false) };
            let said = known.iter().take(2).map(|Difference { name, state, here }| {
                let state = if is_turned { here } else { state };
                format!("{name} is {}", state.as_deref().unwrap_or("no member"))
            });
            let said: Vec<String> = said.collect();
            let (verb, believe) = if group.members.len() == 1 { ("has", "believes") } else { ("have", "believe") };
            let why =
                if said.is_empty() { String::new() } else { format!(": it {believe} that {}", said.join(" and ")) };
            let why = if group.members.len() == 1 { why } else { why.replace(": it ", ": they ") };
            let text = format!("{} {verb} another view of the cluster than the others{why}", names(&group.members));
            let who = names(&group.members);
            let advice = format!("if this lasts for a minute, read the log of {who}, and restart {who} alone");
            problem(Severity::Error, "view_differs", &group.members, text, &advice)
        });
        found.collect()
    }

    fn joining(&self) -> Vec<Problem> {
        let uptime = |member: &MemberSeen| member.report.as_ref().map_or(0, |report| report.uptime_s);
        if let [only] = &*self.members
            && only.phase == Phase::Joining
        {
            let mut findings = only.report.iter().flat_map(|report| &report.findings);
            let failed = findings.find(|finding| finding.kind == "join_failed");
            let why = failed.and_then(|failed| failed.text.split_once(" (why ")).map_or("", |(_, why)| why);
            let why = if why.is_empty() { String::new() } else { format!(" ({why}") };
            let name = &only.name;
            let text =
                format!("{name} waits for its cluster: no seed has let it in for {}{why}", duration(uptime(only)));
            let advice = format!(
                "start the other members. If they run, correct --seed, the firewalls or the certificate. If they are lost for good, \
                 start a new node with the same --seed as {name}: the two begin anew"
            );
            return vec![problem(Severity::Error, "joining", [name], text, &advice)];
        }
        if !self.awaited_nodes().is_empty() {
            return Vec::new();
        }
        if self.members.iter().all(|member| member.phase == Phase::Joining) {
            let text = "no member takes keys yet: all of them are still joining".into();
            return vec![problem(Severity::Error, "joining", [""; 0], text, "this should take a few seconds")];
        }
        let waits = |member: &&MemberSeen| member.phase == Phase::Joining && uptime(member) > JOINS_WITHIN_S;
        let found = self.members.iter().filter(waits).map(|member| {
            let text = format!("{} takes no keys yet: no other member reaches both of its ports", member.name);
            let advice = "open both UDP ports in its firewall, and check --advertise";
            problem(Severity::Error, "joining", [&member.name], text, advice)
        });
        found.collect()
    }

    /// Members that send others to themselves, as a host name does that stands for 127.0.1.1 in `/etc/hosts`.
    fn loopback(&self) -> Vec<Problem> {
        let is_loopback = |member: &&MemberSeen| member.calls.starts_with("127.") || member.calls.starts_with("[::1]");
        let (wrong, right): (Vec<&MemberSeen>, Vec<&MemberSeen>) = self.members.iter().partition(is_loopback);
        if wrong.is_empty() || right.is_empty() {
            return Vec::new();
        }
        let found = wrong.into_iter().map(|MemberSeen { name, calls, .. }| {
            let text = format!("{name} cannot be reached from other machines: it advertises {calls}");
            problem(
                Severity::Error,
                "loopback",
                [name],
                text,
                "set --advertise to an address that leads other machines to it",
            )
        });
        found.collect()
    }

    /// Whether all expected members are here, as far as their number is known.
    fn is_whole(&self) -> bool {
        self.expected > 1 && self.members.len() >= self.expected
    }

    fn missing(&self) -> Vec<Problem> {
        let present = self.members.len();
        if present >= self.expected {
            return Vec::new();
        }
        let text = format!("{present} of {} expected members are here", self.expected);
        vec![problem(Severity::Error, "missing", [""; 0], text, "start the others, or change --expect")]
    }

    /// A node with a more patient preset than the others learns too late that they have declared it dead.
    fn presets(&self) -> Vec<Problem> {
        let mut periods: BTreeMap<u64, Vec<&str>> = BTreeMap::new();
        for (name, report) in self.reports().filter(|(_, report)| report.probe_period_ms > 0) {
            periods.entry(report.probe_period_ms).or_default().push(name);
        }
        let usual = periods.iter().max_by_key(|(_, members)| members.len()).map(|(period, _)| *period);
        let others = periods.into_iter().filter(|(period, _)| Some(*period) != usual).map(|(period, members)| {
            let verb = if members.len() == 1 { "has" } else { "have" };
            let own = period as f64 / 1e3;
            let others = usual.unwrap_or_default() as f64 / 1e3;
            let text = format!(
                "{} {verb} another --preset: it probes every {own} s, the others every {others} s",
                names(&members)
            );
            problem(Severity::Warning, "preset", &members, text, "restart with the same preset on all members")
        });
        others.collect()
    }

    fn notes(&self) -> Vec<Problem> {
        let mut found = Vec::new();
        let draining = self.members.iter().filter(|member| member.phase == Phase::Draining);
        let draining: Vec<&String> = draining.map(|member| &member.name).collect();
        if !draining.is_empty() {
            let text = format!("{} gives up its keys: it is cordoned or leaving", names(&draining));
            found.push(problem(
                Severity::Note,
                "draining",
                &draining,
                text,
                "`swimring uncordon` makes it take keys again",
            ));
        }
        let moving: Vec<&str> = self
            .reports()
            .filter(|(_, report)| report.data.as_ref().is_some_and(|data| data.pending() > 0))
            .map(|(name, _)| name)
            .collect();
        if !moving.is_empty() {
            let text = format!("values move, or get their copies, at {}", names(&moving));
            found.push(problem(Severity::Note, "moving", &moving, text, "wait before you restart another member"));
        }
        found
    }

    /// Why the next member should not be restarted now. Empty: it may be.
    pub fn restart_blockers(&self) -> Vec<String> {
        let mut reasons = Vec::new();
        if self.members.len() < self.expected {
            reasons.push(format!("{} of {} expected members are here", self.members.len(), self.expected));
        }
        for member in &self.members {
            let MemberSeen { name, state, phase, answered, report, .. } = member;
            match (state, phase) {
                _ if self.is_late(member) => {
                    reasons.push(format!("{name} answers too late to say whether values move"))
                }
                (State::Suspect, _) => reasons.push(format!("{name} may be dead")),
                _ if !answered => {}
                (_, Phase::Joining) => reasons.push(format!("{name} is still joining")),
                (_, Phase::Draining) => reasons.push(format!("{name} is cordoned or leaving")),
                _ => {}
            }
            if let Some(data) =
                report.as_ref().and_then(|report| report.data.as_ref()).filter(|data| data.pending() > 0)
            {
                reasons.push(format!("{name} still moves or copies values ({} steps left)", data.pending()));
            }
        }
        // After a restart, a member has to connect to the others again, and its application has to start.
        let problems = self.problems().into_iter().filter(|problem| {
            problem.severity == Severity::Error && !["missing", "silent"].contains(&&*problem.kind)
                || ["path_broken", "app_ill"].contains(&&*problem.kind)
        });
        reasons.extend(problems.map(|problem| problem.text));
        if self.members.len() < 2 {
            reasons.push("there is no other member that could take the keys".into());
        }
        reasons
    }
}

/// The only member that cannot reach `name`, if `name` is also the only one that cannot reach it.
fn other_side<'a>(sides: &BTreeMap<&str, BTreeSet<&'a str>>, name: &str, by: &BTreeSet<&'a str>) -> Option<&'a str> {
    let other = by.first().copied().filter(|_| by.len() == 1)?;
    sides.get(other).is_some_and(|by| by.len() == 1 && by.contains(name)).then_some(other)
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
mod tests {
    use super::*;
    use crate::report::{Finding, Toll, Unreachable};

    pub(super) fn member(name: &str) -> MemberSeen {
        let data = DataCounts { entries: 10, entries_max: 100, ..DataCounts::default() };
        let report = Report {
            release: "1".into(),
            uptime_s: 100,
            clock_ms: 1_000_000,
            certificate_expires_s: 100_000_000,
            authority: "old".into(),
            trusts: vec!["old".into()],
            data: Some(data),
            ..Report::default()
        };
        MemberSeen {
            name: name.into(),
            state: State::Alive,
            phase: Phase::Ready,
            share: 0.333,
            calls: format!("{name}:1"),
            answered: true,
            report: Some(report),
            reached_by: BTreeMap::new(),
        }
    }

    pub(super) fn situation() -> Situation {
        let members = ["a", "b", "c"].map(member).to_vec();
        let view =
            ViewGroup { view: "1".into(), members: vec!["a".into(), "b".into(), "c".into()], differences: vec![] };
        Situation { me: "a".into(), members, dead: Vec::new(), views: vec![view], expected: 3 }
    }

    /// The summary after a change of a healthy cluster.
    fn after(change: impl FnOnce(&mut Situation)) -> String {
        let mut changed = situation();
        change(&mut changed);
        changed.summary(&changed.problems())
    }

    fn report(situation: &mut Situation, member: usize) -> &mut Report {
        situation.members[member].report.as_mut().unwrap()
    }

    #[test]
    fn a_healthy_cluster_is_well_and_may_be_restarted() {
        assert_eq!(after(|_| {}), "all well: 3 members, every value has its copies");
        assert_eq!(situation().restart_blockers(), [""; 0]);
    }

    #[test]
    fn the_first_line_names_the_member_and_the_cause() {
        let dead = |all: &mut Situation| {
            all.members.pop();
            all.dead.push(Death { name: "c".into(), ago_s: 40, by: vec!["a".into(), "b".into()] });
        };
        assert_eq!(after(dead), "c is dead: a and b got no answer from it 40 s ago");
        let blocked = |all: &mut Situation| {
            all.members[2].answered = false;
            all.members[2].report = None;
            all.members[2].reached_by = [("a".into(), false), ("b".into(), false)].into();
        };
        assert_eq!(
            after(blocked),
            "c cannot be reached for calls at c:1: a and b get no answer, and calls for 33 % of the keys fail"
        );
        let one_way = |all: &mut Situation| {
            let there = Unreachable { name: "c".into(), port: "gossip".into(), for_s: None };
            report(all, 1).unreachable.push(there);
        };
        assert_eq!(after(one_way), "b cannot reach c, though c answers other members");
        let both_ways = |all: &mut Situation| {
            for (member, name) in [(1, "c"), (2, "b")] {
                let there = Unreachable { name: name.into(), port: "calls".into(), for_s: None };
                report(all, member).unreachable.push(there);
            }
        };
        assert_eq!(after(both_ways), "b and c cannot reach each other, though both answer other members");
        let full_disk = |all: &mut Situation| {
            let text = "the node's state cannot be stored: No space left on device".into();
            report(all, 2).findings.push(Finding { kind: "state_not_stored".into(), text, ..Finding::default() });
        };
        assert_eq!(after(full_disk), "c: the node's state cannot be stored: No space left on device, 0 s ago");
        let clock = |all: &mut Situation| report(all, 1).clock_offset_ms = -3_600_000;
        assert_eq!(after(clock), "the clock of b is 60 min behind the others");
        let own_clock = |all: &mut Situation| {
            for other in 1..3 {
                report(all, other).clock_offset_ms = 9_000;
            }
        };
        assert_eq!(after(own_clock), "the clock of a is 9 s behind the others");
        let authority = |all: &mut Situation| {
            report(all, 2).authority = "new".into();
            for other in 1..3 {
                report(all, other).trusts.push("new".into());
            }
        };
        let text = "the certificate of c is signed by an authority that a does not accept, so new connections between them fail";
        assert_eq!(after(authority), text);
        let view = |all: &mut Situation| {
            all.views[0].members.pop();
            let difference = Difference { name: "d".into(), state: Some("alive".into()), here: None };
            all.views.push(ViewGroup { view: "2".into(), members: vec!["c".into()], differences: vec![difference] });
        };
        assert_eq!(after(view), "c has another view of the cluster than the others: it believes that d is alive");
    }

    #[test]
    fn what_is_over_is_no_problem() {
        for kind in ["handshake_refused", "paused", "seed_unknown"] {
            let mut changed = situation();
            let text = "something was wrong for a moment".into();
            let finding = Finding { kind: kind.into(), text, for_s: Some(1), ..Finding::default() };
            report(&mut changed, 1).findings.push(finding);
            let problems = changed.problems();
            assert!(changed.summary(&problems).starts_with("all well"), "{problems:?}");
            assert_eq!((problems.len(), changed.restart_blockers().len()), (1, 0), "it is still shown: {problems:?}");
        }
    }

    #[test]
    fn the_first_line_after_a_crash_says_what_it_has_cost() {
        let dead = |loses_values: bool, missing: usize, members: usize| {
            after(|all: &mut Situation| {
                all.members.truncate(members);
                all.expected = 4;
                all.dead.push(Death { name: "d".into(), ago_s: 4, by: vec!["a".into()] });
                for member in 0..members {
                    let data = report(all, member).data.as_mut().unwrap();
                    // The last one has just started, and knows of no death.
                    data.toll = (member < 2).then_some(Toll { dead: 2, loses_values, for_s: 4 });
                    data.missing_copies = missing;
                }
            })
        };
        let text = |cost: &str| format!("d is dead: a got no answer from it 4 s ago; {cost}");
        assert_eq!(dead(false, 4, 3), text("no value was lost, and 12 copies are still missing"));
        assert_eq!(dead(false, 0, 3), text("no value was lost, and every value has its copies"));
        assert_eq!(dead(false, 0, 1), text("no value was lost, and no other member has copies of the rest"));
        let lost =
            "values that only the 2 dead members had are lost if these have crashed, and every value has its copies";
        assert_eq!(dead(true, 0, 3), text(lost));
        let are_back = |all: &mut Situation| {
            report(all, 0).data.as_mut().unwrap().toll = Some(Toll { dead: 2, loses_values: true, for_s: 200 });
        };
        assert_eq!(after(are_back), "2 members died at once 3 min ago, and the values that only they had are lost");
    }

    #[test]
    fn a_dead_member_that_was_replaced_is_no_problem() {
        let replaced = |all: &mut Situation| all.dead.push(Death { name: "d".into(), ago_s: 40, by: Vec::new() });
        assert!(after(replaced).starts_with("all well"), "{}", after(replaced));
        let unknown = |all: &mut Situation| {
            replaced(all);
            all.expected = 1;
        };
        assert!(after(unknown).starts_with("d is dead"), "{}", after(unknown));
    }

    #[test]
    fn a_member_that_finds_nobody_is_told_how_to_begin_anew() {
        let mut alone = situation();
        alone.members.truncate(1);
        alone.members[0].phase = Phase::Joining;
        let text = "no seed has let this node in; trying again (why no answer in time)".into();
        report(&mut alone, 0).findings.push(Finding { kind: "join_failed".into(), text, ..Finding::default() });
        let problems = alone.problems();
        let found: Vec<&str> = problems.iter().map(|problem| &*problem.kind).collect();
        assert_eq!(found, ["joining", "missing"]);
        assert_eq!(problems[0].text, "a waits for its cluster: no seed has let it in for 100 s (no answer in time)");
        assert!(problems[0].advice.contains("start a new node with the same --seed"), "{}", problems[0].advice);
    }

    #[test]
    fn connections_that_run_out_are_named() {
        use crate::report::{ConnectionCounts, FILES, LONG_STREAMS};
        let used = |clients: &str, open| {
            after(|all: &mut Situation| {
                let counts = ConnectionCounts { clients: clients.into(), open, max: 1_000 };
                report(all, 1).connections.push(counts);
            })
        };
        assert!(used("Redis", 500).starts_with("all well"));
        assert_eq!(used("Redis", 990), "b runs out of connections for Redis clients: 990 of 1000 are in use");
        assert_eq!(used(FILES, 1_000), "b accepts no more connections: it may not open more than 1000 files");
        assert_eq!(used(FILES, 950), "b runs out of files: 950 of 1000 are open");
        assert_eq!(used(LONG_STREAMS, 950), "b runs out of long streams between nodes: 950 of 1000 are in use");
    }

    #[test]
    fn a_member_that_answers_late_is_not_called_unreachable() {
        let mut late = situation();
        late.members[2].answered = false;
        late.members[2].report = None;
        late.members[2].reached_by = [("a".into(), true), ("b".into(), false)].into();
        let problems = late.problems();
        assert!(late.summary(&problems).starts_with("all well"), "{problems:?}");
        assert_eq!(late.restart_blockers(), ["c answers too late to say whether values move"]);
    }

    #[test]
    fn no_member_is_restarted_while_the_application_of_another_one_is_ill() {
        let mut seen = situation();
        let front = |app: &str, problem: Option<&str>| crate::report::FrontReport {
            app: Some(app.into()),
            problem: problem.map(Into::into),
            ..Default::default()
        };
        report(&mut seen, 0).front = Some(front("well", None));
        assert_eq!(seen.restart_blockers(), [""; 0]);
        report(&mut seen, 1).front = Some(front("ill", Some("connection refused")));
        let blockers = seen.restart_blockers();
        assert!(matches!(&blockers[..], [text] if text.starts_with("the application at b is ill")), "{blockers:?}");
    }

    #[test]
    fn no_member_is_restarted_while_values_move_or_one_is_missing() {
        let mut moving = situation();
        report(&mut moving, 1).data.as_mut().unwrap().repairing = 7;
        assert_eq!(moving.restart_blockers(), ["b still moves or copies values (7 steps left)"]);
        assert!(moving.summary(&moving.problems()).starts_with("all well"), "that is no problem by itself");
        let mut refused = situation();
        report(&mut refused, 2).authority = "new".into();
        assert_eq!(refused.restart_blockers().len(), 1, "c could not join again");
        let mut missing = situation();
        missing.members.pop();
        assert_eq!(missing.restart_blockers(), ["2 of 3 expected members are here"]);
    }

    #[test]
    fn long_lists_of_names_are_cut() {
        assert_eq!(names(&["a"]), "a");
        assert_eq!(names(&["a", "b", "c", "d"]), "a, b, c and d");
        assert_eq!(names(&["a", "b", "c", "d", "e", "f"]), "a, b, c and 3 others");
    }
}
