//! The runtime of quinn on the operating system: tokio's, with drivers that can let other tasks go first.
//!
//! A write to a stream wakes the driver of its connection, and tokio runs the task that was woken last before all others. Each write would
//! then leave in a packet of its own. That suits the lanes, whose writers collect their own batches, but not a stream for each request.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::net::UdpSocket;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Instant;

use quinn::{AsyncTimer, AsyncUdpSocket, Runtime, TokioRuntime};

thread_local! {
    static EXPECTS_WRITES: Cell<bool> = const { Cell::new(false) };
}

/// Lets the write that follows share its packet with those of the other tasks that are ready.
pub(crate) fn expect_further_writes() {
    EXPECTS_WRITES.set(true);
}

#[derive(Debug)]
pub(crate) struct QuicRuntime;

impl Runtime for QuicRuntime {
    fn new_timer(&self, deadline: Instant) -> Pin<Box<dyn AsyncTimer>> {
        TokioRuntime.new_timer(deadline)
    }

    fn spawn(&self, mut driver: Pin<Box<dyn Future<Output = ()> + Send>>) {
        let mut has_yielded = false;
        tokio::spawn(poll_fn(move |context| {
            has_yielded = EXPECTS_WRITES.take() && !has_yielded;
            if has_yielded {
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            driver.as_mut().poll(context)
        }));
    }

    fn wrap_udp_socket(&self, socket: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        TokioRuntime.wrap_udp_socket(socket)
    }

    fn now(&self) -> Instant {
        TokioRuntime.now()
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::{mpsc, oneshot};

    use super::*;

    const WRITERS: usize = 8;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_driver_waits_for_the_other_ready_writers_only_if_asked_to() {
        assert_eq!(writes_in_first_packet(expect_further_writes).await, WRITERS);
        assert_eq!(writes_in_first_packet(|| ()).await, 1);
    }

    async fn writes_in_first_packet(before_write: fn()) -> usize {
        let (write, mut writes) = mpsc::unbounded_channel();
        let (report, first_packet) = oneshot::channel();
        QuicRuntime.spawn(Box::pin(async move {
            for _ in 0..WRITERS {
                let write = write.clone();
                tokio::spawn(async move {
                    before_write();
                    write.send(())
                });
            }
            let count = writes.recv_many(&mut Vec::new(), WRITERS).await;
            report.send(count).unwrap();
        }));
        first_packet.await.unwrap()
    }
}
