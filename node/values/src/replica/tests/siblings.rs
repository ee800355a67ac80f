//! A node has all keys of a key hash or none, so that it never serves half of a transaction.

use super::*;
use crate::replica::stored::budget::Budget;
use crate::replica::stored::receipts::{Recalled, WriteId};

/// Three nodes, of which two have the keys `a`, `b` and `c` of one key hash.
struct Accounts {
    cluster: Cluster,
    owner: usize,
    holder: usize,
    third: usize,
}

impl Accounts {
    fn new() -> Self {
        let mut cluster = Cluster::new(3, 1, Trouble::Crashes);
        let members = cluster.nodes[0].members;
        let ring = cluster.ring(&members);
        let ranked = ring.owners(key_hash(0), 3);
        let [owner, holder, third] = [0, 1, 2].map(|rank| (0..3).find(|node| id(*node) == ranked[rank].id).unwrap());
        let mut accounts = Self { cluster, owner, holder, third };
        accounts.write("abc");
        accounts.cluster.exchange();
        accounts
    }

    fn write(&mut self, keys: &str) {
        let options = WriteOptions { copies: 1, awaits_copies: true, ..WriteOptions::default() };
        let store = self.cluster.nodes[self.owner].store.as_mut().unwrap();
        for key in keys.bytes() {
            store.put(self.cluster.now, key_hash(0), KeyValue::new(&[key], b"value"), options).unwrap();
        }
        self.cluster.pump(self.owner);
    }

    fn keys_at_third(&self) -> usize {
        self.cluster.nodes[self.third].store.as_ref().unwrap().entries().len()
    }

    /// Lets time pass, and looks at the third node after each message.
    fn exchange(&mut self) {
        self.exchange_and_check(|accounts| {
            assert!(matches!(accounts.keys_at_third(), 0 | 3), "it has {} of 3 keys", accounts.keys_at_third());
        });
    }

    fn exchange_and_check(&mut self, check: impl Fn(&Self)) {
        for _ in 0..60 {
            self.cluster.now = self.cluster.now + Duration::from_millis(60);
            for node in 0..3 {
                self.cluster.tick(node);
            }
            while !self.cluster.mail.is_empty() {
                self.cluster.deliver(0);
                check(self);
            }
        }
    }

    fn with_spare_copy() -> Self {
        let mut accounts = Self::new();
        accounts.cluster.nodes[accounts.holder].is_paused = true;
        accounts.write("ab");
        accounts.exchange();
        accounts
    }

    /// The third node is the new holder, and has nothing yet.
    fn without_holder() -> Self {
        let mut accounts = Self::new();
        accounts.cluster.nodes[accounts.holder].store = None;
        for node in [accounts.owner, accounts.third] {
            accounts.cluster.give_up(node, accounts.holder);
        }
        accounts.cluster.deliver_all();
        assert_eq!(accounts.keys_at_third(), 0);
        accounts
    }

    fn store(&mut self, node: usize) -> &mut Replica<u64> {
        self.cluster.nodes[node].store.as_mut().unwrap()
    }

    /// Leaves a store room for one small value.
    fn shrink(&mut self, node: usize) {
        self.store(node).set_budget(Budget::of_store(200));
    }

    fn deliver_last(&mut self) {
        self.cluster.deliver(self.cluster.mail.len() - 1);
    }
}

#[test]
fn a_spare_copy_has_the_unchanged_siblings_too() {
    assert_eq!(Accounts::with_spare_copy().keys_at_third(), 3);
}

#[test]
fn a_long_write_gets_its_spare_copy_later_and_as_a_whole() {
    let mut accounts = Accounts::new();
    let Accounts { owner, holder, .. } = accounts;
    accounts.cluster.nodes[holder].is_paused = true;
    let began = accounts.cluster.now;
    let options = WriteOptions { copies: 1, awaits_copies: true, ..WriteOptions::default() };
    accounts.store(owner).put(began, key_hash(0), KeyValue::new(b"long", &[0; 900_000]), options).unwrap();
    accounts.write("a");
    accounts.exchange_and_check(|accounts| {
        let is_early = accounts.cluster.now.since(began) < Duration::from_millis(250);
        assert!(!is_early || accounts.keys_at_third() == 0);
    });
    assert!(accounts.keys_at_third() >= 2);
}

#[test]
fn a_spare_copy_is_dropped_as_a_whole_although_a_part_is_outdated() {
    let mut accounts = Accounts::with_spare_copy();
    accounts.cluster.nodes[accounts.holder].is_paused = false;
    accounts.cluster.nodes[accounts.third].is_paused = true;
    accounts.exchange();
    accounts.write("bc");
    accounts.cluster.nodes[accounts.third].is_paused = false;
    accounts.exchange();
    assert_eq!(accounts.keys_at_third(), 0);
}

#[test]
fn a_change_that_overtakes_the_repair_brings_its_siblings() {
    let mut accounts = Accounts::without_holder();
    accounts.cluster.tick(accounts.owner);
    accounts.write("ab");
    accounts.deliver_last();
    assert_eq!(accounts.keys_at_third(), 3);
}

#[test]
fn a_repair_that_overtakes_a_change_brings_its_siblings() {
    let mut accounts = Accounts::without_holder();
    accounts.write("ab");
    accounts.write("bc");
    accounts.cluster.tick(accounts.owner);
    accounts.deliver_last();
    assert_eq!(accounts.keys_at_third(), 3);
}

#[test]
fn a_holder_that_fills_up_takes_the_rest_of_a_family() {
    let mut accounts = Accounts::without_holder();
    accounts.shrink(accounts.third);
    accounts.exchange();
    assert_eq!(accounts.keys_at_third(), 3);
}

#[test]
fn a_holder_without_room_for_a_later_version_drops_the_earlier_one() {
    let mut accounts = Accounts::new();
    let Accounts { owner, holder, .. } = accounts;
    accounts.shrink(holder);
    let now = accounts.cluster.now;
    let options = WriteOptions { copies: 1, ..WriteOptions::default() };
    accounts.store(owner).put(now, key_hash(0), KeyValue::new(b"a", &[0; 200_000]), options).unwrap();
    accounts.cluster.pump(owner);
    accounts.cluster.deliver_all();
    assert!(accounts.store(holder).get(now, key_hash(0), b"a").is_none());
    assert!(accounts.store(holder).get(now, key_hash(0), b"b").is_some());
}

#[test]
fn a_node_without_room_for_a_write_does_not_take_its_receipt() {
    let mut accounts = Accounts::new();
    let Accounts { owner, holder, .. } = accounts;
    accounts.shrink(holder);
    let now = accounts.cluster.now;
    let options = WriteOptions { copies: 1, ..WriteOptions::default() };
    let id = WriteId { process: 1, slot: 0, number: 2 };
    accounts.store(owner).remember(now, key_hash(0), id, b"OK", 1);
    accounts.store(owner).put(now, key_hash(0), KeyValue::new(b"long", &[0; 200_000]), options).unwrap();
    accounts.cluster.pump(owner);
    accounts.cluster.deliver_all();
    assert_eq!(accounts.store(holder).entries().recall(key_hash(0), id), Recalled::Nothing);

    accounts.store(holder).set_budget(Budget::UNLIMITED);
    accounts.exchange_and_check(|_| {});
    assert_eq!(accounts.store(holder).entries().recall(key_hash(0), id), Recalled::Answer(b"OK"));
}

#[test]
fn a_deleted_value_does_not_wait_long_for_siblings_that_have_to_stay() {
    let mut accounts = Accounts::with_spare_copy();
    let now = accounts.cluster.now;
    let options = WriteOptions { copies: 1, ..WriteOptions::default() };
    assert!(accounts.store(accounts.owner).delete(now, key_hash(0), b"c", options));
    accounts.exchange_and_check(|_| {});
    assert!(accounts.store(accounts.third).get(now, key_hash(0), b"c").is_none());
    assert_eq!(accounts.keys_at_third(), 2);
}

#[test]
fn a_long_value_is_not_sent_to_a_holder_until_that_has_room_for_it() {
    const LONG: usize = 2 << 20;
    let mut accounts = Accounts::new();
    let Accounts { owner, holder, third, .. } = accounts;
    accounts.cluster.has_transfers = true;
    accounts.cluster.shares_room = true;
    let write = |accounts: &mut Accounts, byte| {
        let now = accounts.cluster.now;
        let options = WriteOptions { copies: 1, awaits_copies: true, ..WriteOptions::default() };
        accounts.store(owner).put(now, key_hash(0), KeyValue::new(b"long", &vec![byte; LONG]), options).unwrap();
        accounts.cluster.pump(owner);
    };
    let sends_nothing_long = |accounts: &Accounts| {
        let is_long = |message: &Message| matches!(message, Message::Request(_, body) if body.len() > LONG);
        assert!(!accounts.cluster.mail.iter().any(|(.., message)| is_long(message)));
    };
    write(&mut accounts, 1);
    accounts.cluster.deliver_all();
    accounts.store(third).set_budget(Budget::of_store(LONG / 2));
    accounts.cluster.nodes[holder].store = None;
    for node in [owner, third] {
        accounts.cluster.give_up(node, holder);
    }
    accounts.exchange_and_check(sends_nothing_long);
    assert_eq!(accounts.keys_at_third(), 3, "its short siblings fit");

    write(&mut accounts, 2);
    sends_nothing_long(&accounts);
    assert_eq!(accounts.store(owner).mode.moving().unwrap().awaited_changes(), 0);

    accounts.store(third).set_budget(Budget::of_store(4 * LONG));
    accounts.exchange_and_check(|_| {});
    let now = accounts.cluster.now;
    assert_eq!(accounts.store(third).get(now, key_hash(0), b"long").unwrap().content().value()[0], 2);
}
