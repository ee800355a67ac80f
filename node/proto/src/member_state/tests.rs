//! A book, a mirror and a reader, without a network between them.

use std::collections::BTreeMap;

use swimring_membership::{Config, Instant, Member, Membership, Name, Preset, Profile, Rng, Start};

use super::*;

fn process(process_id: u64) -> Member {
    let name = |text| Name::new(text).unwrap();
    let address = ([127, 0, 0, 1], 1).into();
    let profile = Profile::new(name("a"), address, address);
    let start = Start { cluster: name("test"), profile, boot: 1, process_id, seed: 1 };
    let membership = Membership::new(Instant::ORIGIN, Config::preset(Preset::Lan), start).unwrap();
    membership.member(membership.id()).unwrap().clone()
}

/// One author, and one watcher of its state `s`.
struct Pair {
    author: Member,
    book: Book,
    cursor: Cursor,
    mirror: Mirror,
    /// What the reader has made of its changes.
    read: BTreeMap<String, Vec<u8>>,
}

impl Pair {
    fn new() -> Self {
        let cursor = Cursor::new(path_of("s", ""));
        let mut pair = Self {
            author: process(1),
            book: Book::default(),
            cursor,
            mirror: Mirror::default(),
            read: BTreeMap::new(),
        };
        pair.mirror.follow([&pair.author].into_iter());
        pair
    }

    fn subscribe_again(&mut self) {
        self.cursor = Cursor::new(path_of("s", ""));
    }

    fn restart_author(&mut self) {
        self.author = process(self.author.record.process_id() + 1);
        self.book = Book::default();
        self.mirror.follow([&self.author].into_iter());
        self.subscribe_again();
    }

    /// Returns whether there was a batch.
    fn send(&mut self) -> bool {
        let Some(batch) = self.book.next_batch(&mut self.cursor) else { return false };
        self.mirror.apply(self.author.record.instance(), Batch::decode(&batch.encode()).unwrap());
        true
    }

    /// Returns the key that has changed.
    fn read(&mut self) -> Option<String> {
        let MirroredChange { key, value, .. } = self.mirror.poll_change()?;
        let before = match &value {
            Some(value) => self.read.insert(key.to_string(), value.to_vec()),
            None => self.read.remove(&*key),
        };
        assert_ne!(before.as_deref(), value.as_deref(), "each change is one");
        Some(key.to_string())
    }

    /// Returns the keys that have changed.
    fn catch_up(&mut self) -> Vec<String> {
        while self.send() {}
        std::iter::from_fn(|| self.read()).collect()
    }
}

#[test]
fn a_reader_ends_with_the_state_of_the_author_whatever_it_has_missed() {
    for seed in 0..40 {
        let mut rng = Rng::new(seed);
        let mut pair = Pair::new();
        let mut published = BTreeMap::new();
        for _ in 0..1_500 {
            let key = format!("k{}", rng.below(60));
            match rng.below(200) {
                0 => pair.subscribe_again(),
                1 if rng.below(4) == 0 => {
                    pair.restart_author();
                    published.clear();
                }
                2..=3 => churn(&mut pair.book),
                4..20 => _ = pair.send(),
                20..80 => _ = pair.read(),
                80..120 => assert_eq!(pair.book.remove("s", &key), published.remove(&key).is_some()),
                _ => {
                    let value = vec![rng.below(3) as u8; 3_000 * rng.index(2)];
                    pair.book.set("s", &key, &value).unwrap();
                    published.insert(key, value);
                }
            }
        }
        pair.catch_up();
        assert!(pair.read == published, "seed {seed}");
        pair.mirror.follow(std::iter::empty());
        pair.catch_up();
        assert_eq!((pair.read.len(), pair.mirror.memory()), (0, 0), "seed {seed}");
    }
}

/// Makes the book forget all its tombstones.
fn churn(book: &mut Book) {
    for number in 0..450 {
        let key = format!("{number:0500}");
        book.set("other", &key, b"").unwrap();
        book.remove("other", &key);
    }
}

#[test]
fn a_subscriber_that_has_missed_a_forgotten_removal_gets_a_snapshot_and_its_reader_only_the_difference() {
    let mut pair = Pair::new();
    for key in ["kept", "removed"] {
        pair.book.set("s", key, b"v").unwrap();
    }
    pair.catch_up();
    pair.book.remove("s", "removed");
    churn(&mut pair.book);
    assert_eq!(pair.catch_up(), ["removed"]);
}

#[test]
fn a_watcher_advances_although_tombstones_are_forgotten_during_each_snapshot() {
    let mut pair = Pair::new();
    for key in ["a", "b", "c", "d"] {
        pair.book.set("s", key, &[0; VALUE_BYTES_MAX]).unwrap();
    }
    for round in 0..20 {
        pair.book.set("s", "marker", &[round]).unwrap();
        pair.book.set("s", &format!("new {round:02}"), &[0; VALUE_BYTES_MAX]).unwrap();
        pair.book.remove("s", &format!("new {:02}", round.wrapping_sub(2)));
        churn(&mut pair.book);
        pair.send();
    }
    while pair.read().is_some() {}
    assert!(pair.read["marker"][0] >= 10);
    assert_eq!(pair.mirror.awaited().count(), 0);
}

#[test]
fn keys_that_come_and_go_cost_a_slow_reader_and_their_author_no_lasting_memory() {
    let mut pair = Pair::new();
    for number in 0..20_000 {
        pair.book.set("s", &number.to_string(), b"v").unwrap();
        pair.send();
        pair.book.remove("s", &number.to_string());
        pair.send();
    }
    assert_eq!(pair.mirror.memory(), 0);
    assert!(pair.book.memory() < 300 << 10);
}

#[test]
fn a_busy_key_holds_up_no_other() {
    let mut pair = Pair::new();
    pair.book.set("s", "a", b"0").unwrap();
    pair.book.set("s", "b", b"0").unwrap();
    pair.send();
    assert_eq!(pair.read().unwrap(), "a");
    pair.book.set("s", "a", b"1").unwrap();
    assert_eq!(pair.catch_up(), ["b", "a"]);
}

#[test]
fn the_keys_of_a_restarted_author_are_removed_and_added_even_with_the_same_values() {
    let mut pair = Pair::new();
    pair.book.set("s", "k", b"v").unwrap();
    pair.catch_up();
    pair.restart_author();
    pair.book.set("s", "k", b"v").unwrap();
    assert_eq!(pair.catch_up(), ["k", "k"]);
}

#[test]
fn a_full_book_refuses_only_what_grows_it() {
    let mut book = Book::default();
    let value = [0; VALUE_BYTES_MAX];
    let taken = (0..100).take_while(|number| book.set("s", &number.to_string(), &value).is_ok()).count();
    assert_eq!(taken, 63);
    assert_eq!(book.set("other", "k", &value), Err(PublishError::Full));
    assert_eq!(book.set("s", "0", &[1; VALUE_BYTES_MAX]), Ok(true));
    assert!(book.remove("s", "0"));
    assert_eq!(book.set("other", "k", &value), Ok(true));
    assert_eq!(book.set("s", "1", &[0; VALUE_BYTES_MAX + 1]), Err(PublishError::ValueTooLong(VALUE_BYTES_MAX + 1)));
    assert_eq!(book.set("s", &"k".repeat(513), b""), Err(PublishError::KeyTooLong(513)));
}

/// Nodes of all later releases have to read these.
#[test]
fn the_bytes_of_each_message_stay_the_same() {
    let mut subscription = Vec::new();
    codec::encode(&Subscription { process: 7, prefix: path_of("s", "p") }, &mut subscription);
    assert_eq!(subscription, b"\x07\x03s\0p");
    let changes = vec![("a".into(), Some(Blob(b"v".into()))), ("b".into(), None)];
    assert_eq!(
        Batch { begins_snapshot: true, changes, ends_snapshot: false }.encode(),
        b"\x01\x02\x01a\x01\x01v\x01b\0\0"
    );
}
