//! Nodes that ask all members how they are, as `swimring status` does. The questions travel as calls.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use swimring::Outcome;
use swimring::forwarder::CallSpec;
use swimring::proto::control::ControlEvent;
use swimring::proto::diagnosis::{Death, Problem, Situation};
use swimring::proto::losses::{Losses, Lost};
use swimring::proto::report::{CallCounts, DataCounts, Question, Report};
use swimring::proto::survey::{self, Answers, Round};
use swimring::test_kit::driven;
use swimring_membership::{Instant, NodeId, Settings};

use super::calls::{CallInput, call_of};
use crate::checks::Property;
use crate::network::Traffic;
use crate::network::connections::Process;
use crate::world::{World, WorldEvent};

/// The number of the call comes before a question and before its answer, as before all bodies.
const NUMBER_BYTES: usize = size_of::<u64>();
/// From this size on, bodies fill the links of slow networks.
const LARGE_BODY_BYTES: usize = 16 << 10;
/// The time of day of all nodes, in milliseconds since 1970.
const CLOCK_MS: u64 = 1_767_225_600_000;
const YEAR_S: u64 = 365 * 86_400;
/// How long it may take until a node knows how the cluster is, unless two probe periods are longer.
const LONGEST: Duration = Duration::from_secs(2);

/// What a node found out about the cluster, and what that cost it.
#[derive(Clone, Debug, Serialize)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Status {
    /// The node that asked, counted from 1.
    pub node: usize,
    /// When it began, in seconds of world time.
    pub at_s: f64,
    /// How long that took, in milliseconds.
    pub took_ms: f64,
    /// The bytes that the node sent and received meanwhile, gossip included.
    pub bytes: u64,
    /// The members that it knows.
    pub members: usize,
    /// Those that answered, itself included.
    pub answered: usize,
    /// What an operator reads first.
    pub summary: String,
    /// All problems, the most important first.
    pub problems: Vec<Problem>,
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, at_s, took_ms, bytes, members, answered, summary, .. } = self;
        write!(
            f,
            "at {at_s:.0} s, n{node} says: {summary} ({answered} of {members} members answered within {took_ms:.1} ms, for \
             {:.1} KB)",
            *bytes as f64 / 1e3
        )
    }
}

/// What nodes ask each other, and what they found out.
#[derive(Debug, Default)]
pub(crate) struct Statuses {
    found: Vec<Status>,
    rounds: Vec<Asking>,
    /// The round to which each call belongs, and the node that it asks.
    calls: BTreeMap<u64, (usize, NodeId)>,
    /// What members have learned that others asked, by the runs of their handlers.
    learned: BTreeMap<u64, Answers>,
    /// The members that each process has declared dead.
    lost: BTreeMap<Process, Losses<Instant>>,
}

/// A round of questions of one node.
#[derive(Debug)]
struct Asking {
    process: Process,
    questions: BTreeMap<NodeId, Question>,
    timeout: Duration,
    /// How many have been asked and have not answered.
    open: usize,
    answers: Answers,
    purpose: Purpose,
}

#[derive(Clone, Debug)]
enum Purpose {
    /// The node has to answer a question itself: the run of its handler, the call, and when it began to ask others.
    Answer(u64, u64, Instant),
    /// The node wants to know how the cluster is. Holds when it began, its traffic until then, and the answers of the first
    /// round once that is over.
    Status(Instant, Traffic, Option<Answers>),
}

impl Statuses {
    /// Whether a call asks a member how it is.
    pub(crate) fn has_asked(&self, call: u64) -> bool {
        self.calls.contains_key(&call)
    }
}

impl World {
    /// What nodes found out when they asked all members, in the order in which they ended.
    pub fn statuses(&self) -> &[Status] {
        &self.statuses.found
    }

    /// Lets a node ask all members.
    pub(crate) fn ask_status(&mut self, index: usize) {
        if let Some(whole) = &self.hosts[index].whole {
            let began = self.now;
            let before = self.network.traffic[index];
            let expected = self.plan.world.nodes;
            return whole.ask(|node| async move {
                super::whole::Report::Surveyed(
                    began,
                    before,
                    Box::new(driven::survey_with_summary(&node, expected).await),
                )
            });
        }
        let round = survey::ask_all(&self.view(index), &survey::question(), self.probe_period());
        self.start_round(index, round, Purpose::Status(self.now, self.network.traffic[index], None));
    }

    fn start_round(&mut self, index: usize, round: Round, purpose: Purpose) {
        let Round { after, timeout, questions } = round;
        let process = self.hosts[index].process();
        self.statuses.rounds.push(Asking { process, questions, timeout, open: 0, answers: Answers::new(), purpose });
        self.schedule(self.now + after, WorldEvent::Ask(self.statuses.rounds.len() - 1));
    }

    /// Asks the members of a round, or ends it if all have answered or let their time pass.
    pub(crate) fn go_on_asking(&mut self, number: usize) {
        let asking = &mut self.statuses.rounds[number];
        let process = asking.process;
        let timeout = asking.timeout;
        let index = process.host;
        if self.hosts[index].process() != process || !self.hosts[index].is_up() {
            return;
        }
        let questions = std::mem::take(&mut asking.questions);
        asking.open += questions.len();
        for (node, question) in questions {
            let call = self.record_question(self.now + timeout);
            self.statuses.calls.insert(call, (number, node));
            let spec = CallSpec { deadline: self.hosts[index].local(self.now + timeout), idempotent: true };
            let body = serde_json::to_vec(&question).expect("a question can be written");
            self.deliver_call(process, CallInput::Question(call, node, spec, body));
        }
        if self.statuses.rounds[number].open == 0 {
            self.end_round(number);
        }
    }

    fn end_round(&mut self, number: usize) {
        let asking = &mut self.statuses.rounds[number];
        let index = asking.process.host;
        let purpose = asking.purpose.clone();
        let answers = std::mem::take(&mut asking.answers);
        match purpose {
            Purpose::Answer(run, call, began) => {
                self.note_handled(call, self.now.since(began));
                self.statuses.learned.insert(run, answers);
                self.on_handler_done(index, run);
                self.pump_calls(index);
            }
            Purpose::Status(began, before, None) => {
                let view = self.view(index);
                let mut first = survey::unfold(&view, answers);
                first.insert(view.me().node, Some(self.report_of(index)));
                let round = survey::second_round(&view, &first, self.probe_period()).unwrap_or_default();
                self.start_round(index, round, Purpose::Status(began, before, Some(first)));
            }
            Purpose::Status(began, before, Some(first)) => {
                let view = self.view(index);
                let present = survey::beliefs(&view);
                let lost = self.statuses.lost.get(&self.hosts[index].process()).into_iter().flat_map(Losses::iter);
                let lost = lost.filter(|lost| !lost.is_back).map(|Lost { loss, at, .. }| Death {
                    name: loss.name.to_string(),
                    ago_s: self.now.since(*at).as_secs(),
                    by: loss.by.iter().map(ToString::to_string).collect(),
                });
                let dead = lost.filter(|death| !present.contains_key(&death.name)).collect();
                let situation = survey::conclude(&view, first, answers, dead, self.plan.world.nodes);
                self.note_status(index, began, before, &situation, situation.summary(&situation.problems()));
            }
        }
    }

    pub(super) fn note_status(
        &mut self,
        index: usize,
        began: Instant,
        before: Traffic,
        situation: &Situation,
        summary: String,
    ) {
        let bytes = |traffic: Traffic| traffic.sent.bytes + traffic.received.bytes;
        let problems = situation.problems();
        let status = Status {
            node: index + 1,
            at_s: began.as_nanos() as f64 / 1e9,
            took_ms: self.now.since(began).as_secs_f64() * 1e3,
            bytes: bytes(self.network.traffic[index]) - bytes(before),
            members: situation.members.len(),
            answered: situation.members.iter().filter(|member| member.answered).count(),
            summary,
            problems,
        };
        self.say(|| status.to_string());
        self.check_status(index, &status);
        self.statuses.found.push(status);
    }

    fn probe_period(&self) -> Duration {
        Settings::preset(self.plan.world.preset).probe_period
    }

    fn check_status(&mut self, index: usize, status: &Status) {
        let longest = LONGEST.max(self.probe_period() * 2);
        let on_time = status.took_ms <= longest.as_secs_f64() * 1e3 || self.may_be_late(index);
        self.check(index, Property::D1, on_time, || format!("knows how the cluster is after {:.0} ms", status.took_ms));
        let core = self.core.as_ref().filter(|core| core.binary_search(&index).is_ok());
        // Questions may wait for long behind large bodies.
        let is_free = self.plan.load.as_ref().is_none_or(|load| load.body < LARGE_BODY_BYTES);
        if core.is_none() || !self.is_settled() || !is_free {
            return;
        }
        // The members outside the core are dead, and may have taken values with them.
        let expected = ["dead", "missing", "values_lost"];
        let found = status.problems.iter().filter(|problem| !expected.contains(&&*problem.kind));
        let found: Vec<&String> = found.map(|problem| &problem.text).collect();
        self.check(index, Property::D1, found.is_empty() && status.answered == status.members, || {
            format!("finds {found:?} in a healthy cluster: {status}")
        });
    }

    /// A call that may have asked a member has ended.
    pub(crate) fn on_member_asked(&mut self, call: u64, outcome: &Outcome<Arc<[u8]>>) {
        let Some(&(number, node)) = self.statuses.calls.get(&call) else { return };
        let asking = &mut self.statuses.rounds[number];
        asking.open -= 1;
        let answer = survey::answer_of(outcome, |body| serde_json::from_slice(&body[NUMBER_BYTES..]).ok());
        asking.answers.extend(answer.map(|report| (node, report)));
        self.schedule(self.now, WorldEvent::Ask(number));
    }

    /// The answer of a member to the question in `body`, which also begins with the number of the call. `None`: it has to ask
    /// others first, and will run again.
    pub(crate) fn answer_question(&mut self, index: usize, run: u64, body: &[u8]) -> Option<Vec<u8>> {
        let (number, question) = body.split_at(NUMBER_BYTES);
        let question: Question = serde_json::from_slice(question).expect("a simulated node has asked it");
        let view = self.view(index);
        let learned = self.statuses.learned.remove(&run);
        let round = survey::ask_first(&view, &question, self.probe_period());
        if learned.is_none() && !round.questions.is_empty() {
            self.start_round(index, round, Purpose::Answer(run, call_of(body), self.now));
            return None;
        }
        let mut report = self.report_of(index);
        if question.beliefs {
            report.beliefs = survey::beliefs(&view);
        }
        report.add(&view, &question, learned.unwrap_or_default());
        let mut answer = number.to_vec();
        serde_json::to_writer(&mut answer, &report).expect("a report can be written");
        Some(answer)
    }

    /// What a member says of itself.
    fn report_of(&mut self, index: usize) -> Report {
        let view = self.view(index);
        let host = &self.hosts[index];
        let Some(control) = &host.control else { return Report::default() };
        let Some(app) = &host.app else { return Report::default() };
        let now = host.local(self.now);
        let unreached =
            [("gossip", control.unreached(now).into_iter().collect()), ("calls", app.peers.unreached(now).collect())];
        let empty = DataCounts { entries_max: 1_000_000, bytes_max: 1 << 30, ..DataCounts::default() };
        // The counts and the certificate say nothing here. They make the answer as long as a real one.
        Report {
            release: env!("CARGO_PKG_VERSION").into(),
            clock_ms: CLOCK_MS,
            calls: CallCounts { ok: CLOCK_MS, ..CallCounts::default() },
            data: Some(empty),
            certificate_expires: "2027-01-01T00:00:00Z".into(),
            certificate_expires_s: CLOCK_MS / 1_000 + YEAR_S,
            certificate_lasts_s: YEAR_S,
            authority: "0".repeat(12),
            trusts: vec!["0".repeat(12)],
            ..Report::of_others(&view, &unreached)
        }
    }

    /// Notes which members a host considers dead.
    pub(crate) fn note_losses(&mut self, index: usize, event: &ControlEvent) {
        let held = self.statuses.lost.entry(self.hosts[index].process()).or_default();
        match event {
            ControlEvent::Lost(loss) => held.note(self.now, loss.clone()),
            ControlEvent::Membership(event) => held.handle_event(event),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Plan;

    /// What the first node finds out, at 60 s and later, in a cluster of `nodes` to which `steps` happen.
    fn found(nodes: usize, steps: &str) -> Vec<Status> {
        let text = format!(
            "plan 1\nworld nodes={nodes} seeds=3 formed=yes arcs=2^12 limits=shipped\n{steps}\nquiet at 90s core=100%"
        );
        let mut world = World::new(Plan::parse(&text).expect("the plan is valid"), 1);
        world.run(Some(Duration::from_secs(80)));
        assert_eq!(world.findings.violations, []);
        world.statuses().to_vec()
    }

    #[test]
    #[ignore = "slow"]
    fn a_thousand_members_answer_within_a_megabyte_and_two_seconds() {
        for status in found(1_000, "at 5s status n1\nat 6s status n1") {
            assert_eq!(status.members, 1_000, "{status}");
            assert_eq!(status.answered, 1_000, "{status}");
            assert!(status.bytes <= 1_000_000 && status.took_ms < 2_000.0, "{status}");
        }
    }

    #[test]
    fn a_silent_member_hides_no_other_one() {
        for nodes in [20, 200] {
            // Several of these would ask others for the first node in the larger cluster.
            let found = found(nodes, "at 60s pause nodes(n2 n3 n4 n5 n6 n7 n8 n9) for 10s\nat 60s status n1");
            assert_eq!(found[0].answered, nodes - 8, "{}", found[0]);
            assert!(found[0].took_ms < 2_000.0, "{}", found[0]);
        }
    }

    #[test]
    fn the_first_line_names_the_member_and_the_cause() {
        let first = |steps: &str| found(7, steps).pop().expect("the node has asked").summary;
        assert_eq!(first("at 60s status n1"), "all well: 7 members, no values are stored");
        let closed = first("at 20s firewall n3 only calls for 60s\nat 60s status n1");
        assert!(closed.starts_with("n3 cannot be reached for calls at 10.0.0.3:7947"), "{closed}");
        let path = first("at 20s oneway n3 -> n5 for 60s\nat 75s status n1");
        assert_eq!(path, "n3 and n5 cannot reach each other, though both answer other members");
        let dead = first("at 20s crash n4\nat 60s status n1");
        assert!(dead.starts_with("n4 is dead"), "{dead}");
        let left = first("at 10s crash n4 ; restart after=20s\nat 45s leave n4\nat 70s status n1");
        assert_eq!(left, "6 of 7 expected members are here", "it came back before it left");
    }

    #[test]
    #[ignore = "slow"]
    fn the_first_line_says_whether_a_crash_has_lost_values() {
        let first = |steps: &str| {
            let data = "data rate=2 keys=200 copies=1";
            found(5, &format!("{data}\n{steps}")).pop().expect("the node has asked").summary
        };
        let one = first("at 40s crash n4\nat 60s status n1");
        assert!(one.ends_with("no value was lost"), "{one}");
        let two = first("at 40s crash nodes(n3 n4)\nat 60s status n1");
        assert_eq!(two, "n3 and n4 have crashed or are cut off, and some values may be missing");
        let apart = first("at 30s crash n3\nat 45s crash n4\nat 60s status n1");
        assert!(apart.contains("no value was lost"), "{apart}");
        let cut_off = first("at 20s cut isolate n1 for 20s\nat 60s status n1");
        assert_eq!(cut_off, "all well: 5 members, every value has its copies");
    }
}
