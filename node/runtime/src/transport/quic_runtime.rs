//! The runtime of quinn on the operating system: tokio's, with drivers that let other tasks go first.
//!
//! A write to a stream wakes the driver of its connection, and tokio runs the task that was woken last before all others. Each write would
//! then leave in a packet of its own, although other tasks are about to write as well.

use std::future::poll_fn;
use std::io;
use std::net::UdpSocket;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Instant;

use quinn::{AsyncTimer, AsyncUdpSocket, Runtime, TokioRuntime};

#[derive(Debug)]
pub(super) struct QuicRuntime;

impl Runtime for QuicRuntime {
    fn new_timer(&self, deadline: Instant) -> Pin<Box<dyn AsyncTimer>> {
        TokioRuntime.new_timer(deadline)
    }

    fn spawn(&self, mut driver: Pin<Box<dyn Future<Output = ()> + Send>>) {
        let mut has_yielded = false;
        tokio::spawn(poll_fn(move |context| {
            has_yielded = !has_yielded;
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

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_driver_finds_the_writes_of_all_tasks_that_were_ready() {
        const WRITERS: usize = 8;
        let (write, mut writes) = mpsc::unbounded_channel();
        let (report, first_packet) = oneshot::channel();
        QuicRuntime.spawn(Box::pin(async move {
            for _ in 0..WRITERS {
                let write = write.clone();
                tokio::spawn(async move { write.send(()) });
            }
            let count = writes.recv_many(&mut Vec::new(), WRITERS).await;
            report.send(count).unwrap();
        }));
        assert_eq!(first_packet.await.unwrap(), WRITERS);
    }
}
