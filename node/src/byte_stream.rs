//! One type for all connections that carry HTTP. The compiler generates hyper's client or server again for each type.

use tokio::io::{AsyncRead, AsyncWrite};

/// A connection in both directions, to be used as `Box<dyn ByteStream>`.
pub(crate) trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for S {}
