//! Sends a last response on HTTP connections that a server does not serve.
//!
//! The request is read to its end: closing the connection earlier would reset it, and the client might lose the response.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use swimring_runtime::spawning::spawn;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::Semaphore;

/// How long a refused connection stays open at most.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Most bytes read of its request: more than the largest value.
const REQUEST_BYTES_MAX: u64 = 17 << 20;
/// Most refused connections that are open at the same time.
const OPEN_MAX: usize = 256;

/// The refused connections of one server.
pub(crate) struct Refusals {
    permits: Arc<Semaphore>,
}

impl Refusals {
    pub(crate) fn new() -> Self {
        Self { permits: Arc::new(Semaphore::new(OPEN_MAX)) }
    }

    /// Sends `response` and closes the connection, in a task. Returns the connection if too many are open already.
    pub(crate) fn try_send<S>(&self, mut stream: S, response: &'static [u8]) -> Result<(), S>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() else { return Err(stream) };
        let responding = async move {
            let _permit = permit;
            stream.write_all(response).await?;
            stream.shutdown().await?;
            tokio::io::copy(&mut stream.take(REQUEST_BYTES_MAX), &mut tokio::io::sink()).await
        };
        // An error concerns only this client.
        spawn(tokio::time::timeout(TIMEOUT, responding).map(drop));
        Ok(())
    }
}
