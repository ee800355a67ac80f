//! The votes in a state directory, as 0.1.3 writes them. All later releases have to read them.

use swimring_membership::NodeId;

use super::Remembered;
use super::paxos::{Ballot, Vote};
use super::voters::{Edition, Voter, Voters};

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
