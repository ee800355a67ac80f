//! Takes the frames that a connection writes next out of the queues. From that moment an attempt counts as handed over.

use std::sync::Arc;

use swimring_forwarder::wire::{CallHeader, Frame};
use swimring_membership::Instant;
use swimring_membership::codec::Slice;

use super::queues::{Queued, StreamKind};
use super::{ConnId, Large, Link, Opening, Payload, Pending, Timebase};

impl<T, B: AsRef<[u8]> + Clone> Link<T, B> {
    /// Appends the frames that wait for the lanes to `out`, up to about `bytes_max` bytes. The driver writes them on
    /// `conn`. The attempts among them count as handed over from now on.
    pub fn take(&mut self, now: Instant, conn: ConnId, bytes_max: usize, out: &mut Vec<u8>) {
        // A writer may still ask for a connection that has ended.
        let Some(held) = self.connection_mut(conn) else { return };
        held.backlog.take(bytes_max, out);
        if self.preferred() != Some(conn) {
            return;
        }
        // Calls get at least half a batch, even if many answers wait.
        let end = bytes_max.max(out.len() + bytes_max / 2);
        let mut room = self.queued.frame_bytes(StreamKind::Lane).min(end - out.len());
        while out.len() < end
            && let Some(idempotent) = self.queued.front(StreamKind::Lane).map(|queued| queued.call.idempotent)
        {
            let Some(timebase) = self.clock_for(now, idempotent) else {
                // A request for the clock may have been queued just now.
                return self.conns[0].backlog.take(bytes_max, out);
            };
            // Reserves once, and only what is needed: the transport keeps the buffer until the bytes are acknowledged.
            out.reserve(std::mem::take(&mut room));
            if let Some(queued) = self.queued.pop(StreamKind::Lane) {
                let payload = self.hand_over(now, conn, timebase, queued, out);
                out.extend_from_slice(payload.body.as_ref());
            }
        }
    }

    /// The next frame with a large body. The driver writes it on a stream of its own on `conn`.
    pub fn take_large(&mut self, now: Instant, conn: ConnId) -> Option<Large<B>> {
        // Calls and answers alternate, so that neither kind has to wait for all of the other.
        self.calls_first = !self.calls_first;
        let call = if self.calls_first { self.take_alone(now, conn, StreamKind::Large) } else { None };
        let large = call.map(|call| call.frame).or_else(|| self.connection_mut(conn)?.backlog.take_large());
        large.or_else(|| self.take_alone(now, conn, StreamKind::Large).map(|call| call.frame))
    }

    /// The next attempt that streams. The driver writes it on a stream of its own on `conn`.
    pub fn take_duplex(&mut self, now: Instant, conn: ConnId) -> Option<Opening<B>> {
        self.take_alone(now, conn, StreamKind::Duplex)
    }

    fn take_alone(&mut self, now: Instant, conn: ConnId, kind: StreamKind) -> Option<Opening<B>> {
        if self.preferred() != Some(conn) {
            return None;
        }
        let idempotent = self.queued.front(kind).map(|queued| queued.call.idempotent)?;
        let timebase = self.clock_for(now, idempotent)?;
        let queued = self.queued.pop(kind)?;
        let seq = queued.seq;
        let mut head = Vec::new();
        let payload = self.hand_over(now, conn, timebase, queued, &mut head);
        Some(Opening { seq, frame: Large { head, body: payload.body.clone() } })
    }

    /// Appends the header of an attempt, and counts the attempt as handed over.
    fn hand_over(
        &mut self,
        now: Instant,
        conn: ConnId,
        timebase: Timebase,
        queued: Queued<T, B>,
        out: &mut Vec<u8>,
    ) -> Arc<Payload<B>> {
        self.expect_answer(now);
        let Queued { seq, token, call } = queued;
        // Queued attempts have numbers too, and those must not fall below the floor.
        let lowest = self.queued.lowest().into_iter().chain(self.pending.keys().next().copied()).min();
        let header = CallHeader {
            seq,
            floor: lowest.map_or(seq, |lowest| lowest.min(seq)),
            process_id: self.to.life,
            deadline: call.deadline.offset(timebase.offset).as_nanos(),
            error_us: u32::try_from(timebase.error(now).as_micros()).unwrap_or(u32::MAX),
            hop: call.hop,
            service: &call.payload.service,
            key: Slice(call.payload.key.as_ref()),
            record: call.record.as_ref().map(|record| Slice(&record.0)),
            scope: call.payload.scope,
            context: Slice(call.payload.context.as_ref()),
        };
        Frame::Call(header).encode_head(call.payload.body.as_ref().len(), out);
        self.pending
            .insert(seq, Pending { on: conn, sent: now, deadline: call.deadline, duplex: call.payload.duplex, token });
        self.after_step();
        call.payload
    }
}
