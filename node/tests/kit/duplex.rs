//! Duplex calls: both bodies are streamed while the handler runs.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use swimring::streaming::{BodyReader, BodyWriter, Cut};
use swimring::{CallRequest, DUPLEX_MAX, Outcome, Request, ServiceError, Swimring, Unknown, Why, handler};
use tokio::sync::{Semaphore, mpsc};

use crate::pair::Pair;

/// A deadline that no test reaches.
const LONG: Duration = Duration::from_secs(60);

fn take_streams(request: &Request) -> Result<(BodyReader, BodyWriter), ServiceError> {
    request.duplex.take().ok_or_else(|| ServiceError("no duplex call".into()))
}

fn cut_off(_: Cut) -> ServiceError {
    ServiceError("cut off".into())
}

/// Echoes every chunk, and answers with the number of bytes and the opening body.
async fn echo(request: Request) -> Result<Bytes, ServiceError> {
    let (mut reader, mut writer) = take_streams(&request)?;
    let mut count = 0;
    while let Some(piece) = reader.read().await.transpose().map_err(cut_off)? {
        count += piece.len();
        writer.write(piece).await.map_err(cut_off)?;
    }
    writer.finish().await.map_err(cut_off)?;
    Ok(format!("{count} {}", String::from_utf8_lossy(&request.body)).into())
}

fn duplex(service: &'static str, key: String) -> (CallRequest, BodyWriter, BodyReader) {
    CallRequest::new(service, key, "opening").timeout(LONG).duplex()
}

#[test]
fn long_bodies_stream_in_both_directions_at_once() {
    crate::seeds([0]).run(async |sim| {
        let pair = Pair::start(&sim, |builder| builder.service("echo", handler(echo))).await;
        let long: Bytes = (0..20 << 20).map(|at: u32| (at % 251) as u8).collect();
        for owner in [&pair.one, &pair.two] {
            let (request, mut writer, mut reader) = duplex("echo", pair.key_owned_by(owner));
            let (response, written, read) = {
                let writing = async {
                    writer.write(long.clone()).await?;
                    writer.finish().await
                };
                tokio::join!(pair.one.call(request), writing, reader.read_to_end(usize::MAX))
            };
            assert_eq!(response.outcome, Outcome::Ok(format!("{} opening", long.len()).into()));
            assert!(written.is_ok() && read == Ok(long.clone()));
        }
    });
}

#[test]
fn caller_and_handler_can_take_turns() {
    crate::seeds(0..3).run(async |sim| {
        let pair = Pair::start(&sim, |builder| builder.service("echo", handler(echo))).await;
        for owner in [&pair.one, &pair.two] {
            let (request, mut writer, mut reader) = duplex("echo", pair.key_owned_by(owner));
            let conversation = async {
                for turn in 0..100 {
                    let message = Bytes::from(format!("word {turn}"));
                    writer.write(message.clone()).await.unwrap();
                    assert_eq!(reader.read().await, Some(Ok(message)));
                }
                writer.finish().await.unwrap();
                assert_eq!(reader.read().await, None);
            };
            let (response, ()) = tokio::join!(pair.one.call(request), conversation);
            assert!(matches!(response.outcome, Outcome::Ok(_)), "{response:?}");
        }
    });
}

/// Answers at once, while a task of its own keeps writing to the response stream.
async fn answer_and_keep_writing(request: Request) -> Result<Bytes, ServiceError> {
    let (_, mut writer) = take_streams(&request)?;
    let much = Bytes::from(vec![7; 1 << 20]);
    tokio::spawn(async move { while writer.write(much.clone()).await.is_ok() {} });
    Ok("enough".into())
}

#[test]
fn the_answer_arrives_although_the_response_stream_never_ends() {
    crate::seeds([0]).run(async |sim| {
        let pair = Pair::start(&sim, |builder| builder.service("endless", handler(answer_and_keep_writing))).await;
        for owner in [&pair.one, &pair.two] {
            let (request, _writer, mut reader) = duplex("endless", pair.key_owned_by(owner));
            let reading = async { while let Some(Ok(_)) = reader.read().await {} };
            let response = tokio::select! {
                biased;
                response = pair.one.call(request.timeout(Duration::from_secs(15))) => response,
                () = async { reading.await; std::future::pending().await } => unreachable!("the stream never ends"),
            };
            assert_eq!(response.outcome, Outcome::Ok("enough".into()));
        }
    });
}

/// Writes until the reader has taken nothing for 300 ms. Returns the number of bytes written.
async fn write_until_blocked(writer: &mut BodyWriter) -> usize {
    let mut count = 0;
    while let Ok(written) = tokio::time::timeout(Duration::from_millis(300), writer.write(vec![1; 1 << 16])).await {
        written.expect("the handler keeps the stream open");
        count += 1 << 16;
    }
    count
}

#[test]
fn a_reader_that_falls_behind_blocks_only_its_own_writer() {
    crate::seeds([0]).run(async |sim| {
        let gate = Arc::new(Semaphore::new(0));
        let permits = Arc::clone(&gate);
        let begun = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&begun);
        let behind = handler(move |request: Request| {
            let permits = Arc::clone(&permits);
            let count = Arc::clone(&count);
            async move {
                count.fetch_add(1, Ordering::SeqCst);
                let _turn = permits.acquire().await;
                let (mut reader, _writer) = take_streams(&request)?;
                let body = reader.read_to_end(usize::MAX).await.map_err(cut_off)?;
                Ok(body.len().to_string().into())
            }
        });
        let pair = Pair::start(&sim, move |builder| {
            builder
                .service("behind", behind.clone())
                .service("quick", handler(async |request: Request| Ok(request.body)))
        })
        .await;
        let key = pair.key_owned_by(&pair.two);
        let mut blocked_calls = Vec::new();
        for _ in 0..DUPLEX_MAX {
            let (request, writer, _reader) = duplex("behind", key.clone());
            let node = pair.one.clone();
            blocked_calls.push((tokio::spawn(async move { node.call(request).await }), writer));
        }
        sim.eventually("all handlers have begun", async || begun.load(Ordering::SeqCst) == DUPLEX_MAX).await;
        let writes = blocked_calls.iter_mut().map(|(_, writer)| write_until_blocked(writer));
        let written_counts = futures_util::future::join_all(writes).await;
        let most = 6 << 20;
        assert!(written_counts.iter().all(|count| (1 << 18..most).contains(count)), "{written_counts:?}");
        // One more duplex call has to wait. Plain calls do not.
        let (request, _writer, _reader) = duplex("behind", key.clone());
        let late = pair.one.call(request);
        tokio::pin!(late);
        assert!(futures_util::poll!(&mut late).is_pending());
        for body in [Bytes::from_static(b"small"), vec![7; 1 << 20].into()] {
            let response = pair.one.call(CallRequest::new("quick", key.clone(), body.clone())).await;
            assert_eq!(response.outcome, Outcome::Ok(body));
        }
        assert_eq!(begun.load(Ordering::SeqCst), DUPLEX_MAX);
        gate.add_permits(DUPLEX_MAX + 1);
        for ((call, writer), count) in blocked_calls.into_iter().zip(written_counts) {
            writer.finish().await.unwrap();
            // The write that timed out was cancelled, so it does not count.
            let Outcome::Ok(read) = call.await.unwrap().outcome else {
                panic!("the call failed although its body ended")
            };
            let read: usize = String::from_utf8_lossy(&read).parse().unwrap();
            assert_eq!(read, count);
        }
    });
}

/// Reports that the handler was dropped.
struct DropNotice(mpsc::UnboundedSender<&'static str>);

impl Drop for DropNotice {
    fn drop(&mut self) {
        _ = self.0.send("dropped");
    }
}

/// A handler that ends, or stops using a stream, as the opening body says.
async fn end_as_told(request: Request, events: mpsc::UnboundedSender<&'static str>) -> Result<Bytes, ServiceError> {
    let (mut reader, mut writer) = take_streams(&request)?;
    match request.body.as_ref() {
        b"read" => {
            let _notice = DropNotice(events.clone());
            while let Some(Ok(_)) = reader.read().await {
                _ = events.send("read a chunk");
            }
            _ = events.send("body cut off");
            Err(ServiceError("cut off".into()))
        }
        b"fail" => {
            writer.write("some").await.map_err(cut_off)?;
            Err(ServiceError("half way".into()))
        }
        b"stop reading" => {
            drop(reader);
            writer.finish().await.map_err(cut_off)?;
            std::future::pending().await
        }
        _ => Ok("without a look".into()),
    }
}

#[test]
fn each_side_notices_when_the_other_drops_its_stream_or_the_call() {
    crate::seeds(0..3).run(async |sim| {
        let (events, mut received) = mpsc::unbounded_channel();
        let serve = handler(move |request: Request| end_as_told(request, events.clone()));
        let pair = Pair::start(&sim, move |builder| builder.service("serve", serve.clone())).await;
        let open = |owner: &Swimring, what: &'static str| {
            CallRequest::new("serve", pair.key_owned_by(owner), what).timeout(LONG).duplex()
        };
        for owner in [&pair.one, &pair.two] {
            let (request, mut writer, mut reader) = open(owner, "read");
            writer.write("some").await.unwrap();
            drop(writer);
            let response = pair.one.call(request).await;
            assert_eq!(response.outcome, Outcome::Executed("cut off".into()));
            assert_eq!(reader.read().await, Some(Err(Cut)));
            for message in ["read a chunk", "body cut off", "dropped"] {
                assert_eq!(received.recv().await, Some(message));
            }

            let (request, mut writer, mut reader) = open(owner, "fail");
            assert_eq!(pair.one.call(request).await.outcome, Outcome::Executed("half way".into()));
            assert_eq!(reader.read().await, Some(Ok("some".into())));
            assert_eq!(reader.read().await, Some(Err(Cut)));
            while writer.write("more").await.is_ok() {}

            let (request, mut writer, _reader) = open(owner, "ignore");
            assert_eq!(pair.one.call(request).await.outcome, Outcome::Ok("without a look".into()));
            assert_eq!(writer.write("late").await, Err(Cut));

            let (request, mut writer, mut reader) = open(owner, "stop reading");
            let giving_up = async {
                assert_eq!(reader.read().await, None);
                while writer.write(vec![0; 1 << 16]).await.is_ok() {}
            };
            tokio::select! {
                biased;
                response = pair.one.call(request) => panic!("the handler should not answer: {response:?}"),
                () = giving_up => {}
            }
            // A caller that drops its call: the handler is dropped as well.
            let (request, mut writer, _reader) = open(owner, "read");
            let reading = async {
                writer.write("some").await.unwrap();
                assert_eq!(received.recv().await, Some("read a chunk"));
            };
            tokio::select! {
                biased;
                response = pair.one.call(request) => panic!("the handler should not answer: {response:?}"),
                () = reading => {}
            }
            while writer.write("more").await.is_ok() {}
            while received.recv().await != Some("dropped") {}
        }
        assert_eq!(pair.two.admission_stats().admitted, 5, "a call did not run exactly once");
    });
}

#[test]
fn an_idempotent_duplex_call_is_not_retried_once_it_has_begun() {
    crate::seeds(0..3).run(async |sim| {
        let (events, mut begun) = mpsc::unbounded_channel();
        let serve = handler(move |request: Request| {
            let events = events.clone();
            async move {
                let (mut reader, _writer) = take_streams(&request)?;
                _ = events.send(reader.read().await);
                std::future::pending().await
            }
        });
        let pair = Pair::start(&sim, move |builder| builder.service("serve", serve.clone())).await;
        let request = CallRequest::new("serve", pair.key_owned_by(&pair.two), "").timeout(LONG).idempotent();
        let (request, mut writer, mut reader) = request.duplex();
        let again = request.clone();
        let ending = async {
            writer.write("word").await.unwrap();
            assert_eq!(begun.recv().await, Some(Some(Ok("word".into()))));
            pair.two.close().await;
        };
        let (response, ()) = tokio::join!(pair.one.call(request), ending);
        assert_eq!(response.outcome, Outcome::Unknown(Unknown::Lost));
        assert_eq!(response.repeats, 0);
        assert_eq!(reader.read().await, Some(Err(Cut)));
        let response = pair.one.call(again).await;
        assert!(matches!(response.outcome, Outcome::NotExecuted(no) if matches!(no.why(), Why::Invalid(_))));
    });
}

#[test]
fn a_handler_is_dropped_when_the_connection_to_its_caller_ends() {
    crate::seeds(0..3).run(async |sim| {
        let (events, mut received) = mpsc::unbounded_channel();
        let serve = handler(move |request: Request| {
            let events = events.clone();
            async move {
                let _notice = DropNotice(events.clone());
                let _kept = take_streams(&request)?;
                _ = events.send("waiting");
                std::future::pending().await
            }
        });
        let pair = Pair::start(&sim, move |builder| builder.service("serve", serve.clone())).await;
        let (request, _writer, _reader) = duplex("serve", pair.key_owned_by(&pair.two));
        let node = pair.one.clone();
        let call = tokio::spawn(async move { node.call(request).await });
        assert_eq!(received.recv().await, Some("waiting"));
        pair.one.close().await;
        assert_eq!(received.recv().await, Some("dropped"));
        assert!(matches!(call.await.unwrap().outcome, Outcome::Unknown(Unknown::Lost)));
    });
}

#[test]
fn plain_calls_are_answered_while_a_duplex_body_is_streaming() {
    crate::seeds([0]).run(async |sim| {
        let pair = Pair::start(&sim, |builder| {
            builder.service("echo", handler(echo)).service("quick", handler(async |request: Request| Ok(request.body)))
        })
        .await;
        let key = pair.key_owned_by(&pair.two);
        let (request, mut writer, mut reader) = duplex("echo", key.clone());
        let node = pair.one.clone();
        let call = tokio::spawn(async move { node.call(request).await });
        let flowing = tokio::spawn(async move { while writer.write(vec![1; 1 << 16]).await.is_ok() {} });
        let reading = tokio::spawn(async move { while let Some(Ok(_)) = reader.read().await {} });
        for _ in 0..15 {
            let response = pair.one.call(CallRequest::new("quick", key.clone(), "x")).await;
            assert_eq!(response.outcome, Outcome::Ok("x".into()));
        }
        assert!(!flowing.is_finished());
        call.abort();
        flowing.await.unwrap();
        reading.await.unwrap();
    });
}
