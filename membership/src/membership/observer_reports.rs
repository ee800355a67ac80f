//! Reports of a member's observers that it is silent.
//!
//! In a large cluster, a node believes the majority of a member's observers instead of probing the member itself.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use super::overlay::{self, Observers};
use super::probe::NON_NEIGHBOUR_PROBES_MAX;
use super::suspicion::Suspicion;
use super::{Membership, Timer};
use crate::wire::{MARKS_MAX, Update};
use crate::{Incarnation, Instant, NodeId, Roster, State};

/// How many periods pass, as a rule, before a silent member is suspected.
const DETECTION_PERIODS: u32 = 8;
/// The fewest observers that must report a member silent.
const REPORTS_MIN: usize = 2;

/// The reports about each member.
#[derive(Clone, Debug, Default)]
pub(super) struct ObserverReports {
    held: BTreeMap<NodeId, Report>,
    /// When recently joined processes joined. Old entries are removed now and then.
    newcomers: BTreeMap<NodeId, Instant>,
    /// When old entries were last removed from `newcomers`.
    swept_at: Instant,
    /// Replaces [`overlay::observers`] if set.
    pub(super) finder: Option<Observers>,
}

#[derive(Clone, Debug, Default)]
struct Report {
    incarnation: Incarnation,
    /// The marks of the observers that reported it silent.
    marks: Vec<u16>,
    /// The observers found by the last lookup, and the digest of the view then. Cached, because a lookup goes through
    /// all members.
    observers: Vec<NodeId>,
    view: u128,
}

impl ObserverReports {
    /// Adds reports that `id` is silent at `incarnation`, from the observers with these marks. Returns whether any is
    /// new.
    pub(super) fn add(&mut self, id: NodeId, incarnation: Incarnation, marks: &[u16]) -> bool {
        let held = self.held.entry(id).or_default();
        if incarnation < held.incarnation {
            return false;
        }
        if incarnation > held.incarnation {
            *held = Report { incarnation, ..Report::default() };
        }
        let before = held.marks.len();
        for mark in marks {
            if held.marks.len() < MARKS_MAX && !held.marks.contains(mark) {
                held.marks.push(*mark);
            }
        }
        held.marks.len() > before
    }

    /// Whether all observers with these marks are already known to have reported `id` at `incarnation`.
    fn know(&self, id: NodeId, incarnation: Incarnation, marks: &[u16]) -> bool {
        self.at(id, incarnation).is_some_and(|held| marks.iter().all(|mark| held.marks.contains(mark)))
    }

    /// The marks of the observers that reported `id` silent at `incarnation`.
    pub(super) fn marks(&self, id: NodeId, incarnation: Incarnation) -> &[u16] {
        self.at(id, incarnation).map_or(&[], |held| &held.marks)
    }

    fn at(&self, id: NodeId, incarnation: Incarnation) -> Option<&Report> {
        self.held.get(&id).filter(|held| held.incarnation == incarnation)
    }

    /// Looks up the observers of `id` again if a report came from an unknown one. New observers replace those that are
    /// gone.
    fn update_observers(&mut self, id: NodeId, roster: &Roster) {
        let is_known = |held: &Report, mark: &u16| held.observers.iter().any(|id| overlay::mark(*id) == *mark);
        if self.held.get(&id).is_some_and(|held| !held.marks.iter().all(|mark| is_known(held, mark))) {
            self.refresh_observers(id, roster);
        }
    }

    /// Looks up the observers of `id` if there are reports about it and the view has changed.
    fn refresh_observers(&mut self, id: NodeId, roster: &Roster) {
        if let Some(held) = self.held.get_mut(&id)
            && (held.observers.is_empty() || held.view != roster.digest())
        {
            let find = self.finder.unwrap_or(overlay::observers);
            held.observers = find(id, roster);
            held.view = roster.digest();
        }
    }

    /// The observers of a member.
    pub(super) fn observers_of(&self, id: NodeId, roster: &Roster) -> Vec<NodeId> {
        self.finder.unwrap_or(overlay::observers)(id, roster)
    }

    /// Drops the reports about a member that is alive again or no longer listed.
    pub(super) fn forget(&mut self, id: NodeId) {
        self.held.remove(&id);
    }

    /// Records that a process has joined. Kept for at least `remembered`.
    pub(super) fn note_newcomer(&mut self, now: Instant, id: NodeId, remembered: Duration) {
        if now.since(self.swept_at) >= remembered {
            self.swept_at = now;
            self.newcomers.retain(|_, newcomers| now.since(*newcomers) < remembered);
        }
        self.newcomers.insert(id, now);
    }
}

impl Membership {
    /// Handles a report that `id` is down. `marks` are those of the observers that found it silent.
    pub(super) fn on_down(&mut self, now: Instant, from: NodeId, id: NodeId, incarnation: Incarnation, marks: &[u16]) {
        if id == self.me.id || self.observer_reports.know(id, incarnation, marks) {
            return self.on_accusation(now, id, State::Down, incarnation, from);
        }
        if !self.is_believable(now, id, incarnation) {
            return;
        }
        let enough = !self.overlay.is_mesh() && self.most_report_silence(id, incarnation, false);
        let grew = self.roster.get(id).is_some() && self.observer_reports.add(id, incarnation, marks);
        self.apply_accusation(now, id, State::Down, incarnation, from);
        if !grew || self.overlay.is_mesh() {
            return;
        }
        let belief = self.roster.belief(id);
        if belief == Some((State::Suspect, incarnation)) && !self.overlay.observes(id) {
            self.observer_reports.update_observers(id, &self.roster);
            self.evaluate_reports(now, id);
        }
        // Nodes that do not probe the member need a majority of reports. Each report has to spread until there is one.
        let stands = matches!(belief, Some((State::Suspect | State::Down, held)) if held == incarnation);
        if stands && !enough {
            self.rumours.push(id, incarnation, self.down(id, incarnation));
            self.send_rumours_soon(now);
        }
    }

    /// The update that `id` is down, with the marks of the observers that reported it.
    pub(super) fn down(&self, id: NodeId, incarnation: Incarnation) -> Update {
        Update::Down(id, incarnation, self.observer_reports.marks(id, incarnation).to_vec())
    }

    /// Whether most observers of `id` reported it silent.
    ///
    /// Once the suspicion timeout `is_over`, suspected observers are ignored. So are missing reports of observers that
    /// joined after the member fell silent or shortly before, because they may not list it.
    fn most_report_silence(&self, id: NodeId, incarnation: Incarnation, is_over: bool) -> bool {
        let Some(reports) = self.observer_reports.at(id, incarnation) else { return false };
        let went = self.suspicions.get(&id).map(|suspicion| suspicion.started - self.detection_time());
        let is_new = |id: &NodeId| {
            self.observer_reports.newcomers.get(id).is_some_and(|newcomers| went.is_some_and(|went| *newcomers > went))
        };
        let is_alive = |id: &&NodeId| self.roster.get(**id).is_some_and(|member| member.state == State::Alive);
        let mut silent = 0;
        let mut expected = 0;
        for observer in reports.observers.iter().filter(|observer| !is_over || is_alive(observer)) {
            let has_found = reports.marks.contains(&overlay::mark(*observer));
            silent += usize::from(has_found);
            expected += usize::from(has_found || !is_over || !is_new(observer));
        }
        silent > expected / 2 && silent >= REPORTS_MIN.min(reports.observers.len())
    }

    /// How long a member may be dead before it is suspected, as a rule.
    pub(super) fn detection_time(&self) -> Duration {
        self.config.period(self.roster.present_count()) * DETECTION_PERIODS
    }

    /// Removes a suspect that this node does not probe itself, if most of its observers report it silent.
    ///
    /// First it waits for as long as a refutation takes to arrive, because a suspect that was cut off until now has not
    /// heard of the suspicion yet. If this node was paused or got no answers during that time, it may have missed the
    /// refutation, and waits again.
    pub(super) fn evaluate_reports(&mut self, now: Instant, id: NodeId) {
        let Some(suspicion) = self.suspicions.get(&id).filter(|suspicion| !suspicion.answered) else { return };
        let incarnation = suspicion.incarnation;
        let removal_at = suspicion.removal_at;
        if !self.most_report_silence(id, incarnation, now >= suspicion.deadline()) {
            return;
        }
        let members = self.roster.present_count();
        // The suspect hears of the suspicion from the next member that it probes, and its refutation does not wait for
        // a rumour round.
        let refutation_time = (self.dissemination() / 2).max(self.config.period(members));
        let late = |at: Instant| now.since(at) > self.config.period(members) / 4;
        // Once the isolation has lasted for its time limit, no answers are expected.
        let is_answered_since = |at| self.prober.answers.any_since(at) || self.prober.isolated_since.is_some();
        match removal_at {
            Some(at) if now < at => {}
            Some(at) if !late(at) && !self.is_isolated(now) && is_answered_since(at - refutation_time) => {
                self.declare_gone(now, id, State::Down, incarnation);
            }
            _ => {
                let due = now + refutation_time;
                self.timers.set(Timer::Suspicion(id), due);
                self.suspicions.entry(id).and_modify(|suspicion| suspicion.removal_at = Some(due));
            }
        }
    }

    /// Handles the timer of a suspect that other members observe. Returns whether this node must send the final probe
    /// itself.
    ///
    /// That is so if the observers' reports do not decide, for example because rumours were lost. Only a few such
    /// probes are in flight at a time.
    pub(super) fn must_probe_directly(&mut self, now: Instant, id: NodeId) -> bool {
        let members = self.roster.present_count();
        let Some(suspicion) = self.suspicions.get(&id) else { return false };
        let deadline = suspicion.deadline();
        let removal_at = suspicion.removal_at;
        let due = if suspicion.unlisted {
            deadline - self.config.period(members)
        } else if now < deadline {
            deadline
        } else if now < self.prober.settled_at + self.detection_time() {
            // A node that joined recently does not know which observers are new, and so which reports to expect. It
            // waits for less time.
            deadline + self.dissemination() / 2
        } else {
            deadline + self.dissemination() * 2
        };
        let next = removal_at.unwrap_or(due);
        if now < next {
            self.timers.set(Timer::Suspicion(id), next);
            if now >= deadline && removal_at.is_none() {
                // From now on, fewer reports are enough.
                self.evaluate_reports(now, id);
            }
            return false;
        }
        self.observer_reports.refresh_observers(id, &self.roster);
        self.evaluate_reports(now, id);
        let waits = |suspicion: &Suspicion| suspicion.removal_at.is_some_and(|at| now < at);
        if self.suspicions.get(&id).is_none_or(waits) {
            return false;
        }
        let busy = self.prober.final_probes(|id| !self.overlay.observes(id)) >= NON_NEIGHBOUR_PROBES_MAX;
        if busy {
            self.timers.set(Timer::Suspicion(id), deadline.max(now + self.config.period(members)));
        }
        !busy
    }

    /// Whether the suspicion of a member that others observe has timed out here.
    ///
    /// If a peer then considers the member dead, the observers' reports were probably lost, and this node sends a final
    /// probe.
    pub(super) fn has_timed_out(&self, now: Instant, id: NodeId, incarnation: Incarnation) -> bool {
        let suspicion = self.suspicions.get(&id).filter(|held| held.incarnation == incarnation && !held.answered);
        let is_over = suspicion.is_some_and(|held| held.removal_at.unwrap_or(held.deadline()) <= now);
        is_over && !self.overlay.observes(id) && !self.is_isolated(now)
    }

    /// Drops all reports after a stall, because they may be out of date.
    pub(super) fn discard_observer_reports(&mut self) {
        for (id, suspicion) in &mut self.suspicions {
            suspicion.removal_at = None;
            self.observer_reports.forget(*id);
        }
    }
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use super::*;
    use crate::testing::{cluster, node, profile};
    use crate::{Phase, Record};

    const NOW: Instant = Instant::from_millis(10_000);
    const REPORTER: NodeId = NodeId::from_u128(1);

    fn record(number: u16) -> Record {
        let name = alloc::format!("n{number}");
        Record::mint(&cluster(), &profile(&name, number), Incarnation::new(1, 0), Phase::Ready, 1)
    }

    /// A node in a large cluster, a member that it does not observe, and the marks of that member's observers.
    fn one_of_many() -> (Membership, NodeId, Vec<u16>) {
        let mut node = node("a");
        node.handle_timeout(NOW);
        node.join(NOW, &[]);
        for record in (2..400).map(record) {
            node.merge_record(NOW, record.id(), record.bytes()).unwrap();
        }
        assert!(!node.is_mesh());
        let afar = (2..400).map(|number| record(number).id()).find(|id| !node.overlay.is_neighbour(*id)).unwrap();
        let marks: Vec<u16> = overlay::observers(afar, &node.roster).into_iter().map(overlay::mark).collect();
        assert!(marks.len() >= 8);
        (node, afar, marks)
    }

    fn state(node: &Membership, id: NodeId) -> State {
        node.member(id).unwrap().state
    }

    #[test]
    fn a_majority_of_observers_is_believed_once_a_refutation_could_have_arrived() {
        let (mut node, subject, marks) = one_of_many();
        let few = marks.len() / 2;
        let enough = marks.len() / 2 + 1;
        node.on_down(NOW, REPORTER, subject, Incarnation::new(1, 0), &marks[..few]);
        assert_eq!(node.suspicions[&subject].removal_at, None, "half of the observers are no majority");
        node.on_down(NOW, REPORTER, subject, Incarnation::new(1, 0), &marks[few..enough]);
        let at = node.suspicions[&subject].removal_at.expect("reports from several messages add up");
        node.on_suspicion_due(at - Duration::from_millis(1), subject);
        assert_eq!(state(&node, subject), State::Suspect);
        node.on_suspicion_due(at, subject);
        assert_eq!(state(&node, subject), State::Suspect, "without any answer, a refutation may be missing too");
        let at = node.suspicions[&subject].removal_at.expect("a majority still reports it");
        node.prober.answers.note(at, at, Duration::from_secs(1));
        node.on_suspicion_due(at, subject);
        assert_eq!(state(&node, subject), State::Down);
    }

    #[test]
    fn after_the_suspicion_timeout_no_report_is_expected_from_new_observers() {
        for (later, is_gone) in [(Duration::ZERO, true), (Duration::from_secs(60), false)] {
            let (mut node, subject, marks) = one_of_many();
            let now = NOW + later;
            node.on_down(now, REPORTER, subject, Incarnation::new(1, 0), &marks[..REPORTS_MIN]);
            let deadline = node.suspicions[&subject].deadline();
            node.on_suspicion_due(deadline - Duration::from_millis(1), subject);
            assert_eq!(node.suspicions[&subject].removal_at, None, "every observer may still report");
            node.on_suspicion_due(deadline, subject);
            assert_eq!(
                node.suspicions[&subject].removal_at.is_some(),
                is_gone,
                "new observers may not list the member"
            );
        }
    }

    #[test]
    fn a_report_from_a_peer_that_does_not_list_the_suspect_leads_to_a_final_probe() {
        let (mut node, subject, _) = one_of_many();
        node.suspect(NOW, subject, Incarnation::new(1, 0), REPORTER);
        let due = |node: &Membership| node.suspicions[&subject].deadline() - node.config.period(400);
        node.on_suspicion_due(due(&node), subject);
        assert!(!node.suspicions[&subject].final_probe, "its observers send the final probe");
        node.on_unlisted(NOW, subject, Incarnation::new(1, 0), NodeId::from_u128(2));
        assert_eq!(node.timers.deadline(Timer::Suspicion(subject)), Some(due(&node)));
        node.on_suspicion_due(due(&node), subject);
        assert!(node.suspicions[&subject].final_probe, "its observers may not list it");
    }

    #[test]
    fn reports_from_other_nodes_than_the_observers_do_not_count() {
        let (mut node, subject, marks) = one_of_many();
        let others: Vec<u16> = (0..u16::MAX).filter(|mark| !marks.contains(mark)).take(MARKS_MAX).collect();
        node.on_down(NOW, REPORTER, subject, Incarnation::new(1, 0), &others);
        assert_eq!(node.suspicions[&subject].removal_at, None);
    }

    #[test]
    fn a_node_that_was_paused_waits_again_for_a_refutation() {
        let (mut node, subject, marks) = one_of_many();
        node.on_down(NOW, REPORTER, subject, Incarnation::new(1, 0), &marks);
        let at = node.suspicions[&subject].removal_at.expect("a majority reports it");
        let late = at + Duration::from_secs(1);
        node.on_suspicion_due(late, subject);
        assert_eq!(state(&node, subject), State::Suspect, "a refutation may be waiting to be read");
        let again = node.suspicions[&subject].removal_at.expect("a majority still reports it");
        assert!(again > late);
        node.prober.answers.note(again, again, Duration::from_secs(1));
        node.on_suspicion_due(again, subject);
        assert_eq!(state(&node, subject), State::Down);
    }

    #[test]
    fn a_down_report_after_the_suspicion_timeout_leads_to_a_final_probe() {
        let (mut node, subject, marks) = one_of_many();
        let other = record(2).peer();
        let incarnation = Incarnation::new(1, 0);
        node.suspect(NOW, subject, incarnation, REPORTER);
        let deadline = node.suspicions[&subject].deadline();
        let before = deadline - Duration::from_millis(1);
        assert!(!node.has_timed_out(before, subject, incarnation), "the suspicion has not timed out");
        assert!(node.has_timed_out(deadline, subject, incarnation));
        assert!(
            !node.has_timed_out(deadline, subject, Incarnation::new(1, 1)),
            "the suspicion is of another incarnation"
        );
        node.on_down(before, REPORTER, subject, incarnation, &marks);
        assert!(!node.has_timed_out(deadline, subject, incarnation), "a refutation may be in flight");
        let row = crate::wire::RowBody { id: subject, state: State::Down, incarnation, record: None };
        node.on_rows(deadline, other, alloc::vec![row]);
        assert_eq!(state(&node, subject), State::Suspect, "a report alone removes no member");
        assert!(!node.suspicions[&subject].final_probe, "a refutation may be in flight");
        let heard = node.suspicions[&subject].removal_at.unwrap();
        let row = crate::wire::RowBody { id: subject, state: State::Down, incarnation, record: None };
        node.on_rows(heard, other, alloc::vec![row]);
        assert!(
            node.suspicions[&subject].final_probe && state(&node, subject) == State::Suspect,
            "the final probe is in flight"
        );
        let later = deadline + Duration::from_secs(30);
        node.suspicions.entry(subject).and_modify(|suspicion| suspicion.answered = true);
        assert!(!node.has_timed_out(later, subject, incarnation), "the suspect answered this node");
    }

    #[test]
    fn an_answer_to_this_node_outweighs_the_observers_reports() {
        let (mut node, subject, marks) = one_of_many();
        node.on_down(NOW, REPORTER, subject, Incarnation::new(1, 0), &marks);
        let at = node.suspicions[&subject].removal_at.expect("a majority reports it");
        node.suspicions.entry(subject).and_modify(|suspicion| suspicion.answered = true);
        node.evaluate_reports(at, subject);
        assert_eq!(state(&node, subject), State::Suspect);
    }

    #[test]
    fn reports_add_up_within_an_incarnation_and_are_bounded() {
        let id = NodeId::from_u128(1);
        let mut observer_reports = ObserverReports::default();
        let at = |count| Incarnation::new(1, count);
        assert!(
            observer_reports.add(id, at(1), &[7])
                && !observer_reports.add(id, at(1), &[7])
                && observer_reports.add(id, at(1), &[8])
        );
        assert!(!observer_reports.add(id, at(0), &[9]), "the incarnation is older");
        assert_eq!(observer_reports.marks(id, at(1)), &[7, 8][..]);
        assert_eq!(observer_reports.marks(id, at(2)), &[][..]);
        assert!(observer_reports.add(id, at(2), &[9]));
        assert_eq!(observer_reports.marks(id, at(2)), [9]);
        let many: Vec<u16> = (0..100).collect();
        observer_reports.add(id, at(2), &many);
        assert_eq!(observer_reports.marks(id, at(2)).len(), MARKS_MAX);
    }
}
