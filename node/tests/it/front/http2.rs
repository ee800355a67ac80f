//! HTTP/2, gRPC and TLS at the proxy.

use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Body, Frame, Incoming};
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper::service::service_fn;
use hyper::{HeaderMap, Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustix::process::Signal;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use super::app::{HOLD, Held};
use super::routing::log_in;
use super::{Site, head, send};
use crate::harness::http::Wire;
use crate::harness::{Node, in_time};
use crate::redis_tls::Issued;

pub(super) const PREFACE: &str = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// POST, http and / from the static table of HPACK, then the authority and [`HOLD`].
pub(super) const HELD_POST: &[u8] = b"\x83\x86\x84\x01\x09shop.test\x00\x06x-hold\x03yes";
/// The kinds of frames.
pub(super) const DATA: u8 = 0;
pub(super) const HEADERS: u8 = 1;
const RESET: u8 = 3;
pub(super) const SETTINGS: u8 = 4;

async fn connect(address: Option<&String>) -> TcpStream {
    TcpStream::connect(address.expect("the node has this listener")).await.expect("it accepts connections")
}

async fn speak_http2<B>(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> SendRequest<B>
where
    B: Body<Data = Bytes, Error = Infallible> + Send + Unpin + 'static,
{
    let (sender, connection) = handshake(TokioExecutor::new(), TokioIo::new(stream)).await.expect("it speaks HTTP/2");
    tokio::spawn(connection);
    sender
}

#[tokio::test]
async fn cookies_that_http2_has_split_find_their_session_and_arrive_as_one_header() {
    let site = Site::new(2, &["--session-cookie", "sid"]);
    let session = log_in(&site.nodes[1]);
    let (_, pin) = session.split_once("; ").unwrap();
    let mut client = speak_http2(connect(site.nodes[0].front.as_ref()).await).await;
    for cookies in [&["sid=1", pin, "theme=dark"][..], &["sid=1", "theme=dark"]] {
        let request = Request::post("http://shop.test/cart?a=b");
        let request = cookies.iter().fold(request, |request, cookie| request.header("cookie", *cookie));
        let answer = in_time(client.send_request(request.body(Full::from("milk")).unwrap())).await.unwrap();
        assert_eq!(in_time(answer.collect()).await.unwrap().to_bytes(), "milk");
        let seen = site.apps[1].last_seen();
        assert_eq!(seen.line, "POST /cart?a=b HTTP/1.1");
        assert_eq!(seen.header("host"), Some("shop.test"));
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
    for proxy in &site.nodes {
        // NO_ERROR and CANCEL.
        for code in [0, 8].repeat(5) {
            let mut client = send(proxy, PREFACE);
            client.send(
                [frame(SETTINGS, 0, 0, b""), frame(HEADERS, 4, 1, HELD_POST), frame(DATA, 0, 1, b"milk")].concat(),
            );
            let Held { request, mut wire } = site.apps[0].held();
            assert_eq!(wire.chunk().unwrap(), b"milk");
            client.send(frame(RESET, 0, 1, &[0, 0, 0, code]));
            assert!(wire.complete(request).is_none(), "after the code {code}");
        }
    }
}

/// Reads frames until one of this kind arrives for this stream. Returns its content.
fn next_frame(client: &mut Wire, kind: u8, stream: u8) -> Vec<u8> {
    loop {
        let head = client.bytes(9).expect("the connection stays open");
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
        let content = client.bytes(length as usize).expect("the frame is complete");
        if head[3] == kind && head[8] == stream {
            return content;
        }
    }
}

#[test]
fn a_client_may_cancel_all_its_requests_at_once() {
    let site = Site::new(1, &[]);
    // GET, http and / from the static table of HPACK, then the authority.
    let get = |stream| frame(HEADERS, 5, stream, b"\x82\x86\x84\x01\x09shop.test");
    let cancelled = (1..200).step_by(2).flat_map(|stream| [get(stream), frame(RESET, 0, stream, &[0, 0, 0, 8])]);
    let frames = [vec![frame(SETTINGS, 0, 0, b"")], cancelled.collect(), vec![get(201)]].concat();
    let mut client = send(&site.nodes[0], [PREFACE.as_bytes(), &frames.concat()].concat());
    // The status 200.
    assert_eq!(next_frame(&mut client, HEADERS, 201)[0], 0x88);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn uploads_that_their_instance_does_not_read_leave_other_requests_alone() {
    let site = Site::near_and_far(&[]);
    let (name, value) = HOLD.split_once(": ").unwrap();
    let endless = Bytes::from(vec![0; 64 << 20]);
    let large = Bytes::from(vec![1; 16 << 20]);
    for proxy in &site.nodes {
        let mut client = speak_http2(connect(proxy.front.as_ref()).await).await;
        let post = || Request::post("http://shop.test/");
        let mut stall = || client.send_request(post().header(name, value).body(Full::new(endless.clone())).unwrap());
        let _stalled: Vec<_> = (0..5).map(|_| (stall(), site.apps[0].held())).collect();
        let answer = in_time(client.send_request(post().body(Full::new(large.clone())).unwrap())).await.unwrap();
        assert!(in_time(answer.collect()).await.unwrap().to_bytes() == large);
    }
}

#[tokio::test]
async fn a_request_over_http2_inherits_no_login() {
    let site = Site::new(1, &[]);
    let mut client = speak_http2(connect(site.nodes[0].front.as_ref()).await).await;
    let mut connection_of = async |name| {
        let request = Request::get("http://shop.test/").header(name, "NTLM dXNlcg==").body(Full::default()).unwrap();
        in_time(client.send_request(request)).await.unwrap().headers()["x-connection"].clone()
    };
    let own = connection_of("authorization").await;
    assert_ne!(connection_of("x-other").await, own);
    assert_ne!(connection_of("authorization").await, own, "the next stream may be another user's");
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

/// Sends the frames of a call.
type Frames = UnboundedSender<Result<Frame<Bytes>, Infallible>>;

async fn begin_call(proxy: &Node) -> (Frames, Incoming) {
    let (messages, mut sent) = unbounded_channel::<Result<Frame<Bytes>, Infallible>>();
    let body = StreamBody::new(futures_util::stream::poll_fn(move |context| sent.poll_recv(context)));
    let call = Request::post("http://shop.test/shop.Cart/Watch").header("content-type", "application/grpc");
    let call = call.header("te", "trailers").body(body).expect("the request is valid");
    let mut client = speak_http2(connect(proxy.front.as_ref()).await).await;
    (messages, client.send_request(call).await.expect("the proxy answers").into_body())
}

async fn converse(proxy: &Node) {
    let (messages, mut answer) = begin_call(proxy).await;
    let mut echo = async |frame| {
        messages.send(Ok(frame)).expect("the call runs");
        answer.frame().await.expect("the answer continues").expect("it is not cut off")
    };
    for message in [&b"\0\0\0\0\x01a"[..], b"\0\0\0\0\x02bc"].map(Bytes::from) {
        assert_eq!(echo(Frame::data(message.clone())).await.data_ref(), Some(&message));
    }
    let trailers = HeaderMap::from_iter([(hyper::header::HeaderName::from_static("grpc-status"), 5.into())]);
    assert_eq!(echo(Frame::trailers(trailers.clone())).await.trailers_ref(), Some(&trailers));
}

/// One instance of [`echo_calls`], and two proxies.
async fn grpc_site(options: &[&str]) -> Site {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let mut site = Site::new(0, options);
    site.add_node(&["--app", &listener.local_addr().expect("it is bound").to_string()]);
    tokio::spawn(echo_calls(listener));
    site.add_node(&[]);
    site.wait_for_health("a", "well");
    site
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_grpc_call_streams_in_both_directions_and_ends_with_its_trailers() {
    let site = grpc_site(&[]).await;
    for proxy in &site.nodes {
        in_time(async { tokio::join!(converse(proxy), converse(proxy)) }).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_grpc_call_whose_answer_is_not_read_leaves_other_calls_alone() {
    let site = grpc_site(&[]).await;
    let message = Bytes::from([&[0, 4, 0, 0, 0][..], &vec![0; 64 << 20]].concat());
    for proxy in &site.nodes {
        let (stalled, _unread) = in_time(begin_call(proxy)).await;
        stalled.send(Ok(Frame::data(message.clone()))).unwrap();
        let (other, mut answer) = in_time(begin_call(proxy)).await;
        let mut left = 16 << 20;
        other.send(Ok(Frame::data(message.slice(..left)))).unwrap();
        while left > 0 {
            left -= in_time(answer.frame()).await.unwrap().unwrap().into_data().unwrap().len();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn a_grpc_stream_ends_as_unavailable_when_its_instance_leaves_or_its_node_dies() {
    for (signal, proxies) in [(Signal::TERM, 0..2), (Signal::KILL, 1..2)] {
        let site = grpc_site(&["--drain", "1"]).await;
        let calls = in_time(futures_util::future::join_all(site.nodes[proxies].iter().map(begin_call))).await;
        site.nodes[0].signal(signal);
        for (_messages, answer) in calls {
            assert_eq!(in_time(answer.collect()).await.unwrap().trailers().unwrap()["grpc-status"], "14");
        }
    }
}

#[tokio::test]
async fn a_client_with_tls_chooses_its_version_of_http_and_one_without_is_told_so() {
    let mut site = Site::new(0, &[]);
    let issued = Issued::new();
    let file = site.testbed.write("tls.pem", format!("{}{}", issued.pem, issued.key));
    site.add_instance(&["--front-tls", "127.0.0.1:0", "--tls-cert", &file, "--tls-key", &file]);
    let address = site.nodes[0].front_tls.as_ref();
    let open = async |offered: &[&str]| {
        let mut config = issued.client_config(rustls::DEFAULT_VERSIONS);
        config.alpn_protocols = offered.iter().map(|name| name.as_bytes().into()).collect();
        let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
        in_time(connector.connect("localhost".try_into().unwrap(), connect(address).await)).await.unwrap()
    };

    let stream = open(&["http/1.1", "h2"]).await;
    assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
    let request = Request::get("https://shop.test/").body(Full::default()).unwrap();
    assert_eq!(in_time(speak_http2(stream).await.send_request(request)).await.unwrap().headers()["x-instance"], "a");

    for offered in [&["http/1.1"][..], &[]] {
        let mut stream = open(offered).await;
        let mut answer = String::new();
        assert_eq!(stream.get_ref().1.alpn_protocol(), offered.first().map(|name| name.as_bytes()));
        stream.write_all(head("GET /", &["connection: close"]).as_bytes()).await.unwrap();
        in_time(stream.read_to_string(&mut answer)).await.unwrap();
        assert!(answer.starts_with("HTTP/1.1 200 "), "{answer}");
    }

    assert_eq!(Wire::request(address.unwrap(), "GET", "/", &[]).status, 400);
    let seen = site.apps[0].seen();
    assert_eq!(seen.iter().map(|seen| seen.header("x-forwarded-proto")).collect::<Vec<_>>(), [Some("https"); 3]);
}
