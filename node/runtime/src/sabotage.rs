//! Deliberate faults, which show that the end-to-end checks can fail. Only the `swimring` command activates one, and only
//! if it is built with debug assertions or with the feature `sabotage`. A node in an application never does.

use std::sync::OnceLock;

static FAULT: OnceLock<String> = OnceLock::new();

/// Activates the fault that the variable `SABOTAGE` names: `stale`, `twice`, `misroute`, `clock` or `old_view`.
pub fn activate_from_env() {
    if let Ok(fault) = std::env::var("SABOTAGE") {
        FAULT.get_or_init(|| fault);
    }
}

/// Whether a read returns the previous value.
pub fn reads_are_stale() -> bool {
    is_active("stale")
}

/// Whether an inbound call runs twice.
pub(crate) fn calls_run_twice() -> bool {
    is_active("twice")
}

/// Whether calls go to a node that does not own their key, and run there.
pub fn calls_are_misrouted() -> bool {
    is_active("misroute")
}

/// How much the clock of this node is ahead, in milliseconds.
pub(crate) fn clock_error_ms() -> u64 {
    if is_active("clock") { 3_600_000 } else { 0 }
}

/// Whether this node ignores a view with this number of members.
pub(crate) fn keeps_old_view(members: usize) -> bool {
    members > 3 && is_active("old_view")
}

fn is_active(fault: &str) -> bool {
    FAULT.get().is_some_and(|active| active == fault)
}
