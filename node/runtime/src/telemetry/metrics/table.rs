//! The table of all metrics. Their constants, their descriptions and `docs/metrics.md` come from it.

use metrics::Unit;

/// A row of the table.
#[doc(hidden)]
#[non_exhaustive]
pub struct Metric {
    pub name: &'static str,
    pub kind: MetricKind,
    pub labels: &'static [&'static str],
    pub help: &'static str,
    unit: Option<Unit>,
}

#[doc(hidden)]
#[derive(Debug)]
#[non_exhaustive]
pub enum MetricKind {
    Counter,
    Gauge,
    Histogram,
}

impl Metric {
    pub(super) fn describe(&self) {
        metrics::with_recorder(|recorder| match self.kind {
            MetricKind::Counter => recorder.describe_counter(self.name.into(), self.unit, self.help.into()),
            MetricKind::Gauge => recorder.describe_gauge(self.name.into(), self.unit, self.help.into()),
            MetricKind::Histogram => recorder.describe_histogram(self.name.into(), self.unit, self.help.into()),
        });
    }
}

/// Makes a constant with the name of each metric, and `METRICS`. `hidden` keeps a constant out of the public API.
macro_rules! table {
    (@unit) => { None };
    (@unit $unit:ident) => { Some(Unit::$unit) };
    ($(
        $(#[doc = $help:literal])+
        $constant:ident: $kind:ident = $name:literal $(by ($($label:ident),+))? $(in $unit:ident)? $(, $hidden:ident)?;
    )+) => {
        $(
            $(#[doc = $help])+
            $(#[doc = concat!(" Labels: ", stringify!($($label),+), ".")])?
            $(#[doc($hidden)])?
            pub const $constant: &str = $name;
        )+

        #[doc(hidden)]
        pub const METRICS: &[Metric] = &[$(Metric {
            name: $name,
            kind: MetricKind::$kind,
            labels: &[$($(stringify!($label)),+)?],
            help: concat!($($help),+).trim_ascii(),
            unit: table!(@unit $($unit)?),
        }),+];
    };
}

table! {
    /// UDP datagrams received.
    DATAGRAMS: Counter = "swimring_datagrams_total" by (class);
    /// Datagrams that belong to no connection.
    DATAGRAMS_REFUSED: Counter = "swimring_datagrams_refused_total" by (class, reason);
    /// Packets for calls that this node was asked to pass on to members that others cannot reach.
    RELAYED: Counter = "swimring_packets_relayed_total" by (outcome);
    /// UDP sockets that failed permanently and were replaced.
    SOCKETS_FAILED: Counter = "swimring_sockets_failed_total" by (class);
    /// Inbound connections that were refused.
    HANDSHAKES_REFUSED: Counter = "swimring_handshakes_refused_total" by (class, reason);
    /// Outbound connections that failed.
    DIALS_FAILED: Counter = "swimring_dials_failed_total" by (class, reason);
    /// Connections closed because the peer sent invalid data.
    CONNECTIONS_MALFORMED: Counter = "swimring_connections_malformed_total" by (class);
    /// Connections for calls that were closed because the peer did not answer for too long.
    CONNECTIONS_SILENT: Counter = "swimring_connections_silent_total";
    /// Open connections.
    CONNECTIONS: Gauge = "swimring_connections" by (class);
    /// Retries that this node may still make: a tenth of its calls, of which at most ten can be saved up.
    REPEATS_LEFT: Gauge = "swimring_repeats_left";
    /// Processes that do not answer, and get no calls until they do.
    BREAKERS_OPEN: Gauge = "swimring_breakers_open";
    /// Gossip messages that wait for a connection.
    WAITING: Gauge = "swimring_gossip_waiting";
    /// `swimring_inbound_calls` and `swimring_inbound_calls_body_bytes` as one gauge.
    RUNNING: Gauge = "swimring_calls_running" by (kind);
    /// `swimring_remembered_callers` and `swimring_remembered_call_ranges` as one gauge.
    REMEMBERED: Gauge = "swimring_callers_remembered" by (kind);
    /// Inbound calls that are running.
    INBOUND_CALLS: Gauge = "swimring_inbound_calls";
    /// Bytes of the bodies of inbound calls that are running.
    INBOUND_BODIES: Gauge = "swimring_inbound_calls_body_bytes" in Bytes;
    /// Processes whose calls are remembered, so that no call runs twice.
    CALLERS: Gauge = "swimring_remembered_callers";
    /// Ranges of call numbers that are remembered, so that no call runs twice.
    CALL_RANGES: Gauge = "swimring_remembered_call_ranges";
    /// Values in the key-value store of this node.
    ENTRIES: Gauge = "swimring_entries";
    /// Groups of keys that still have to be claimed, replicated or handed over.
    ENTRIES_PENDING: Gauge = "swimring_entries_pending" by (what);
    /// Bytes of the keys and values in the store of this node.
    ENTRY_BYTES: Gauge = "swimring_entry_bytes" in Bytes;
    /// Maximum number of values that this node keeps.
    ENTRIES_LIMIT: Gauge = "swimring_entries_limit";
    /// Maximum bytes of keys and values that this node keeps.
    ENTRY_BYTES_LIMIT: Gauge = "swimring_entry_bytes_limit" in Bytes;
    /// Resident memory of the process.
    RESIDENT_BYTES: Gauge = "swimring_memory_resident_bytes" in Bytes, hidden;
    /// Memory that the store has counted: for `values`, `tombstones`, `logs`, `transfers`, `clients` and `published`.
    MEMORY_BYTES: Gauge = "swimring_memory_bytes" by (what) in Bytes, hidden;
    /// Memory budget of this node, if it has one.
    MEMORY_BUDGET: Gauge = "swimring_memory_budget_bytes" in Bytes, hidden;
    /// How full the store is by its memory budget. At 1, it refuses new values or evicts others.
    MEMORY_FILL: Gauge = "swimring_memory_fill_ratio", hidden;
    /// How full this store would be without the largest other member. Above 1, it would refuse new values. 0 if it evicts,
    /// or would get no more values.
    FAILOVER_FILL: Gauge = "swimring_failover_fill_ratio", hidden;
    /// Bytes of values that this node has sent, received or compared for rebalancing.
    REBALANCED_BYTES: Counter = "swimring_rebalanced_bytes_total" in Bytes, hidden;
    /// Values that this node has evicted to make room.
    EVICTED: Counter = "swimring_entries_evicted_total";
    /// Bytes of this node's data files.
    SAVED_BYTES: Gauge = "swimring_saved_bytes" in Bytes;
    /// Bytes of the files that this node has set aside, because they may have writes that the cluster lacks.
    SET_ASIDE_BYTES: Gauge = "swimring_set_aside_bytes" in Bytes;
    /// For how many seconds changes have not reached the disk.
    UNSAVED_SECONDS: Gauge = "swimring_unsaved_seconds" in Seconds;
    /// How long a synced write to the `state` or the `values` takes: the shorter of the last two, or one that stalls.
    DISK_WRITE_SECONDS: Gauge = "swimring_disk_write_seconds" by (directory) in Seconds;
    /// Nodes that this one waits for before it serves its persisted values.
    AWAITED_NODES: Gauge = "swimring_awaited_nodes";
    /// Lost members that may have values which no present member has. 0: there is no gap.
    GAP_MEMBERS: Gauge = "swimring_gap_members";
    /// Gaps that have ended without their values: the members that had them came back empty, or were given up.
    VALUE_LOSSES: Counter = "swimring_value_losses_total";
    /// Keys that have lost acknowledged writes in a merge. Each counts once for each partition.
    LOST_WRITES: Counter = "swimring_lost_writes_total";
    /// Tombstones that this node has dropped because it had too many, although a missing member needed them. Deleted or
    /// evicted values may come back with that member.
    DROPPED_TOMBSTONES: Counter = "swimring_dropped_tombstones_total";
    /// In majority mode: 1 while this node reaches a majority, and 0 while it has stopped serving.
    HAS_MAJORITY: Gauge = "swimring_has_majority";
    /// In majority mode, with a store: 1 while each key is linearizable or refused, and 0 while that promise does not hold.
    LINEARIZABLE: Gauge = "swimring_linearizable";
    /// Whether this node takes keys: 0 or 1.
    READY: Gauge = "swimring_ready";
    /// Members that this node knows.
    MEMBERS: Gauge = "swimring_members" by (state);
    /// Members that gossip, but have a stuck runtime or a blocked port for calls.
    IMPAIRED_MEMBERS: Gauge = "swimring_impaired_members";
    /// Actions and refusals of the membership protocol.
    MEMBERSHIP: Counter = "swimring_membership_total" by (kind);
    /// Outbound calls.
    CALLS: Counter = "swimring_calls_total" by (outcome, reason);
    /// Seconds that calls to other nodes took. One in sixteen calls is timed.
    CALL_SECONDS: Histogram = "swimring_call_seconds" by (service) in Seconds;
    /// Calls that succeeded, by the number of hops to their owner.
    CALL_HOPS: Counter = "swimring_call_hops_total" by (hops);
    /// Inbound calls.
    ADMISSIONS: Counter = "swimring_admissions_total" by (verdict);
    /// Seconds from reading a call to having written its refusal.
    REFUSAL: Histogram = "swimring_refusal_seconds" in Seconds;
    /// When the node's certificate expires, in seconds of Unix time.
    CERTIFICATE_EXPIRES: Gauge = "swimring_certificate_expiration_timestamp_seconds";
    /// Problems that an operator should know about.
    FINDINGS: Counter = "swimring_findings_total" by (kind);
    /// Frames of other processes that were dropped.
    DROPPED: Counter = "swimring_frames_dropped_total" by (reason);
    /// HTTP requests refused before a call was made.
    HTTP_REFUSED: Counter = "swimring_http_refused_total" by (reason);
    /// Calls that a service has handled on this node, local ones included: `ok`, `error`, or `cancelled` by the caller or its deadline.
    SERVICE_CALLS: Counter = "swimring_service_calls_total" by (service, outcome);
    /// Seconds in the handler of a service, for at most one call in each millisecond.
    SERVICE_SECONDS: Histogram = "swimring_service_seconds" by (service) in Seconds;
    /// Commands for the actors on this node: `ok`, `error`, `cancelled`, `refused` by the actor, or not run because it is `overloaded`.
    ACTOR_COMMANDS: Counter = "swimring_actor_commands_total" by (actor, outcome);
    /// Seconds from the arrival of a command to its reply, for at most one command in each millisecond.
    ACTOR_SECONDS: Histogram = "swimring_actor_seconds" by (actor) in Seconds;
    /// Seconds from the call of a method to its answer, at the caller.
    METHOD_SECONDS: Histogram = "swimring_method_seconds" by (method) in Seconds;
    /// Effects and messages of the values that this node owns: `waiting`, `failing`, or `failed` permanently.
    EFFECTS: Gauge = "swimring_effects" by (effect, state);
    /// Attempts of effects and messages.
    EFFECT_ATTEMPTS: Counter = "swimring_effect_attempts_total" by (effect, outcome);
    /// Virtual actors: `waiting`, `loading`, `running`, `stuck` in one command, `stopping`, or `overdue` because they block their threads.
    LIVE_TASKS: Gauge = "swimring_live_tasks" by (live, state), hidden;
    /// Virtual actors that have failed or were aborted.
    LIVE_FAILURES: Counter = "swimring_live_failures_total" by (live), hidden;
    /// What has gone wrong with commands for actors: a `failed_load`, an `undecodable` message, an `overload` or a `cycle` of calls.
    LIVE_TROUBLES: Counter = "swimring_live_troubles_total" by (live, trouble), hidden;
    /// 1 while a job of the cluster is `unoffered`, `hanging` or `late`, or its last run has `failed`.
    JOB_TROUBLE: Gauge = "swimring_job_trouble" by (work, trouble), hidden;
    /// When the last run of a job has ended, as Unix time.
    JOB_ENDED: Gauge = "swimring_job_last_run_timestamp_seconds" by (work) in Seconds, hidden;
    /// Commands that Redis clients have sent.
    REDIS_COMMANDS: Counter = "swimring_redis_commands_total";
    /// Known commands of Redis clients, by whether their reply was `ok` or an `error`.
    REDIS_CALLS: Counter = "swimring_redis_calls_total" by (command, outcome), hidden;
    /// Errors that Redis clients have got, by their first word.
    REDIS_ERRORS: Counter = "swimring_redis_errors_total" by (error), hidden;
    /// Seconds from the start of a Redis command to its reply, for at most one with each name in each millisecond.
    REDIS_SECONDS: Histogram = "swimring_redis_command_seconds" by (command) in Seconds, hidden;
    /// Requests that took 0.1 s or more, of the kind `redis`, `service` or `actor`. They have waited for their `handler`, a
    /// `peer`, a `disk` or a `move`.
    SLOW_REQUESTS: Counter = "swimring_slow_requests_total" by (kind, name, waited_for), hidden;
    /// The share of the time in which this node keeps waiting for a slow member. It counts twice if that member's process stalls.
    PEER_WAIT: Gauge = "swimring_peer_wait_ratio" by (member), hidden;
    /// Commands of Redis clients that do not exist here.
    REDIS_REFUSED: Counter = "swimring_redis_refused_total" by (command);
    /// Logins of Redis clients with a wrong name or password.
    REDIS_LOGINS_FAILED: Counter = "swimring_redis_logins_failed_total";
    /// Redis clients that were not served, because too many are connected.
    REDIS_CLIENTS_REFUSED: Counter = "swimring_redis_clients_refused_total";
    /// Commands of Redis clients that were refused because the store is full.
    REDIS_FULL: Counter = "swimring_redis_full_total";
    /// Pub/sub messages that did not reach a member, because too many others wait for it.
    REDIS_MESSAGES_DROPPED: Counter = "swimring_redis_messages_dropped_total";
    /// Requests at the front door: `answered` with any status, `refused` as invalid, `not_executed`, or `unknown`.
    FRONT_REQUESTS: Counter = "swimring_front_requests_total" by (outcome), hidden;
    /// Answered requests, by whether their instance is beside this node (`near`) or another (`far`).
    FRONT_ROUTED: Counter = "swimring_front_routed_total" by (route), hidden;
    /// Requests that were sent again because their connection to an instance had failed.
    FRONT_RETRIES: Counter = "swimring_front_retries_total", hidden;
    /// Connections that the front door has refused, beyond the limit of the node or of their client.
    FRONT_TURNED_AWAY: Counter = "swimring_front_connections_refused_total", hidden;
    /// Whether the application beside this node is healthy: 0 or 1.
    APP_HEALTHY: Gauge = "swimring_app_well", hidden;
    /// Log lines of `swimring node` that were dropped because nobody read them in time.
    LOG_LINES_DROPPED: Counter = "swimring_log_lines_dropped_total", hidden;
}
