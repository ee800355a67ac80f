//! TLS 1.2 and 1.3 on the TCP connections of clients: the handshake. It knows nothing of the protocol inside TLS.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use rustls::ServerConfig;
use rustls::version::{TLS12, TLS13};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio_rustls::LazyConfigAcceptor;

pub use super::server_certificate::{CertificateError, ServerCertificate};
use crate::transport::crypto;

/// How long a client may take for its handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The first byte that a TLS client sends: the type of a handshake record.
const HANDSHAKE_RECORD: u8 = 22;

/// A connection after its handshake. It buffers what is written, so flush it.
pub type TlsStream = tokio_rustls::server::TlsStream<TcpStream>;

/// Why a connection has no TLS.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HandshakeError {
    /// Health checks do that.
    #[error("the client has closed the connection without sending anything")]
    Unused,
    /// Nothing was read from the connection, so the caller can answer in the client's protocol.
    #[error("the client does not use TLS")]
    Plain(TcpStream),
    /// The client is too slow.
    #[error("the client has not completed the handshake within {HANDSHAKE_TIMEOUT:?}")]
    TimedOut,
    /// The connection or the handshake has failed.
    #[error("{0}{hint}", hint = hint(.0))]
    Failed(#[from] io::Error),
}

/// The likely cause of a failed handshake, as the end of a message.
fn hint(problem: &io::Error) -> &'static str {
    let tls = problem.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    let has_gone = matches!(problem.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset);
    if has_gone || matches!(tls, Some(rustls::Error::AlertReceived(_))) {
        "; check that the client trusts the certificate's CA, and connects to a name in the certificate"
    } else {
        ""
    }
}

/// Runs the handshakes of one listener.
#[derive(Debug)]
pub struct Acceptor {
    config: Arc<ServerConfig>,
    /// Limits the handshakes that compute at the same time to half of the CPUs.
    signers: Arc<Semaphore>,
}

impl Acceptor {
    /// `alpn`: the protocols that the listener speaks, the preferred one first. If it is empty, a client's list is ignored.
    pub fn new(certificate: &ServerCertificate, alpn: &[&[u8]]) -> Self {
        let mut config = ServerConfig::builder_with_provider(Arc::new(crypto::provider()))
            .with_protocol_versions(&[&TLS13, &TLS12])
            .expect("ring has cipher suites for both versions")
            .with_no_client_auth()
            .with_cert_resolver(certificate.resolver());
        config.alpn_protocols = alpn.iter().map(|protocol| protocol.to_vec()).collect();
        let signers = std::thread::available_parallelism().map_or(1, |all| all.get().div_ceil(2));
        Self { config: Arc::new(config), signers: Arc::new(Semaphore::new(signers)) }
    }

    /// Runs the handshake of a connection, with a time limit.
    ///
    /// # Errors
    /// Why the connection has no TLS.
    pub async fn accept(&self, stream: TcpStream) -> Result<TlsStream, HandshakeError> {
        tokio::time::timeout(HANDSHAKE_TIMEOUT, self.handshake(stream)).await.unwrap_or(Err(HandshakeError::TimedOut))
    }

    async fn handshake(&self, stream: TcpStream) -> Result<TlsStream, HandshakeError> {
        let mut first = [0];
        match stream.peek(&mut first).await {
            Ok(0) | Err(_) => return Err(HandshakeError::Unused),
            Ok(_) if first != [HANDSHAKE_RECORD] => return Err(HandshakeError::Plain(stream)),
            Ok(_) => {}
        }
        let hello = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream).await?;
        // An RSA signature takes milliseconds. On the workers, many new clients would delay the commands of all others.
        let permit = Arc::clone(&self.signers).acquire_owned().await.map_err(io::Error::other)?;
        let config = Arc::clone(&self.config);
        let signed = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            hello.into_stream(config)
        });
        let rest = signed.await.map_err(io::Error::other)?;
        Ok(rest.await?)
    }
}
