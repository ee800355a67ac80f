//! The thread that builds rings and publishes views, so that neither probes nor calls wait for a ring.
//!
//! Views arrive from the gossip thread in order. Each is published once its ring is built. If several wait, only the
//! newest is published.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;
use swimring_membership::Event;
use swimring_proto::bursts::PendingChanges;
use swimring_proto::publishing::Edition;
use swimring_proto::transient_owners::TransientOwners;
use swimring_proto::view::View;
use swimring_ring::Ring;
use tokio::sync::{Notify, broadcast, mpsc, oneshot, watch};

use super::keeper::KeeperSlot;
use super::sabotage;
use crate::os::system::Clock;
use crate::spawning::spawn;

/// Most events that a slow listener may lag behind.
const EVENTS_LAG_MAX: usize = 1_024;
/// Most ring changes that a slow listener may lag behind. Lower than for events, because each change holds a ring.
const RING_CHANGES_LAG_MAX: usize = 128;

/// A change of who owns which keys. Also sent with an unchanged ring, after other members owned this node's keys for a
/// time.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct RingChange {
    /// The ring that decides from now on, or an intermediate one if `passed` is true.
    pub ring: Arc<Ring>,
    /// Whether this ring never took effect here. It contains the current owners, and those that owned keys briefly
    /// since the last change. Use it only to drop entries that this node lost to them.
    pub passed: bool,
    /// The fence of this node's hold on the keys that it owns by this ring. It may still rise, because nodes with equal
    /// views share the highest one; each call states the fence under which it runs.
    pub fence: u64,
    /// Whether other members had removed this node and owned its keys for a time, even if this node's own rings never
    /// showed that. Its entries may be outdated.
    pub retaken: bool,
}

/// What the gossip thread passes to the publisher.
pub(crate) struct Publication {
    /// The view to publish, if anything has changed.
    pub(crate) edition: Option<Edition>,
    /// Membership events, which are sent to listeners once the published view contains them.
    pub(crate) events: Vec<Event>,
    /// Notified once everything passed so far is published.
    pub(crate) waiting: Vec<oneshot::Sender<()>>,
}

/// The application's side of the publisher.
#[derive(Clone)]
pub(crate) struct Published {
    pub(crate) view: Arc<ArcSwap<View>>,
    pub(crate) changed: watch::Receiver<u64>,
    /// Notified after `changed`, which wakes its receivers in a random order. Tests in virtual time could not be repeated with that.
    changed_in_order: Arc<Notify>,
    /// Weak, so that listeners notice when the thread has ended, even if this value still exists.
    pub(crate) rings: broadcast::WeakSender<RingChange>,
    pub(crate) events: broadcast::WeakSender<Event>,
    pub(crate) behind: Behind,
    /// How often other members have removed this node. It rises before the view that follows is published.
    pub(crate) removals: Arc<AtomicU64>,
    /// Notified when this node knows other members, and has built the ring that it expects with them.
    pub(crate) has_ring: Arc<Notify>,
    /// Follows each view before that is published.
    pub(crate) keeper: KeeperSlot,
}

impl Published {
    /// Waits until `is_true` holds for the view. `None` if the publisher ends first.
    pub(crate) async fn wait_for(&self, mut is_true: impl FnMut(&View) -> bool) -> Option<Arc<View>> {
        loop {
            let changed = self.changed_in_order.notified();
            let has_ended = self.changed.has_changed().is_err();
            let view = self.view.load_full();
            if is_true(&view) {
                return Some(view);
            }
            drop(view);
            if has_ended {
                return None;
            }
            changed.await;
        }
    }
}

#[derive(Default)]
struct NotifyOnDrop(Arc<Notify>);

impl Drop for NotifyOnDrop {
    fn drop(&mut self) {
        self.0.notify_waiters();
    }
}

/// Subscribes to a channel. If its sender is gone, returns a receiver that is closed.
pub(crate) fn listen<T: Clone>(sender: &broadcast::WeakSender<T>) -> broadcast::Receiver<T> {
    sender.upgrade().map_or_else(|| broadcast::channel(1).1, |sender| sender.subscribe())
}

/// The number of views that were passed to the publisher and are not published yet.
pub(crate) type Behind = Arc<AtomicU64>;

/// Starts the thread with the first view. The thread ends when the sender is dropped. If there can be no threads, a task
/// of the current runtime does its work.
pub(crate) fn start(first: View, clock: Clock) -> io::Result<(mpsc::UnboundedSender<Publication>, Published)> {
    let (sender, mut receiver) = mpsc::unbounded_channel();
    let (mut publisher, published) = Publisher::new(first);
    if clock.system().has_threads() {
        let run = move || {
            while let Some(first) = receiver.blocking_recv() {
                let began = clock.now();
                publisher.publish(first, &mut receiver);
                let pause = PendingChanges::of(&publisher.view.load()).pause_after(clock.now().since(began));
                std::thread::sleep(pause);
            }
        };
        std::thread::Builder::new().name("swimring-views".into()).spawn(run)?;
    } else {
        spawn(async move {
            while let Some(first) = receiver.recv().await {
                publisher.publish(first, &mut receiver);
            }
        });
    }
    Ok((sender, published))
}

/// Builds the rings, and publishes the views with them.
struct Publisher {
    view: Arc<ArcSwap<View>>,
    keeper: KeeperSlot,
    changed: watch::Sender<u64>,
    /// Dropped after `changed`.
    changed_in_order: NotifyOnDrop,
    rings: broadcast::Sender<RingChange>,
    events: broadcast::Sender<Event>,
    behind: Behind,
    removals: Arc<AtomicU64>,
    /// The digest of the last ring.
    last_digest: Option<u128>,
    transient_owners: TransientOwners,
    /// Built before it is needed, and kept so that it can be found then.
    _expected: Option<Arc<Ring>>,
    /// The ring before the last one. It is needed again when a member that has left comes back.
    _previous: Option<Arc<Ring>>,
    has_ring: Arc<Notify>,
}

impl Publisher {
    /// Returns a publisher with its first view, and the application's side of it.
    fn new(first: View) -> (Self, Published) {
        let (changed, changed_receiver) = watch::channel(first.version());
        let mut transient_owners = TransientOwners::new(first.me().node);
        transient_owners.next(Arc::clone(first.owners()));
        let publisher = Self {
            view: Arc::new(ArcSwap::from_pointee(first)),
            keeper: KeeperSlot::default(),
            changed,
            changed_in_order: NotifyOnDrop::default(),
            rings: broadcast::Sender::new(RING_CHANGES_LAG_MAX),
            events: broadcast::Sender::new(EVENTS_LAG_MAX),
            behind: Behind::default(),
            removals: Arc::default(),
            last_digest: None,
            transient_owners,
            _expected: None,
            _previous: None,
            has_ring: Arc::default(),
        };
        let published = Published {
            view: Arc::clone(&publisher.view),
            changed: changed_receiver,
            changed_in_order: Arc::clone(&publisher.changed_in_order.0),
            rings: publisher.rings.downgrade(),
            events: publisher.events.downgrade(),
            behind: Arc::clone(&publisher.behind),
            removals: Arc::clone(&publisher.removals),
            has_ring: Arc::clone(&publisher.has_ring),
            keeper: Arc::clone(&publisher.keeper),
        };
        (publisher, published)
    }

    /// Publishes the newest of the first publication and of those that wait in `receiver`.
    fn publish(&mut self, first: Publication, receiver: &mut mpsc::UnboundedReceiver<Publication>) {
        let mut newest = None::<View>;
        let mut retaken = false;
        let mut editions = 0;
        let mut waiting = Vec::new();
        let mut events_waiting = Vec::new();
        let more = std::iter::from_fn(|| receiver.try_recv().ok());
        for publication in std::iter::once(first).chain(more) {
            waiting.extend(publication.waiting);
            events_waiting.extend(publication.events);
            let Some(edition) = publication.edition else { continue };
            editions += 1;
            if let Some(skipped) = newest.replace(edition.view) {
                self.transient_owners.note_view(skipped.owners());
            }
            retaken |= edition.retaken;
            for owner in edition.passing {
                self.transient_owners.note_owner(owner);
            }
        }
        if let Some(view) = newest {
            self.removals.fetch_add(retaken.into(), Ordering::AcqRel);
            self.publish_view(view, retaken);
        }
        for event in events_waiting {
            _ = self.events.send(event);
        }
        self.behind.fetch_sub(editions, Ordering::AcqRel);
        for waiting in waiting {
            _ = waiting.send(());
        }
        self.build_expected_ring();
    }

    fn publish_view(&mut self, new: View, mut retaken: bool) {
        let ring = Arc::clone(new.ring());
        // No call may wait for these either. If they differ, they become the next `ring`.
        new.service_ring();
        new.value_ring();
        let last_digest = self.last_digest.replace(ring.digest());
        let is_new_ring = last_digest != Some(ring.digest());
        if is_new_ring && last_digest.is_some() {
            self._previous = Some(Arc::clone(self.view.load().ring()));
        }
        let fence = new.fence();
        let transient = self.transient_owners.next(Arc::clone(new.owners()));
        retaken |= transient.retaken;
        // Sent before the view is published: a handler that runs under the new view can then drop what this node lost in
        // between, even if it owns the keys again.
        if !transient.owners.is_empty() {
            let ring = new.ring_with(&transient.owners);
            _ = self.rings.send(RingChange { ring, fence: fence.saturating_sub(1), retaken, passed: true });
        }
        // A fence that other members have raised does not change who owns which keys.
        if is_new_ring || retaken || !transient.owners.is_empty() {
            _ = self.rings.send(RingChange { ring, fence, retaken, passed: false });
        }
        if let Some(keeper) = self.keeper.get() {
            keeper.observe(&new, retaken);
        }
        let version = new.version();
        if !sabotage::keeps_old_view(new.members().count()) {
            self.view.store(Arc::new(new));
        }
        self.changed.send_replace(version);
        self.changed_in_order.0.notify_waiters();
    }

    /// A joining member will own keys soon. Every node builds that ring now, or calls for those keys would wait for it.
    fn build_expected_ring(&mut self) {
        let view = self.view.load();
        self._expected = PendingChanges::of(&view).foretell_next_ring().then(|| view.expected_ring());
        if view.members().nth(1).is_some() {
            self.has_ring.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use swimring_membership::{Config, Instant, Membership, Name, Phase, Preset, Profile, Settings, Start};
    use swimring_proto::view::Rings;
    use swimring_ring::{KeyHash, Placement};

    use super::*;
    use crate::os::system::OperatingSystem;

    fn cluster() -> Name {
        Name::new("test").expect("the name follows the rule")
    }

    fn profile(number: u16) -> Profile {
        let name = Name::new(&format!("n{number}")).expect("the name follows the rule");
        let gossip = ([127, 0, 0, 1], number).into();
        let calls = ([127, 0, 0, 1], number + 1_000).into();
        Profile::new(name, gossip, calls)
    }

    fn node(number: u16) -> Membership {
        let config = Config::new(Settings::preset(Preset::Lan)).expect("presets are valid");
        let start = Start { cluster: cluster(), profile: profile(number), boot: 1, process_id: 1, seed: 1 };
        let mut membership = Membership::new(Instant::ORIGIN, config, start).expect("the profile keeps its limits");
        membership.set_phase(Instant::ORIGIN, Phase::Ready);
        membership
    }

    #[test]
    fn a_member_is_in_the_published_view_before_its_event_arrives() {
        let rings = Arc::new(Rings::default());
        let view = |membership: &Membership| View::of(membership, Placement { arcs_log2: 10 }, &rings);
        let mut membership = node(1);
        let other = node(2);
        let (sender, published) =
            start(view(&membership), Clock::new(Arc::new(OperatingSystem))).expect("a thread can be started");
        let mut events = listen(&published.events);
        merge_record_of(&mut membership, &other);
        let events_waiting = std::iter::from_fn(|| membership.poll_event()).collect();
        let edition = Edition { view: view(&membership), retaken: false, passing: Vec::new() };
        let publication = Publication { edition: Some(edition), events: events_waiting, waiting: Vec::new() };
        sender.send(publication).expect("the thread runs");
        let newcomer = std::iter::from_fn(|| events.blocking_recv().ok())
            .find_map(|event| if let Event::Changed { id, before: None, .. } = event { Some(id) } else { None });
        assert!(newcomer == Some(other.id()) && published.view.load().member(other.id()).is_some());
    }

    fn merge_record_of(membership: &mut Membership, other: &Membership) {
        membership.merge_record(Instant::ORIGIN, other.id(), other.record().bytes()).expect("the record is whole");
    }

    #[test]
    fn keys_that_were_lost_and_regained_between_two_views_cause_a_ring_change() {
        let rings = Arc::new(Rings::default());
        let placement = Placement { arcs_log2: 10 };
        let view = |membership: &Membership, fence| View::of(membership, placement, &rings).with_fence(fence);
        let mut membership = node(1);
        let mut other = node(2);
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let (mut publisher, published) = Publisher::new(view(&membership, 1));
        let mut listener = listen(&published.rings);
        let publication = |view| Publication {
            edition: Some(Edition { view, retaken: false, passing: Vec::new() }),
            events: Vec::new(),
            waiting: Vec::new(),
        };
        merge_record_of(&mut membership, &other);
        sender.send(publication(view(&membership, 2))).unwrap();
        other.set_phase(Instant::ORIGIN, Phase::Draining);
        merge_record_of(&mut membership, &other);
        sender.send(publication(view(&membership, 3))).unwrap();
        drop(sender);
        published.behind.store(2, Ordering::Relaxed);
        let first = receiver.try_recv().expect("two publications wait");
        publisher.publish(first, &mut receiver);
        assert_eq!(published.behind.load(Ordering::Relaxed), 0);
        let passed = listener.try_recv().unwrap();
        let last = listener.try_recv().unwrap();
        let me = membership.id();
        let lost = |ring: &Ring| (0..1_000u64).filter(|key| ring.owner(KeyHash(key << 54)) != Ok(me)).count();
        assert!((300..700).contains(&lost(&passed.ring)), "the second node owned about half of the keys briefly");
        assert_eq!(lost(&last.ring), 0);
        assert_eq!(passed.fence, 2);
        assert_eq!(last.fence, 3);
        assert!(listener.try_recv().is_err());
    }
}
