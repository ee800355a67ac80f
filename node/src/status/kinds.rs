//! The kinds of problems. Only this file can make one, so `tests/it/runbook.rs` finds them all, and checks that each
//! has an entry in `docs/runbook.md`.

use swimring_proto::eligibility::Wording;
use swimring_proto::report::Finding;

/// What scripts match in the JSON of a problem. A released name never changes.
#[derive(Copy, Clone)]
pub(super) struct Kind<'a>(&'a str);

impl<'a> Kind<'a> {
    pub(super) fn name(self) -> &'a str {
        self.0
    }
}

/// The kind of a logged warning is the name of its event.
pub(super) fn of_finding(finding: &Finding) -> Kind<'_> {
    Kind(&finding.kind)
}

/// The table of the reasons why a node does not serve names its own kinds.
pub(super) fn of_reason(wording: Wording) -> Kind<'static> {
    Kind(wording.kind)
}

pub(super) const APP_FULL: Kind<'static> = Kind("app_full");
pub(super) const APP_ILL: Kind<'static> = Kind("app_ill");
pub(super) const AUTHORITIES_DIFFER: Kind<'static> = Kind("authorities_differ");
pub(super) const AUTHORITY_OUTDATED: Kind<'static> = Kind("authority_outdated");
pub(super) const AUTHORITY_REPLACING: Kind<'static> = Kind("authority_replacing");
pub(super) const AUTHORITY_UNKNOWN: Kind<'static> = Kind("authority_unknown");
pub(super) const AWAITING_NODES: Kind<'static> = Kind("awaiting_nodes");
pub(super) const CALLS_UNREACHABLE: Kind<'static> = Kind("calls_unreachable");
pub(super) const CERTIFICATE: Kind<'static> = Kind("certificate");
pub(super) const CLOCK: Kind<'static> = Kind("clock");
pub(super) const CONNECTIONS: Kind<'static> = Kind("connections");
pub(super) const DAMAGED_FILES: Kind<'static> = Kind("damaged_files");
pub(super) const DEAD: Kind<'static> = Kind("dead");
pub(super) const DRAINING: Kind<'static> = Kind("draining");
pub(super) const NOT_READY: Kind<'static> = Kind("not_ready");
pub(super) const EFFECTS_FAILED: Kind<'static> = Kind("effects_failed");
pub(super) const EFFECTS_FAILING: Kind<'static> = Kind("effects_failing");
pub(super) const EFFECTS_HANDLED: Kind<'static> = Kind("effects_handled");
pub(super) const EFFECTS_LATE: Kind<'static> = Kind("effects_late");
pub(super) const EXPECT_LOW: Kind<'static> = Kind("expect_low");
pub(super) const FILES_SET_ASIDE: Kind<'static> = Kind("files_set_aside");
pub(super) const GAPS: Kind<'static> = Kind("gaps");
pub(super) const JOB_FAILED: Kind<'static> = Kind("job_failed");
pub(super) const JOB_HANGING: Kind<'static> = Kind("job_hanging");
pub(super) const JOB_LATE: Kind<'static> = Kind("job_late");
pub(super) const JOB_UNOFFERED: Kind<'static> = Kind("job_unoffered");
pub(super) const JOINING: Kind<'static> = Kind("joining");
pub(super) const LATE: Kind<'static> = Kind("late");
pub(super) const LIVE_CYCLE: Kind<'static> = Kind("live_cycle");
pub(super) const LIVE_FAILING: Kind<'static> = Kind("live_failing");
pub(super) const LIVE_FULL: Kind<'static> = Kind("live_full");
pub(super) const LIVE_NOT_LOADING: Kind<'static> = Kind("live_not_loading");
pub(super) const LIVE_OVERDUE: Kind<'static> = Kind("live_overdue");
pub(super) const LIVE_OVERLOADED: Kind<'static> = Kind("live_overloaded");
pub(super) const LIVE_STUCK: Kind<'static> = Kind("live_stuck");
pub(super) const LIVE_UNDECODABLE: Kind<'static> = Kind("live_undecodable");
pub(super) const LIVE_WAITING: Kind<'static> = Kind("live_waiting");
pub(super) const LOOPBACK: Kind<'static> = Kind("loopback");
pub(super) const LOST_WRITES: Kind<'static> = Kind("lost_writes");
pub(super) const MAJORITY_RULE_OFF: Kind<'static> = Kind("majority_rule_off");
pub(super) const MEMORY_LIMIT: Kind<'static> = Kind("memory_limit");
pub(super) const MISSING: Kind<'static> = Kind("missing");
pub(super) const MOVING: Kind<'static> = Kind("moving");
pub(super) const NO_APP: Kind<'static> = Kind("no_app");
pub(super) const NO_MAJORITY: Kind<'static> = Kind("no_majority");
pub(super) const NO_OWNERS: Kind<'static> = Kind("no_owners");
pub(super) const NO_RESERVE: Kind<'static> = Kind("no_reserve");
pub(super) const NO_ROOM: Kind<'static> = Kind("no_room");
pub(super) const NOT_LINEARIZABLE: Kind<'static> = Kind("not_linearizable");
pub(super) const NOT_SAVED: Kind<'static> = Kind("not_saved");
pub(super) const OFFERS_DIFFER: Kind<'static> = Kind("offers_differ");
pub(super) const OTHER_CLUSTER: Kind<'static> = Kind("other_cluster");
pub(super) const OTHER_LABEL: Kind<'static> = Kind("other_label");
pub(super) const PATH_BROKEN: Kind<'static> = Kind("path_broken");
pub(super) const PREFILLING: Kind<'static> = Kind("prefilling");
pub(super) const PRESET: Kind<'static> = Kind("preset");
pub(super) const RELEASES: Kind<'static> = Kind("releases");
pub(super) const REQUESTS_FAILING: Kind<'static> = Kind("requests_failing");
pub(super) const REQUESTS_SLOW: Kind<'static> = Kind("requests_slow");
pub(super) const RESET_REFUSED: Kind<'static> = Kind("reset_refused");
pub(super) const RUNTIME_STUCK: Kind<'static> = Kind("runtime_stuck");
pub(super) const SAVED_IN_PART: Kind<'static> = Kind("saved_in_part");
pub(super) const SECOND_CLUSTER: Kind<'static> = Kind("second_cluster");
pub(super) const SEED_REFUSES: Kind<'static> = Kind("seed_refuses");
pub(super) const SILENT: Kind<'static> = Kind("silent");
pub(super) const SINGLE_FAILURE: Kind<'static> = Kind("single_failure");
pub(super) const SLOW_DISK: Kind<'static> = Kind("slow_disk");
pub(super) const SLOW_FAILOVER: Kind<'static> = Kind("slow_failover");
pub(super) const SLOW_MEMBER: Kind<'static> = Kind("slow_member");
pub(super) const STORE_FULL: Kind<'static> = Kind("store_full");
pub(super) const SYNC_OFF: Kind<'static> = Kind("sync_off");
pub(super) const UNEVEN_LOAD: Kind<'static> = Kind("uneven_load");
pub(super) const VALUES_LOST: Kind<'static> = Kind("values_lost");
pub(super) const VIEW_DIFFERS: Kind<'static> = Kind("view_differs");
pub(super) const WORK_DECLINED: Kind<'static> = Kind("work_declined");
pub(super) const WORK_FAILING: Kind<'static> = Kind("work_failing");
pub(super) const WORK_OVERDUE: Kind<'static> = Kind("work_overdue");
pub(super) const WORK_WAITING: Kind<'static> = Kind("work_waiting");
