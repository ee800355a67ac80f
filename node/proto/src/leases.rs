//! The lengths of the leases, and the inequalities that make them safe. `DESIGN.md` has the table.

use std::time::Duration;

/// How long a node may serve after a poll that a majority has answered.
pub const MAJORITY: Duration = Duration::from_secs(4);
/// Under the majority rule, no member is removed sooner after it was first suspected.
pub const SUSPICION_MIN: Duration = Duration::from_secs(4);
/// How long work waits for a member that may have a lease which this node does not know of.
pub(crate) const RIVALS_END_WITHIN: Duration = Duration::from_secs(4);

/// For how long after it has sent a segment that all holders have answered an owner may read without asking them.
pub const READ: Duration = Duration::from_secs(1);
/// For how long a holder stays bound to an owner after such an answer.
pub const BOUND_FOR: Duration = Duration::from_millis(1_100);

const _: () = {
    assert!(MAJORITY.as_millis() <= SUSPICION_MIN.as_millis(), "a minority stops before its keys move");
    assert!(MAJORITY.as_millis() <= RIVALS_END_WITHIN.as_millis(), "a rival stops before its work moves");
    assert!(MAJORITY.as_millis() <= u16::MAX as u128, "a grant carries the rest of a lease in 16 bits");
    assert!(11 * READ.as_millis() <= 10 * BOUND_FOR.as_millis(), "the speeds of clocks may differ by a tenth");
    assert!(BOUND_FOR.as_millis() <= SUSPICION_MIN.as_millis(), "a dead owner's read lease delays no failover");
};
