//! An export has all acknowledged values, also after a member was replaced and while disks are full.

use futures_util::future::join_all;
use swimring::rdb::Record;
use swimring::test_kit::DiskFault;
use swimring::{Store, Swimring};
use swimring_redis::transfer::export::{Position, page};
use tokio::time::sleep;

use super::majority::{KEYS, SECOND, numbers, write_all};

/// Of a cluster that should have three members.
pub(super) async fn export(node: &Swimring) -> Result<Vec<Record>, String> {
    let mut records = Vec::new();
    let mut next = Some(Position::default());
    while let Some(from) = next {
        let page = page(&node.clone().into(), &from, 3, false).await?;
        records.extend(page.records);
        next = page.next;
    }
    records.sort_by(|one, other| one.key.0.cmp(&other.key.0));
    Ok(records)
}

#[test]
fn a_dead_member_prevents_exports_only_until_it_is_replaced() {
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.start(3, crate::app).await;
        assert!(write_all(&nodes[0], 1).await.iter().all(Result::is_ok));
        sim.kill(2).await;
        sim.settled().await;
        assert!(export(&nodes[0]).await.is_err());
        sim.start(1, crate::app).await;
        assert_eq!(export(&nodes[0]).await.unwrap().len(), KEYS as usize);
    });
}

#[test]
fn an_export_has_the_latest_values_while_one_disk_after_the_other_fills_up() {
    crate::seeds([0]).run(async |sim| {
        let nodes =
            sim.start(3, |builder| builder.store(Store::default().saved_in("/values").synced()).majority(3)).await;
        let node = &nodes[0];
        let fill = async |number| {
            sim.fail_disk(number, Some(DiskFault::Full));
            // Only a write shows that a disk is full.
            join_all((0..KEYS).map(async |key| numbers(node).put(&format!("{key} unsure"), &0).await)).await;
            sleep(5 * SECOND).await;
        };
        let acknowledged = async || {
            let mut records = export(node).await.unwrap();
            records.retain(|record| !record.key.0.ends_with(b"unsure"));
            records
        };
        assert!(write_all(node, 1).await.iter().all(Result::is_ok));
        fill(2).await;
        assert!(write_all(node, 2).await.iter().all(Result::is_ok));
        let expected = acknowledged().await;
        assert_eq!(expected.len(), KEYS as usize);
        for number in [1, 0] {
            fill(number).await;
            assert_eq!(acknowledged().await, expected);
        }
    });
}
