//! Reads the header of the PROXY protocol, versions 1 and 2, with which a TCP load balancer names the client of a connection.

use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::time::Duration;

use proxy_header::{Error, ParseConfig, ProxyHeader};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

/// How long a load balancer may take for the header, from its first byte on.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The most that is read at once. Usual headers are shorter.
const READ_BYTES: usize = 512;
/// How a header of version 2 with the command `LOCAL` begins. The address family follows.
const LOCAL: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x20";
const UNSPECIFIED_FAMILY: u8 = 0;

/// Takes the header off the stream, and no byte more. Returns `None` if it names no client, as in a health check.
pub(super) async fn read_client(stream: &mut TcpStream) -> io::Result<Option<IpAddr>> {
    tokio::time::timeout(TIMEOUT, read_header(stream)).await?
}

async fn read_header(stream: &mut TcpStream) -> io::Result<Option<IpAddr>> {
    let config = ParseConfig { include_tlvs: false, allow_v1: true, allow_v2: true };
    // The parser bounds this: a header of version 2 has 64 KiB at most.
    let mut taken = Vec::new();
    let mut buffer = [0; READ_BYTES];
    loop {
        let peeked = stream.peek(&mut buffer).await?;
        if peeked == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        let before = taken.len();
        taken.extend_from_slice(&buffer[..peeked]);
        clear_family_of_local(&mut taken);
        match ProxyHeader::parse(&taken, config) {
            Ok((header, length)) => {
                stream.read_exact(&mut buffer[..length.saturating_sub(before)]).await?;
                return Ok(header.proxied_address().map(|address| address.source.ip().to_canonical()));
            }
            Err(Error::BufferTooShort) => stream.read_exact(&mut buffer[..peeked]).await?,
            Err(problem) => return Err(io::Error::new(ErrorKind::InvalidData, problem)),
        };
    }
}

/// The specification says to ignore the family of a `LOCAL` header, but the parser demands addresses of that family.
fn clear_family_of_local(header: &mut [u8]) {
    if header.starts_with(LOCAL)
        && let Some(family) = header.get_mut(LOCAL.len())
    {
        *family = UNSPECIFIED_FAMILY;
    }
}
