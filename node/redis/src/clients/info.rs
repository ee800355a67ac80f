//! What a node says of itself: `INFO`, `CONFIG GET`, `HELLO` and `COMMAND`.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use swimring_proto::member_report::MemoryUse;
use swimring_proto::report::SavingReport;
use swimring_proto::requests::SLOW_FROM;
use swimring_values::replica::stored::entries::Eviction;
use swimring_values::store::{Store, StoredData};

use super::connection::LIMITS;
use super::statistics::Statistics;
use super::{CLIENTS_MAX, slow_log};
use crate::commands::glob::Pattern;
use crate::commands::reply::Reply;
use crate::commands::table::{self, Keys, Spec};
use crate::commands::{ALL_DATABASES, REDIS_VERSION};
use crate::owner::keyspace::{KeyCount, Keyspace};

/// Most names for `COMMAND INFO`. Redis has about 400 commands.
const NAMES_MAX: usize = 1_000;

/// What `INFO` tells of this node.
pub(super) struct NodeInfo<'a> {
    pub(super) connected_clients: usize,
    /// How many clients have connected since the start.
    pub(super) total_clients: u64,
    pub(super) uptime: Duration,
    pub(super) port: &'a str,
    pub(super) memory: MemoryUse,
    pub(super) data: StoreInfo,
    /// How many scripts this node knows.
    pub(super) scripts: usize,
    pub(super) statistics: &'a Statistics,
    /// The keys of the whole cluster.
    pub(super) keyspace: Keyspace,
    /// Health checks look for this in the fields `loading` and `role`.
    pub(super) serves: bool,
}

/// What `INFO` and `CONFIG GET` say of the store.
#[derive(Default)]
pub(super) struct StoreInfo {
    stored: StoredData,
    peak_bytes: usize,
    eviction: Eviction,
    evicted: u64,
    saving: Option<SavingReport>,
}

impl StoreInfo {
    pub(super) fn of(store: &Store) -> Self {
        Self {
            stored: store.data(),
            peak_bytes: store.peak_bytes(),
            eviction: store.eviction(),
            evicted: store.evicted(),
            saving: store.saving_report(),
        }
    }

    fn persistence(&self, serves: bool) -> String {
        let status = if self.saving.as_ref().is_some_and(|saving| saving.problem.is_some()) { "err" } else { "ok" };
        let saves = u8::from(self.saving.is_some());
        let loading = u8::from(!serves);
        format!(
            "loading:{loading}\nrdb_bgsave_in_progress:0\nrdb_last_bgsave_status:ok\naof_enabled:{saves}\naof_last_write_status:{status}\n"
        )
    }
}

/// The answer to `INFO`, with the sections that were named, or all.
pub(super) fn info(sections: &[String], about: &NodeInfo<'_>) -> Reply {
    let seconds = about.uptime.as_secs();
    let clients = about.connected_clients;
    let blocked = about.statistics.blocked();
    let clients_so_far = about.total_clients;
    let StoredData { entries: keys, bytes, bytes_max, .. } = about.data.stored;
    let policy = about.data.eviction.name();
    let evicted = about.data.evicted;
    let version = env!("CARGO_PKG_VERSION");
    let process = std::process::id();
    let days = seconds / 86_400;
    let used = human_bytes(bytes);
    let peak_bytes = about.data.peak_bytes;
    let peak = human_bytes(peak_bytes);
    let most = human_bytes(bytes_max);
    let uses = memory_lines(&about.memory);
    let role = if about.serves { "role:master\n" } else { "role:slave\nmaster_link_status:down\n" };
    let all: [(&str, String); 11] = [
        (
            "Server",
            format!(
                "redis_version:{}\nserver_name:swimring\nswimring_version:{version}\nredis_mode:standalone\nos:{}\narch_bits:{}\n\
                 process_id:{process}\ntcp_port:{}\nuptime_in_seconds:{seconds}\nuptime_in_days:{days}\n",
                REDIS_VERSION.0,
                std::env::consts::OS,
                usize::BITS,
                about.port
            ),
        ),
        ("Clients", format!("connected_clients:{clients}\nmaxclients:{CLIENTS_MAX}\nblocked_clients:{blocked}\n")),
        (
            "Memory",
            format!(
                "used_memory:{bytes}\nused_memory_human:{used}\n{uses}\
                 used_memory_peak:{peak_bytes}\nused_memory_peak_human:{peak}\n\
                 maxmemory:{bytes_max}\nmaxmemory_human:{most}\nmaxmemory_policy:{policy}\nnumber_of_cached_scripts:{}\n",
                about.scripts
            ),
        ),
        ("Persistence", about.data.persistence(about.serves)),
        (
            "Stats",
            format!(
                "total_connections_received:{clients_so_far}\nevicted_keys:{evicted}\n{}",
                about.statistics.lines()
            ),
        ),
        ("Replication", format!("{role}connected_slaves:0\nmaster_repl_offset:0\n")),
        ("Commandstats", about.statistics.command_lines()),
        ("Errorstats", about.statistics.error_lines()),
        ("Cluster", "cluster_enabled:0\n".into()),
        ("Swimring", format!("keys_on_this_node:{keys}\n")),
        ("Keyspace", keyspace_lines(&about.keyspace)),
    ];
    let wanted = all.iter().filter(|(name, _)| is_wanted(sections, name));
    let parts: Vec<String> = wanted.map(|(name, lines)| format!("# {name}\n{lines}")).collect();
    Reply::text(parts.join("\n").replace('\n', "\r\n"))
}

/// Whether `INFO` with these arguments shows a section.
pub(super) fn is_wanted(sections: &[String], name: &str) -> bool {
    let is_default = name != "Commandstats";
    let names_all = |section: &str| ["ALL", "EVERYTHING"].contains(&section) || section == "DEFAULT" && is_default;
    sections.is_empty() && is_default
        || sections.iter().any(|section| names_all(section) || section.eq_ignore_ascii_case(name))
}

fn memory_lines(memory: &MemoryUse) -> String {
    let resident = memory
        .resident
        .map(|bytes| format!("used_memory_rss:{bytes}\nused_memory_rss_human:{}\n", human_bytes(bytes as usize)));
    let budget = memory.budget.map(|bytes| format!("mem_budget:{bytes}\n"));
    let parts = memory.parts().map(|(name, bytes)| format!("mem_{name}:{bytes}\n"));
    resident.into_iter().chain(budget).chain(parts).collect()
}

fn keyspace_lines(keyspace: &Keyspace) -> String {
    let used = keyspace.0.iter().enumerate().filter(|(_, count)| count.keys > 0);
    used.map(|(number, KeyCount { keys, expiring })| format!("db{number}:keys={keys},expires={expiring},avg_ttl=0\n"))
        .collect()
}

/// A number of bytes as Redis shows it, such as `1.50M`.
fn human_bytes(bytes: usize) -> String {
    let units = [(1 << 30, 'G'), (1 << 20, 'M'), (1 << 10, 'K')];
    let unit = units.into_iter().find(|(size, _)| bytes >= *size);
    unit.map_or_else(|| format!("{bytes}B"), |(size, unit)| format!("{:.2}{unit}", bytes as f64 / size as f64))
}

/// The answer to `CONFIG GET`: the settings that clients ask for, as they are here.
pub(super) fn config(patterns: &[Bytes], data: &StoreInfo) -> Reply {
    let bytes_max = data.stored.bytes_max.to_string();
    let clients_max = CLIENTS_MAX.to_string();
    let databases = ALL_DATABASES.to_string();
    let command_max = LIMITS.bytes_max.to_string();
    let slow_from = SLOW_FROM.as_micros().to_string();
    let slow_entries_max = slow_log::ENTRIES_MAX.to_string();
    let settings = [
        ("appendonly", if data.saving.is_some() { "yes" } else { "no" }),
        ("cluster-enabled", "no"),
        ("databases", &databases),
        ("maxclients", &clients_max),
        ("maxmemory", &bytes_max),
        ("maxmemory-policy", data.eviction.name()),
        ("notify-keyspace-events", ""),
        ("proto-max-bulk-len", &command_max),
        ("save", ""),
        ("slowlog-log-slower-than", &slow_from),
        ("slowlog-max-len", &slow_entries_max),
        ("timeout", "0"),
    ];
    let mut wanted = BTreeMap::new();
    for pattern in patterns.iter().map(|pattern| Pattern::new(&pattern.to_ascii_lowercase())) {
        wanted.extend(settings.into_iter().filter(|(name, _)| pattern.matches(name.as_bytes())));
    }
    Reply::Map(wanted.into_iter().map(|(name, value)| (Reply::text(name), Reply::text(value))).collect())
}

/// The answer to `HELLO`.
pub(super) fn hello(is_resp3: bool, client: u64) -> Reply {
    let text = |key: &str, value: &str| (Reply::text(key), Reply::text(value));
    let number = |key: &str, value: i64| (Reply::text(key), Reply::Integer(value));
    Reply::Map(vec![
        text("server", "redis"),
        text("version", REDIS_VERSION.0),
        number("proto", if is_resp3 { 3 } else { 2 }),
        number("id", client as i64),
        text("mode", "standalone"),
        text("role", "master"),
        (Reply::text("modules"), Reply::Array(Vec::new())),
    ])
}

/// The answer to `COMMAND`: which commands there are, and where their keys are.
pub(super) fn commands(arguments: &[String]) -> Reply {
    let describe = |spec: &Spec| {
        let (first, last, step) = match spec.keys {
            Keys::One if spec.has_two_keys() => (1, 2, 1),
            Keys::One => (1, 1, 1),
            Keys::Each => (1, -1, 1),
            Keys::Pairs => (1, -1, 2),
            Keys::None | Keys::Nodes | Keys::Script => (0, 0, 0),
        };
        let flag = Reply::Status(if spec.is_read { "readonly" } else { "write" }.into());
        Reply::Array(vec![
            Reply::text(spec.name.to_ascii_lowercase()),
            Reply::Integer(spec.arity.into()),
            Reply::Array(vec![flag]),
            Reply::Integer(first),
            Reply::Integer(last),
            Reply::Integer(step),
        ])
    };
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [] => Reply::Array(table::all().map(describe).collect()),
        ["COUNT"] => Reply::Integer(table::all().len() as i64),
        ["INFO", ref names @ ..] if names.len() > NAMES_MAX => Reply::error("COMMAND INFO takes at most 1,000 names"),
        ["INFO", ref names @ ..] => {
            let found = names.iter().map(|name| table::find(name.as_bytes()));
            Reply::Array(found.map(|spec| spec.map_or(Reply::NullArray, describe)).collect())
        }
        ["LIST", ..] => Reply::Array(table::all().map(|spec| Reply::text(spec.name.to_ascii_lowercase())).collect()),
        // No descriptions: `redis-cli` then shows no hints.
        ["DOCS", ..] => Reply::Map(Vec::new()),
        [other, ..] => super::session::unknown_subcommand("COMMAND", other),
    }
}
