//! Measures the CPU time of a script, and the memory that the node allocates for it outside of Lua.

use std::cell::Cell;
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

/// How much a script may use.
#[derive(Copy, Clone, Debug, Default)]
pub(crate) struct Limits {
    /// CPU time of its thread.
    pub(crate) time: Duration,
    /// Memory in Lua, in bytes. Each [`Allowance`] has the same size.
    pub(crate) memory_bytes: usize,
}

/// A script has reached a limit. It cannot catch this error.
#[derive(Copy, Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum Exceeded {
    #[error("the script runs for too long")]
    Time,
    #[error("the script needs too much memory")]
    Memory,
}

impl From<Exceeded> for mlua::Error {
    fn from(exceeded: Exceeded) -> Self {
        Self::external(exceeded)
    }
}

/// The bytes that are left for something that is built outside of Lua. A table can refer to one long string a million times, so Lua's
/// own limit does not bound it.
#[derive(Debug)]
pub(crate) struct Allowance(usize);

impl Allowance {
    pub(crate) fn of(limits: Limits) -> Self {
        Self(limits.memory_bytes)
    }

    /// Accounts for bytes that are about to be allocated.
    pub(crate) fn take(&mut self, bytes: usize) -> Result<(), Exceeded> {
        self.0 = self.0.checked_sub(bytes).ok_or(Exceeded::Memory)?;
        Ok(())
    }

    /// Fails if so many bytes could not be taken.
    pub(crate) fn check(&self, bytes: usize) -> Result<(), Exceeded> {
        if bytes <= self.0 { Ok(()) } else { Err(Exceeded::Memory) }
    }

    pub(crate) fn give_back(&mut self, bytes: usize) {
        self.0 += bytes;
    }
}

/// A longer [`Output`] gets its whole allowance at once, which takes memory only once it is used. Each growth would leave a copy.
const DOUBLED_UP_TO_BYTES: usize = 1 << 20;

/// A string that is built within an allowance.
pub(super) struct Output {
    bytes: Vec<u8>,
    allowance: Allowance,
}

impl Output {
    pub(super) fn push(&mut self, bytes: &[u8]) -> mlua::Result<()> {
        self.allowance.take(bytes.len())?;
        if self.bytes.len() + bytes.len() > DOUBLED_UP_TO_BYTES {
            self.bytes.reserve_exact(bytes.len() + self.allowance.0);
        }
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }

    pub(super) fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }
}

/// During its first checks, a script may use at least [`SHORT_SCRIPT_TIME`].
const SHORT_SCRIPT_CHECKS: u32 = 100;
/// Page faults and a paused virtual machine count as CPU time, and must not stop a short script.
const SHORT_SCRIPT_TIME: Duration = Duration::from_millis(20);

/// Holds the running script to its limits.
#[derive(Debug, Default)]
pub(super) struct Meter {
    limits: Cell<Limits>,
    checks: Cell<u32>,
    cpu_time_at_start: Cell<Duration>,
    /// When to read the CPU time again, which takes a system call. The script cannot reach its limit earlier.
    next_reading: Cell<Option<Instant>>,
}

impl Meter {
    pub(super) fn start(&self, limits: Limits) {
        self.limits.set(limits);
        self.checks.set(0);
        self.cpu_time_at_start.set(cpu_time());
        self.next_reading.set(Some(Instant::now() + limits.time));
    }

    /// Fails once the script has used its time.
    pub(super) fn check(&self) -> mlua::Result<()> {
        self.checks.set(self.checks.get().saturating_add(1));
        let now = Instant::now();
        if self.next_reading.get().is_none_or(|at| now < at) {
            return Ok(());
        }
        let limit = self.limits.get().time;
        let spent = cpu_time().saturating_sub(self.cpu_time_at_start.get());
        let is_short = self.checks.get() <= SHORT_SCRIPT_CHECKS && spent < SHORT_SCRIPT_TIME;
        if spent >= limit && !is_short {
            return Err(Exceeded::Time.into());
        }
        self.next_reading.set(Some(now + limit.saturating_sub(spent)));
        Ok(())
    }

    pub(super) fn allowance(&self) -> Allowance {
        Allowance::of(self.limits.get())
    }

    pub(super) fn output(&self) -> Output {
        Output { bytes: Vec::new(), allowance: self.allowance() }
    }
}

/// The CPU time of this thread.
fn cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}
