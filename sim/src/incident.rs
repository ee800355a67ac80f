//! Runs a plan of version 2 on the whole nodes of the test kit, under a workload, and checks its history.

use serde::{Deserialize, Serialize};
use swimring::test_kit::incident::player::Stage;
use swimring::test_kit::incident::run_quietly;
pub(crate) use swimring::test_kit::incident::{history, impact, page, script, shrink};

use self::findings::{Findings, Property};
use self::history::History;
use self::script::Script;
use self::settings::Settings;
use self::verdicts::Verdicts;
use crate::world::Verdict;

pub(crate) mod anomalies;
mod application;
pub(crate) mod checks;
mod client;
pub(crate) mod findings;
pub(crate) mod known_faults;
pub(crate) mod profiles;
pub(crate) mod settings;
mod stored;
pub(crate) mod verdicts;
mod workload;

/// A run that has ended. `run --trace` writes it.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Incident {
    pub(crate) plan: String,
    pub(crate) seed: u64,
    pub(crate) hash: String,
    pub(crate) packets: u64,
    pub(crate) panic: Option<String>,
    pub(crate) findings: Findings,
    pub(crate) history: History,
}

impl Incident {
    pub(crate) fn run(script: &Script, seed: u64) -> Self {
        let ending = run_quietly(seed, async |sim| workload::run(Stage { sim }, script).await);
        let hash = format!("{:016x}", ending.hash());
        let packets = ending.packets();
        let mut history = ending.history;
        let panic = ending.panic;
        let mut findings =
            if panic.is_none() { checks::check(&mut history, Settings::of(script)) } else { Findings::default() };
        findings.check(Property::NoPanic, history.end, panic.is_none(), || panic.clone().unwrap_or_default());
        for limit in &script.limits {
            findings.check_limit(history.end, limit.missed_in(&history));
        }
        findings.conclude(|_| None);
        Self { plan: script.to_string(), seed, hash, packets, panic, findings, history }
    }

    pub(crate) fn verdict(&self) -> Verdict {
        match &self.panic {
            Some(_) => Verdict::Crash,
            None if self.findings.violations.is_empty() => Verdict::Clean,
            None => Verdict::Violation,
        }
    }

    pub(crate) fn verdicts(&self) -> Verdicts {
        Verdicts::of(&self.findings.broken_promises(), self.panic.is_some())
    }

    pub(crate) fn node_seconds(&self) -> f64 {
        let periods = self.history.periods(|snapshot| snapshot.nodes_with(|node| node.process.exists()).len());
        periods.iter().map(|(period, nodes)| (period.end - period.start).as_secs_f64() * *nodes as f64).sum()
    }
}

#[cfg(test)]
mod tests;
