//! What must hold for a replica after each step. Builds with debug assertions check it.

use super::{Access, Replica, cells};

impl<W> Replica<W> {
    /// Checks the peers, the requests and one group, which differs from step to step. All groups would take too long.
    pub(super) fn assert_invariants(&self) {
        if !cfg!(debug_assertions) {
            return;
        }
        assert!(!self.peers.contains(&self.config.me), "a store is no peer of itself");
        assert!(self.versions.settled() <= self.versions.last(), "only versions that exist are settled");
        // Without owners, the barrier restores no value, so members that have returned still count as lost.
        let has_owners = self.view.as_ref().is_some_and(|view| !view.ring.members().is_empty());
        if self.barrier.is_passed() && has_owners {
            assert!(self.peers.values().all(|peer| peer.apart_since.is_none()), "the barrier ends each partition");
        }
        for sent in self.requests.in_flight() {
            let peer = self.peers.get(&sent.to).filter(|peer| peer.id == sent.peer);
            assert!(peer.is_none_or(|peer| peer.in_flight(sent.kind) > 0), "a peer counts each request in flight");
        }
        self.assert_agenda();
        let step = self.requests.last_id().wrapping_add(self.versions.last());
        self.assert_group((step % self.config.layout.groups() as u64) as usize);
    }

    fn assert_group(&self, group: usize) {
        if let Some(view) = &self.view
            && !self.claims.is_claiming(group as u16)
        {
            let mut owned =
                cells::numbers(view.owned.group(group)).map(|cell| self.config.layout.place_of(group, cell));
            assert!(
                owned.all(|key_hash| self.access(key_hash) == Access::Served),
                "an owner serves or claims each key"
            );
        }
        for entry in self.entries.group(group) {
            assert_eq!(self.entries.group_of(entry.place()), group);
            assert!(entry.version() <= self.versions.last(), "the next write of a key gets a higher version");
            assert!(!entry.is_deleted() || entry.expires().is_some(), "a tombstone is looked at again");
        }
    }
}
