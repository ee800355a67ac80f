//! How a node proves who it is: tokens, CAs, and the identities that they sign.

pub mod ca_replacement;
pub mod certs;
pub mod identity;
pub mod identity_source;
pub(crate) mod identity_text;
#[cfg(feature = "test-kit")]
pub mod simulated_identity;
pub(crate) mod token;
mod token_text;
