//! Compares the ledger with what the stores hold, and takes out of it what failed processes have lost.

use std::time::Duration;

use swimring::Swimring;
use swimring::test_kit::driven::values::{Held, is_at_rest, lost_writes};
use swimring_membership::Instant;

use super::{Acknowledged, Known, Operation, OperationResult};
use crate::checks::Property;
use crate::incident::history::Key;
use crate::incident::script::Kind;
use crate::world::host::{Home, Host};
use crate::world::whole::WholeNode;
use crate::world::{World, WorldEvent};

/// How often all copies are counted while the ring stays the same.
const COUNT_EVERY: Duration = Duration::from_secs(10);
/// How long the last messages of dead processes may take.
const LAST_MESSAGES: Duration = Duration::from_millis(500);

impl World {
    /// Whether the values of a host count: it belongs to the cluster, and to the core once there is one.
    pub(super) fn keeps_values(&self, host: &Host) -> bool {
        host.home == Home::Here && self.core.as_ref().is_none_or(|core| core.contains(&host.index))
    }

    fn keepers(&self) -> impl Iterator<Item = (usize, &WholeNode)> {
        let hosts = self.hosts.iter().filter(|host| self.keeps_values(host));
        hosts.filter_map(|host| Some((host.index, host.whole.as_deref()?)))
    }

    fn nodes(&self, is_wanted: impl Fn(usize) -> bool) -> Vec<Swimring> {
        self.keepers().filter(|(host, _)| is_wanted(*host)).map(|(_, whole)| whole.node().clone()).collect()
    }

    /// The latest version of a key in any store.
    pub(super) fn latest(&self, key: usize) -> Option<Held> {
        self.keepers().filter_map(|(_, whole)| self.values.keys[key].key.held_by(whole.node())).max()
    }

    pub(crate) fn keepers_agree(&self) -> bool {
        let hosts: Vec<usize> = self.keepers().map(|(host, _)| host).collect();
        !hosts.is_empty() && self.whole_disagreement(&hosts).is_none()
    }

    pub(crate) fn keepers_rest(&self) -> bool {
        self.keepers().all(|(_, whole)| is_at_rest(whole.node()))
    }

    pub(crate) fn reported_lost_writes(&self) -> u64 {
        let running = self.hosts.iter().filter_map(|host| host.whole.as_ref());
        self.values.lost_writes_of_ended + running.map(|whole| lost_writes(whole.node())).sum::<u64>()
    }

    pub(crate) fn history_keys(&self) -> Vec<Key> {
        let kind_of = |known: &Known| if known.is_counter { Kind::Counter } else { Kind::Register };
        self.values.keys.iter().map(|known| Key { name: known.key.name().into(), kind: Some(kind_of(known)) }).collect()
    }

    /// What a read of each key would find once the stores have merged.
    pub(crate) fn held_values(&self) -> Vec<OperationResult> {
        let nodes = self.nodes(|_| true);
        let read = |(number, known): (usize, &Known)| match self.latest(number) {
            _ if known.is_counter => OperationResult::Counted(known.key.count_at(&nodes) as u64),
            Some(held) if !held.is_deleted => OperationResult::Found(held.version),
            _ => OperationResult::Absent,
        };
        self.values.keys.iter().enumerate().map(read).collect()
    }

    /// Checks that a write has its copies when the caller gets the answer.
    pub(super) fn check_copies(&mut self, operation: &Operation, version: u64) {
        let key = &self.values.keys[operation.key].key;
        let all = self.hosts.iter().filter_map(|host| host.whole.as_deref());
        let holders: Vec<&WholeNode> =
            all.filter(|whole| key.held_by(whole.node()).is_some_and(|held| held.version >= version)).collect();
        // The writer is one of them. If its ring has changed meanwhile, it is not known how many nodes it had for copies.
        let members = |whole: &&WholeNode| {
            let members = whole.view.ring().members().len();
            if whole.ring_since < operation.made {
                members
            } else if self.is_orderly {
                members.min(2)
            } else {
                1
            }
        };
        let wanted = holders.iter().map(members).min().unwrap_or(1).min(usize::from(self.copies()) + 1);
        let held = holders.len() + self.ended_since(operation.made);
        self.check(operation.caller, Property::S2, held >= wanted, || {
            format!("version {version} of k{} was acknowledged, and {held} nodes have it, not {wanted}", operation.key)
        });
    }

    /// A process is about to end, and with it what only this process has.
    pub(crate) fn lose_values(&mut self, index: usize) {
        let Some(whole) = &self.hosts[index].whole else { return };
        self.values.lost_writes_of_ended += lost_writes(whole.node());
        let own = self.values.in_flight.iter().filter(|(_, operation)| operation.caller == index);
        for id in own.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.on_answer(id, OperationResult::Unknown);
        }
        self.values.ended.push(self.now);
        if !self.is_orderly && self.ended_since(self.now) > self.copies().into() {
            self.schedule(self.now + LAST_MESSAGES, WorldEvent::ForgiveLosses);
        }
        let lost = self.limit_values(|host| host != index);
        if self.is_orderly && self.core.is_none() && self.hosts[index].leaving {
            self.check(index, Property::S1, lost.is_none(), || {
                format!("left the cluster with the last copy of k{}", lost.unwrap_or_default())
            });
        }
    }

    /// More processes than a value has copies died together. Before that, they may have told others to drop theirs.
    pub(crate) fn forgive_losses(&mut self) {
        self.limit_values(|_| true);
        let nodes = self.nodes(|_| true);
        for known in self.values.keys.iter_mut().filter(|known| known.is_counter) {
            known.acknowledged.least = known.acknowledged.least.min(known.key.count_at(&nodes) as u64);
        }
    }

    /// Takes out of the ledger what only the hosts have that do not stay. Returns a key that loses something.
    pub(crate) fn limit_values(&mut self, stays: impl Fn(usize) -> bool) -> Option<usize> {
        let all = self.nodes(|_| true);
        let left = self.nodes(stays);
        let mut lost = None;
        for number in 0..self.values.keys.len() {
            let known = &self.values.keys[number];
            let key = &known.key;
            let before = known.acknowledged;
            let version = |nodes: &[Swimring]| nodes.iter().filter_map(|node| Some(key.held_by(node)?.version)).max();
            let least = if known.is_counter {
                before.least.saturating_sub((key.count_at(&all) - key.count_at(&left)).max(0) as u64)
            } else {
                match version(&left) {
                    None if self.may_be_absent(number, before) => before.least,
                    kept => kept.unwrap_or(0),
                }
            };
            if least < before.least {
                self.values.keys[number].acknowledged = Acknowledged { least, since: Instant::ORIGIN };
                lost = Some(number);
            }
        }
        lost
    }

    /// Counts the copies of all values, if all nodes agree and their stores say that nothing moves.
    pub(super) fn check_stores_at_rest(&mut self) {
        let last = self.values.counted_at;
        if self.now < last + COUNT_EVERY && self.keepers().all(|(_, whole)| whole.ring_since <= last) {
            return;
        }
        let hosts: Vec<usize> = self.keepers().map(|(host, _)| host).collect();
        let rests = |(host, whole): (usize, &WholeNode)| {
            !self.hosts[host].is_stalled()
                && whole.view.ring().members().len() == hosts.len()
                && is_at_rest(whole.node())
        };
        if self.keepers().all(rests) && self.whole_disagreement(&hosts).is_none() {
            self.values.counted_at = self.now;
            for key in 0..self.values.keys.len() {
                self.count_copies(key);
            }
        }
    }

    /// The host that considers itself the owner of a key, and its node.
    fn owner_of(&self, key: usize) -> Option<(usize, Swimring)> {
        let hash = self.hasher.hash(self.values.keys[key].key.name().as_bytes());
        let owner = self.keepers().find(|(host, whole)| whole.view.ring().owner(hash) == Ok(self.hosts[*host].id));
        owner.map(|(host, whole)| (host, whole.node().clone()))
    }

    fn count_copies(&mut self, number: usize) {
        let key = &self.values.keys[number].key;
        let Some((owner, node)) = self.owner_of(number) else { return };
        let Some(held) = key.held_by(&node).filter(|held| !held.is_deleted) else { return };
        let copies = self.keepers().filter(|(_, whole)| key.held_by(whole.node()) == Some(held)).count() - 1;
        let wanted = usize::from(self.copies()).min(node.view().ring().members().len() - 1);
        self.check(owner, Property::S3, copies >= wanted, || {
            format!("nothing moves, and k{number} has {copies} copies, not {wanted}")
        });
    }

    /// Checks that the core has every value, at its owner and in copies.
    pub(crate) fn check_values(&mut self) {
        for number in 0..self.values.keys.len() {
            let Some((owner, node)) = self.owner_of(number) else {
                return self.check_all(Property::S3, false, || format!("no node owns k{number}"));
            };
            let known = &self.values.keys[number];
            let serving = self.keepers().filter(|(_, whole)| known.key.is_served_by(whole.node()));
            let serving: Vec<usize> = serving.map(|(host, _)| host + 1).collect();
            let least = known.acknowledged.least;
            let most = known.additions;
            if known.is_counter {
                let count = known.key.count_at([&node]) as u64;
                self.check(owner, Property::S4, (least..=most).contains(&count), || {
                    format!("counter k{number} is {count}: {most} additions may have run, {least} were acknowledged")
                });
            } else {
                let held = known.key.held_by(&node);
                let is_kept = held.map_or(self.may_be_absent(number, known.acknowledged), |held| held.version >= least);
                self.check(owner, Property::S1, is_kept, || {
                    format!("has {held:?} of k{number}, and {least} was acknowledged")
                });
            }
            self.check(owner, Property::S3, serving == [owner + 1], || {
                format!("owns k{number}, which {serving:?} serve")
            });
            self.count_copies(number);
        }
    }
}
