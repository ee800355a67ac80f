//! Values by key in the memory of the cluster: the decisions (`replica`), their driver (`store`), and maps.

#[cfg(feature = "library")]
pub(crate) mod extension;
#[cfg(feature = "library")]
pub(crate) mod map;
pub(crate) mod replica;
#[cfg(feature = "library")]
pub mod store;

/// Encodes the body of a call, or of its answer.
#[cfg(feature = "library")]
pub(crate) fn encode(message: &impl serde::Serialize) -> bytes::Bytes {
    // Enough for most messages: a buffer that grows is copied.
    replica::message::encode_long(message, 192).into()
}
