//! One end of an HTTP/1 connection, for clients and applications. It sends exactly the bytes that a test gives it.

use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::fd::OwnedFd;

use super::{TIMEOUT, text};

/// A request or an answer.
#[derive(Clone, Debug, Default)]
pub(crate) struct Message {
    pub(crate) line: String,
    /// Zero in a request.
    pub(crate) status: u16,
    /// With names in lower case.
    pub(crate) headers: Vec<(String, String)>,
    /// The names of the headers as they were sent.
    pub(crate) names: Vec<String>,
    pub(crate) body: Vec<u8>,
    pub(crate) trailers: Vec<(String, String)>,
}

impl Message {
    pub(crate) fn all(&self, name: &str) -> Vec<&str> {
        self.headers.iter().filter(|(held, _)| held == name).map(|(_, value)| value.as_str()).collect()
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.all(name).first().copied()
    }

    /// The name of the instance that has answered.
    #[track_caller]
    pub(crate) fn instance(&self) -> &str {
        assert_eq!(self.status, 200, "{}", text(&self.body));
        self.header("x-instance").expect("an instance has answered")
    }

    /// The status, and what the proxy says of whether the request has run.
    pub(crate) fn outcome(&self) -> (u16, &str) {
        (self.status, self.header("x-swimring-outcome").unwrap_or_default())
    }
}

pub(crate) struct Wire(BufReader<TcpStream>);

impl Drop for Wire {
    fn drop(&mut self) {
        _ = self.stream().shutdown(Shutdown::Both);
    }
}

impl Wire {
    /// Also takes a Unix socket, which is read and written by the same system calls.
    pub(crate) fn new(socket: impl Into<OwnedFd>) -> Self {
        let stream = TcpStream::from(socket.into());
        _ = stream.set_nodelay(true);
        _ = stream.set_read_timeout(Some(TIMEOUT));
        _ = stream.set_write_timeout(Some(TIMEOUT));
        Self(BufReader::new(stream))
    }

    pub(crate) fn connect(address: &str) -> Self {
        Self::new(TcpStream::connect(address).expect("the server accepts connections"))
    }

    pub(crate) fn stream(&self) -> &TcpStream {
        self.0.get_ref()
    }

    #[track_caller]
    pub(crate) fn send(&mut self, bytes: impl AsRef<[u8]>) {
        self.stream().write_all(bytes.as_ref()).expect("the other end takes the bytes");
    }

    #[track_caller]
    pub(crate) fn send_chunk(&mut self, chunk: &str) {
        self.send(format!("{:x}\r\n{chunk}\r\n", chunk.len()));
    }

    /// The next bytes. `None` if the connection ends before them.
    #[track_caller]
    pub(crate) fn bytes(&mut self, count: usize) -> Option<Vec<u8>> {
        let mut bytes = vec![0; count];
        unless_ended(self.0.read_exact(&mut bytes)).map(|()| bytes)
    }

    /// Waits for the next byte, and says whether the connection has ended instead.
    #[track_caller]
    pub(crate) fn ends(&mut self) -> bool {
        unless_ended(self.0.fill_buf()).is_none_or(<[u8]>::is_empty)
    }

    /// All bytes until the connection ends.
    #[track_caller]
    pub(crate) fn rest(&mut self) -> String {
        let mut rest = Vec::new();
        unless_ended(self.0.read_to_end(&mut rest));
        text(&rest)
    }

    #[track_caller]
    fn line(&mut self) -> Option<String> {
        let mut line = Vec::new();
        unless_ended(self.0.read_until(b'\n', &mut line))?;
        line.strip_suffix(b"\r\n").map(text)
    }

    fn headers(&mut self) -> Option<Vec<(String, String)>> {
        let mut headers = Vec::new();
        while let Some((name, value)) = self.line()?.split_once(':') {
            headers.push((name.to_owned(), value.trim().to_owned()));
        }
        Some(headers)
    }

    /// The next message without its body. `None` if the connection ends first.
    #[track_caller]
    pub(crate) fn head(&mut self) -> Option<Message> {
        let line = self.line()?;
        let headers = self.headers()?;
        let names = headers.iter().map(|(name, _)| name.clone()).collect();
        let headers = headers.into_iter().map(|(name, value)| (name.to_lowercase(), value)).collect();
        let status = line.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or(0);
        Some(Message { line, status, headers, names, ..Message::default() })
    }

    /// The next chunk of a body. The last one is empty, and trailers follow it. `None` if the body is cut off.
    #[track_caller]
    pub(crate) fn chunk(&mut self) -> Option<Vec<u8>> {
        let size = usize::from_str_radix(&self.line()?, 16).expect("a chunk begins with its size");
        let chunk = self.bytes(size)?;
        (size == 0 || self.line()?.is_empty()).then_some(chunk)
    }

    /// Adds its body to a head. `None` if the body is cut off.
    #[track_caller]
    pub(crate) fn complete(&mut self, mut message: Message) -> Option<Message> {
        if message.header("transfer-encoding").is_none() {
            let length = message.header("content-length").map_or(0, |length| length.parse().expect("it is a number"));
            return Some(Message { body: self.bytes(length)?, ..message });
        }
        loop {
            let chunk = self.chunk()?;
            if chunk.is_empty() {
                break;
            }
            message.body.extend(chunk);
        }
        Some(Message { trailers: self.headers()?, ..message })
    }

    #[track_caller]
    pub(crate) fn message(&mut self) -> Message {
        let head = self.head().expect("a message arrives");
        self.complete(head).expect("its body is complete")
    }

    /// Like [`http_request`], without a body. The server has to answer.
    #[track_caller]
    pub(crate) fn request(address: &str, method: &str, path: &str, headers: &[(&str, &str)]) -> Message {
        let stream = TcpStream::connect(address).expect("the server accepts connections");
        http_request(stream, method, path, headers, b"").expect("the server answers")
    }
}

/// Sends one request, to `localhost` unless a header names another host. The body of the response is all that arrives
/// until the connection ends. Returns `None` if there is no response.
pub(crate) fn http_request(
    socket: impl Into<OwnedFd>,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> Option<Message> {
    let mut head = format!("{method} {path} HTTP/1.1\r\nconnection: close\r\ncontent-length: {}\r\n", body.len());
    if !headers.iter().any(|(name, _)| *name == "host") {
        head += "host: localhost\r\n";
    }
    for (name, value) in headers {
        head += &format!("{name}: {value}\r\n");
    }
    let mut wire = Wire::new(socket);
    wire.stream().write_all((head + "\r\n").as_bytes()).ok()?;
    // The server may refuse the body and close before it has read all of it.
    _ = wire.stream().write_all(body);
    let mut response = wire.head()?;
    unless_ended(wire.0.read_to_end(&mut response.body));
    Some(response)
}

/// `None` if the connection has ended. A timeout fails the test.
#[track_caller]
fn unless_ended<T>(read: std::io::Result<T>) -> Option<T> {
    let is_silent = read.as_ref().is_err_and(|problem| problem.kind() == ErrorKind::WouldBlock);
    assert!(!is_silent, "nothing has arrived for {TIMEOUT:?}");
    read.ok()
}
