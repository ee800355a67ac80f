//! The body of a response to a client. Its request counts as running until it has been sent.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};

use super::connections::Lease;
use super::guarded::Running;
use super::http2;
use super::visit::Visit;
use crate::proxying::bodies::{Cut, Download, Piece};
use crate::proxying::endings::Ending;

/// The proxy's own bytes, or those of an instance.
#[derive(Default)]
pub(super) struct ResponseBody {
    own: Option<Bytes>,
    relayed: Option<Download<Incoming, Lease>>,
    pub(super) running: Option<Running>,
    pub(super) visit: Option<Visit>,
}

impl From<Bytes> for ResponseBody {
    fn from(own: Bytes) -> Self {
        Self { own: Some(own).filter(|own| !own.is_empty()), ..Self::default() }
    }
}

impl ResponseBody {
    pub(super) fn relayed(body: Incoming, lease: Lease, ending: Option<Box<Ending>>) -> Self {
        Self { relayed: Some(Download::new(body, lease, ending)), ..Self::default() }
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = Cut;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Piece> {
        let piece = match &mut self.relayed {
            Some(relayed) => Pin::new(relayed).poll_frame(context),
            None => Poll::Ready(self.own.take().map(|own| Ok(Frame::data(own)))),
        };
        if let Some(visit) = &mut self.visit
            && let Poll::Ready(Some(Ok(frame))) = &piece
        {
            visit.note_sent(frame.data_ref().map_or(0, Bytes::len));
        }
        http2::note_waits_for_client(piece.is_ready());
        piece
    }

    fn is_end_stream(&self) -> bool {
        self.own.is_none() && self.relayed.as_ref().is_none_or(Download::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        match &self.relayed {
            Some(relayed) => relayed.size_hint(),
            None => SizeHint::with_exact(self.own.as_ref().map_or(0, Bytes::len) as u64),
        }
    }
}
