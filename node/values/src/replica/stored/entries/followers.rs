//! What each replica lacks of an entry: the edits or patches since the version that it was sent last.

use super::content::Content;
use super::{Change, Entries, Entry, KeyValue, PeerId};

/// Most processes whose edits are remembered: those with copies, and those that stand in for slow ones.
const FOLLOWERS_MAX: usize = 5;
/// So many bytes of edits are remembered however short the value is.
const LACKED_BYTES_MIN: usize = 4_096;

/// The version of a value to which edits apply, and its whole length.
#[derive(Copy, Clone, PartialEq, Eq, Debug, serde::Serialize, serde::Deserialize)]
pub(crate) struct Base(pub(crate) u64, pub(crate) usize);

/// The edits since the version that a process was sent last.
#[derive(Debug)]
#[doc(hidden)]
pub struct Lacked {
    pub(crate) base: Base,
    pub edits: Vec<u8>,
}

#[derive(Debug, Default)]
pub(super) struct Followers(Vec<(PeerId, Lacked)>);

impl Followers {
    fn add(&mut self, peer: PeerId, base: Base) {
        self.remove(peer);
        self.0.truncate(FOLLOWERS_MAX - 1);
        self.0.insert(0, (peer, Lacked { base, edits: Vec::new() }));
    }

    fn remove(&mut self, peer: PeerId) {
        self.0.retain(|(follower, _)| *follower != peer);
    }

    /// Notes edits to the version `base`, which the processes in `known_at` have.
    pub(super) fn note_edits(&mut self, base: Base, known_at: &[PeerId], edits: &[u8]) {
        for peer in known_at.iter().filter(|peer| **peer != PeerId::default()) {
            self.add(*peer, base);
        }
        // A process that lacks much gets the whole value.
        let bytes_max = (base.1 / 2).max(LACKED_BYTES_MIN);
        self.0.retain(|(_, lacked)| lacked.edits.len() + edits.len() <= bytes_max);
        for (_, lacked) in &mut self.0 {
            lacked.edits.extend_from_slice(edits);
        }
    }
}

/// A plain value, until its replicas have confirmed its last [patch](crate::replica::stored::patch).
#[derive(Debug)]
pub(super) struct Patched {
    pub(super) content: KeyValue,
    followers: Followers,
}

impl Entry {
    /// What edits have to name as their base to apply to this entry.
    pub(crate) fn base(&self) -> Option<Base> {
        (!self.is_deleted).then(|| Base(self.version, self.whole_bytes()))
    }

    /// Whether it remembers what its replicas lack.
    pub(crate) fn has_followers(&self) -> bool {
        !matches!(self.content, Content::Flat(_))
    }

    /// The edits that bring a process up to date, if they are known.
    #[doc(hidden)]
    pub fn lacked_by(&self, peer: PeerId) -> Option<&Lacked> {
        let followers = match &self.content {
            Content::Flat(_) => return None,
            Content::Patched(patched) => &patched.followers,
            Content::Open(open) => &open.followers,
        };
        followers.0.iter().find(|(follower, _)| *follower == peer).map(|(_, lacked)| lacked)
    }

    /// Notes whether a process was sent this version, so that later edits are remembered for it.
    pub(crate) fn set_follows(&mut self, peer: PeerId, follows: bool) {
        let base = Base(self.version, self.whole_bytes());
        let followers = match &mut self.content {
            Content::Flat(_) => return,
            Content::Patched(patched) => &mut patched.followers,
            Content::Open(open) => &mut open.followers,
        };
        if follows { followers.add(peer, base) } else { followers.remove(peer) }
    }

    /// Frees the followers of a plain value once it has all its replicas. Its next patch finds them in `known_at`.
    pub(super) fn forget_patches_if_copied(&mut self) {
        let replicas = self.known_at.iter().filter(|peer| **peer != PeerId::default()).count();
        if let Content::Patched(patched) = &mut self.content
            && replicas >= self.copies.into()
        {
            self.content = Content::Flat(std::mem::replace(&mut patched.content, KeyValue::new(b"", b"")));
        }
    }
}

impl Entries {
    /// Like [`replace`](Self::replace), for a value that `patch` has made of the present one. With `keeps_patch`, the entry remembers the patch
    /// for its replicas.
    pub(crate) fn replace_patched(&mut self, change: Change, patch: &[u8], keeps_patch: bool) {
        let Some((group, at)) = self.position(change.place, change.content.key()) else { return self.replace(change) };
        let held = &mut self.groups[group].entries[at];
        let Some(base) = held.base() else { return self.replace(change) };
        let mut entry = Entry::of(change);
        if keeps_patch {
            let mut followers = match &mut held.content {
                Content::Patched(patched) => std::mem::take(&mut patched.followers),
                Content::Flat(_) | Content::Open(_) => Followers::default(),
            };
            followers.note_edits(base, &held.known_at, patch);
            entry.content = match entry.content {
                Content::Flat(content) => Content::Patched(Box::new(Patched { content, followers })),
                other => other,
            };
        }
        self.log.patch(&entry, base, patch);
        self.swap(group, at, entry);
    }
}
