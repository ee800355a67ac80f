//! TLS for quinn without Swimring, with the same ciphers.

use std::sync::Arc;

use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{ClientConfig, ServerConfig};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use swimring_runtime::transport::crypto::provider;

pub(crate) const SERVER_NAME: &str = "bench";

/// Returns the settings of a server with a new certificate, and that certificate.
pub(crate) fn server_config() -> (ServerConfig, CertificateDer<'static>) {
    let made = rcgen::generate_simple_self_signed(vec![SERVER_NAME.into()]).expect("the certificate can be created");
    let certificate = made.cert.der().clone();
    let key = PrivateKeyDer::try_from(made.signing_key.serialize_der()).expect("the key is valid");
    let tls = rustls::ServerConfig::builder_with_provider(Arc::new(provider()))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("TLS 1.3")
        .with_no_client_auth()
        .with_single_cert(vec![certificate.clone()], key)
        .expect("the configuration is valid");
    let crypto = QuicServerConfig::try_from(tls).expect("the provider has the QUIC cipher suite");
    (ServerConfig::with_crypto(Arc::new(crypto)), certificate)
}

pub(crate) fn client_config(trusted: CertificateDer<'static>) -> ClientConfig {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(trusted).expect("the certificate is a valid root");
    let tls = rustls::ClientConfig::builder_with_provider(Arc::new(provider()))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("TLS 1.3")
        .with_root_certificates(roots)
        .with_no_client_auth();
    ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls).expect("the provider has the QUIC cipher suite")))
}
