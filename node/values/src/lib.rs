//! Values by key in the memory of the cluster: the decisions (`replica`), their driver (`store`), and maps.
//!
//! This package is a part of [`swimring`](https://docs.rs/swimring), and has no stable interface of its own.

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

/// Encodes the body of a call, or of its answer.
#[cfg(feature = "store")]
pub fn encode(message: &impl serde::Serialize) -> bytes::Bytes {
    /// Longer messages keep the buffer instead of being copied from it.
    const COPIED_BYTES_MAX: usize = 4 << 10;
    // A message then takes one allocation. A buffer that grows takes several, and one more to become `Bytes`.
    thread_local!(static BUFFER: std::cell::RefCell<Vec<u8>> = const { std::cell::RefCell::new(Vec::new()) });
    BUFFER.with_borrow_mut(|buffer| {
        buffer.clear();
        swimring_membership::codec::encode(message, buffer);
        if buffer.len() > COPIED_BYTES_MAX {
            std::mem::take(buffer).into()
        } else {
            bytes::Bytes::copy_from_slice(buffer)
        }
    })
}
