//! What the options of a script mean for the promises of its cluster.

use std::time::Duration;

use swimring::{Eviction, Preset};

use super::script::{CERTAIN, Kind, Machine, Options, Release, Script, Work};

/// Suspicions last longer in a larger cluster.
const SMALL_CLUSTER_MAX: usize = 31;
/// The bandwidth of links and disks that the guarantees demand for their promises about waits.
const BYTES_PER_S_MIN: u64 = 10_000_000;

#[derive(Copy, Clone, Debug)]
pub(crate) struct Settings {
    pub(super) has_majority_rule: bool,
    /// The value of `--expect`.
    pub(super) expected: usize,
    pub(super) discovers_seeds: bool,
    pub(super) has_two_clusters: bool,
    pub(super) saves: bool,
    pub(super) syncs: bool,
    /// Whether no node may start without its volume.
    pub(super) requires_init: bool,
    pub(super) copies: u8,
    pub(super) eviction: Eviction,
    pub(super) has_small_stores: bool,
    /// Whether values change without an operation, through timers, jobs or messages.
    pub(super) has_hidden_writes: bool,
    pub(super) deadline: Duration,
    /// How long after a change of the faults calls may fail at most, if a member has to be ejected.
    pub(super) detection: Duration,
    /// Whether other faults have to be over much sooner: in a small cluster in a LAN, whose links and disks are fast.
    pub(super) is_small_lan: bool,
    /// Whether all nodes run a release that removes a killed process at once.
    pub(super) has_quick_failover: bool,
    /// How long a node that hears nobody may wait before it continues alone.
    pub(super) isolation: Duration,
    /// How long all replicas of the stored data take through one link or disk.
    rebalancing: Duration,
    /// Whether links or disks are too slow for the promises about waits.
    pub(super) has_slow_links: bool,
    /// By how many millionths a clock drifts at most.
    drift_ppm: u32,
    /// Whether the plan has sizes, and only planned changes.
    pub(super) is_planned: bool,
}

impl Settings {
    /// Where the options of nodes differ, the weakest promise counts.
    pub(super) fn of(script: &Script) -> Self {
        let of_machine = |machine: &Machine| Self::of_options(script, &script.options_of(machine));
        let (spares, founders): (Vec<_>, Vec<_>) = script.nodes.iter().partition(|machine| !machine.is_founder());
        let founded = founders.into_iter().map(of_machine).reduce(Self::weaker);
        let founded = founded.unwrap_or_else(|| Self::of_options(script, &script.options));
        let takes_keys = |spare: &&Machine| {
            let (options, _) = script.options_of(spare).values();
            !founded.has_majority_rule || options.majority || options.end_linearizability
        };
        spares.into_iter().filter(takes_keys).map(of_machine).fold(founded, Self::weaker)
    }

    fn weaker(self, other: Self) -> Self {
        Self {
            has_majority_rule: self.has_majority_rule && other.has_majority_rule,
            expected: self.expected.min(other.expected),
            saves: self.saves && other.saves,
            syncs: self.syncs && other.syncs,
            requires_init: self.requires_init && other.requires_init,
            copies: self.copies.min(other.copies),
            eviction: if self.eviction == Eviction::None { other.eviction } else { self.eviction },
            has_small_stores: self.has_small_stores || other.has_small_stores,
            detection: self.detection.max(other.detection),
            is_small_lan: self.is_small_lan && other.is_small_lan,
            isolation: self.isolation.max(other.isolation),
            ..self
        }
    }

    fn of_options(script: &Script, options: &Options) -> Self {
        let (options, eviction) = options.values();
        let (detection, isolation) = waits_of(options.preset);
        Self {
            has_majority_rule: options.majority,
            expected: options.expect,
            discovers_seeds: script.discovers_seeds,
            has_two_clusters: script.has_second_cluster(),
            saves: options.save.is_some(),
            syncs: options.save_sync,
            requires_init: options.require_init,
            copies: options.copies,
            eviction,
            has_small_stores: options.max_entries.or(options.max_memory).or(options.memory).is_some(),
            has_hidden_writes: script.work.iter().any(|work| !matches!(work, Work::Routed { .. }))
                || script.data.kinds.contains(&Kind::Order),
            deadline: script.data.deadline,
            detection,
            is_small_lan: options.preset != Preset::Wan && script.nodes.len() <= SMALL_CLUSTER_MAX && !is_slow(script),
            has_quick_failover: script.oldest_release() > Release::Of014,
            isolation,
            rebalancing: transfer_time(script) * (1 + u32::from(options.copies)),
            has_slow_links: is_slow(script),
            drift_ppm: script.drift_ppm_max(),
            is_planned: script.has_sizes() && script.steps.iter().all(|step| step.action.is_planned()),
        }
    }

    pub(crate) fn of_version_1(preset: Preset, copies: u8) -> Self {
        let (detection, isolation) = waits_of(preset);
        Self { copies, detection, isolation, is_small_lan: false, ..Self::of(&Script::default()) }
    }

    /// How much longer or shorter a time can be if a node measures it.
    pub(super) fn drift_in(self, time: Duration) -> Duration {
        time * self.drift_ppm / (CERTAIN - self.drift_ppm)
    }

    /// How long a cluster without faults may take to settle.
    pub(super) fn recovery(self) -> Duration {
        self.isolation + self.detection + self.rebalancing
    }
}

fn is_slow(script: &Script) -> bool {
    script.bandwidth.lowest().is_some_and(|bytes_per_s| bytes_per_s < BYTES_PER_S_MIN)
}

fn transfer_time(script: &Script) -> Duration {
    let sizes = script.stored.zip(script.bandwidth.lowest());
    Duration::from_secs(sizes.map_or(0, |(stored, bytes_per_s)| stored.bytes / bytes_per_s))
}

/// [`Settings::detection`] and [`Settings::isolation`].
fn waits_of(preset: Preset) -> (Duration, Duration) {
    let seconds = if preset == Preset::Wan { [90, 480] } else { [15, 60] };
    seconds.map(Duration::from_secs).into()
}

/// After what time the values of a kind expire. Sessions and pages outlive all plans, and locks expire during most outages.
pub(super) fn lifetime(kind: Kind) -> Option<Duration> {
    match kind {
        Kind::Session | Kind::Page => Some(Duration::from_secs(13 * 3_600)),
        Kind::Lock => Some(Duration::from_secs(20)),
        _ => None,
    }
}
