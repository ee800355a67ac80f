//! The receipt of a Redis write keeps a long reply only until its caller has it.

use swimring::proto::redis::reply::Reply;
use swimring::test_kit::driven::values::redis_client;
use swimring::{Store, StoreLimits};
use tokio::time::sleep;

use crate::Stores;
use crate::majority::SECOND;

const NODES: usize = 3;

#[derive(PartialEq, Debug, Default)]
struct Receipts {
    count: usize,
    bytes: usize,
}

fn receipts_in(stores: &Stores) -> Receipts {
    let mut found = Receipts::default();
    for node in 0..NODES {
        stores.of(node).with(|replica| {
            let entries =
                (0..1 << swimring_values::replica::GROUPS_LOG2).flat_map(|group| replica.entries().group(group));
            for receipt in entries.filter(|entry| entry.is_deleted() && entry.whole_bytes() > 0) {
                found.count += 1;
                found.bytes += receipt.whole_bytes();
            }
        });
    }
    found
}

#[test]
fn owners_and_replicas_drop_the_long_replies_that_have_arrived() {
    crate::seeds([0]).run(async |sim| {
        let stores = Stores::start(&sim, NODES, || Store::with_limits(StoreLimits::default())).await;
        let client = redis_client(&sim.node(0));
        let result = "r".repeat(50_000);
        for request in 0..20 {
            let key = format!("reply:{request}");
            client.pipeline(&[&["RPUSH", &key, &result, &result]]).await;
            assert_eq!(client.pipeline(&[&["LPOP", &key]]).await, [Reply::text(&*result)]);
            // It takes the same slot, beside the release of the first reply.
            assert_eq!(client.blocking("BLPOP", &[&key, "1"]).await.bytes(), key.len() + result.len());
        }
        sleep(SECOND).await;
        let Receipts { count, bytes } = receipts_in(&stores);
        assert!(count == 2 * 20 && bytes < count * 20, "{count} receipts have {bytes} bytes");
    });
}

#[test]
fn a_long_reply_of_a_write_that_has_changed_nothing_leaves_no_receipt() {
    crate::seeds([0]).run(async |sim| {
        let stores = Stores::start(&sim, NODES, || Store::with_limits(StoreLimits::default())).await;
        let client = redis_client(&sim.node(0));
        // Without a tag, this write gets no ticket.
        client.pipeline(&[&["SET", "page", &"p".repeat(50_000)]]).await;
        let replies = client.pipeline(&[&["LPOP", "{page}queue"], &["GET", "page"]]).await;
        assert_eq!(replies[1].bytes(), 50_000);
        sleep(SECOND).await;
        assert_eq!(receipts_in(&stores), Receipts::default());
    });
}
