//! What differs between a client's connection with TLS and one without.

use std::time::Duration;

use bytes::BytesMut;
use futures_util::FutureExt;
use swimring_runtime::transport::client_tls::TlsStream;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::coop::unconstrained;

/// How long a client may neither take answers nor send commands.
pub(super) const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// The connection of a client.
pub(super) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {
    fn tcp(&self) -> &TcpStream;

    /// Reads what has arrived, without waiting. An error shows again when the next answer is sent.
    fn read_arrived(&mut self, input: &mut BytesMut);

    /// Passes as much of `output` to the system as it takes without waiting. Returns whether that was all.
    fn send_now(&mut self, output: &mut &[u8]) -> bool;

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

    fn send_now(&mut self, output: &mut &[u8]) -> bool {
        if let Ok(count) = self.try_write(output) {
            *output = &output[count..];
        }
        output.is_empty()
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

    fn send_now(&mut self, output: &mut &[u8]) -> bool {
        if let Some(Ok(count)) = unconstrained(self.write(output)).now_or_never() {
            *output = &output[count..];
        }
        output.is_empty() && matches!(unconstrained(self.flush()).now_or_never(), Some(Ok(())))
    }

    fn close(mut self) {
        // Sends `close_notify`. Without it, clients report a TLS error instead of a closed connection.
        _ = unconstrained(self.shutdown()).now_or_never();
    }
}
