//! The commands for plans of version 2. Only the program `swimring-sim` uses this module.

#![expect(clippy::exhaustive_enums, clippy::exhaustive_structs, reason = "not a part of the released surface")]

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use serde_json::json;
pub use swimring::test_kit::incident::script::Script;

pub use self::demo::Demo;
pub use self::sweep::{Scripts, Sweep};
use super::shrink::Reduction;
use super::text;
use crate::incident::findings::Violation;
use crate::incident::history::History;
use crate::incident::impact::Impact;
use crate::incident::page::{Heading, page};
pub use crate::incident::verdicts::{Standing, Verdicts};
use crate::incident::{Incident, profiles};
use crate::world::{Verdict, World};

mod demo;
pub(super) mod sweep;

pub const PROFILES: &[&str] = &profiles::NAMES;
/// The name of each profile, and a line that says what it draws.
pub const PROFILE_DESCRIPTIONS: &[(&str, &str)] = profiles::descriptions::DESCRIPTIONS;

/// A run that has ended.
#[derive(Debug)]
pub struct Run(Incident);

/// The verdicts on safety and availability of a `plan 1`.
pub fn verdicts_of(world: &World) -> Verdicts {
    world.verdicts()
}

/// Reads a plan that the simulator can run by itself.
pub fn parse(text: &str) -> Result<Script, String> {
    let script = Script::parse(text).map_err(|error| error.to_string())?;
    if script.nodes.is_empty() {
        return Err("line 1: the plan has no nodes: add a line such as `nodes 3`".into());
    }
    Ok(script)
}

impl Run {
    pub fn new(script: &Script, seed: u64) -> Self {
        Self(Incident::run(script, seed))
    }

    /// `None` if the file is no [`trace`](Self::trace).
    pub fn read(path: &Path) -> Option<Self> {
        let text = std::fs::File::open(path).and_then(text::read).ok()?;
        serde_json::from_str(&text).ok().map(Self)
    }

    /// The whole run, as one line of JSON.
    pub fn trace(&self) -> String {
        json!(self.0).to_string() + "\n"
    }

    fn headline(&self, impact: &Impact) -> String {
        match self.0.verdict() {
            Verdict::Clean if impact.total.is_noticeable() => "the guarantees held, with impact".into(),
            Verdict::Clean => "the guarantees held".into(),
            _ => format!("violation of {}", self.0.findings.oracle()),
        }
    }

    pub fn page(&self) -> String {
        let history = &self.0.history;
        page(&self.heading(&self.headline(&Impact::of(history))), history)
    }

    fn heading<'a>(&'a self, verdict: &'a str) -> Heading<'a> {
        let Incident { plan, seed, findings, .. } = &self.0;
        let violations = findings.violations.iter().map(ToString::to_string).collect();
        let rules = findings
            .rules
            .iter()
            .map(|(rule, count)| [rule.to_string(), count.to_string(), rule.sentence().into()])
            .collect();
        Heading { verdict, promises: Some(self.0.verdicts().to_string()), seed: *seed, plan, violations, rules }
    }

    /// Prints the verdict and the impact. Returns the exit code.
    pub fn print(&self, json: bool) -> ExitCode {
        let impact = Impact::of(&self.0.history);
        if json {
            self.print_json(&impact)
        } else {
            self.print_text(&impact)
        }
        ExitCode::from(self.0.verdict().exit_code())
    }

    fn print_json(&self, impact: &Impact) {
        let Incident { findings, history, .. } = &self.0;
        let names = Vec::from_iter(history.all_nodes().into_iter().map(|node| history.name(node)));
        let violations = findings.violations.iter().map(|violation| {
            let words = Vec::from_iter(violation.message.split(|letter: char| !letter.is_alphanumeric()));
            let nodes = Vec::from_iter(names.iter().filter(|name| words.contains(&name.as_str())));
            json!({
                "oracle": violation.oracle,
                "at_ms": violation.at_ms,
                "nodes": nodes,
                "message": violation.message,
                "known_fault": violation.known_fault,
            })
        });
        let statuses = history.statuses.iter().filter(|status| !status.is_probe).map(|status| {
            json!({ "at_ms": status.time.start.as_millis(), "node": names[status.node], "summary": status.summary })
        });
        let answer = json!({
            "hash": self.0.hash,
            "verdict": self.0.verdict().name(),
            "safety": self.0.verdicts().safety,
            "availability": self.0.verdicts().availability,
            "impact": impact,
            "violations": Vec::from_iter(violations),
            "broken": findings.broken,
            "rules": findings.rules,
            "oracles": findings.checks,
            "undecided_keys": findings.undecided,
            "statuses": Vec::from_iter(statuses),
            "node_seconds": self.0.node_seconds(),
            "events": self.0.packets,
            "panic": self.0.panic,
        });
        say!("{answer}");
    }

    fn print_text(&self, impact: &Impact) {
        let Incident { findings, history, .. } = &self.0;
        say!(
            "{} ({} whole nodes, {} s, hash {})",
            self.headline(impact),
            history.zones.len(),
            history.end.as_secs(),
            self.0.hash
        );
        say!("{}", self.0.verdicts());
        say!("{impact}");
        for status in history.statuses.iter().filter(|status| !status.is_probe) {
            say!(
                "status of {} at {:.1} s: {}",
                history.name(status.node),
                status.time.start.as_secs_f64(),
                status.summary
            );
        }
        for (rule, count) in &findings.rules {
            say!("{}", rule.describe_uses(*count));
        }
        if !findings.undecided.is_empty() {
            say!(
                "{} keys have too many concurrent writes to decide linearizability: use more keys",
                findings.undecided.len()
            );
        }
        for violation in &findings.violations {
            say!("{violation}");
        }
        for (property, count) in &findings.broken {
            say!("{property} was violated {count} times: {}", property.sentence());
        }
        if !findings.broken.is_empty() && self.drifts_beyond_guarantees() {
            say!("a clock of this plan drifts by a tenth or more, and the guarantees of majority mode assume less");
        }
    }

    fn drifts_beyond_guarantees(&self) -> bool {
        const TENTH_PPM: u32 = 100_000;
        Script::parse(&self.0.plan).is_ok_and(|script| script.drift_ppm_max() >= TENTH_PPM)
    }

    /// One line for each event of the history, up to a time.
    pub fn log(&self, until: Option<Duration>) -> Vec<String> {
        let history = &self.0.history;
        let steps =
            history.steps.iter().flat_map(|step| step.periods.iter().map(|period| (period.start, step.text.clone())));
        let operations = history
            .operations
            .iter()
            .enumerate()
            .map(|(number, operation)| (operation.time.end, history.describe(number)));
        let statuses = history
            .statuses
            .iter()
            .map(|status| (status.time.end, format!("status of {}: {}", history.name(status.node), status.summary)));
        let mut events = Vec::from_iter(steps.chain(changes_of_nodes(history)).chain(operations).chain(statuses));
        events.sort_by_key(|(at, _)| *at);
        events.retain(|(at, _)| until.is_none_or(|until| *at <= until));
        events.iter().map(|(at, text)| format!("{:>9.3} s  {text}", at.as_secs_f64())).collect()
    }
}

fn changes_of_nodes(history: &History) -> Vec<(Duration, String)> {
    let mut changes =
        history.periods(|now| format!("the cluster is {}settled", if now.is_settled { "" } else { "not " }));
    for node in history.all_nodes() {
        changes.extend(history.periods(|now| {
            let state = &now.nodes[node];
            let marks = [
                (state.is_ready, ", ready"),
                (state.is_ejected, ", ejected"),
                (state.has_gap, ", has a gap"),
                (state.awaits_nodes, ", awaits nodes"),
            ];
            let marks = marks.map(|(holds, mark)| if holds { mark } else { "" }).concat();
            let present = Vec::from_iter(state.present.iter().map(|member| history.name(*member))).join(" ");
            format!("{}: {:?}{marks}, sees [{present}]", history.name(node), state.process)
        }));
    }
    changes.into_iter().map(|(period, text)| (period.start, text)).collect()
}

/// Shrinks a script while it violates a property for the same known fault, or for none. That is the property with the name
/// `oracle`, or else the first one, and a new violation goes before a known one. `None` if the script violates none.
pub fn shrink(script: &Script, seed: u64, oracle: Option<&str>, is_time_up: &dyn Fn() -> bool) -> Option<Reduction> {
    let findings = Incident::run(script, seed).findings;
    let mut violations = findings.new_violations().chain(&findings.violations);
    let kept = violations.find(|violation| oracle.is_none_or(|oracle| violation.oracle.to_string() == oracle))?;
    let property = kept.oracle;
    let is_alike = |violation: &Violation| violation.oracle == property && violation.known_fault == kept.known_fault;
    let fails = |smaller: &Script| {
        (!is_time_up()).then(|| Incident::run(smaller, seed).findings.violations.iter().any(is_alike))
    };
    let shrunk = crate::incident::shrink::shrink(script.clone(), fails);
    Some(Reduction {
        faults_before: script.steps.len(),
        faults_after: shrunk.script.steps.len(),
        nodes_before: script.nodes.len(),
        nodes_after: shrunk.script.nodes.len(),
        oracle: property.to_string(),
        runs: shrunk.runs,
        minimal: shrunk.is_minimal,
        plan: shrunk.script.to_string(),
    })
}
