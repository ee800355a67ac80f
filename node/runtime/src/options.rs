//! The options of `swimring node` and the variables of `Builder::from_env`: their [`table`], parsers and messages.
//!
//! Knows neither clap nor the builder.

#![expect(clippy::exhaustive_structs, clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]

pub mod advertise;
pub mod alone;
mod apply;
pub mod given;
pub mod meaning;
pub mod numbers;
pub mod parsers;
pub mod quoting;
pub mod row;
pub mod secrets;
mod seed_file;
pub mod table;
pub mod text_file;
pub mod variables;
