//! What the options of a script mean for the promises of its cluster.

use std::time::Duration;

use swimring::{Eviction, Preset};

use super::script::{Kind, Script};

#[derive(Copy, Clone, Debug)]
pub(crate) struct Settings {
    pub(super) has_majority_rule: bool,
    /// The value of `--expect`.
    pub(super) expected: usize,
    pub(super) discovers_seeds: bool,
    pub(super) saves: bool,
    pub(super) syncs: bool,
    pub(super) copies: u8,
    pub(super) eviction: Eviction,
    pub(super) has_small_stores: bool,
    /// Whether values change without an operation, through timers, jobs or messages.
    pub(super) has_hidden_writes: bool,
    pub(super) deadline: Duration,
    /// How long after a change of the faults calls may fail.
    pub(super) detection: Duration,
    /// How long a node that hears nobody may wait before it goes on alone.
    pub(super) isolation: Duration,
}

impl Settings {
    pub(super) fn of(script: &Script) -> Self {
        let (options, eviction) = script.options.values();
        let (detection, isolation) = waits_of(options.preset);
        Self {
            has_majority_rule: options.majority,
            expected: options.expect,
            discovers_seeds: script.discovers_seeds,
            saves: options.save.is_some(),
            syncs: options.save_sync,
            copies: options.copies,
            eviction,
            has_small_stores: options.max_entries.or(options.max_memory).is_some(),
            has_hidden_writes: !script.work.is_empty() || script.data.kinds.contains(&Kind::Order),
            deadline: script.data.deadline,
            detection,
            isolation,
        }
    }

    pub(crate) fn of_version_1(preset: Preset, copies: u8) -> Self {
        let (detection, isolation) = waits_of(preset);
        Self { copies, detection, isolation, ..Self::of(&Script::default()) }
    }

    /// How long a cluster without faults may take to settle.
    pub(super) fn recovery(self) -> Duration {
        self.isolation + self.detection
    }
}

/// [`Settings::detection`] and [`Settings::isolation`].
fn waits_of(preset: Preset) -> (Duration, Duration) {
    let seconds = if preset == Preset::Wan { [90, 480] } else { [15, 60] };
    seconds.map(Duration::from_secs).into()
}

/// After what time the values of a kind expire. Sessions outlive all plans, and locks expire during most outages.
pub(super) fn lifetime(kind: Kind) -> Option<Duration> {
    match kind {
        Kind::Session => Some(Duration::from_secs(13 * 3_600)),
        Kind::Lock => Some(Duration::from_secs(20)),
        _ => None,
    }
}
