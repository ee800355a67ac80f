//! Redis clients: the protocol and its commands (`commands`), connections (`clients`), what runs at the owners
//! of keys (`owner`), and what the two send each other (`wire`).
//!
//! This package is a part of [`swimring`](https://docs.rs/swimring). Only what that re-exports is stable.
//! `DESIGN.md` in this package has the rules and their reasons.

#![cfg_attr(not(feature = "clients"), allow(dead_code, reason = "parts of the commands serve only `clients`"))]

pub mod commands;
pub mod rdb;

#[cfg(feature = "clients")]
mod channels;
#[cfg(feature = "clients")]
pub mod clients;
#[cfg(feature = "clients")]
mod counts;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
#[cfg(feature = "clients")]
mod lua;
#[cfg(feature = "clients")]
#[expect(missing_docs, reason = "only the packages of Swimring use it")]
pub mod node;
#[cfg(feature = "clients")]
mod owner;
#[cfg(feature = "clients")]
pub mod transfer;
#[cfg(feature = "clients")]
pub mod wire;
