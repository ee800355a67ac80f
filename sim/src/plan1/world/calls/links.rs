//! The links of one process. It tracks which of them were used, so that not all need to be examined after every event.
//!
//! Links are found by the process id of the peer alone, which is unique.

use std::sync::Arc;

use swimring::proto::link::{Link, LinkLimits};
use swimring::proto::peers::ConnId;
use swimring_membership::{Instance, Instant};

use super::Token;
use crate::world::table::Table;

type CallLink = Link<Token, Arc<[u8]>>;

/// All links, by the process id of the peer.
#[derive(Debug, Default)]
pub(crate) struct Links {
    by_process_id: Table<u64, Box<CallLink>>,
    /// The process ids, sorted.
    process_ids: Vec<u64>,
    /// Links that may have something to write, sorted.
    touched: Vec<u64>,
    /// Links that have changed since the last check for stuck calls, sorted.
    changed: Vec<u64>,
}

/// Inserts a process id into a sorted list. The lists are short, so a tree would cost more.
fn add(process_id: u64, into: &mut Vec<u64>) {
    if let Err(position) = into.binary_search(&process_id) {
        into.insert(position, process_id);
    }
}

/// What the maintenance of all links has found.
pub(crate) struct Upkeep {
    /// The connections that must stay open.
    pub(crate) in_use: Vec<ConnId>,
    /// The peers of links that have something to write.
    pub(crate) ready: Vec<Instance>,
    /// The peers of links that can be removed.
    pub(crate) obsolete: Vec<Instance>,
}

impl Links {
    pub(crate) fn get(&self, to: Instance) -> Option<&CallLink> {
        self.by_process_id.get(&to.life).map(|link| &**link)
    }

    pub(crate) fn get_mut(&mut self, to: Instance) -> Option<&mut CallLink> {
        self.touch(to.life);
        self.by_process_id.get_mut(&to.life).map(|link| &mut **link)
    }

    /// The link to `to`, which is created if necessary.
    pub(crate) fn to(&mut self, now: Instant, to: Instance) -> &mut CallLink {
        self.touch(to.life);
        add(to.life, &mut self.process_ids);
        self.by_process_id.of_or(to.life, || Box::new(Link::new(now, to, LinkLimits::default())))
    }

    fn touch(&mut self, process_id: u64) {
        add(process_id, &mut self.touched);
        add(process_id, &mut self.changed);
    }

    /// All links, sorted by process id.
    pub(crate) fn all(&self) -> impl Iterator<Item = &CallLink> {
        self.process_ids.iter().filter_map(|process_id| self.by_process_id.get(process_id)).map(|link| &**link)
    }

    /// Maintains every link. `runs` tells whether a call of a process runs here, and `may_return` whether a process may connect
    /// again.
    pub(crate) fn keep(
        &mut self,
        now: Instant,
        runs: impl Fn(u64) -> bool,
        may_return: impl Fn(Instance) -> bool,
    ) -> Upkeep {
        let mut in_use = Vec::new();
        let mut ready = Vec::new();
        let mut obsolete = Vec::new();
        for process_id in &self.process_ids {
            let Some(link) = self.by_process_id.get_mut(process_id) else { continue };
            in_use.extend(link.upkeep(now, runs(*process_id)));
            if link.has_frames() {
                ready.push(link.to());
                add(*process_id, &mut self.touched);
                add(*process_id, &mut self.changed);
            }
            if link.is_obsolete(may_return(link.to())) {
                obsolete.push(link.to());
            }
        }
        Upkeep { in_use, ready, obsolete }
    }

    pub(crate) fn remove(&mut self, to: Instance) {
        self.by_process_id.remove(&to.life);
        self.process_ids.retain(|process_id| *process_id != to.life);
    }

    pub(crate) fn ends(&self) -> impl Iterator<Item = Instance> {
        self.all().map(Link::to)
    }

    /// A connected link that has something to write.
    pub(crate) fn next_ready(&mut self) -> Option<&mut CallLink> {
        while let Some(process_id) = self.touched.last() {
            if self.by_process_id.get(process_id).is_some_and(|link| link.has_unsent()) {
                return self.by_process_id.get_mut(process_id).map(|link| &mut **link);
            }
            self.touched.pop();
        }
        None
    }

    /// The first link that matches, among those that have changed since the last check.
    pub(crate) fn find_changed(&mut self, is_so: impl Fn(&CallLink) -> bool) -> Option<Instance> {
        let found = self
            .changed
            .iter()
            .filter_map(|process_id| self.by_process_id.get(process_id))
            .find(|link| is_so(link))
            .map(|link| link.to());
        self.changed.clear();
        found
    }
}
