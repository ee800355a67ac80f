//! Builds with different types of commands, replies and events work together, or say why not.

use serde::{Deserialize, Serialize};
use swimring::typed::{CallError, named};
use swimring::{Activation, CallRequest, Encoding, Live, LiveError, Request, handler};

use super::troubles::advice_on;

#[derive(PartialEq, Debug, Serialize, Deserialize)]
enum Before {
    Hold { cents: u32 },
    Deposit { cents: u32 },
}

#[derive(PartialEq, Debug, Serialize, Deserialize)]
enum After {
    Deposit { cents: u64 },
    Hold { currency: Option<String>, cents: u64 },
    Refund,
}

const HOLD: After = After::Hold { currency: None, cents: 7 };

async fn echo<T: Serialize + serde::de::DeserializeOwned>(mut live: Activation<T, T, Vec<T>>) {
    while let Some((command, reply)) = live.next().await {
        reply.send(&command);
        live.publish(&vec![command]);
    }
}

#[test]
fn fields_may_be_added_and_variants_reordered_and_status_names_what_does_not_decode() {
    crate::seeds([0]).run(async |sim| {
        let node = sim.start(1, |builder| builder.actors(Live::new("accounts"), echo::<Before>)).await.remove(0);
        let accounts = node.actors(Live::<After, After, Vec<After>>::new("accounts"));
        let (reply, mut events) = accounts.subscribe("a", &HOLD).await.unwrap();
        assert_eq!((reply, events.next().await), (HOLD, Some(vec![HOLD])));

        let unknown = accounts.call("a", &After::Refund).await.unwrap_err();
        assert!(unknown.is_not_executed() && unknown.to_string().contains("unknown variant `Refund`"), "{unknown}");
        assert!(advice_on(&node, "live_undecodable").await.contains("Refund"));

        let unread = node.actors(Live::<After, bool>::new("accounts")).call("a", &HOLD).await.unwrap_err();
        assert!(matches!(unread, LiveError::UndecodableReply(_)) && !unread.is_not_executed());
        assert!(advice_on(&node, "live_undecodable").await.contains("a reply"));
    });
}

#[test]
fn each_subscriber_gets_the_encoding_of_its_command() {
    type Patch = (u8, Option<Option<u8>>);
    const PATCHES: Live<Patch, Patch, Vec<Patch>> = Live::new("patches");
    crate::seeds([0]).run(async |sim| {
        let node = sim.start(1, |builder| builder.actors(PATCHES, echo)).await.remove(0);
        let positional = node.actors(PATCHES.encoding(Encoding::Positional));
        let (reply, mut first) = positional.subscribe("a", &(1, Some(None))).await.unwrap();
        assert_eq!((reply, first.next().await), ((1, Some(None)), Some(vec![(1, Some(None))])));
        let (_, second) = node.actors(PATCHES).subscribe("a", &(2, None)).await.unwrap();
        for mut events in [first, second] {
            assert_eq!(events.next().await, Some(vec![(2, None)]));
        }
    });
}

#[test]
fn a_caller_sends_bincode_to_an_owner_of_0_1_4() {
    let as_in_0_1_4 = async |request: Request| {
        let is_known = request.body == [1, 0, 0, 1, 7][..];
        Ok(if is_known { vec![1, 0, 0, 0, 8] } else { vec![1, 0, 6] }.into())
    };
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.start(1, move |builder| builder.service("accounts.live", handler(as_in_0_1_4))).await;
        let accounts = nodes[0].actors(Live::<Before, Before>::new("accounts"));
        assert_eq!(accounts.call("a", &Before::Deposit { cents: 7 }).await, Ok(Before::Hold { cents: 8 }));
        assert!(matches!(accounts.call("a", &Before::Hold { cents: 7 }).await, Err(LiveError::Invalid(_))));
    });
}

#[test]
fn a_named_service_takes_changed_types_too() {
    crate::seeds([0]).run(async |sim| {
        let echo = async |_: Request, command: Before| Ok::<_, String>(command);
        let nodes = sim.start(1, move |builder| builder.service("echo", named(echo))).await;
        let call = |command| nodes[0].call(CallRequest::with_named("echo", "a", &command).unwrap());
        assert_eq!(call(HOLD).await.named_value(), Ok(HOLD));
        let unknown = call(After::Refund).await.named_value::<After>();
        assert!(matches!(unknown, Err(CallError::Executed(why)) if why.contains("Refund")));
    });
}
