//! Redis clients with TLS at real nodes, and the renewal of their certificate.

use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

use rcgen::{CertificateParams, KeyPair};
use rustix::process::Signal;
use rustls::pki_types::CertificateDer;
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned, SupportedProtocolVersion};

use crate::client_ports::pass;
use crate::harness::redis::{RedisClient, talk};
use crate::harness::{Node, TIMEOUT, Testbed, eventually, text, wait_until};
use crate::identities::utf16;

/// A self-signed certificate for `localhost`, and its key.
pub(crate) struct Issued {
    der: CertificateDer<'static>,
    pub(crate) pem: String,
    pub(crate) key: String,
}

impl Issued {
    pub(crate) fn new() -> Self {
        Self::valid_for(3_600)
    }

    fn valid_for(seconds: i64) -> Self {
        let key = KeyPair::generate().expect("a key can be made");
        let mut params = CertificateParams::new(["localhost".to_owned()]).expect("the name is valid");
        params.not_after = time::OffsetDateTime::now_utc() + time::Duration::seconds(seconds);
        let certificate = params.self_signed(&key).expect("the key can sign");
        Self { der: certificate.der().clone(), pem: certificate.pem(), key: key.serialize_pem() }
    }

    /// The configuration of a client that trusts only this certificate.
    pub(crate) fn client_config(&self, versions: &[&'static SupportedProtocolVersion]) -> ClientConfig {
        let mut roots = RootCertStore::empty();
        roots.add(self.der.clone()).expect("the certificate is valid");
        let provider = Arc::new(swimring_runtime::transport::crypto::provider());
        let builder = ClientConfig::builder_with_provider(provider).with_protocol_versions(versions);
        builder.expect("ring has these versions").with_root_certificates(roots).with_no_client_auth()
    }

    fn install(&self, testbed: &Testbed) {
        testbed.write("tls.crt", &self.pem);
        testbed.write("tls.key", &self.key);
    }
}

/// A testbed with a certificate in `tls.crt` and `tls.key`.
fn prepare() -> (Testbed, Issued) {
    let testbed = Testbed::new();
    let issued = Issued::new();
    issued.install(&testbed);
    (testbed, issued)
}

fn start(testbed: &Testbed, more: &[&str]) -> Node {
    let chain = testbed.path_to("tls.crt");
    let key = testbed.path_to("tls.key");
    let options = [&["--redis-tls", "127.0.0.1:0", "--tls-cert", &chain, "--tls-key", &key], more].concat();
    let [node] = testbed.cluster(&options);
    node
}

fn connect_plain(node: &Node) -> RedisClient {
    RedisClient::connect(node.redis_tls.as_ref().expect("it serves TLS")).expect("it listens")
}

type TlsClient = RedisClient<StreamOwned<ClientConnection, TcpStream>>;

/// Returns `None` if the node does not show the `trusted` certificate.
fn connect(node: &Node, trusted: &Issued, version: &'static SupportedProtocolVersion) -> Option<TlsClient> {
    let config = trusted.client_config(&[version]);
    let name = "localhost".try_into().expect("the name is valid");
    let mut tls = ClientConnection::new(Arc::new(config), name).expect("the configuration is valid");
    let mut stream = connect_plain(node).into_stream();
    tls.complete_io(&mut stream).ok()?;
    Some(RedisClient::over(StreamOwned::new(tls, stream)))
}

#[test]
fn clients_with_and_without_tls_share_keys_and_one_list() {
    let (testbed, issued) = prepare();
    let a = start(&testbed, &["--redis", "127.0.0.1:0"]);
    let _stalled_handshake = connect_plain(&a);
    let large = "0123456789".repeat(1 << 20);
    for version in [&TLS12, &TLS13] {
        let mut client = connect(&a, &issued, version).expect("the handshake succeeds");
        assert_eq!(client.ask(&["SET", "large", &large]), "+OK");
        assert_eq!(client.ask(&["GET", "large"]), format!("${}", large.len()));
        assert!(client.lines(1) == large);
        assert_eq!(client.ask(&["CLIENT", "SETNAME", "secure"]), "+OK");
        let seen = talk(&a, "DEL large\nCLIENT LIST");
        assert!(seen.starts_with(":1 ") && seen.contains(" name=secure "), "{seen}");
        assert_eq!(client.ask(&["QUIT"]), "+OK");
        assert_eq!(client.rest(), "");
    }
}

#[test]
fn the_node_ends_connections_with_close_notify() {
    let (testbed, issued) = prepare();
    let mut a = start(&testbed, &[]);
    let connect = || connect(&a, &issued, &TLS13).expect("the handshake succeeds");
    let mut excessive = connect();
    let mut idle = connect();
    let _stalled_handshake = connect_plain(&a);
    assert!(excessive.ask(&["SET", "long", &"x".repeat(20 << 20)]).starts_with("-ERR Protocol error"));
    assert_eq!(excessive.rest(), "");
    assert_eq!(idle.ask(&["PING"]), "+PONG");
    a.signal(Signal::TERM);
    assert_eq!(idle.rest(), "");
    assert_eq!(a.wait_for_exit(), Some(0));
    assert!(!a.log().contains("have not taken their answers"), "a handshake delays the end: {}", a.log());
}

#[test]
fn a_renewed_certificate_is_used_while_old_connections_go_on() {
    let (testbed, old) = prepare();
    let a = start(&testbed, &[]);
    let mut early = connect(&a, &old, &TLS13).expect("the handshake succeeds");
    assert_eq!(early.ask(&["SET", "k", "1"]), "+OK");
    // One file in UTF-16 with the key and a chain in the wrong order, swapped in behind symbolic links.
    let new = Issued::new();
    let all = format!("{}{}{}", new.key, Issued::new().pem, new.pem).replace('\n', "\r\n");
    testbed.write("all.pem", utf16(&all));
    for file in ["tls.crt", "tls.key"] {
        std::os::unix::fs::symlink("all.pem", testbed.path.join("link")).expect("a link can be made");
        std::fs::rename(testbed.path.join("link"), testbed.path.join(file)).expect("the link can be renamed");
    }
    let mut late = eventually("the new certificate", TIMEOUT, || connect(&a, &new, &TLS13));
    assert_eq!(late.ask(&["INCR", "k"]), ":2");
    assert_eq!(early.ask(&["INCR", "k"]), ":3");
}

#[test]
#[ignore = "slow"]
fn a_broken_renewal_keeps_the_old_certificate() {
    let (testbed, old) = prepare();
    let a = start(&testbed, &[]);
    let new = Issued::new();
    for (file, content, cause) in [("tls.crt", &*new.pem, "does not match"), ("tls.key", &new.key[..100], "cut off")] {
        testbed.write(file, content);
        a.wait_for_log(cause);
        assert_eq!(connect(&a, &old, &TLS13).expect("the old certificate stays").ask(&["PING"]), "+PONG");
    }
    new.install(&testbed);
    eventually("the new certificate", TIMEOUT, || connect(&a, &new, &TLS13));
    assert!(!a.log().contains(&new.key[60..90]), "{}", a.log());
}

#[test]
#[ignore = "slow"]
fn an_expired_certificate_and_a_missing_file_are_logged_once_each() {
    let (testbed, _) = prepare();
    Issued::valid_for(-60).install(&testbed);
    let a = start(&testbed, &[]);
    a.wait_for_log("has expired");
    // The node reads the files several times before the next certificate expires.
    Issued::valid_for(6).install(&testbed);
    a.wait_for_log("was read again");
    std::fs::remove_file(testbed.path.join("tls.key")).expect("the file exists");
    a.wait_for_log("keeps its current certificate");
    wait_until("the second expiry", || a.log().matches("has expired").count() == 2);
    assert_eq!(a.log().matches("keeps its current certificate").count(), 1, "{}", a.log());
}

#[test]
fn a_client_without_tls_is_told_so_and_logged_once() {
    let (testbed, issued) = prepare();
    let a = start(&testbed, &[]);
    for _ in 0..3 {
        let mut client = connect_plain(&a);
        client.send("AUTH hunter2\r\n");
        let answer = client.rest();
        assert!(answer.starts_with("-ERR") && answer.contains("rediss://"), "{answer}");
    }
    assert!(connect(&a, &Issued::new(), &TLS13).is_none());
    a.wait_for_log("trusts the certificate");
    assert!(a.log().matches("does not use TLS").count() == 1 && !a.log().contains("hunter2"), "{}", a.log());
    assert!(connect(&a, &issued, &TLS13).is_some());
}

#[test]
fn a_passed_socket_serves_tls_with_files_from_variables_and_the_configuration() {
    let (testbed, issued) = prepare();
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    testbed.write("a.toml", format!("tls-cert = {:?}\nredis-password = \"pw\"", testbed.path_to("tls.crt")));
    let mut command = pass(&listener, &testbed.node_command("a", "a", &[], &["--config", &testbed.path_to("a.toml")]));
    command.env("LISTEN_FDNAMES", "redis-tls").env("SWIMRING_TLS_KEY", testbed.path_to("tls.key"));
    let a = testbed.spawn("a", command);
    assert_eq!(a.redis, None);
    assert_eq!(a.redis_tls, listener.local_addr().ok().map(|address| address.to_string()));
    let mut client = connect(&a, &issued, &TLS13).expect("the handshake succeeds");
    assert!(client.ask(&["GET", "k"]).starts_with("-NOAUTH"));
    assert_eq!(client.ask(&["AUTH", "pw"]), "+OK");
}

#[test]
fn wrong_options_and_files_are_named_with_the_way_out() {
    let (testbed, issued) = prepare();
    testbed.write("other.key", Issued::new().key);
    testbed.write("locked.key", issued.key.replace("PRIVATE", "ENCRYPTED PRIVATE"));
    testbed.write("damaged.key", issued.key.replace('\n', " ").replacen("KEY-----", "KEY", 1));
    testbed.write("tls.der", &issued.der);
    let local = "127.0.0.1:0";
    for (address, chain, key, expected) in [
        (local, "", "", "needs both --tls-cert and --tls-key"),
        (local, "tls.crt", "", "needs both --tls-cert and --tls-key"),
        ("", "tls.crt", "tls.key", "without --redis-tls"),
        ("0.0.0.0:0", "tls.crt", "tls.key", "SWIMRING_REDIS_PASSWORD"),
        (local, "tls.key", "tls.crt", "swap"),
        (local, "tls.crt", "other.key", "does not match"),
        (local, "tls.crt", "locked.key", "passphrase"),
        (local, "tls.crt", "damaged.key", "damaged"),
        (local, "tls.der", "tls.key", "-inform der"),
        (local, "missing.crt", "tls.key", "missing.crt"),
        (local, "tls.crt", &*issued.key, "write it to a file"),
    ] {
        let mut command = testbed.node_command("a", "a", &[], &["--until-stdin-closes"]);
        command.envs([("SWIMRING_REDIS_TLS", address), ("SWIMRING_TLS_CERT", chain), ("SWIMRING_TLS_KEY", key)]);
        let output = command.current_dir(&testbed.path).output().expect("the command runs");
        let said = text(&output.stderr);
        assert!(!output.status.success() && said.contains(expected), "{expected}: {said}");
        assert!(!said.contains(&issued.key[60..90]), "{said}");
    }
    let as_text = ["--redis-tls", "127.0.0.1:0", "--tls-cert", &issued.key, "--tls-key", &issued.key];
    let said = text(&testbed.node_command("a", "a", &[], &as_text).output().expect("the command runs").stderr);
    assert!(said.contains("write it to a file") && !said.contains(&issued.key[60..90]), "{said}");
}
