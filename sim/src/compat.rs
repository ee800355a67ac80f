//! The module paths and methods of earlier releases, kept so that existing programs compile. The documentation shows only the new ones.

use std::time::Duration;

pub use crate::network::connections as conns;
pub use crate::plan::profile;
pub use crate::tools::{bench, determinism, mutants, report, shrink, sweep, text};
pub use crate::world::{host, recording, trace};
pub use crate::{checks as oracles, experiments as experiment};

#[doc(hidden)]
impl host::Host {
    pub fn stands_still(&self) -> bool {
        self.is_stalled()
    }
}

#[doc(hidden)]
impl crate::network::Network {
    /// When the last packet of a handshake flight arrives, or `None` if one is lost.
    pub fn flight(&mut self, from: usize, to: usize, packets: &[usize]) -> Option<Duration> {
        let arrivals =
            packets.iter().map(|bytes| self.fate(from, to, *bytes, crate::plan::Carried::Handshakes).arrivals[0]);
        // All packets are sent, even if the first one is lost.
        arrivals.collect::<Vec<_>>().into_iter().try_fold(Duration::ZERO, |last, at| Some(last.max(at?)))
    }
}
