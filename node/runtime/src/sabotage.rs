//! Deliberate faults, which show that the end-to-end checks can fail. They exist only in builds with the feature
//! `sabotage`, and only the one that the variable `SABOTAGE` names is active: `stale`, `twice`, `misroute`, `clock`
//! or `old_view`.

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

#[cfg(feature = "sabotage")]
fn is_active(fault: &str) -> bool {
    static FAULT: std::sync::OnceLock<String> = std::sync::OnceLock::new();
    FAULT.get_or_init(|| std::env::var("SABOTAGE").unwrap_or_default()) == fault
}

#[cfg(not(feature = "sabotage"))]
const fn is_active(_fault: &str) -> bool {
    false
}
