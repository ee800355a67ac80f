//! M15: every member is probed regularly, and by enough different nodes (the time-bounded completeness of SWIM, §4.3). Watched
//! in the quiet phase, after the core has agreed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swimring_membership::Config;
use swimring_membership::wire::Message;

use crate::checks::Property;
use crate::checks::recovery::SERVED;
use crate::world::World;

/// The least number of nodes that probe a member where only its observers do. A member has one observer on each of ten rings, and
/// some of them may be the same node.
const PROBED_BY: usize = 3;
/// In a core with fewer nodes than this, all ten observers may be the same node.
const FEW: usize = 12;
/// In fewer probe rounds than this, it may by chance be only one observer that probes a member.
const ROUNDS: u32 = 20;

/// How long a node that had trouble probes less often.
const RECOVERY: Duration = Duration::from_secs(15);

/// The pairs of prober and probed member, by host, since the core agreed.
#[derive(Debug, Default)]
pub(crate) struct ProbePairs(BTreeSet<(usize, usize)>);

impl World {
    /// Notes the pair if the message is a ping and the core has agreed.
    pub(crate) fn note_probe(&mut self, from: usize, to: usize, bytes: &[u8]) {
        let agreed = self.converged_after.is_some() && !self.asked.0.contains(&(from, to));
        if agreed && let Ok(Some(Message::Ping { .. })) = Message::decode(bytes) {
            self.asked.0.insert((from, to));
        }
    }

    /// Checks that each member was probed by the whole core if there was time for that in a mesh, and otherwise by a few nodes.
    pub(crate) fn check_probe_coverage(&mut self, core: &[usize]) {
        let config = Config::preset(self.plan.world.preset);
        // A node probes all members in one pass, in a new order each time: two probes of one member are up to two passes apart.
        let passes = config.period(core.len()) * 2 * core.len() as u32;
        // A cluster that has been too large for a mesh keeps its fixed observers for a while after it has shrunk.
        let by_all = passes + RECOVERY < SERVED && self.hosts.len() <= self.plan.world.mesh;
        let by_some = if core.len() < FEW || config.period(core.len()) * ROUNDS > SERVED { 1 } else { PROBED_BY };
        let least = if by_all { core.len() - 1 } else { by_some.min(core.len() - 1) };
        let mut askers: BTreeMap<usize, usize> = core.iter().map(|host| (*host, 0)).collect();
        for (from, to) in &self.asked.0 {
            if askers.contains_key(from) {
                askers.entry(*to).and_modify(|askers| *askers += 1);
            }
        }
        for (host, askers) in &askers {
            self.check(*host, Property::M15, *askers >= least, || {
                format!("was asked by {askers} of {} others for {SERVED:?}, not by {least}", core.len() - 1)
            });
        }
    }
}
