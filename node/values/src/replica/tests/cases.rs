//! Single cases that random schedules hardly meet.

use swimring_membership::NodeId;
use swimring_membership::codec::Slice;

use super::*;
use crate::replica::compat::StoreView;
use crate::replica::moving::message;
use crate::replica::stored::cells::Layout;
use crate::replica::stored::counter::{COUNTER, Counter, KEYS_WITH_KINDS};
use crate::replica::stored::encoding::{Item, decode, encode};
use crate::replica::stored::entries::{KeyValue, StoreLimits};

#[test]
fn entries_that_do_not_fit_into_one_message_are_all_copied() {
    let mut cluster = Cluster::new(1, 1, Trouble::Orderly);
    let now = cluster.now;
    let options = WriteOptions { copies: 1, ..WriteOptions::default() };
    for length in (0..1_000).map(|key| key * 7 % 3_000) {
        let content = KeyValue::new(format!("key {length}").as_bytes(), &vec![0; length]);
        cluster.nodes[0].store.as_mut().unwrap().put(now, key_hash(0), content, options).unwrap();
    }
    cluster.start(1);
    cluster.meet(0, 1);
    cluster.settle(true);
    let held = cluster.nodes[..2].iter().map(|node| node.store.as_ref().unwrap().entries().len());
    assert_eq!(held.collect::<Vec<_>>(), [1_000, 1_000]);
}

/// A key-value service that only some members have writes in this way.
#[test]
fn a_write_at_the_holder_of_a_key_reaches_its_owner() {
    let mut cluster = Cluster::new(2, 1, Trouble::Orderly);
    let now = cluster.now;
    let mut stores = cluster.nodes.iter_mut().filter_map(|node| node.store.as_mut());
    let holder = stores.find(|store| store.access(key_hash(0)) == Access::Elsewhere).unwrap();
    let options = WriteOptions { copies: 1, awaits_copies: true, ..WriteOptions::default() };
    holder.put(now, key_hash(0), KeyValue::new(KEYS[0], b"value"), options).unwrap();
    cluster.settle(true);
    for node in &cluster.nodes[..2] {
        let store = node.store.as_ref().unwrap();
        assert!(store.entries().find(key_hash(0), KEYS[0]).is_some());
    }
}

#[test]
fn a_deleted_value_does_not_return_with_a_node_that_was_away_for_half_an_hour() {
    let mut cluster = Cluster::new(3, 2, Trouble::Crashes);
    let away = (0..3).find(|node| cluster.nodes[*node].store.as_ref().unwrap().access(key_hash(0)) != Access::Served);
    let away = away.expect("one node serves the key");
    let others: Vec<usize> = (0..3).filter(|node| *node != away).collect();
    for node in &others {
        cluster.write(*node, 0, false);
    }
    cluster.settle(false);
    assert!(cluster.nodes[away].store.as_ref().unwrap().entries().find(key_hash(0), KEYS[0]).is_some());
    cluster.nodes[away].is_paused = true;
    for node in &others {
        cluster.give_up(*node, away);
    }
    cluster.settle(false);
    for node in &others {
        cluster.write(*node, 0, true);
    }
    cluster.forgets_the_dead = true;
    for node in &others {
        cluster.observe(*node, false);
    }
    for _ in 0..30 {
        cluster.now = cluster.now + Duration::from_secs(60);
        cluster.settle(false);
    }
    cluster.resume(away, others[0]);
    cluster.settle(true);
    cluster.check();
    assert_eq!(cluster.faults, [""; 0]);
    for node in &cluster.nodes[..3] {
        let held = node.store.as_ref().unwrap().entries().find(key_hash(0), KEYS[0]);
        assert!(held.is_none_or(Entry::is_deleted), "the value is back");
    }
}

#[test]
fn both_sides_of_a_partition_add_to_one_counter() {
    let mut cluster = Cluster::new(2, 1, Trouble::Partitions);
    let key = [KEYS_WITH_KINDS, b'n'];
    let counter = |cluster: &Cluster, node: usize| {
        let held = cluster.nodes[node].store.as_ref().unwrap().entries().find(key_hash(0), &key);
        held.map(|entry| Counter::decode(&entry.content().value()[1..]).unwrap())
    };
    let add = |cluster: &mut Cluster, node: usize, by: i64| {
        let mut sum = counter(cluster, node).unwrap_or(Counter::new(0, 0));
        let now = cluster.now;
        let options = WriteOptions { copies: 1, ..WriteOptions::default() };
        let store = cluster.nodes[node].store.as_mut().unwrap();
        if store.access(key_hash(0)) == Access::Served {
            sum.add(store.writer(now), by).unwrap();
            let value = [&[COUNTER], &*sum.encode()].concat();
            store.put(now, key_hash(0), KeyValue::new(&key, &value), options).unwrap();
        }
        store.access(key_hash(0)) == Access::Served
    };
    assert_eq!((0..2).filter(|node| add(&mut cluster, *node, 5)).count(), 1, "one node owns the key");
    cluster.settle(false);
    cluster.side[1] = true;
    for (node, other) in [(0, 1), (1, 0)] {
        cluster.give_up(node, other);
    }
    cluster.exchange();
    assert!(add(&mut cluster, 0, 3) && add(&mut cluster, 1, 4), "both sides serve");
    cluster.settle(true);
    assert_eq!([0, 1].map(|node| counter(&cluster, node).unwrap().value()), [12, 12]);
}

#[test]
fn an_owner_counts_a_lost_write_although_it_has_not_heard_of_its_removal() {
    let mut cluster = Cluster::new(3, 1, Trouble::Partitions);
    let serves = |node: &usize| cluster.nodes[*node].store.as_ref().unwrap().access(key_hash(0)) == Access::Served;
    let owner = (0..3).find(serves).expect("one node serves the key");
    let others = Vec::from_iter((0..3).filter(|node| *node != owner));
    cluster.write(owner, 0, false);
    cluster.exchange();

    cluster.side[owner] = true;
    for node in &others {
        cluster.give_up(*node, owner);
    }
    cluster.exchange();
    cluster.write(owner, 0, false);
    cluster.exchange();
    for node in &others {
        cluster.write(*node, 0, false);
    }
    cluster.exchange();

    // Its next record refutes a mere suspicion, and supersedes the removal too.
    cluster.side[owner] = false;
    cluster.become_(owner, Ready);
    cluster.settle(true);
    let stores = cluster.nodes.iter().filter_map(|node| node.store.as_ref());
    assert_eq!(stores.map(|store| store.lost_writes().count).sum::<u64>(), 1);
}

#[test]
fn after_a_crash_in_a_large_cluster_a_store_asks_a_few_others() {
    let all = 200_u64;
    let now = Instant::from_millis(1_000);
    let member = |node: u64| RingMember { id: NodeId::from_u128(node.into()), weight: 1, zone: None };
    let instance = |node: u64| Instance { node: NodeId::from_u128(node.into()), life: node };
    let layout = Layout::new(4, 14);
    let me = instance(0);
    let limits = StoreLimits { entries_max: 100, bytes_max: 10_000 };
    let mut store: Replica<u64> = Replica::new(StoreConfig {
        me: me.node,
        process_id: 0,
        layout,
        limits,
        message_bytes_max: MESSAGE_BYTES_MAX_MIN,
        seed: 0,
        allocate: KeyValue::new,
    });
    let mut asked_by = |members: Vec<u64>| {
        let ring = Arc::new(Ring::build(Placement { arcs_log2: 14 }, members.iter().map(|node| member(*node))));
        let owned = Arc::new(Cells::owned(layout, &ring, me.node));
        let others = members[1..].iter().map(|node| (instance(*node), false)).collect();
        store.observe(now, StoreView { ring, owned, others, down: Vec::new(), retaken: false });
        let mut asked = BTreeSet::new();
        while let Some(request) = store.poll_request(now) {
            asked.insert(request.to);
            // They have nothing.
            store.handle_answer(now, request.id, RequestOutcome::Body(&[]));
        }
        assert_eq!(store.progress().claiming, 0, "the claims have ended");
        asked.len()
    };
    assert_eq!(asked_by((0..all).collect()), 199, "a node that joins does not know who owned its keys");
    // One in a few of the others gets a key of a node that has died.
    let most = (1..20).map(|dead| asked_by((0..all).filter(|node| *node > dead || *node == 0).collect())).max();
    assert!(most.is_some_and(|most| (16..60).contains(&most)), "asked {most:?}");
}

#[test]
fn a_deleted_value_does_not_return_although_all_others_were_restarted_meanwhile() {
    let mut cluster = Cluster::new(3, 2, Trouble::Crashes);
    for node in 0..3 {
        cluster.write(node, 0, false);
    }
    cluster.settle(false);
    cluster.nodes[2].is_paused = true;
    for node in [0, 1] {
        cluster.give_up(node, 2);
    }
    cluster.settle(false);
    for node in [0, 1] {
        cluster.write(node, 0, true);
    }
    cluster.settle(false);
    // Views have long ceased to list the missing node when others start.
    cluster.forgets_the_dead = true;
    for (node, other) in [(0, 1), (1, 0)] {
        cluster.become_(node, Draining);
        cluster.settle(false);
        cluster.nodes[other].members[2] = NOBODY[2];
        cluster.start(node);
        cluster.meet(other, node);
        cluster.settle(false);
        cluster.now = cluster.now + Duration::from_secs(60);
    }
    for _ in 0..10 {
        cluster.now = cluster.now + Duration::from_secs(60);
        cluster.settle(false);
    }
    cluster.resume(2, 0);
    cluster.settle(true);
    for node in &cluster.nodes[..3] {
        let held = node.store.as_ref().unwrap().entries().find(key_hash(0), KEYS[0]);
        assert!(held.is_none_or(Entry::is_deleted), "the value is back");
    }
}

#[test]
fn what_was_changed_in_one_step_is_copied_as_a_whole() {
    let mut cluster = Cluster::new(2, 1, Trouble::Orderly);
    let serves = |node: &usize| cluster.nodes[*node].store.as_ref().unwrap().access(key_hash(0)) == Access::Served;
    let owner = (0..2).find(serves).expect("one node owns the keys");
    let options = WriteOptions { copies: 1, awaits_copies: true, ..WriteOptions::default() };
    let number_at = |cluster: &Cluster, key: &[u8]| {
        let held = cluster.nodes[1 - owner].store.as_ref().unwrap().entries().find(key_hash(0), key);
        held.map_or(0, |entry| entry.content().value()[0])
    };
    for number in 1..60 {
        cluster.now = cluster.now + Duration::from_millis(1);
        // Together, they are longer than an ordinary message.
        for key in [b"one", b"two"] {
            let content = KeyValue::new(key, &[number; 100_000]);
            cluster.nodes[owner].store.as_mut().unwrap().put(cluster.now, key_hash(0), content, options).unwrap();
        }
        cluster.pump(owner);
        // Answers take longer than changes, and overtake each other.
        if number % 3 == 0 {
            cluster.deliver(cluster.mail.len() - 1);
        }
        assert_eq!(number_at(&cluster, b"one"), number_at(&cluster, b"two"));
    }
    cluster.settle(true);
    assert_eq!(number_at(&cluster, b"one"), 59);
    assert_eq!(number_at(&cluster, b"two"), 59);
}

#[test]
fn an_owner_that_is_sent_an_old_version_makes_the_missing_copies_of_the_new_one_at_once() {
    let mut cluster = Cluster::new(3, 1, Trouble::Orderly);
    let store = |cluster: &Cluster, node: usize| cluster.nodes[node].store.as_ref().unwrap().access(key_hash(0));
    let owner = (0..3).find(|node| store(&cluster, *node) == Access::Served).unwrap();
    cluster.write(owner, 0, false);
    cluster.settle(false);
    let now = cluster.now;
    let other = (owner + 1) % 3;
    let from = Instance { node: id(other), life: cluster.nodes[other].life };
    let store = cluster.nodes[owner].store.as_mut().unwrap();
    let time = store.stored.time(now);
    let entry = &mut store.stored.entries.group_mut(0)[0];
    // As after a holder has said that it drops the entry.
    entry.forget_all();
    let old = Item { version: entry.version() - 1, ..Item::of(entry, b"old", |_| 0) };
    let request = encode(&message::Request::Copy { time, items: vec![old] });
    let is_refused = |cluster: &mut Cluster| {
        let answer = cluster.nodes[owner].store.as_mut().unwrap().handle_request(now, from, &request);
        matches!(decode(&answer).unwrap(), message::Response::Copied { refused, .. } if refused == [0])
    };
    assert!(is_refused(&mut cluster), "the sender has to keep the only other version");
    cluster.tick(owner);
    cluster.deliver_all();
    assert!(!is_refused(&mut cluster));
}

#[test]
fn a_write_that_is_open_while_its_key_moves_is_acknowledged_only_with_both_copies() {
    let mut cluster = Cluster::new(4, 2, Trouble::Crashes);
    cluster.has_transfers = true;
    for node in 0..4 {
        cluster.write(node, 0, false);
    }
    let owner = cluster.writes.values().next().expect("the owner waits for the copies").node;
    cluster.become_(owner, Draining);
    for node in 0..4 {
        cluster.meet(owner, node);
    }
    while !cluster.writes.is_empty() {
        cluster.deliver(0);
    }
    let stores = cluster.nodes.iter().filter_map(|node| node.store.as_ref());
    assert!(stores.filter(|store| store.entries().find(key_hash(0), KEYS[0]).is_some()).count() >= 3);
}

#[test]
fn a_refused_copy_leaves_the_next_one_of_its_message_its_own_value() {
    let too_long_key = vec![b'k'; usize::from(u16::MAX) + 1];
    for refused_key in [b"of a third node", &too_long_key[..]] {
        let mut cluster = Cluster::new(3, 1, Trouble::Orderly);
        let now = cluster.now;
        let place_at = |node: usize| {
            let store = cluster.nodes[node].store.as_ref().unwrap();
            (0..64).map(|step| step << 58).find(|place| store.access(KeyHash(*place)) == Access::Served).unwrap()
        };
        let from = Instance { node: id(1), life: cluster.nodes[1].life };
        let taken = Item {
            place: place_at(1),
            version: 1,
            writes: 1,
            copies: 1,
            is_deleted: false,
            ttl_ms: None,
            key: Slice(b"of the sender"),
            value: Slice(b"taken"),
        };
        let place = if refused_key == too_long_key { taken.place } else { place_at(2) };
        let refused = Item { place, key: Slice(refused_key), value: Slice(b"refused"), ..taken };
        let store = cluster.nodes[0].store.as_mut().unwrap();
        let request = encode(&message::Request::Copy { time: store.stored.time(now), items: vec![refused, taken] });

        let answer = store.handle_request(now, from, &request);

        assert!(matches!(decode(&answer).unwrap(), message::Response::Copied { refused, .. } if refused == [0]));
        assert_eq!(store.get(now, taken.key_hash(), taken.key.0).unwrap().content().value(), b"taken");
        assert_eq!(store.entries().len(), 1);
    }
}
