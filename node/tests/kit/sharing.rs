//! Commands of several Redis clients that share a call do not wait for each other.

use std::time::Duration;

use swimring::membership::codec::{self, Slice};
use swimring::proto::redis::reply::Reply;
use swimring::{CallRequest, Outcome, Swimring, test_kit};

/// Sends `GET` to the owner of its key, as the node of a Redis client does. `None`: there is no answer in time.
async fn get(node: &Swimring, key: &str, is_shared: bool) -> Option<Vec<Option<Reply>>> {
    let (mut body, command) = (Vec::new(), vec![Slice(b"GET"), Slice(key.as_bytes())]);
    codec::encode(&(0_u8, Vec::<u8>::new(), vec![command], None::<i64>, is_shared), &mut body);
    let call = CallRequest::new("swimring.redis", key.to_owned(), body).timeout(Duration::from_millis(100));
    let Outcome::Ok(answers) = node.call(call).await.outcome else { return None };
    codec::decode_long(&answers).expect("it is valid")
}

#[test]
fn a_shared_call_leaves_out_a_key_whose_value_has_not_arrived() {
    test_kit::seeds([0]).run(async |sim| {
        sim.start(3, crate::app).await;
        sim.settled().await;
        let key = (0..).map(|number| format!("k{number}")).find(|key| sim.owner(key) == 2).unwrap();
        assert_eq!(get(&sim.node(0), &key, true).await, Some(vec![Some(Reply::Null)]));
        // The next owner cannot ask the other node for its copies.
        sim.cut_calls_one_way(0, 1);
        sim.cut_calls_one_way(1, 0);
        sim.kill(2).await;
        let is_removed = async || (0..2).all(|node| sim.node(node).view().ring().members().len() == 2);
        sim.eventually("the dead node has no keys", is_removed).await;
        let owner = sim.node(sim.owner(&key));
        assert_eq!(get(&owner, &key, false).await, None, "a call of one client waits");
        assert_eq!(get(&owner, &key, true).await, Some(vec![None]));
    });
}
