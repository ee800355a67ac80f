//! Merge functions get only the versions that were written on different sides of a partition.

use swimring::Copies;

use super::*;

#[test]
fn what_both_sides_have_written_is_merged_once_and_the_same_everywhere() {
    crate::seeds(0..2).run(async |sim| {
        sim.start(4, app).await;
        // Each side has every value.
        let one = map(&sim, 0, "merged").copies(Copies::Before(2));
        let other = map(&sim, 2, "merged").copies(Copies::Before(2));
        let keys: Vec<String> = (0..30).map(|key| key.to_string()).collect();
        for key in &keys {
            one.put(key, &Tally { runs: [(0, 1)].into(), merges: 0 }).await.unwrap();
        }
        sim.partition(&[0, 1], &[2, 3]);
        sim.settled().await;
        for key in &keys[20..] {
            one.delete(key).await.unwrap();
        }
        for (side, call, count) in [(&one, 1, 30), (&other, 2, 10)] {
            for key in &keys[..count] {
                side.call(NOTE, key, &call).await.unwrap();
            }
        }
        sim.heal();
        sim.settled().await;
        sim.start(1, app).await;
        // What is read now comes from copies, too.
        sim.kill(1).await;
        for (keys, (calls, merges)) in keys.chunks(10).zip([(0..3, 1), (0..2, 0), (1..2, 0)]) {
            for key in keys {
                assert_eq!(
                    read(&other, key).await,
                    Tally { runs: calls.clone().map(|call| (call, 1)).collect(), merges },
                    "{key}"
                );
            }
        }
    });
}
