//! The statements `bandwidth` and `stored`, and the scale that keeps a run with much data cheap.
//!
//! The scale divides the number of values and all bandwidths, so a move takes as long as at full size. All else keeps its size.

use std::fmt::{self, Display, Formatter};

use swimring_runtime::options::numbers;

use super::Script;
use super::parse::within;
use super::validate::require;
use super::words::{Parsed, pair, unknown};

/// The default scale leaves at most so much.
const CHEAP_BYTES: u64 = 64 << 20;
const CHEAP_VALUES: u64 = 10_000;
/// All replicas, their files and the history are in the memory of one process.
const BYTES_MAX: u64 = 512 << 20;
const VALUES_MAX: u64 = 100_000;
const VALUE_BYTES_DEFAULT: u64 = 32 << 10;
const VALUE_BYTES_MAX: u64 = 1 << 20;
/// Below these rates, a run would mostly measure what is not scaled: the protocol, and single values.
const BYTES_PER_S_MIN: u64 = 256 << 10;
const VALUES_PER_S_MIN: u64 = 8;

/// Of each node, in bytes a second. `None` is unlimited.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
pub struct Bandwidth {
    pub link: Option<u64>,
    pub disk: Option<u64>,
}

/// The data that the cluster has besides the keys of the load, at full size and without replicas.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct Stored {
    pub bytes: u64,
    pub value_bytes: u64,
    /// The part of it that has one tag.
    pub tagged_bytes: u64,
    pub scale: u64,
}

impl Bandwidth {
    pub(super) fn set(&mut self, words: &[&str]) -> Parsed<()> {
        require(!words.is_empty(), "write `bandwidth [link=100MiB/s] [disk=200MiB/s]`")?;
        for word in words {
            match pair(word)? {
                ("link", value) => self.link = Some(size(value.trim_end_matches("/s"))?),
                ("disk", value) => self.disk = Some(size(value.trim_end_matches("/s"))?),
                (other, _) => return Err(unknown(other, &["link", "disk"])),
            }
        }
        Ok(())
    }

    pub fn lowest(self) -> Option<u64> {
        self.link.into_iter().chain(self.disk).min()
    }
}

impl Stored {
    /// A value begins with the mark of its write, which has to fit.
    pub const VALUE_BYTES_MIN: u64 = 32;

    pub(super) fn parse(words: &[&str]) -> Parsed<Self> {
        let (bytes, settings) =
            words.split_first().ok_or("write `stored SIZE [value=SIZE] [tagged=SIZE] [scale=N]`")?;
        let bytes = size(bytes)?;
        let mut value_bytes = VALUE_BYTES_DEFAULT;
        let mut tagged_bytes = 0;
        let mut scale = None;
        for word in settings {
            match pair(word)? {
                ("value", value) => value_bytes = size(value)?,
                ("tagged", value) => tagged_bytes = size(value)?,
                ("scale", value) => scale = Some(within("a scale", value, 1..=u64::MAX)?),
                (other, _) => return Err(unknown(other, &["value", "tagged", "scale"])),
            }
        }
        require((Self::VALUE_BYTES_MIN..=VALUE_BYTES_MAX).contains(&value_bytes), "a value has 32B to 1MiB")?;
        require(
            value_bytes.max(tagged_bytes) <= bytes,
            "`value` and `tagged` are parts of the stored size: lower them",
        )?;
        let scale_for = |bytes_max: u64, values_max: u64| bytes.div_ceil(bytes_max.min(values_max * value_bytes));
        let scale = scale.unwrap_or_else(|| scale_for(CHEAP_BYTES, CHEAP_VALUES));
        let least = scale_for(BYTES_MAX, VALUES_MAX);
        require(least <= scale, format!("this is too much to simulate: write at least `scale={least}`"))?;
        Ok(Self { bytes, value_bytes, tagged_bytes, scale })
    }

    /// How many simulated values stand for so many bytes at full size.
    pub fn count_values(self, bytes: u64) -> usize {
        bytes.div_ceil(self.value_bytes).div_ceil(self.scale) as usize
    }
}

impl Script {
    /// Whether it asks what moving data costs.
    pub fn has_sizes(&self) -> bool {
        self.stored.is_some() || self.bandwidth != Bandwidth::default()
    }

    pub fn scale(&self) -> u64 {
        self.stored.map_or(1, |stored| stored.scale)
    }

    pub fn scaled_bandwidth(&self) -> Bandwidth {
        let scaled = |rate| rate / self.scale();
        Bandwidth { link: self.bandwidth.link.map(scaled), disk: self.bandwidth.disk.map(scaled) }
    }

    pub(super) fn validate_bandwidth(&self) -> Parsed<()> {
        let Some(lowest) = self.bandwidth.lowest() else { return Ok(()) };
        let needed = BYTES_PER_S_MIN.max(self.stored.map_or(0, |stored| VALUES_PER_S_MIN * stored.value_bytes));
        require(needed <= lowest, format!("this plan needs a bandwidth of at least {}/s", exact(needed)))?;
        let scale_max = lowest / needed;
        require(
            self.scale() <= scale_max,
            format!(
                "a scale of {} leaves too little bandwidth: store less, or add `scale={scale_max}` to `stored`",
                self.scale()
            ),
        )
    }
}

/// A size as flags take it, or a small one such as `100B`.
fn size(text: &str) -> Parsed<u64> {
    match text.strip_suffix('B').map(str::parse) {
        Some(Ok(bytes)) => Ok(bytes),
        _ => numbers::size(text)
            .map(|bytes| bytes as u64)
            .map_err(|_| format!("{text:?} is no size: write bytes with a unit, such as 100B, 32KiB or 1.5GiB")),
    }
}

fn exact(bytes: u64) -> String {
    let units = [(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];
    let (factor, unit) = units.into_iter().find(|(factor, _)| bytes.is_multiple_of(*factor)).unwrap_or((1, "B"));
    format!("{}{unit}", bytes / factor)
}

impl Display for Bandwidth {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "bandwidth")?;
        for (name, rate) in [("link", self.link), ("disk", self.disk)] {
            if let Some(rate) = rate {
                write!(f, " {name}={}/s", exact(rate))?;
            }
        }
        Ok(())
    }
}

impl Display for Stored {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "stored {} value={}", exact(self.bytes), exact(self.value_bytes))?;
        if self.tagged_bytes > 0 {
            write!(f, " tagged={}", exact(self.tagged_bytes))?;
        }
        write!(f, " scale={}", self.scale)
    }
}
