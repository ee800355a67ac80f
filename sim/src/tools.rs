//! The subcommands of `swimring-sim`, and what they share: text input and output, parallel runs, saved progress.

pub mod bench;
pub mod determinism;
#[doc(hidden)]
pub mod incidents;
pub mod mutants;
pub(crate) mod parallel;
pub(crate) mod progress;
pub mod report;
pub mod scenarios;
pub mod shrink;
pub mod sweep;
pub mod text;
