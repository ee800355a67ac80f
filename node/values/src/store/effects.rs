//! What a store reports of its effects.

use std::collections::BTreeMap;
use std::sync::MutexGuard;
use std::time::Duration;

use swimring_membership::Instant;
use swimring_proto::member_report::EffectReport;
use swimring_runtime::lock::Lock;

use super::Store;

/// For how long after the last of them failures are reported, even if a method has handled them.
const REPORTED_FOR: Duration = Duration::from_secs(600);

/// By the name of the effect.
#[derive(Debug, Default)]
pub(super) struct RecentFailures(Lock<BTreeMap<String, Failures>>);

#[derive(Debug, Default)]
struct Failures {
    count: u64,
    last: Instant,
}

impl RecentFailures {
    fn at(&self, now: Instant) -> MutexGuard<'_, BTreeMap<String, Failures>> {
        let mut by_name = self.0.lock();
        by_name.retain(|_, failures| now.since(failures.last) < REPORTED_FOR);
        by_name
    }
}

impl Store {
    pub(crate) fn note_failed_effect(&self, name: &str) {
        let now = self.now().unwrap_or_default();
        let mut by_name = self.0.recent_failures.at(now);
        let failures = by_name.entry(name.into()).or_default();
        failures.count += 1;
        failures.last = now;
    }

    /// One for each name that this node has had effects of.
    #[doc(hidden)]
    pub fn effect_reports(&self) -> Vec<EffectReport> {
        let now = self.now().unwrap_or_default();
        let counts = self.with(|replica| replica.stored.effect_counts(now)).unwrap_or_default();
        let recent = self.0.recent_failures.at(now);
        let reports = counts.into_iter().map(|(name, counts)| EffectReport {
            waiting: counts.waiting as u64,
            failing: counts.failing as u64,
            failed: counts.failed as u64,
            late_s: counts.late_s,
            recent_failures: recent.get(&name).map_or(0, |failures| failures.count),
            name,
        });
        reports.collect()
    }

    pub(super) fn runs_effects(&self) -> bool {
        self.with(|replica| replica.stored.runs_jobs()) == Some(true)
    }
}
