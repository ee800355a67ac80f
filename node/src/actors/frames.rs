//! The long stream of a subscription: one command in one direction, and its response and the events in the other.

use std::io;

use bytes::{Buf, Bytes};
use futures_util::StreamExt;
use tokio::io::{AsyncWriteExt, ReadHalf, WriteHalf};
use tokio_util::codec::{FramedRead, LengthDelimitedCodec};

use crate::LongStream;
use crate::streaming::StreamIo;

/// The same as for the body of a call.
pub(super) const FRAME_BYTES_MAX: usize = 16 << 20;

pub(super) struct FrameReader(FramedRead<ReadHalf<StreamIo>, LengthDelimitedCodec>);
pub(super) struct FrameWriter(WriteHalf<StreamIo>);

pub(super) fn split(stream: LongStream) -> (FrameReader, FrameWriter) {
    let (reader, writer) = tokio::io::split(stream.into_io());
    let codec = LengthDelimitedCodec::builder().max_frame_length(FRAME_BYTES_MAX).new_codec();
    (FrameReader(FramedRead::with_capacity(reader, codec, 0)), FrameWriter(writer))
}

impl FrameReader {
    /// `None`: the stream has ended, or is broken.
    pub(super) async fn read(&mut self) -> Option<Bytes> {
        Some(self.0.next().await?.ok()?.freeze())
    }
}

impl FrameWriter {
    pub(super) async fn write(&mut self, frame: Bytes) -> io::Result<()> {
        if frame.len() > FRAME_BYTES_MAX {
            tracing::warn!(bytes = frame.len(), "a subscription ends, because an event has more than 16 MiB");
            return Err(io::ErrorKind::InvalidInput.into());
        }
        let length = (frame.len() as u32).to_be_bytes();
        self.0.write_all_buf(&mut length.chain(frame)).await?;
        self.0.flush().await
    }

    /// Ends the stream after the frames that were written.
    pub(super) async fn finish(&mut self) -> io::Result<()> {
        self.0.shutdown().await
    }
}
