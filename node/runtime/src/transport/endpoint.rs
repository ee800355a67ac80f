//! The QUIC endpoint for one class of connections: dials and accepts, up to the answered hello.
//!
//! A dial succeeds only when the hello was answered. In TLS 1.3 the dialler's handshake completes before the other
//! end has checked the dialler's certificate.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quinn::{Connection, Endpoint, EndpointConfig, RecvStream, Runtime, SendStream, VarInt};
use swimring_membership::{Instant, NodeId};
use swimring_proto::affiliation::Introduction;
use swimring_proto::hello::{Appendix, Class, HELLO_BYTES_MAX, Hello, HelloReply, Refusal};
use swimring_proto::peers::{ConnId, Goodbye};

pub(crate) use self::backlog::Backlog;
pub(crate) use self::dial_error::DialError;
use self::fresh_ports::{Destination, FreshPorts};
use super::closed_ports::ClosedPorts;
use super::families;
use super::keep_alive::{is_translated, keep_alive};
use super::quic_config::CALLS_PACKET_BYTES_MAX;
use super::relay::Relay;
use super::socket_watch::SocketWatch;
use super::tls::{Tls, certified};
use crate::lock::Lock;
use crate::os::system::{Clock, Socket, System};
use crate::spawning::spawn;
use crate::telemetry::log_dedup::Once;
use crate::telemetry::metrics;
use crate::transport::handshake_limiter::{Decision, HandshakeLimiter, HandshakePermit};
use crate::transport::udp_filter::{IdGenerator, Ids, QUIC_VERSION, UdpFilter};

mod backlog;
mod dial_error;
mod fresh_ports;

/// The shortest time between two stateless resets. A restarted node uses resets to tell up to 2,048 peers that their
/// connections are gone. With quinn's default of 20 ms, the last peer would wait for 41 s. Resets cannot amplify
/// traffic: each is shorter than the packet that caused it.
const RESET_EVERY: Duration = Duration::from_millis(1);

/// How long a new peer may take for each step of the handshake and the hello.
const HELLO_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a dial that has reached this node itself waits for another node behind the same address.
const OTHER_BACKEND_TIMEOUT: Duration = Duration::from_millis(500);

/// Numbers all connections of this process, of both classes.
static NEXT_CONN: AtomicU64 = AtomicU64::new(1);

/// A connection whose hello was answered.
pub(crate) struct Established {
    pub(crate) id: ConnId,
    pub(crate) connection: Connection,
    /// The stream of the hello. It stays open for the frames of the class.
    pub(crate) send: SendStream,
    pub(crate) recv: RecvStream,
    /// The hello of the other end.
    pub(crate) hello: Hello,
    /// What the other end has said of its cluster.
    pub(crate) introduction: Introduction,
    /// When this end sent its hello, if it dialled.
    pub(crate) asked: Option<Instant>,
    /// The version of this node's identity that accepted the peer's certificate.
    pub(crate) accepted_by: u64,
    keep_alive: KeepAlive,
}

/// The keys with which a node signs stateless resets and recognises its connection ids. They survive a restart, so
/// that the new process can tell peers that their old connections are gone.
#[derive(Copy, Clone)]
pub(crate) struct TransportKeys {
    reset: [u8; 32],
    ids: Ids,
    fingerprint: [u8; 16],
}

impl TransportKeys {
    /// Derives the keys of the port for `class`, from the node's secret. The two ports need different keys: otherwise
    /// each would send valid resets for connections of the other one.
    pub(crate) fn of(class: Class, secret: &[u8], fingerprint: &[u8; 16]) -> Self {
        let derive = |context: &str| {
            let mut hasher = blake3::Hasher::new_derive_key(context);
            *hasher.update(metrics::class_name(class).as_bytes()).update(secret).finalize().as_bytes()
        };
        Self {
            reset: derive("swimring 1 stateless reset"),
            ids: Ids::new(&derive("swimring 1 connection ids")),
            fingerprint: *fingerprint,
        }
    }
}

/// The endpoint for one class of connections.
#[derive(Clone)]
pub(crate) struct Port {
    class: Class,
    /// `None` once the port is closed, so that clones of this value do not keep the address in use.
    endpoint: Arc<Lock<Option<Endpoint>>>,
    tls: Tls,
    clock: Clock,
    log_dedup: Arc<Once>,
    fingerprint: [u8; 16],
    keep_alive: KeepAlive,
    fresh_ports: Arc<FreshPorts>,
    relay: Option<Arc<Relay>>,
}

/// Starts the keep-alive of the connections that need one.
#[derive(Clone)]
struct KeepAlive {
    /// The port that this node listens on.
    port: u16,
    runtime: Arc<dyn Runtime>,
}

impl KeepAlive {
    /// Call it once for each connection, at the end that knows whether it `is_translated`.
    fn start(&self, connection: &Connection, hello: &Hello, is_translated: bool) {
        if hello.class == Class::Gossip && is_translated {
            self.runtime.spawn(Box::pin(keep_alive(connection.clone(), Arc::clone(&self.runtime))));
        }
    }
}

impl Port {
    /// Starts listening. Must be called within the runtime that drives the socket. Only the port for calls has a `relay`.
    pub(crate) fn open(
        class: Class,
        socket: Socket,
        system: &Arc<dyn System>,
        tls: Tls,
        keys: TransportKeys,
        relay: Option<Arc<Relay>>,
        closed_ports: Arc<ClosedPorts>,
    ) -> io::Result<Self> {
        let runtime = system.runtime();
        let address = socket.local_addr();
        let (socket, failure) = UdpFilter::new(
            socket.open_for(class, runtime.as_ref())?,
            class,
            keys.ids,
            relay.clone(),
            Arc::clone(&closed_ports),
        );
        let config = endpoint_config(class, keys, system)?;
        // Each attempt is accepted with a configuration of its own.
        let server = tls.server(class, address.ip());
        let endpoint =
            Endpoint::new_with_abstract_socket(config, Some(server), Arc::new(socket), Arc::clone(&runtime))?;
        let endpoint = Arc::new(Lock::new(Some(endpoint)));
        let weak = Arc::downgrade(&endpoint);
        let fresh_ports = Arc::new(FreshPorts {
            class,
            ip: address.ip(),
            keys,
            system: Arc::clone(system),
            closed_ports: Arc::clone(&closed_ports),
            history: Lock::default(),
        });
        let watch = SocketWatch {
            class,
            address,
            ids: keys.ids,
            relay: relay.clone(),
            closed_ports,
            system: Arc::clone(system),
            endpoint: weak,
        };
        spawn(watch.run(failure));
        let clock = Clock::new(Arc::clone(system));
        let keep_alive = KeepAlive { port: address.port(), runtime };
        Ok(Self {
            class,
            endpoint,
            tls,
            clock,
            log_dedup: Arc::default(),
            fingerprint: keys.fingerprint,
            keep_alive,
            fresh_ports,
            relay,
        })
    }

    /// The addresses that this port reaches only through other members, although they answer gossip directly.
    pub(crate) fn blocked_addresses(&self) -> Vec<SocketAddr> {
        self.relay.as_ref().map(|relay| relay.blocked()).unwrap_or_default()
    }

    fn endpoint(&self) -> Option<Endpoint> {
        self.endpoint.lock().clone()
    }

    /// Whether this problem with the peer at `address` should be logged, because it was not logged recently.
    pub(crate) fn should_log(&self, address: SocketAddr, problem: &impl std::fmt::Display) -> bool {
        // Ignore the port: it changes with each attempt.
        self.should_log_about(&address.ip(), problem)
    }

    /// The same, for a peer with any kind of name.
    pub(crate) fn should_log_about(&self, peer: &impl std::fmt::Display, problem: &impl std::fmt::Display) -> bool {
        self.log_dedup.is_new(self.clock.now(), format!("{peer} {problem}"))
    }

    /// Connects to a peer, and exchanges hellos. `expect`: the node that must answer, if it is known.
    pub(crate) async fn dial(
        &self,
        address: SocketAddr,
        expect: Option<NodeId>,
        hello: Hello,
        appendix: &Appendix,
    ) -> Result<Established, DialError> {
        let accepted_by = self.tls.version();
        let to = Destination { address, config: self.tls.client(self.class, address.ip(), expect) };
        let endpoint = self.endpoint().ok_or(quinn::ConnectError::EndpointStopping)?;
        if let Ok(local) = endpoint.local_addr() {
            families::check(local, address)?;
        }
        let connection = self.fresh_ports.connect(&endpoint, &to).await?;
        drop(endpoint);
        let result = self.say_hello(connection, address, hello, appendix, accepted_by).await;
        let is_oneself = matches!(result, Err(DialError::Refused(Refusal::Oneself)));
        // A load balancer may send another flow to another node.
        if is_oneself
            && !self.clock.system().has_address(address.ip())
            && let Ok(Some(fresh)) =
                tokio::time::timeout(OTHER_BACKEND_TIMEOUT, self.fresh_ports.connect_from_fresh(&to)).await
        {
            return self.say_hello(fresh, address, hello, appendix, accepted_by).await;
        }
        result
    }

    async fn say_hello(
        &self,
        connection: Connection,
        address: SocketAddr,
        hello: Hello,
        appendix: &Appendix,
        accepted_by: u64,
    ) -> Result<Established, DialError> {
        let (mut send, mut recv) = connection.open_bi().await?;
        let asked = self.clock.now();
        let mut bytes = Vec::new();
        Hello { clock: asked.as_nanos(), ..DIALLER.prove(&connection, hello) }.encode_with(appendix, &mut bytes);
        let lost = |_| DialError::Connection(connection.close_reason().unwrap_or(quinn::ConnectionError::TimedOut));
        send.write_all(&bytes).await.map_err(lost)?;
        let answer = read_block(&mut recv).await;
        let Some(answer) = answer else {
            return Err(connection.close_reason().map_or(DialError::Malformed, DialError::Connection));
        };
        match HelloReply::decode_with_appendix(&answer) {
            Ok((HelloReply::Welcome(hello), Appendix { introduction, .. })) => {
                let hello = ACCEPTER.check(&connection, hello, &self.fingerprint);
                let id = next_conn();
                let keep_alive = self.keep_alive.clone();
                // The dialled address may be that of a load balancer.
                keep_alive.start(&connection, &hello, is_translated(address, hello.peer.address));
                let asked = Some(asked);
                Ok(Established { id, connection, send, recv, hello, introduction, asked, accepted_by, keep_alive })
            }
            Ok((HelloReply::Refused(_), Appendix { objection: Some(objection), .. })) => {
                Err(DialError::Objected(objection))
            }
            Ok((HelloReply::Refused(refusal), _)) => Err(DialError::Refused(refusal)),
            Err(_) => Err(DialError::Malformed),
        }
    }

    /// Waits for the next connection attempt that may start its handshake. Returns it with its permit, or `None` once
    /// the endpoint is closed.
    pub(crate) async fn accept(
        &self,
        backlog: &mut Backlog,
        limiter: &Arc<HandshakeLimiter>,
    ) -> Option<(quinn::Incoming, HandshakePermit)> {
        let endpoint = self.endpoint()?;
        loop {
            let Some(incoming) = backlog.next(&endpoint, &self.clock).await else {
                self.log_end();
                return None;
            };
            match limiter.decide(incoming.remote_address().ip(), !incoming.may_retry()) {
                Decision::Start(permit) => return Some((incoming, permit)),
                Decision::ProveAddress => _ = incoming.retry(),
                Decision::Refuse => {
                    metrics::hello_refused(self.class, Refusal::Full);
                    incoming.refuse();
                }
            }
        }
    }

    /// Logs that the endpoint has ended, unless this node has closed it.
    fn log_end(&self) {
        if self.endpoint().is_some() {
            let class = metrics::class_name(self.class);
            tracing::error!(class, "the QUIC endpoint has failed, so this node is cut off and ends");
        }
    }

    /// Whether this port, which is advertised as `own`, is behind a router that translates that address.
    pub(crate) fn is_translated(&self, own: SocketAddr) -> bool {
        own.port() != self.keep_alive.port || !self.clock.system().has_address(own.ip())
    }

    /// Completes the handshake with a peer that has dialled, and reads its hello. The caller has to answer it.
    pub(crate) async fn greet(&self, incoming: quinn::Incoming) -> Result<(Established, NodeId), DialError> {
        let accepted_by = self.tls.version();
        let config = self.tls.server(self.class, incoming.remote_address().ip());
        let connecting = incoming.accept_with(Arc::new(config))?;
        let connection = match tokio::time::timeout(HELLO_TIMEOUT, connecting).await {
            Ok(connection) => connection?,
            Err(_) => return Err(DialError::Silent),
        };
        let stream = tokio::time::timeout(HELLO_TIMEOUT, connection.accept_bi()).await;
        let (send, mut recv) = match stream {
            Ok(stream) => stream?,
            Err(_) => return Err(close_malformed(&connection, DialError::Silent)),
        };
        let block = match tokio::time::timeout(HELLO_TIMEOUT, read_block(&mut recv)).await {
            Ok(Some(block)) => block,
            Ok(None) => return Err(close_malformed(&connection, DialError::Malformed)),
            Err(_) => return Err(close_malformed(&connection, DialError::Silent)),
        };
        let decoded = Hello::decode_with_appendix(&block);
        let (hello, Appendix { introduction, .. }) =
            decoded.clone().unwrap_or((PLACEHOLDER_HELLO, Appendix::default()));
        let mut established = Established {
            id: next_conn(),
            hello: DIALLER.check(&connection, hello, &self.fingerprint),
            introduction,
            connection,
            send,
            recv,
            asked: None,
            accepted_by,
            keep_alive: self.keep_alive.clone(),
        };
        if let Err(refusal) = decoded {
            established.answer(&HelloReply::Refused(refusal), &Appendix::default()).await;
            return Err(DialError::Refused(refusal));
        }
        let Some(node) = certified(&established.connection) else {
            return Err(close_malformed(&established.connection, DialError::Malformed));
        };
        Ok((established, node))
    }

    /// Closes a connection if an earlier identity has accepted the peer's certificate, but the current one does not.
    /// Call it after the connection was added to those that a renewal checks, so that none is missed.
    pub(crate) fn recheck_certificate(&self, connection: &Connection, accepted_by: u64) {
        if accepted_by != self.tls.version() {
            self.tls.close_distrusted(connection);
        }
    }

    /// Closes the port for new connections, and returns its endpoint. The address is free once the endpoint and all
    /// connections are dropped.
    pub(crate) fn take(&self) -> Option<Endpoint> {
        self.endpoint.lock().take()
    }
}

fn endpoint_config(class: Class, keys: TransportKeys, system: &Arc<dyn System>) -> io::Result<EndpointConfig> {
    let mut config = EndpointConfig::new(Arc::new(ResetKey(keys.reset)));
    let ids = keys.ids;
    let of_ids = Arc::clone(system);
    config.cid_generator(move || Box::new(IdGenerator { ids, system: Arc::clone(&of_ids) }));
    // QUIC would randomise the fixed bit (greasing). Without that, the bit distinguishes packets from garbage.
    config.grease_quic_bit(false).supported_versions(vec![QUIC_VERSION]).min_reset_interval(RESET_EVERY);
    if class == Class::Calls {
        config.max_udp_payload_size(CALLS_PACKET_BYTES_MAX).map_err(io::Error::other)?;
    }
    let mut seed = [0; 32];
    system.random(&mut seed);
    config.rng_seed(Some(seed));
    Ok(config)
}

/// Closes all connections, and waits for a moment until the peers know.
pub(crate) async fn close(endpoint: Option<Endpoint>) {
    if let Some(endpoint) = endpoint {
        endpoint.close(close_code(Goodbye::Leaving), b"leaving");
        let _ = tokio::time::timeout(crate::os::system::CLOSE_GRACE, endpoint.wait_idle()).await;
    }
}

/// A placeholder for the hello of a peer whose own was refused.
const PLACEHOLDER_HELLO: Hello = Hello {
    class: Class::Gossip,
    peer: swimring_membership::Peer {
        id: NodeId::MIN,
        address: SocketAddr::V4(std::net::SocketAddrV4::new(std::net::Ipv4Addr::UNSPECIFIED, 0)),
    },
    process_id: 0,
    fingerprint: [0; 16],
    clock: 0,
    replaces_connection: false,
};

fn close_malformed(connection: &Connection, why: DialError) -> DialError {
    connection.close(close_code(Goodbye::Malformed), b"no hello");
    why
}

/// One end of a connection. The name is part of its proof.
struct End(&'static [u8]);

const DIALLER: End = End(b"dialler");
const ACCEPTER: End = End(b"accepter");

impl End {
    /// Proves that this end knows the fingerprint, without sending it: a peer that learned the fingerprint could use
    /// it elsewhere. The proof is valid for one end of one connection. `None` if the peer has violated TLS since the
    /// handshake.
    fn proof(&self, connection: &Connection, fingerprint: &[u8; 16]) -> Option<[u8; 16]> {
        let mut secret = [0; 32];
        let mut proof = [0; 16];
        connection.export_keying_material(&mut secret, b"EXPORTER-swimring-hello", self.0).ok()?;
        let key = blake3::derive_key("swimring 1 hello", fingerprint);
        blake3::Hasher::new_keyed(&key).update(&secret).finalize_xof().fill(&mut proof);
        Some(proof)
    }

    /// The hello that this end sends, with its proof in place of the fingerprint.
    fn prove(&self, connection: &Connection, hello: Hello) -> Hello {
        Hello { fingerprint: self.proof(connection, &hello.fingerprint).unwrap_or_default(), ..hello }
    }

    /// The hello that this end has sent. It contains the fingerprint if the proof is valid, and zeros otherwise.
    fn check(&self, connection: &Connection, hello: Hello, fingerprint: &[u8; 16]) -> Hello {
        let is_known = self.proof(connection, fingerprint) == Some(hello.fingerprint);
        Hello { fingerprint: if is_known { *fingerprint } else { [0; 16] }, ..hello }
    }
}

fn next_conn() -> ConnId {
    ConnId(NEXT_CONN.fetch_add(1, Ordering::Relaxed))
}

/// The error code for a certificate that is no longer accepted. [`close_code`] has the other codes.
pub(crate) const DISTRUSTED: VarInt = VarInt::from_u32(9);

/// The application's error code for closing a connection.
pub(crate) fn close_code(why: Goodbye) -> VarInt {
    VarInt::from_u32(match why {
        Goodbye::Duplicate => 1,
        Goodbye::Gone => 2,
        Goodbye::Leaving => 3,
        Goodbye::Malformed => 4,
        Goodbye::Full => 5,
        Goodbye::Late => 6,
        Goodbye::Unused => 7,
        Goodbye::Silent => 8,
    })
}

impl Established {
    /// Whether a router between the two ends translates addresses. For the end that has accepted the connection and
    /// advertises `own`.
    fn is_translated(&self, own: SocketAddr) -> bool {
        let here = self.connection.local_ip().unwrap_or(own.ip());
        is_translated(self.connection.remote_address(), self.hello.peer.address)
            || is_translated(SocketAddr::new(here, self.keep_alive.port), own)
    }

    /// Answers the hello. After a refusal, closes the connection once the answer has arrived.
    pub(crate) async fn answer(&mut self, answer: &HelloReply, appendix: &Appendix) {
        if let HelloReply::Welcome(own) = answer {
            self.keep_alive.start(&self.connection, own, self.is_translated(own.peer.address));
        }
        let mut bytes = Vec::new();
        let proven = match *answer {
            HelloReply::Welcome(hello) => HelloReply::Welcome(ACCEPTER.prove(&self.connection, hello)),
            refused => refused,
        };
        proven.encode_with(appendix, &mut bytes);
        // The peer may have granted no flow-control credit for the answer.
        let written = tokio::time::timeout(HELLO_TIMEOUT, self.send.write_all(&bytes)).await;
        let written = matches!(written, Ok(Ok(())));
        if matches!(answer, HelloReply::Refused(_)) || !written {
            let _ = self.send.finish();
            let _ = tokio::time::timeout(HELLO_TIMEOUT, self.send.stopped()).await;
            self.connection.close(close_code(Goodbye::Malformed), b"refused");
        }
    }
}

/// Reads a block with a length prefix, the format of hellos.
async fn read_block(recv: &mut RecvStream) -> Option<Vec<u8>> {
    let mut length = [0; 2];
    recv.read_exact(&mut length).await.ok()?;
    let length = usize::from(u16::from_le_bytes(length));
    if length > HELLO_BYTES_MAX {
        return None;
    }
    let mut block = vec![0; length];
    recv.read_exact(&mut block).await.ok()?;
    Some(block)
}

/// The key that signs stateless resets.
struct ResetKey([u8; 32]);

impl quinn::crypto::HmacKey for ResetKey {
    fn sign(&self, data: &[u8], out: &mut [u8]) {
        blake3::Hasher::new_keyed(&self.0).update(data).finalize_xof().fill(out);
    }

    fn signature_len(&self) -> usize {
        32
    }

    fn verify(&self, data: &[u8], signature: &[u8]) -> Result<(), quinn::crypto::CryptoError> {
        let mut expected = [0; 32];
        self.sign(data, &mut expected);
        if blake3::Hash::from(expected) == <[u8; 32]>::try_from(signature).map_err(|_| quinn::crypto::CryptoError)? {
            Ok(())
        } else {
            Err(quinn::crypto::CryptoError)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;

    use quinn::ConnectionIdGenerator;
    use swimring_membership::Name;

    use super::super::tls::IdleTimeouts;
    use super::*;
    use crate::credentials::certs::{issue, make_authority};
    use crate::credentials::identity::Identity;
    use crate::os::system::OperatingSystem;

    fn identity() -> Identity {
        let site = std::env::temp_dir().join(format!("swimring-endpoint-{}", std::process::id()));
        let ca = site.join("ca");
        let node = site.join("node");
        make_authority(&Name::new("test").unwrap(), &ca).unwrap();
        issue(&ca, &Name::new("node").unwrap(), &[], 2, &node).unwrap();
        let identity = Identity::load(&node).unwrap();
        std::fs::remove_dir_all(&site).unwrap();
        identity
    }

    #[test]
    fn a_restarted_node_answers_unknown_connections_with_stateless_resets_at_once() {
        let system: Arc<dyn System> = Arc::new(OperatingSystem);
        let keys = TransportKeys::of(Class::Gossip, &[1; 32], &[0; 16]);
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let _within = runtime.enter();
        let socket = system.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = socket.local_addr();
        let tls = Tls::new(&identity(), IdleTimeouts::default(), Clock::new(Arc::clone(&system))).unwrap();
        let closed_ports = ClosedPorts::reporting_to(Clock::new(Arc::clone(&system)), |_, _| {});
        let _port = Port::open(Class::Gossip, socket, &system, tls, keys, None, closed_ports).unwrap();
        let peer = UdpSocket::bind("127.0.0.1:0").unwrap();
        peer.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
        let mut ids = IdGenerator { ids: keys.ids, system };
        // quinn would send one in 20 ms, and drop the others.
        for _ in 0..100 {
            peer.send_to(&[&[0x41], &*ids.generate_cid(), &[0; 60]].concat(), address).unwrap();
            peer.recv(&mut [0; 100]).expect("each packet is answered");
            std::thread::sleep(RESET_EVERY * 2);
        }
    }
}
