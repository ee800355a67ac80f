//! Tests of applications: whole nodes in virtual time, on a network in memory, with faults that come from a seed.
//!
//! Needs the feature `library-test-kit`, or `test-kit` for applications that also use the module `server`. Nodes run real QUIC, TLS,
//! services and maps, and the code of the application. A minute of five nodes takes less than a second in an optimised build.
//!
//! ```
//! use std::time::Duration;
//!
//! use swimring::{Builder, Map, Store, test_kit};
//!
//! fn my_app(builder: Builder) -> Builder {
//!     builder.store(Store::default())
//! }
//!
//! test_kit::seeds(0..2).run(async |sim| {
//!     let nodes = sim.start(4, my_app).await;
//!     let sessions: Map<str, u64> = nodes[0].map("sessions");
//!     sessions.put("ada", &1).await.unwrap();
//!     sim.kill(3).await;
//!     sim.partition(&[0], &[1, 2]);
//!     tokio::time::sleep(Duration::from_secs(20)).await;
//!     sim.heal();
//!     sim.settled().await;
//!     assert_eq!(sessions.get("ada").await.unwrap(), Some(1));
//! });
//! ```

mod addresses;
mod bandwidth;
mod disk;
#[doc(hidden)]
pub mod driven;
mod epoch;
mod failure;
mod host;
mod icmp;
#[doc(hidden)]
pub mod incident;
mod links;
mod network;
mod panics;
mod quic_runtime;
mod registry;
mod router;
mod runs;
mod seeds;
mod sim;
mod system;
mod trace;
mod world;

pub use self::disk::DiskFault;
pub use self::registry::DiscoveryFault;
pub use self::runs::Runs;
pub use self::seeds::{Seeds, seeds};
pub use self::sim::{Faults, Sim};
