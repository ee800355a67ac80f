//! The metrics of Redis clients. Their names are public constants, and so stay beside the node's other names.

use metrics::{Counter, counter, describe_counter};
use swimring_runtime::telemetry::labels::LabelValues;
use swimring_runtime::telemetry::metrics::{
    REDIS_CLIENTS_REFUSED, REDIS_COMMANDS, REDIS_FULL, REDIS_LOGINS_FAILED, REDIS_MESSAGES_DROPPED, REDIS_REFUSED,
};

/// Describes each metric to the recorder.
pub(crate) fn describe() {
    describe_counter!(REDIS_COMMANDS, "commands of Redis clients");
    describe_counter!(REDIS_REFUSED, "commands of Redis clients that do not exist here");
    describe_counter!(REDIS_LOGINS_FAILED, "logins of Redis clients with a wrong name or password");
    describe_counter!(REDIS_CLIENTS_REFUSED, "Redis clients that were not served, because too many are connected");
    describe_counter!(REDIS_FULL, "commands of Redis clients that were refused because the store is full");
    describe_counter!(
        REDIS_MESSAGES_DROPPED,
        "messages of channels that did not reach a member, because too many others wait for it"
    );
}

/// The counter of all commands. The caller keeps it, to save a lookup for each command.
pub(crate) fn commands() -> Counter {
    counter!(REDIS_COMMANDS)
}

pub(crate) fn unknown_command(name: &str) {
    static NAMES: LabelValues = LabelValues::new();
    counter!(REDIS_REFUSED, "command" => NAMES.admit(name)).increment(1);
}

pub(crate) fn login_failed() {
    counter!(REDIS_LOGINS_FAILED).increment(1);
}

pub(crate) fn client_refused() {
    counter!(REDIS_CLIENTS_REFUSED).increment(1);
}

pub(crate) fn refused_by_full_store(commands: usize) {
    if commands > 0 {
        counter!(REDIS_FULL).increment(commands as u64);
    }
}

/// Counts a pub/sub message that does not fit into the outbox for a member.
pub(crate) fn message_dropped() {
    counter!(REDIS_MESSAGES_DROPPED).increment(1);
}
