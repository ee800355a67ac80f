//! Redis clients: the protocol and its commands (`commands`), connections (`clients`), and what runs at the owners of keys.

pub mod commands;
pub mod rdb;

#[cfg(feature = "runtime")]
mod background;
#[cfg(feature = "runtime")]
mod channels;
#[cfg(feature = "runtime")]
pub mod clients;
#[cfg(feature = "runtime")]
pub(crate) mod extension;
#[cfg(feature = "runtime")]
mod keyspace;
#[cfg(feature = "runtime")]
mod known_scripts;
#[cfg(feature = "runtime")]
mod lua;
#[cfg(feature = "runtime")]
mod scripts;
#[cfg(feature = "runtime")]
pub(crate) mod service;
#[cfg(feature = "runtime")]
pub(crate) mod transfer;
