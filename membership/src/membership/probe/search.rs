//! Finding out which members are left when many are silent.
//!
//! A node that gets no answers may be cut off, slow, or one of a few survivors. It searches for members that answer. If
//! some answer in time for at least a period, this node is fine and the silent members are dead. It then probes all
//! members at once.

use alloc::vec::Vec;

use crate::membership::Membership;
use crate::membership::purpose::Purpose;
use crate::{Instant, NodeId};

/// Most members that one search probes.
const SEARCHED_MAX: usize = 64;
/// How many members the first search probes. Each further one probes four times as many.
const SEARCHED_FIRST: usize = 4;
/// Most extra probes in flight because many members are silent.
const CHECKED_MAX: usize = 64;

impl Membership {
    /// Runs once per period. If no member was `heard` in it, probes more members each time until one answers.
    pub(super) fn search(&mut self, now: Instant, heard: bool) {
        let alone = !heard && !self.me.stopped && self.joiner.joined;
        self.prober.search_width =
            if alone { (self.prober.search_width * 4).clamp(SEARCHED_FIRST, SEARCHED_MAX) } else { 0 };
        for peer in self.pick_neighbours(self.prober.search_width, None) {
            self.start_probe(now, peer, Purpose::Control);
        }
        if self.prober.many_are_silent() {
            self.probe_controls(now, self.me.id);
        }
    }

    /// Probes the members that were heard last, because a suspect's silence counts only while other members answer.
    pub(super) fn probe_controls(&mut self, now: Instant, suspect: NodeId) {
        let heard: Vec<NodeId> = self.last_heard.ids().filter(|id| *id != suspect).collect();
        for id in heard {
            if let Some(peer) = self.roster.present(id).map(|member| member.record.peer()) {
                self.start_probe(now, peer, Purpose::Control);
            }
        }
    }

    /// Runs when a control probe was answered. If many members are silent while others answer promptly, this node is
    /// healthy and the silent ones are probably dead. It then probes every member that is not suspected yet.
    pub(super) fn probe_unsuspected(&mut self, now: Instant) {
        let period = self.config.period(self.roster.present_count());
        if !self.prober.many_are_silent() || !self.prober.answers.are_prompt(now, period) {
            return;
        }
        self.reset_health();
        let in_flight = self.prober.probes.values().filter(|probe| probe.purpose == Purpose::Check).count();
        for _ in in_flight..CHECKED_MAX.min(self.roster.present_count()) {
            let roster = &self.roster;
            let overlay = &self.overlay;
            let suspicions = &self.suspicions;
            let is_observed = |id| overlay.observes(id) && roster.present(id).is_some();
            let is_eligible = |id| is_observed(id) && !suspicions.contains_key(&id);
            let next = self.prober.turns.next(is_observed, is_eligible).and_then(|id| self.roster.get(id));
            let Some(peer) = next.map(|member| member.record.peer()) else { return };
            self.start_probe(now, peer, Purpose::Check);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{cluster, node, profile};
    use crate::{Incarnation, Phase, Record};

    #[test]
    fn a_node_that_hears_no_member_probes_more_each_period_until_one_answers() {
        let mut local = node("a");
        let now = Instant::from_millis(1_000);
        local.join(now, &[]);
        for port in 2..102 {
            let other = profile(&alloc::format!("n{port}"), port);
            let record = Record::mint(&cluster(), &other, Incarnation::new(1, 0), Phase::Ready, 1);
            local.merge_record(now, record.id(), record.bytes()).unwrap();
        }
        let asked = |local: &mut Membership, heard| {
            local.abandon_probes();
            local.search(now, heard);
            local.prober.probes.len()
        };
        assert_eq!([false, false, false, false, true].map(|heard| asked(&mut local, heard)), [4, 16, 64, 64, 0]);
    }
}
