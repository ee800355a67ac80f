//! Files built byte by byte, what is read from them, and the bytes that are written.

use std::collections::BTreeMap;
use std::io::BufReader;

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use swimring_membership::codec::{self, Slice};
use swimring_values::replica::stored::counter::{COUNTER, Counter};

use super::record::{HASH, LIST, SET, SORTED_SET, STRING};
use super::*;
use crate::commands::stored_key;
use crate::commands::streams::entry::{self, StreamId};

fn file_with(header: &[u8], body: &[u8]) -> Vec<u8> {
    let bytes = [header, body, &[code::END]].concat();
    [&*bytes, &CHECKSUM.checksum(&bytes).to_le_bytes()].concat()
}

fn file(body: &[u8]) -> Vec<u8> {
    file_with(b"REDIS0011", body)
}

fn string(bytes: &[u8]) -> Vec<u8> {
    [&[0x80], &(bytes.len() as u32).to_be_bytes()[..], bytes].concat()
}

/// Reads in small pieces, so that every field is split somewhere.
fn read(bytes: &[u8]) -> Result<Vec<Item>, ReadError> {
    let mut reader = Reader::new(BufReader::with_capacity(if bytes.len() < 1 << 16 { 3 } else { 1 << 16 }, bytes))?;
    std::iter::from_fn(|| reader.read().transpose()).collect()
}

fn write(records: &[Record]) -> Vec<u8> {
    let mut writer = Writer::new(Vec::new(), 7).unwrap();
    for record in records {
        writer.write(record).unwrap();
    }
    writer.finish().unwrap()
}

fn record(database: u8, key: &[u8], value: Vec<u8>) -> Record {
    Record { key: Blob(stored_key(database, key)), value: Blob(value), expires_ms: None, copies: None }
}

fn stored(kind: u8, value: &impl Serialize) -> Vec<u8> {
    let mut bytes = vec![kind];
    codec::encode(value, &mut bytes);
    bytes
}

fn text(text: &[u8]) -> Vec<u8> {
    [&[STRING], text].concat()
}

fn list(elements: &[&str]) -> Vec<u8> {
    stored(LIST, &elements.iter().map(|element| Slice(element.as_bytes())).collect::<Vec<_>>())
}

fn pairs(kind: u8, pairs: &[(&str, &[u8])]) -> Vec<u8> {
    stored(kind, &pairs.iter().map(|(name, value)| (Slice(name.as_bytes()), Slice(value))).collect::<Vec<_>>())
}

#[track_caller]
fn assert_value(code: u8, bytes: &[u8], expected: Vec<u8>) {
    let items = read(&file(&[&[code, 1, b'k'], bytes].concat())).unwrap();
    assert_eq!(items, [Item::Record(record(0, b"k", expected))]);
}

fn reasons(items: &[Item]) -> Vec<Option<Reason>> {
    items.iter().map(|item| if let Item::Skipped(skipped) = item { Some(skipped.reason) } else { None }).collect()
}

fn ziplist(count: u8, elements: &[u8]) -> Vec<u8> {
    string(&[&[0; 8][..], &[count, 0], elements, &[0xff]].concat())
}

fn listpack(count: u8, elements: &[u8]) -> Vec<u8> {
    string(&[&[0; 4][..], &[count, 0], elements, &[0xff]].concat())
}

fn one_of_each_kind() -> Vec<Record> {
    vec![
        Record { expires_ms: Some(0x0102), ..record(0, b"t", text(b"v")) },
        record(0, b"h", pairs(HASH, &[("f", b"v")])),
        record(15, b"l", list(&["a", "b"])),
        Record { key: Blob(b"\x02kvk".into()), value: Blob(b"v".into()), expires_ms: Some(1), copies: Some(2) },
        record(15, b"s", pairs(SET, &[("m", b"")])),
        record(0, b"z", pairs(SORTED_SET, &[("m", &1.5_f64.to_be_bytes())])),
    ]
}

/// Redis and all later releases have to read these.
#[test]
fn the_bytes_of_a_file_stay_the_same() {
    let counter = record(0, b"n", [&[COUNTER], &*Counter::new(9, -42).encode()].concat());
    let body = b"\xfa\x0fswimring-format\x011\xfa\x05ctime\x017\
        \xfe\0\xfc\x02\x01\0\0\0\0\0\0\0\x01t\x01v\
        \x04\x01h\x01\x01f\x01v\
        \xfe\x0f\x01\x01l\x02\x01a\x01b\
        \xfa\x0eswimring-value\x0b\x04\x02kvk\x01v\x01\x02\x01\x02\
        \x02\x01s\x01\x01m\
        \xfe\0\x05\x01z\x01\x01m\0\0\0\0\0\0\xf8\x3f\
        \0\x01n\x03-42";
    assert_eq!(write(&[one_of_each_kind(), vec![counter]].concat()), file_with(b"REDIS0009", body));
    assert_eq!(CHECKSUM.checksum(b"123456789"), 0xe9c6_d914_c4b8_d9ca);
}

#[test]
fn a_kind_of_a_later_release_is_not_written() {
    assert!(Writer::new(Vec::new(), 0).unwrap().write(&record(0, b"k", vec![99])).is_err());
}

#[test]
fn strings_are_read_in_every_encoding() {
    assert_value(code::STRING, b"\xc0\xff", text(b"-1"));
    assert_value(code::STRING, b"\xc1\x00\x80", text(b"-32768"));
    assert_value(code::STRING, b"\xc2\xff\xff\xff\x7f", text(b"2147483647"));
    assert_value(code::STRING, b"\x40\x01a", text(b"a"));
    assert_value(code::STRING, b"\x81\0\0\0\0\0\0\0\x01a", text(b"a"));
    // Two literal bytes, a short reference that overlaps itself, and a long one.
    assert_value(code::STRING, b"\xc3\x08\x10\x01ab\x40\x01\xe0\x01\x00", text(b"abababbbbbbbbbbb"));
}

#[test]
fn lists_are_read_in_every_encoding() {
    let elements = b"\0\x01a\x03\x40\x01b\xfe\0\0\0\0\x80\0\0\0\x01c\0\xf1\0\xfd\0\xfe\x80\0\xc0\0\x80\
        \0\xf0\0\0\x80\0\xd0\x01\0\0\0\0\xe0\xfe\xff\xff\xff\xff\xff\xff\xff";
    let expected = list(&["a", "b", "c", "0", "12", "-128", "-32768", "-8388608", "1", "-2"]);
    assert_value(code::LIST_ZIPLIST, &ziplist(10, elements), expected);
    assert_value(
        code::LIST_QUICKLIST,
        &[vec![2], ziplist(1, b"\0\x01a"), ziplist(1, b"\0\xf2")].concat(),
        list(&["a", "1"]),
    );
    let elements = b"\x7f\x01\x81a\x02\xdf\xff\x02\xcf\xff\x02\xe0\x01b\x03\xf0\x01\0\0\0c\x06\xf1\0\x80\x03\
        \xf2\0\0\x80\x04\xf3\x01\0\0\0\x05\xf4\xfe\xff\xff\xff\xff\xff\xff\xff\x09";
    let expected = list(&["plain", "127", "a", "-1", "4095", "b", "c", "-32768", "-8388608", "1", "-2"]);
    assert_value(code::LIST_QUICKLIST_2, &[b"\x02\x01\x05plain\x02".into(), listpack(10, elements)].concat(), expected);
}

#[test]
fn a_long_element_of_a_listpack_may_have_a_padded_length_after_it() {
    let element = "x".repeat(16_378);
    for after in [&b"\x7f\xff"[..], b"\0\xff\xff"] {
        let packed = listpack(1, &[b"\xf0\xfa\x3f\0\0", element.as_bytes(), after].concat());
        assert_value(code::LIST_QUICKLIST_2, &[vec![1, 2], packed].concat(), list(&[&element]));
    }
}

#[test]
fn hashes_and_sets_are_read_in_every_encoding() {
    assert_value(code::HASH_ZIPLIST, &ziplist(2, b"\0\x01f\x03\xf2"), pairs(HASH, &[("f", b"1")]));
    assert_value(code::HASH_LISTPACK, &listpack(2, b"\x81f\x02\x01\x01"), pairs(HASH, &[("f", b"1")]));
    assert_value(code::SET_LISTPACK, &listpack(1, b"\x81m\x02"), pairs(SET, &[("m", b"")]));
    let integers = string(b"\x02\0\0\0\x02\0\0\0\xff\xff\x07\0");
    assert_value(code::SET_INTSET, &integers, pairs(SET, &[("-1", b""), ("7", b"")]));
    let scores = |a: f64, b: f64| pairs(SORTED_SET, &[("a", &a.to_be_bytes()), ("b", &b.to_be_bytes())]);
    assert_value(code::ZSET, b"\x02\x01a\xff\x01b\x031.5", scores(f64::NEG_INFINITY, 1.5));
    assert_value(code::ZSET_ZIPLIST, &ziplist(4, b"\0\x01a\0\xf3\0\x01b\0\x03inf"), scores(2.0, f64::INFINITY));
    assert_value(code::ZSET_LISTPACK, &listpack(4, b"\x81a\x02\x02\x01\x81b\x02\x831e3\x04"), scores(2.0, 1e3));
}

#[test]
fn an_expiry_belongs_to_the_next_key_alone_and_hints_are_ignored() {
    let body = b"\xfa\x01a\xc0\x40\xfe\x03\xfb\x02\x01\xf4\x01\x02\x03\xfd\x02\0\0\0\xf8\x05\0\x01a\0\xf9\xff\0\x01b\0";
    let first = Record { expires_ms: Some(2_000), ..record(3, b"a", text(b"")) };
    assert_eq!(read(&file(body)).unwrap(), [first, record(3, b"b", text(b""))].map(Item::Record));
}

#[test]
fn what_swimring_cannot_keep_is_named_and_the_next_key_is_read() {
    let id = &[9; 16][..];
    let time = &[9; 8][..];
    let group = [b"\x01g\x01\x02\x01", id, time, b"\x01\x01\x01c", time, b"\x01", id].concat();
    for (body, reason) in [
        ([b"\x0f\x01k\x01\x01i\x01p\x01\x02\x03\x01", &*group].concat(), Reason::Stream),
        ([b"\x07\x01k\x05\x02\x07\x05\x01s\x04", time, b"\0"].concat(), Reason::ModuleValue),
        ([b"\x18\x01k", time, b"\x01\x01\x01f\x01v"].concat(), Reason::ExpiringFields),
        ([b"\x19\x01k", time, b"\x01p"].concat(), Reason::ExpiringFields),
        (b"\xf5\x03a\nb".into(), Reason::Functions),
        (b"\xf7\x05\x02\x02\0".into(), Reason::ModuleData),
        (b"\0\0\x01v".into(), Reason::KeyLength),
        ([vec![0], string(&[b'k'; KEY_BYTES_MAX + 1]), vec![0]].concat(), Reason::KeyLength),
        (b"\xfe\x20\0\x01k\0\xfe\0".into(), Reason::Database),
        ([b"\0\x01k".into(), string(&vec![0; VALUE_BYTES_MAX + 1])].concat(), Reason::ValueLength),
        ([b"\x01\x01k\x01".into(), string(&vec![0; VALUE_BYTES_MAX + 1])].concat(), Reason::ValueLength),
        (b"\0\x01k\xc3\x01\x81\xff\xff\xff\xff\xff\xff\xff\xff\0".into(), Reason::ValueLength),
    ] {
        let items = read(&file(&[&*body, b"\0\x04next\0"].concat())).unwrap();
        assert_eq!(reasons(&items), [Some(reason), None]);
    }
    let valkey = file_with(b"VALKEY080", &[b"\x16\x01k\x01\x01f\x01v", time].concat());
    let skipped = Skipped { database: Some(0), name: Blob(b"k".into()), reason: Reason::ExpiringFields };
    assert_eq!(read(&valkey).unwrap(), [Item::Skipped(skipped)]);
}

#[test]
fn a_value_that_has_grown_beyond_one_command_comes_back() {
    let long = record(0, b"k", text(&vec![1; VALUE_BYTES_MAX + 1]));
    assert!(read(&write(std::slice::from_ref(&long))).unwrap() == [Item::Record(long)]);
}

#[test]
fn other_files_are_told_apart() {
    assert!(matches!(read(b""), Err(ReadError::Empty)));
    assert!(matches!(read(b"\x1f\x8b\x08"), Err(ReadError::Compressed("gzip"))));
    assert!(matches!(read(b"*2\r\n$6\r\nSELECT\r\n"), Err(ReadError::AppendOnly)));
    assert!(matches!(read(&[file(b""), b"*2\r\n".into()].concat()), Err(ReadError::AppendOnly)));
    assert!(matches!(read(b"{\"a\": 1}"), Err(ReadError::OtherFormat)));
    assert!(matches!(read(&[file(b""), file(b"")].concat()), Err(ReadError::Damaged(..))));
    assert!(matches!(read(&file(b"\x63\x01k")), Err(ReadError::UnknownType(9, 0x63))));
    assert!(matches!(read(&file(b"\xfa\x0fswimring-format\x012")), Err(ReadError::LaterRelease)));
    for valid in [&b"REDIS0004\xff"[..], b"REDIS0009\xff\0\0\0\0\0\0\0\0", &[file(b""), vec![b'a'; 40]].concat()] {
        assert_eq!(read(valid).unwrap(), []);
    }
}

#[test]
fn values_that_redis_cannot_have_written_are_damage_even_under_a_right_checksum() {
    for body in [
        b"\x02\x01k\x02\x01m\x01m".into(),
        b"\x03\x01k\x01\x01m\xfd".into(),
        b"\0\x01k\xc3\x02\x03\x20\x00".into(),
        [b"\x10\x01k".into(), listpack(1, b"\x01\x01")].concat(),
        [b"\x14\x01k".into(), listpack(2, b"\x01\x01")].concat(),
        b"\xfa\x0eswimring-value\x07\x03\0\0k\0\0\0".into(),
    ] {
        assert!(matches!(read(&file(&body)), Err(ReadError::Damaged(..))), "{}", body.escape_ascii());
    }
    for code in [code::STRING, code::LIST, code::STREAM] {
        assert!(read(&file(&[&[code, 1, b'k', 0x81], &[0xff; 8][..]].concat())).is_err());
    }
}

#[test]
fn every_cut_and_every_flipped_bit_is_noticed() {
    let whole = write(&one_of_each_kind());
    for at in 0..whole.len() {
        assert!(read(&whole[..at]).is_err(), "cut at {at}");
        for bit in 0..8 {
            let mut flipped = whole.clone();
            flipped[at] ^= 1 << bit;
            assert!(read(&flipped).is_err(), "bit {bit} of byte {at}");
        }
    }
}

fn any_record() -> impl Strategy<Value = Record> {
    let bytes = || vec(any::<u8>(), 0..80).prop_map(Blob);
    let named = |kind, values: BoxedStrategy<Blob>| {
        btree_map(vec(any::<u8>(), 0..9), values, 1..300).prop_map(move |map: BTreeMap<_, _>| {
            stored(kind, &map.into_iter().map(|(name, value)| (Blob(name), value)).collect::<Vec<_>>())
        })
    };
    let value = prop_oneof![
        vec(any::<u8>(), 0..20_000).prop_map(|bytes| text(&bytes)),
        vec(bytes(), 1..300).prop_map(|elements| stored(LIST, &elements)),
        named(HASH, bytes().boxed()),
        named(SET, Just(Blob::default()).boxed()),
        named(SORTED_SET, (-1e300..1e300_f64).prop_map(|score| Blob(score.to_be_bytes().into())).boxed()),
    ];
    (0..17_u8, vec(any::<u8>(), 1..100), value, any::<Option<i64>>()).prop_map(|(database, key, value, expires_ms)| {
        match database {
            16 => Record { key: Blob([b"\x83map", &*key].concat()), value: Blob(value), expires_ms, copies: Some(1) },
            _ => Record { expires_ms, ..record(database, &key, value) },
        }
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn what_is_written_is_read_again(records in vec(any_record(), 0..6)) {
        prop_assert_eq!(read(&write(&records)).unwrap(), records.into_iter().map(Item::Record).collect::<Vec<_>>());
    }

    #[test]
    fn no_bytes_of_any_type_cause_a_panic(bytes in vec(prop_oneof![0..4_u8, any::<u8>()], 0..60)) {
        for code in 0..=u8::MAX {
            _ = read(&file(&[&[code, 1, b'k'], &*bytes].concat()));
            for value in [string(&bytes), ziplist(1, &bytes), listpack(1, &bytes)] {
                _ = read(&file(&[&[code, 1, b'k'], &*value].concat()));
            }
        }
        _ = packed::lzf(&bytes, 100);
    }
}

#[test]
fn a_stored_key_above_the_limit_does_not_spoil_an_export() {
    let record = |key: &[u8]| Record {
        key: Blob(stored_key(0, key)),
        value: Blob(vec![STRING, b'v']),
        expires_ms: None,
        copies: None,
    };
    let mut writer = Writer::new(Vec::new(), 0).unwrap();
    writer.write(&record(&[b'k'; 2_000])).unwrap();
    writer.write(&record(b"short")).unwrap();
    assert_eq!(read(&writer.finish().unwrap()).unwrap().len(), 2);
}

fn stream(last: StreamId, entries: impl Iterator<Item = Vec<u8>>) -> Record {
    let elements: Vec<Blob> = std::iter::once(entry::header(last)).chain(entries).map(Blob).collect();
    record(0, b"k", swimring_values::replica::stored::encoding::encode(&(record::STREAM, elements)))
}

#[test]
fn a_stream_comes_back_with_its_last_id() {
    let entries = (1..300).map(|ms| entry::encode(StreamId::new(ms * 900, 300 - ms), &["f", &"v".repeat(ms as usize)]));
    let written = stream(StreamId::new(1 << 40, 7), entries);
    assert!(read(&write(std::slice::from_ref(&written))).unwrap() == [Item::Record(written)]);
}

#[test]
fn the_producers_of_a_stream_are_left_out() {
    let body = b"\x1b\x01k\0\0\0\0\0\0\0\0\0\0\x01\x02\x01\x01p\x01\x01i\x01\x02\x03\x04";
    assert_eq!(read(&file(body)).unwrap(), [Item::Record(stream(StreamId::MIN, std::iter::empty()))]);
}
