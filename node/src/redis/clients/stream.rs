//! What differs between a client's connection with TLS and one without.

use std::io::ErrorKind;
use std::time::Duration;

use bytes::BytesMut;
use futures_util::FutureExt;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::coop::unconstrained;
use tokio::time::timeout;

use crate::transport::client_tls::TlsStream;

/// How long a client may take none of its answers.
pub(super) const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// The connection of a client.
pub(super) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {
    fn tcp(&self) -> &TcpStream;

    /// Reads what has arrived, without waiting. An error shows again when the next answer is sent.
    fn read_arrived(&mut self, input: &mut BytesMut);

    /// Passes answers to the system, all of them. Returns whether the client still takes them.
    fn send(&mut self, output: &[u8]) -> impl Future<Output = bool> + Send;

    /// Closes the connection without waiting.
    fn close(self);
}

impl Stream for TcpStream {
    fn tcp(&self) -> &TcpStream {
        self
    }

    fn read_arrived(&mut self, input: &mut BytesMut) {
        _ = self.try_read_buf(input);
    }

    async fn send(&mut self, mut output: &[u8]) -> bool {
        while !output.is_empty() {
            // Without a timer, if the client is ready to read.
            let written = match self.try_write(output) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => timeout(WRITE_TIMEOUT, self.write(output)).await,
                written => Ok(written),
            };
            match written {
                Ok(Ok(count)) if count > 0 => output = &output[count..],
                _ => return false,
            }
        }
        true
    }

    fn close(self) {}
}

impl Stream for TlsStream {
    fn tcp(&self) -> &TcpStream {
        self.get_ref().0
    }

    fn read_arrived(&mut self, input: &mut BytesMut) {
        // A task that has used up its budget would read nothing.
        _ = unconstrained(self.read_buf(input)).now_or_never();
    }

    async fn send(&mut self, mut output: &[u8]) -> bool {
        while !output.is_empty() {
            match timeout(WRITE_TIMEOUT, self.write(output)).await {
                Ok(Ok(count)) if count > 0 => output = &output[count..],
                _ => return false,
            }
        }
        matches!(timeout(WRITE_TIMEOUT, self.flush()).await, Ok(Ok(())))
    }

    fn close(mut self) {
        // Sends `close_notify`. Without it, clients report a TLS error instead of a closed connection.
        _ = unconstrained(self.shutdown()).now_or_never();
    }
}
