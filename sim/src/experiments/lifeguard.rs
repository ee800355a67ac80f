//! The experiments of the Lifeguard paper with members that are slow at times: how often healthy members are declared failed (the
//! Interval experiment), and how soon slow ones are detected (the Threshold experiment).
//!
//! Some of 128 members, always the same ones, are blocked together, just before they send and just after they receive. A false
//! positive is any declaration, by any member, that one of the other members has failed.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_membership::{Instant, Preset, Rng, Settings};

use super::{ExperimentError, Extent, Line};
use crate::experiments::memberlist::{Cluster, Failure, Model};
use crate::plan::{
    Action, Core, Expect, Latency, Limits, LinkRule, Pairs, Plan, Quiet, Rest, Select, Step as PlanStep, WorldSpec,
};
use crate::tools::progress::{Progress, Step};
use crate::world::World;

/// The numbers of slow members.
const SLOW: [usize; 9] = [1, 4, 8, 12, 16, 20, 24, 28, 32];
/// How long they are blocked at a time, in milliseconds.
const ANOMALY_MS: [u64; 6] = [128, 512, 2_048, 8_192, 16_384, 32_768];
/// How long they run between two blocks, in milliseconds.
const INTERVAL_MS: [u64; 8] = [1, 4, 16, 64, 256, 1_024, 4_096, 16_384];
/// The least length of a run.
const LASTS: Duration = Duration::from_secs(120);
/// The cells of the Interval experiment. Those of Threshold follow them.
const INTERVAL_CELLS: usize = SLOW.len() * ANOMALY_MS.len() * INTERVAL_MS.len();
const CELLS: usize = INTERVAL_CELLS + SLOW.len() * ANOMALY_MS.len();
const MEMBERS: usize = 128;
/// How long the cluster runs before members become slow. All members know each other from the start.
const QUIESCE: Duration = Duration::from_secs(15);

/// One of the compared protocols.
struct Contender {
    name: &'static str,
    /// The settings of the memberlist model, or `None` for Swimring as it ships.
    model: Option<Model>,
    published: Published,
}

/// The paper's results for ten repetitions, from tables IV and V and figures 2 and 3.
#[derive(Clone, Debug, Default, Serialize)]
struct Published {
    #[serde(skip_serializing_if = "Option::is_none")]
    false_positives: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    false_positives_at_healthy: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    first_median_s: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    full_median_s: Option<f64>,
    /// For each number of slow members, in the order of `SLOW`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    false_positives_by_slow: Vec<u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    false_positives_at_healthy_by_slow: Vec<u64>,
}

fn contenders() -> Vec<Contender> {
    let swim = Model::swim();
    let lifeguard = Model { lha_probe: true, lha_suspicion: true, buddy: true, ..swim.clone() };
    let row = |name, model, [fp, at_healthy]: [u64; 2], [first, full]: [f64; 2], by_slow: [&[u64]; 2]| Contender {
        name,
        model: Some(model),
        published: Published {
            false_positives: Some(fp),
            false_positives_at_healthy: Some(at_healthy),
            first_median_s: Some(first),
            full_median_s: Some(full),
            false_positives_by_slow: by_slow[0].to_vec(),
            false_positives_at_healthy_by_slow: by_slow[1].to_vec(),
        },
    };
    vec![
        row(
            "swim",
            swim.clone(),
            [339_002, 1_326],
            [12.44, 12.90],
            [
                &[900, 6_000, 11_000, 23_000, 34_000, 46_000, 58_000, 77_000, 81_000],
                &[24, 9, 43, 40, 90, 210, 185, 280, 450],
            ],
        ),
        row("lha-probe", Model { lha_probe: true, ..swim.clone() }, [229_574, 436], [12.42, 12.90], [&[]; 2]),
        row("lha-suspicion", Model { lha_suspicion: true, ..swim.clone() }, [10_174, 89], [12.42, 12.89], [&[]; 2]),
        row("buddy", Model { buddy: true, ..swim }, [318_935, 591], [12.45, 12.92], [&[]; 2]),
        row(
            "lifeguard",
            lifeguard.clone(),
            [5_193, 25],
            [12.45, 12.91],
            [&[18, 140, 110, 220, 560, 730, 830, 1_300, 1_200], &[0, 1, 4, 2, 0, 6, 4, 3, 5]],
        ),
        row("lifeguard-2-2", Model { alpha: 2, beta: 2, ..lifeguard }, [333_476, 413], [6.61, 7.11], [&[]; 2]),
        Contender { name: "swimring-lan", model: None, published: Published::default() },
    ]
}

/// Which members are slow, and when.
struct Schedule {
    slow: Vec<usize>,
    /// The start and end of each block, counted from the end of `QUIESCE`.
    blocks: Vec<(Duration, Duration)>,
    end: Duration,
    /// Whether the run ends early, as soon as all members see each other.
    until_healthy: bool,
}

impl Schedule {
    fn of(cell: usize, rng: &mut Rng) -> Self {
        let is_interval_cell = cell < INTERVAL_CELLS;
        let index = if is_interval_cell { cell } else { cell - INTERVAL_CELLS };
        let slow = SLOW[index % SLOW.len()];
        let rest = index / SLOW.len();
        let anomaly = Duration::from_millis(ANOMALY_MS[rest % ANOMALY_MS.len()]);
        let mut members: Vec<usize> = (0..MEMBERS).collect();
        rng.shuffle(&mut members);
        members.truncate(slow);
        let mut blocks = vec![(Duration::ZERO, anomaly)];
        if is_interval_cell {
            let interval = Duration::from_millis(INTERVAL_MS[rest / ANOMALY_MS.len()]);
            while let Some((_, end)) = blocks.last().copied().filter(|(_, end)| *end < LASTS) {
                blocks.push((end + interval, end + interval + anomaly));
            }
        }
        let end = if is_interval_cell { blocks[blocks.len() - 1].1 } else { LASTS };
        Self { slow: members, blocks, end, until_healthy: !is_interval_cell }
    }
}

/// The result of one run.
struct Outcome {
    failures: Vec<Failure>,
    began: Instant,
    messages: u64,
    bytes: u64,
    schedule: Schedule,
}

/// The results of one contender's runs, added up.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Tally {
    runs: u64,
    false_positives: u64,
    false_positives_at_healthy: u64,
    by_slow: BTreeMap<usize, [u64; 2]>,
    messages: u64,
    bytes: u64,
    /// Milliseconds until the first healthy member declared a slow one failed, for each slow member that was detected. `full_ms` is
    /// the time until all healthy members did.
    first_ms: Vec<u32>,
    full_ms: Vec<u32>,
}

impl Tally {
    fn add(&mut self, outcome: &Outcome) {
        self.runs += 1;
        self.messages += outcome.messages;
        self.bytes += outcome.bytes;
        let slow = &outcome.schedule.slow;
        if outcome.schedule.until_healthy {
            return self.add_latencies(outcome);
        }
        let wrong = outcome.failures.iter().filter(|failure| !slow.contains(&failure.subject));
        for failure in wrong {
            let at_healthy = u64::from(!slow.contains(&failure.observer));
            self.false_positives += 1;
            self.false_positives_at_healthy += at_healthy;
            let [all, healthy] = self.by_slow.entry(slow.len()).or_default();
            *all += 1;
            *healthy += at_healthy;
        }
    }

    fn add_latencies(&mut self, outcome: &Outcome) {
        let slow = &outcome.schedule.slow;
        for subject in slow {
            let noticed = outcome.failures.iter().filter(|failure| failure.subject == *subject);
            let mut seen = BTreeMap::new();
            for failure in noticed.filter(|failure| !slow.contains(&failure.observer)) {
                let after = failure.at.since(outcome.began).as_millis() as u32;
                seen.entry(failure.observer).or_insert(after);
            }
            self.first_ms.extend(seen.values().min());
            if seen.len() == MEMBERS - slow.len() {
                self.full_ms.extend(seen.values().max());
            }
        }
    }

    fn measured(&self) -> Measured {
        let by_slow = |which: usize| {
            let count = |slow: usize| self.by_slow.get(&slow).map_or(0, |both| both[which]);
            SLOW.iter().map(|slow| count(*slow)).collect::<Vec<_>>()
        };
        Measured {
            runs: self.runs,
            false_positives: self.false_positives,
            false_positives_at_healthy: self.false_positives_at_healthy,
            false_positives_by_slow: by_slow(0),
            false_positives_at_healthy_by_slow: by_slow(1),
            first_s: percentiles(&self.first_ms),
            full_s: percentiles(&self.full_ms),
            noticed: self.first_ms.len(),
            messages: self.messages,
            bytes: self.bytes,
        }
    }
}

#[derive(Debug, Serialize)]
struct Measured {
    runs: u64,
    false_positives: u64,
    false_positives_at_healthy: u64,
    false_positives_by_slow: Vec<u64>,
    false_positives_at_healthy_by_slow: Vec<u64>,
    /// The median, the 99th and the 99.9th percentile.
    first_s: Option<[f64; 3]>,
    full_s: Option<[f64; 3]>,
    noticed: usize,
    messages: u64,
    bytes: u64,
}

fn percentiles(values: &[u32]) -> Option<[f64; 3]> {
    let mut sorted = values.to_vec();
    sorted.sort_unstable();
    let at = |share: f64| f64::from(sorted[((sorted.len() - 1) as f64 * share).round() as usize]) / 1_000.0;
    (!sorted.is_empty()).then(|| [at(0.5), at(0.99), at(0.999)])
}

pub(super) fn run(extent: &Extent<'_>, json: bool) -> Result<ExitCode, ExperimentError> {
    let contenders = contenders();
    let names: Vec<&str> = contenders.iter().map(|contender| contender.name).collect();
    if let Some(only) = extent.only.filter(|only| !names.contains(only)) {
        return Err(ExperimentError::Row(only.into(), names.join(", ")));
    }
    let wanted = |row: usize| extent.only.is_none_or(|only| contenders[row].name == only);
    let number = |repetition: u64, row: usize, cell: usize| {
        (repetition * contenders.len() as u64 + row as u64) * CELLS as u64 + cell as u64
    };
    let rows = || (0..contenders.len()).filter(|row| wanted(*row));
    let numbers = (0..extent.repetitions)
        .flat_map(|repetition| rows().flat_map(move |row| (0..CELLS).map(move |cell| number(repetition, row, cell))));
    let mut progress = Progress::<BTreeMap<String, Tally>>::read(extent.kept_in, "experiment lifeguard".into())?;
    let one = |number: u64| {
        let row = number / CELLS as u64 % contenders.len() as u64;
        let cell = number % CELLS as u64;
        // The seed does not depend on the contender, so that the same members are slow for all of them.
        let repetition = number / (CELLS * contenders.len()) as u64;
        let mut rng = Rng::new(repetition).fork(cell);
        let schedule = Schedule::of(cell as usize, &mut rng);
        match &contenders[row as usize].model {
            Some(model) => run_model(model, schedule, rng.next_u64()),
            None => run_swimring(schedule, rng.next_u64()),
        }
    };
    let kept = progress.go_through(numbers, extent.jobs, extent.kept_in, one, |tallies, number, outcome, _| {
        let name = contenders[(number / CELLS as u64) as usize % contenders.len()].name;
        tallies.entry(name.into()).or_default().add(&outcome);
        Step { remark: format!("{name}, "), ..Step::default() }
    });
    print(&contenders, &progress.sum, json);
    Ok(kept.map_or_else(|problem| problem.exit_code(), |()| ExitCode::SUCCESS))
}

fn run_model(model: &Model, schedule: Schedule, seed: u64) -> Outcome {
    let mut cluster = Cluster::new(model.clone(), seed);
    cluster.run_to(QUIESCE);
    let before = (cluster.messages, cluster.bytes);
    for (from, to) in &schedule.blocks {
        cluster.run_to(QUIESCE + *from);
        cluster.block(&schedule.slow, true);
        cluster.run_to(QUIESCE + *to);
        if *to < schedule.end {
            cluster.block(&schedule.slow, false);
        }
    }
    let mut at = schedule.blocks[schedule.blocks.len() - 1].1;
    while at < schedule.end && !(schedule.until_healthy && cluster.is_healthy()) {
        at = (at + Duration::from_secs(1)).min(schedule.end);
        cluster.run_to(QUIESCE + at);
    }
    Outcome {
        failures: std::mem::take(&mut cluster.failures),
        began: Instant::ORIGIN + QUIESCE,
        messages: cluster.messages - before.0,
        bytes: cluster.bytes - before.1,
        schedule,
    }
}

/// The plan that runs a schedule with Swimring, with the `lan` preset and the limits that ship.
fn plan(schedule: &Schedule) -> Plan {
    let slow = Select::Nodes(schedule.slow.iter().map(|member| member + 1).collect());
    let block = |(from, to): &(Duration, Duration)| PlanStep {
        at: QUIESCE + *from,
        action: Action::Block(slow.clone()),
        lasts: *to - *from,
    };
    // Packets take as long as in the model of memberlist.
    let [least, most] = Model::swim().latency_us.map(Duration::from_micros);
    let latency = Latency::Uniform(least, most);
    Plan {
        world: WorldSpec {
            nodes: MEMBERS,
            zones: 1,
            seeds: 3,
            preset: Preset::Lan,
            arcs: 8,
            balanced: false,
            formed: true,
            limits: Limits::Shipped,
            mesh: 256,
            tags: 0,
            boots: 0,
        },
        links: vec![LinkRule { latency, loss: 0, dup: 0, corrupt: 0, reorder: Duration::ZERO, pairs: Pairs::All }],
        load: None,
        data: None,
        steps: schedule.blocks.iter().map(block).collect(),
        quiet: Some(Quiet { at: Duration::from_secs(3_600), core: Core::ALL, rest: Rest::Gone }),
        expect: Expect::default(),
    }
}

fn run_swimring(schedule: Schedule, seed: u64) -> Outcome {
    let mut world = World::new(plan(&schedule), seed);
    world.run(Some(QUIESCE));
    world.keep_downs();
    let messages = world.trace.messages;
    let before = world.network.total().sent.bytes;
    let all_members: Vec<usize> = (0..MEMBERS).collect();
    let mut at = if schedule.until_healthy { schedule.blocks[0].1 } else { schedule.end };
    world.run(Some(QUIESCE + at));
    while at < schedule.end && world.disagreement(&all_members).is_some() {
        at = (at + Duration::from_secs(1)).min(schedule.end);
        world.run(Some(QUIESCE + at));
    }
    Outcome {
        failures: world.downs().to_vec(),
        began: Instant::ORIGIN + QUIESCE,
        messages: world.trace.messages - messages,
        bytes: world.network.total().sent.bytes - before,
        schedule,
    }
}

/// A function that scales counts to the paper's ten repetitions. Returns `None` unless whole repetitions were run, because the cells
/// of a grid differ too much.
fn of_ten_repetitions(measured: &Measured) -> Option<impl Fn(u64) -> u64> {
    let whole = measured.runs > 0 && measured.runs.is_multiple_of(CELLS as u64);
    let repetitions = measured.runs / CELLS as u64;
    whole.then_some(move |count: u64| (count * 10 + repetitions / 2) / repetitions)
}

fn print(contenders: &[Contender], tallies: &BTreeMap<String, Tally>, json: bool) {
    let lines: Vec<_> = contenders
        .iter()
        .filter_map(|contender| {
            let measured = tallies.get(contender.name)?.measured();
            Some(Line { name: contender.name, published: contender.published.clone(), measured })
        })
        .collect();
    let settings_of = |contender: &Contender| match &contender.model {
        Some(model) => serde_json::json!(model),
        None => serde_json::json!({
            "settings": format!("{:?}", Settings::preset(Preset::Lan)),
            "latency_us": Model::swim().latency_us,
            "service_us": crate::world::host::SERVICE.as_micros() as u64,
        }),
    };
    let run = contenders.iter().filter(|contender| tallies.contains_key(contender.name));
    let models: BTreeMap<_, _> = run.map(|contender| (contender.name, settings_of(contender))).collect();
    if json {
        crate::say!("{}", serde_json::json!({ "rows": lines, "model": models }));
        return;
    }
    crate::say!("false positives by all members / by healthy members, scaled to ten repetitions");
    crate::say!("{:<14} {:>6} {:>20} {:>20} {:>22}", "", "runs", "published", "measured", "first detection, s");
    for Line { name, published, measured } in &lines {
        let told = published.false_positives.zip(published.false_positives_at_healthy);
        let told = told.map_or("-".into(), |(all, healthy)| format!("{all} / {healthy}"));
        let all = measured.false_positives;
        let healthy = measured.false_positives_at_healthy;
        let seen = match of_ten_repetitions(measured) {
            Some(scaled) => format!("{} / {}", scaled(all), scaled(healthy)),
            None => format!("{all} / {healthy} so far"),
        };
        let latency = |told: Option<f64>, seen: Option<[f64; 3]>| {
            let told = told.map_or("-".into(), |told| format!("{told:.2}"));
            format!("{told} / {}", seen.map_or("-".into(), |[median, ..]| format!("{median:.2}")))
        };
        let first = latency(published.first_median_s, measured.first_s);
        crate::say!("{name:<14} {:>6} {told:>20} {seen:>20} {first:>22}", measured.runs);
    }
    crate::say!("the same for each number of slow members {SLOW:?}");
    for Line { name, published, measured } in &lines {
        let scaled = |counts: &[u64]| match of_ten_repetitions(measured) {
            Some(scaled) => format!("{:?}", counts.iter().map(|count| scaled(*count)).collect::<Vec<_>>()),
            None => format!("{counts:?} so far"),
        };
        let lines = [
            ("all", &published.false_positives_by_slow, &measured.false_positives_by_slow),
            ("at healthy", &published.false_positives_at_healthy_by_slow, &measured.false_positives_at_healthy_by_slow),
        ];
        for (which, told, seen) in lines {
            crate::say!("{name:<14} {which:<10} measured  {}", scaled(seen));
            if !told.is_empty() {
                crate::say!("{:<14} {:<10} published {told:?}", "", "");
            }
        }
    }
    for (name, settings) in &models {
        crate::say!("settings of {name}: {settings}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "slow"]
    fn members_that_are_blocked_repeatedly_declare_no_healthy_member_failed() {
        let blocked = Duration::from_millis(2_048);
        let between = Duration::from_millis(1);
        let blocks: Vec<_> =
            (0..45).map(|turn| (blocked + between) * turn).map(|from| (from, from + blocked)).collect();
        let schedule = Schedule { slow: (0..12).collect(), end: blocks[44].1, blocks, until_healthy: false };
        let outcome = run_swimring(schedule, 0);
        let wrong: Vec<_> = outcome.failures.iter().filter(|failure| failure.subject >= 12).collect();
        assert!(wrong.is_empty() && !outcome.failures.is_empty(), "{wrong:?}");
    }
}
