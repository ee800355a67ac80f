//! The settings of membership, their defaults and their valid ranges.

use core::ops::Deref;
use core::time::Duration;

/// A set of defaults to start from.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Preset {
    /// One data centre: round trips below 10 ms.
    #[default]
    Lan,
    /// Several regions: round trips up to 300 ms.
    Wan,
    /// One machine: loopback only, fast failure detection.
    Local,
}

/// All settings of membership. Convert them to a [`Config`] to use them.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Settings {
    /// The time between two probes. Too short: more traffic, and false suspicions on slow networks. Too long: failures
    /// are detected late. `lan` has 1 s (500 ms below 32 members), like memberlist.
    pub probe_period: Duration,
    /// The probe period of a cluster with fewer than [`small_cluster`](Self::small_cluster) members.
    pub probe_period_small: Duration,
    /// The number of members from which on `probe_period` applies instead of `probe_period_small`.
    pub small_cluster: usize,
    /// The shortest step of a probe, however short the measured round trip is. Too short: duplicate pings when a
    /// process is briefly busy. Too long: fewer pings per period.
    pub probe_step_floor: Duration,
    /// How many members are asked to ping a member that does not answer (SWIM's k). More of them cause fewer false
    /// suspicions under packet loss, but more traffic per failure.
    pub helpers: usize,
    /// The shortest suspicion timeout, in periods times log10 of the members, which counts as at least 1. Too small:
    /// slow members are removed. Too large: dead members are kept.
    ///
    /// This is memberlist's SuspicionMult, whose default is 4. A lower one is enough here, because every node probes a
    /// suspect itself before it removes it. With 2, no healthy member was removed in the experiment of the Lifeguard
    /// paper.
    pub suspicion_multiplier: u32,
    /// The shortest suspicion timeout in a cluster of any size. Longer than the usual pauses of a process.
    pub suspicion_floor: Duration,
    /// The longest suspicion timeout, as a multiple of the one from `suspicion_multiplier`. Each confirmation shortens
    /// it. Too small: a node that is cut off removes the other members before it can hear them again. This is
    /// memberlist's SuspicionMaxTimeoutMult.
    pub suspicion_stretch: u32,
    /// How many independent confirmations reduce the suspicion timeout to its minimum.
    pub confirmations: u32,
    /// The most members of a mesh, in which every member probes every other one over permanent connections. In a larger
    /// cluster, each member has ten fixed observers and about twenty neighbours. Too high: more connections and memory.
    /// Too low: no harm.
    pub mesh_max: usize,
    /// The time between two rumour rounds.
    pub rumour_period: Duration,
    /// How many members receive each rumour round.
    pub rumour_fanout: usize,
    /// Each rumour is sent this many times log2 of the members.
    pub rumour_multiplier: u32,
    /// The most bytes in a datagram, 512 to 1,150. QUIC guarantees packets of 1,200 bytes; the rest is for its headers.
    pub datagram_bytes_max: usize,
    /// How long two views may differ before they are reconciled. Too short: reconciliation does the work of rumours.
    /// Too long: lost rumours are made up for late.
    pub reconcile_after: Duration,
    /// The wait before the second and third attempt to join. It then doubles up to
    /// [`join_retry_max`](Self::join_retry_max).
    pub join_retry: Duration,
    /// The longest wait between two attempts to join.
    pub join_retry_max: Duration,
    /// The time between two attempts to reach lost members. The attempts never end.
    pub heal_period: Duration,
    /// How long members are listed after they are down or have left. A tombstone replaces them then.
    pub reap_after: Duration,
    /// The most members, this node included. A ring cannot index more. Each node refuses and counts further members on
    /// its own, so a cluster near the limit no longer has a common view.
    pub members_max: usize,
    /// The most tombstones. The oldest is dropped first.
    pub tombstones_max: usize,
    /// The most addresses of lost members. The member lost first is dropped first.
    pub contacts_max: usize,
    /// The highest local health score. At a score of n, probes take n + 1 times as long.
    pub health_max: u32,
}

/// A setting outside its valid range (the caller's fault).
#[derive(Copy, Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{setting} {problem}")]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct InvalidConfig {
    /// The name of the setting.
    pub setting: &'static str,
    /// What is wrong with it, as the end of a sentence that starts with the name.
    pub problem: &'static str,
}

impl Settings {
    /// The settings of a preset.
    pub fn preset(preset: Preset) -> Self {
        let lan = Self {
            probe_period: Duration::from_secs(1),
            probe_period_small: Duration::from_millis(500),
            small_cluster: 32,
            probe_step_floor: Duration::from_millis(30),
            helpers: 3,
            suspicion_multiplier: 2,
            suspicion_floor: Duration::from_secs(2),
            suspicion_stretch: 12,
            confirmations: 2,
            mesh_max: 256,
            rumour_period: Duration::from_millis(200),
            rumour_fanout: 3,
            rumour_multiplier: 2,
            datagram_bytes_max: 1_100,
            reconcile_after: Duration::from_secs(1),
            join_retry: Duration::from_millis(500),
            join_retry_max: Duration::from_secs(3),
            heal_period: Duration::from_secs(2),
            reap_after: Duration::from_secs(60),
            members_max: 65_535,
            tombstones_max: 65_536,
            contacts_max: 1_024,
            health_max: 7,
        };
        match preset {
            Preset::Lan => lan,
            Preset::Wan => Self {
                probe_period: Duration::from_secs(3),
                probe_period_small: Duration::from_secs(3),
                probe_step_floor: Duration::from_millis(200),
                suspicion_multiplier: 6,
                suspicion_stretch: 6,
                rumour_period: Duration::from_millis(500),
                rumour_fanout: 4,
                reconcile_after: Duration::from_secs(5),
                join_retry: Duration::from_secs(1),
                join_retry_max: Duration::from_secs(5),
                reap_after: Duration::from_secs(300),
                ..lan
            },
            Preset::Local => Self {
                probe_period: Duration::from_millis(500),
                suspicion_multiplier: 3,
                suspicion_floor: Duration::from_secs(1),
                suspicion_stretch: 6,
                rumour_period: Duration::from_millis(100),
                reconcile_after: Duration::from_millis(600),
                heal_period: Duration::from_secs(1),
                reap_after: Duration::from_secs(30),
                ..lan
            },
        }
    }
}

/// The longest time that can be set: one year.
pub(crate) const SPAN_MAX: Duration = Duration::from_secs(365 * 86_400);
/// The highest multiplier that can be set.
pub(crate) const MULTIPLIER_MAX: u32 = 1_000;

/// Settings that have been validated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config(Settings);

impl Deref for Config {
    type Target = Settings;

    fn deref(&self) -> &Settings {
        &self.0
    }
}

impl Config {
    /// Validates the settings.
    pub fn new(settings: Settings) -> Result<Self, InvalidConfig> {
        let fails = |setting, problem| Err(InvalidConfig { setting, problem });
        let s = &settings;
        let spans = [
            ("probe_period", s.probe_period),
            ("probe_period_small", s.probe_period_small),
            ("probe_step_floor", s.probe_step_floor),
            ("suspicion_floor", s.suspicion_floor),
            ("rumour_period", s.rumour_period),
            ("reconcile_after", s.reconcile_after),
            ("join_retry_max", s.join_retry_max),
            ("heal_period", s.heal_period),
            ("reap_after", s.reap_after),
        ];
        if let Some((setting, _)) = spans.into_iter().find(|(_, span)| *span > SPAN_MAX) {
            return fails(setting, "is above a year");
        }
        let multipliers = [
            ("suspicion_multiplier", s.suspicion_multiplier),
            ("suspicion_stretch", s.suspicion_stretch),
            ("rumour_multiplier", s.rumour_multiplier),
            ("health_max", s.health_max),
        ];
        if let Some((setting, _)) = multipliers.into_iter().find(|(_, multiplier)| *multiplier > MULTIPLIER_MAX) {
            return fails(setting, "is above 1,000");
        }
        let shortest = s.probe_period.min(s.probe_period_small);
        if shortest < Duration::from_millis(10) {
            return fails("probe_period", "is below 10 ms");
        }
        if s.probe_step_floor < Duration::from_millis(1) || s.probe_step_floor * 8 > shortest {
            return fails(
                "probe_step_floor",
                "is below 1 ms or above an eighth of the probe period, so that a probe has no time for its steps",
            );
        }
        if s.suspicion_multiplier == 0 || s.suspicion_stretch == 0 {
            return fails(
                "suspicion_multiplier",
                "or suspicion_stretch is zero, so that a suspect has no time to refute",
            );
        }
        if s.mesh_max < 4 {
            return fails("mesh_max", "is below 4, so that no member could be probed by two others");
        }
        if s.rumour_period.is_zero() || s.rumour_fanout == 0 || s.rumour_multiplier == 0 {
            return fails("rumour_period", "or rumour_fanout or rumour_multiplier is zero, so that no rumour spreads");
        }
        if !(512..=1_150).contains(&s.datagram_bytes_max) {
            return fails("datagram_bytes_max", "is not within 512 to 1,150");
        }
        if s.join_retry.is_zero() || s.join_retry > s.join_retry_max || s.heal_period < Duration::from_millis(100) {
            return fails("join_retry", "is zero or above join_retry_max, or heal_period is below 100 ms");
        }
        if s.members_max == 0 || s.members_max > 65_535 || s.contacts_max == 0 {
            return fails("members_max", "is not within 1 to 65,535, or contacts_max is zero");
        }
        Ok(Self(settings))
    }

    /// The validated settings of a preset.
    pub fn preset(preset: Preset) -> Self {
        Self::new(Settings::preset(preset)).expect("a test checks that presets are valid")
    }

    /// The time between two probes in a cluster of `members`.
    pub fn period(&self, members: usize) -> Duration {
        if members < self.small_cluster { self.probe_period_small } else { self.probe_period }
    }

    /// How many times each rumour is sent in a cluster of `members`.
    pub(crate) fn rumour_sends(&self, members: usize) -> u32 {
        self.rumour_multiplier * log2_ceil(members + 1).max(1)
    }

    /// An upper estimate of the time in which a rumour reaches all of `members`.
    pub(crate) fn dissemination(&self, members: usize) -> Duration {
        self.rumour_period * (log2_ceil(members + 1) + 2)
    }
}

/// The binary logarithm of `value`, rounded up; `value` is not 0.
const fn log2_ceil(value: usize) -> u32 {
    usize::BITS - (value - 1).leading_zeros()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn presets_are_valid() {
        for preset in [Preset::Lan, Preset::Wan, Preset::Local] {
            assert!(Config::new(Settings::preset(preset)).is_ok(), "{preset:?}");
        }
    }

    #[test]
    fn an_error_names_the_setting_that_is_out_of_range() {
        let mut settings = Settings::preset(Preset::Lan);
        settings.datagram_bytes_max = 100;
        assert_eq!(Config::new(settings).unwrap_err().setting, "datagram_bytes_max");
        let settings = Settings { heal_period: Duration::MAX, ..Settings::preset(Preset::Lan) };
        assert_eq!(Config::new(settings).unwrap_err().setting, "heal_period");
    }
}
