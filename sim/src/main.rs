//! The `swimring-sim` command: parses the arguments, runs the library, and prints what it finds.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::builder::{PossibleValue, PossibleValuesParser};
use clap::{Args, Parser, Subcommand, ValueEnum};
use swimring_sim::experiments::{self, Experiment};
use swimring_sim::plan::Plan;
use swimring_sim::plan::profile::Profile;
use swimring_sim::say;
use swimring_sim::tools::incidents::{self, Demo, Run, Script, Scripts, Sweep};
use swimring_sim::tools::mutants::{Mutant, Trial};
use swimring_sim::tools::scenarios;
use swimring_sim::tools::shrink::Reduction;
use swimring_sim::tools::sweep::{Extent, Source};
use swimring_sim::tools::{determinism, report, text};
use swimring_sim::world::recording::Recording;
use swimring_sim::world::{Verdict, World};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Ends the help of the program and of `run`. Its lines are short, because a narrow terminal would wrap them.
const EXAMPLE: &str = "\
Example: three sites in majority mode, of which one is cut off for 30 s.

  plan 2
  nodes 2 zone=east ; nodes 2 zone=west ; nodes 1 zone=witness
  options --majority --expect 5
  data rate=50 keys=200
  at 10s cut zone:west for 30s
  expect lost<=0

Save these lines as sites.plan, and run them:

  swimring-sim run sites.plan --report sites.html

`swimring-sim demo` needs no file. docs/incidents.md describes the plan language.";

/// Runs whole Swimring clusters in virtual time, deterministically.
#[derive(Parser)]
#[command(version, about, after_help = EXAMPLE)]
struct Cli {
    /// Prints JSON on standard output: one object, or one per line for `replay`.
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Runs a partition in both consistency modes, prints what each side saw, and writes a report. Start here.
    Demo {
        /// Writes both runs to this file as one HTML page.
        #[arg(long, value_name = "FILE", default_value = "partition.html")]
        report: PathBuf,
        /// The seed for all random choices.
        #[arg(long, default_value_t = 0)]
        seed: u64,
    },
    /// Runs one plan with one seed, and prints what it has cost the callers.
    #[command(after_help = EXAMPLE)]
    Run {
        /// The plan file, or `-` for standard input.
        plan: PathBuf,
        /// The seed for all random choices.
        #[arg(long, default_value_t = 0)]
        seed: u64,
        /// Writes the events of the run to this file, one JSON object per line, for the `report` command.
        #[arg(long)]
        trace: Option<PathBuf>,
        /// Writes the run to this file as an HTML page.
        #[arg(long)]
        report: Option<PathBuf>,
    },
    /// Runs a plan again and prints every event.
    Replay {
        /// The plan file, or `-` for standard input.
        plan: PathBuf,
        /// The seed for all random choices.
        #[arg(long)]
        seed: u64,
        /// Stops at this simulated time, such as `95s` or `95`.
        #[arg(long, value_parser = moment)]
        until: Option<Duration>,
    },
    /// Runs one plan for each seed in a range.
    Sweep {
        #[command(flatten)]
        plans: Plans,
        /// Stops at the first failure.
        #[arg(long)]
        until_failure: bool,
        /// Fails only for violations that no known fault explains. The others are still counted. Only plans of version 2 have known
        /// faults, which docs/guarantees.md lists.
        #[arg(long)]
        allow_known_faults: bool,
        /// Saves the results in this file. A later sweep with the same file skips the seeds that are done and adds its results.
        /// Use a new file after a code change.
        #[arg(long)]
        progress: Option<PathBuf>,
    },
    /// The earlier name of `sweep` for the profiles partitions, majority and disks.
    Scenarios {
        /// The family of scenarios. Each seed generates its own.
        #[arg(long, value_enum)]
        family: scenarios::Family,
        /// The seeds as a range A..B, without B.
        #[arg(long, value_parser = seeds)]
        seeds: std::ops::Range<u64>,
        /// How many scenarios to run in parallel.
        #[arg(long, default_value_t = 2)]
        jobs: usize,
        /// Stops at the first failure.
        #[arg(long)]
        until_failure: bool,
    },
    /// Checks that runs are reproducible: runs each seed here and in a second process, or compares with the hashes of another
    /// build. For plan 1, also checks that one flipped bit or one extra random draw changes the hash.
    Determinism {
        #[command(flatten)]
        plans: Plans,
        /// Compares with this file of hashes, which another build wrote with `--write`.
        #[arg(long)]
        expect: Option<PathBuf>,
        /// Only writes the hashes to this file, or to standard output for `-`.
        #[arg(long, conflicts_with = "expect")]
        write: Option<PathBuf>,
    },
    /// Puts known bugs back into a copy of the sources, one at a time, and runs sweeps until a check fails. Run this in the
    /// repository's root.
    Mutants {
        /// Only tries bugs whose name starts with this text.
        #[arg(long)]
        only: Option<String>,
        /// Tries this patch, a unified diff, instead of the bugs in the repository.
        #[arg(long, conflicts_with = "only")]
        patch: Option<PathBuf>,
        /// How many seeds to run before a bug counts as not detected.
        #[arg(long, default_value_t = 2_000)]
        seeds: u64,
        /// The family of plans for bugs whose patch names neither plans nor a test.
        #[arg(long, value_parser = profiles(), default_value = "pr")]
        profile: String,
    },
    /// Reduces a failing plan to as few faults, nodes, calls and seconds as still break the same property.
    Shrink {
        /// The plan file, or `-` for standard input.
        plan: PathBuf,
        /// The seed with which the plan fails.
        #[arg(long)]
        seed: u64,
        /// The property that a plan of version 2 must still violate. `run` names them. The default is the first.
        #[arg(long)]
        oracle: Option<String>,
        /// How long to search, such as `60s`.
        #[arg(long, default_value = "60s", value_parser = span)]
        budget: Duration,
        /// Writes the reduced plan to this file instead of standard output.
        #[arg(long)]
        out: Option<PathBuf>,
    },
    /// Turns a file written by `run --trace` into an HTML page.
    Report {
        /// The file that `run --trace` wrote.
        trace: PathBuf,
        /// Writes the page to this file.
        #[arg(long)]
        out: PathBuf,
    },
    /// Repeats a published experiment, and prints the published results next to the measured ones.
    Experiment {
        /// The experiment to run.
        #[arg(value_enum)]
        experiment: Experiment,
        /// How often to run each cell of the experiment's grid.
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
        repetitions: u64,
        /// Only runs the row with this name.
        #[arg(long)]
        only: Option<String>,
        /// How many runs to execute in parallel.
        #[arg(long, default_value_t = 2)]
        jobs: usize,
        /// Saves the results in this file. A later run with the same file continues from there.
        #[arg(long)]
        progress: Option<PathBuf>,
    },
    /// Measures simulation speed and memory use for clusters of different sizes, on one core.
    Bench {
        /// The cluster sizes to measure, in nodes.
        #[arg(long, value_delimiter = ',', default_value = "100,1000", value_parser = clap::value_parser!(u64).range(1..=65_536))]
        nodes: Vec<u64>,
    },
    /// Prints the plan that a profile generates from a seed.
    Plan {
        /// The family of plans.
        #[arg(long, value_parser = profiles())]
        profile: String,
        /// The seed from which the plan is generated.
        #[arg(long)]
        seed: u64,
    },
}

/// Which plans to run with which seeds.
#[derive(Args)]
struct Plans {
    /// The family of plans. Each seed generates its own plan.
    #[arg(long, value_parser = profiles(), default_value = "pr", conflicts_with = "plan")]
    profile: String,
    /// Runs this plan file with every seed, instead of generated plans.
    #[arg(long)]
    plan: Option<PathBuf>,
    /// The seeds as a range A..B, without B.
    #[arg(long, value_parser = seeds)]
    seeds: std::ops::Range<u64>,
    /// How many plans to run in parallel.
    #[arg(long, default_value_t = 2)]
    jobs: usize,
}

/// Something that belongs to a plan of version 1 or 2.
enum Version<A, B> {
    One(A),
    Two(B),
}

impl Plans {
    fn extent(&self) -> Result<Version<Extent, Sweep>, String> {
        let seeds = self.seeds.clone();
        Ok(match self.source()? {
            Version::One(source) => Version::One(Extent { source, seeds, jobs: self.jobs }),
            Version::Two(scripts) => {
                Version::Two(Sweep { scripts, seeds, jobs: self.jobs, allows_known_faults: false })
            }
        })
    }

    fn source(&self) -> Result<Version<Source, Scripts>, String> {
        let Some(path) = &self.plan else { return Ok(source_of(&self.profile)) };
        Ok(match read(path)? {
            Version::One(plan) => Version::One(Source::File(path.clone(), Box::new(plan))),
            Version::Two(script) => Version::Two(Scripts::File(path.clone(), Box::new(script))),
        })
    }
}

fn profiles() -> PossibleValuesParser {
    let of_version_1 = Profile::value_variants().iter().filter_map(Profile::to_possible_value);
    let of_version_2 = incidents::PROFILES.iter().copied().map(described_profile);
    PossibleValuesParser::new(of_version_1.chain(of_version_2))
}

fn described_profile(name: &'static str) -> PossibleValue {
    match incidents::PROFILE_DESCRIPTIONS.iter().find(|(described, _)| *described == name) {
        Some((_, description)) => PossibleValue::new(name).help(*description),
        None => PossibleValue::new(name),
    }
}

fn source_of(profile: &str) -> Version<Source, Scripts> {
    match Profile::from_str(profile, false) {
        Ok(profile) => Version::One(Source::Profile(profile)),
        Err(_) => Version::Two(Scripts::Profile(profile.into())),
    }
}

fn seeds(text: &str) -> Result<std::ops::Range<u64>, String> {
    let parsed = text.split_once("..").and_then(|(a, b)| Some(a.parse().ok()?..b.parse().ok()?));
    parsed
        .filter(|range: &std::ops::Range<u64>| !range.is_empty())
        .ok_or_else(|| "expected a range A..B with A below B".into())
}

fn span(text: &str) -> Result<Duration, String> {
    swimring_sim::plan::duration(text)
}

/// Parses a time as in plans, or a plain number of seconds.
fn moment(text: &str) -> Result<Duration, String> {
    if text.ends_with(|last: char| last.is_ascii_digit()) { span(&format!("{text}s")) } else { span(text) }
}

/// Exit code for wrong arguments or an unreadable plan.
const USAGE: u8 = 2;
/// Exit code if results could not be written.
const NOT_WRITTEN: u8 = 4;

fn main() -> ExitCode {
    let cli = Cli::parse();
    match (run(&cli), text::unprinted()) {
        (Ok(_), Some(problem)) => not_written(format!("cannot write to standard output: {problem}")),
        (Ok(code), None) => code,
        (Err(problem), _) => {
            eprintln!("swimring-sim: {problem}");
            ExitCode::from(USAGE)
        }
    }
}

fn run(cli: &Cli) -> Result<ExitCode, String> {
    match &cli.command {
        Command::Demo { report, seed } => Ok(demo(report, *seed, cli.json).unwrap_or_else(not_written)),
        Command::Run { plan, seed, trace, report } => {
            let is_plan = |output: &PathBuf| {
                output.canonicalize().is_ok_and(|output| plan.canonicalize().is_ok_and(|plan| plan == output))
            };
            if trace.iter().chain(report).any(is_plan) {
                return Err(format!("{} is the plan: name another file for the results", plan.display()));
            }
            let outputs = Outputs { json: cli.json, trace: trace.as_deref(), report: report.as_deref() };
            let code = match read(plan)? {
                Version::One(plan) => outputs.run_plan(plan, *seed),
                Version::Two(script) => outputs.run_script(&script, *seed),
            };
            Ok(code.unwrap_or_else(not_written))
        }
        Command::Report { trace, out } => {
            let page = match Run::read(trace) {
                Some(run) => run.page(),
                None => report::page(&Recording::read(trace).map_err(|problem| problem.to_string())?),
            };
            Ok(write(out, &page).map_or_else(not_written, |()| ExitCode::SUCCESS))
        }
        Command::Replay { plan, seed, until } => Ok(replay(read(plan)?, *seed, *until, cli.json)),
        Command::Shrink { plan, seed, oracle, budget, out } => {
            let reduction = shrink(&read(plan)?, *seed, oracle.as_deref(), *budget)?;
            Ok(print_reduction(&reduction, *seed, out.as_deref(), cli.json))
        }
        Command::Plan { profile, seed } => {
            let plan = match source_of(profile) {
                Version::One(source) => source.plan(*seed).to_string(),
                Version::Two(scripts) => scripts.script(*seed).to_string(),
            };
            if cli.json {
                say!("{}", serde_json::json!({ "seed": seed, "plan": plan }));
            } else {
                say!("{}", plan.trim_end());
            }
            Ok(ExitCode::SUCCESS)
        }
        Command::Sweep { plans, until_failure, allow_known_faults, progress } => {
            let code = match plans.extent()? {
                Version::One(extent) => {
                    swimring_sim::tools::sweep::run(&extent, *until_failure, progress.as_deref(), cli.json)
                }
                Version::Two(sweep) => {
                    let sweep = Sweep { allows_known_faults: *allow_known_faults, ..sweep };
                    sweep.run(*until_failure, progress.as_deref(), cli.json)
                }
            };
            code.map_err(|problem| problem.to_string())
        }
        Command::Scenarios { family, seeds, jobs, until_failure } => {
            Ok(scenarios::sweep(*family, seeds.clone(), *jobs, *until_failure).print(cli.json))
        }
        Command::Determinism { plans, expect, write } => {
            compare(&plans.extent()?, write.as_deref(), expect.as_deref(), cli.json)
        }
        Command::Experiment { experiment, repetitions, only, jobs, progress } => {
            let extent = experiments::Extent {
                repetitions: *repetitions,
                only: only.as_deref(),
                jobs: *jobs,
                kept_in: progress.as_deref(),
            };
            experiments::run(*experiment, &extent, cli.json).map_err(|problem| problem.to_string())
        }
        Command::Bench { nodes } => {
            let sizes: Vec<usize> = nodes.iter().map(|nodes| *nodes as usize).collect();
            Ok(swimring_sim::tools::bench::run(&sizes, cli.json))
        }
        Command::Mutants { only, patch, seeds, profile } => {
            let trial = Trial { sources: ".".into(), profile: profile.to_string(), seeds: *seeds };
            try_mutants(&trial, only.as_deref(), patch.as_deref(), cli.json)
        }
    }
}

/// Prints the results first, so that they are not lost if the report cannot be written.
fn demo(report: &Path, seed: u64, json: bool) -> Result<ExitCode, String> {
    if !json {
        Demo::print_plan();
    }
    let demo = Demo::run(seed);
    let code = demo.print(json);
    write(report, &demo.page())?;
    if !json {
        Demo::print_advice(report);
    }
    Ok(code)
}

/// Where `run` puts its results. It prints the verdict first, so that this is not lost if a file cannot be written.
struct Outputs<'a> {
    json: bool,
    trace: Option<&'a Path>,
    report: Option<&'a Path>,
}

impl Outputs<'_> {
    fn run_plan(&self, plan: Plan, seed: u64) -> Result<ExitCode, String> {
        let mut world = World::new(plan, seed);
        world.keep_history();
        if self.trace.or(self.report).is_some() {
            world.record();
        }
        let verdict = world.run(None);
        let code = print_verdict(self.json, &world, &verdict);
        let Some(recording) = world.recording() else { return Ok(code) };
        if let Some(path) = self.trace {
            recording.write(path).map_err(|problem| problem.to_string())?;
        }
        if let Some(path) = self.report {
            write(path, &report::page(&recording))?;
        }
        Ok(code)
    }

    fn run_script(&self, script: &Script, seed: u64) -> Result<ExitCode, String> {
        let run = Run::new(script, seed);
        let code = run.print(self.json);
        if let Some(path) = self.trace {
            write(path, &run.trace())?;
        }
        if let Some(path) = self.report {
            write(path, &run.page())?;
        }
        Ok(code)
    }
}

fn replay(plan: Version<Plan, Script>, seed: u64, until: Option<Duration>, json: bool) -> ExitCode {
    let print_log = |lines: &[String]| {
        for line in lines {
            if json { say!("{}", serde_json::json!({ "event": line })) } else { say!("{line}") }
        }
    };
    match plan {
        Version::One(plan) => {
            let mut world = World::new(plan, seed);
            world.keep_log();
            world.keep_history();
            let verdict = world.run(until);
            print_log(world.log());
            print_verdict(json, &world, &verdict)
        }
        Version::Two(script) => {
            let run = Run::new(&script, seed);
            print_log(&run.log(until));
            run.print(json)
        }
    }
}

/// Reports that results were printed but could not be written.
fn not_written(problem: String) -> ExitCode {
    eprintln!("swimring-sim: {problem}");
    ExitCode::from(NOT_WRITTEN)
}

fn compare(
    extent: &Version<Extent, Sweep>,
    write: Option<&Path>,
    expect: Option<&Path>,
    json: bool,
) -> Result<ExitCode, String> {
    let text = |problem: determinism::DeterminismError| problem.to_string();
    let written = match (extent, write) {
        (Version::One(extent), None) => return determinism::compare(extent, expect, json).map_err(text),
        (Version::Two(sweep), None) => return sweep.compare_hashes(expect, json).map_err(text),
        (Version::One(extent), Some(path)) => determinism::write(extent, path),
        (Version::Two(sweep), Some(path)) => sweep.write_hashes(path),
    };
    Ok(written.map_err(text).map_or_else(not_written, |()| ExitCode::SUCCESS))
}

fn try_mutants(trial: &Trial, only: Option<&str>, patch: Option<&Path>, json: bool) -> Result<ExitCode, String> {
    let mutants = match patch {
        Some(patch) => Mutant::read(patch).map(|mutant| vec![mutant]),
        None => Mutant::all(&trial.sources),
    };
    let mut mutants = mutants.map_err(|error| format!("{error} (run this command in the repository's root)"))?;
    mutants.retain(|mutant| only.is_none_or(|only| mutant.name.starts_with(only)));
    if mutants.is_empty() {
        return Err(format!("no mutant has a name that starts with {}", only.unwrap_or_default()));
    }
    swimring_sim::tools::mutants::run(trial, &mutants, json).or_else(|problem| {
        eprintln!("swimring-sim: {problem}");
        Ok(ExitCode::from(NOT_WRITTEN))
    })
}

/// The largest plan. A line that names each of 65,536 nodes has half a MiB.
const PLAN_MIB_MAX: u64 = 16;

/// Counts while it reads, because devices and pipes have no size.
fn read_limited(plan: impl Read) -> std::io::Result<String> {
    let bytes_max = PLAN_MIB_MAX << 20;
    let mut bytes = Vec::new();
    plan.take(bytes_max + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bytes_max {
        return Err(std::io::Error::other(format!("a plan has at most {PLAN_MIB_MAX} MiB")));
    }
    text::read(&bytes[..])
}

fn read(path: &PathBuf) -> Result<Version<Plan, Script>, String> {
    let text = if path.as_os_str() == "-" {
        read_limited(std::io::stdin())
    } else {
        std::fs::File::open(path).and_then(read_limited)
    };
    let text = text.map_err(|error| format!("{}: {error}", path.display()))?;
    let plan = if Script::is_version_of(&text) {
        incidents::parse(&text).map(Version::Two)
    } else {
        Plan::parse(&text).map(Version::One).map_err(|error| error.to_string())
    };
    plan.map_err(|error| format!("{}: {error}", path.display()))
}

#[expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "the budget is wall time; no world sees it")]
fn shrink(
    plan: &Version<Plan, Script>,
    seed: u64,
    oracle: Option<&str>,
    budget: Duration,
) -> Result<Reduction, String> {
    let until = std::time::Instant::now() + budget;
    let is_time_up = || std::time::Instant::now() >= until;
    let reduction = match plan {
        Version::One(_) if oracle.is_some() => return Err("--oracle needs a plan of version 2".into()),
        Version::One(plan) => swimring_sim::tools::shrink::shrink(plan, seed, &is_time_up).map(|shrunk| Reduction {
            faults_before: plan.steps.len(),
            faults_after: shrunk.plan.steps.len(),
            nodes_before: plan.world.nodes,
            nodes_after: shrunk.plan.world.nodes,
            oracle: shrunk.failure.to_string(),
            runs: shrunk.runs as usize,
            minimal: shrunk.is_minimal,
            plan: shrunk.plan.to_string(),
        }),
        Version::Two(script) => incidents::shrink(script, seed, oracle, &is_time_up),
    };
    let fail = oracle.map_or("fail".into(), |oracle| format!("violate {oracle}"));
    reduction.ok_or_else(|| format!("the plan does not {fail} with seed {seed}, so there is nothing to shrink"))
}

fn print_reduction(reduction: &Reduction, seed: u64, out: Option<&Path>, json: bool) -> ExitCode {
    let Reduction { faults_before, faults_after, nodes_before, nodes_after, oracle, runs, minimal, plan } = reduction;
    let written = out.map_or(Ok(()), |path| write(path, plan));
    if json {
        say!("{}", serde_json::json!(reduction));
        return written.map_or_else(not_written, |()| ExitCode::SUCCESS);
    }
    eprintln!(
        "{oracle}: reduced from {faults_before} faults to {faults_after}, and from {nodes_before} nodes to \
         {nodes_after}, in {runs} runs{}",
        if *minimal { "" } else { "; stopped by the time limit, so a smaller plan may exist" }
    );
    match out {
        Some(path) if written.is_ok() => eprintln!("replay: swimring-sim run {} --seed {seed}", path.display()),
        _ => say!("{}", plan.trim_end()),
    }
    written.map_or_else(not_written, |()| ExitCode::SUCCESS)
}

fn write(path: &Path, text: &str) -> Result<(), String> {
    std::fs::write(path, text).map_err(|error| format!("{}: {error}", path.display()))
}

fn print_verdict(json: bool, world: &World, verdict: &Verdict) -> ExitCode {
    let name = verdict.name();
    let promises = incidents::verdicts_of(world);
    let converged = world.converged_after.map(|after| after.as_millis() as u64);
    if json {
        let answer = serde_json::json!({
            "hash": world.trace.hash(),
            "verdict": name,
            "safety": promises.safety,
            "availability": promises.availability,
            "impact": world.impact(),
            "judgement": world.judgement(),
            "violations": world.findings.violations,
            "node_seconds": world.node_seconds(),
            "events": world.trace.events,
            "converged_ms": converged,
            "faults": world.faults,
            "oracles": world.findings.checks,
            "measured": world.measured,
            "statuses": world.statuses(),
            "panic": world.panic,
        });
        say!("{answer}");
    } else {
        say!(
            "{name}: {} events, {:.0} node-seconds, hash {}",
            world.trace.events,
            world.node_seconds(),
            world.trace.hash()
        );
        say!("{promises}");
        if let Some(impact) = world.impact() {
            say!("{impact}");
        }
        for line in world.judgement().iter().flat_map(|judgement| judgement.lines()) {
            say!("{line}");
        }
        if let Some(panic) = &world.panic {
            say!("the code panicked: {panic}");
        }
        if let Some(agreement) = &world.agreement() {
            say!("{agreement}");
        }
        for measured in &world.measured {
            say!("{measured}");
        }
        for status in world.statuses() {
            say!("{status}");
        }
        for v in &world.findings.violations {
            say!("{v}");
        }
    }
    ExitCode::from(verdict.exit_code())
}
