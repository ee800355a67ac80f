//! Values by key in the memory of the cluster: the decisions (`replica`), their driver (`store`), and maps.
//!
//! This package is a part of [`swimring`](https://docs.rs/swimring). Only what that re-exports is stable.
//! `DESIGN.md` in this package has the rules and their reasons.

#![cfg_attr(not(feature = "kv"), allow(dead_code, reason = "parts of it serve only `store` and `kv`"))]

#[cfg(test)]
mod golden;
#[cfg(feature = "kv")]
pub mod kv;
#[cfg(feature = "store")]
pub mod map;
#[cfg(feature = "store")]
#[expect(missing_docs, reason = "only the packages of Swimring use it")]
pub mod node;
pub mod replica;
#[cfg(feature = "store")]
pub mod store;
#[cfg(feature = "store")]
pub mod watches;

/// Encodes the body of a call, or of its answer.
#[cfg(feature = "store")]
pub fn encode(message: &impl serde::Serialize) -> bytes::Bytes {
    replica::stored::encoding::encode(message).into()
}
