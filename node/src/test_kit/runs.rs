//! Records what an application has done, to find what it did more than once.

use std::collections::BTreeMap;
use std::sync::Arc;

use swimring_runtime::lock::Lock;

/// Counts how often something ran. Give a clone to the application, which calls [`note`](Self::note) where it has an effect.
///
/// ```
/// use swimring::test_kit::Runs;
///
/// let payments = Runs::default();
/// payments.note("order 1");
/// payments.assert_at_most_once();
/// ```
#[derive(Clone, Debug, Default)]
pub struct Runs(Arc<Lock<BTreeMap<String, u64>>>);

impl Runs {
    /// Notes that `what` has run. Returns how often it has run.
    pub fn note(&self, what: impl Into<String>) -> u64 {
        let mut all = self.0.lock();
        let count = all.entry(what.into()).or_default();
        *count += 1;
        *count
    }

    /// How often `what` has run.
    pub fn count(&self, what: &str) -> u64 {
        self.0.lock().get(what).copied().unwrap_or_default()
    }

    /// Everything that has run, in order, and how often.
    pub fn all(&self) -> Vec<(String, u64)> {
        self.0.lock().iter().map(|(what, count)| (what.clone(), *count)).collect()
    }

    /// Checks that nothing was repeated.
    ///
    /// # Panics
    /// If something has run more than once.
    pub fn assert_at_most_once(&self) {
        let repeated: Vec<_> = self.all().into_iter().filter(|(_, count)| *count > 1).collect();
        assert!(repeated.is_empty(), "these ran more than once: {repeated:?}");
    }
}
