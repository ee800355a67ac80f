//! A connection of quinn without Swimring, with quinn's default settings.

use std::net::SocketAddr;
use std::sync::Arc;

use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{ClientConfig, Connection, Endpoint, ServerConfig};
use tokio::runtime::Runtime;

/// Connects two runtimes over loopback. Returns the client's end and the server's.
pub(crate) fn connect(client: &Runtime, server: &Runtime) -> (Connection, Connection) {
    let made = rcgen::generate_simple_self_signed(vec!["bench".into()]).expect("the certificate can be created");
    let certificate = made.cert.der().clone();
    let key = rustls::pki_types::PrivateKeyDer::try_from(made.signing_key.serialize_der()).expect("the key is valid");
    let provider = Arc::new(swimring_runtime::transport::crypto::provider());
    let tls = rustls::ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("TLS 1.3")
        .with_no_client_auth()
        .with_single_cert(vec![certificate.clone()], key)
        .expect("the configuration is valid");
    let config = ServerConfig::with_crypto(Arc::new(
        QuicServerConfig::try_from(tls).expect("the provider has the QUIC cipher suite"),
    ));
    let listen: SocketAddr = "127.0.0.1:0".parse().expect("the address is valid");
    let endpoint = server.block_on(async { Endpoint::server(config, listen) }).expect("the endpoint can be created");
    let address = endpoint.local_addr().expect("the socket is bound");
    let accepted = server.spawn(async move { endpoint.accept().await?.await.ok() });
    let mut roots = rustls::RootCertStore::empty();
    roots.add(certificate).expect("the certificate is a valid root");
    let tls = rustls::ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("TLS 1.3")
        .with_root_certificates(roots)
        .with_no_client_auth();
    let config =
        ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls).expect("the provider has the QUIC cipher suite")));
    client.block_on(async {
        let endpoint = Endpoint::client(listen).expect("the endpoint can be created");
        let dialled = endpoint.connect_with(config, address, "bench").expect("the configuration is valid").await;
        dialled.ok().zip(accepted.await.ok().flatten()).expect("the connection succeeds")
    })
}
