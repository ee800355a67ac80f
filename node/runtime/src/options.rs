//! What the options of `swimring node` and the variables of `Builder::from_env` mean. Both use these parsers and messages.
//!
//! Knows neither clap nor the builder.

pub mod advertise;
pub mod alone;
pub mod numbers;
pub mod parsers;
pub mod secrets;
pub mod seed_file;
pub mod text_file;
pub mod variables;
