//! What each key should have, which nodes have saved that, and which reads are therefore right.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use super::faults::{self, Files};
use crate::scenarios::report::{Property, Report};

/// A store keeps the tombstone of a deletion for this long, however many it has.
const TOMBSTONE_LASTS: Duration = Duration::from_secs(120);

/// The last acknowledged write of a key.
#[derive(Debug)]
pub(super) struct Written {
    at: Duration,
    /// `None` if the write deleted the key.
    value: Option<String>,
    /// When the value expires, at the earliest and at the latest.
    expires: Option<Range<Duration>>,
    /// The owner and the node with the copy, at the time of the write.
    holders: Vec<usize>,
    /// The holders whose directories have had no fault since.
    intact: Vec<usize>,
    /// Whether a holder has kept running, or has started with the value in its files.
    is_present: bool,
    /// Whether the cluster has run without any intact holder. Old or damaged files may fill such a gap.
    was_in_gap: bool,
    /// Whether a holder has dropped tombstones for lack of room, and that of this write was old enough to be one.
    may_lack_tombstone: bool,
}

impl Written {
    pub(super) fn new(
        at: Duration,
        value: Option<String>,
        expires: Option<Range<Duration>>,
        holders: Vec<usize>,
    ) -> Self {
        Self {
            at,
            value,
            expires,
            intact: holders.clone(),
            holders,
            is_present: true,
            was_in_gap: false,
            may_lack_tombstone: false,
        }
    }
}

/// What a client has read.
#[derive(Debug)]
pub(super) struct Read {
    pub(super) key: String,
    pub(super) found: Option<String>,
    pub(super) time: Range<Duration>,
    /// Whether any node reported a gap, right before or after.
    pub(super) has_gap: bool,
    /// Whether the running nodes had exchanged their values.
    pub(super) is_settled: bool,
}

#[derive(Debug, Default)]
pub(super) struct Model {
    keys: BTreeMap<String, Written>,
    has_faults: bool,
    has_wrong_clock: bool,
}

impl Model {
    pub(super) fn keys(&self) -> Vec<String> {
        self.keys.keys().cloned().collect()
    }

    pub(super) fn on_write(&mut self, key: String, written: Written) {
        self.keys.insert(key, written);
    }

    /// Notes which values outlive the first outage in the memory of the nodes that keep `running`.
    pub(super) fn on_first_outage(&mut self, running: &[usize]) {
        for written in self.keys.values_mut() {
            written.is_present = written.holders.iter().any(|holder| running.contains(holder));
            written.was_in_gap = !written.is_present && !running.is_empty();
        }
    }

    /// Notes that the directory of a node may have lost anything.
    pub(super) fn on_fault(&mut self, node: usize) {
        self.has_faults = true;
        for written in self.keys.values_mut() {
            written.intact.retain(|holder| *holder != node);
        }
    }

    pub(super) fn on_wrong_clock(&mut self) {
        self.has_wrong_clock = true;
    }

    /// Notes that these nodes have reported their limit of tombstones by `now`.
    pub(super) fn on_dropped_tombstones(&mut self, now: Duration, nodes: &[usize]) {
        for written in self.keys.values_mut().filter(|written| written.at + TOMBSTONE_LASTS <= now) {
            written.may_lack_tombstone |= written.holders.iter().any(|holder| nodes.contains(holder));
        }
    }

    pub(super) fn on_start(&mut self, node: usize, files: &Files) {
        for written in self.keys.values_mut().filter(|written| written.holders.contains(&node)) {
            written.is_present |= written.value.as_ref().is_some_and(|value| faults::contain(files, value));
        }
    }

    pub(super) fn check(&mut self, read: &Read, running: &[usize], report: &mut Report) {
        let written = self.keys.get_mut(&read.key).expect("only written keys are read");
        let lacks_holders = !written.intact.iter().any(|holder| running.contains(holder));
        written.was_in_gap |= lacks_holders;
        let may_be_refilled = self.has_faults && (written.was_in_gap || written.may_lack_tombstone);
        let details = || format!("{read:?} after {written:?}");
        let expires = written.expires.clone().unwrap_or(Duration::MAX..Duration::MAX);
        let is_complete = !lacks_holders && (read.is_settled || !read.has_gap);
        let is_right = read.found == written.value;
        if written.value.is_none() {
            report.count("deleted values that returned in gaps", usize::from(!is_right && read.is_settled));
            report.check(Property::FilesReviveNothing, is_right || lacks_holders || may_be_refilled, details);
        } else if read.time.start > expires.end {
            report.check(Property::ExpiresOnTime, !is_right, details);
        } else if read.time.end >= expires.start {
            // It expires about now.
        } else if self.has_wrong_clock && written.expires.is_some() && is_complete {
            report.check(Property::ExpiresOnTime, is_right, details);
        } else if written.is_present && read.is_settled {
            report.check(Property::FilesAreUsed, is_right, details);
        } else {
            report.count("reads that missed a value in a gap", usize::from(!is_right));
            report.check(Property::GapIsReported, is_right || read.has_gap, details);
        }
    }
}
