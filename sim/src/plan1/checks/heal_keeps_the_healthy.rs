//! L13: no node declares a healthy member down that it can reach, neither while a partition heals nor at any other time.
//!
//! Only pairs are judged for which nothing excuses the verdict: they have reached each other for a while, neither machine
//! was stalled or slow lately, and few packets were lost.

use std::time::Duration;

use swimring::proto::control::ControlEvent;
use swimring_membership::{Event, Preset, State};

use super::{Facts, Findings, Oracle, Property};

/// How long two nodes must have reached each other. A probe that was lost before that takes this long to fail.
const REACHABLE: Duration = Duration::from_secs(2);
/// The same with the `wan` preset.
const REACHABLE_FAR: Duration = Duration::from_secs(6);
/// How long all nodes must have reached the subject in clusters that are no mesh. There a node believes the subject's observers,
/// whose reports take this long to spread and to be refuted.
const REACHABLE_BY_ALL: Duration = Duration::from_secs(8);
/// How long both machines must have been healthy. What a machine misses during a pause has effects for about this long.
const HEALTHY_FOR: Duration = Duration::from_secs(60);
/// Packet loss above this share, in millionths, excuses a verdict.
const LOSS_MAX: u32 = 20_000;

pub(super) struct Watch;

impl Oracle for Watch {
    fn on_event(&mut self, facts: &Facts<'_>, host: usize, event: &ControlEvent, out: &mut Findings) {
        let ControlEvent::Membership(Event::Changed {
            id,
            before: Some((before, _)),
            state: State::Down,
            incarnation,
            ..
        }) = event
        else {
            return;
        };
        if !before.is_present() {
            return;
        }
        let mut subjects = facts.recent_with_id(*id);
        let Some(subject) = subjects.next() else { return };
        // If two processes have this name, one of them has to go.
        if subjects.next().is_some() {
            return;
        }
        let is_healthy = |index: usize| {
            let machine = &facts.hosts[index];
            let quiet = machine.troubled.is_none_or(|since| facts.now.since(since) > HEALTHY_FOR);
            quiet && !machine.is_stalled() && facts.now.since(machine.started) > HEALTHY_FOR
        };
        let reached_by = |other: usize, least: Duration| {
            let since = facts.network.reachable_since(other, subject.index);
            since.is_some_and(|since| facts.now.since(since) > least)
        };
        let mesh = facts.hosts[host].control.as_ref().is_none_or(|control| control.membership().is_mesh());
        let lately = if facts.preset == Preset::Wan { REACHABLE_FAR } else { REACHABLE };
        let reached = || {
            let by_all = || (0..facts.hosts.len()).all(|other| reached_by(other, REACHABLE_BY_ALL));
            reached_by(host, lately) && (mesh || by_all())
        };
        let alive = subject.control.as_ref().is_some_and(|control| {
            control.membership().is_confirmed() && control.membership().record().incarnation().boot == incarnation.boot
        });
        let loss = facts.network.worst_loss_since(facts.now - lately);
        let wrong = alive && is_healthy(host) && is_healthy(subject.index) && loss <= LOSS_MAX && reached();
        let index = subject.index;
        out.check(facts, Property::L13, &[host, index], !wrong, || {
            format!("{} is reachable and was removed", subject.name)
        });
    }
}
