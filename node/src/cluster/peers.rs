//! The stream of a node's peers. It buffers no events: it compares the newest view with what its reader has been told.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::{self, Debug, Formatter};
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt};
use swimring_membership::NodeId;
use swimring_proto::view::View;
use swimring_runtime::host::Host;

use super::Peer;

/// What has changed about one member. A restart is `Removed` and then `Added`.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "a member can only come, change and go")]
pub enum PeerChange {
    /// It was present when the stream began, has joined, or is back.
    Added(Peer),
    /// Its tags, its readiness or something else that [`Peer`] shows has changed to this.
    Updated(Peer),
    /// It has left, or was declared dead. This is how the stream last reported it.
    Removed(Peer),
}

/// The present members, this node included, and then each change. See [`Swimring::peers`](crate::Swimring::peers).
#[must_use = "it reports nothing until it is read"]
pub struct Peers {
    host: Host,
    changes: BoxStream<'static, PeerChange>,
}

impl Peers {
    pub(crate) fn new(host: Host) -> Self {
        let reader = Reader { host: host.clone(), told: BTreeMap::new(), due: VecDeque::new(), version: None };
        let changes = stream::unfold(reader, async |mut reader| Some((reader.next().await?, reader)));
        Self { host, changes: changes.fuse().boxed() }
    }

    /// Waits for the next change. Returns `None` once the node has ended. It is cancel-safe.
    pub async fn next(&mut self) -> Option<PeerChange> {
        self.changes.next().await
    }

    /// The members that are present now, however much of the stream was read. Until the node has joined, that may be only itself.
    pub fn present(&self) -> Vec<Peer> {
        present_in(&self.host.view()).collect()
    }
}

impl Stream for Peers {
    type Item = PeerChange;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<PeerChange>> {
        self.changes.poll_next_unpin(context)
    }
}

impl Debug for Peers {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "Peers({})", self.host.name())
    }
}

fn present_in(view: &View) -> impl Iterator<Item = Peer> {
    let present = view.members().filter(|member| member.state.is_present());
    present.map(|member| Peer::new(member.clone(), view.me().node))
}

struct Reader {
    host: Host,
    told: BTreeMap<NodeId, Peer>,
    /// What leads from `told` to the view of `version`.
    due: VecDeque<PeerChange>,
    version: Option<u64>,
}

impl Reader {
    async fn next(&mut self) -> Option<PeerChange> {
        loop {
            self.follow(&self.host.view());
            if let Some(change) = self.due.pop_front() {
                self.note_told(&change);
                return Some(change);
            }
            self.host.view_after(self.version?).await?;
        }
    }

    fn note_told(&mut self, change: &PeerChange) {
        match change {
            PeerChange::Added(peer) | PeerChange::Updated(peer) => self.told.insert(peer.id(), peer.clone()),
            PeerChange::Removed(peer) => self.told.remove(&peer.id()),
        };
    }

    /// Changes keep their turn, so that a member which changes all the time holds up no other.
    fn follow(&mut self, view: &View) {
        if self.version.replace(view.version()) == Some(view.version()) {
            return;
        }
        let waiting: BTreeMap<NodeId, usize> = self.due.iter().map(PeerChange::id).zip(0..).collect();
        let mut changes = self.changes_until(view);
        changes.sort_by_key(|change| waiting.get(&change.id()).copied().unwrap_or(usize::MAX));
        self.due = changes.into();
    }

    /// The removals come first.
    fn changes_until(&self, view: &View) -> Vec<PeerChange> {
        let gone = self.told.values().filter(|peer| !view.lists_as_present(peer.process()));
        let mut changes: Vec<PeerChange> = gone.cloned().map(PeerChange::Removed).collect();
        for peer in present_in(view) {
            match self.told.get(&peer.id()).filter(|told| told.process() == peer.process()) {
                None => changes.push(PeerChange::Added(peer)),
                Some(told) if *told != peer => changes.push(PeerChange::Updated(peer)),
                Some(_) => {}
            }
        }
        changes
    }
}

impl PeerChange {
    fn id(&self) -> NodeId {
        let (Self::Added(peer) | Self::Updated(peer) | Self::Removed(peer)) = self;
        peer.id()
    }
}
