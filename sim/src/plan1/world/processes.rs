//! Starts and ends the processes of hosts.

use std::net::SocketAddr;
use std::sync::Arc;

use swimring_membership::{Instant, Phase, Profile, Roster};

use super::{World, handshakes};
use crate::plan::Memory;
use crate::world::host::{Home, Input};
use crate::world::recording;

impl World {
    /// Starts a process and handles its first outputs.
    pub(crate) fn start(&mut self, index: usize, memory: Memory) {
        if self.hosts[index].is_up() || self.hosts[index].retired {
            return;
        }
        self.bring_up(index, memory);
        self.process_first_outputs(index);
    }

    /// Starts all hosts as one cluster that was formed long ago.
    pub(crate) fn form(&mut self) {
        if self.has_whole_nodes() {
            // A whole node knows no members before it has joined.
            for index in 0..self.hosts.len() {
                self.start(index, Memory::Kept);
            }
            return;
        }
        let mut all = Roster::default();
        for index in 0..self.hosts.len() {
            self.bring_up(index, Memory::Kept);
            let host = &mut self.hosts[index];
            let local = host.local(self.now);
            let control = host.control.as_mut().expect("the process was started above");
            control.command(local, |membership| membership.set_phase(local, Phase::Ready));
            all.admit_record(Instant::ORIGIN, control.membership().record());
        }
        for index in 0..self.hosts.len() {
            let host = &mut self.hosts[index];
            let local = host.local(self.now);
            let control = host.control.as_mut().expect("the process was started above");
            control.command(local, |membership| membership.begin_among(local, &all));
            self.process_first_outputs(index);
        }
    }

    fn bring_up(&mut self, index: usize, memory: Memory) {
        let seeds = self.seeds_for(index);
        self.up_count += 1;
        if self.has_whole_nodes() {
            return self.start_whole(index, memory, &seeds);
        }
        let zone = self.network.zone(index);
        let rings = Arc::clone(&self.rings);
        self.hosts[index].start(self.now, &self.plan.world, zone, memory, &seeds, &rings);
        if let Some(app) = &self.hosts[index].app {
            self.host_by_process_id.insert(app.life(), index);
        }
    }

    /// Handles the first outputs of a started process.
    fn process_first_outputs(&mut self, index: usize) {
        self.say(|| format!("start n{}", index + 1));
        self.note(|| recording::Event::Up { node: index });
        if self.has_whole_nodes() {
            return self.run_whole(index, Input::Wake);
        }
        self.start_upkeep(self.hosts[index].process());
        self.with_oracles(|oracle, facts, out| oracle.on_start(facts, index, out));
        self.pump(index);
    }

    /// The seed addresses of a host. The first node of a new world has none and so founds the cluster; so does the only
    /// node of any world.
    fn seeds_for(&self, index: usize) -> Vec<SocketAddr> {
        let foreign = |host: &usize| self.hosts[*host].home == Home::Foreign;
        if foreign(&index) {
            // The first foreign node founds its own cluster. The others know it and the seeds of the simulated cluster.
            let first = (0..index).find(foreign);
            let seeds = self.hosts.iter().take(self.plan.world.seeds).map(|seed| seed.address);
            return first.map(|first| seeds.chain([self.hosts[first].address]).collect()).unwrap_or_default();
        }
        let first = index == 0 && (self.hosts[0].life == 0 || self.hosts.len() == 1);
        let seeds = self.hosts.iter().take(self.plan.world.seeds);
        match (first, self.plan.world.balanced && !self.has_whole_nodes()) {
            (true, _) => Vec::new(),
            (false, true) => vec![handshakes::balancer()],
            (false, false) => seeds.map(|seed| seed.address).collect(),
        }
    }

    /// Changes the weight of a node, for its current process and the next ones.
    pub(crate) fn weigh(&mut self, index: usize, weight: u16) {
        let host = &mut self.hosts[index];
        let now = host.local(self.now);
        if host.is_stalled() {
            return;
        }
        if let Some(control) = &mut host.control {
            host.weight = weight;
            let change = |profile: &mut Profile| profile.weight = weight;
            let told = control.command(now, |membership| membership.update_profile(now, change));
            told.expect("the plan parser limits weights");
            self.pump(index);
        } else if let Some(whole) = &host.whole {
            host.weight = weight;
            whole.spawn(|node| async move {
                node.update_profile(move |profile| profile.weight = weight)
                    .await
                    .expect("the plan parser limits weights");
            });
        }
    }

    /// Ends a process without a goodbye.
    pub(crate) fn kill(&mut self, index: usize) {
        let process = self.hosts[index].process();
        self.up_count -= usize::from(self.hosts[index].is_up());
        if self.hosts[index].is_up() {
            self.hosts[index].ended = Some(self.now);
        }
        self.settle_flows(process);
        self.lose_values(index);
        self.hosts[index].kill();
        self.network.conns.close_process(process);
        self.dials.end_process(process);
        self.say(|| format!("end n{}", index + 1));
        self.note(|| recording::Event::Down { node: index });
        self.note_view(index);
    }
}
