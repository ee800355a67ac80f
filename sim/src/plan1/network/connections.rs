//! The connections between simulated processes, and which end still considers them open.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swimring::proto::hello::Class;
use swimring_membership::Instant;

use crate::network::flow::Flow;
use crate::world::host::Input;

/// A process, identified by its host and its number among the processes of that host.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Process {
    /// Index of the host.
    pub host: usize,
    /// Counts the processes that the host has started, from 1.
    pub life: u32,
}

/// One end of a connection.
#[derive(Clone, Debug)]
pub struct End {
    /// The process at this end.
    pub process: Process,
    /// Whether this end has not closed the connection.
    pub open: bool,
    /// When this end last received a packet.
    pub heard: Instant,
    /// Frames that arrived before the dialler learned that the connection is established. `None` once it has.
    pub(crate) early: Option<Vec<Arc<[u8]>>>,
}

impl End {
    fn new(process: Process, now: Instant) -> Self {
        Self { process, open: true, heard: now, early: None }
    }
}

/// A connection. The dialler has the first end.
#[derive(Clone, Debug)]
pub struct Conn {
    /// Whether it carries gossip or calls.
    pub class: Class,
    /// The ends of the dialler and of the acceptor.
    pub ends: [End; 2],
    /// The flow that each end sends.
    pub(crate) flows: [Flow; 2],
}

impl Conn {
    pub(crate) fn new(class: Class, dialler: Process, acceptor: Process, now: Instant) -> Self {
        let flows = [Flow::new(class, now), Flow::new(class, now)];
        let mut ends = [End::new(dialler, now), End::new(acceptor, now)];
        ends[0].early = Some(Vec::new());
        Self { class, ends, flows }
    }

    /// Whether `process` has one end, and has not closed it.
    pub(crate) fn is_open_at(&self, process: Process) -> bool {
        self.ends.iter().any(|end| end.process == process && end.open)
    }

    /// When `end` last received a packet or an acknowledgement.
    pub(crate) fn heard(&self, end: usize) -> Instant {
        self.ends[end].heard.max(self.flows[end].heard())
    }

    /// The index of the end that belongs to `process`.
    pub fn end_of(&self, process: Process) -> Option<usize> {
        self.ends.iter().position(|end| end.process == process)
    }
}

/// Connections that at least one end considers open, by number.
#[derive(Debug, Default)]
pub struct Conns {
    /// Connections by number. Numbers are not reused.
    slots: Vec<Option<Box<Conn>>>,
    /// The connections that have an end at each host.
    of_host: Vec<BTreeSet<u64>>,
}

impl Conns {
    /// Reserves a number for a connection to a rogue peer, which is not simulated.
    pub(crate) fn number(&mut self) -> u64 {
        self.slots.push(None);
        self.slots.len() as u64 - 1
    }

    /// Adds a connection. Returns its number.
    pub(crate) fn connect(&mut self, conn: Conn) -> u64 {
        let id = self.number();
        for end in &conn.ends {
            if self.of_host.len() <= end.process.host {
                self.of_host.resize_with(end.process.host + 1, BTreeSet::new);
            }
            self.of_host[end.process.host].insert(id);
        }
        self.slots[id as usize] = Some(Box::new(conn));
        id
    }

    /// The connection with this number.
    pub fn get(&self, id: u64) -> Option<&Conn> {
        self.slots.get(id as usize)?.as_deref()
    }

    /// Whether an input is gossip from another node.
    pub(crate) fn is_gossip(&self, input: &Input) -> bool {
        match input {
            Input::Packet { conn, .. } => self.get(*conn).is_some_and(|held| held.class == Class::Gossip),
            input => matches!(input, Input::Message(..)),
        }
    }

    /// Like [`Self::get`], for changes.
    pub(crate) fn get_mut(&mut self, id: u64) -> Option<&mut Conn> {
        self.slots.get_mut(id as usize)?.as_deref_mut()
    }

    /// The connections with an end at `host`, oldest first.
    pub(crate) fn of_host(&self, host: usize) -> impl DoubleEndedIterator<Item = (u64, &Conn)> {
        self.of_host.get(host).into_iter().flatten().filter_map(|id| Some((*id, self.get(*id)?)))
    }

    /// The connections of a process, with the index of its end.
    pub(crate) fn ends_of(&self, process: Process) -> Vec<(u64, usize)> {
        self.of_host(process.host).filter_map(|(id, conn)| Some((id, conn.end_of(process)?))).collect()
    }

    /// Closes one end of a connection. The connection is removed once both ends are closed.
    pub(crate) fn close_end(&mut self, id: u64, process: Process) {
        let Some(held) = self.get_mut(id) else { return };
        for end in held.ends.iter_mut().filter(|end| end.process == process) {
            end.open = false;
        }
        if held.ends.iter().all(|end| !end.open) {
            let hosts = held.ends.each_ref().map(|end| end.process.host);
            for host in hosts {
                _ = self.of_host[host].remove(&id);
            }
            self.slots[id as usize] = None;
        }
    }

    /// Closes the ends of a process that has ended.
    pub(crate) fn close_process(&mut self, process: Process) {
        let ids: Vec<u64> = self.of_host(process.host).map(|(id, _)| id).collect();
        for id in ids {
            self.close_end(id, process);
        }
    }

    /// The number of connections of a class between each pair of processes. Only those count that both ends consider
    /// open.
    pub(crate) fn between(&self, class: Class) -> BTreeMap<(Process, Process), usize> {
        let mut counts = BTreeMap::new();
        let whole = |conn: &&Conn| conn.class == class && conn.ends.iter().all(|end| end.open);
        for conn in self.slots.iter().filter_map(Option::as_deref).filter(whole) {
            let one = conn.ends[0].process;
            let other = conn.ends[1].process;
            *counts.entry((one.min(other), one.max(other))).or_insert(0) += 1;
        }
        counts
    }

    /// The newest connection of a class between two processes that both ends consider open.
    pub(crate) fn newest(&self, class: Class, one: Process, other: Process) -> Option<u64> {
        let between = |conn: &Conn| {
            let whole = conn.class == class && conn.ends.iter().all(|end| end.open);
            whole && one != other && conn.end_of(one).is_some() && conn.end_of(other).is_some()
        };
        self.of_host(one.host).rev().find(|(_, conn)| between(conn)).map(|(id, _)| id)
    }
}
