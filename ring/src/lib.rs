//! Which member owns a key: consistent hashing as a pure function of a member set.
//!
//! The hash space is a circle that is cut into 2^L equal arcs. A [`Ring`] is a table with the owner of each arc, so a
//! lookup costs one hash and one load. A *weighted slot race* decides which member gets an arc (see `race.rs`). It
//! depends only on the set of (node, weight), moves as few keys as possible, and uses only integers. Equal sets give
//! equal rings on every platform and in every release; golden tests check that.
//!
//! This crate knows no SWIM states, no time and no I/O. It is `no_std`.
//! `DESIGN.md` in this package has the rules and their reasons.
#![no_std]

extern crate alloc;
#[cfg(test)]
extern crate std;

mod change;
mod hash;
mod race;
mod ranking;
mod ring;
mod shards;

pub use hash::{Arc, Hashing, KEY_BYTES_MAX, KeyHash, KeyHasher};
pub use ranking::Ranking;
pub use ring::bulk::OwnerIndices;
pub use ring::{ARCS_LOG2_MAX, ARCS_LOG2_MIN, ArcMove, EmptyRing, Explained, Placement, Ring, RingMember, ZonedOwner};
pub use shards::shard_owners;
