//! The cryptography of all TLS connections. No other file names a provider of rustls.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::SigningKey;

/// The provider of all nodes. It does not depend on the default of the process, which belongs to the application.
#[allow(deprecated, reason = "since rustls 0.23.48, for its lack of post-quantum algorithms: see DESIGN.md")]
pub fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Returns `None` if the key is malformed, or of a kind that the provider does not support.
pub(crate) fn signing_key(key: &PrivateKeyDer<'_>) -> Option<Arc<dyn SigningKey>> {
    provider().key_provider.load_private_key(key.clone_key()).ok()
}
