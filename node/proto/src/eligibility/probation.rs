//! How long a node stays without keys after a fault that may come back.

use std::time::Duration;

use swimring_membership::Backoff;

const LENGTHS: Backoff = Backoff::new(Duration::from_secs(3), Duration::from_secs(300));
/// After so long, an earlier probation no longer counts.
const FORGIVEN_AFTER: Duration = Duration::from_secs(600);

/// Twice the `last` one, unless that was long `ago`. Before the first one, `last` is zero.
pub(crate) fn next_probation(last: Duration, ago: Duration) -> Duration {
    LENGTHS.after(if ago < FORGIVEN_AFTER { last } else { Duration::ZERO })
}
