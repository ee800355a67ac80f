//! The decoders of the types that a node has registered handlers for.
//!
//! A sender can only encode its message. With these, it finds out whether the same program could read it again.

use std::any::type_name;
use std::collections::BTreeMap;

use serde::de::DeserializeOwned;

use super::format::decode_named;
use super::losses::Loss;
use super::{Cause, Unencodable};

type Reader = fn(&[u8]) -> Result<Option<Loss>, String>;

/// By the name of the type. Any other type counts as readable.
#[derive(Clone, Default)]
pub struct Readers(BTreeMap<&'static str, Reader>);

impl Readers {
    /// Notes that the node has a handler for `T`.
    pub fn add<T: DeserializeOwned>(&mut self) {
        self.0.insert(type_name::<T>(), |bytes| decode_named::<T>(bytes).map(|decoded| decoded.loss));
    }

    fn read(&self, type_name: &str, bytes: &[u8]) -> Result<Option<Loss>, String> {
        self.0.get(type_name).map_or(Ok(None), |read| read(bytes))
    }

    /// Refuses a message that would be stored, and could never be delivered.
    pub fn check(&self, type_name: &'static str, bytes: &[u8]) -> Result<(), Unencodable> {
        self.read(type_name, bytes).map(drop).map_err(|why| Unencodable(Cause::Unreadable(type_name, why)))
    }

    pub(super) fn read_all_fields(&self, type_name: &str, bytes: &[u8]) -> bool {
        self.read(type_name, bytes).is_ok_and(|loss| loss != Some(Loss::UnknownNames))
    }
}
