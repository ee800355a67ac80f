//! Random schedules of faults and changes.

use swimring_membership::Rng;

use crate::members::{Member, Members, NODES};
use crate::node::Release;
use crate::random::Draw;
use crate::rules::{Rules, Seconds};
use crate::world::{Violation, World};

const SCHEDULE_LASTS: Seconds = 60.0;

/// What the nodes of one schedule may run. Each start draws again, so there are upgrades and rollbacks.
const MIXES: [&[Release]; 4] = [
    &[Release::This(0.7)],
    &[Release::This(0.7), Release::This(2.0)],
    &[Release::This(0.7), Release::This(0.7), Release::This(8.0)],
    &[Release::This(0.7), Release::This(0.7), Release::This(2.0), Release::Earlier, Release::Earlier],
];

/// Shows that a schedule is safe for another reason than that nothing happens.
#[derive(Copy, Clone, Debug, Default)]
pub(crate) struct Coverage {
    pub(crate) moves_of_the_task: usize,
    pub(crate) changes_of_voters: usize,
}

pub(crate) struct Schedule {
    world: World,
    mix: &'static [Release],
}

impl Schedule {
    pub(crate) fn draw(rules: Rules, seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let mix = rng.one_of(&MIXES);
        let founders: Vec<Release> = (0..rng.one_of(&[3, 3, 4, 5])).map(|_| rng.one_of(mix)).collect();
        Self { world: World::found(rules, rng.next_u64(), &founders), mix }
    }

    pub(crate) fn play(mut self) -> Result<Coverage, Violation> {
        let mut runners = Vec::new();
        while self.world.time < SCHEDULE_LASTS {
            let calm = 2.5 * self.world.rng.between(0.0, 1.0).powi(3);
            self.world.run(calm)?;
            runners.extend(self.world.nodes().filter(|(node, now)| node.runs_task(*now)).map(|(node, _)| node.me));
            self.disturb()?;
        }
        runners.dedup();
        let editions = self.world.nodes().filter_map(|(node, _)| node.directory.voters).map(|voters| voters.edition);
        Ok(Coverage { moves_of_the_task: runners.len(), changes_of_voters: editions.max().unwrap_or(0) })
    }

    fn disturb(&mut self) -> Result<(), Violation> {
        let member = self.world.rng.index(NODES);
        match self.world.rng.index(15) {
            0 | 1 | 12 => self.heal(),
            2 => self.partition(Members::those(|other| other == member)),
            3 => {
                let side = self.some_members(0.5);
                self.partition(side);
            }
            4 => self.break_links(),
            5 => self.slow_links_down(),
            6 => self.world.hosts[member].paused_until = self.world.time + self.world.rng.between(0.0, 3.0),
            7 | 8 => self.start(member),
            9 | 10 => {
                self.change_voters(member);
            }
            13 => self.interrupt_a_change_of_voters(member)?,
            11 => self.world.start_task_by_timers(member),
            _ => {
                self.world.loss = self.world.rng.one_of(&[0.0, 0.0, 0.05, 0.3]);
                self.world.delays = self.world.rng.one_of(&[0.0, 0.0, 0.05, 0.4]);
            }
        }
        Ok(())
    }

    fn some_members(&mut self, share: f64) -> Members {
        Members::those(|member| self.world.rng.happens(share) && member < NODES)
    }

    fn heal(&mut self) {
        for host in &mut self.world.hosts {
            host.cannot_reach = Members::default();
            host.lag = [0.0; NODES];
        }
    }

    fn partition(&mut self, side: Members) {
        for (member, host) in self.world.hosts.iter_mut().enumerate() {
            host.cannot_reach = Members::those(|other| side.has(other) != side.has(member));
        }
    }

    /// Each direction fails by itself.
    fn break_links(&mut self) {
        for member in 0..NODES {
            self.world.hosts[member].cannot_reach = self.some_members(0.3);
        }
    }

    fn slow_links_down(&mut self) {
        for host in &mut self.world.hosts {
            host.lag =
                host.lag.map(|_| self.world.rng.one_of(&[0.0, 0.0, 0.3, 1.0]) * self.world.rng.between(0.0, 1.0));
        }
    }

    /// A join, or a restart.
    fn start(&mut self, member: Member) {
        let release = self.world.rng.one_of(self.mix);
        self.world.start(member, release);
    }

    /// One change may add and drop any number of voters.
    fn change_voters(&mut self, proposer: Member) -> Members {
        let drawn = self.some_members(0.5);
        let has_started = |member: Member| self.world.hosts[member].node.is_some();
        let wanted = Members::those(|member| member == proposer || drawn.has(member) && has_started(member));
        self.world.propose(proposer, wanted);
        wanted
    }

    /// Cuts the next voters off as they are chosen, and may restart them.
    fn interrupt_a_change_of_voters(&mut self, proposer: Member) -> Result<(), Violation> {
        self.heal();
        self.world.run(0.5)?;
        let next = self.change_voters(proposer);
        let deadline = self.world.time + 1.0;
        while self.world.time < deadline && self.world.has_open_proposal(proposer) {
            self.world.tick()?;
        }
        self.partition(next);
        if self.world.rng.happens(0.3) {
            next.iter().for_each(|member| self.start(member));
        }
        self.world.run(1.0)
    }
}
