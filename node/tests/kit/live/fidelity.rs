//! What was accepted arrives as it was sent, on each way. `typed/format/tests.rs` of the runtime has the shapes of values.

use std::time::UNIX_EPOCH;

use serde::{Deserialize, Serialize};
use swimring::services::Limits;
use swimring::{Activation, Actor, ActorError, Builder, MapError, MapOf, Method};
use tokio::time::sleep;

use super::SECOND;

#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
enum Message {
    #[default]
    Nothing,
    Patch(Option<Option<u8>>),
    Renamed {
        #[serde(rename(serialize = "tip"))]
        cents: u8,
    },
    Track(Vec<Point>),
    Unreadable(Tagged),
}

#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
struct Point {
    heading_in_degrees_from_the_north_as_the_compass_shows_it: u8,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Tagged {
    Arrived { at_ms: u128 },
}

const ECHO: Actor<Message, Message> = Actor::new("echo").alarms();
const STORED: MapOf<str, Message> = MapOf::new("stored");
const SET: Method<Message, Message, ()> = Method::new("set");
const SET_LATER: Method<Message, bool, ()> = Method::new("set_later");
const SPOIL: Method<Message, (), ()> = Method::new("spoil");
const PATCH: Message = Message::Patch(Some(None));
const UNREADABLE: Message = Message::Unreadable(Tagged::Arrived { at_ms: 5 });

async fn echo(mut actor: Activation<Message, Message>) {
    while let Some((message, reply)) = actor.next().await {
        reply.send(&message);
        actor.publish(&message);
    }
}

fn app(builder: Builder) -> Builder {
    builder
        .limits(Limits { body_bytes_max: 1 << 20, ..Limits::default() })
        .live(ECHO, echo)
        .method(SET, |stored, message, _| *stored = message)
        .method(SET_LATER, |_, is_readable, turn| turn.later(SECOND, SET, if is_readable { PATCH } else { UNREADABLE }))
        .method(SPOIL, |stored, (), _| *stored = UNREADABLE)
}

#[test]
fn a_program_of_0_1_4_gets_its_commands_replies_and_events() {
    crate::seeds([0]).run(async |sim| {
        let echo = sim.start(1, app).await[0].live(ECHO);
        for message in [PATCH, Message::Renamed { cents: 7 }, Message::Track(vec![Point::default(); 20_000])] {
            assert!(echo.call("a", &message).await.unwrap() == message);
            let (_, mut events) = echo.subscribe("a", &message).await.unwrap();
            assert!(events.next().await.unwrap() == message);
        }
    });
}

#[test]
fn alarms_timers_and_values_keep_a_message_or_refuse_it() {
    crate::seeds([0]).run(async |sim| {
        let node = sim.start(1, app).await.remove(0);
        let echo = node.actors(ECHO);
        let (_, mut events) = echo.subscribe("a", &Message::Nothing).await.unwrap();
        echo.set_alarm("a", UNIX_EPOCH, &PATCH).await.unwrap();
        assert_eq!([events.next().await, events.next().await], [Some(Message::Nothing), Some(PATCH)]);
        assert!(matches!(echo.set_alarm("a", UNIX_EPOCH, &UNREADABLE).await, Err(ActorError::Invalid(_))));

        let stored = node.open(STORED);
        stored.call(SET_LATER, "a", &true).await.unwrap();
        sleep(2 * SECOND).await;
        let put = stored.put("a", &UNREADABLE).await.map(drop);
        for refused in [put, stored.call(SPOIL, "a", &()).await, stored.call(SET_LATER, "a", &false).await] {
            assert!(matches!(&refused, Err(MapError::Unencodable(why)) if why.contains("Message")), "{refused:?}");
        }
        assert_eq!(stored.get("a").await, Ok(Some(PATCH)));
    });
}
