//! Runs a whole cluster in one thread under virtual time. The protocol code is the code that ships.
//!
//! A plan and a seed define a run, and repeating a run gives identical bytes. A `plan 2` runs whole nodes, and its
//! history is checked afterwards. In a `plan 1`, faults come first, while safety properties are checked all the time.
//! Then a random core is healed and must agree within a time limit.

/// Prints a line to standard output.
#[macro_export]
macro_rules! say {
    ($($part:tt)*) => {
        $crate::tools::text::print(format_args!($($part)*))
    };
}

pub mod checks;
mod compat;
pub mod experiments;
mod incident;
pub mod network;
pub mod plan;
pub mod tools;
pub mod world;

#[doc(hidden)]
pub use self::compat::*;
