//! A survey of all members: which member gets which question, and what follows from the reports. The driver carries the questions.
//!
//! In a large cluster, a node asks a few members, and each of these asks a group of others. So one node opens dozens of
//! connections instead of thousands.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use swimring_forwarder::{Outcome, Why};
use swimring_membership::{NodeId, Peer, State};

pub use self::member::SurveyedMember;
use self::member::infer_release;
pub use self::result::{DEATH_IS_NEWS_S, Death, Difference, Survey, ViewGroup};
use crate::capacity::Seat;
use crate::member_report::MemberReport;
use crate::report::{Finding, Question, Report, Unreachable};
use crate::view::View;

mod member;
mod result;

/// How long a member may take to answer, in the unit of [`timeout_for`]. With the `lan` preset, two rounds take less than
/// two seconds, and with `wan` less than six.
const ANSWER_WITHIN: u32 = 700;
/// The same for a question that a member passes on before it answers itself.
const NESTED_WITHIN: u32 = 450;
/// How long gossip may take to settle views that differ, before they are compared.
const VIEWS_SETTLE: u32 = 500;
/// Up to this number of other members, a node asks each itself, and each tries to reach its neighbours. In larger clusters,
/// too many connections would be opened for this alone.
const SMALL_CLUSTER_MAX: usize = 64;
/// How many other members each member tries to reach.
const NEIGHBOURS: usize = 8;
/// How many members are asked to reach those that are silent.
const HELPERS: usize = 3;
/// Most silent members that they try.
const SILENT_MAX: usize = 16;
/// Most members that one tries to reach for another one.
const REACH_MAX: usize = 2 * SILENT_MAX;
/// Most different views that are compared.
const VIEWS_MAX: usize = 8;
/// Most members that are asked at the same time. This is the square root of the largest cluster.
const ASKED_MAX: usize = 256;

/// The port for calls, in [`Unreachable`].
const CALLS: &str = "calls";

/// What members have answered. Those that have not are missing.
pub type Answers = BTreeMap<NodeId, MemberReport>;

/// Questions to ask at the same time.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Round {
    /// How long to wait before.
    pub after: Duration,
    /// How long the answers may take.
    pub timeout: Duration,
    /// The question for each member.
    pub questions: BTreeMap<NodeId, Question>,
}

/// Thousandths of the probe period, or of one second if that is longer.
fn timeout_for(period: Duration, thousandths: u32) -> Duration {
    period.max(Duration::from_secs(1)) * thousandths / 1_000
}

/// Puts one question to all other members. [`unfold`] the answers. `period` is the time between two probes.
pub fn ask_all(view: &View, question: &Question, period: Duration) -> Round {
    let others = others(view);
    let size =
        if others.len() <= SMALL_CLUSTER_MAX { 1 } else { others.len().isqrt().max(others.len().div_ceil(ASKED_MAX)) };
    let groups = others.chunks(size).map(|group| {
        let ask = group[1..].iter().filter_map(|id| name(view, *id)).collect();
        (group[0], Question { ask, ..question.clone() })
    });
    Round { after: Duration::ZERO, timeout: timeout_for(period, ANSWER_WITHIN), questions: groups.collect() }
}

/// What a member has answered, from the outcome of the call that asked it. `None` if it was not reached. `read` decodes a body.
pub fn answer_of<B>(outcome: &Outcome<B>, read: impl FnOnce(&B) -> Option<MemberReport>) -> Option<MemberReport> {
    match outcome {
        Outcome::Ok(body) => Some(read(body).unwrap_or_default()),
        Outcome::Executed(_) => Some(MemberReport::default()),
        // A member that refuses, because it is overloaded or has no such service, can be reached.
        Outcome::NotExecuted(no) => matches!(no.why(), Why::Refused(_)).then(MemberReport::default),
        Outcome::Unknown(_) => None,
    }
}

/// Adds what members have passed on to their own answers.
pub fn unfold(view: &View, answers: Answers) -> Answers {
    let ids = ids(view);
    let mut all = Answers::new();
    for (id, mut report) in answers {
        for (name, mut other) in std::mem::take(&mut report.asked) {
            // The clock was compared with that of the member that has asked.
            if let Some((other, asker)) = other.basics.as_mut().zip(report.basics.as_ref()) {
                other.clock_offset_ms += asker.clock_offset_ms;
            }
            if let Some(id) = ids.get(&*name) {
                all.insert(*id, other);
            }
        }
        all.insert(id, report);
    }
    all
}

/// The question to all members about themselves.
pub fn question() -> Question {
    Question { neighbours: true, ..Question::default() }
}

/// The members that this one has to ask before it can answer a question.
pub fn ask_first(view: &View, question: &Question, period: Duration) -> Round {
    let ids = ids(view);
    let known = |names: &[String], most| -> Vec<NodeId> {
        names.iter().filter_map(|name| ids.get(&**name).copied()).take(most).collect()
    };
    let tried = known(&question.reach, REACH_MAX).into_iter().chain(neighbours(view, question));
    let mut questions: BTreeMap<NodeId, Question> = tried.map(|id| (id, Question::default())).collect();
    let passed_on = Question { ask: Vec::new(), reach: Vec::new(), neighbours: false, ..question.clone() };
    questions.extend(known(&question.ask, ASKED_MAX).into_iter().map(|id| (id, passed_on.clone())));
    questions.remove(&view.me().node);
    Round { after: Duration::ZERO, timeout: timeout_for(period, NESTED_WITHIN), questions }
}

/// The members after this one in the order of ids, if it is to try them. So each member has neighbours that try it.
fn neighbours(view: &View, question: &Question) -> Vec<NodeId> {
    let others = others(view);
    let next = others.partition_point(|id| *id < view.me().node);
    let tries = question.neighbours && others.len() <= SMALL_CLUSTER_MAX;
    let count = if tries { others.len().min(NEIGHBOURS) } else { 0 };
    others.iter().cycle().skip(next).take(count).copied().collect()
}

/// Puts a question once more to those that have not answered it: to each itself, or through members that have if there are too
/// many. A member that was to ask others may be the only silent one of them.
pub fn ask_missing(view: &View, question: &Question, answers: &Answers, period: Duration) -> Round {
    let missing: Vec<NodeId> = others(view).into_iter().filter(|id| !answers.contains_key(id)).collect();
    let helpers: Vec<NodeId> = reports(view, answers).map(|(id, _)| id).take(ASKED_MAX).collect();
    let questions = if missing.len() <= ASKED_MAX || helpers.is_empty() {
        missing.into_iter().take(ASKED_MAX).map(|id| (id, question.clone())).collect()
    } else {
        let groups = missing.chunks(missing.len().div_ceil(helpers.len()));
        let ask = groups.map(|group| group.iter().filter_map(|id| name(view, *id)).collect());
        let questions = ask.map(|ask| Question { ask, ..question.clone() });
        helpers.into_iter().zip(questions).collect()
    };
    Round { after: Duration::ZERO, timeout: timeout_for(period, ANSWER_WITHIN), questions }
}

/// The second round, if the answers of the first leave something open. `answers` include those of the asking node.
///
/// - Members that have not answered are asked once more, and a few others say whether they reach them.
/// - Members that have not reached another one try again. A new connection may take longer than the first round.
/// - One of each group with the same view says what it believes.
pub fn second_round(view: &View, answers: &Answers, period: Duration) -> Option<Round> {
    let mut round = ask_missing(view, &question(), answers, period);
    let missing = others(view).into_iter().filter(|id| !answers.contains_key(id));
    // First those that were asked by this node itself: the others may only have been behind a silent one.
    let asked = ask_all(view, &question(), period).questions;
    let mut silent: Vec<NodeId> = missing.collect();
    silent.sort_by_key(|id| !asked.contains_key(id));
    let silent: Vec<String> = silent.iter().take(SILENT_MAX).filter_map(|id| name(view, *id)).collect();
    if !silent.is_empty() {
        let helpers = reports(view, answers).take(HELPERS);
        for (id, _) in helpers {
            round.questions.entry(id).or_default().reach.extend(silent.clone());
        }
    }
    for (id, report) in reports(view, answers).take(ASKED_MAX) {
        let unreachable = report.unreachable.iter().filter(|there| there.port == CALLS).map(|there| &there.name);
        let mut names = unreachable.chain(&report.suspects).cloned().peekable();
        if names.peek().is_some() {
            let reach = &mut round.questions.entry(id).or_default().reach;
            reach.extend(names);
            reach.sort();
            reach.dedup();
        }
    }
    let groups = groups(answers);
    if groups.len() > 1 {
        let elsewhere = groups.values().filter(|group| !group.contains(&view.me().node)).take(VIEWS_MAX);
        for group in elsewhere {
            round.questions.entry(group[0]).or_default().beliefs = true;
        }
        round.after = timeout_for(period, VIEWS_SETTLE);
    }
    (!round.questions.is_empty()).then_some(round)
}

/// The reports of the other members.
fn reports<'a>(view: &View, answers: &'a Answers) -> impl Iterator<Item = (NodeId, &'a Report)> {
    let me = view.me().node;
    answers.iter().filter_map(|(id, report)| Some((*id, report.basics.as_ref()?))).filter(move |(id, _)| *id != me)
}

/// What both rounds say of the cluster. `view` is the current one.
pub fn conclude(view: &View, mut first: Answers, second: Answers, dead: Vec<Death>, expected: usize) -> Survey {
    let (second, again): (Answers, Answers) =
        unfold(view, second).into_iter().partition(|(id, _)| first.contains_key(id));
    first.extend(again);
    let me = view.me().node;
    let ids = ids(view);
    let answered: BTreeSet<NodeId> = first.keys().copied().collect();
    let was_asked_here =
        |name: &String| answered.len() <= SMALL_CLUSTER_MAX && ids.get(&**name).is_some_and(|id| answered.contains(id));
    for (id, report) in first.iter_mut().filter_map(|(id, report)| Some((id, report.basics.as_mut()?))) {
        // What a member has not reached twice, it cannot reach. A suspicion may be left from an earlier time.
        let later = second.get(id).and_then(|report| report.basics.as_ref());
        let reaches = |name: &String| match later {
            _ if *id == me => was_asked_here(name).then_some(true),
            later => later.and_then(|later| later.reached.get(name).copied()),
        };
        let is_sure = |name: &String| reaches(name) == Some(false) || *id == me && reaches(name).is_none();
        report.suspects.retain(|name| reaches(name) != Some(true));
        report.findings.retain(|finding| !has_joined(view, finding));
        report.unreachable.retain(|there| there.port != CALLS || is_sure(&there.name));
    }
    let views = compare_views(view, &first, &second);
    let reached_here =
        first.get(&me).and_then(|report| report.basics.as_ref()).map(|own| own.reached.clone()).unwrap_or_default();
    let shares = view.value_ring().shares();
    let present = view.members().filter(|member| member.state.is_present());
    let members = present.map(|member| {
        let id = member.record.id();
        let profile = member.record.profile();
        let mut seen = SurveyedMember {
            name: profile.name.to_string(),
            state: member.state,
            phase: member.record.phase(),
            share: shares.get(&id).copied().unwrap_or_default(),
            seat: Seat { weight: profile.weight, zone: profile.zone.clone() },
            has_weight: member.record.service_weight() > 0,
            is_first_process: member.incarnation.boot == 1,
            calls: profile.calls.to_string(),
            answered: first.contains_key(&id),
            report: first.remove(&id).unwrap_or_default(),
            reached_by: BTreeMap::new(),
        };
        seen.report.impairment = member.record.impairment();
        if seen.report.release.is_none() {
            seen.report.release = infer_release(&seen, member.record.formats()).map(Into::into);
        }
        if !seen.answered {
            let helpers =
                second.iter().filter_map(|(helper, report)| Some((name(view, *helper)?, report.basics.as_ref()?)));
            let tried = helpers.filter_map(|(helper, report)| Some((helper, *report.reached.get(&seen.name)?)));
            let has_reached = reached_here.get(&seen.name).copied().unwrap_or(false);
            seen.reached_by = tried.chain(name(view, me).map(|me| (me, has_reached))).collect();
        }
        seen
    });
    let mut members: Vec<SurveyedMember> = members.collect();
    members.sort_by(|one, other| one.name.cmp(&other.name));
    Survey { me: name(view, me).unwrap_or_default(), members, dead, views, expected, required: expected }
}

impl Report {
    /// What a member says of the others: its view, whom it suspects, and whom it cannot connect to, by port.
    pub fn of_others(view: &View, unreached: &[(&str, Vec<Peer>)]) -> Self {
        // Failures at an address that a member had before do not count.
        let is_present = |peer: &&Peer| {
            view.member(peer.id).is_some_and(|member| member.state.is_present() && member.record.peer() == **peer)
        };
        let unreachable = unreached.iter().flat_map(|(port, peers)| {
            let there = peers.iter().filter(is_present).filter_map(|peer| name(view, peer.id));
            there.map(|name| Unreachable { name, port: (*port).into(), for_s: None })
        });
        let suspects = view.members().filter(|member| member.state == State::Suspect);
        Self {
            view: format!("{:032x}", view.digest()),
            suspects: suspects.map(|member| member.record.profile().name.to_string()).collect(),
            unreachable: unreachable.collect(),
            ..Self::default()
        }
    }

    /// Notes members that this one has reached for calls, although their answers come too late.
    pub fn note_late(&mut self, view: &View, late: &BTreeSet<NodeId>) {
        let names: BTreeSet<String> = late.iter().filter_map(|id| name(view, *id)).collect();
        self.unreachable.retain(|there| there.port != CALLS || !names.contains(&there.name));
        self.reached.extend(names.into_iter().map(|name| (name, true)));
    }
}

impl MemberReport {
    /// Adds what other members have answered, which this one [had to ask](ask_first).
    pub fn add(&mut self, view: &View, question: &Question, mut answers: Answers) {
        let basics = self.basics.get_or_insert_default();
        let ids = ids(view);
        let answers_of = |name: &String| ids.get(&**name).is_some_and(|id| answers.contains_key(id));
        let tried = question.reach.iter().filter(|name| ids.contains_key(&***name)).take(REACH_MAX);
        basics.reached = tried.map(|name| (name.clone(), answers_of(name))).collect();
        basics.unreachable.retain(|there| there.port != CALLS || !answers_of(&there.name));
        let silent = neighbours(view, question).into_iter().filter(|id| !answers.contains_key(id));
        let silent = silent.filter_map(|id| name(view, id));
        basics.unreachable.extend(silent.map(|name| Unreachable { name, port: CALLS.into(), for_s: None }));
        basics.unreachable.sort();
        basics.unreachable.dedup();
        let asked = question.ask.iter().filter_map(|name| Some((name.clone(), answers.remove(ids.get(&**name)?)?)));
        self.asked = asked.collect();
    }
}

/// Whether a finding is about a connection that was refused before the node at its other end joined.
fn has_joined(view: &View, finding: &Finding) -> bool {
    let about = finding.about.as_deref().and_then(|about| about.parse::<SocketAddr>().ok());
    finding.kind == "handshake_refused"
        && view.members().filter(|member| member.state.is_present()).any(|member| {
            let profile = member.record.profile();
            about.is_some_and(|about| [profile.gossip, profile.calls].contains(&about))
        })
}

/// The members that are present in a view.
pub fn beliefs(view: &View) -> BTreeMap<String, String> {
    let present = view.members().filter(|member| member.state.is_present());
    // Suspicions are opinions of single members, and do not count as a difference.
    present.map(|member| (member.record.profile().name.to_string(), "alive".into())).collect()
}

/// The present members other than this node, in the order of ids.
fn others(view: &View) -> Vec<NodeId> {
    let others = view.members().filter(|member| member.state.is_present() && member.record.id() != view.me().node);
    others.map(|member| member.record.id()).collect()
}

fn name(view: &View, id: NodeId) -> Option<String> {
    view.member(id).map(|member| member.record.profile().name.to_string())
}

fn ids(view: &View) -> BTreeMap<&str, NodeId> {
    view.members().map(|member| (member.record.profile().name.as_str(), member.record.id())).collect()
}

/// The members that report, by the digests of their views.
fn groups(answers: &Answers) -> BTreeMap<&str, Vec<NodeId>> {
    let mut groups: BTreeMap<&str, Vec<NodeId>> = BTreeMap::new();
    let reports = answers.iter().filter_map(|(id, report)| Some((id, report.basics.as_ref()?)));
    for (id, report) in reports {
        groups.entry(&report.view).or_default().push(*id);
    }
    groups
}

fn compare_views(view: &View, first: &Answers, second: &Answers) -> Vec<ViewGroup> {
    let me = view.me().node;
    let here = beliefs(view);
    let mut merged: Vec<ViewGroup> = Vec::new();
    for (digest, group) in groups(first) {
        let second =
            |id| second.get(id).and_then(|report| report.basics.as_ref()).filter(|report| !report.beliefs.is_empty());
        let asked = group.iter().find_map(second);
        let theirs = match asked {
            Some(report) if !group.contains(&me) => &report.beliefs,
            _ => &here,
        };
        let all: BTreeSet<&String> = theirs.keys().chain(here.keys()).collect();
        let differs = all.into_iter().filter(|name| theirs.get(*name) != here.get(*name));
        let differences: Vec<Difference> = differs
            .map(|name| Difference {
                name: name.clone(),
                state: theirs.get(name).cloned(),
                here: here.get(name).cloned(),
            })
            .collect();
        let members: Vec<String> = group.iter().filter_map(|id| name(view, *id)).collect();
        // The views may have become equal meanwhile.
        match merged.iter_mut().find(|group| group.differences == differences) {
            Some(group) => group.members.extend(members),
            None => merged.push(ViewGroup { view: digest.into(), members, differences }),
        }
    }
    for group in &mut merged {
        group.members.sort();
    }
    merged.sort_by_key(|group| !group.differences.is_empty());
    merged
}
