//! What the copy of a large collection or value is sent.

use std::sync::Arc;
use std::time::Duration;

use swimring_membership::codec::Slice;
use swimring_membership::{Instance, Instant, NodeId};
use swimring_ring::{KeyHash, Placement, Ring, RingMember};

use crate::replica::compat::StoreView;
use crate::replica::stored::cells::{Cells, Layout};
use crate::replica::stored::collection::{Collection, Edit, Kind, encode_edits};
use crate::replica::stored::entries::{KeyValue, StoreLimits};
use crate::replica::stored::view::ClusterView;
use crate::replica::{Basis, Replica, RequestOutcome, StoreConfig, WriteOptions};

const KEY: &[u8] = b"list";
const ELEMENTS: usize = 1_000;
const OPTIONS: WriteOptions = WriteOptions { expires: None, copies: 1, awaits_copies: true };

/// An owner with a long list, and the node with its copy.
struct Pair {
    stores: [Replica<()>; 2],
    key_hash: KeyHash,
    now: Instant,
}

fn process(number: usize) -> Instance {
    Instance { node: NodeId::from_u128(number as u128 + 1), life: 1 }
}

impl Pair {
    fn new(takes_edits: bool) -> Self {
        let now = Instant::from_millis(1_000);
        let layout = Layout::new(4, 8);
        let members = [0, 1].map(|number| RingMember { id: process(number).node, weight: 1, zone: None });
        let ring = Arc::new(Ring::build(Placement { arcs_log2: 8 }, members));
        let stores = [0, 1].map(|number| {
            let me = process(number).node;
            let limits = StoreLimits::default();
            let allocate = KeyValue::new;
            let mut store = Replica::new(StoreConfig {
                me,
                process_id: 1,
                layout,
                limits,
                message_bytes_max: 1 << 20,
                seed: 1,
                allocate,
            });
            let owned = Arc::new(Cells::owned(layout, &ring, me));
            let others = vec![(process(1 - number), false)];
            let mut view = ClusterView::from(StoreView {
                ring: Arc::clone(&ring),
                owned,
                others,
                down: Vec::new(),
                retaken: false,
            });
            for other in view.others.values_mut() {
                other.has_collections = takes_edits;
                other.has_patches = takes_edits;
            }
            store.follow(now, view);
            store
        });
        let key_hash =
            (0..256).map(|arc| KeyHash(arc << 56)).find(|key_hash| ring.owner(*key_hash) == Ok(process(0).node));
        let mut pair = Self { stores, key_hash: key_hash.expect("it owns some"), now };
        pair.exchange(0);
        let mut list = Collection::new(Kind::List);
        list.apply(&encode_edits([Edit::Insert(0, Slice(b"element")); ELEMENTS]));
        pair.stores[0].put(pair.now, pair.key_hash, KeyValue::new(KEY, &list.encode()), OPTIONS).expect("it fits");
        pair.exchange(0);
        pair
    }

    /// Carries requests for a second, and loses the first ones. Returns the bytes of the owner's.
    fn exchange(&mut self, mut lost: usize) -> usize {
        let mut bytes = 0;
        for turn in 0..200 {
            let from = turn % 2;
            let now = self.now;
            while self.stores[from].handle_timeout(now) {}
            while let Some(request) = self.stores[from].poll_request(now) {
                bytes += if from == 0 { request.body.len() } else { 0 };
                let answer =
                    (lost == 0).then(|| self.stores[1 - from].handle_request(now, process(from), &request.body));
                lost = lost.saturating_sub(1);
                self.stores[from].handle_answer(
                    now,
                    request.id,
                    answer.as_deref().map_or(RequestOutcome::Failed, RequestOutcome::Body),
                );
            }
            self.now = now + Duration::from_millis(5);
        }
        bytes
    }

    /// Pushes two elements. Returns how many bytes bring the copy up to date.
    fn push(&mut self, lost: usize) -> usize {
        for element in [b"one", b"two"] {
            let edits = encode_edits([Edit::Insert(1, Slice(element))]);
            self.stores[0].edit(self.now, self.key_hash, KEY, &edits, OPTIONS).expect("it fits");
        }
        self.copy(lost)
    }

    /// Appends twice to a string. Returns how many bytes bring the copy up to date.
    fn append(&mut self, lost: usize) -> usize {
        for _ in 0..2 {
            let held = self.stores[0].get(self.now, self.key_hash, KEY).expect("it exists");
            let longer = KeyValue::new(KEY, &[held.content().value(), b"line"].concat());
            self.stores[0].write(self.now, self.key_hash, longer, OPTIONS, Basis::EarlierValue).expect("it fits");
        }
        self.copy(lost)
    }

    fn copy(&mut self, lost: usize) -> usize {
        let bytes = self.exchange(lost);
        let [owned, copied] = self
            .stores
            .each_ref()
            .map(|store| store.get(self.now, self.key_hash, KEY).map(|it| (it.version(), it.whole())));
        assert!(owned.is_some() && owned == copied);
        bytes
    }
}

#[test]
fn a_copy_gets_only_the_edits_unless_it_has_missed_some() {
    let mut pair = Pair::new(true);
    let sent = [0, 0, 1, 0, 0].map(|lost| pair.push(lost));
    assert!(sent[0] < 100 && sent[1] < 100 && sent[2] > ELEMENTS && sent[4] < 100, "{sent:?}");
}

#[test]
fn a_copy_gets_only_the_patches_unless_it_has_missed_some_and_the_owner_forgets_them() {
    let mut pair = Pair::new(true);
    let sent = [0, 0, 1, 0, 0].map(|lost| pair.append(lost));
    assert!(sent[0] < 100 && sent[1] < 100 && sent[2] > ELEMENTS && sent[4] < 100, "{sent:?}");
    assert!(!pair.stores[0].get(pair.now, pair.key_hash, KEY).unwrap().has_followers());
}

#[test]
fn a_node_of_an_earlier_release_gets_whole_values() {
    let mut pair = Pair::new(false);
    assert!([0, 0].iter().all(|lost| pair.push(*lost) > ELEMENTS));
    assert!(Pair::new(false).append(0) > ELEMENTS);
}
