//! What the nodes send to each other. No message compares two clocks.

use crate::members::{Members, Voters};
use crate::promises::Report;
use crate::rules::Seconds;

#[derive(Copy, Clone, Debug)]
pub(crate) struct Message {
    pub(crate) kind: Kind,
    /// By the sender's clock.
    pub(crate) sent: Seconds,
    /// What is left of the sender's lease. Only earlier releases take it over.
    pub(crate) lease_left: Seconds,
    pub(crate) voters: Option<Voters>,
    /// What belongs to `voters`. Earlier releases do not send it.
    pub(crate) inherited: Option<Report>,
    /// The list that the sender has accepted as the next one.
    pub(crate) accepted: Option<Members>,
    pub(crate) is_from_earlier_release: bool,
}

/// `echo` repeats when the message before it was sent.
#[derive(Copy, Clone, Debug)]
pub(crate) enum Kind {
    /// Asks for a promise to each named member, for leases of this length.
    Poll {
        named: Members,
        length: Seconds,
    },
    Answer {
        echo: Seconds,
        promises: Option<Report>,
    },
    /// The poll began at most `age` before `echo`.
    Grant {
        echo: Seconds,
        age: Seconds,
        length: Seconds,
        verdict: Report,
    },
    /// The grant of an earlier release.
    PassOn {
        echo: Seconds,
    },
    /// Asks whether the sender may start the task.
    Claim {
        began: Seconds,
    },
    Consent {
        echo: Seconds,
    },
}
