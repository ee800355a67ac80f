//! Long streams: they outlast the deadlines of calls, have limits of their own, and end gracefully.

use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use swimring::forwarder::wire::Refusal;
use swimring::streaming::Cut;
use swimring::test_kit::Sim;
use swimring::{Builder, CallRequest, LONG_STREAMS_MAX, LongStream, Request, StreamRequest, Why, handler};
use tokio::time::{sleep, timeout};

use crate::key_of;

const SECOND: Duration = Duration::from_secs(1);

fn app(builder: Builder) -> Builder {
    let echo = |LongStream { mut reader, mut writer, .. }| async move {
        while let Some(Ok(bytes)) = reader.read().await {
            _ = writer.write(bytes).await;
        }
        _ = writer.finish().await;
    };
    builder.stream_service("echo", echo).service("echo", handler(|request: Request| async { Ok(request.body) }))
}

fn to(sim: &Sim, owner: usize) -> (String, StreamRequest) {
    let key = key_of(sim, owner);
    (key.clone(), StreamRequest::new("echo", key))
}

async fn echoes(stream: &mut LongStream) -> bool {
    stream.writer.write("ping").await.is_ok() && stream.reader.read().await == Some(Ok("ping".into()))
}

#[test]
fn a_stream_lasts_while_it_is_used_and_is_cut_off_when_idle() {
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.start(2, app).await;
        let (key, request) = to(&sim, 1);
        let mut stream = nodes[0].open_stream(request.idle_timeout(40 * SECOND)).await.unwrap();
        for _ in 0..11 {
            sleep(30 * SECOND).await;
            assert!(echoes(&mut stream).await);
        }
        let (duplex, ..) = CallRequest::new("echo", key, "still there").duplex();
        assert_eq!(nodes[0].call(duplex).await.into_result().unwrap(), "still there");
        let begun = sim.elapsed();
        assert_eq!(stream.reader.read().await, Some(Err(Cut)));
        assert!((39..41).contains(&(sim.elapsed() - begun).as_secs()));
    });
}

/// Why a stream that node 0 has opened must end.
#[derive(Clone, Copy)]
enum Change {
    /// The caller owns the key itself, and is cordoned.
    LocalKeyMoves,
    RemoteKeyMoves,
    CallerLeaves,
    OwnerLeaves,
}

async fn end_gracefully(sim: Sim, change: Change) {
    const LENGTH: usize = 300_000;
    let nodes = sim.start(2, app).await;
    let caller = &nodes[0];
    let owner = match change {
        Change::LocalKeyMoves => 0,
        Change::RemoteKeyMoves | Change::CallerLeaves | Change::OwnerLeaves => 1,
    };
    let (_, request) = to(&sim, owner);
    let LongStream { mut reader, mut writer, ending, .. } = caller.open_stream(request).await.expect("it opens");
    let make_change = async {
        match change {
            Change::LocalKeyMoves | Change::RemoteKeyMoves => nodes[owner].cordon(true).await,
            Change::CallerLeaves => assert!(caller.leave(30 * SECOND).await.is_over()),
            Change::OwnerLeaves => assert!(nodes[owner].leave(30 * SECOND).await.is_over()),
        }
    };
    let write = async {
        ending.cancelled().await;
        sleep(2 * SECOND).await;
        writer.write(vec![7; LENGTH]).await?;
        writer.finish().await
    };
    let ((), written, echo) = tokio::join!(make_change, write, reader.read_to_end(1 << 20));
    assert_eq!(written, Ok(()));
    assert_eq!(echo.map(|echo| echo.len()), Ok(LENGTH));
}

#[test]
fn a_local_stream_ends_gracefully_when_its_key_moves() {
    crate::seeds([0]).run(async |sim| end_gracefully(sim, Change::LocalKeyMoves).await);
}

#[test]
fn a_remote_stream_ends_gracefully_when_its_key_moves() {
    crate::seeds([0]).run(async |sim| end_gracefully(sim, Change::RemoteKeyMoves).await);
}

#[test]
fn a_stream_ends_gracefully_when_its_caller_leaves() {
    crate::seeds([0]).run(async |sim| end_gracefully(sim, Change::CallerLeaves).await);
}

#[test]
fn a_stream_ends_gracefully_when_its_owner_leaves() {
    crate::seeds([0]).run(async |sim| end_gracefully(sim, Change::OwnerLeaves).await);
}

#[test]
fn a_stream_is_cut_off_if_it_does_not_end_in_time_or_its_node_dies() {
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.start(3, app).await;
        let mut moved = nodes[0].open_stream(to(&sim, 1).1.drain(SECOND)).await.unwrap();
        let request = to(&sim, 2).1;
        let begun = sim.elapsed();
        let mut lost = nodes[0].open_stream(request.clone()).await.unwrap();
        nodes[1].cordon(true).await;
        assert_eq!(moved.reader.read().await, Some(Err(Cut)));
        assert!(sim.elapsed() - begun < 2 * SECOND);
        sim.kill(2).await;
        let mut next = nodes[0].open_stream(request.timeout(30 * SECOND)).await.unwrap();
        assert!(echoes(&mut next).await && !echoes(&mut lost).await);
    });
}

#[test]
fn thousands_of_streams_open_at_once_and_those_that_are_not_read_leave_the_others_alone() {
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.start(2, app).await;
        let request = to(&sim, 1).1;
        let mut streams = try_join_all((0..2_000).map(|_| nodes[0].open_stream(request.clone()))).await.unwrap();
        let (unread, others) = streams.split_first_mut().unwrap();
        assert!(timeout(10 * SECOND, unread.writer.write(vec![0; 16 << 20])).await.is_err());
        assert!(join_all(others.iter_mut().map(echoes)).await.iter().all(|has_echoed| *has_echoed));
    });
}

#[test]
#[ignore = "slow"]
fn streams_have_a_limit_that_leaves_calls_alone() {
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.start(2, app).await;
        let (key, request) = to(&sim, 1);
        let mut streams = Vec::new();
        while streams.len() < LONG_STREAMS_MAX {
            streams.extend(try_join_all((0..256).map(|_| nodes[0].open_stream(request.clone()))).await.unwrap());
        }
        assert_eq!(nodes[0].open_stream(request.clone()).await.err(), Some(Why::Overloaded));
        assert!(nodes[0].call(CallRequest::new("echo", key, "").duplex().0).await.into_result().is_ok());
        streams.pop();
        sleep(SECOND).await;
        let to_member = nodes[0].open_stream(request.clone().at(streams[0].peer)).await;
        assert_eq!(to_member.err(), Some(Refusal::NoService.into()), "the service is for owners only");
        assert!(echoes(&mut nodes[0].open_stream(request).await.unwrap()).await);
    });
}
