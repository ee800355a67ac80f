//! Sells the seats of a theatre, each to the first who asks for it, at several instances.
//!
//! The code is correct as long as the instances reach each other: the owner of a seat decides, and a crash loses nothing. The
//! tests below show that a partition sells seats twice, and that the majority rule prevents that.
//! `docs/consistency.md` compares the two modes.
//!
//! ```text
//! cargo test -p swimring --features test-kit --example seats
//! ```
//!
//! To run it, start at least three instances, and sell seats by typing them:
//!
//! ```text
//! SWIMRING_DEV=1 cargo run --example seats
//! ```

use std::error::Error;

use swimring::{Builder, DeclaredMap, MapError, MapOf};

/// The buyer of each seat.
const SEATS: MapOf<str, String> = MapOf::new("seats");

type Seats = DeclaredMap<str, String>;

fn configure(builder: Builder) -> Builder {
    builder.map(SEATS)
}

/// How many instances there are in production.
const INSTANCES: usize = 5;

/// Sells a seat. Returns false if it is sold already.
async fn sell(seats: &Seats, seat: &str, buyer: &str) -> Result<bool, MapError> {
    match seats.put_if(seat, &buyer.to_owned(), None).await {
        Ok(_) => Ok(true),
        Err(MapError::OtherVersion) => Ok(false),
        Err(problem) => Err(problem),
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let node = configure(Builder::from_env()?).majority(INSTANCES).start().await?;
    println!("waiting for most of the {INSTANCES} instances");
    node.ready().await?;
    let seats = node.open(SEATS);
    println!("type a seat to sell it");
    for seat in std::io::stdin().lines() {
        let seat = seat?;
        println!("{seat}: {}", if sell(&seats, &seat, node.name().as_str()).await? { "sold" } else { "taken" });
    }
    node.leave(std::time::Duration::from_secs(10)).await;
    Ok(())
}

#[cfg(all(test, feature = "test-kit"))]
mod tests {
    use std::time::Duration;

    use swimring::test_kit::{self, Runs};

    use super::*;

    /// Offers 30 seats at all instances, while two of these cannot reach the others.
    fn sell_during_a_partition(configure: fn(Builder) -> Builder) {
        test_kit::seeds(0..2).run(async |sim| {
            let instances = sim.start(INSTANCES, configure).await;
            let sold = Runs::default();
            sim.partition(&[0, 1], &[2, 3, 4]);
            for number in 0..30 {
                for instance in &instances {
                    let seats = instance.open(SEATS);
                    let sold = sold.clone();
                    let seat = format!("seat {number}");
                    let buyer = instance.name().to_string();
                    tokio::spawn(async move {
                        if let Ok(true) = sell(&seats, &seat, &buyer).await {
                            sold.note(seat);
                        }
                    });
                }
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            sim.heal();
            sim.settled().await;
            assert!(sold.all().len() > 10, "the larger side continues selling");
            sold.assert_at_most_once();
        });
    }

    #[test]
    #[should_panic(expected = "more than once")]
    fn both_sides_of_a_partition_sell_the_same_seats() {
        sell_during_a_partition(configure);
    }

    /// The small side stops, and the large one refuses the seats that the small one may have sold.
    #[test]
    fn with_the_majority_rule_each_seat_is_sold_once() {
        sell_during_a_partition(|builder| configure(builder).majority(INSTANCES));
    }
}
