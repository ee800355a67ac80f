//! What differs between a client's connection with TLS, one without, and one in memory.

use std::io::IoSlice;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use futures_util::FutureExt;
use swimring_runtime::client_sockets::client_tcp;
use swimring_runtime::client_sockets::client_tls::TlsStream;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, Interest};
use tokio::net::TcpStream;
use tokio::task::coop::unconstrained;

use super::in_memory::Pipe;
use super::output::Output;

/// How long a client may neither take answers nor send commands.
pub(super) const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// The connection of a client.
pub(super) trait Stream: AsyncRead + AsyncWrite + Unpin + Send + Sized {
    fn socket(&self) -> Socket<'_>;

    /// Reads what has arrived, without waiting. An error shows again when the next answer is sent.
    fn read_arrived(&mut self, input: &mut BytesMut) {
        // A task that has used up its budget would read nothing.
        _ = unconstrained(self.read_buf(input)).now_or_never();
    }

    /// Passes as much of `output` to the system as it takes without waiting. Returns whether that was all.
    fn send_now(&mut self, output: &mut Output) -> bool {
        // An error shows again when the rest is sent.
        _ = unconstrained(self.write_buf(output)).now_or_never();
        !output.has_remaining() && matches!(unconstrained(self.flush()).now_or_never(), Some(Ok(())))
    }

    /// Closes the connection without waiting.
    fn close(self) {}
}

/// What carries the bytes of a [`Stream`].
#[derive(Copy, Clone)]
pub(super) enum Socket<'a> {
    Tcp(&'a TcpStream),
    InMemory(&'a Pipe),
}

impl<'a> Socket<'a> {
    pub(super) fn tcp(self) -> Option<&'a TcpStream> {
        match self {
            Self::Tcp(socket) => Some(socket),
            Self::InMemory(_) => None,
        }
    }

    /// Whether the system has reported that the client has closed its side. That takes no system call.
    pub(super) fn is_closed(self) -> bool {
        match self {
            Self::Tcp(socket) => {
                matches!(socket.ready(Interest::READABLE).now_or_never(), Some(Ok(ready)) if ready.is_read_closed())
            }
            Self::InMemory(pipe) => pipe.has_peer_closed(),
        }
    }

    /// See [`client_tcp::send_with_end`].
    pub(super) fn send_with_end(self) {
        if let Some(socket) = self.tcp() {
            client_tcp::send_with_end(socket);
        }
    }
}

impl Stream for TcpStream {
    fn socket(&self) -> Socket<'_> {
        Socket::Tcp(self)
    }

    fn read_arrived(&mut self, input: &mut BytesMut) {
        _ = self.try_read_buf(input);
    }

    fn send_now(&mut self, output: &mut Output) -> bool {
        let written = if output.chunk().len() == output.remaining() {
            self.try_write(output.chunk())
        } else {
            let mut slices = [IoSlice::new(&[]); 16];
            let count = output.chunks_vectored(&mut slices);
            self.try_write_vectored(&slices[..count])
        };
        output.advance(written.unwrap_or(0));
        !output.has_remaining()
    }
}

impl Stream for TlsStream {
    fn socket(&self) -> Socket<'_> {
        Socket::Tcp(self.get_ref().0)
    }

    fn close(mut self) {
        // Sends `close_notify`. Without it, clients report a TLS error instead of a closed connection.
        _ = unconstrained(self.shutdown()).now_or_never();
    }
}

impl Stream for Pipe {
    fn socket(&self) -> Socket<'_> {
        Socket::InMemory(self)
    }
}
