//! L12: a node that is slow or was stalled suspects only a few healthy members, because it first takes their silence for its own
//! fault (Lifeguard's local health). Members that other nodes suspected shortly before do not count.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use swimring::proto::control::ControlEvent;
use swimring_membership::{Event, Instant, NodeId, State};

use super::{Facts, Findings, Oracle, Property};
use crate::network::connections::Process;

/// Suspicions within this time are counted together.
const WINDOW: Duration = Duration::from_secs(30);
/// How many healthy members a node in trouble may suspect within the window. The highest number seen was nine, on a machine that
/// was a thousand times too slow.
const ACCUSED_MAX: usize = 10;
/// How long two nodes must have reached each other. A probe that was lost before that takes this long to fail.
const REACHABLE: Duration = Duration::from_secs(10);
/// Packet loss above this share, in millionths, excuses a suspicion.
const LOSS_MAX: u32 = 20_000;

#[derive(Default)]
pub(super) struct Watch {
    /// The members that each process has suspected lately, the oldest first.
    accused: BTreeMap<Process, VecDeque<(Instant, NodeId)>>,
    /// The host and the member of the last failed probe, if that was the event just before this one.
    silent: Option<(usize, NodeId)>,
    /// When each process last heard that other nodes suspect a member.
    heard: BTreeMap<(Process, NodeId), Instant>,
}

impl Oracle for Watch {
    fn on_event(&mut self, facts: &Facts<'_>, host: usize, event: &ControlEvent, out: &mut Findings) {
        let silent = self.silent.take();
        let observer = &facts.hosts[host];
        let id = match event {
            ControlEvent::Membership(Event::ProbeFailed { id }) => {
                self.silent = Some((host, *id));
                return;
            }
            ControlEvent::Membership(Event::Changed {
                id,
                before: Some((State::Alive, _)),
                state: State::Suspect,
                ..
            }) => id,
            _ => return,
        };
        if silent != Some((host, *id)) {
            self.heard.insert((observer.process(), *id), facts.now);
            return;
        }
        let recent = |since: Option<Instant>| since.is_some_and(|since| facts.now.since(since) <= WINDOW);
        let asked = recent(self.heard.get(&(observer.process(), *id)).copied());
        let troubled = !asked && (observer.is_stalled() || observer.slow > 1 || recent(observer.troubled));
        if !troubled {
            return;
        }
        let mut subjects = facts.recent_with_id(*id);
        let Some(subject) = subjects.next() else { return };
        if subjects.next().is_some() {
            return;
        }
        let reached = facts.network.reachable_since(host, subject.index);
        let is_healthy = subject.is_up()
            && !subject.leaving
            && !subject.is_stalled()
            && subject.slow == 1
            && !recent(subject.troubled)
            && !recent(Some(subject.started))
            && reached.is_some_and(|since| facts.now.since(since) > REACHABLE)
            && facts.network.worst_loss() <= LOSS_MAX;
        if !is_healthy {
            return;
        }
        let accused = self.accused.entry(observer.process()).or_default();
        accused.retain(|(at, of)| facts.now.since(*at) <= WINDOW && of != id);
        accused.push_back((facts.now, *id));
        let count = accused.len();
        out.check(facts, Property::L12, &[host, subject.index], count <= ACCUSED_MAX, || {
            format!("has accused {count} members within {WINDOW:?} that are well, while it was in trouble itself")
        });
    }
}
