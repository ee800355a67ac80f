//! The `demo` command: one partition in both consistency modes, with what each side saw. It needs no plan file.

use std::path::Path;
use std::process::ExitCode;

use serde_json::{Value, json};
use swimring::test_kit::incident::explanation::Explanation;

use super::{Run, parse};
use crate::incident::impact::Impact;
use crate::incident::page::{Part, comparison};
use crate::tools::parallel;

/// The plan of "An incident in both modes" in `docs/incidents.md`.
const PLAN: &str = "\
plan 2
nodes 2 zone=east ; nodes 2 zone=cloud ; nodes 2 zone=west
link latency=30ms between zone:west others
data rate=50 keys=200
at 10s cut zone:east for 43s
";
const TITLE: &str = "A partition cuts off one of three sites for 43 s";
/// What the plan needs in addition for majority mode.
const MAJORITY_LINE: &str = "options --majority --expect 6";

#[derive(Debug)]
struct Mode {
    /// For `--json`.
    code: &'static str,
    name: &'static str,
    extra_line: &'static str,
}

const MODES: [Mode; 2] = [
    Mode { code: "default", name: "Default mode", extra_line: "" },
    Mode { code: "majority", name: "Majority mode", extra_line: MAJORITY_LINE },
];

/// The runs of both modes, after they have ended.
#[derive(Debug)]
pub struct Demo {
    seed: u64,
    runs: Vec<ModeRun>,
}

#[derive(Debug)]
struct ModeRun {
    mode: &'static Mode,
    run: Run,
    impact: Impact,
    headline: String,
}

impl Demo {
    /// Shows the plan, so that the user has something to read while it runs.
    pub fn print_plan() {
        say!("{TITLE}. The simulator runs this plan in virtual time:\n");
        say!("{PLAN}");
        say!("It runs it twice: as written, and in majority mode, which adds the line `{MAJORITY_LINE}`.");
        say!(
            "A verdict holds if the run costs no more than the mode's guarantees allow. Each `rule` names such a cost."
        );
        say!("The default mode allows stale reads and lost writes in a partition, and majority mode failed requests.");
    }

    /// Runs each mode on a thread of its own.
    pub fn run(seed: u64) -> Self {
        let indexes = Vec::from_iter(0..MODES.len() as u64);
        let run_mode = |index: u64| ModeRun::new(&MODES[index as usize], seed);
        let mut ended = Vec::new();
        parallel::each(&indexes, MODES.len(), run_mode, |index, run| {
            ended.push((index, run));
            true
        });
        ended.sort_by_key(|(index, _)| *index);
        Self { seed, runs: ended.into_iter().map(|(_, run)| run).collect() }
    }

    /// Prints the verdict of each mode, and what each side saw. Returns the exit code of the worse run.
    pub fn print(&self, json: bool) -> ExitCode {
        if json {
            let runs = Vec::from_iter(self.runs.iter().map(ModeRun::to_json));
            say!("{}", json!({ "seed": self.seed, "runs": runs }));
        } else {
            self.runs.iter().for_each(ModeRun::print);
        }
        let codes = self.runs.iter().map(|mode| mode.run.0.verdict().exit_code());
        ExitCode::from(codes.max().unwrap_or_default())
    }

    /// One page with both runs.
    pub fn page(&self) -> String {
        comparison(TITLE, &Vec::from_iter(self.runs.iter().map(ModeRun::part)))
    }

    /// Says what to try next, once the page is written to `report`.
    pub fn print_advice(report: &Path) {
        say!("\nOpen {} in a browser to see what each node believed, and which keys it claimed.", report.display());
        say!("Next, save the plan above as my.plan, change its sites or its fault, and run it:\n");
        say!("swimring-sim run my.plan --report my.html\n");
        say!(
            "In a clone, write `cargo run -p swimring-sim --` for `swimring-sim`. docs/incidents.md lists all faults."
        );
    }
}

impl ModeRun {
    fn new(mode: &'static Mode, seed: u64) -> Self {
        let script = parse(&format!("{PLAN}{}", mode.extra_line)).expect("the demo's plan is valid");
        let run = Run::new(&script, seed);
        let impact = Impact::of(&run.0.history);
        let headline = run.headline(&impact);
        Self { mode, run, impact, headline }
    }

    fn print(&self) {
        say!("\n== {}: {} ==", self.mode.name, self.headline);
        say!("{}", self.run.0.verdicts());
        say!("operations: {}", self.impact.total);
        for (rule, count) in &self.run.0.findings.rules {
            say!("{}", rule.describe_uses(*count));
        }
        for violation in &self.run.0.findings.violations {
            say!("{violation}");
        }
        say!("\n{}", Explanation::of(&self.run.0.history).to_string().trim_end());
    }

    fn to_json(&self) -> Value {
        let incident = &self.run.0;
        json!({
            "mode": self.mode.code,
            "plan": incident.plan,
            "hash": incident.hash,
            "verdict": incident.verdict().name(),
            "safety": incident.verdicts().safety,
            "availability": incident.verdicts().availability,
            "violations": Vec::from_iter(incident.findings.violations.iter().map(ToString::to_string)),
            "impact": self.impact,
            "explanation": Explanation::of(&incident.history),
        })
    }

    fn part(&self) -> Part<'_> {
        Part { name: self.mode.name, heading: self.run.heading(&self.headline), history: &self.run.0.history }
    }
}
