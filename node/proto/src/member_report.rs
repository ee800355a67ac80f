//! What a member says of itself when another one asks.

#![expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use them")]

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use swimring_membership::Impairment;

use crate::affiliation::Refused;
use crate::majority::RefusedVoters;
use crate::rebalancing::Rebalancing;
use crate::report::Report;
use crate::requests::RequestsReport;
use crate::waits::{DiskWait, PeerWait};

/// The report of one member. A new field needs a default, for the releases that lack it.
///
/// `swimring status --json` shows the fields in the object of the member.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberReport {
    /// What all releases since 0.1.1 report, and applications may add to. `None`: the member has refused to report.
    #[serde(rename = "report")]
    pub basics: Option<Report>,
    /// If asked: what other members have answered to it, by name.
    #[serde(skip)]
    pub asked: BTreeMap<String, Self>,
    /// The number of its release. For 0.1.2 and earlier, the node that asks fills it in.
    pub release: Option<String>,
    /// The [code](crate::eligibility::Reason::code) of the reason why it is not ready. `None` also if it runs 0.1.4 or earlier.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// For how many more seconds it has to be steady. `None`: it is not on probation, or runs 0.1.6 or earlier.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub probation_s: Option<u64>,
    /// Why it serves no calls. The node that asks takes this from the member's record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub impairment: Option<Impairment>,
    /// The silent seeds for which it waits before it founds a cluster.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub awaited_seeds: Vec<String>,
    /// The seeds that refuse it, so that it founds no cluster.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub refusing_seeds: Vec<String>,
    /// The nodes of other clusters that it has lately refused, or that have refused it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub other_clusters: Vec<Refused>,
    /// How many other members keep a copy of its values. `None`: it has no store, or runs 0.1.4 or earlier.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copies: Option<u8>,
    /// `None`: its store is at rest, or it runs 0.1.4 or earlier.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rebalancing: Option<Rebalancing>,
    /// The lost members, and the addresses of silent seeds, that may have values which no present one has. Empty: its store has no gap.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub gap_members: Vec<String>,
    /// `None`: no gap of its store has ended without its values in the last ten minutes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost_values: Option<LostValues>,
    /// `None`: no write has lost at its store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost_writes: Option<LostWrites>,
    /// `None`: it does not obey the majority rule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub majority: Option<MajorityReport>,
    /// The last member in ten minutes whose voters it has refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused_voters: Option<RefusedVoters<String>>,
    /// `None`: it has no store, does not obey the majority rule, or runs 0.1.3 or earlier.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub epochs: Option<EpochsReport>,
    /// `None`: it has no store, or no memory limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory: Option<Memory>,
    /// `None`: it has no store, or runs 0.1.5 or earlier.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_use: Option<MemoryUse>,
    /// `None`: it runs 0.1.2 or earlier.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub load: Option<Load>,
    /// `None`: it has answered no request recently, or runs 0.1.5 or earlier.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requests: Option<RequestsReport>,
    /// The members that it keeps waiting for.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub waits: Vec<PeerWait>,
    /// `None` unless its synced writes keep waiting for its disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_wait: Option<DiskWait>,
    /// For each of the log entries in `basics`. Empty if it runs 0.1.5 or earlier.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub entry_parts: Vec<EntryParts>,
    /// Its directories whose writes are slow.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub slow_disks: Vec<SlowDisk>,
    /// The owned work that it offers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub work: Vec<WorkReport>,
    /// The jobs of the whole cluster, if it keeps their records.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub jobs: Vec<crate::jobs::JobReport>,
    /// Seconds since it last dialled a node that does not trust its CA, or whose CA it does not trust.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub met_other_ca_ago_s: Option<u64>,
    /// Its tasks for keys.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub live: Vec<LiveReport>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub live_troubles: Vec<ActorTrouble>,
    /// The effects of the values that it owns.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub effects: Vec<EffectReport>,
}

impl From<Option<Report>> for MemberReport {
    fn from(mut basics: Option<Report>) -> Self {
        let asked = basics.as_mut().map(|basics| std::mem::take(&mut basics.asked)).unwrap_or_default();
        let asked = asked.into_iter().map(|(name, other)| (name, other.into())).collect();
        Self { basics, asked, ..Self::default() }
    }
}

impl From<MemberReport> for Option<Report> {
    fn from(MemberReport { basics, asked, .. }: MemberReport) -> Self {
        Some(Report { asked: asked.into_iter().map(|(name, other)| (name, other.into())).collect(), ..basics? })
    }
}

/// What the text of a log entry was made of. Empty if that is not known.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct EntryParts {
    pub message: String,
    /// Names and values.
    pub fields: Vec<(String, String)>,
}

/// The effects with one name at one member, or the messages for one method.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct EffectReport {
    pub name: String,
    /// Those that have neither ended nor failed permanently.
    pub waiting: u64,
    /// Those of `waiting` whose last attempt has ended with an error.
    pub failing: u64,
    /// Those that have failed permanently, and stay with their values.
    pub failed: u64,
    /// For how long the first one has been due, or has been failing.
    pub late_s: u64,
    /// Those that have failed permanently here, whatever became of them. It is 0 again ten minutes after the last one.
    pub recent_failures: u64,
}

impl EffectReport {
    pub fn is_idle(&self) -> bool {
        self.waiting == 0 && self.failed == 0 && self.recent_failures == 0
    }
}

/// What a member serves for its keys: calls, operations of maps, Redis commands, and requests with a key from the front door.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Load {
    /// The calls since its start, including those that it has refused as overloaded.
    pub served: u64,
    /// The CPU time of its process since the start. `None`: its system does not tell.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu_ms: Option<u64>,
    /// An estimate of the calls in the last `recent_s` seconds, which are about a minute.
    pub recent_calls: u64,
    pub recent_s: u64,
    /// The calls a second in the quietest 10 s of that minute. `None`: it has not run for a minute.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub steady_per_s: Option<u64>,
    /// Equal for members with the same services, whose loads can be compared.
    pub services_digest: u32,
    /// Its weight, if it serves and stays out of the ring.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub services_only_weight: Option<u16>,
    /// The keys with a large share of `recent_calls`, the hottest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hot_keys: Vec<HotKey>,
}

impl Load {
    /// The mean rate of the recent calls.
    pub fn per_s(&self) -> f64 {
        self.recent_calls as f64 / self.recent_s.max(1) as f64
    }

    /// A key's share of the recent calls, from 0 to 1.
    pub fn share_of(&self, key: &HotKey) -> f64 {
        key.calls as f64 / self.recent_calls.max(1) as f64
    }
}

/// A key with a large share of its owner's calls.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HotKey {
    /// The name of its service, `map NAME`, `redis`, `redis DATABASE` or `front door`.
    pub service: String,
    /// The key, escaped and cut for display. It may be a secret. `None`: it is hidden from this reader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// A hash of the key under the cluster's secret. All members give the same one.
    pub hash: String,
    /// An estimate of its recent calls.
    pub calls: u64,
}

/// A member's tasks for the keys of one name.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LiveReport {
    pub name: String,
    pub running: usize,
    /// Those of `running` that have not asked for their next command for 30 s.
    pub stuck: usize,
    /// Keys that wait for their last owner, or for a turn to load.
    pub waiting: usize,
    pub waits_for: Vec<String>,
    pub waited_s: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub takeover: Option<TakeoverReport>,
    pub loading: usize,
    /// For how long the oldest of these has loaded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub loading_s: Option<u64>,
    pub stopping: usize,
    /// Tasks that cannot be aborted, because they block their threads.
    pub overdue: usize,
    pub tasks_max: usize,
    /// The tasks that have failed since the last minute without a failure, and why the last one did.
    pub failed: u64,
    pub last_failure: Option<String>,
}

/// Why a member starts no tasks of one name yet, whatever its peers answer.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TakeoverReport {
    /// One of the codes in `TAKEOVER.md`.
    pub reason: String,
    /// The least time that the wait still takes.
    pub left_ms: u64,
}

/// What has gone wrong with the actors of one name, since the last minute without that.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ActorTrouble {
    pub name: String,
    pub kind: TroubleKind,
    pub count: u64,
    /// The reason of the last time.
    pub last: String,
}

#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum TroubleKind {
    /// Since the last load that has succeeded.
    FailedLoad,
    /// A command, a reply or an event has another type.
    Undecodable,
    /// A command was refused, because its actor had too much to do.
    Overload,
    /// A command was refused, because its actor waited for its caller.
    Cycle,
    /// Of a later release.
    #[default]
    #[serde(other)]
    Other,
}

impl TroubleKind {
    /// For metrics.
    pub fn label(self) -> &'static str {
        match self {
            Self::FailedLoad => "failed_load",
            Self::Undecodable => "undecodable",
            Self::Overload => "overload",
            Self::Cycle => "cycle",
            Self::Other => "other",
        }
    }
}

/// A member's part in one owned work.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct WorkReport {
    pub name: String,
    /// The number of shards that the members agree on.
    pub shards: u32,
    /// Shards whose tasks run here.
    pub running: Vec<u32>,
    /// Shards that belong to this member and have not started, because their last owner may still run them.
    pub waiting: Vec<u32>,
    /// The members that have not yet agreed to that, and for how long the oldest of these shards has waited.
    pub waits_for: Vec<String>,
    pub waited_s: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub takeover: Option<TakeoverReport>,
    /// Shards whose tasks were asked to stop, and have not ended.
    pub stopping: Vec<u32>,
    /// Those of `stopping` that are past their time limit: their tasks block their threads.
    pub overdue: Vec<u32>,
    /// Shards whose tasks have ended by themselves within the last minute, and are or will be started again.
    pub failing: Vec<u32>,
    /// Whether the member takes no shards, because all its tasks kept failing.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stands_back: bool,
    /// What it offers under this name, in words. `None`: it runs 0.1.3.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub terms: Option<String>,
}

#[derive(Copy, Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct MajorityReport {
    pub has_majority: bool,
    /// How many members count for a majority. 0: the cluster has not begun, or a member runs 0.1.2 or earlier.
    pub voters: usize,
    /// Whether it is not one of them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_vote: bool,
    /// Whether it stays without keys, because its store was silent.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_on_probation: bool,
    /// Its `--expect`. `None`: it runs 0.1.3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected: Option<usize>,
    /// For how many more seconds its failover is slow, because it has had a hiccup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slow_failover_s: Option<u64>,
}

/// What a store under the majority rule can promise.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct EpochsReport {
    /// `None`: epochs are off, and keys are not linearizable.
    pub epoch: Option<u64>,
    /// Whether it confirms only what is on its disk.
    pub syncs: bool,
    /// The most copies that one of its values has, and how many of all values would fit.
    pub wanted_copies: u8,
    pub fitting_copies: u8,
}

/// Values that are gone permanently, because all members that had them came back empty or were given up.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LostValues {
    pub members: BTreeSet<String>,
    /// Seconds since the last of these gaps has ended.
    pub ago_s: u64,
}

/// The keys that have lost acknowledged writes in a merge since the process started.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LostWrites {
    pub count: u64,
    /// Seconds since the last one.
    pub ago_s: u64,
}

/// A directory on a slow disk.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SlowDisk {
    /// `state` or `values`.
    pub holds: String,
    pub directory: String,
    /// How long a write takes, with its syncs.
    pub write_ms: u64,
}

/// What takes the memory of a member, in bytes.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MemoryUse {
    /// What its process has in RAM. `None`: its system does not tell.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resident: Option<u64>,
    /// `None`: it has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub budget: Option<u64>,
    /// At 100, the budget stops the writes of clients, or makes them evict other values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fill_percent: Option<u16>,
    /// Keys and values with their overhead, including replicas.
    pub values: u64,
    /// At so much memory for `values`, the budget stops the writes of clients. `None`: it has no budget, or runs 0.1.6.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub values_max: Option<u64>,
    /// Including receipts.
    pub tombstones: u64,
    /// The changes that wait for the disk or for replicas.
    pub logs: u64,
    /// What a rebalancing has brought, and the store has not taken yet.
    pub transfers: u64,
    /// The connections and buffers of Redis clients.
    pub clients: u64,
    /// The state that it publishes, and that which it watches.
    pub published: u64,
    /// Whether it has an eviction policy, and has recently needed room and found no value that the policy covers.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_nothing_to_evict: bool,
}

impl MemoryUse {
    /// What the member counts, with the names that operators see.
    pub fn parts(&self) -> [(&'static str, u64); 6] {
        [
            ("values", self.values),
            ("tombstones", self.tombstones),
            ("logs", self.logs),
            ("transfers", self.transfers),
            ("clients", self.clients),
            ("published", self.published),
        ]
    }
}

/// How much memory a member may take, and how much it can.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Memory {
    /// The limit of its cgroup.
    pub limit_bytes: u64,
    /// The most that it takes with a full store, by the formula of its own release.
    pub peak_bytes: u64,
}
