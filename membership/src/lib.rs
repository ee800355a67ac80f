//! Cluster membership: the SWIM protocol as a state machine.
//!
//! ```text
//!   commands: join, leave, set_phase, update_profile
//!   handle_message(now, from, bytes) ─┐               ┌─ poll_transmit(out)       what to send, and to which node
//!   handle_timeout(now) ──────────────┤  Membership   ├─ poll_event()             what has changed
//!   handle_unsent(transmit) ──────────┘               └─ poll_timeout()           when to call again
//! ```
//!
//! [`Membership`] takes `(now, input)` and returns outputs. It uses no socket, clock, entropy, thread or environment
//! variable, and the crate is `no_std`. The runtime of the `swimring` package drives it over QUIC, and the simulator
//! drives the same type in virtual time.
//!
//! The driver must guarantee the following:
//!
//! - The sender `from` is authenticated.
//! - A [`Delivery::Datagram`] may be lost, duplicated, delayed or reordered. A [`Delivery::Stream`] arrives complete or
//!   not at all.
//! - A message that the transport did not accept is reported at once with [`Membership::handle_unsent`].
//!
//! The protocol is SWIM (Das, Gupta, Motivala, DSN 2002) with suspicion and time-bounded completeness. It adds local
//! health after Lifeguard (Dadgar, Phillips, Currey 2018) and range reconciliation that never removes healthy members.
//!
//! This crate knows nothing of keys and rings.
//! `DESIGN.md` in this package has the rules and their reasons.
#![no_std]

extern crate alloc;
#[cfg(test)]
extern crate std;

mod backoff;
pub mod codec;
mod commitments;
mod config;
mod event;
mod formats;
mod id;
mod impairment;
mod members;
mod membership;
mod offers;
mod record;
mod rng;
mod roster;
mod rumours;
#[cfg(test)]
mod testing;
mod time;
mod timers;
mod token_bucket;
pub mod wire;

pub use backoff::Backoff;
pub use commitments::{BaseLease, Commitments, StopStage};
pub use config::{Config, InvalidConfig, Preset, Settings};
pub use event::{Event, Stats};
pub use formats::Formats;
pub use id::{Incarnation, Instance, InvalidName, NAME_BYTES_MAX, Name, NodeId, Peer};
pub use impairment::{Fault, Impairment};
pub use members::Members;
pub use membership::{
    Delivery, Destination, FENCE_MAX, Founding, LeaseScope, Loss, Membership, Observers, Start, Transmit, observers,
};
pub use offers::{OfferId, Offers, SERVICES_MAX, SHARDS_MAX, WORK_MAX, WorkOffer};
pub use record::{
    InvalidProfile, Phase, Profile, RECORD_BYTES_MAX, Reader, Record, TAG_KEY_BYTES_MAX, TAG_VALUE_BYTES_MAX, TAGS_MAX,
    WEIGHT_MAX, ZONE_BYTES_MAX,
};
pub use rng::Rng;
pub(crate) use roster::Rank;
pub use roster::{Admitted, Member, Roster, State};
pub use time::Instant;
pub use timers::Timers;
