//! Random streams, one for each kind of decision. What a fault or call draws does not affect other decisions, so a plan
//! can be shrunk without changing the rest of its run.

use swimring_membership::Rng;

use crate::world::World;

/// The kind of decision.
#[derive(Copy, Clone, Debug)]
pub(crate) enum For {
    /// Which hosts a plan step selects, and how it affects them.
    Step,
    /// Which hosts form the core.
    Core,
    /// Whether a process that resumes handles its timers or its packets first.
    Waking,
    /// Whether a process of a later release sends something that this release does not know.
    Unknown,
    /// Which seed answers behind the load balancer.
    Seed,
    /// What a rogue peer does.
    RoguePeer,
    /// On which lane a process writes.
    Lane,
    /// Which nodes call each other although they cannot reach each other.
    Apart,
    /// All random numbers of a whole node.
    Process,
    /// Which node does what to which value.
    Operation,
}

impl World {
    /// The random stream for a decision about one entity at the current time.
    pub(crate) fn draws(&self, what: For, entity: u64) -> Rng {
        Rng::new(self.seed).fork(4 + what as u64).fork(entity).fork(self.now.as_nanos())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Plan;

    #[test]
    fn a_fault_hits_the_same_nodes_when_other_steps_change() {
        let hit = |others: &str| {
            let plan = format!("plan 1\nworld nodes=20\n{others}at 40s crash random(3)\nquiet at 60s core=100%\n");
            let mut world = World::new(Plan::parse(&plan).expect("the plan is valid"), 7);
            world.run(Some(std::time::Duration::from_secs(41)));
            (0..20).filter(|host| !world.hosts[*host].is_up()).collect::<Vec<_>>()
        };
        assert_eq!(hit("").len(), 3);
        assert_eq!(hit(""), hit("at 20s pause random(2) for 2s\nload rate=20\n"));
    }
}
