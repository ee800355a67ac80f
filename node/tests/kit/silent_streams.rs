//! A long stream without an idle timeout outlasts any silence. The proxy carries WebSockets across a hop in such streams.

use std::time::Duration;

use swimring::{Builder, LongStream, StreamRequest};
use tokio::time::sleep;

fn echo(builder: Builder) -> Builder {
    builder.stream_service_everywhere("echo", |LongStream { mut reader, mut writer, .. }| async move {
        while let Some(Ok(bytes)) = reader.read().await {
            _ = writer.write(bytes).await;
        }
    })
}

#[test]
fn a_stream_without_an_idle_timeout_answers_after_six_minutes_of_silence() {
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.start(2, echo).await;
        let request = StreamRequest::new("echo", "any").at(nodes[1].id()).idle_timeout(Duration::MAX);
        let mut stream = nodes[0].open_stream(request).await.expect("it opens");
        sleep(Duration::from_secs(360)).await;
        assert_eq!(stream.writer.write("ping").await, Ok(()));
        assert_eq!(stream.reader.read().await, Some(Ok("ping".into())));
    });
}
