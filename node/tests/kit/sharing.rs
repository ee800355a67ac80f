//! Commands of several Redis clients that share a call do not wait for each other.

use std::time::Duration;

use swimring::membership::codec::{self, Slice};
use swimring::proto::redis::reply::Reply;
use swimring::{CallRequest, Outcome, Swimring};

use crate::key_of;

/// Sends one command for each client to the owner of the first key, as the node of Redis clients does. `None`: there is no answer in time.
pub(super) async fn ask(node: &Swimring, commands: &[&[&str]]) -> Option<Vec<Option<Reply>>> {
    send(node, commands, Vec::from_iter(1..commands.len())).await
}

/// Like [`ask`], for the commands of one client.
pub(super) async fn ask_together(node: &Swimring, commands: &[&[&str]]) -> Option<Vec<Option<Reply>>> {
    send(node, commands, Vec::new()).await
}

async fn send(node: &Swimring, commands: &[&[&str]], further_clients: Vec<usize>) -> Option<Vec<Option<Reply>>> {
    let mut body = Vec::new();
    let key = commands[0][1].to_owned();
    let commands: Vec<Vec<_>> =
        commands.iter().map(|command| command.iter().map(|word| Slice(word.as_bytes())).collect()).collect();
    codec::encode(&(0_u8, Vec::<u8>::new(), commands, None::<i64>, further_clients), &mut body);
    let call = CallRequest::new("swimring.redis", key, body).timeout(Duration::from_millis(100));
    let Outcome::Ok(answers) = node.call(call).await.outcome else { return None };
    codec::decode_long(&answers).expect("it is valid")
}

#[test]
fn clients_that_read_much_from_one_key_ask_again_instead_of_failing() {
    crate::seeds([0]).run(async |sim| {
        let node = &sim.start(1, crate::app).await[0];
        sim.settled().await;
        let large = "x".repeat(100_000);
        let field = "y".repeat(2 << 20);
        // After its second change, the hash is kept as a tree, which does not count as a large value.
        for command in [&["SET", "large", &large][..], &["HSET", "hash", "field", &field], &["HSET", "hash", "b", "c"]]
        {
            ask(node, &[command]).await.unwrap();
        }
        assert_eq!(ask(node, &[&["GET", "large"], &["GET", "none"]]).await.unwrap(), [None, Some(Reply::Null)]);
        let answers = ask(node, &[&["HGET", "hash", "field"][..]; 20]).await.unwrap();
        assert!(answers[0] == Some(Reply::text(field)) && answers[1..].iter().all(Option::is_none));
    });
}

#[test]
fn a_shared_call_leaves_out_a_key_whose_value_has_not_arrived() {
    crate::seeds([0]).run(async |sim| {
        sim.start(3, crate::app).await;
        sim.settled().await;
        let key = key_of(&sim, 2);
        let get = &["GET", &key][..];
        assert_eq!(ask(&sim.node(0), &[get, get]).await, Some(vec![Some(Reply::Null); 2]));
        // The next owner cannot ask the other node for its copies.
        sim.cut_calls_one_way(0, 1);
        sim.cut_calls_one_way(1, 0);
        sim.kill(2).await;
        let is_removed = async || (0..2).all(|node| sim.node(node).view().ring().members().len() == 2);
        sim.eventually("the dead node has no keys", is_removed).await;
        let owner = sim.node(sim.owner(&key));
        assert_eq!(ask(&owner, &[get]).await, None, "a call of one client waits");
        assert_eq!(ask(&owner, &[get, get]).await, Some(vec![None; 2]));
    });
}
