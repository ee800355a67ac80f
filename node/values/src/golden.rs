//! The assertion for bytes that a release has written, and that all later ones have to read and write.

use std::fmt::Debug;

use serde::{Deserialize, Serialize};
use swimring_membership::codec;

use crate::replica::stored::encoding::encode;

/// `value` is encoded as `bytes`, and decoded from them.
#[track_caller]
pub(crate) fn assert_golden<'a, T: Serialize + Deserialize<'a> + PartialEq + Debug>(value: T, bytes: &'a [u8]) {
    assert_eq!(encode(&value), bytes, "the encoding of {value:?} has changed");
    assert_eq!(codec::decode_borrowed::<T>(bytes), Ok(value));
}
