//! Peers that violate the protocol, over real QUIC: each is refused and counted, and the cluster keeps working.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use quinn::crypto::rustls::QuicClientConfig;
use quinn::{Connection, ConnectionError, Endpoint, RecvStream, SendStream};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{DigitallySignedStruct, Error, SignatureScheme};
use swimring::forwarder::wire::{CallHeader, Frame, Scope};
use swimring::membership::Peer;
use swimring::membership::codec::Slice;
use swimring::proto::hello::{Answer, Class, Hello, Refusal};
use swimring::server::kv::Command;
use swimring::{Name, NodeId};

use crate::harness::{Node, TIMEOUT, Testbed, eventually, wait_for_agreement, wait_until};

const GOSSIP: &[u8] = b"swimring-gossip/1";
const CALLS: &[u8] = b"swimring-calls/1";
const REFUSED: &str = "swimring_handshakes_refused_total";

/// Two nodes, and the identity of a third, `mallory`, which the test plays itself.
struct Scene {
    runtime: tokio::runtime::Runtime,
    testbed: Testbed,
    a: Node,
    b: Node,
}

impl Scene {
    fn new() -> Self {
        let testbed = Testbed::new();
        let [a, b] = testbed.cluster(&[]);
        Self { runtime: tokio::runtime::Runtime::new().expect("the runtime starts"), testbed, a, b }
    }

    fn identity(&self) -> std::path::PathBuf {
        self.testbed.identity("mallory").into()
    }

    /// Connects to `address` as mallory and opens the first stream.
    fn dial(&self, address: &str, alpn: &[u8]) -> Connected {
        let config = client(Some(&self.identity()), alpn);
        self.runtime.block_on(Connected::to(address, config)).expect("the certificate is accepted")
    }

    /// Like [`dial`](Self::dial), followed by a successful hello.
    fn connect(&self, address: &str, alpn: &[u8], class: Class) -> Connected {
        self.exchange_hellos(self.dial(address, alpn), class).0
    }

    /// Connects to `a` for calls, and returns its hello as well.
    fn connect_for_calls(&self) -> (Connected, Hello) {
        self.exchange_hellos(self.dial(&self.a.addresses[1], CALLS), Class::Calls)
    }

    /// Sends a valid hello, and expects one in return.
    fn exchange_hellos(&self, mut connected: Connected, class: Class) -> (Connected, Hello) {
        let mut bytes = Vec::new();
        connected.prove(b"dialler", self.hello(class)).encode(&mut bytes);
        let answer = self.runtime.block_on(connected.answer_to(&bytes));
        let Some(Answer::Welcome(hello)) = answer else { panic!("{answer:?}") };
        (connected, hello)
    }

    /// Mallory's hello with the plain fingerprint, which [`Connected::prove`] binds to a connection.
    fn hello(&self, class: Class) -> Hello {
        let name = |text| Name::new(text).expect("the name is valid");
        let id = NodeId::of(&name("test"), &name("mallory"));
        let key = std::fs::read_to_string(self.identity().join("cluster.key")).expect("the secret exists");
        let secret: Vec<u8> = (0..32)
            .map(|at| u8::from_str_radix(&key[2 * at..2 * at + 2], 16).expect("the secret is hexadecimal"))
            .collect();
        let mut hasher = blake3::Hasher::new_keyed(&secret.try_into().expect("the secret has 32 bytes"));
        // The defaults: 2^20 arcs, and keys placed by the keyed hash.
        hasher.update(b"swimring 1 cluster constants").update(b"test").update(&20u32.to_le_bytes()).update(&[0]);
        let mut fingerprint = [0; 16];
        hasher.finalize_xof().fill(&mut fingerprint);
        let address = SocketAddr::from(([127, 0, 0, 1], 9));
        Hello { class, peer: Peer { id, address }, process_id: 4, fingerprint, clock: 0, replaces_connection: false }
    }

    /// Checks that both nodes still serve and agree on the members.
    fn assert_still_works(&self) {
        assert_eq!(self.b.put("k", "v"), 204);
        assert_eq!(self.a.get("k").as_deref(), Some("v"));
        wait_for_agreement(&[&self.a, &self.b], 2);
    }
}

/// The header of mallory's first call to the process that sent `hello`.
fn call<'a>(service: &'a str, key: &'a str, hello: &Hello) -> CallHeader<'a> {
    CallHeader {
        seq: 1,
        floor: 1,
        process_id: hello.process_id,
        deadline: hello.clock + 20_000_000_000,
        error_us: 0,
        hop: 1,
        service,
        key: Slice(key.as_bytes()),
        record: None,
        scope: Scope::Owner,
        context: Slice(&[]),
    }
}

struct Connected {
    _endpoint: Endpoint,
    connection: Connection,
    send: SendStream,
    recv: RecvStream,
}

impl Connected {
    async fn to(address: &str, config: quinn::ClientConfig) -> Result<Self, ConnectionError> {
        let endpoint = Endpoint::client(SocketAddr::from(([127, 0, 0, 1], 0))).expect("a port is free");
        let address = address.parse().expect("the address is valid");
        let connection =
            endpoint.connect_with(config, address, "node.swimring").expect("the configuration is valid").await?;
        let (send, recv) = connection.open_bi().await?;
        Ok(Self { _endpoint: endpoint, connection, send, recv })
    }

    /// Proves that `end` of this connection knows the fingerprint: replaces it in `hello` by a value bound to the
    /// connection.
    fn prove(&self, end: &[u8], hello: Hello) -> Hello {
        let mut secret = [0; 32];
        let mut fingerprint = [0; 16];
        let exported = self.connection.export_keying_material(&mut secret, b"EXPORTER-swimring-hello", end);
        exported.expect("the handshake is complete");
        let key = blake3::derive_key("swimring 1 hello", &hello.fingerprint);
        blake3::Hasher::new_keyed(&key).update(&secret).finalize_xof().fill(&mut fingerprint);
        Hello { fingerprint, ..hello }
    }

    /// Waits until the connection ends, and checks that the node closed it.
    ///
    /// The reason does not show that. A node forgets a closed connection within milliseconds, and answers a later packet with a
    /// stateless reset, which quinn then reports instead.
    async fn assert_closed_by_node(&self) {
        let reason = self.connection.closed().await;
        assert!(matches!(reason, ConnectionError::ApplicationClosed(_) | ConnectionError::Reset), "{reason}");
        assert_ne!(self.connection.stats().frame_rx.connection_close, 0, "{reason}");
    }

    async fn answer_to(&mut self, hello: &[u8]) -> Option<Answer> {
        self.send.write_all(hello).await.expect("the data can be sent");
        let mut length = [0; 2];
        self.recv.read_exact(&mut length).await.ok()?;
        let mut block = vec![0; usize::from(u16::from_le_bytes(length))];
        self.recv.read_exact(&mut block).await.ok()?;
        Answer::decode(&block).ok()
    }
}

/// A client that accepts any server certificate.
fn client(identity: Option<&Path>, alpn: &[u8]) -> quinn::ClientConfig {
    let provider = Arc::new(swimring_runtime::transport::crypto::provider());
    let builder = rustls::ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("TLS 1.3")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AcceptAnyServer));
    let mut tls = match identity {
        Some(directory) => {
            let chain = CertificateDer::pem_file_iter(directory.join("node.pem")).expect("the certificate file exists");
            let key = PrivateKeyDer::from_pem_file(directory.join("node.key")).expect("the key file exists");
            builder
                .with_client_auth_cert(chain.map(|one| one.expect("the certificate is valid")).collect(), key)
                .expect("key and certificate match")
        }
        None => builder.with_no_client_auth(),
    };
    tls.alpn_protocols = vec![alpn.to_vec()];
    let mut config = quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls).expect("TLS 1.3")));
    config.transport_config(Arc::default());
    config
}

#[derive(Debug)]
struct AcceptAnyServer;

impl ServerCertVerifier for AcceptAnyServer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        swimring_runtime::transport::crypto::provider().signature_verification_algorithms.supported_schemes()
    }
}

#[test]
fn a_client_without_a_valid_certificate_is_refused_on_both_ports() {
    let scene = Scene::new();
    scene.testbed.issue("ca", "late", "late", "-1");
    // A valid certificate, followed by a chain that is too long to verify.
    scene.testbed.issue("ca", "long", "long", "2");
    let late = scene.testbed.path.join("late");
    let long = scene.testbed.path.join("long");
    let chain = scene.testbed.read("long/node.pem") + &scene.testbed.read("long/ca.pem").repeat(5);
    scene.testbed.write("long/node.pem", chain);
    for (address, alpn, class) in [(&scene.a.gossip, GOSSIP, "gossip"), (&scene.a.addresses[1], CALLS, "calls")] {
        let mut count = 0;
        for identity in [None, Some(late.as_path()), Some(long.as_path())] {
            let attempt = async || {
                // In TLS 1.3 the client's handshake completes before the server has checked its certificate.
                match Connected::to(address, client(identity, alpn)).await {
                    Ok(connected) => connected.connection.closed().await,
                    Err(error) => error,
                }
            };
            let refused = eventually("no stateless reset has replaced the reason", TIMEOUT, || {
                count += 1;
                let reason = scene.runtime.block_on(attempt());
                (reason != ConnectionError::Reset).then_some(reason)
            });
            assert!(refused.to_string().contains("certificate"), "{refused}");
            scene.a.wait_for_metric(REFUSED, &[("class", class), ("reason", "certificate")], count);
        }
    }
    scene.assert_still_works();
}

#[test]
fn a_first_message_that_is_not_a_hello_or_is_from_a_later_version_is_refused() {
    let scene = Scene::new();
    let stranger = [&24u16.to_le_bytes()[..], &[7; 24]].concat();
    let long = [&0xffffu16.to_le_bytes()[..], &[7; 24]].concat();
    let mut later = Vec::new();
    scene.hello(Class::Gossip).encode(&mut later);
    // Byte 6 is the oldest version that the sender speaks. It follows the length and the magic.
    later[6] = swimring::proto::hello::VERSION + 1;
    for (first, reason, refusal) in [
        (&stranger, "version", Some(Refusal::Version)),
        (&later, "version", Some(Refusal::Version)),
        (&long, "malformed", None),
    ] {
        let mut connected = scene.dial(&scene.a.gossip, GOSSIP);
        let labels = [("class", "gossip"), ("reason", reason)];
        let before = scene.a.metric(REFUSED, &labels);
        let answer = scene.runtime.block_on(connected.answer_to(first));
        assert_eq!(answer, refusal.map(Answer::Refused));
        scene.a.wait_for_metric(REFUSED, &labels, before + 1);
    }
    scene.assert_still_works();
}

#[test]
fn a_hello_with_a_false_claim_or_on_the_wrong_port_is_refused() {
    let scene = Scene::new();
    let good = scene.hello(Class::Gossip);
    let other = NodeId::from_u128(7);
    for (hello, end, (reason, refusal), count) in [
        (Hello { class: Class::Calls, ..good }, Some(&b"dialler"[..]), ("class", Refusal::Class), 1),
        (Hello { fingerprint: [0; 16], ..good }, Some(b"dialler"), ("cluster", Refusal::Cluster), 1),
        // The plain fingerprint proves nothing, and neither does the proof that belongs to the other end of the
        // connection.
        (good, None, ("cluster", Refusal::Cluster), 2),
        (good, Some(b"accepter"), ("cluster", Refusal::Cluster), 3),
        (Hello { peer: Peer { id: other, ..good.peer }, ..good }, Some(b"dialler"), ("identity", Refusal::Identity), 1),
    ] {
        let mut connected = scene.dial(&scene.a.gossip, GOSSIP);
        let mut bytes = Vec::new();
        end.map_or(hello, |end| connected.prove(end, hello)).encode(&mut bytes);
        let answer = scene.runtime.block_on(connected.answer_to(&bytes));
        assert_eq!(answer, Some(Answer::Refused(refusal)));
        scene.a.wait_for_metric(REFUSED, &[("class", "gossip"), ("reason", reason)], count);
    }
    scene.assert_still_works();
}

#[test]
fn malformed_truncated_or_later_gossip_closes_the_connection() {
    let scene = Scene::new();
    // Messages begin with kind, version and length. These are a truncated ping, a ping of version 2, and noise.
    for (count, bytes) in [&[1, 1, 200, 0, 5][..], &[1, 2, 1, 0, 5], &[0xa5; 64]].into_iter().enumerate() {
        for by_stream in [false, true] {
            let connected = scene.connect(&scene.a.gossip, GOSSIP, Class::Gossip);
            scene.runtime.block_on(async {
                if by_stream {
                    let mut stream = connected.connection.open_uni().await.expect("a stream is allowed");
                    stream.write_all(bytes).await.expect("the data can be sent");
                    stream.finish().expect("the stream is open");
                } else {
                    connected.connection.send_datagram(bytes.to_vec().into()).expect("datagrams are allowed");
                }
                connected.assert_closed_by_node().await;
            });
            let so_far = 2 * count as u64 + u64::from(by_stream) + 1;
            scene.a.wait_for_metric("swimring_connections_malformed_total", &[("class", "gossip")], so_far);
            scene.a.wait_for_metric("swimring_membership_total", &[("kind", "malformed")], so_far);
        }
    }
    scene.assert_still_works();
}

#[test]
fn malformed_oversized_or_later_call_frames_close_the_connection() {
    let scene = Scene::new();
    let mut later = Vec::new();
    Frame::Goodbye.encode(&[], &mut later);
    later[5] += 1;
    let long = [&u32::MAX.to_le_bytes()[..], &[1; 60]].concat();
    for (count, bytes) in [&later, &long, &vec![0; 64]].into_iter().enumerate() {
        let mut connected = scene.connect(&scene.a.addresses[1], CALLS, Class::Calls);
        scene.runtime.block_on(async {
            connected.send.write_all(bytes).await.expect("the data can be sent");
            connected.assert_closed_by_node().await;
        });
        scene.a.wait_for_metric("swimring_connections_malformed_total", &[("class", "calls")], count as u64 + 1);
    }
    scene.assert_still_works();
}

#[test]
fn a_truncated_call_frame_runs_no_handler() {
    let scene = Scene::new();
    let (mut connected, a) = scene.connect_for_calls();
    let key = scene.a.key_of("a");
    let mut frame = Vec::new();
    Frame::Call(call("kv", &key, &a)).encode(&Command::Put { ttl_s: None }.encode(b"value"), &mut frame);
    scene.runtime.block_on(async {
        connected.send.write_all(&frame[..frame.len() - 1]).await.expect("the data can be sent");
        connected.send.finish().expect("the stream is open");
        let _ = connected.connection.closed().await;
    });
    scene.a.wait_for_metric("swimring_connections_malformed_total", &[("class", "calls")], 1);
    assert_eq!(scene.a.get(&key), None, "a truncated call was run");
    scene.assert_still_works();
}

#[test]
fn a_call_to_an_unknown_service_is_refused_and_the_delay_is_measured() {
    let scene = Scene::new();
    let (mut connected, a) = scene.connect_for_calls();
    let key = scene.a.key_of("a");
    let mut frame = Vec::new();
    Frame::Call(call("nothing", &key, &a)).encode(&[], &mut frame);
    scene.runtime.block_on(connected.send.write_all(&frame)).expect("the data can be sent");
    scene.a.wait_for_metric("swimring_refusal_seconds_count", &[], 1);
    scene.assert_still_works();
}

#[test]
fn a_truncated_large_body_runs_no_handler() {
    let scene = Scene::new();
    let (connected, a) = scene.connect_for_calls();
    let key = scene.a.key_of("a");
    let header = call("kv", &key, &a);
    let put = Command::Put { ttl_s: None }.encode(&[7; 100_000]);
    let send = |seq, bytes: usize| {
        let mut frame = Vec::new();
        Frame::Call(CallHeader { seq, ..header }).encode(&put, &mut frame);
        scene.runtime.block_on(async {
            let mut stream = connected.connection.open_uni().await.expect("a stream is allowed");
            stream.write_all(&frame[..bytes.min(frame.len())]).await.expect("the data can be sent");
            stream.finish().expect("the stream is open");
            let _ = stream.stopped().await;
        });
    };
    let admitted = || scene.a.metric("swimring_admissions_total", &[("verdict", "admitted")]);
    // The nodes call each other as well.
    let before = admitted();
    send(1, 50_000);
    wait_until("the call is admitted", || admitted() > before);
    assert_eq!(scene.a.get(&key), None, "a truncated value was stored");
    send(2, usize::MAX);
    eventually("the whole value is stored", TIMEOUT, || scene.b.get(&key).filter(|value| value.len() == 100_000));
    scene.assert_still_works();
}

#[test]
fn a_peer_that_does_not_read_its_answers_is_refused_and_others_are_served() {
    let scene = Scene::new();
    let key = scene.a.key_of("a");
    assert_eq!(scene.b.put(&key, &"v".repeat(8 << 20)), 204);
    // This client does not allow the node to open streams, which the node needs for long answers.
    let mut config = client(Some(&scene.identity()), CALLS);
    let mut transport = quinn::TransportConfig::default();
    transport.max_concurrent_uni_streams(0u8.into());
    config.transport_config(Arc::new(transport));
    let connected =
        scene.runtime.block_on(Connected::to(&scene.a.addresses[1], config)).expect("the certificate is accepted");
    let (mut connected, a) = scene.exchange_hellos(connected, Class::Calls);
    let header = call("kv", &key, &a);
    for seq in 1..=20 {
        let mut frame = Vec::new();
        Frame::Call(CallHeader { seq, ..header }).encode(&Command::Get.encode(&[]), &mut frame);
        scene.runtime.block_on(connected.send.write_all(&frame)).expect("the data can be sent");
    }
    scene.a.wait_for_nonzero_metric("swimring_refusal_seconds_count", &[]);
    scene.assert_still_works();
}
