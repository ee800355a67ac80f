//! How many threads run the tasks of a node.

use std::num::NonZeroUsize;

use tokio::runtime::{Builder, Runtime};

use super::{Failure, INTERNAL_ERROR, WRONG_USAGE};

/// Tokio would read it itself, but panics if it is empty or invalid.
const VARIABLE: &str = "TOKIO_WORKER_THREADS";
/// Further workers would only wait for the lock of the store, even with nothing but reads.
const WORKERS_MAX: usize = 8;

pub(super) fn runtime() -> Result<Runtime, Failure> {
    let given = std::env::var_os(VARIABLE).unwrap_or_default();
    let cpus = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
    let workers = count(&given.to_string_lossy(), cpus).map_err(Failure::with(WRONG_USAGE))?;
    Builder::new_multi_thread().worker_threads(workers).enable_all().build().map_err(Failure::with(INTERNAL_ERROR))
}

/// The node shares its machine with an application, so it takes half of the CPUs by default.
/// With more workers than free CPUs, they wake each other and send fewer calls in a packet: a command then costs 40 % more.
fn count(given: &str, cpus: usize) -> Result<usize, String> {
    let given = given.trim();
    if given.is_empty() {
        return Ok(cpus.div_ceil(2).min(WORKERS_MAX));
    }
    let advice = |_| format!("{VARIABLE} is {given:?}: set it to a number above 0, or remove it");
    given.parse().map(NonZeroUsize::get).map_err(advice)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_takes_half_of_the_cpus_and_at_most_eight() {
        assert_eq!([1, 3, 16, 64].map(|cpus| count("", cpus).unwrap()), [1, 2, 8, 8]);
    }

    #[test]
    fn the_variable_sets_another_number_or_is_refused_by_its_name() {
        assert_eq!(count(" 12\r", 4), Ok(12));
        for wrong in ["0", "-1", "abc"] {
            assert!(count(wrong, 4).unwrap_err().starts_with(VARIABLE), "{wrong}");
        }
    }
}
