//! Golden bytes, and round trips over serde's data model.

use std::collections::BTreeMap;
use std::ffi::CString;

use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

#[derive(PartialEq, Debug, Serialize, Deserialize)]
enum Command {
    Stop,
    Skip(u16),
    Move(i8, f32),
    Send { to: std::net::Ipv4Addr, body: Vec<u8>, note: Option<String> },
}

#[track_caller]
fn assert_golden<T: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug>(message: T, bytes: &[u8]) {
    assert_eq!(Format::Named.encode(&message).unwrap(), bytes);
    assert_eq!(Format::Named.decode(bytes), Ok(message));
}

#[test]
fn named_messages_keep_the_bytes_of_0_1_5() {
    assert_golden(Command::Stop, b"\xa4Stop");
    assert_golden(Command::Skip(300), b"\x81\xa4Skip\xcd\x01\x2c");
    assert_golden(Command::Move(-1, 2.0), b"\x81\xa4Move\x92\xff\xca\x40\0\0\0");
    assert_golden(
        Command::Send { to: [1, 2, 3, 4].into(), body: vec![1, 200], note: None },
        b"\x81\xa4Send\x83\xa2to\xa71.2.3.4\xa4body\x92\x01\xcc\xc8\xa4note\xc0",
    );
    assert_golden((), b"\xc0");
    assert_golden(None::<u8>, b"\xc0\0");
    assert_golden(Some(None::<u8>), b"\xc0\x01\0");
}

#[test]
fn nested_options_have_the_same_trailer_in_every_release() {
    assert_golden(
        vec![None, Some(None), Some(Some(()))],
        b"\x93\xc0\xc0\xc0\xa6reason\xa0\x03\x02\x01\x01\x02\x02\xc1",
    );
}

#[test]
fn bytes_of_a_user_are_not_taken_for_a_trailer() {
    let trailer = CString::new(b"\xa6reason\xa0\x02\x01\x01\x01\xc1").unwrap();
    let value = (None::<()>, None::<()>, trailer);
    assert_eq!(Format::Named.decode(&Format::Named.encode(&value).unwrap()), Ok(value));
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
struct Marker;

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
struct Newtype(Option<()>);

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
struct Pair(Value, Value);

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
struct Flat {
    #[serde(flatten)]
    rest: BTreeMap<String, Option<Option<Value>>>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Internal {
    Holds { value: Value },
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(tag = "type", content = "content")]
enum Adjacent {
    Holds(Value),
}

/// Has each type of serde's data model, and each way to tag an enum.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
enum Value {
    Nothing,
    Units((), Marker),
    Signed(i8, i16, i32, i64),
    Unsigned((u8, u16, u32, u64)),
    Wide(u128, i128),
    Others { flag: bool, letter: char, text: String, bytes: CString, short: f32, long: f64 },
    Options(Option<Option<Newtype>>),
    Json(Option<serde_json::Value>),
    Patch { field: Option<Option<Box<Self>>> },
    List(Vec<Self>),
    Map(BTreeMap<(u8, Option<()>), Self>),
    Pair(Box<Pair>),
    Flat(Flat),
    Internal(Box<Internal>),
    Adjacent(Box<Adjacent>),
}

fn any_value() -> impl Strategy<Value = Value> {
    let others = |(flag, letter, text, bytes, short, long)| Value::Others { flag, letter, text, bytes, short, long };
    let leaf = prop_oneof![
        Just(Value::Nothing),
        Just(Value::Units((), Marker)),
        any::<(i8, i16, i32, i64)>().prop_map(|(a, b, c, d)| Value::Signed(a, b, c, d)),
        any::<(u8, u16, u32, u64)>().prop_map(Value::Unsigned),
        any::<(u128, i128)>().prop_map(|(unsigned, signed)| Value::Wide(unsigned, signed)),
        any::<(bool, char, String, CString, f32, f64)>().prop_map(others),
        option::of(option::of(any::<Option<()>>().prop_map(Newtype))).prop_map(Value::Options),
        option::of(Just(serde_json::Value::Null)).prop_map(Value::Json),
    ];
    leaf.prop_recursive(5, 60, 4, |value| {
        prop_oneof![
            option::of(option::of(value.clone().prop_map(Box::new))).prop_map(|field| Value::Patch { field }),
            vec(value.clone(), 0..4).prop_map(Value::List),
            btree_map(any::<(u8, Option<()>)>(), value.clone(), 0..4).prop_map(Value::Map),
            (value.clone(), value.clone()).prop_map(|(one, other)| Value::Pair(Pair(one, other).into())),
            btree_map("[a-z]", option::of(option::of(value.clone())), 0..4).prop_map(|rest| Value::Flat(Flat { rest })),
            value.clone().prop_map(|value| Value::Internal(Internal::Holds { value }.into())),
            value.prop_map(|value| Value::Adjacent(Adjacent::Holds(value).into())),
        ]
    })
}

fn read_as_0_1_5<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    T::deserialize(&mut rmp_serde::Deserializer::from_read_ref(bytes).with_human_readable()).ok()
}

#[derive(Serialize)]
struct Later<'a> {
    added: &'a Value,
    kept: &'a Value,
}

#[derive(Deserialize)]
struct Earlier {
    kept: Value,
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1_000, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Default::default() })]

    #[test]
    fn a_value_arrives_as_it_was_sent_unless_0_1_5_could_not_read_it_either(value in any_value(), added in any_value()) {
        let bytes = Format::Named.encode(&value).unwrap();
        let is_accepted = Format::Named.check_readable::<Value>(&bytes).is_ok();
        prop_assert_eq!(is_accepted, read_as_0_1_5::<Value>(&bytes).is_some());
        if is_accepted {
            prop_assert_eq!(&Format::Named.decode::<Value>(&bytes).unwrap(), &value);
            prop_assert_eq!(Format::Named.decode(&embed(b"\x92", &bytes, b"\x07")), Ok((value.clone(), 7)));
            let of_later_build = Format::Named.encode(&Later { added: &added, kept: &value }).unwrap();
            prop_assert_eq!(Format::Named.decode::<Earlier>(&of_later_build).unwrap().kept, value);
        }
    }

    #[test]
    fn what_0_1_4_has_delivered_arrives_within_the_same_limit(value in any_value()) {
        let of_0_1_4 = Format::Positional.encode(&value).ok().filter(|bytes| Format::Positional.check_readable::<Value>(bytes).is_ok());
        if let Some(of_0_1_4) = of_0_1_4 {
            let bytes = encode_either_way(&value, of_0_1_4.len() + 1, &Readers::default()).unwrap();
            prop_assert!(bytes.len() <= of_0_1_4.len() + 1);
            prop_assert_eq!(decode_either_way(&bytes), Ok(value));
        }
    }
}

fn convert<T: DeserializeOwned>(value: &impl Serialize) -> (T, Option<Loss>) {
    let decoded = decode_named(&Format::Named.encode(value).unwrap()).unwrap();
    (decoded.value, decoded.loss)
}

#[test]
fn a_name_may_be_written_in_another_case_style_but_no_other_name_counts() {
    #[derive(PartialEq, Debug, Serialize, Deserialize)]
    #[serde(rename_all(serialize = "SCREAMING-KEBAB-CASE"), rename_all_fields(serialize = "camelCase"))]
    enum Order {
        PayNow { tip_cents: Option<u8>, line_1: Option<u8> },
    }
    let order = |tip_cents, line_1| Order::PayNow { tip_cents, line_1 };
    assert_eq!(convert(&order(Some(1), Some(2))), (order(Some(1), Some(2)), None));
    let similar = serde_json::json!({ "PayNow": { "tipcents": 1 } });
    assert_eq!(convert(&similar), (order(None, None), Some(Loss::UnknownNames)));
    let both = serde_json::json!({ "PayNow": { "tipCents": 1, "tip_cents": 2 } });
    assert_eq!(convert(&both), (order(Some(2), None), Some(Loss::UnknownNames)));
}

#[test]
fn a_type_that_adds_its_outer_some_itself_still_reads_its_values() {
    fn some<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<Option<u8>>, D::Error> {
        Option::deserialize(deserializer).map(Some)
    }
    #[derive(PartialEq, Debug, Serialize, Deserialize)]
    struct Patch {
        #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "some")]
        age: Option<Option<u8>>,
    }
    for age in [None, Some(None), Some(Some(1))] {
        assert_eq!(convert::<Patch>(&Patch { age }).0, Patch { age });
    }
}

#[test]
fn a_deep_value_arrives_on_a_small_stack_and_a_deeper_one_is_refused() {
    let nested = |levels| (0..levels).fold(Value::Nothing, |inner, _| Value::Patch { field: Some(Some(inner.into())) });
    // Dropping it as a whole would recurse.
    let count_levels = |mut value| {
        let mut levels = 0;
        while let Value::Patch { field: Some(Some(inner)) } = value {
            value = *inner;
            levels += 1;
        }
        levels
    };
    for levels in [40, 400, 16_384, 16_385] {
        let value = nested(levels);
        let arrived = Format::Named.encode(&value).map(|bytes| count_levels(Format::Named.decode(&bytes).unwrap()));
        assert_eq!(arrived.ok(), Some(count_levels(value)).filter(|_| levels <= 16_384));
    }
}

#[test]
fn a_stored_value_that_is_read_as_another_one_is_reported_with_its_type() {
    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Id {
        Number(u128),
        Name(String),
    }
    for (id, is_reported) in [(Id::Name("a".into()), false), (Id::Number(65), true)] {
        Format::Named.check_readable::<Id>(&Format::Named.encode(&id).unwrap()).unwrap();
        assert_eq!(Loss::OtherValue.was_reported_for(type_name::<Id>()), is_reported);
    }
}
