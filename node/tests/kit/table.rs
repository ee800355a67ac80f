//! Each way to use Swimring against each ordinary event. `docs/guarantees.md` has the table that this checks.
//!
//! One application runs all rows at once, so a column is one run in each mode. A new [`Row`](rows::Row) meets all events, and a new
//! [`Event`] all rows.

use self::cluster::{Cluster, Mode};
use self::events::Event;

mod cluster;
mod column;
mod events;
mod ledger;
mod requests;
mod rows;

fn run_column(event: Event, mode: Mode, seed: u64) {
    crate::seeds([seed]).run(async |sim| {
        let cluster = Cluster::start(&sim, mode, event).await;
        let column = event.play(&cluster).await;
        let complaints = cluster.check(&column).await;
        assert!(complaints.is_empty(), "{event:?} during {:?}: {complaints:#?}", column.during);
    });
}

macro_rules! columns {
    ($($name:ident: $event:ident,)*) => {$(
        mod $name {
            use super::{Event, Mode, run_column};

            #[test]
            fn in_the_default_mode() {
                run_column(Event::$event, Mode::Default, 0);
            }

            #[test]
            fn in_majority_mode() {
                run_column(Event::$event, Mode::Majority, 0);
            }
        }
    )*};
}

columns! {
    a_rolling_deploy: RollingDeploy,
    two_nodes_leave_together: TwoLeave,
    a_crash: Crash,
    a_partition: Partition,
    all_nodes_stop_and_start: StopOfAll,
    a_full_store: FullStore,
    eviction: Eviction,
    a_burst: Burst,
    a_backup_and_its_restore: Restore,
}

/// A firewall that rejects makes the majority remove the member at once, so nearly all of its lease is left.
#[test]
fn the_minority_stops_before_the_majority_starts_for_every_way_to_find_an_owner() {
    run_column(Event::RejectingFirewall, Mode::Majority, 1);
}
