//! The engine of `plan 1`. It runs the protocol cores over a model of QUIC, which is cheap enough for 10,000 nodes.
//!
//! New faults and checks usually belong to `plan 2`, whose engine is in `incident`.

pub mod checks;
pub mod network;
pub mod plan;
pub mod world;
