//! The events of a side: how the processes, the readiness and the member lists of its nodes changed.

use std::time::Duration;

use super::beliefs::Belief;
use super::wording;
use crate::test_kit::incident::history::{History, NodeState, Nodes, Period, Process, Snapshot};

/// Equal changes that are at most this far apart make one event. Gossip takes about as long to spread news.
const ONE_EVENT: Duration = Duration::from_secs(3);

/// Each start passes through several reasons for not being ready. Only those that last this long are worth telling.
pub(crate) const LASTING_REASON: Duration = Duration::from_secs(1);

/// The same change at some nodes, at about the same time.
#[derive(Clone, PartialEq, Debug)]
pub struct Event {
    pub change: Change,
    /// From the first node's change to the last one's.
    pub time: Period,
    pub observers: Nodes,
    /// The members about which at least one of the observers changed its belief.
    pub subjects: Nodes,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    Process(Process),
    /// With the code of the reason, if the history has it.
    NotReady(Option<String>),
    Ready,
    Suspected,
    /// A suspect has proved to be alive.
    Cleared,
    Removed,
    /// A removed member is back.
    Readmitted,
}

/// In the order of their beginnings.
pub fn seen_by(history: &History, side: &Nodes) -> Vec<Event> {
    let mut events = Vec::new();
    let mut observers = Vec::from_iter(side.iter().map(|node| Observer { node: *node, removed: Nodes::new() }));
    for (before, after) in history.snapshots.iter().zip(history.snapshots.iter().skip(1)) {
        for observer in &mut observers {
            for event in observer.events_between(history, before, after) {
                add(&mut events, event);
            }
        }
    }
    events
}

fn add(events: &mut Vec<Event>, new: Event) {
    let last_alike = events.iter().rposition(|event| event.change == new.change);
    let Some(index) = last_alike.filter(|index| new.continues(&events[*index], &events[index + 1..])) else {
        return events.push(new);
    };
    let event = &mut events[index];
    event.time.end = new.time.end;
    event.observers.extend(new.observers);
    event.subjects.extend(new.subjects);
}

/// Follows one node through the snapshots.
struct Observer {
    node: usize,
    /// The members that its current process has removed. Any other member that appears is merely new to it.
    removed: Nodes,
}

impl Observer {
    fn events_between(&mut self, history: &History, before: &Snapshot, after: &Snapshot) -> Vec<Event> {
        let Some(new) = after.nodes.get(self.node) else { return Vec::new() };
        let spare = NodeState::default();
        let old = before.nodes.get(self.node).unwrap_or(&spare);
        let observers = Nodes::from([self.node]);
        let event =
            |change, subjects| Event { change, time: after.at..after.at, observers: observers.clone(), subjects };
        let mut events = Vec::new();
        if old.process != new.process {
            events.push(event(Change::Process(new.process), Nodes::new()));
        }
        let is_lasting = || self.keeps_reason(history, after.at, new);
        if let Some(change) = change_of_readiness(old, new, is_lasting) {
            events.push(event(change, Nodes::new()));
        }
        if !new.process.exists() {
            self.removed.clear();
        }
        for subject in &(&old.present ^ &new.present) | &(&old.suspects ^ &new.suspects) {
            if let Some(change) = self.change_of_belief(before, after, subject) {
                events.push(event(change, Nodes::from([subject])));
            }
        }
        events
    }

    fn keeps_reason(&self, history: &History, since: Duration, state: &NodeState) -> bool {
        let following = history.during(&(since..since + LASTING_REASON)).iter().filter(|later| later.at > since);
        following.filter_map(|later| later.nodes.get(self.node)).all(|later| later.reason == state.reason)
    }

    fn change_of_belief(&mut self, before: &Snapshot, after: &Snapshot, subject: usize) -> Option<Change> {
        let old = Belief::of(before, self.node, subject)?;
        match Belief::of(after, self.node, subject)? {
            new if new == old => None,
            Belief::Absent => self.removed.insert(subject).then_some(Change::Removed),
            _ if old == Belief::Absent => self.removed.remove(&subject).then_some(Change::Readmitted),
            Belief::Suspect => Some(Change::Suspected),
            Belief::Alive => Some(Change::Cleared),
        }
    }
}

/// A node that leaves is expected to be unready.
fn change_of_readiness(old: &NodeState, new: &NodeState, is_lasting: impl Fn() -> bool) -> Option<Change> {
    if !new.process.exists() || new.process == Process::Leaving {
        None
    } else if new.is_ready {
        (!old.is_ready).then_some(Change::Ready)
    } else {
        (old.is_ready || old.reason != new.reason && is_lasting()).then(|| Change::NotReady(new.reason.clone()))
    }
}

impl Event {
    /// Whether it belongs to an earlier event. That must not move it before one of the later events that led to it.
    fn continues(&self, earlier: &Self, later: &[Self]) -> bool {
        let has_led_to_it = |between: &Self| {
            let is_related =
                matches!(between.change, Change::Process(_)) || !between.subjects.is_disjoint(&self.subjects);
            earlier.time.end < between.time.start && !between.observers.is_disjoint(&self.observers) && is_related
        };
        self.time.start <= earlier.time.end + ONE_EVENT && !later.iter().any(has_led_to_it)
    }

    /// What the observers did. It follows their names.
    pub fn predicate(&self, history: &History) -> String {
        let subjects = wording::node_names(history, &self.subjects);
        match &self.change {
            Change::Process(process) => predicate_of(*process).into(),
            Change::NotReady(None) => "not ready".into(),
            Change::NotReady(Some(code)) => format!("not ready: {}", wording::reason(code)),
            Change::Ready => "became ready".into(),
            Change::Suspected => format!("suspected {subjects}"),
            Change::Cleared => format!("stopped suspecting {subjects}"),
            Change::Removed => format!("removed {subjects}"),
            Change::Readmitted => format!("saw {subjects} alive again"),
        }
    }
}

fn predicate_of(process: Process) -> &'static str {
    match process {
        Process::Running => "began to run",
        Process::Paused => "paused",
        Process::Stuck => "got stuck",
        Process::Leaving => "began to leave",
        Process::Left | Process::Spare => "exited",
        Process::Crashed => "crashed",
    }
}
