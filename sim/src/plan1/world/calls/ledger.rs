//! Records every call, and checks that each data plane accounts for all of its calls.

use std::collections::BTreeMap;
use std::time::Duration;

use swimring::forwarder::Running as InFlight;
use swimring_membership::{Instant, Phase};

use super::Running;
use crate::checks::Property;
use crate::world::World;

/// What the world knows about a call.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) made: Instant,
    pub(super) deadline: Instant,
    pub(super) idempotent: bool,
    /// Whether the rest of its body is sent only once the handler has begun.
    pub(super) duplex: bool,
    /// Whether the caller has learned that the handler has begun.
    pub(super) begun: bool,
    /// How often its handler ran.
    pub(super) executed: u32,
    /// Total time of its handler runs, delays before them included.
    pub(super) handled: Duration,
    /// Whether a process ignored it, because it knew too many callers or considered the call obsolete.
    pub(super) ignored: bool,
    /// Whether the caller was told that the call is invalid and can never run.
    pub(super) is_invalid: bool,
    /// Whether its body is short regardless of the load. Many large bodies would delay each other.
    pub(super) is_short: bool,
    /// Whether it must be answered because the core agreed before it began.
    pub(super) must_be_answered: bool,
    /// Whether it must be answered because nodes only join and leave in an orderly way, and its caller stays.
    pub(super) orderly: bool,
    pub(super) outcome: Option<&'static str>,
}

impl Entry {
    /// A call that has just been made.
    pub(super) fn new(made: Instant, deadline: Instant) -> Self {
        Self {
            made,
            deadline,
            idempotent: false,
            duplex: false,
            begun: false,
            executed: 0,
            handled: Duration::ZERO,
            ignored: false,
            is_invalid: false,
            is_short: false,
            must_be_answered: false,
            orderly: false,
            outcome: None,
        }
    }
}

/// Every call, with its caller, handler runs and outcome.
#[derive(Debug, Default)]
pub struct Ledger {
    /// Entries by call number. The first call has number 1.
    entries: Vec<Entry>,
    /// Number of calls by outcome.
    pub outcomes: BTreeMap<&'static str, u64>,
    /// The highest number of hops of any call.
    pub hops_max: u8,
}

impl Ledger {
    /// Adds a call. Returns its number.
    pub(super) fn add(&mut self, entry: Entry) -> u64 {
        self.entries.push(entry);
        self.calls()
    }

    /// Number of calls.
    pub fn calls(&self) -> u64 {
        self.entries.len() as u64
    }

    pub(super) fn get(&self, call: u64) -> Option<&Entry> {
        self.entries.get(index_of(call)?)
    }

    pub(super) fn get_mut(&mut self, call: u64) -> Option<&mut Entry> {
        self.entries.get_mut(index_of(call)?)
    }
}

/// The index of a call's entry. Rogue peers send invalid numbers, so there may be none.
fn index_of(call: u64) -> Option<usize> {
    usize::try_from(call.checked_sub(1)?).ok()
}

impl World {
    /// Notes that the handler of a call took this time for something else than its own work.
    pub(crate) fn note_handled(&mut self, call: u64, time: Duration) {
        if let Some(entry) = self.ledger.get_mut(call) {
            entry.handled += time;
        }
    }

    /// Whether a call that a process begins now must be answered, even though other nodes join and leave.
    pub(super) fn is_orderly_at(&self, index: usize, deadline: Instant) -> bool {
        let host = &self.hosts[index];
        let before_quiet = self.plan.quiet.is_none_or(|quiet| deadline < Instant::ORIGIN + quiet.at);
        let stays = !host.leaving
            && host.control.as_ref().is_some_and(|control| {
                let membership = control.membership();
                membership.is_joined() && membership.is_confirmed() && membership.record().phase() == Phase::Ready
            });
        self.is_orderly && self.core.is_none() && before_quiet && stays
    }

    /// Checks that each started call is either finished or still known, for the process's own calls and for remote
    /// ones.
    pub(super) fn check_accounting(&mut self, index: usize) {
        let Some(app) = &self.hosts[index].app else { return };
        let begun = app.started_calls as usize;
        let over = app.ended_calls as usize;
        let open = app.active.len();
        self.check(index, Property::F10, begun == over + open, || {
            format!("began {begun} calls, of which {over} are over and {open} are not")
        });
        let Some(app) = &self.hosts[index].app else { return };
        let pending: usize = app.links.all().map(|link| link.pending_count()).sum();
        let is_pending = |(to, seq): (_, u64)| app.links.get(to).is_some_and(|link| link.is_pending(seq));
        let waiting = app.active.values().filter_map(|active| active.sent).filter(|sent| is_pending(*sent)).count();
        self.check(index, Property::F10, pending == waiting, || {
            format!("waits for {pending} answers, and only {waiting} calls do")
        });
        let Some(app) = &self.hosts[index].app else { return };
        let of_others = app.running.values().filter_map(|running| match running {
            Running::Local { .. } => None,
            Running::Remote { body, .. } | Running::Delayed { body, .. } => Some(body.len()),
        });
        let run = of_others
            .fold(InFlight::default(), |run, bytes| InFlight { calls: run.calls + 1, bytes: run.bytes + bytes });
        let held = app.admission.running();
        self.check(index, Property::F10, held == run, || format!("holds permits for {held:?}, and runs {run:?}"));
    }
}
