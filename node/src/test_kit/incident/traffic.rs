//! How many bytes all nodes together have sent and written in a part of a run.

use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_runtime::options::numbers::readable;

use super::history::Period;

/// The bytes are those of the simulation. The plan's data is `scale` times as large.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Traffic {
    pub sent_bytes: u64,
    pub written_bytes: u64,
    pub scale: u64,
}

/// The traffic up to a time.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Reading {
    pub at: Duration,
    pub total: Traffic,
}

impl Traffic {
    /// Between the first and the last reading of a period.
    pub(super) fn during(readings: &[Reading], period: &Period) -> Option<Self> {
        let mut within = readings.iter().filter(|reading| (period.start..=period.end).contains(&reading.at));
        let first = within.next()?.total;
        let last = within.next_back()?.total;
        Some(Self {
            sent_bytes: last.sent_bytes - first.sent_bytes,
            written_bytes: last.written_bytes - first.written_bytes,
            scale: last.scale,
        })
    }
}

impl Display for Traffic {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let [sent, written] =
            [self.sent_bytes, self.written_bytes].map(|bytes| readable(bytes.saturating_mul(self.scale) as usize));
        write!(f, "{sent} sent, {written} written")?;
        if self.scale > 1 {
            write!(f, " (a high estimate from a run at 1:{})", self.scale)?;
        }
        Ok(())
    }
}
