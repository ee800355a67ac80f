//! Runs the scripts of many seeds, and adds up their violations, their impact and the rules that they have used.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use crate::incident::findings::{Property, Rule};
use crate::incident::impact::Impact;
use crate::incident::known_faults::KnownFault;
use crate::incident::script::{Measure, Script};
use crate::incident::verdicts::Tally;
use crate::incident::{Incident, profiles};
use crate::tools::determinism::{self, DeterminismError, Runs};
use crate::tools::progress::{FAILED, Progress, ProgressError, Step};
use crate::tools::scenarios::totals;

/// The most failures that are listed.
const FAILURES_MAX: usize = 100;

/// Where the script of a seed comes from.
#[derive(Clone, Debug)]
pub enum Scripts {
    /// One of [`PROFILES`](super::PROFILES).
    Profile(String),
    File(PathBuf, Box<Script>),
}

#[derive(Clone, Debug)]
pub struct Sweep {
    pub scripts: Scripts,
    pub seeds: Range<u64>,
    pub jobs: usize,
    /// Whether a plan passes if known faults explain all its violations.
    pub allows_known_faults: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(in crate::tools) struct Summary {
    profile: String,
    pub(in crate::tools) plans: u64,
    violations: u64,
    /// Always 0: a cluster that does not settle violates a property.
    nonconverged: u64,
    crashes: u64,
    #[serde(default)]
    broke: Tally,
    /// How many plans have met each known fault, and the lowest of their seeds.
    #[serde(default)]
    known_faults: BTreeMap<KnownFault, Sightings>,
    /// How many of the plans with violations have one that no known fault explains.
    #[serde(default)]
    new_violations: u64,
    /// Without the plans that only meet known faults, if the sweep allows these.
    failures: Vec<Failure>,
    /// The steps that have hit something, by their first word.
    faults: BTreeMap<String, u64>,
    pub(in crate::tools) oracles: BTreeMap<Property, u64>,
    /// How many plans have violated each property.
    broken: BTreeMap<Property, u64>,
    rules: BTreeMap<Rule, u64>,
    undecided_keys: usize,
    calls: u64,
    impact: BTreeMap<Measure, Distribution>,
    node_seconds: f64,
    wall_s: f64,
    totals: BTreeMap<String, u64>,
}

#[derive(Copy, Clone, Debug, Serialize, Deserialize)]
struct Sightings {
    plans: u64,
    first_seed: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Failure {
    seed: u64,
    /// The properties that did not hold, joined by `+`.
    oracle: String,
    replay: String,
    message: String,
    violations: Vec<String>,
    steps: Vec<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Distribution {
    median: u64,
    worst: u64,
    worst_seed: u64,
    /// How many plans have had each value.
    plans: BTreeMap<u64, u64>,
}

impl Scripts {
    pub fn script(&self, seed: u64) -> Script {
        match self {
            Self::Profile(profile) => profiles::draw(profile, seed),
            Self::File(_, script) => (**script).clone(),
        }
    }

    fn name(&self) -> String {
        match self {
            Self::Profile(profile) => profile.clone(),
            Self::File(path, _) => path.display().to_string(),
        }
    }

    fn replay(&self, seed: u64) -> String {
        match self {
            Self::Profile(profile) => {
                format!("swimring-sim plan --profile {profile} --seed {seed} | swimring-sim run - --seed {seed}")
            }
            Self::File(path, _) => format!("swimring-sim run {} --seed {seed}", path.display()),
        }
    }
}

impl Sweep {
    /// Like [`sweep::run`](crate::tools::sweep::run).
    pub fn run(&self, until_failure: bool, kept_in: Option<&Path>, json: bool) -> Result<ExitCode, ProgressError> {
        let digest = XxHash3_64::oneshot(self.scripts.script(0).to_string().as_bytes()) >> 32;
        let mut progress = Progress::read(kept_in, format!("a sweep of {} ({digest:08x})", self.scripts.name()))?;
        let kept = self.go_on(&mut progress, until_failure, kept_in);
        let summary = progress.sum;
        if json {
            say!("{}", serde_json::json!(summary));
        } else {
            summary.print();
        }
        let code = if summary.crashes > 0 { FAILED } else { u8::from(self.failed_in(&summary) > 0) };
        Ok(kept.map_or_else(|problem| problem.exit_code(), |()| ExitCode::from(code)))
    }

    pub(in crate::tools) fn go_on(
        &self,
        progress: &mut Progress<Summary>,
        until_failure: bool,
        kept_in: Option<&Path>,
    ) -> Result<(), ProgressError> {
        progress.sum.profile = self.scripts.name();
        let before = progress.sum.wall_s;
        let seeds = if until_failure && self.failed_in(&progress.sum) > 0 { 0..0 } else { self.seeds.clone() };
        let run = |seed| Incident::run(&self.scripts.script(seed), seed);
        progress.go_through(seeds, self.jobs, kept_in, run, |sum, seed, incident, now| {
            sum.add(&incident);
            if !self.allows_known_faults || incident.findings.new_violations().next().is_some() {
                sum.list_failure(&incident, self.scripts.replay(seed));
            }
            sum.wall_s = before + now;
            Step {
                say: None,
                remark: format!("{} failed, ", self.failed_in(sum)),
                is_enough: until_failure && self.failed_in(sum) > 0,
            }
        })
    }

    fn failed_in(&self, summary: &Summary) -> u64 {
        if self.allows_known_faults { summary.new_violations + summary.crashes } else { summary.failed() }
    }

    /// Like [`determinism::compare`], without flipped bits.
    pub fn compare_hashes(&self, expect: Option<&Path>, json: bool) -> Result<ExitCode, DeterminismError> {
        determinism::compare_runs(&self.runs(), expect, json, |_| Default::default())
    }

    /// Like [`determinism::write`].
    pub fn write_hashes(&self, path: &Path) -> Result<(), DeterminismError> {
        determinism::write_runs(&self.runs(), path)
    }

    fn runs(&self) -> Runs<'_> {
        let plans = match &self.scripts {
            Scripts::Profile(profile) => determinism::Plans::Profile(profile.clone()),
            Scripts::File(_, script) => determinism::Plans::Text(script.to_string()),
        };
        let hash = Box::new(|seed| Incident::run(&self.scripts.script(seed), seed).hash);
        Runs { plans, seeds: self.seeds.clone(), jobs: self.jobs, hash }
    }
}

fn add_up<K: Ord>(sums: &mut BTreeMap<K, u64>, counts: impl IntoIterator<Item = (K, u64)>) {
    for (key, count) in counts {
        *sums.entry(key).or_default() += count;
    }
}

impl Summary {
    pub(in crate::tools) fn failed(&self) -> u64 {
        self.violations + self.crashes
    }

    fn add(&mut self, incident: &Incident) {
        let Incident { findings, history, .. } = incident;
        let cost = Impact::of(history).total;
        self.plans += 1;
        self.broke.add(incident.verdicts());
        self.add_violations(incident);
        self.calls += cost.operations;
        self.node_seconds += incident.node_seconds();
        self.undecided_keys += findings.undecided.len();
        let faults = history.steps.iter().filter(|step| step.is_fault && step.has_hit);
        add_up(&mut self.faults, faults.filter_map(|step| Some((step.text.split(' ').next()?.to_owned(), 1))));
        add_up(&mut self.oracles, findings.checks.clone());
        add_up(&mut self.rules, findings.rules.clone());
        add_up(&mut self.broken, findings.broken.keys().map(|property| (*property, 1)));
        add_up(&mut self.totals, totals::of(history).into_iter().map(|(what, count)| (what.into(), count as u64)));
        for measure in Measure::ALL.iter().filter(|measure| **measure != Measure::Operations) {
            self.impact.entry(*measure).or_default().add(cost.measure(*measure), incident.seed);
        }
    }

    fn add_violations(&mut self, incident: &Incident) {
        if incident.panic.is_some() {
            self.crashes += 1;
            return;
        }
        self.violations += u64::from(!incident.findings.violations.is_empty());
        self.new_violations += u64::from(incident.findings.new_violations().next().is_some());
        for fault in incident.findings.known_faults() {
            let sightings = self.known_faults.entry(fault).or_insert(Sightings { plans: 0, first_seed: incident.seed });
            sightings.plans += 1;
            sightings.first_seed = sightings.first_seed.min(incident.seed);
        }
    }

    fn list_failure(&mut self, incident: &Incident, replay: String) {
        let findings = &incident.findings;
        let Some(first) = findings.new_violations().next().or(findings.violations.first()) else { return };
        let message = first.to_string();
        let violations = Vec::from_iter(findings.violations.iter().map(ToString::to_string));
        let steps = incident.plan.lines().map(str::to_owned).collect();
        self.failures.push(Failure {
            seed: incident.seed,
            oracle: incident.findings.oracle(),
            replay,
            message,
            violations,
            steps,
        });
        self.failures.sort_by_key(|failure| failure.seed);
        self.failures.truncate(FAILURES_MAX);
    }

    pub(in crate::tools) fn print(&self) {
        for Failure { seed, oracle, message, replay, .. } in &self.failures {
            say!("seed {seed}: {oracle}\n  {message}\n  {replay}");
        }
        let Self { plans, violations, crashes, node_seconds, wall_s, .. } = self;
        say!(
            "{plans} plans on whole nodes: {violations} violations, {crashes} crashes; {node_seconds:.0} node-seconds in {wall_s:.1} s"
        );
        say!("{}", self.broke);
        say!("plans with a violation that no known fault explains: {}", self.new_violations);
        for (fault, Sightings { plans, first_seed }) in &self.known_faults {
            say!("plans with the known fault {fault}: {plans} (seed {first_seed})");
        }
        let faults = Vec::from_iter(self.faults.iter().map(|(kind, count)| format!("{kind} {count}")));
        say!("faults that took effect: {}", faults.join(", "));
        say!("impact of a plan, of {} operations in all:", self.calls);
        for (measure, Distribution { median, worst, worst_seed, .. }) in &self.impact {
            let unit = if measure.is_time() { " ms" } else { "" };
            say!("  {:<12} median {median}{unit}, worst {worst}{unit} (seed {worst_seed})", measure.word());
        }
        say!("how often each rule has allowed an impact:");
        for rule in Rule::ALL {
            say!("  {rule:<20} {:>9}  {}", self.rules.get(rule).unwrap_or(&0), rule.sentence());
        }
        say!("how often each property was checked, and how many plans have violated it:");
        for property in Property::ALL {
            let [checks, broken] = [&self.oracles, &self.broken].map(|counts| counts.get(property).unwrap_or(&0));
            say!("  {property:<20} {checks:>9} {broken:>5}  {}", property.sentence());
        }
        if self.undecided_keys > 0 {
            say!("{} keys have too many concurrent writes to decide linearizability", self.undecided_keys);
        }
    }
}

impl Distribution {
    fn add(&mut self, value: u64, seed: u64) {
        // Of equal values the lowest seed stays, so that the order in which runs end does not matter.
        if self.plans.is_empty() || (value, self.worst_seed) > (self.worst, seed) {
            self.worst = value;
            self.worst_seed = seed;
        }
        *self.plans.entry(value).or_default() += 1;
        let mut values = self.plans.iter().flat_map(|(value, plans)| std::iter::repeat_n(*value, *plans as usize));
        self.median = values.nth(self.plans.values().sum::<u64>() as usize / 2).unwrap_or(value);
    }
}
