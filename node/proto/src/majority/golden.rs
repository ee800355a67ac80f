//! The votes in a state directory, and the epochs that 0.1.4 has added to them and to messages. All later releases have to read them.

use swimring_membership::{Instance, Instant, NodeId, codec};

use super::Remembered;
use super::message::{Addendum, Kind, Message, Status};
use super::paxos::{Ballot, Rider, Vote};
use super::precedence::Stake;
use super::voters::{Edition, Voter, Voters};
use crate::epochs::{EpochId, List, Lists, Owner, Readiness, StoreStatus};

#[test]
fn stored_votes_keep_their_text() {
    let voters =
        Voters { edition: Edition { founding: 2, number: 3 }, members: vec![Voter { node: NodeId::MAX, token: 4 }] };
    let proposed = vec![Voter { node: NodeId::from_u128(9), token: 10 }];
    let vote = Vote {
        promised: Ballot { round: 7, proposal: 8 },
        accepted: Some((Ballot { round: 5, proposal: 6 }, proposed)),
    };
    let remembered = Remembered { token: 1, voters: Some(voters), vote, ..Remembered::default() };
    let text = concat!(
        r#"{"token":1,"voters":{"edition":{"founding":2,"number":3},"#,
        r#""members":[{"node":340282366920938463463374607431768211455,"token":4}]},"#,
        r#""vote":{"promised":{"round":7,"proposal":8},"#,
        r#""accepted":[{"round":5,"proposal":6},[{"node":9,"token":10}]]}}"#,
    );
    assert_eq!(serde_json::to_string(&remembered).unwrap(), text);
    assert_eq!(serde_json::from_str::<Remembered>(text).unwrap(), remembered);
}

/// The second epoch has dropped the only owner of the first, whose store was silent.
fn lists() -> Lists {
    let process = Instance { node: NodeId::from_u128(5), life: 6 };
    let owner = Owner { process, directory: 7, name: "a".into(), weight: 8, zone: Some("z".into()) };
    let second = List { epoch: 2, copies: 4, owners: Vec::new() };
    Lists::beginning_with(9, 3, vec![owner]).followed_by(second).without_silent(Some(6))
}

#[test]
fn stored_epochs_keep_their_text() {
    let accepted = Some(Rider { founding: 10, lists: None });
    let remembered = Remembered { token: 1, lists: Some(lists()), accepted, ..Remembered::default() };
    let text = concat!(
        r#"{"token":1,"voters":null,"vote":{"promised":{"round":0,"proposal":0},"accepted":null},"#,
        r#""lists":{"era":9,"settled":0,"epochs":[[1,3],[2,4]],"tenures":[{"#,
        r#""owner":{"process":{"node":5,"life":6},"directory":7,"name":"a","weight":8,"zone":"z"},"#,
        r#""from":1,"until":2}],"silent":6},"accepted":{"founding":10,"lists":null}}"#,
    );
    assert_eq!(serde_json::to_string(&remembered).unwrap(), text);
    assert_eq!(serde_json::from_str::<Remembered>(text).unwrap(), remembered);
}

#[test]
fn the_epochs_in_a_message_keep_their_bytes() {
    let store = StoreStatus {
        readiness: Readiness::Ready,
        wanted_copies: 15,
        fitting_copies: 16,
        followed: Some(EpochId { era: 17, epoch: 18 }),
        is_done: false,
        silent: Some(NodeId::from_u128(19)),
        ..StoreStatus::default()
    };
    let addendum = Addendum {
        process_id: 11,
        accepted: Some(Rider { founding: 12, lists: None }),
        omits_accepted: false,
        asks_to_own: true,
        settled: Some(EpochId { era: 13, epoch: 14 }),
        store,
        disk_fails: false,
    };
    let message = Message {
        kind: Kind::Poll(None),
        sent: Instant::from_nanos(2),
        lease_ms: 3,
        view: 4,
        status: Status { token: 5, edition: None, is_leaving: false, vote: None, addendum },
        members: None,
        rider: Some(Rider { founding: 20, lists: Some(lists()) }),
        stake: None,
        bequest: crate::support::Report::default(),
    };
    let of_0_1_3 = [0, 0, 2, 3, 4, 5, 0, 0, 0, 0];
    let of_addendum = [11, 1, 12, 0, 0, 1, 1, 13, 14, 4, 15, 16, 1, 17, 18, 0, 1, 19];
    let of_rider = [1, 20, 1, 9, 0, 2, 1, 3, 2, 4, 1, 5, 6, 7, 1, b'a', 8, 1, 1, b'z', 1, 1, 2, 1, 6];
    let bytes = [&[67, 1, 53, 0][..], &of_0_1_3, &of_addendum, &of_rider].concat();
    assert_eq!(message.encode(), bytes);
    assert_eq!(Message::decode(&bytes), Some(Ok(message.clone())));

    let with_stake = Message { stake: Some(Stake { has_values: true, is_established: false }), ..message };
    let bytes = [&[67, 1, 56, 0][..], &bytes[4..], &[1, 1, 0]].concat();
    assert_eq!(with_stake.encode(), bytes);
    assert_eq!(Message::decode(&bytes), Some(Ok(with_stake.clone())));

    let mut with_failed_disk = with_stake;
    with_failed_disk.status.addendum.disk_fails = true;
    let of_empty_bequest = [0];
    let bytes = [&[67, 1, 58, 0][..], &bytes[4..], &of_empty_bequest, &[1]].concat();
    assert_eq!(with_failed_disk.encode(), bytes);
    assert_eq!(Message::decode(&bytes), Some(Ok(with_failed_disk)));
}

#[test]
fn each_readiness_keeps_its_number() {
    let all = [Readiness::Unable, Readiness::Starting, Readiness::Blank, Readiness::Busy, Readiness::Ready];
    assert_eq!(codec::decode(&[0, 1, 2, 3, 4]), Ok(all));
}
