//! What must hold in an incident, the rules that allow an impact, and what the checks of one run have found.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::anomalies::Miss;
use super::impact::Missed;
use super::known_faults::KnownFault;
use super::script::Measure;
use super::verdicts::Promise;

/// The most violations of one property and cause that are described. The others are counted.
const DESCRIBED_MAX: usize = 3;

/// An enum with a sentence for each variant.
macro_rules! described {
    ($name:ident { $($(#[$meta:meta])* $variant:ident: $sentence:literal,)+ }) => {
        #[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
        pub(crate) enum $name {
            $(#[doc = $sentence] $(#[$meta])* $variant,)+
        }

        impl $name {
            pub(crate) const ALL: &[Self] = &[$(Self::$variant),+];

            pub(crate) fn sentence(self) -> &'static str {
                match self {
                    $(Self::$variant => $sentence,)+
                }
            }
        }

        impl Display for $name {
            fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
                f.pad(&format!("{self:?}"))
            }
        }
    };
}

described! {
    Property {
        NoPanic: "no task panics",
        Expect: "the limits of the plan hold",
        Serves: "an operation fails only if a rule allows it",
        Recovers: "without faults, the nodes settle",
        ShutdownEnds: "a graceful shutdown ends",
        HealthyStays: "only a node with a stuck runtime or bad links for calls is ejected",
        FairProbation: "only a node that was twice cut off from a working majority is on probation for its removals",
        FlappingIsCheap: "after a node's second removal, its flapping link holds others up for under 5 % of the time",
        GapsClose: "no gap remains unless values are missing",
        Reachable: "at the end, a key with acknowledged writes is refused only if a rule allows it",
        ReadsAreFresh: "an operation misses an earlier write only if a rule allows it",
        ValueSurvives: "a write is lost only if a rule allows it",
        DeletionSurvives: "a deleted value returns only if a rule allows it",
        OneCluster: "new nodes do not serve as a cluster of their own",
        ClustersStayApart: "no name, vote or value passes from one cluster into another",
        VotersFollow: "under the majority rule, the members of a settled cluster are its voters",
        Linearizable: "under the majority rule, each key is linearizable",
        LockIsExclusive: "under the majority rule, a lock is not granted twice",
        Atomic: "a transaction runs as a whole, and no client sees half of it",
        AtMostOnce: "a write takes effect at most once",
        RefusalIsFinal: "a refused write has no effect",
        NoOverwrittenValue: "a cache may forget a value, but never returns an overwritten one",
        ExpiresOnTime: "no value outlives its expiry",
        StatusTells: "if a value is lost or unreachable, `status` says so",
        LossIsCounted: "the nodes count each key that has lost a write in a merge",
        NoFalseLoss: "they count none without a conflict",
        NoFalseAlarm: "a node sets files aside only after spoilt files, a second cluster, a move or an operator's command",
        OneSideServes: "under the majority rule, at most one side acknowledges operations",
        OneOwner: "under the majority rule, at most one node serves a key for a service, a router or the front door",
        MinorityRefuses: "a minority ends operations as not executed",
        MinorityIsUnready: "a minority is not ready",
        MinorityRunsNoTimer: "a minority runs no timers, effects, shards or jobs",
        MajorityServes: "a majority, or one of two equal sides, is ready",
        EffectRuns: "the effect of a write that is kept runs",
        MessageArrives: "its message takes effect once, and in order",
        RunsOnce: "no shard or task of a key runs twice at once, and no job or effect is repeated",
        ShardsRun: "in a settled cluster, each shard and each task with commands runs",
        PlannedChange: "no operation fails in a planned change, however much data moves",
    }
}

described! {
    Rule {
        Detection: "operations fail for a while after a fault begins or ends",
        NotReady: "the caller, or a node with the key, is not ready",
        Isolation: "a node that hears nobody waits before it continues alone",
        EjectionLimit: "a member is not ejected by one accuser, or while half of the members are",
        PoorLink: "the caller, or a node with the key, has a lossy or slow link",
        StoreFull: "a full store refuses writes and replicas",
        Gap: "a key in a reported gap reads as absent or old, or is refused",
        GapWrite: "an update in a gap loses against the real value",
        BothSides: "without the majority rule, each side of a partition serves and works",
        LaterWrite: "if both sides have written a key, the later write wins",
        HoldersLost: "the owner and all copies of a key were lost at once",
        // Traces of 0.1.4 have a second rule for this.
        #[serde(alias = "MostCrashed")]
        LastSecond: "a crash loses what was not saved yet",
        OldFiles: "old or damaged files fill a gap",
        WrongClocks: "after a stop of all nodes, values expire by the median of their clocks",
        Forgotten: "nodes that have restarted do not know what happened before",
        GivenUp: "an operator has stopped the wait for lost members",
        AwaitsMembers: "a cluster waits for its majority, or for saved files",
        Interrupted: "work that a crash, a pause or a cut interrupts begins again",
        CrashedSide: "the writes of a side that has crashed behind a cut are missing until it returns",
        NewSeeds: "new nodes found a second cluster if discovery lists too few members of the first one",
        EstimatedCount: "the number of keys with lost writes is an estimate if nodes join or leave in a partition, or pause",
        SlowDisk: "writes and elections wait for a slow disk",
        LateVolumes: "without the majority rule, nodes that mostly lack their volumes serve as an empty cluster, which gives way to the real one",
        SetAside: "after a restored snapshot or an operator's command, the files with the lost writes are kept and reported",
        UnseenSnapshot: "no node notices that a restored snapshot lacks the writes from just before its crash",
        SlowLink: "operations time out while data moves over links or disks of less than 10 MB/s",
        Handover: "the old and the new owner of a key both serve it while the news of a change spreads",
        Evicted: "a full cache forgets values",
        EvictedReturns: "an evicted value returns with a node that has missed its eviction",
        RestoredMajority: "no node notices that most nodes were restored from snapshots, until another one returns",
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Violation {
    pub(crate) oracle: Property,
    pub(crate) at_ms: u64,
    pub(crate) message: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) known_fault: Option<KnownFault>,
}

/// When a check has failed, and for what.
#[derive(Copy, Clone, Debug)]
pub(super) struct Evidence {
    pub(super) at: Duration,
    pub(super) subject: Subject,
}

#[derive(Copy, Clone, Debug)]
pub(super) enum Subject {
    Cluster,
    Operation(usize),
    Miss(Miss),
}

/// A violation whose cause has not been looked for yet.
#[derive(Debug)]
pub(super) struct Breach {
    pub(super) property: Property,
    pub(super) evidence: Evidence,
    message: String,
}

impl From<Duration> for Evidence {
    fn from(at: Duration) -> Self {
        Self { at, subject: Subject::Cluster }
    }
}

impl Subject {
    pub(super) fn at(self, at: Duration) -> Evidence {
        Evidence { at, subject: self }
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Findings {
    /// The first ones of each property, the earliest first.
    pub(crate) violations: Vec<Violation>,
    /// How often each property did not hold.
    pub(crate) broken: BTreeMap<Property, u64>,
    pub(crate) checks: BTreeMap<Property, u64>,
    /// How often each rule has allowed something.
    pub(crate) rules: BTreeMap<Rule, u64>,
    /// Keys with too many concurrent operations for the search of a linearization.
    pub(crate) undecided: BTreeSet<String>,
    /// What the `expect` statements that do not hold are about.
    #[serde(default)]
    missed_limits: BTreeSet<Promise>,
    /// Until [`conclude`](Self::conclude) has put them among the violations.
    #[serde(skip)]
    breaches: Vec<Breach>,
}

impl Property {
    /// `None`: it depends on the limit, or a panic has ended the run.
    pub(crate) fn promise(self) -> Option<Promise> {
        match self {
            Self::NoPanic | Self::Expect => None,
            Self::Serves
            | Self::Recovers
            | Self::ShutdownEnds
            | Self::HealthyStays
            | Self::FairProbation
            | Self::FlappingIsCheap
            | Self::GapsClose
            | Self::Reachable
            | Self::VotersFollow
            | Self::MajorityServes
            | Self::EffectRuns
            | Self::ShardsRun
            | Self::PlannedChange => Some(Promise::Availability),
            _ => Some(Promise::Safety),
        }
    }
}

impl Rule {
    pub(crate) fn describe_uses(self, count: u64) -> String {
        format!("rule {self} allows {count}: {}", self.sentence())
    }
}

impl Findings {
    pub(super) fn check(
        &mut self,
        property: Property,
        evidence: impl Into<Evidence>,
        holds: bool,
        message: impl FnOnce() -> String,
    ) {
        *self.checks.entry(property).or_default() += 1;
        if !holds {
            self.breaches.push(Breach { property, evidence: evidence.into(), message: message() });
        }
    }

    /// Counts and describes the checks that have failed, each with the known fault that explains it.
    pub(super) fn conclude(&mut self, recognise: impl Fn(&Breach) -> Option<KnownFault>) {
        for breach in std::mem::take(&mut self.breaches) {
            let known_fault = recognise(&breach);
            let Breach { property: oracle, evidence, message } = breach;
            *self.broken.entry(oracle).or_default() += 1;
            let alike =
                self.violations.iter().filter(|other| other.oracle == oracle && other.known_fault == known_fault);
            if alike.count() < DESCRIBED_MAX {
                self.violations.push(Violation { oracle, at_ms: evidence.at.as_millis() as u64, message, known_fault });
            }
        }
        self.violations.sort_by_key(|violation| violation.at_ms);
    }

    pub(crate) fn known_faults(&self) -> BTreeSet<KnownFault> {
        self.violations.iter().filter_map(|violation| violation.known_fault).collect()
    }

    /// The violations that no known fault explains.
    pub(crate) fn new_violations(&self) -> impl Iterator<Item = &Violation> {
        self.violations.iter().filter(|violation| violation.known_fault.is_none())
    }

    pub(super) fn check_limit(&mut self, at: Duration, missed: Option<Missed>) {
        let Some(Missed { measure, message }) = missed else { return self.pass(Property::Expect) };
        let is_wrong_answer = matches!(measure, Measure::Stale | Measure::Lost);
        self.missed_limits.insert(if is_wrong_answer { Promise::Safety } else { Promise::Availability });
        self.check(Property::Expect, at, false, || message);
    }

    pub(super) fn broken_promises(&self) -> Vec<Promise> {
        let of_properties = self.broken.keys().filter_map(|property| property.promise());
        of_properties.chain(self.missed_limits.iter().copied()).collect()
    }

    pub(super) fn pass(&mut self, property: Property) {
        *self.checks.entry(property).or_default() += 1;
    }

    /// Counts something that went wrong. It is a violation unless a rule allows it.
    pub(super) fn classify(
        &mut self,
        property: Property,
        evidence: impl Into<Evidence>,
        rule: Option<Rule>,
        message: impl FnOnce() -> String,
    ) {
        self.check(property, evidence, rule.is_some(), message);
        if let Some(rule) = rule {
            *self.rules.entry(rule).or_default() += 1;
        }
    }

    /// The properties that did not hold, joined by `+`.
    pub(crate) fn oracle(&self) -> String {
        Vec::from_iter(self.broken.keys().map(Property::to_string)).join("+")
    }
}

impl Display for Violation {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {:.1} s: {}", self.oracle, self.at_ms as f64 / 1e3, self.message)?;
        self.known_fault.map_or(Ok(()), |fault| write!(f, " (known fault {fault})"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_describes_each_rule() {
        let manual = std::fs::read_to_string("RULES.md").unwrap();
        for rule in Rule::ALL {
            assert!(manual.contains(&format!("| `{rule}` |")), "{rule}");
        }
    }
}
