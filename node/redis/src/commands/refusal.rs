//! Errors that are due to the cluster's state, and not to their command. They stay types until their replies are written,
//! because a script can return an error with any text.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};
use swimring_forwarder::Unknown;

use super::reply::Reply;

/// What has become of a command.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Answer {
    /// Also the errors of the command itself.
    Given(Reply),
    Refused(Refusal),
}

/// The reply to a command, or the answer that ends it early.
pub(crate) type Answered = Result<Reply, Answer>;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Refusal {
    ByOwner(OwnerRefusal),
    /// The answers before it are too long.
    TooLong,
    /// It is a signal, and an earlier write of its connection has failed.
    AfterFailure,
    /// Its call has not run, for this reason.
    NotRun(String),
    /// The node cannot serve yet. Client libraries know the code, and some repeat the command.
    NotJoined(String),
    /// Its call has had no answer.
    Unanswered(Unknown),
    /// It has had some effect, or may have had one. The text says which.
    InDoubt(String),
}

/// Owners send this to other nodes, so new variants come at the end.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum OwnerRefusal {
    /// A holder of its key has no room.
    Full,
    /// The commands before it have held the store for too long.
    TooMuch,
    /// Its key is in a gap, under the majority rule.
    MayBeMissing,
    /// A script has not got its CPU time.
    Busy,
    /// An earlier attempt has run it.
    ReplyLost,
    /// The replies of its step need about so many bytes, which is above the allowance of its batch.
    NeedsMemory(usize),
    /// The replies of its step would take a node beyond its budget.
    ReplyTooLong,
}

impl OwnerRefusal {
    /// Those that owners up to 0.1.6 have.
    const EARLIER: [Self; 5] = [Self::Full, Self::TooMuch, Self::MayBeMissing, Self::Busy, Self::ReplyLost];

    fn text(self) -> &'static str {
        match self {
            Self::Full => "OOM command not allowed when used memory > 'maxmemory'.",
            Self::TooMuch => "TRYAGAIN it has not run: the commands before it have used too much of large values",
            Self::MayBeMissing => "CLUSTERDOWN it has not run: the value may be at members that cannot be reached",
            Self::Busy => "TRYAGAIN it has not run: the script runs for too long on a busy node",
            Self::ReplyLost => "UNKNOWN it has run, but its reply was lost in a failover",
            Self::NeedsMemory(_) => "TRYAGAIN it has not run: the replies of other clients take the memory for its own",
            Self::ReplyTooLong => "OOM it has not run: its reply does not fit into --memory, so ask for it in parts",
        }
    }

    pub(crate) fn reply(self) -> Reply {
        Reply::Error(self.text().into())
    }

    /// `None` if the command has run.
    fn reason(self) -> Option<&'static str> {
        match self {
            Self::Full => Some("the store is full"),
            Self::TooMuch => Some("the commands before it have used too much of large values"),
            Self::MayBeMissing => Some("the value may be at members that cannot be reached"),
            Self::Busy => Some("the script runs for too long on a busy node"),
            Self::NeedsMemory(_) => Some("the replies of other clients take the memory for its own"),
            Self::ReplyTooLong => Some("its reply does not fit into --memory"),
            Self::ReplyLost => None,
        }
    }
}

impl Refusal {
    pub(crate) const FULL: Self = Self::ByOwner(OwnerRefusal::Full);
    /// The owner was lost before the deadline.
    pub(crate) const LOST: Self = Self::Unanswered(Unknown::Lost);

    pub(crate) fn reply(&self) -> Reply {
        Reply::Error(match self {
            Self::ByOwner(refusal) => refusal.text().into(),
            Self::TooLong => "TRYAGAIN a part has not run: the answers before it have more than 64 MiB".into(),
            Self::AfterFailure => "TRYAGAIN it has not run: an earlier write of this connection has failed".into(),
            Self::NotRun(why) => format!("TRYAGAIN it has not run: {why}"),
            Self::NotJoined(why) => format!("LOADING it has not run: {why}"),
            Self::Unanswered(why) => format!("UNKNOWN it may have run: {why}"),
            Self::InDoubt(what) => format!("UNKNOWN {what}"),
        })
    }

    /// Why nothing has changed. `None` if something may have.
    fn reason(&self) -> Option<&str> {
        match self {
            Self::ByOwner(refusal) => refusal.reason(),
            Self::TooLong => Some("the answers before it have more than 64 MiB"),
            Self::AfterFailure => Some("an earlier write of this connection has failed"),
            Self::NotRun(why) | Self::NotJoined(why) => Some(why),
            Self::Unanswered(_) | Self::InDoubt(_) => None,
        }
    }

    pub(crate) fn leaves_doubt(&self) -> bool {
        self.reason().is_none()
    }

    /// The refusal of one attempt says nothing about an earlier one that may have run.
    pub(crate) fn after_lost_attempt(self) -> Self {
        self.reason().map(|why| Self::InDoubt(format!("it may have run: {why}"))).unwrap_or(self)
    }

    /// A client must not take the refusal of one key for "nothing has run".
    pub(crate) fn after_first_parts(self) -> Self {
        self.reason().map(|why| Self::InDoubt(format!("it has run for some keys only: {why}"))).unwrap_or(self)
    }

    /// What the signals get that follow a write with this refusal.
    pub(crate) fn for_later_signals(&self) -> Self {
        if *self == Self::FULL { Self::FULL } else { Self::AfterFailure }
    }
}

impl Answer {
    /// For replies whose refusals nobody has named: those of owners up to 0.1.6, and those in receipts. This is the only
    /// place that reads the text of an error.
    pub(crate) fn by_text(reply: Reply) -> Self {
        let Reply::Error(text) = &reply else { return Self::Given(reply) };
        OwnerRefusal::EARLIER.into_iter().find(|refusal| refusal.text() == text).map_or(Self::Given(reply), Self::from)
    }

    pub(crate) fn refusal(&self) -> Option<&Refusal> {
        if let Self::Refused(refusal) = self { Some(refusal) } else { None }
    }

    /// The bytes that its owner wants to see reserved before it runs the command.
    pub(crate) fn needed_bytes(&self) -> Option<usize> {
        if let Self::Refused(Refusal::ByOwner(OwnerRefusal::NeedsMemory(bytes))) = self { Some(*bytes) } else { None }
    }

    pub(crate) fn is_error(&self) -> bool {
        matches!(self, Self::Refused(_) | Self::Given(Reply::Error(_)))
    }

    pub(crate) fn into_result(self) -> Answered {
        if self.is_error() { Err(self) } else { Ok(self.into_reply()) }
    }

    pub(crate) fn into_reply(self) -> Reply {
        match self {
            Self::Given(reply) => reply,
            Self::Refused(refusal) => refusal.reply(),
        }
    }

    pub(crate) fn as_reply(&self) -> Cow<'_, Reply> {
        match self {
            Self::Given(reply) => Cow::Borrowed(reply),
            Self::Refused(refusal) => Cow::Owned(refusal.reply()),
        }
    }

    pub(crate) fn map_refusal(self, change: impl FnOnce(Refusal) -> Refusal) -> Self {
        if let Self::Refused(refusal) = self { Self::Refused(change(refusal)) } else { self }
    }

    /// See [`Reply::bytes`].
    pub(crate) fn bytes(&self) -> usize {
        if let Self::Given(reply) = self { reply.bytes() } else { 0 }
    }

    /// See [`Reply::memory`].
    pub(crate) fn memory(&self) -> usize {
        if let Self::Given(reply) = self { reply.memory() } else { size_of::<Self>() }
    }
}

impl Default for Answer {
    fn default() -> Self {
        Self::Given(Reply::Null)
    }
}

impl From<Reply> for Answer {
    fn from(reply: Reply) -> Self {
        Self::Given(reply)
    }
}

impl From<Refusal> for Answer {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<OwnerRefusal> for Answer {
    fn from(refusal: OwnerRefusal) -> Self {
        Self::Refused(Refusal::ByOwner(refusal))
    }
}

impl From<Answered> for Answer {
    fn from(result: Answered) -> Self {
        result.map_or_else(|early| early, Self::Given)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_refusal_says_that_nothing_has_changed_after_an_attempt_that_may_have_run() {
        let of_nodes = [Refusal::TooLong, Refusal::NotRun("a".into()), Refusal::NotJoined("b".into()), Refusal::LOST];
        for refusal in OwnerRefusal::EARLIER.map(Refusal::ByOwner).into_iter().chain(of_nodes) {
            let reply = refusal.after_lost_attempt().reply();
            assert!(matches!(&reply, Reply::Error(text) if text.starts_with("UNKNOWN ")), "{reply:?}");
        }
    }

    #[test]
    fn only_the_very_texts_of_earlier_owners_are_refusals() {
        assert_eq!(Answer::by_text(OwnerRefusal::Full.reply()), Refusal::FULL.into());
        let of_script = Reply::Error("TRYAGAIN the seat is reserved".into());
        assert_eq!(Answer::by_text(of_script.clone()), Answer::Given(of_script));
    }
}
