//! TLS 1.3, always with certificates of both ends.
//!
//! rustls checks chains and signatures. This module adds only the rule for names: the certificate must name a node of
//! this cluster, and the dialled one if that is known.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{CryptoProvider, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::time_provider::TimeProvider;
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore, SignatureScheme,
};
use swimring_membership::{Name, NodeId};
use swimring_proto::hello::Class;

use super::crypto;
use super::endpoint::DISTRUSTED;
use super::quic_config::transport_config;
use crate::credentials::identity::{Identity, names};
use crate::os::system::Clock;

/// The TLS configuration of a node. All clones use the identity that was read last.
#[derive(Clone)]
pub(crate) struct Tls {
    current: Arc<ArcSwap<Current>>,
    idle: IdleTimeouts,
    time: Arc<TimeOfDay>,
}

/// The time at which certificates have to be valid.
#[derive(Clone)]
struct TimeOfDay(Clock);

impl std::fmt::Debug for TimeOfDay {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TimeOfDay")
    }
}

impl TimeProvider for TimeOfDay {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(self.0.time_of_day()))
    }
}

/// The TLS configuration for one identity.
struct Current {
    /// How many identities were used before.
    version: u64,
    provider: Arc<CryptoProvider>,
    roots: Arc<RootCertStore>,
    cluster: Name,
    client: rustls::ClientConfig,
    gossip: quinn::ServerConfig,
    calls: quinn::ServerConfig,
}

/// How long a connection may be silent before it counts as lost.
#[derive(Copy, Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
pub struct IdleTimeouts {
    /// For gossip. Must be longer than the time between two probes of one member, because nothing else keeps these
    /// connections alive.
    pub gossip: Duration,
    /// For calls. These connections are kept alive, because a handler may run for longer.
    pub calls: Duration,
}

impl Default for IdleTimeouts {
    fn default() -> Self {
        Self { gossip: Duration::from_secs(600), calls: Duration::from_secs(120) }
    }
}

/// Why an identity cannot be used for TLS.
#[derive(Debug, thiserror::Error)]
#[error("the identity cannot be used: {}", explain_own_certificate(.0))]
pub struct TlsError(#[from] Error);

impl Tls {
    pub(crate) fn new(identity: &Identity, idle: IdleTimeouts, clock: Clock) -> Result<Self, TlsError> {
        let time = Arc::new(TimeOfDay(clock));
        Ok(Self { current: Arc::new(ArcSwap::from_pointee(Current::new(identity, &time, 0)?)), idle, time })
    }

    /// Uses another identity for all new connections.
    pub(crate) fn renew(&self, identity: &Identity) -> Result<(), TlsError> {
        self.current.store(Arc::new(Current::new(identity, &self.time, self.version() + 1)?));
        Ok(())
    }

    /// The version of the current identity. Each renewal increases it.
    pub(crate) fn version(&self) -> u64 {
        self.current.load().version
    }

    /// The configuration for connections that this node accepts from `peer`.
    pub(crate) fn server(&self, class: Class, peer: IpAddr) -> quinn::ServerConfig {
        let current = self.current.load();
        let mut config = match class {
            Class::Gossip => current.gossip.clone(),
            Class::Calls => current.calls.clone(),
        };
        config.transport_config(Arc::new(transport_config(class, self.idle, peer, &self.time.0)));
        config
    }

    /// The configuration for dialling the node `expect`, or any node of the cluster.
    pub(crate) fn client(&self, class: Class, peer: IpAddr, expect: Option<NodeId>) -> quinn::ClientConfig {
        let current = self.current.load();
        let mut tls = current.client.clone();
        tls.alpn_protocols = vec![alpn(class).to_vec()];
        tls.dangerous().set_certificate_verifier(Arc::new(current.peer_verifier(expect)));
        let tls = QuicClientConfig::try_from(tls).expect("TLS 1.3 with the initial cipher suite, which ring has");
        let mut config = quinn::ClientConfig::new(Arc::new(tls));
        config.transport_config(Arc::new(transport_config(class, self.idle, peer, &self.time.0)));
        config
    }

    /// Closes a connection if the peer's certificate is no longer accepted.
    pub(crate) fn close_distrusted(&self, connection: &quinn::Connection) {
        if !self.trusts(connection) {
            let address = connection.remote_address();
            tracing::warn!(%address, "closed a connection: the peer's certificate is no longer accepted");
            connection.close(DISTRUSTED, b"the certificate is not accepted any more");
        }
    }

    fn trusts(&self, connection: &quinn::Connection) -> bool {
        let current = self.current.load();
        let now = UnixTime::since_unix_epoch(self.time.0.time_of_day());
        let trusted = certificates(connection).and_then(|chain| {
            let (end_entity, intermediates) = chain.split_first()?;
            current.peer_verifier(None).verify(end_entity, intermediates, now).ok()
        });
        trusted.is_some()
    }
}

impl Current {
    fn new(identity: &Identity, time: &Arc<TimeOfDay>, version: u64) -> Result<Self, TlsError> {
        let provider = Arc::new(crypto::provider());
        let mut roots = RootCertStore::empty();
        for ca in &identity.cas {
            roots.add(ca.clone())?;
        }
        let roots = Arc::new(roots);
        let cluster = identity.cluster.clone();
        let chain = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider))
            .build()
            .map_err(|problem| Error::General(problem.to_string()))?;
        let verifier = Arc::new(MemberVerifier { chain, cluster: cluster.clone() });
        let mut server = rustls::ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_client_cert_verifier(verifier)
            .with_single_cert(identity.chain.clone(), identity.key.clone_key())?;
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        server.max_early_data_size = 0;
        server.time_provider = Arc::<TimeOfDay>::clone(time);
        let verifier = PeerVerifier {
            provider: Arc::clone(&provider),
            roots: Arc::clone(&roots),
            cluster: cluster.clone(),
            expect: None,
        };
        let mut client = rustls::ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_auth_cert(identity.chain.clone(), identity.key.clone_key())?;
        client.resumption = Resumption::disabled();
        client.enable_early_data = false;
        client.time_provider = Arc::<TimeOfDay>::clone(time);
        let gossip = server_config(&server, Class::Gossip);
        let calls = server_config(&server, Class::Calls);
        Ok(Self { version, provider, roots, cluster, client, gossip, calls })
    }

    fn peer_verifier(&self, expect: Option<NodeId>) -> PeerVerifier {
        PeerVerifier {
            provider: Arc::clone(&self.provider),
            roots: Arc::clone(&self.roots),
            cluster: self.cluster.clone(),
            expect,
        }
    }
}

fn server_config(tls: &rustls::ServerConfig, class: Class) -> quinn::ServerConfig {
    let mut tls = tls.clone();
    tls.alpn_protocols = vec![alpn(class).to_vec()];
    let tls = QuicServerConfig::try_from(tls).expect("TLS 1.3 with the initial cipher suite, which ring has");
    let mut config = quinn::ServerConfig::with_crypto(Arc::new(tls));
    // A router that has forgotten a flow sends the next packet from another port.
    config.migration(true);
    config.max_incoming(1_024).incoming_buffer_size(64 << 10).incoming_buffer_size_total(8 << 20);
    config
}

/// Checks whether other members accept this node's certificate now, both as client and as server. The error says what
/// is wrong.
pub(crate) fn check_own(chain: &[CertificateDer<'static>], cas: &[CertificateDer<'static>]) -> Result<(), String> {
    check_own_at(chain, cas, UnixTime::now())
}

/// Like [`check_own`], at another time than that of the operating system.
pub(crate) fn check_own_at(
    chain: &[CertificateDer<'static>],
    cas: &[CertificateDer<'static>],
    now: UnixTime,
) -> Result<(), String> {
    let (own, intermediates) = chain.split_first().ok_or("holds no certificate")?;
    check_chain_length(intermediates).map_err(|problem| explain_own_certificate(&problem))?;
    let provider = Arc::new(crypto::provider());
    let algorithms = provider.signature_verification_algorithms.all;
    let mut roots = RootCertStore::empty();
    for ca in cas {
        roots.add(ca.clone()).map_err(|problem| problem.to_string())?;
    }
    let roots = Arc::new(roots);
    let as_client = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider)
        .build()
        .map_err(|problem| problem.to_string())?;
    as_client.verify_client_cert(own, intermediates, now).map_err(|problem| explain_own_certificate(&problem))?;
    let parsed = ParsedCertificate::try_from(own).map_err(|problem| explain_own_certificate(&problem))?;
    verify_server_cert_signed_by_trust_anchor(&parsed, &roots, intermediates, now, algorithms)
        .map_err(|problem| explain_own_certificate(&problem))
}

/// Formats a number of seconds as days.
pub(crate) fn format_days(seconds: u64) -> String {
    match seconds / 86_400 {
        0 => "less than a day".into(),
        1 => "a day".into(),
        days => format!("{days} days"),
    }
}

/// Explains what is wrong with this node's own certificate, and what to do.
fn explain_own_certificate(problem: &Error) -> String {
    let format_days = |from: UnixTime, to: UnixTime| format_days(to.as_secs().saturating_sub(from.as_secs()));
    match problem {
        Error::InvalidCertificate(CertificateError::ExpiredContext { time, not_after }) => {
            format!("the certificate expired {} ago: renew it with `swimring certs renew`. If it is an intermediate one, get a new chain from your CA", format_days(*not_after, *time))
        }
        Error::InvalidCertificate(CertificateError::NotValidYetContext { time, not_before }) => format!(
            "the certificate becomes valid in {}: check the clocks of this machine and of the one that created it",
            format_days(*time, *not_before)
        ),
        Error::InvalidCertificate(CertificateError::UnknownIssuer) => "is not signed by the authority in ca.pem".into(),
        Error::InconsistentKeys(_) => "node.key does not belong to node.pem".into(),
        Error::InvalidCertificate(CertificateError::Other(OtherError(other))) if is_constrained(other) => {
            "its authority has X.509 name constraints that refuse it. Those on URIs or directory names refuse every node: use an authority without them".into()
        }
        other => other.to_string(),
    }
}

/// Whether a name constraint refuses the certificate. webpki cannot check constraints on URIs or directory names, and
/// treats them as violated.
fn is_constrained(problem: &Arc<dyn std::error::Error + Send + Sync>) -> bool {
    problem.downcast_ref() == Some(&webpki::Error::NameConstraintViolation)
}

/// Explains what is wrong with the peer's certificate. `None` if the reason from rustls is clear enough.
pub(crate) fn explain_peer_certificate(reason: &str) -> Option<String> {
    if let Some((_, problem)) = reason.split_once("Misnamed(\"") {
        Some(problem.trim_end_matches(['"', ')']).to_owned())
    } else if reason.ends_with("UnknownIssuer") {
        Some("the peer's certificate is from an authority that is not in ca.pem (UnknownIssuer): it belongs to another cluster, or has another token, perhaps because one of the two is outdated".into())
    } else if reason.contains("certificate not valid yet") {
        Some(format!("compare the clocks of this machine and the peer ({reason})"))
    } else if reason.contains("certificate expired") {
        Some(format!("compare the clocks of this machine and the peer, or renew its certificate ({reason})"))
    } else {
        None
    }
}

fn alpn(class: Class) -> &'static [u8] {
    match class {
        Class::Gossip => b"swimring-gossip/1",
        Class::Calls => b"swimring-calls/1",
    }
}

fn certificates(connection: &quinn::Connection) -> Option<Vec<CertificateDer<'static>>> {
    Some(*connection.peer_identity()?.downcast().ok()?)
}

/// The node that the peer's certificate names.
pub(crate) fn certified(connection: &quinn::Connection) -> Option<NodeId> {
    let (cluster, name) = names(certificates(connection)?.first()?).ok()?;
    Some(NodeId::of(&cluster, &name))
}

fn check_names(certificate: &CertificateDer<'_>, cluster: &Name, expect: Option<NodeId>) -> Result<(), Error> {
    let (named, node) = names(certificate).map_err(misnamed)?;
    if named != *cluster {
        return Err(misnamed(format!("the certificate is for cluster {named}, not {cluster}")));
    }
    match expect {
        Some(expect) if NodeId::of(&named, &node) != expect => {
            Err(misnamed(format!("the certificate is for node {node}, but another node was dialled")))
        }
        _ => Ok(()),
    }
}

/// The peer learns only that its certificate was refused; the log of this node contains the reason.
fn misnamed(problem: String) -> Error {
    Error::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(Misnamed(problem)))))
}

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Misnamed(String);

/// The most intermediate certificates between a node's certificate and the CA. Building a path through many
/// can take forever, and happens before the peer is authenticated.
const INTERMEDIATES_MAX: usize = 4;

fn check_chain_length(intermediates: &[CertificateDer<'_>]) -> Result<(), Error> {
    let problem = || misnamed(format!("has more than {INTERMEDIATES_MAX} intermediate certificates"));
    if intermediates.len() > INTERMEDIATES_MAX { Err(problem()) } else { Ok(()) }
}

/// Checks the certificate of a node that was dialled.
#[derive(Debug)]
struct PeerVerifier {
    provider: Arc<CryptoProvider>,
    roots: Arc<RootCertStore>,
    cluster: Name,
    expect: Option<NodeId>,
}

impl PeerVerifier {
    fn verify(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        check_chain_length(intermediates)?;
        let parsed = ParsedCertificate::try_from(end_entity)?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, algorithms)?;
        check_names(end_entity, &self.cluster, self.expect)
    }
}

impl ServerCertVerifier for PeerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(end_entity, intermediates, now).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::InvalidCertificate(CertificateError::BadSignature))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, dss, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// Checks the certificate of a node that dials.
#[derive(Debug)]
struct MemberVerifier {
    chain: Arc<dyn ClientCertVerifier>,
    cluster: Name,
}

impl ClientCertVerifier for MemberVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.chain.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        check_chain_length(intermediates)?;
        let verified = self.chain.verify_client_cert(end_entity, intermediates, now)?;
        check_names(end_entity, &self.cluster, None)?;
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::InvalidCertificate(CertificateError::BadSignature))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chain.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chain.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, CustomExtension, IsCa, Issuer, KeyPair, SanType};

    use super::*;

    /// Checks a node's certificate from a CA that permits only one kind of name.
    fn problem_under(permitted: &[u8]) -> Result<(), String> {
        let wrap = |tag: u8, content: &[u8]| [&[tag, content.len() as u8], content].concat();
        let constraints = wrap(0x30, &wrap(0xa0, &wrap(0x30, permitted)));
        let mut ca = CertificateParams::default();
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        ca.custom_extensions = vec![CustomExtension::from_oid_content(&[2, 5, 29, 30], constraints)];
        let key = KeyPair::generate().unwrap();
        let own_key = KeyPair::generate().unwrap();
        let certificate = ca.self_signed(&key).unwrap();
        let mut own = CertificateParams::default();
        own.subject_alt_names = vec![SanType::URI("swimring://test/a".try_into().unwrap())];
        let own = own.signed_by(&own_key, &Issuer::new(ca, key)).unwrap();
        check_own(&[own.der().clone()], &[certificate.der().clone()])
    }

    #[test]
    fn the_error_names_a_ca_that_constrains_uris() {
        let problem = problem_under(b"\x86\x04test").unwrap_err();
        assert!(problem.contains("name constraints"), "{problem}");
        let dns = b"\x82\x04test";
        assert_eq!(problem_under(dns), Ok(()), "a node's certificate needs no DNS name");
    }
}
