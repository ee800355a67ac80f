//! Questions between members, and the basics of their answers. New fields go into `member_report.rs`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The service with which members ask each other.
pub const SERVICE: &str = "swimring.report";

/// A question to a member.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Question {
    /// What does it believe of each member?
    pub beliefs: bool,
    /// Can it reach its neighbours for calls? It adds those that it cannot reach to [`Report::unreachable`].
    pub neighbours: bool,
    /// What do these members answer to the same question? It asks them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ask: Vec<String>,
    /// Can it reach these members for calls?
    pub reach: Vec<String>,
    /// What has it logged after this time, in milliseconds since 1970?
    pub entries_after_ms: Option<u64>,
    /// The time of day of the node that asks, in milliseconds since 1970. 0: unknown.
    pub clock_ms: u64,
    /// What does it know of this key?
    pub key: Option<String>,
}

/// A member's answer.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Report {
    /// The version of the software.
    pub release: String,
    /// How long the process has run.
    pub uptime_s: u64,
    /// The time between two of its probes, which its preset decides.
    pub probe_period_ms: u64,
    /// The digest of its view.
    pub view: String,
    /// Its time of day, in milliseconds since 1970.
    #[serde(skip_serializing_if = "is_zero")]
    pub clock_ms: u64,
    /// The difference to the clock of the node that has asked, which adds this.
    pub clock_offset_ms: i64,
    /// The members that it suspects.
    pub suspects: Vec<String>,
    /// The members that it cannot connect to.
    pub unreachable: Vec<Unreachable>,
    /// The round trips to some other members, by name.
    pub round_trip_us: BTreeMap<String, u64>,
    /// The outcomes and latencies of its calls.
    pub calls: CallCounts,
    /// Its values. `None` if it keeps none.
    pub data: Option<DataCounts>,
    /// Its front door and its application. `None` if it has neither.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub front: Option<FrontReport>,
    /// When its certificate expires, as text.
    pub certificate_expires: String,
    /// The same, in seconds since 1970.
    pub certificate_expires_s: u64,
    /// For how long the certificate is valid in all.
    pub certificate_lasts_s: u64,
    /// The fingerprint of the CA that has signed its certificate.
    pub authority: String,
    /// The fingerprints of all CAs that it accepts.
    pub trusts: Vec<String>,
    /// Problems that it has logged.
    pub findings: Vec<Finding>,
    /// The connections of clients, for listeners that have more than half of them in use.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub connections: Vec<ConnectionCounts>,
    /// If asked: the state of each member that it knows, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub beliefs: BTreeMap<String, String>,
    /// If asked: which members it has reached for calls.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub reached: BTreeMap<String, bool>,
    /// If asked: what other members have answered to it, by name. `None`: a member of 0.1.0.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub asked: BTreeMap<String, Option<Self>>,
    /// If asked: what it has logged.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub entries: Vec<Entry>,
    /// If asked: what it knows of a key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<KeyReport>,
}

/// What a member knows of a key.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct KeyReport {
    /// Who owns it, in the member's view.
    pub owner: Option<String>,
    /// How many values the member has under the hash of this key. Maps, the key-value store and Redis databases may each have one.
    pub values: usize,
    /// The total size of these values.
    pub bytes: usize,
    /// Where its proxy sends requests with this key or pin, as a sentence.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub front: Option<String>,
}

/// The front door of a member, and the application beside it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct FrontReport {
    /// `well`, `ill` or `leaving`. `None`: it has no application.
    pub app: Option<String>,
    /// Why the application is unhealthy.
    pub problem: Option<String>,
    /// The requests that the application runs for this member's clients, and the connections that other members have to it.
    pub running: usize,
    /// The limit of `running`. `None`: it has no application, or runs 0.1.2.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub running_max: Option<usize>,
    /// The requests of its clients since its start that an instance has answered.
    pub answered: u64,
    /// The requests that were refused because of a mistake of the client.
    pub refused: u64,
    /// Those that no instance has taken.
    pub not_executed: u64,
    /// Those that may have run, and have got no answer.
    pub unknown: u64,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde calls it")]
fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// A port of a member that cannot be connected to.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Unreachable {
    /// The name of the member.
    pub name: String,
    /// `gossip` or `calls`.
    pub port: String,
    /// How long this has lasted, if it is known.
    pub for_s: Option<u64>,
}

/// The connections of one listener.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct ConnectionCounts {
    /// Whose they are: `HTTP` or `Redis`. [`FILES`] stands for the open files of the process, and [`LONG_STREAMS`] for streams between nodes.
    pub clients: String,
    /// How many are open.
    pub open: usize,
    /// The limit of `open`. Further ones are refused.
    pub max: usize,
}

/// Stands for open files in [`ConnectionCounts::clients`].
pub const FILES: &str = "files";
/// Stands for long streams in [`ConnectionCounts::clients`]. The counts are those of the limit that is closest to being reached.
pub const LONG_STREAMS: &str = "long streams";

/// The calls that a member has made since its start, and those that it runs for others now.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct CallCounts {
    /// Handlers have answered them.
    pub ok: u64,
    /// Their handlers failed.
    pub failed: u64,
    /// They did not run.
    pub not_executed: u64,
    /// They may have run.
    pub unknown: u64,
    /// Calls of other members that run now.
    pub running: u64,
    /// The median latency of calls to other members in the last minute.
    pub p50_us: Option<u64>,
    /// 99 % were at least as fast.
    pub p99_us: Option<u64>,
}

/// The values that a member keeps.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct DataCounts {
    /// The values, copies included.
    pub entries: usize,
    /// The bytes of keys and values.
    pub bytes: usize,
    /// The limit of `entries`.
    pub entries_max: usize,
    /// The limit of `bytes`.
    pub bytes_max: usize,
    /// Groups of keys whose values still arrive.
    pub claiming: usize,
    /// Values and groups of keys that still need copies, with the changes that are just on their way.
    pub copying: usize,
    /// Groups of keys of which other members lack copies.
    pub repairing: usize,
    /// Groups of keys that other members still have to take over.
    pub offering: usize,
    /// Groups of keys that are still to be checked since the members have changed.
    pub checking: usize,
    /// About how many copies of its values other members lack.
    pub missing_copies: usize,
    /// What the last deaths of members have cost. `None`: it knows of none.
    pub toll: Option<DeathImpact>,
    /// Whether it evicts values when it is full.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub evicts: bool,
    /// How many it has evicted.
    #[serde(skip_serializing_if = "is_zero")]
    pub evicted: u64,
    /// How it saves its values. `None`: it does not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub saving: Option<SavingReport>,
}

/// How a member saves its values.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct SavingReport {
    /// Whether it has not taken its saved values yet, and so owns no keys.
    pub is_loading: bool,
    /// The nodes whose saved values it waits for.
    pub awaited: Vec<String>,
    /// If no node has saved values: how many more members it waits for.
    pub awaited_members: usize,
    /// The bytes of its files.
    pub file_bytes: u64,
    /// For how long changes have not reached the disk. 0 if the disk keeps up.
    pub unsaved_for_s: u64,
    /// Why it cannot write.
    pub problem: Option<String>,
    /// How many bytes of its files were damaged when it started.
    pub damaged_bytes: u64,
    /// The files that it keeps for the operator, because they may have acknowledged writes that the cluster lacks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub set_aside: Vec<SetAside>,
}

/// Files that a node has set aside together.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct SetAside {
    /// One of the files. The others are beside it, and have the same suffix.
    pub path: String,
    /// The size of all of them.
    pub bytes: u64,
}

/// What the death of members has cost.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct DeathImpact {
    /// How many members died before all values had their copies again.
    pub dead: usize,
    /// Whether there are keys of which only these members had values.
    pub loses_values: bool,
    /// How long ago the last of them died.
    pub for_s: u64,
}

impl DataCounts {
    /// How much still has to move or to be copied, besides the changes that clients are just making.
    pub fn pending(&self) -> usize {
        self.claiming + self.repairing + self.offering + self.checking
    }
}

/// A problem that a member has logged.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Finding {
    /// What kind of problem it is.
    pub kind: String,
    /// The member or the address that it is about, if any.
    pub about: Option<String>,
    /// What was logged.
    pub text: String,
    /// How long ago that was.
    pub for_s: Option<u64>,
}

/// An entry of a member's log.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Entry {
    /// When, in milliseconds since 1970.
    pub at_ms: u64,
    /// What has happened, as a word. Empty: an ordinary line.
    pub event: String,
    /// The member or the address that it is about, if any.
    pub about: Option<String>,
    /// Whether an operator should look at it.
    pub is_problem: bool,
    /// The line.
    pub text: String,
}
