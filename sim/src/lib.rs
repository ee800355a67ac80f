//! Runs a whole cluster in one thread under virtual time. The protocol code is the code that ships.
//!
//! A plan and a seed define a run, and repeating a run gives identical bytes. A `plan 2` runs whole nodes, and its
//! history is checked afterwards. In a `plan 1`, faults come first, while safety properties are checked all the time.
//! Then a random core is healed and must agree within a time limit.
//!
//! The folder `incident` has the engine of `plan 2`, `plan1` the earlier one, and `tools` the commands for both.

/// Prints a line to standard output.
#[macro_export]
macro_rules! say {
    ($($part:tt)*) => {
        $crate::tools::text::print(format_args!($($part)*))
    };
}

mod compat;
pub mod experiments;
mod incident;
mod plan1;
pub mod tools;

#[doc(hidden)]
pub use self::compat::*;
pub use self::plan1::{checks, network, plan, world};
