//! The owners of a view and their ring. Rings take long to build, so they are built on first use, derived from a similar
//! one, and shared.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};

use swimring_membership::{Member, Members, NodeId};
use swimring_ring::{Placement, Ring, RingMember};

/// Owners and their rings, by digest. Equal views of one process share them, and so do the nodes of a simulation.
#[derive(Debug, Default)]
pub struct Rings(Mutex<Cache>);

#[derive(Debug, Default)]
struct Cache {
    /// By log2 of the number of arcs, and by the roster's digest of its owners.
    owners: BTreeMap<(u32, u128), Weak<Owners>>,
    /// At this number of entries in `owners` the unused ones are removed.
    owners_max: usize,
    by_digest: BTreeMap<u128, Weak<Ring>>,
    /// The rings that were built last, the newest at the end.
    recent: VecDeque<Weak<Ring>>,
}

/// How many recent rings are considered as the base of a new one. The ring with the fewest differences is taken.
const RECENT_MAX: usize = 8;

impl Rings {
    /// Returns the owners among `members`, which have this digest. The ring of the owners `before` them may become the base of
    /// theirs.
    pub(super) fn owners(
        &self,
        placement: Placement,
        members: &Members,
        digest: u128,
        before: Option<&Arc<Owners>>,
    ) -> Arc<Owners> {
        if let Some(same) = before.filter(|before| before.digest == digest) {
            return Arc::clone(same);
        }
        let mut held = self.lock();
        if let Some(owners) = held.owners.get(&(placement.arcs_log2, digest)).and_then(Weak::upgrade) {
            return owners;
        }
        if held.owners.len() >= held.owners_max {
            held.owners.retain(|_, owners| owners.strong_count() > 0);
            held.owners_max = 2 * held.owners.len() + RECENT_MAX;
        }
        let before = before.map(|held| held.ring.get().map_or_else(|| Weak::clone(&held.before), Arc::downgrade));
        let owners = Arc::new(Owners {
            digest,
            members_of_roster: members.clone(),
            before: before.unwrap_or_default(),
            ..Owners::default()
        });
        held.owners.insert((placement.arcs_log2, digest), Arc::downgrade(&owners));
        owners
    }

    /// Returns the ring of `members`, derived from the ring `before` it or from a recent one that is more similar. Builds
    /// it without the lock, so that no other thread has to wait.
    pub(super) fn ring(&self, placement: Placement, members: &[RingMember], before: &Weak<Ring>) -> Arc<Ring> {
        let digest = Ring::digest_of(placement, members);
        let others = {
            let held = self.lock();
            if let Some(ring) = held.get(digest) {
                return ring;
            }
            held.recent.iter().chain([before]).filter_map(Weak::upgrade).collect::<Vec<_>>()
        };
        let others = others.iter().filter(|ring| ring.placement() == placement);
        let nearest = others.min_by_key(|ring| difference(ring.members(), members));
        let ring = Arc::new(match nearest {
            Some(ring) => ring.change(members.iter().cloned()),
            None => Ring::build(placement, members.iter().cloned()),
        });
        self.lock().share(digest, ring)
    }

    fn lock(&self) -> MutexGuard<'_, Cache> {
        self.0.lock().expect("no thread panics while it holds the lock")
    }
}

impl Cache {
    fn get(&self, digest: u128) -> Option<Arc<Ring>> {
        self.by_digest.get(&digest).and_then(Weak::upgrade)
    }

    /// Returns `ring`, or the equal one that another thread has built at the same time.
    fn share(&mut self, digest: u128, ring: Arc<Ring>) -> Arc<Ring> {
        if let Some(other) = self.get(digest) {
            return other;
        }
        self.by_digest.retain(|_, ring| ring.strong_count() > 0);
        self.by_digest.insert(digest, Arc::downgrade(&ring));
        self.recent.push_back(Arc::downgrade(&ring));
        if self.recent.len() > RECENT_MAX {
            self.recent.pop_front();
        }
        ring
    }
}

/// The number of members that are in only one of the two lists, which are both sorted by id.
fn difference(one: &[RingMember], other: &[RingMember]) -> usize {
    let mut shared = 0;
    let mut rest = other.iter().peekable();
    for member in one {
        while rest.next_if(|other| other.id < member.id).is_some() {}
        shared += usize::from(rest.next_if(|other| *other == member).is_some());
    }
    one.len() + other.len() - 2 * shared
}

/// What the ring has to know about a member.
pub fn ring_member(member: &Member) -> RingMember {
    let profile = member.record.profile();
    RingMember { id: member.record.id(), weight: profile.weight, zone: profile.zone.clone() }
}

/// The members that own keys, and their ring. Both are computed when they are first needed.
#[derive(Debug, Default)]
pub struct Owners {
    /// The roster's digest of its owners.
    digest: u128,
    /// All members, of which these are the ones that own keys.
    members_of_roster: Members,
    listed: OnceLock<Arc<[RingMember]>>,
    ring: OnceLock<Arc<Ring>>,
    /// The last ring that was built for earlier owners. This one's is derived from it.
    before: Weak<Ring>,
}

impl Owners {
    /// All owners, sorted by id.
    pub fn all(&self) -> &Arc<[RingMember]> {
        let owners =
            || self.members_of_roster.iter().map(|(_, member)| member).filter(|member| member.owns()).map(ring_member);
        self.listed.get_or_init(|| owners().collect())
    }

    /// The owner `id`, or `None` if that member owns no keys.
    pub fn get(&self, id: NodeId) -> Option<RingMember> {
        match self.listed.get() {
            Some(all) => all.binary_search_by_key(&id, |owner| owner.id).ok().map(|index| all[index].clone()),
            None => self.members_of_roster.get(id).filter(|member| member.owns()).map(ring_member),
        }
    }

    /// Their ring, which is built on the first call.
    pub(super) fn ring(&self, rings: &Rings, placement: Placement) -> &Arc<Ring> {
        self.ring.get_or_init(|| rings.ring(placement, self.all(), &self.before))
    }

    /// Creates owners from a list.
    #[cfg(test)]
    pub(crate) fn listed(owners: &[RingMember]) -> Arc<Self> {
        Arc::new(Self { listed: OnceLock::from(Arc::from(owners)), ..Self::default() })
    }

    /// Whether both have the same ring.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.digest == other.digest
    }
}
