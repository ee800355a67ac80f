//! One store pulls a group from another.

use swimring_membership::codec::Slice;
use swimring_membership::{NodeId, Rng};
use swimring_ring::KeyHash;

use super::pulls::PIECE_BYTES_MAX;
use super::*;
use crate::replica::stored::StoreConfig;
use crate::replica::stored::arcs::Arcs;
use crate::replica::stored::budget::{Budget, Level};
use crate::replica::stored::cells::Layout;
use crate::replica::stored::collection::{Edit, encode_edits};
use crate::replica::stored::durability::SavePolicy;
use crate::replica::stored::entries::{self, Edited, KeyValue, StoreLimits};

pub(super) const NOW: Instant = Instant::from_millis(1_000);

pub(super) struct Store {
    process: Instance,
    pub(super) stored: Stored<()>,
    pub(super) transfers: Transfers,
}

impl Store {
    pub(super) fn new(number: u64) -> Self {
        let process = Instance { node: NodeId::from_u128(number.into()), life: number };
        let config = StoreConfig {
            me: process.node,
            process_id: number,
            layout: Layout::new(2, 8),
            limits: StoreLimits::default(),
            message_bytes_max: 16 << 20,
            seed: number,
            allocate: KeyValue::new,
        };
        Self { process, stored: Stored::new(config), transfers: Transfers::default() }
    }

    pub(super) fn put(&mut self, key: u64, version: u64, value: &[u8]) {
        self.put_content(version, KeyValue::new(&key.to_be_bytes(), value));
    }

    pub(super) fn put_content(&mut self, version: u64, content: KeyValue) {
        let place = KeyHash(0);
        let change =
            entries::Change { place, content, version, expires: None, writes: 1, copies: 1, is_deleted: false };
        self.stored.entries.replace(change);
    }

    /// Adds elements of 8 kB to the list under the key 1, each in a version of its own.
    pub(super) fn push(&mut self, count: usize) {
        let key = &1_u64.to_be_bytes();
        for _ in 0..count {
            let version = self.stored.entries.find(KeyHash(0), key).unwrap().version() + 1;
            let edits = &encode_edits([Edit::Insert(1, Slice(&version.to_be_bytes().repeat(1_000)))]);
            self.stored.entries.edit(Edited {
                key_hash: KeyHash(0),
                key,
                edits,
                version,
                expires: None,
                writes: 1,
                copies: 1,
            });
        }
    }

    pub(super) fn manifest(&self) -> Manifest {
        self.transfers.manifest(&self.stored, 0, Arcs::from_iter([0]))
    }

    pub(super) fn want(&mut self, source: &Self, priority: Priority) -> WantId {
        self.transfers.want(NOW, &mut self.stored, source.process, source.manifest(), priority)
    }

    /// Returns the length of each piece.
    pub(super) fn pull(&mut self, source: &mut Self) -> Vec<usize> {
        std::iter::from_fn(|| self.pull_piece(source)).collect()
    }

    pub(super) fn pull_piece(&mut self, source: &mut Self) -> Option<usize> {
        let Outgoing { id, body, .. } = self.transfers.poll_request(NOW, &self.stored)?;
        let piece = source.transfers.handle_request(NOW, &mut source.stored, self.process, &body, None);
        self.transfers.handle_answer(NOW, &mut self.stored, id, RequestOutcome::Body(&piece));
        Some(piece.len())
    }

    pub(super) fn value(&self, Named { version, .. }: &Named) -> (&[u8], &[u8]) {
        let staged = self.transfers.staging.get(*version);
        let entry = staged.or_else(|| self.stored.entries.get_by_number(0, version.key)).unwrap();
        (entry.content().key(), entry.content().value())
    }
}

#[test]
fn a_pull_ends_with_exactly_the_entries_of_the_source_whatever_the_receiver_had() {
    for seed in 0..100 {
        let mut random = Rng::new(seed);
        let [mut source, mut receiver] = [1, 2].map(Store::new);
        for key in 0..random.below(200) {
            let length = [1, 100, 900, 3_000][random.index(4)];
            for store in [&mut source, &mut receiver] {
                match random.below(12) {
                    0 => {}
                    1 => store.put(key, 2, &vec![2; random.index(2_000)]),
                    _ => store.put(key, 1, &vec![1; length]),
                }
            }
        }
        receiver.want(&source, Priority::Background);
        receiver.pull(&mut source);
        let arrival = receiver.transfers.poll_arrival().unwrap();
        assert!(arrival.is_exact, "seed {seed}");
        let got = BTreeMap::from_iter(arrival.entries.unwrap().iter().map(|named| receiver.value(named)));
        let sent = source.stored.entries.group(0).iter().map(|entry| (entry.content().key(), entry.content().value()));
        assert!(got == sent.collect(), "seed {seed}");
    }
}

#[test]
fn what_is_wanted_takes_room_before_it_has_arrived() {
    let [mut source, mut receiver] = [1, 2].map(Store::new);
    source.put(1, 1, &vec![1; 2 << 20]);
    receiver.stored.entries.budget = Budget::of_store(4 << 20);
    let has_room = |store: &Store| store.transfers.has_room_to_pull(&store.stored, 2 << 20, Level::WholeReserve);
    assert!(has_room(&receiver));
    let want = receiver.want(&source, Priority::Background);
    assert!(!has_room(&receiver));
    assert!(receiver.transfers.poll_request(NOW, &receiver.stored).is_some());
    assert!(!has_room(&receiver));
    receiver.transfers.cancel(|cancelled| cancelled == want);
    assert!(has_room(&receiver));
}

#[test]
fn one_changed_value_among_many_costs_a_bucket() {
    let [mut source, mut receiver] = [1, 2].map(Store::new);
    for key in 0..10_000 {
        source.put(key, 1, &[0; 100]);
        receiver.put(key, 1, &[0; 100]);
    }
    source.put(7, 1, &[1; 100]);
    assert!(encode(&source.manifest()).len() < 25_000);
    receiver.want(&source, Priority::Background);
    assert!(receiver.pull(&mut source).iter().sum::<usize>() < 3_000);
    assert_eq!(receiver.transfers.staging.size().entries, 1);
}

#[test]
fn a_large_value_moves_in_pieces() {
    let [mut source, mut receiver] = [1, 2].map(Store::new);
    source.put(1, 1, &vec![7; 3 << 20]);
    receiver.want(&source, Priority::Urgent);
    assert!(receiver.pull(&mut source).iter().all(|length| *length < PIECE_BYTES_MAX + 32));
    let entries = receiver.transfers.poll_arrival().unwrap().entries.unwrap();
    assert!(receiver.value(&entries[0]).1 == vec![7; 3 << 20]);
}

#[test]
fn a_pull_is_not_exact_if_the_receiver_has_changed_what_had_matched() {
    let [mut source, mut receiver] = [1, 2].map(Store::new);
    source.put(1, 1, &[1; 2_000]);
    source.put(2, 1, &[1; 2_000]);
    receiver.put(1, 1, &[1; 2_000]);
    receiver.want(&source, Priority::Background);
    receiver.put(1, 2, &[2; 2_000]);
    receiver.pull(&mut source);
    assert!(!receiver.transfers.poll_arrival().unwrap().is_exact);
}

#[test]
fn a_pull_for_a_void_manifest_fails() {
    let [mut source, mut receiver] = [1, 2].map(Store::new);
    source.put(1, 1, b"value");
    receiver.want(&source, Priority::Background);
    source.transfers.void_manifests();
    receiver.pull(&mut source);
    assert!(receiver.transfers.poll_arrival().unwrap().entries.is_none());
}

#[test]
fn only_what_calls_wait_for_is_pulled_while_the_disk_is_behind() {
    let [mut source, mut receiver] = [1, 2].map(Store::new);
    receiver.stored.durability.policy = SavePolicy::Synced;
    receiver.stored.entries.log.changes_max = usize::MAX;
    receiver.stored.entries.log.begin(0);
    receiver.put(2, 1, &vec![0; 1 << 20]);
    source.put(1, 1, b"value");
    let want = receiver.want(&source, Priority::Background);
    assert!(receiver.pull(&mut source).is_empty());
    receiver.transfers.hurry(source.process, want);
    assert_eq!(receiver.pull(&mut source).len(), 1);
}

#[test]
fn staged_entries_that_no_manifest_names_are_dropped() {
    let [mut source, mut receiver] = [1, 2].map(Store::new);
    source.put(1, 1, b"value");
    receiver.want(&source, Priority::Background);
    receiver.pull(&mut source);
    assert_eq!(receiver.transfers.staging.size().entries, 1);
    while let Some(now) = receiver.transfers.poll_timeout() {
        receiver.transfers.handle_timeout(now);
    }
    assert_eq!(receiver.transfers.staging.size().entries, 0);
}
