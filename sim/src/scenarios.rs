//! Scenarios: lists of steps that a seed generates, and that run on whole nodes of the test kit.
//!
//! Unlike plans, they see a cluster only as an application and its operator do, and check what becomes of values.

use std::any::Any;
use std::cell::RefCell;
use std::panic::{self, AssertUnwindSafe};
use std::time::Duration;

use swimring::test_kit::{self, Sim};
use swimring_membership::Rng;

use self::report::Property;
pub(crate) use self::report::Report;

mod cluster;
mod disks;
mod partitions;
mod report;

const SECOND: Duration = Duration::from_secs(1);
const MILLISECOND: Duration = Duration::from_millis(1);

pub(crate) fn partitions(seed: u64) -> Report {
    let scenario = partitions::generate(seed, partitions::Mode::AllSidesServe);
    run(seed, async |sim, report| partitions::run(&scenario, sim, report).await)
}

pub(crate) fn majority(seed: u64) -> Report {
    let scenario = partitions::generate(seed, partitions::Mode::Majority);
    run(seed, async |sim, report| partitions::run(&scenario, sim, report).await)
}

pub(crate) fn disks(seed: u64) -> Report {
    let scenario = disks::generate(seed);
    run(seed, async |sim, report| disks::run(&scenario, sim, report).await)
}

fn run(seed: u64, scenario: impl AsyncFn(Sim, &mut Report)) -> Report {
    let report = RefCell::new(Report::default());
    #[expect(clippy::await_holding_refcell_ref, reason = "nothing else uses the report until the test has ended")]
    let test = async |sim| scenario(sim, &mut report.borrow_mut()).await;
    let ended = panic::catch_unwind(AssertUnwindSafe(|| test_kit::seeds([seed]).deny_panics().run(test)));
    let mut report = report.into_inner();
    let panic = ended.err().map(|payload| message_of(&*payload));
    report.check(Property::NoPanic, panic.is_none(), || panic.unwrap_or_default());
    report
}

fn message_of(panic: &dyn Any) -> String {
    let literal = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    literal.or_else(|| panic.downcast_ref().cloned()).unwrap_or_default()
}

fn percent(random: &mut Rng, share: u32) -> bool {
    random.chance(share * 10_000)
}

fn pick<T: Copy>(random: &mut Rng, choices: &[T]) -> T {
    choices[random.index(choices.len())]
}

/// A time in whole milliseconds, between two numbers of seconds.
fn seconds(random: &mut Rng, low: u32, high: u32) -> Duration {
    SECOND * low + Duration::from_millis(random.below(u64::from(high - low) * 1_000))
}
