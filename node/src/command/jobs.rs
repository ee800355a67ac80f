//! `swimring jobs`: lists the jobs of the cluster, starts one now, or forgets one.

use std::process::ExitCode;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use hyper::Method;
use serde::{Deserialize, Serialize};
use swimring_proto::jobs::{FinishedRun, JobReport};
use swimring_proto::wording::duration;
use swimring_runtime::host::timestamp;

use super::cluster::table::Column::{self, Left};
use super::cluster::table::lines;
use super::maps::{encoded, request};
use super::{AdminArgs, Failure};

const COLUMNS: [Column; 5] = [Left("JOB"), Left("SCHEDULE"), Left("STATE"), Left("NEXT RUN"), Left("LAST RUN")];

#[derive(Args)]
pub(super) struct JobsArgs {
    /// Start an extra run of this job now, or as soon as its present run has ended
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    run: Option<String>,
    /// Forget a job that no member offers any more
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new(), conflicts_with = "run")]
    forget: Option<String>,
    #[command(flatten)]
    options: AdminArgs,
}

#[derive(Serialize, Deserialize)]
struct Listing {
    jobs: Vec<JobReport>,
}

pub(super) fn run(args: &JobsArgs) -> Result<ExitCode, Failure> {
    let token = args.options.token()?;
    let address = args.options.address()?;
    let path_of = |name: &str| format!("/jobs/{}", encoded(name.trim().as_bytes()));
    let (method, path) = match (&args.run, &args.forget) {
        (Some(name), _) => (Method::POST, path_of(name) + "/runs"),
        (_, Some(name)) => (Method::DELETE, path_of(name)),
        _ => (Method::GET, "/jobs".into()),
    };
    let listing: Listing = super::client_runtime()?.block_on(request(&address, token.as_deref(), method, &path))?;
    if args.options.json {
        outln!("{}", serde_json::json!(listing));
    } else if let Some(name) = &args.run {
        let when = if listing.jobs.iter().any(|job| job.running.is_some()) { "after its present run" } else { "now" };
        outln!("{name} is due {when}; `swimring jobs` shows the result");
    } else if let Some(name) = &args.forget {
        outln!("forgot {name}");
    } else if listing.jobs.is_empty() {
        errln!("swimring: no jobs are recorded (only members of 0.1.4 or later record them)");
    } else {
        outln!("{}", table(&listing.jobs).join("\n"));
    }
    Ok(ExitCode::SUCCESS)
}

pub(super) fn table<'a>(jobs: impl IntoIterator<Item = &'a JobReport>) -> Vec<String> {
    lines(COLUMNS, &Vec::from_iter(jobs.into_iter().map(row)))
}

fn row(job: &JobReport) -> [String; 5] {
    let between = |from: u64, to: u64| duration(to.saturating_sub(from) / 1_000);
    let running =
        job.running.as_ref().map(|run| format!("running at {} for {}", run.member, between(run.began_ms, job.now_ms)));
    let states = Vec::from_iter(job.troubles.iter().map(|trouble| trouble.name().to_owned()).chain(running));
    let state = if states.is_empty() { "waiting".into() } else { states.join(", ") };
    let last = job.last.as_ref().map_or("none".into(), |FinishedRun { run, ended_ms, failure }| {
        let result = failure.as_deref().unwrap_or("ok");
        format!(
            "{} ago at {}, took {}: {result}",
            between(*ended_ms, job.now_ms),
            run.member,
            between(run.began_ms, *ended_ms)
        )
    });
    [job.name.clone(), job.schedule.clone(), state, timestamp(job.next_ms / 1_000), last]
}
