//! Slow disks, late volumes, restored snapshots and mistaken commands, beside the other faults of a plan.

use super::{Generator, TIMEOUTS_MS};
use crate::incident::profiles::{Mode, who};
use crate::incident::script::words::time;

impl Generator<'_> {
    pub(super) fn add_disk_trouble(&mut self) {
        if self.draft.percent(35) {
            self.add_slow_disks();
        }
        let at = time(self.draft.seconds(1, 20));
        let order = self.draft.shuffled(&self.nodes);
        match self.draft.between(0, 99) {
            _ if self.mode == Mode::Prepared => self.add_late_volumes(&at, &order),
            0..30 => self.add_late_volumes(&at, &order),
            30..50 => self.add_snapshot(&at, &order),
            50..60 => self.add_early_resume(&at, &order),
            60..70 => self.add_reset_behind_cut(&at, order[0]),
            _ => {}
        }
    }

    fn add_slow_disks(&mut self) {
        let order = self.draft.shuffled(&self.nodes);
        let slow = who(&order[..self.draft.pick(&[1, 1, 2, order.len()])]);
        let sync_ms = self.draft.pick(&[20, 200, 900, 1_500, 3_000, 5_000]);
        let at = time(self.draft.seconds(0, 10));
        let lasts = time(self.draft.seconds(10, 40));
        self.draft.add(format!("at {at} disk {slow} slow={sync_ms}ms for {lasts}"));
    }

    /// Some nodes start on empty directories. The operator then restarts one after the other on its volume.
    fn add_late_volumes(&mut self, at: &str, order: &[usize]) {
        let late = &order[..self.draft.pick(&[1, 2, 2, order.len()])];
        let stopped = who(if self.draft.percent(70) { order } else { late });
        let stop = self.draft.pick(&["leave", "power-cut"]);
        let fault = self.draft.pick(&["unmounted", "values-unmounted"]);
        self.draft.add(format!("at {at} {stop} {stopped} ; then disk {} {fault} ; then start {stopped}", who(late)));
        for node in late {
            // The crash ends a node that another fault keeps from leaving.
            self.draft.add_after(3, 12, &format!("leave n{node} ; then crash n{node}"));
            self.draft.add(format!("then disk n{node} mounted ; then start n{node}"));
        }
    }

    /// After a power cut, one node is restored from a snapshot, and another one boots late.
    fn add_snapshot(&mut self, at: &str, order: &[usize]) {
        self.draft.add(format!("at {at} disk n{} snapshot", order[1]));
        self.draft.add_after(1, 8, &format!("power-cut {}", who(order)));
        self.draft.add(format!("then disk n{} restored ; then start {}", order[1], who(&order[1..])));
        let late = time(self.around_timeout(&TIMEOUTS_MS));
        self.draft.add(format!("then {late} start n{}", order[0]));
    }

    /// The operator gives up on two nodes that are only late.
    fn add_early_resume(&mut self, at: &str, order: &[usize]) {
        let late = who(&order[..2]);
        self.draft.add(format!("at {at} power-cut {late}"));
        if order.len() < 5 {
            self.draft.add_after(8, 12, &format!("run majority reset at n{}", order[2]));
        }
        self.draft.add_after(6, 12, &format!("run data resume at n{}", order[2]));
        self.draft.add_after(1, 6, &format!("start {late}"));
    }

    fn add_reset_behind_cut(&mut self, at: &str, node: usize) {
        let lasts = time(self.draft.seconds(15, 30));
        self.draft.add(format!("at {at} cut n{node} for {lasts} ; at {at} run status at n{node}"));
        self.draft.add_after(5, 12, &format!("run majority reset at n{node}"));
    }
}
