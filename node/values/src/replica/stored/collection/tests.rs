//! Collections against a plain model, and the bytes of their values.

use std::collections::BTreeSet;

use swimring_membership::Rng;

use super::*;

fn with(kind: Kind, edits: &[Edit<'_>]) -> Collection {
    let mut collection = Collection::new(kind);
    collection.apply(&encode_edits(edits.iter().copied()));
    collection
}

/// Nodes of all later releases have to read these. Hashes and lists are as 0.1.1 stores them.
#[test]
fn the_bytes_of_values_and_edits_stay_the_same() {
    let a = Slice(b"a");
    let b = Slice(b"b");
    let score = 1.5_f64.to_be_bytes();
    assert_eq!(
        with(Kind::Hash, &[Edit::Put(b, a), Edit::Put(a, a), Edit::Put(b, b)]).encode(),
        b"\x01\x02\x01b\x01b\x01a\x01a"
    );
    assert_eq!(with(Kind::List, &[Edit::Insert(0, a), Edit::Insert(0, b)]).encode(), b"\x02\x02\x01b\x01a");
    assert_eq!(with(Kind::Set, &[Edit::Put(a, Slice(b""))]).encode(), b"\x04\x01\x01a\x00");
    assert_eq!(
        with(Kind::SortedSet, &[Edit::Put(a, Slice(&score))]).encode(),
        b"\x05\x01\x01a\x08\x3f\xf8\0\0\0\0\0\0"
    );
    let edits = encode_edits([Edit::Put(a, b), Edit::Remove(a), Edit::Insert(7, a), Edit::Cut(8, 9)]);
    assert_eq!(edits, b"\x00\x01a\x01b\x01\x01a\x02\x07\x01a\x03\x08\x09");
}

#[test]
fn a_copy_that_was_made_whole_stays_the_same_under_the_same_edits() {
    for kind in [Kind::Hash, Kind::List, Kind::Set, Kind::SortedSet] {
        let mut random = Rng::new(kind as u64);
        let mut original = Collection::new(kind);
        let mut copy = Collection::new(kind);
        for step in 0..3_000 {
            let name = random.index(600).to_string().repeat(1 + random.index(2) * 130).into_bytes();
            let value = (random.index(40) as f64 - 20.0).to_be_bytes();
            let at = random.index(original.len() + 2);
            let name = Slice(&name);
            let value = Slice(&value);
            let edit = [Edit::Put(name, value), Edit::Insert(at, name), Edit::Remove(name), Edit::Cut(at, 2)];
            let edits = encode_edits([edit[random.index(if step % 4 == 0 { 4 } else { 2 })]]);
            let before = original.whole_bytes();
            for of in [&mut original, &mut copy] {
                of.apply(&edits);
            }
            assert!(original.whole_bytes() <= before + growth(&edits).1 + 2);
            if step % 200 == 0 {
                let whole = original.encode();
                assert!(copy.encode() == whole && whole.len() == original.whole_bytes());
                copy = Collection::decode(&whole).unwrap();
            } else if step % 200 == 100 {
                assert!(copy.encode() == original.encode());
                copy = Collection::new(kind);
                original.pieces().for_each(|piece| copy.apply(&piece));
            }
        }
        assert!(original.len() > 300);
    }
}

#[test]
fn a_scan_sees_every_element_that_stays_while_others_come_and_go() {
    let names: Vec<String> = (0..1_000).map(|number| number.to_string()).collect();
    let put = |number: usize| Edit::Put(Slice(names[number].as_bytes()), Slice(b""));
    let mut set = with(Kind::Set, &(0..800).map(put).collect::<Vec<_>>());
    let mut seen = BTreeSet::new();
    let mut cursor = 0;
    for step in 0.. {
        let found;
        (found, cursor) = set.scan(cursor, 10);
        assert!(found.iter().all(|element| seen.insert(element.name().to_vec())));
        if cursor == 0 {
            break;
        }
        set.apply(&encode_edits([put(800 + step), Edit::Cut(0, 1)]));
        set = Collection::decode(&set.encode()).unwrap();
    }
    assert!(names[200..800].iter().all(|name| seen.contains(name.as_bytes())));
}

#[test]
fn values_that_break_the_rules_are_no_collections() {
    let nan = [&b"\x05\x01\x01a\x08"[..], &f64::NAN.to_be_bytes()].concat();
    for value in [&b""[..], b"\x00a", b"\x01\x02\x01a\x00\x01a\x00", b"\x05\x01\x01a\x01x", b"\x02\x05", &nan] {
        assert!(Collection::decode(value).is_none(), "{value:?}");
    }
}

/// The elements of a collection with names, in their order.
struct Model {
    kind: Kind,
    elements: Vec<(Vec<u8>, [u8; 8])>,
}

impl Model {
    fn position(&self, name: &[u8]) -> Option<usize> {
        self.elements.iter().position(|(held, _)| held == name)
    }

    fn put(&mut self, name: &[u8], value: [u8; 8]) {
        match self.position(name) {
            Some(at) => self.elements[at].1 = value,
            None => self.elements.push((name.to_vec(), value)),
        }
        if self.kind == Kind::SortedSet {
            // The scores are positive, so their bytes sort as they do.
            self.elements.sort_by(|one, other| one.1.cmp(&other.1).then_with(|| one.0.cmp(&other.0)));
        }
    }

    fn assert_matches(&self, collection: &Collection) {
        let expected = || self.elements.iter().map(|(name, value)| (&name[..], &value[..]));
        let pair = |element: Element<'_>| (element.name().to_vec(), element.value().to_vec());
        let owned = |(name, value): (&[u8], &[u8])| (name.to_vec(), value.to_vec());
        assert!(collection.all().map(pair).eq(expected().map(owned)));
        assert!(collection.backwards().map(pair).eq(expected().rev().map(owned)));
        for (at, (name, value)) in expected().enumerate() {
            assert_eq!(collection.find(name).map(|(position, held)| (position, held.value())), Some((at, value)));
        }
        let (mut scanned, end) = collection.scan(0, usize::MAX);
        scanned.sort_by_key(|element| self.position(element.name()));
        assert!(end == 0 && scanned.into_iter().map(pair).eq(expected().map(owned)));
    }
}

#[test]
fn names_are_found_and_scanned_although_they_share_scores_and_prefixes() {
    for (kind, scores) in [(Kind::Hash, 9), (Kind::SortedSet, 1), (Kind::SortedSet, 9), (Kind::SortedSet, 300)] {
        let mut random = Rng::new(scores as u64);
        let mut collection = Collection::new(kind);
        let mut model = Model { kind, elements: Vec::new() };
        for step in 0..2_000 {
            let name = Vec::from_iter((0..random.index(12)).map(|_| b"ab"[random.index(2)]));
            let score = (random.index(scores) as f64).to_be_bytes();
            let at = random.index(model.elements.len() + 1);
            let edit = match random.index(20) {
                0 => {
                    model.elements.drain(at..model.elements.len().min(at + 3));
                    Edit::Cut(at, 3)
                }
                1..4 => {
                    model.elements.retain(|(held, _)| *held != name);
                    Edit::Remove(Slice(&name))
                }
                _ => {
                    model.put(&name, score);
                    Edit::Put(Slice(&name), Slice(&score))
                }
            };
            collection.apply(&encode_edits([edit]));
            assert_eq!(collection.find(&name).map(|(position, _)| position), model.position(&name));
            if step % 200 == 199 {
                model.assert_matches(&collection);
            }
            if step == 1_200 {
                collection = Collection::decode(&collection.encode()).unwrap();
            }
        }
        assert!(collection.len() > 2 * UNINDEXED_MAX);
    }
}

#[test]
fn an_element_takes_few_bytes_besides_its_own_however_long_its_name_is() {
    let names = Vec::from_iter((0..500).map(|number| format!("{number}{}", "x".repeat(300))));
    let score = 1_f64.to_be_bytes();
    let edits = Vec::from_iter(names.iter().map(|name| Edit::Put(Slice(name.as_bytes()), Slice(&score))));
    for kind in [Kind::Hash, Kind::SortedSet] {
        assert_eq!(with(kind, &edits[..UNINDEXED_MAX]).overhead(), 0);
        assert!(with(kind, &edits).overhead() <= names.len() * ELEMENT_BYTES);
    }
}

#[test]
fn a_sorted_set_is_sorted_when_it_is_decoded() {
    let member = |name: u8, score: f64| [&[1, name, 8][..], &score.to_be_bytes()].concat();
    let unsorted = [&[5, 3][..], &member(b'c', 1.0), &member(b'a', 2.0), &member(b'b', 1.0)].concat();
    for set in [Collection::decode(&unsorted), Collection::decode_without_index(&unsorted)] {
        assert!(set.unwrap().all().map(Element::name).eq([b"b", b"c", b"a"]));
    }
}

#[test]
fn a_large_value_that_repeats_a_name_is_no_collection() {
    let names = Vec::from_iter((0..200_u8).map(|number| [number]));
    let edits = Vec::from_iter(names.iter().map(|name| Edit::Put(Slice(name), Slice(b""))));
    let mut value = with(Kind::Set, &edits).encode();
    assert!(Collection::decode(&value).is_some());
    let last_name = value.len() - 2;
    value[last_name] = 0;
    assert!(Collection::decode(&value).is_none());
}
