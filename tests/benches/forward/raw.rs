//! The contenders `futures`, `batched` and `two-hops`: quinn without Swimring, on as many long-lived streams. They show what the transport
//! alone costs.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use quinn::{RecvStream, SendStream};
use swimring::LANES;
use tokio::runtime::Runtime;
use tokio::sync::{Notify, oneshot};

use super::connection::connect;
use super::figures::{Begun, Figures};
use super::{BODY, drive, runtime};

/// Two endpoints with streams between them. The server echoes every frame.
struct Ends {
    client: Runtime,
    servers: Vec<Runtime>,
    streams: Vec<(SendStream, RecvStream)>,
}

impl Ends {
    fn start() -> Self {
        Self::start_with(runtime(), Vec::new())
    }

    /// The server is the client of a further one.
    fn start_with_second_hop() -> Self {
        let Self { client, servers, streams } = Self::start();
        let mut ends = Self::start_with(client, streams);
        ends.servers.extend(servers);
        ends
    }

    /// With `onward` streams, the server passes frames on instead of echoing them itself.
    fn start_with(server: Runtime, mut onward: Vec<(SendStream, RecvStream)>) -> Self {
        let client = runtime();
        let (connection, accepted) = connect(&client, &server);
        server.spawn(async move {
            for _ in 0..LANES {
                let (send, recv) = accepted.accept_bi().await.expect("the stream opens");
                if let Some((send_onward, recv_onward)) = onward.pop() {
                    tokio::spawn(echo(send_onward, recv));
                    tokio::spawn(echo(send, recv_onward));
                } else {
                    tokio::spawn(echo(send, recv));
                }
            }
        });
        let streams = client.block_on(async {
            let mut streams = Vec::new();
            for _ in 0..LANES {
                let (mut send, mut recv) = connection.open_bi().await.expect("the stream opens");
                // The server accepts a stream only when data arrives on it.
                send.write_all(&[0; FRAME]).await.expect("the data can be sent");
                recv.read_exact(&mut [0; FRAME]).await.expect("the frame is echoed");
                streams.push((send, recv));
            }
            streams
        });
        Self { client, servers: vec![server], streams }
    }
}

/// The contender with a future per request, which the answer wakes.
pub(crate) struct Futures {
    client: Runtime,
    _servers: Vec<Runtime>,
    lane: Arc<RequestQueue>,
}

#[derive(Default)]
struct RequestQueue {
    queue: Mutex<(u64, Vec<u8>)>,
    waiting: Mutex<HashMap<u64, oneshot::Sender<()>>>,
    work: Notify,
}

impl Futures {
    pub(crate) fn start() -> Self {
        let Ends { client, servers, streams } = Ends::start();
        let lane = Arc::new(RequestQueue::default());
        for (send, recv) in streams {
            client.spawn(write_batches(Arc::clone(&lane), send));
            client.spawn(read_answers(Arc::clone(&lane), recv));
        }
        Self { client, _servers: servers, lane }
    }

    pub(crate) fn measure(&self, in_flight: usize, span: Duration) -> Figures {
        let lane = Arc::clone(&self.lane);
        drive(&self.client, in_flight, span, move || {
            let lane = Arc::clone(&lane);
            async move {
                let (done, answer) = oneshot::channel();
                {
                    let mut queue = lane.queue.lock().expect("no thread panics");
                    queue.0 += 1;
                    let number = queue.0;
                    lane.waiting.lock().expect("no thread panics").insert(number, done);
                    queue.1.extend_from_slice(&number.to_le_bytes());
                    queue.1.extend_from_slice(&[7; BODY]);
                }
                lane.work.notify_one();
                answer.await.expect("the server answers");
            }
        })
    }
}

/// The contender without a future per request. One write sends as many new frames as were echoed.
pub(crate) struct Batched {
    client: Runtime,
    _servers: Vec<Runtime>,
    streams: Vec<Arc<tokio::sync::Mutex<(SendStream, RecvStream)>>>,
}

impl Batched {
    pub(crate) fn start() -> Self {
        Self::of(Ends::start())
    }

    pub(crate) fn start_with_second_hop() -> Self {
        Self::of(Ends::start_with_second_hop())
    }

    fn of(Ends { client, servers, streams }: Ends) -> Self {
        let streams = streams.into_iter().map(|stream| Arc::new(tokio::sync::Mutex::new(stream))).collect();
        Self { client, _servers: servers, streams }
    }

    pub(crate) fn measure(&self, in_flight: usize, span: Duration) -> Figures {
        let lanes = self.streams.len().min(in_flight);
        self.client.block_on(async {
            let begun = Begun::now();
            let share = |lane: usize| in_flight / lanes + usize::from(lane < in_flight % lanes);
            let tasks: Vec<_> = (0..lanes)
                .map(|lane| {
                    tokio::spawn(keep_in_flight(Arc::clone(&self.streams[lane]), share(lane), Instant::now() + span))
                })
                .collect();
            let mut answered = 0;
            for task in tasks {
                answered += task.await.expect("a lane does not panic");
            }
            begun.counted(answered)
        })
    }
}

/// Keeps `in_flight` frames in flight on one stream. Returns how many were echoed.
async fn keep_in_flight(
    stream: Arc<tokio::sync::Mutex<(SendStream, RecvStream)>>,
    in_flight: usize,
    until: Instant,
) -> usize {
    let (send, recv) = &mut *stream.lock().await;
    let frames = vec![7; in_flight * FRAME];
    let mut answered = 0;
    let mut out = 0;
    let mut partial = 0;
    while Instant::now() < until {
        let free = in_flight - out;
        send.write_all(&frames[..free * FRAME]).await.expect("the data can be sent");
        out += free;
        let chunk =
            recv.read_chunk(64 << 10, true).await.expect("the connection succeeds").expect("the stream is open");
        partial += chunk.bytes.len();
        let whole = partial / FRAME;
        partial %= FRAME;
        out -= whole;
        answered += whole;
    }
    let mut rest = vec![0; out * FRAME - partial];
    recv.read_exact(&mut rest).await.expect("the remaining frames are echoed");
    answered + out
}

const FRAME: usize = 8 + BODY;

async fn write_batches(lane: Arc<RequestQueue>, mut send: SendStream) {
    loop {
        let batch = std::mem::take(&mut lane.queue.lock().expect("no thread panics").1);
        if batch.is_empty() {
            lane.work.notified().await;
            tokio::task::yield_now().await;
        } else if send.write_all(&batch).await.is_err() {
            return;
        }
    }
}

async fn read_answers(lane: Arc<RequestQueue>, mut recv: RecvStream) {
    let mut buffer = Vec::new();
    while let Ok(Some(chunk)) = recv.read_chunk(64 << 10, true).await {
        buffer.extend_from_slice(&chunk.bytes);
        let whole = buffer.len() / FRAME * FRAME;
        for frame in buffer[..whole].chunks(FRAME) {
            let number = u64::from_le_bytes(*frame.first_chunk().expect("a frame begins with its number"));
            if let Some(done) = lane.waiting.lock().expect("no thread panics").remove(&number) {
                let _ = done.send(());
            }
        }
        buffer.drain(..whole);
    }
}

async fn echo(mut send: SendStream, mut recv: RecvStream) {
    let mut buffer = Vec::new();
    while let Ok(Some(chunk)) = recv.read_chunk(64 << 10, true).await {
        buffer.extend_from_slice(&chunk.bytes);
        let whole = buffer.len() / FRAME * FRAME;
        let batch: Vec<u8> = buffer.drain(..whole).collect();
        if send.write_all(&batch).await.is_err() {
            return;
        }
    }
}
