//! Relays the bytes of a WebSocket, and closes it gracefully when it has to move.

use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy, sink, split};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// A close frame with the code 1012, "service restart": the client may connect again.
const CLOSE: [u8; 4] = [0x88, 2, 0x03, 0xf4];
/// How long one end may take to close after the other has.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// An application may drop its socket because of a move that this node learns of a little later. The client then still gets `CLOSE`.
const MOVE_KNOWN_WITHIN: Duration = Duration::from_millis(250);
const BUFFER_BYTES: usize = 8 << 10;

/// Where the frames of the application begin and end (RFC 6455, section 5.2). Their content stays unread.
#[derive(Debug, Default)]
struct Frames {
    /// The part of the current frame's header that has arrived.
    header: Vec<u8>,
    /// How many bytes of its payload are still to come.
    left: u64,
    has_closed: bool,
}

impl Frames {
    fn is_between(&self) -> bool {
        self.header.is_empty() && self.left == 0
    }

    /// Advances over `bytes`, and returns how many it has consumed. With `stops`, it stops at the end of the current frame.
    fn follow(&mut self, bytes: &[u8], stops: bool) -> usize {
        let mut at = 0;
        while at < bytes.len() && !(stops && self.is_between()) {
            let skipped = self.left.min((bytes.len() - at) as u64);
            if skipped == 0 {
                self.header.push(bytes[at]);
                self.parse_header();
            }
            self.left -= skipped;
            at += skipped.max(1) as usize;
        }
        at
    }

    /// Does nothing until the header is complete.
    fn parse_header(&mut self) {
        let [first, second, rest @ ..] = &self.header[..] else { return };
        let length = match (second & 0x7f, rest) {
            (126, [_, _]) | (127, [_, _, _, _, _, _, _, _]) => {
                rest.iter().fold(0, |length, byte| length << 8 | u64::from(*byte))
            }
            (126 | 127, _) => return,
            (length, _) => length.into(),
        };
        self.has_closed |= first & 0x0f == 8;
        // A server does not mask its frames. If it does, the key counts as content.
        self.left = length.saturating_add(if second & 0x80 == 0 { 0 } else { 4 });
        self.header.clear();
    }
}

/// Runs until one end has closed. After `ending`, the client gets a close frame as soon as the current frame is complete, or is cut off
/// after `drain`. The client's reply to that frame tells the application.
pub(crate) async fn relay(
    client: impl AsyncRead + AsyncWrite,
    application: impl AsyncRead + AsyncWrite,
    ending: impl Future<Output = ()>,
    drain: Duration,
) {
    let (mut from_client, mut to_client) = split(client);
    let (mut from_app, mut to_app) = split(application);
    let has_to_end = CancellationToken::new();
    let downwards = async {
        let mut frames = Frames::default();
        let mut buffer = vec![0; BUFFER_BYTES];
        while !(has_to_end.is_cancelled() && frames.is_between()) {
            let count = tokio::select! {
                biased;
                count = from_app.read(&mut buffer) => count.unwrap_or(0),
                () = has_to_end.cancelled(), if frames.is_between() => break,
            };
            if count == 0 {
                let is_open = frames.is_between() && !frames.has_closed;
                is_open.then(|| timeout(MOVE_KNOWN_WITHIN, has_to_end.cancelled()))?.await.ok()?;
                break;
            }
            let count = frames.follow(&buffer[..count], has_to_end.is_cancelled());
            to_client.write_all(&buffer[..count]).await.ok()?;
            to_client.flush().await.ok()?;
        }
        if !frames.has_closed {
            to_client.write_all(&CLOSE).await.ok()?;
            to_client.flush().await.ok()?;
        }
        timeout(CLOSE_TIMEOUT, copy(&mut from_app, &mut sink())).await.ok()?.ok()
    };
    let upwards = async {
        _ = copy(&mut from_client, &mut to_app).await;
        // The application may have sent its last frames already.
        _ = to_app.shutdown().await;
        sleep(CLOSE_TIMEOUT).await;
    };
    let overdue = async {
        ending.await;
        has_to_end.cancel();
        sleep(drain.max(CLOSE_TIMEOUT)).await;
    };
    // `join!` lets them take turns. `select!` would either starve one or poll at random, which the test kit cannot repeat.
    let over = CancellationToken::new();
    tokio::join!(race(downwards, &over), race(upwards, &over), race(overdue, &over));
    drop(from_app);
    drop(to_app);
    _ = timeout(CLOSE_TIMEOUT, to_client.shutdown()).await;
}

/// Runs `part` until it ends, or another part with the same token does.
async fn race(part: impl Future, over: &CancellationToken) {
    over.run_until_cancelled(part).await;
    over.cancel();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_each_frame_is_found_however_the_bytes_arrive() {
        let frames = [
            vec![0x89, 0],
            [&[0x01, 3][..], b"\x88\x7f\x7e"].concat(),
            [&[0x80, 126, 1, 0][..], &[0x88; 256]].concat(),
            [&[0x82, 127, 0, 0, 0, 0, 0, 1, 0, 0][..], &[0x88; 65_536]].concat(),
            CLOSE.to_vec(),
        ];
        for size in [1, 3, 100_000] {
            let mut followed = Frames::default();
            for frame in &frames {
                assert!(!followed.has_closed);
                assert_eq!(followed.follow(&frame[..1], false), 1);
                let rest = [&frame[1..], &CLOSE].concat();
                assert_eq!(rest.chunks(size).map(|bytes| followed.follow(bytes, true)).sum::<usize>(), frame.len() - 1);
            }
            assert!(followed.has_closed && followed.is_between());
        }
    }
}
