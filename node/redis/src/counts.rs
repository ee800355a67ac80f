//! The metrics of Redis clients. Their names are public constants, and so stay beside the node's other names.

use metrics::{Counter, counter};
use swimring_runtime::telemetry::labels::LabelValues;
use swimring_runtime::telemetry::metrics::{
    REDIS_CLIENTS_REFUSED, REDIS_COMMANDS, REDIS_ERRORS, REDIS_FULL, REDIS_LOGINS_FAILED, REDIS_MESSAGES_DROPPED,
    REDIS_REFUSED,
};

/// The counter of all commands. The caller keeps it, to save a lookup for each command.
pub(crate) fn commands() -> Counter {
    counter!(REDIS_COMMANDS)
}

pub(crate) fn unknown_command(name: &str) {
    static NAMES: LabelValues = LabelValues::new();
    counter!(REDIS_REFUSED, "command" => NAMES.admit(name)).increment(1);
}

pub(crate) fn errors(kind: &str) -> Counter {
    counter!(REDIS_ERRORS, "error" => kind.to_owned())
}

pub(crate) fn login_failed() {
    counter!(REDIS_LOGINS_FAILED).increment(1);
}

pub(crate) fn client_refused() {
    counter!(REDIS_CLIENTS_REFUSED).increment(1);
}

pub(crate) fn refused_by_full_store() {
    counter!(REDIS_FULL).increment(1);
}

/// Counts a pub/sub message that does not fit into the outbox for a member.
pub(crate) fn message_dropped() {
    counter!(REDIS_MESSAGES_DROPPED).increment(1);
}
