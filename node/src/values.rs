//! Values: replicated state in maps, with methods, timers and effects. `docs/values.md` is the manual.
//!
//! Declare a [`MapOf`], register it with [`Builder::map`](crate::Builder::map), and use it through
//! [`Swimring::open`](crate::Swimring::open).

#[doc(inline)]
pub use {
    swimring_values::map::{Attempt, Done, Effect, EffectError, EffectResult, Failed, FailedEffect, Queued},
    swimring_values::map::{Copies, DeclaredMap, Encoding, Map, MapError, MapOf, Method, Turn, Watch},
    swimring_values::map::{Key, KeyCursor, KeyPage, ListedKey},
    swimring_values::replica::DroppedTombstones,
    swimring_values::replica::stored::entries::{Eviction, StoreLimits},
    swimring_values::store::Store,
};

mod registering;
