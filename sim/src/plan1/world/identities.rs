//! Faults of identity: addresses, names and releases that change.

use std::time::Duration;

use swimring::proto::hello::{Class, Hello, Refusal};
use swimring_membership::{Instant, Name, wire};

use crate::checks::Property;
use crate::plan::{Memory, Select};
use crate::world::World;
use crate::world::host::{Home, Host};

/// Bytes that a later release appends to its hello, and sends in unknown messages.
const LATER: &[u8] = b"of a later release";
/// A process may yield its name to a rival that crashed up to this long ago, after it had answered.
const ANSWERED: Duration = Duration::from_secs(10);
/// After this time, all nodes know a healthy and reachable process.
const KNOWN_TO_ALL: Duration = Duration::from_secs(60);
/// Loss above this excuses a probe without an answer, in millionths.
const LOSS_MAX: u32 = 20_000;
/// A message kind and frame kind that this release does not know.
const LATER_KIND: u8 = 200;

impl World {
    /// Ends machines and gives their addresses to new machines. Seeds are exempt.
    pub(crate) fn replace(&mut self, who: &Select) -> usize {
        let mut hosts = self.select(who);
        hosts.retain(|host| *host >= self.plan.world.seeds);
        for host in &hosts {
            let next = self.take_address(*host);
            self.start(next, Memory::Kept);
        }
        hosts.len()
    }

    /// Ends machines and gives their addresses and state directories to nodes of another cluster.
    pub(crate) fn foreign(&mut self, who: &Select) -> usize {
        let mut hosts = self.select(who);
        hosts.retain(|host| *host > 0);
        for host in &hosts {
            let next = self.take_address(*host);
            let name = self.hosts[*host].name.clone();
            let disk = self.hosts[*host].disk.clone();
            self.call(next, name, Home::Foreign);
            self.hosts[next].disk = disk;
            self.start(next, Memory::Kept);
        }
        hosts.len()
    }

    /// Ends a machine and gives its address to a new one. Returns the new host.
    fn take_address(&mut self, host: usize) -> usize {
        self.kill(host);
        self.hosts[host].retired = true;
        let address = self.hosts[host].address;
        let next = self.add_host();
        self.by_address.remove(&self.hosts[next].address);
        self.hosts[next].address = address;
        self.by_address.insert(address, next);
        next
    }

    /// Gives a running machine another address. Its process announces the change. Seeds are exempt.
    pub(crate) fn renumber(&mut self, index: usize) {
        let host = &mut self.hosts[index];
        if index < self.plan.world.seeds || host.is_stalled() || !host.is_up() {
            return;
        }
        let before = host.renumber(self.now);
        // Calls wait while its connections are opened again.
        host.troubled = Some(self.now);
        let address = host.address;
        self.by_address.remove(&before);
        self.by_address.insert(address, index);
        self.pump(index);
        self.pump_calls(index);
    }

    /// Starts processes on new machines under names that are already in use.
    pub(crate) fn twin(&mut self, who: &Select, memory: Memory) -> usize {
        let hosts = self.select(who);
        for host in &hosts {
            let next = self.add_host();
            let name = self.hosts[*host].name.clone();
            let home = self.hosts[*host].home;
            self.call(next, name, home);
            self.hosts[next].disk = self.hosts[*host].copied_disk(memory);
            *self.hosts[next].files = self.hosts[*host].files.copy(memory);
            self.start(next, Memory::Kept);
        }
        hosts.len()
    }

    /// Makes a new machine run the node `name` of the cluster `home`.
    fn call(&mut self, index: usize, name: Name, home: Home) {
        let host = &mut self.hosts[index];
        self.named.of(host.id).retain(|other| *other != index);
        host.set_identity(name, home);
        self.named.of(host.id).push(index);
    }

    /// Restarts processes with a later release.
    pub(crate) fn upgrade(&mut self, who: &Select) -> usize {
        let hosts = self.select(who);
        for host in &hosts {
            self.kill(*host);
            self.hosts[*host].upgraded = true;
            self.start(*host, Memory::Kept);
        }
        hosts.len()
    }

    /// Retires a process that yields its name to another one. It is not started again.
    pub(crate) fn yield_name(&mut self, index: usize) {
        let host = &mut self.hosts[index];
        host.retired = true;
        host.yielded_name = true;
        host.gave_way = true;
        let others = || self.namesakes(index).map(|other| &self.hosts[other]);
        let has_it = others().any(|other| other.is_up() && !other.retired);
        // A rival may have crashed just after it answered, but not once the faults have ended.
        let lately = |at: Instant| self.now.since(at) <= ANSWERED;
        let crashed =
            others().any(|other| !other.yielded_name && other.ended.is_some_and(lately)) && self.core.is_none();
        self.check(index, Property::M8, has_it || crashed, || "gave its name up, and no other process has it".into());
        let robbed = self.lost_name_while_healthy(index);
        self.check(index, Property::M8, !robbed, || {
            "lost its name to a process that asked for it while it was healthy and could be reached".into()
        });
        if let Some(core) = &mut self.core {
            core.retain(|host| *host != index);
        }
    }

    /// Whether a process lost its name although it was healthy, and all rivals started only long after it and the seeds
    /// were healthy and it was reachable from all hosts.
    fn lost_name_while_healthy(&self, index: usize) -> bool {
        let machine = &self.hosts[index];
        let joined = machine.control.as_ref().is_some_and(|control| control.membership().is_joined());
        let reached = |other: usize| match self.network.reachable_since(other, index) {
            Some(since) => since,
            None => self.now,
        };
        let troubled = machine.troubled.unwrap_or(Instant::ORIGIN);
        let healthy_since =
            (0..self.hosts.len()).filter(|other| *other != index).map(reached).fold(troubled, Instant::max);
        // A seed that has just started knows no members, and a stalled or slow one gets answers too late. Both may
        // admit a rival.
        let knows_since = |seed: &Host| match seed.troubled {
            _ if seed.slow > 1 || seed.is_stalled() => self.now,
            troubled => seed.started.max(troubled.unwrap_or(Instant::ORIGIN)),
        };
        let seeds = self.hosts.iter().take(self.plan.world.seeds).map(knows_since);
        let healthy_since = seeds.fold(healthy_since.max(machine.started), Instant::max);
        let is_late = |other: usize| self.hosts[other].started.since(healthy_since) > KNOWN_TO_ALL;
        let is_healthy = joined && !machine.leaving && !machine.is_stalled() && machine.slow == 1;
        let rivals = || self.namesakes(index).filter(|other| self.hosts[*other].is_up());
        // Probes since the start of the first rival may have been lost.
        let asked_since = rivals().map(|other| self.hosts[other].started).min();
        let passes = |since: Instant| self.network.worst_loss_since(since) <= LOSS_MAX;
        is_healthy && asked_since.is_some_and(passes) && rivals().all(is_late)
    }

    /// The other hosts with the same node name.
    pub(crate) fn namesakes(&self, index: usize) -> impl Iterator<Item = usize> {
        let all = self.named.get(&self.hosts[index].id).into_iter().flatten();
        all.copied().filter(move |other| *other != index)
    }

    /// Decodes a hello as the other end does. A hello of a later release contains unknown fields.
    pub(crate) fn read_hello(&self, from: usize, hello: &Hello) -> Result<Hello, Refusal> {
        if !self.hosts[from].upgraded {
            return Ok(*hello);
        }
        let mut bytes = Vec::new();
        hello.encode(&mut bytes);
        // After the length and the magic bytes come the oldest and the newest supported version.
        bytes[7] += 1;
        bytes.extend_from_slice(LATER);
        Hello::decode(&bytes[2..])
    }

    /// A message or frame that only a later release knows, if the host runs one.
    pub(crate) fn unknown_message(&self, host: usize, class: Class) -> Option<Vec<u8>> {
        let length = LATER.len() as u8;
        let head = match class {
            Class::Gossip => vec![LATER_KIND, wire::VERSION, length, 0],
            Class::Calls => {
                let version = swimring::forwarder::wire::VERSION;
                vec![length + 4, 0, 0, 0, LATER_KIND, version, length, 0]
            }
        };
        self.hosts[host].upgraded.then(|| [head.as_slice(), LATER].concat())
    }
}

/// Name of the foreign cluster.
pub(crate) fn elsewhere() -> Name {
    Name::new("elsewhere").expect("the name is valid")
}
