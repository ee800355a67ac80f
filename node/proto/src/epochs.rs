//! The lists of owners that the voters have chosen, and what a store tells the voters. `node/values/EPOCHS.md` has the design.
#![expect(clippy::exhaustive_structs, clippy::exhaustive_enums, reason = "only the packages of Swimring use them")]

use serde::{Deserialize, Serialize};
use swimring_membership::{Instance, Member, NodeId, Profile, codec};
use swimring_ring::RingMember;

/// The number of a list. It begins with 1 in each era.
pub type Epoch = u64;

/// A reset skips at least so many epochs, which the voters that are gone may have chosen.
pub(crate) const EPOCHS_SKIPPED: Epoch = 1 << 20;

fn has_reset_between(earlier: Epoch, later: Epoch) -> bool {
    later.saturating_sub(earlier) > EPOCHS_SKIPPED / 2
}

/// Most bytes of all lists that are remembered. A message of gossip has room for them twice.
const LISTS_BYTES_MAX: usize = 24 << 10;

/// Most bytes of one list. That is about 250 owners with short names.
const LIST_BYTES_MAX: usize = 16 << 10;

/// Most bytes of an owner besides its name and its zone.
const OWNER_BYTES: usize = 56;

/// Whether one list has room for those of these members that are present and have a weight.
pub(crate) fn fit_into_list<'a>(members: impl Iterator<Item = &'a Member>) -> bool {
    let profiles = members.filter(|member| member.state.is_present()).map(|member| member.record.profile());
    let bytes = |owner: &Profile| OWNER_BYTES + owner.name.as_str().len() + owner.zone.as_ref().map_or(0, String::len);
    profiles.filter(|profile| profile.weight > 0).map(bytes).sum::<usize>() <= LIST_BYTES_MAX
}

/// A process that owns arcs, and holds copies of others.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Owner {
    pub process: Instance,
    /// The random number of its state directory.
    pub directory: u64,
    pub name: String,
    pub weight: u16,
    pub zone: Option<String>,
}

/// The owners of one epoch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct List {
    pub epoch: Epoch,
    /// How many holders each arc has besides its owner.
    pub copies: u8,
    /// Sorted by node.
    pub owners: Vec<Owner>,
}

impl List {
    pub fn ring_members(&self) -> Vec<RingMember> {
        let member =
            |owner: &Owner| RingMember { id: owner.process.node, weight: owner.weight, zone: owner.zone.clone() };
        self.owners.iter().map(member).collect()
    }
}

/// The epochs in which a process is an owner.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Tenure {
    owner: Owner,
    from: Epoch,
    /// The first epoch without it.
    until: Option<Epoch>,
}

/// The lists from the settled epoch to the present one.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Lists {
    era: u64,
    settled: Epoch,
    /// Each with its number of copies. Never empty.
    epochs: Vec<(Epoch, u8)>,
    tenures: Vec<Tenure>,
    silent: Option<u64>,
}

impl Lists {
    /// The first list of a cluster whose stores may have values.
    pub fn beginning_with(era: u64, copies: u8, owners: Vec<Owner>) -> Self {
        let tenures = owners.into_iter().map(|owner| Tenure { owner, from: 1, until: None }).collect();
        Self { era, settled: 0, epochs: vec![(1, copies)], tenures, silent: None }
    }

    /// The first list of a new cluster. It has no owners, and nothing precedes it.
    pub fn blank(era: u64) -> Self {
        Self { settled: 1, ..Self::beginning_with(era, 0, Vec::new()) }
    }

    /// A random number that is drawn when epochs are turned on. Epochs of two eras cannot be compared.
    pub fn era(&self) -> u64 {
        self.era
    }

    pub fn epoch(&self) -> Epoch {
        self.epochs.last().map_or(0, |(epoch, _)| *epoch)
    }

    pub fn copies(&self) -> u8 {
        self.epochs.last().map_or(0, |(_, copies)| *copies)
    }

    /// The last epoch whose holders are known to have had all their arcs. 0: values may still be where they were before the era.
    pub fn settled(&self) -> Epoch {
        self.settled
    }

    pub fn is_settled(&self) -> bool {
        self.settled == self.epoch()
    }

    /// The present owners, in any order.
    pub fn owners(&self) -> impl Iterator<Item = &Owner> {
        self.tenures.iter().filter(|tenure| tenure.until.is_none()).map(|tenure| &tenure.owner)
    }

    /// The owners of all lists.
    pub fn past_and_present_owners(&self) -> impl Iterator<Item = &Owner> {
        self.tenures.iter().map(|tenure| &tenure.owner)
    }

    /// The owners of the remembered lists up to this epoch.
    pub fn owners_until(&self, last: Epoch) -> impl Iterator<Item = &Owner> {
        let is_remembered = self.epochs.first().is_some_and(|(first, _)| *first <= last);
        self.tenures.iter().filter(move |tenure| is_remembered && tenure.from <= last).map(|tenure| &tenure.owner)
    }

    /// Whether an epoch follows from a reset that these lists do not know.
    pub fn precedes_reset_to(&self, epoch: Epoch) -> bool {
        has_reset_between(self.epoch(), epoch)
    }

    /// Whether the voters were reset after an epoch, and no claim will ask its holders.
    pub fn was_reset_without(&self, epoch: Epoch) -> bool {
        has_reset_between(epoch, self.epoch()) && self.epochs.iter().all(|(known, _)| *known != epoch)
    }

    pub fn present(&self) -> List {
        self.list(self.epoch(), self.copies())
    }

    /// The lists before the present one, the oldest first.
    pub fn earlier(&self) -> impl Iterator<Item = List> {
        let earlier = self.epochs.iter().filter(|(epoch, _)| *epoch < self.epoch());
        earlier.map(|(epoch, copies)| self.list(*epoch, *copies))
    }

    /// The first epoch that is remembered, if earlier ones were dropped for lack of room and not because it is settled.
    pub fn forgotten_before(&self) -> Option<Epoch> {
        self.epochs.first().map(|(first, _)| *first).filter(|first| *first > self.settled.max(1))
    }

    fn list(&self, epoch: Epoch, copies: u8) -> List {
        let is_in_it = |tenure: &&Tenure| tenure.from <= epoch && tenure.until.is_none_or(|until| epoch < until);
        let mut owners: Vec<Owner> = self.tenures.iter().filter(is_in_it).map(|tenure| tenure.owner.clone()).collect();
        owners.sort_by_key(|owner| owner.process.node);
        List { epoch, copies, owners }
    }

    #[must_use]
    pub fn followed_by(&self, List { epoch, copies, mut owners }: List) -> Self {
        debug_assert!(epoch > self.epoch());
        let mut next = Self { silent: None, ..self.clone() };
        next.epochs.push((epoch, copies));
        for tenure in next.tenures.iter_mut().filter(|tenure| tenure.until.is_none()) {
            match owners.iter().position(|owner| *owner == tenure.owner) {
                Some(at) => _ = owners.remove(at),
                None => tenure.until = Some(epoch),
            }
        }
        next.tenures.extend(owners.into_iter().map(|owner| Tenure { owner, from: epoch, until: None }));
        while next.encoded_bytes() > LISTS_BYTES_MAX
            && let Some(&(second, _)) = next.epochs.get(1)
        {
            next.forget_before(second);
        }
        next
    }

    #[must_use]
    pub fn without_silent(self, silent: Option<u64>) -> Self {
        Self { silent, ..self }
    }

    /// The id of the process that the present list has dropped because its store was silent.
    pub fn silent(&self) -> Option<u64> {
        self.silent
    }

    /// Returns whether that is news.
    pub fn note_settled(&mut self, EpochId { era, epoch }: EpochId) -> bool {
        let is_news = era == self.era && epoch > self.settled && self.epochs.iter().any(|(known, _)| *known == epoch);
        if is_news {
            self.settled = epoch;
            self.forget_before(epoch);
        }
        is_news
    }

    pub fn present_id(&self) -> EpochId {
        EpochId { era: self.era, epoch: self.epoch() }
    }

    pub fn settled_id(&self) -> EpochId {
        EpochId { era: self.era, epoch: self.settled }
    }

    fn forget_before(&mut self, first: Epoch) {
        self.epochs.retain(|(epoch, _)| *epoch >= first);
        self.tenures.retain(|tenure| tenure.until.is_none_or(|until| until > first));
    }

    fn encoded_bytes(&self) -> usize {
        let mut bytes = Vec::new();
        codec::encode(self, &mut bytes);
        bytes.len()
    }

    pub(crate) fn is_valid(&self) -> bool {
        let has_room = self.epoch() < Epoch::MAX / 2 && self.encoded_bytes() <= LISTS_BYTES_MAX + OWNER_BYTES;
        self.epochs.is_sorted() && self.settled.max(1) <= self.epoch() && has_room
    }
}

/// Names an epoch among those of all eras.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct EpochId {
    pub era: u64,
    pub epoch: Epoch,
}

/// What the voters have agreed on, as one node knows it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Agreement {
    /// `None`: epochs are off.
    pub lists: Option<Lists>,
    /// The random number of this node's state directory.
    pub directory: u64,
    /// Whether this process has ever reached a majority. Until then, the lists may be long outdated.
    pub is_confirmed: bool,
}

/// The values in the files with which a node starts.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct FoundValues {
    /// `None`: they were saved without epochs, or their files are damaged.
    pub era: Option<u64>,
}

/// Whether a store can begin to follow epochs.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum Readiness {
    /// The node has no store, or does not obey the rule.
    #[default]
    Unable,
    /// It has no files, and still asks other members for theirs.
    Starting,
    /// It has never had a value.
    Blank,
    /// It loads or moves values, or has a gap.
    Busy,
    Ready,
}

/// What a store tells the voters.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct StoreStatus {
    pub readiness: Readiness,
    /// The most copies that any of its values needs.
    pub wanted_copies: u8,
    /// With up to so many copies of all values, it would refuse no write that it takes now. Under epochs, it is lower
    /// only while the store prefills further copies.
    pub fitting_copies: u8,
    /// The last epoch that it or its files have followed.
    pub followed: Option<EpochId>,
    /// Whether it has all arcs that it holds in that epoch, in its files if it saves.
    pub is_done: bool,
    /// An owner that has long left it without an answer, while another store answers.
    pub silent: Option<NodeId>,
    #[serde(skip)]
    pub has_values: bool,
}

#[cfg(test)]
mod tests {
    use swimring_membership::NodeId;

    use super::*;

    /// One owner stays, and the other is a new process in each epoch.
    fn list(epoch: Epoch) -> List {
        let owner = |node, life| Owner {
            process: Instance { node: NodeId::from_u128(node), life },
            directory: 7,
            name: "x".repeat(60),
            weight: 1,
            zone: None,
        };
        List { epoch, copies: 1, owners: vec![owner(1, 1), owner(2, epoch)] }
    }

    fn until(last: Epoch) -> Lists {
        (2..=last).fold(Lists::blank(9), |lists, epoch| lists.followed_by(list(epoch)))
    }

    #[test]
    fn the_lists_before_the_settled_epoch_are_forgotten() {
        let mut lists = until(5);
        assert!(!lists.note_settled(EpochId { era: 8, epoch: 4 }));
        assert!(lists.note_settled(EpochId { era: 9, epoch: 3 }));
        assert_eq!(Vec::from_iter(lists.earlier()), [list(3), list(4)]);
        assert_eq!((lists.present(), lists.forgotten_before()), (list(5), None));
    }

    #[test]
    fn lists_that_outgrow_a_message_say_that_they_lack_the_oldest() {
        let lists = until(400);
        assert!(lists.is_valid());
        assert_eq!(lists.earlier().next(), Some(list(lists.forgotten_before().unwrap())));
    }
}
