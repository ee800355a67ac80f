//! The `swimring-sim` command: parses the arguments, runs the library, and prints what it finds.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use swimring_sim::experiments::{self, Experiment};
use swimring_sim::plan::Plan;
use swimring_sim::plan::profile::{self, Profile};
use swimring_sim::say;
use swimring_sim::tools::mutants::{Mutant, Trial};
use swimring_sim::tools::scenarios;
use swimring_sim::tools::sweep::{Extent, Source};
use swimring_sim::tools::{determinism, report, text};
use swimring_sim::world::recording::Recording;
use swimring_sim::world::{Verdict, World};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Runs whole Swimring clusters in virtual time, deterministically.
#[derive(Parser)]
#[command(version, about)]
struct Cli {
    /// Prints JSON on standard output: one object, or one per line for `replay`.
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Runs one plan with one seed.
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
        /// Saves the results in this file. A later sweep with the same file skips the seeds that are done and adds its results.
        /// Use a new file after a code change.
        #[arg(long)]
        progress: Option<PathBuf>,
    },
    /// Runs one scenario on whole nodes for each seed in a range, and checks what becomes of their values.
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
    /// build. Also checks that one flipped bit or one extra random draw changes the hash.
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
        #[arg(long, value_enum, default_value = "pr")]
        profile: Profile,
    },
    /// Reduces a failing plan to as few faults, nodes, calls and seconds as still break the same property.
    Shrink {
        /// The plan file, or `-` for standard input.
        plan: PathBuf,
        /// The seed with which the plan fails.
        #[arg(long)]
        seed: u64,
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
        #[arg(long, value_enum)]
        profile: Profile,
        /// The seed from which the plan is generated.
        #[arg(long)]
        seed: u64,
    },
}

/// Which plans to run with which seeds.
#[derive(Args)]
struct Plans {
    /// The family of plans. Each seed generates its own plan.
    #[arg(long, value_enum, default_value = "pr", conflicts_with = "plan")]
    profile: Profile,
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

impl Plans {
    fn extent(&self) -> Result<Extent, String> {
        let source = match &self.plan {
            Some(path) => Source::File(path.clone(), Box::new(read(path)?)),
            None => Source::Profile(self.profile),
        };
        Ok(Extent { source, seeds: self.seeds.clone(), jobs: self.jobs })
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
        Command::Run { plan, seed, trace, report } => {
            let mut world = World::new(read(plan)?, *seed);
            if trace.is_some() || report.is_some() {
                world.record();
            }
            let verdict = world.run(None);
            // Print the verdict first, so that it is not lost if a file cannot be written.
            let code = print_verdict(cli.json, &world, &verdict);
            let written = world.recording().map_or(Ok(()), |recording| {
                if let Some(path) = trace {
                    recording.write(path).map_err(|problem| problem.to_string())?;
                }
                if let Some(path) = report {
                    write_page(&recording, path)?;
                }
                Ok(())
            });
            Ok(written.map_or_else(not_written, |()| code))
        }
        Command::Report { trace, out } => {
            let recording = Recording::read(trace).map_err(|problem| problem.to_string())?;
            Ok(write_page(&recording, out).map_or_else(not_written, |()| ExitCode::SUCCESS))
        }
        Command::Replay { plan, seed, until } => {
            let mut world = World::new(read(plan)?, *seed);
            world.keep_log();
            let verdict = world.run(*until);
            for line in world.log() {
                if cli.json {
                    say!("{}", serde_json::json!({ "event": line }));
                } else {
                    say!("{line}");
                }
            }
            Ok(print_verdict(cli.json, &world, &verdict))
        }
        Command::Shrink { plan, seed, budget, out } => shrink(&read(plan)?, *seed, *budget, out.as_deref(), cli.json),
        Command::Plan { profile, seed } => {
            let plan = profile::plan(*profile, *seed).to_string();
            if cli.json {
                say!("{}", serde_json::json!({ "seed": seed, "plan": plan }));
            } else {
                say!("{}", plan.trim_end());
            }
            Ok(ExitCode::SUCCESS)
        }
        Command::Sweep { plans, until_failure, progress } => {
            swimring_sim::tools::sweep::run(&plans.extent()?, *until_failure, progress.as_deref(), cli.json)
                .map_err(|problem| problem.to_string())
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

/// Reports that results were printed but could not be written.
fn not_written(problem: String) -> ExitCode {
    eprintln!("swimring-sim: {problem}");
    ExitCode::from(NOT_WRITTEN)
}

fn compare(extent: &Extent, write: Option<&Path>, expect: Option<&Path>, json: bool) -> Result<ExitCode, String> {
    let text = |problem: determinism::DeterminismError| problem.to_string();
    match write {
        Some(path) => {
            Ok(determinism::write(extent, path).map_err(text).map_or_else(not_written, |()| ExitCode::SUCCESS))
        }
        None => determinism::compare(extent, expect, json).map_err(text),
    }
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

fn read(path: &PathBuf) -> Result<Plan, String> {
    let text = if path.as_os_str() == "-" {
        text::read(std::io::stdin())
    } else {
        std::fs::File::open(path).and_then(text::read)
    };
    let text = text.map_err(|error| format!("{}: {error}", path.display()))?;
    Plan::parse(&text).map_err(|error| format!("{}: {error}", path.display()))
}

#[expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "the budget is wall time; no world sees it")]
fn shrink(plan: &Plan, seed: u64, budget: Duration, out: Option<&Path>, json: bool) -> Result<ExitCode, String> {
    let until = std::time::Instant::now() + budget;
    let is_time_up = || std::time::Instant::now() >= until;
    let Some(shrunk) = swimring_sim::tools::shrink::shrink(plan, seed, &is_time_up) else {
        return Err(format!("the plan does not fail with seed {seed}, so there is nothing to shrink"));
    };
    let small = shrunk.plan.to_string();
    let written = out.map_or(Ok(()), |path| {
        std::fs::write(path, &small).map_err(|problem| format!("{}: {problem}", path.display()))
    });
    if json {
        let answer = serde_json::json!({
            "faults_before": plan.steps.len(),
            "faults_after": shrunk.plan.steps.len(),
            "nodes_before": plan.world.nodes,
            "nodes_after": shrunk.plan.world.nodes,
            "oracle": shrunk.failure.to_string(),
            "runs": shrunk.runs,
            "minimal": shrunk.is_minimal,
            "plan": small,
        });
        say!("{answer}");
        return Ok(written.map_or_else(not_written, |()| ExitCode::SUCCESS));
    }
    eprintln!(
        "{}: reduced from {} faults to {}, and from {} nodes to {}, in {} runs{}",
        shrunk.failure,
        plan.steps.len(),
        shrunk.plan.steps.len(),
        plan.world.nodes,
        shrunk.plan.world.nodes,
        shrunk.runs,
        if shrunk.is_minimal { "" } else { "; stopped by the time limit, so a smaller plan may exist" }
    );
    match out {
        Some(path) if written.is_ok() => eprintln!("replay: swimring-sim run {} --seed {seed}", path.display()),
        _ => say!("{}", small.trim_end()),
    }
    Ok(written.map_or_else(not_written, |()| ExitCode::SUCCESS))
}

fn write_page(recording: &Recording, path: &Path) -> Result<(), String> {
    std::fs::write(path, report::page(recording)).map_err(|e| format!("{}: {e}", path.display()))
}

fn print_verdict(json: bool, world: &World, verdict: &Verdict) -> ExitCode {
    let name = verdict.name();
    let converged = world.converged_after.map(|after| after.as_millis() as u64);
    if json {
        let answer = serde_json::json!({
            "hash": world.trace.hash(),
            "verdict": name,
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
