//! HTTP/2, gRPC and TLS at the door.

use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Body, Frame, Incoming};
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper::service::service_fn;
use hyper::{HeaderMap, Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::unbounded_channel;
use tokio::time::timeout;

use super::app::Held;
use super::routing::log_in;
use super::{Site, head, send};
use crate::harness::{Node, TIMEOUT, Testbed, http_request};

pub(super) const PREFACE: &str = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The kinds of frames.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
pub(super) const SETTINGS: u8 = 4;

async fn connect(address: Option<&String>) -> TcpStream {
    TcpStream::connect(address.expect("the node has this door")).await.expect("it accepts connections")
}

async fn speak_http2<B>(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> SendRequest<B>
where
    B: Body<Data = Bytes, Error = Infallible> + Send + Unpin + 'static,
{
    let (sender, connection) = handshake(TokioExecutor::new(), TokioIo::new(stream)).await.expect("it speaks HTTP/2");
    tokio::spawn(connection);
    sender
}

async fn soon<T>(event: impl Future<Output = T>) -> T {
    timeout(TIMEOUT, event).await.expect("it happens in time")
}

#[tokio::test]
async fn cookies_that_http2_has_split_find_their_session_and_arrive_as_one_field() {
    let site = Site::new(2, &["--session-cookie", "sid"]);
    let session = log_in(&site.nodes[1]);
    let (_, pin) = session.split_once("; ").unwrap();
    let mut client = speak_http2(connect(site.nodes[0].front.as_ref()).await).await;
    for cookies in [&["sid=1", pin, "theme=dark"][..], &["sid=1", "theme=dark"]] {
        let request = Request::post("http://shop.test/cart?a=b");
        let request = cookies.iter().fold(request, |request, cookie| request.header("cookie", *cookie));
        let answer = soon(client.send_request(request.body(Full::from("milk")).unwrap())).await.unwrap();
        assert_eq!(soon(answer.collect()).await.unwrap().to_bytes(), "milk");
        let seen = site.apps[usize::from(cookies.contains(&pin))].last_seen();
        assert_eq!((&*seen.line, seen.field("host")), ("POST /cart?a=b HTTP/1.1", Some("shop.test")));
        assert_eq!(seen.all("cookie"), ["sid=1; theme=dark"]);
    }
}

/// A frame of HTTP/2 with less than 256 bytes.
pub(super) fn frame(kind: u8, flags: u8, stream: u8, content: &[u8]) -> Vec<u8> {
    [&[0, 0, content.len() as u8, kind, flags, 0, 0, 0, stream], content].concat()
}

#[test]
fn an_upload_whose_stream_is_reset_never_arrives_as_if_it_were_complete() {
    let site = Site::near_and_far(&[]);
    // POST, http and / from the static table of HPACK, then the authority and one more field.
    let fields = b"\x83\x86\x84\x01\x09shop.test\x00\x06x-hold\x03yes";
    for door in &site.nodes {
        // NO_ERROR and CANCEL.
        for code in [0, 8].repeat(5) {
            let mut client = send(door, PREFACE);
            client
                .send([frame(SETTINGS, 0, 0, b""), frame(HEADERS, 4, 1, fields), frame(DATA, 0, 1, b"milk")].concat());
            let Held { request, mut wire } = site.apps[0].held();
            assert_eq!(wire.chunk().unwrap(), b"milk");
            client.send(frame(RESET, 0, 1, &[0, 0, 0, code]));
            assert!(wire.complete(request).is_none(), "after the code {code}");
        }
    }
}

/// An application with HTTP/2 that sends back each message and the trailers of a call.
async fn echo_calls(listener: TcpListener) {
    let echo = |request: Request<Incoming>| async {
        assert_eq!(request.headers()["te"], "trailers");
        Response::builder().header("content-type", "application/grpc").body(request.into_body())
    };
    while let Ok((stream, _)) = listener.accept().await {
        let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        tokio::spawn(server.serve_connection(TokioIo::new(stream), service_fn(echo)));
    }
}

async fn converse(door: &Node) {
    let (messages, mut sent) = unbounded_channel::<Result<Frame<Bytes>, Infallible>>();
    let body = StreamBody::new(futures_util::stream::poll_fn(move |context| sent.poll_recv(context)));
    let call = Request::post("http://shop.test/shop.Cart/Watch").header("content-type", "application/grpc");
    let call = call.header("te", "trailers").body(body).expect("the request is valid");
    let mut client = speak_http2(connect(door.front.as_ref()).await).await;
    let mut answer = client.send_request(call).await.expect("the door answers").into_body();
    let mut echo = async |frame| {
        messages.send(Ok(frame)).expect("the call runs");
        answer.frame().await.expect("the answer goes on").expect("it is not cut off")
    };
    for message in [&b"\0\0\0\0\x01a"[..], b"\0\0\0\0\x02bc"].map(Bytes::from) {
        assert_eq!(echo(Frame::data(message.clone())).await.data_ref(), Some(&message));
    }
    let trailers = HeaderMap::from_iter([(hyper::header::HeaderName::from_static("grpc-status"), 5.into())]);
    assert_eq!(echo(Frame::trailers(trailers.clone())).await.trailers_ref(), Some(&trailers));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_grpc_call_streams_in_both_directions_and_ends_with_its_trailers() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut site = Site::new(0, &[]);
    site.add_node(&["--app", &listener.local_addr().unwrap().to_string()]);
    tokio::spawn(echo_calls(listener));
    site.add_node(&[]);
    site.wait_for_health("a", "well");
    for door in &site.nodes {
        soon(async { tokio::join!(converse(door), converse(door)) }).await;
    }
}

/// Writes a certificate for `shop.test` and its key into one file. Returns its path, and roots that trust it.
fn issue_certificate(testbed: &Testbed) -> (String, RootCertStore) {
    let issued = rcgen::generate_simple_self_signed(["shop.test".to_owned()]).expect("a key can be made");
    let (file, mut roots) = (testbed.path_to("tls.pem"), RootCertStore::empty());
    std::fs::write(&file, issued.cert.pem() + &issued.signing_key.serialize_pem()).expect("the file is writable");
    roots.add(issued.cert.der().clone()).expect("the certificate is valid");
    (file, roots)
}

#[tokio::test]
async fn a_client_with_tls_chooses_its_version_of_http_and_one_without_is_told_so() {
    let mut site = Site::new(0, &[]);
    let (file, roots) = issue_certificate(&site.testbed);
    site.add_instance(&["--front-tls", "127.0.0.1:0", "--tls-cert", &file, "--tls-key", &file]);
    let address = site.nodes[0].front_tls.as_ref();
    let open = async |offered: &[&str]| {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
        let mut config = config.with_root_certificates(roots.clone()).with_no_client_auth();
        config.alpn_protocols = offered.iter().map(|name| name.as_bytes().into()).collect();
        let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
        soon(connector.connect("shop.test".try_into().unwrap(), connect(address).await)).await.unwrap()
    };

    let stream = open(&["http/1.1", "h2"]).await;
    assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
    let request = Request::get("https://shop.test/").body(Full::default()).unwrap();
    assert_eq!(soon(speak_http2(stream).await.send_request(request)).await.unwrap().headers()["x-instance"], "a");

    for offered in [&["http/1.1"][..], &[]] {
        let (mut stream, mut answer) = (open(offered).await, String::new());
        assert_eq!(stream.get_ref().1.alpn_protocol(), offered.first().map(|name| name.as_bytes()));
        stream.write_all(head("GET /", &["connection: close"]).as_bytes()).await.unwrap();
        soon(stream.read_to_string(&mut answer)).await.unwrap();
        assert!(answer.starts_with("HTTP/1.1 200 "), "{answer}");
    }

    let plain = std::net::TcpStream::connect(address.unwrap()).unwrap();
    assert_eq!(http_request(plain, "GET", "/", &[], b"").unwrap().status, 400);
    let seen = site.apps[0].seen();
    assert_eq!(seen.iter().map(|seen| seen.field("x-forwarded-proto")).collect::<Vec<_>>(), [Some("https"); 3]);
}
