//! The rows: each is one way to use Swimring, with its workload and its check.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use swimring::Builder;
use swimring::test_kit::Sim;

use super::cluster::Instance;
use super::column::{Column, Verdict};
use super::requests::{Client, Request};

mod actor;
mod external;
mod lookups;
mod orders;
mod redis;
mod routed;
mod work;

/// Requests choose among so many keys.
pub(super) const KEYS: u64 = 24;
/// When timers and alarms are due.
pub(super) const TIMER_AFTER: Duration = Duration::from_secs(4);
/// How long a task works before its last write.
const SAVE_TAKES: Duration = Duration::from_millis(700);

/// Starts a row's part of a process. Returns its client, if it takes requests.
pub(super) type Start = Box<dyn FnOnce(&Instance) -> Option<Client> + Send>;
type Check<'a> = LocalBoxFuture<'a, Vec<Verdict>>;

/// All processes share one value of a row, which records what they have seen.
pub(super) trait Row: Send + Sync {
    fn name(&self) -> &'static str;

    /// Whether its requests write values.
    fn needs_store(&self) -> bool {
        false
    }

    fn register(self: Arc<Self>, builder: Builder) -> (Builder, Start);

    /// Runs after the load has ended, and all timers were due.
    fn check<'a>(&'a self, column: &'a Column, acknowledged: &'a [Request]) -> Check<'a>;
}

pub(super) fn all(sim: &Sim) -> Vec<Arc<dyn Row>> {
    vec![
        Arc::new(routed::Routed::new(sim, routed::Way::Service)),
        Arc::new(routed::Routed::new(sim, routed::Way::Router)),
        Arc::new(routed::Routed::new(sim, routed::Way::FrontDoor)),
        Arc::new(lookups::Lookups::new(sim)),
        Arc::new(actor::Actors::new(sim)),
        Arc::new(work::Consumers::new(sim)),
        Arc::new(work::Job::new(sim)),
        Arc::new(external::Runners::new(sim)),
        Arc::new(orders::Orders::default()),
        Arc::new(redis::Keys),
        Arc::new(redis::Queue::default()),
        Arc::new(redis::Subscribers::new(sim)),
    ]
}

fn in_words(error: impl Debug) -> String {
    format!("{error:?}")
}

/// The items that have occurred before.
fn repeated<T: Ord + Copy>(items: &[T]) -> Vec<T> {
    let mut seen = BTreeSet::new();
    items.iter().copied().filter(|item| !seen.insert(*item)).collect()
}
