//! M17: claims by other nodes raise a process's boot number only slowly, so that it cannot run out.

use std::collections::BTreeMap;
use std::time::Duration;

use swimring::proto::control::ControlEvent;
use swimring_membership::{Event, Instant};

use super::{BOOT_LEAP_MAX, Facts, Findings, Oracle, Property};

/// How many claims in a row a process may answer by raising its boot number; after that one a second.
const CLAIM_BURST: u64 = 18;
/// The boot number to which a process may rise in one step while it is new.
const NEW_BOOT_MAX: u32 = 1 << 22;
/// How long a process counts as new after it has joined: 10 s, and some room for clock drift.
const NEW_FOR: Duration = Duration::from_secs(11);

/// The boot numbers of one process.
#[derive(Default)]
struct BootHistory {
    /// The boot number from which the allowed rise is counted, and since when: that of its start, or of its last rise while it
    /// was new.
    from: (u32, Instant),
    /// The current boot number.
    boot: u32,
    joined: Option<Instant>,
}

#[derive(Default)]
pub(super) struct Watch {
    histories: BTreeMap<usize, BootHistory>,
}

impl Oracle for Watch {
    fn on_start(&mut self, facts: &Facts<'_>, host: usize, _out: &mut Findings) {
        let boot = facts.hosts[host].disk.boot;
        self.histories.insert(host, BootHistory { from: (boot, facts.now), boot, joined: None });
    }

    fn on_event(&mut self, facts: &Facts<'_>, host: usize, event: &ControlEvent, out: &mut Findings) {
        let history = self.histories.entry(host).or_default();
        match event {
            ControlEvent::Membership(Event::Joined) => history.joined = Some(facts.now),
            ControlEvent::Membership(Event::Rebooted { boot }) => {
                let before = std::mem::replace(&mut history.boot, *boot);
                let is_new = history.joined.is_none_or(|joined| facts.now.since(joined) < NEW_FOR);
                if is_new && *boot <= NEW_BOOT_MAX {
                    history.from = (*boot, facts.now);
                }
                let (first, since) = history.from;
                let answers = CLAIM_BURST + facts.now.since(since).as_secs();
                let most = u64::from(first) + u64::from(BOOT_LEAP_MAX) * answers;
                let is_far = boot.saturating_sub(before) > BOOT_LEAP_MAX && history.from.0 != *boot;
                out.check(facts, Property::M17, &[host], u64::from(*boot) <= most && !is_far, || {
                    format!("went from boot {before} to {boot}, and was at {first} {:?} ago", facts.now.since(since))
                });
            }
            _ => {}
        }
    }
}
