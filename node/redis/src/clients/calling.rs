//! One call with commands to their owner, and what clients are told if it fails.

use std::sync::Arc;

use bytes::Bytes;
use swimring_forwarder::{Outcome, Why};
use swimring_membership::codec::Slice;
use swimring_runtime::calls::retries::is_transient;
use swimring_runtime::calls::{CallOptions, Calls};
use swimring_runtime::host::CALL_TIMEOUT;

use crate::commands::refusal::{Answer, Refusal};
use crate::commands::reply::Reply;
use crate::commands::split::Command;
use crate::counts;
use crate::wire::replies::{self, BatchAnswers};
use crate::wire::{Batch, SERVICE};
use crate::wire::{delays, parcels};

/// Where commands run: in a database, at the owner of a tag.
#[derive(Copy, Clone)]
pub(super) struct Target<'a> {
    pub(super) database: u8,
    pub(super) tag: &'a [u8],
}

/// Why a call has brought no replies.
#[derive(Clone)]
pub(super) struct Failure {
    pub(super) answer: Answer,
    pub(super) kind: FailureKind,
}

#[derive(Copy, Clone, PartialEq, Eq)]
pub(super) enum FailureKind {
    MayHaveRun,
    /// It has not run, and may run a little later.
    Refused,
    /// This node knows no owner, so its client had better ask another one.
    NoOwner,
    Final,
}

impl Failure {
    pub(super) fn lost() -> Self {
        Self { answer: Refusal::LOST.into(), kind: FailureKind::MayHaveRun }
    }

    pub(super) fn other_release() -> Self {
        Self { answer: other_release(), kind: FailureKind::Final }
    }

    pub(super) fn is_transient(&self) -> bool {
        matches!(self.kind, FailureKind::MayHaveRun | FailureKind::Refused)
    }
}

pub(super) fn batch_of<'a>(
    database: u8,
    watched: &'a [(Bytes, u64)],
    commands: impl Iterator<Item = &'a Command>,
) -> Batch<'a> {
    let watched = watched.iter().map(|(key, version)| (Slice(key), *version)).collect();
    let commands = commands.map(|command| command.iter().map(|argument| Slice(argument)).collect()).collect();
    Batch { database, watched, commands }
}

/// Sends commands to the owner of their keys, without a ticket.
pub(super) async fn ask<'a>(
    calls: &Arc<Calls>,
    target: Target<'_>,
    watched: &'a [(Bytes, u64)],
    commands: impl Iterator<Item = &'a Command>,
    is_read: bool,
) -> Result<BatchAnswers, Answer> {
    let batch = batch_of(target.database, watched, commands).encode(&calls.clock);
    call(calls, Bytes::copy_from_slice(target.tag), batch, is_read).await.map_err(|failure| failure.answer)
}

/// Sends an encoded [`Batch`] to the owner of `tag`.
pub(super) async fn call(calls: &Arc<Calls>, tag: Bytes, batch: Bytes, is_read: bool) -> Result<BatchAnswers, Failure> {
    let call = || CallOptions::new(SERVICE, tag.clone(), batch.clone(), CALL_TIMEOUT).idempotent(is_read);
    let began = calls.clock.now();
    let response = calls.call_across_failover(is_read, call).await;
    let kind = match &response.outcome {
        Outcome::Unknown(_) => FailureKind::MayHaveRun,
        Outcome::NotExecuted(why) if why.why() == Why::NoOwner => FailureKind::NoOwner,
        _ if is_transient(&response) => FailureKind::Refused,
        _ => FailureKind::Final,
    };
    let body = result(response.outcome).inspect_err(|_| delays::note_call(calls, began, None));
    let mut body = body.map_err(|answer| Failure { answer, kind })?;
    if parcels::is_slip(&body) {
        let Outcome::Ok(whole) = Box::pin(parcels::unwrap(calls, body)).await else { return Err(Failure::lost()) };
        body = whole;
    }
    let (answers, cause) = replies::decode(&body).map_err(|_| Failure::other_release())?;
    delays::note_call(calls, began, cause);
    Ok(answers)
}

/// Whether this is the answer to a command whose owner was lost before the deadline.
pub(super) fn is_lost(answer: &Answer) -> bool {
    answer.refusal() == Some(&Refusal::LOST)
}

pub(super) fn other_release() -> Answer {
    Reply::error("the owner of the key runs another release").into()
}

/// The answer of another node, or why there is none.
pub(super) fn result(outcome: Outcome<Bytes>) -> Result<Bytes, Answer> {
    match outcome {
        Outcome::Ok(body) => Ok(body),
        Outcome::Executed(error) => Err(Reply::error(String::from_utf8_lossy(&error)).into()),
        Outcome::NotExecuted(why) if why.why() == Why::NoOwner => Err(not_joined(why)),
        Outcome::NotExecuted(why) => Err(Refusal::NotRun(why.to_string()).into()),
        Outcome::Unknown(why) => Err(Refusal::Unanswered(why).into()),
    }
}

/// The answer of a node that could not join its cluster in time.
pub(super) fn not_joined(why: impl std::fmt::Display) -> Answer {
    Refusal::NotJoined(why.to_string()).into()
}

/// The last step of an answer that goes to a client.
pub(super) fn final_reply(answer: Answer) -> Reply {
    if answer.refusal() == Some(&Refusal::FULL) {
        counts::refused_by_full_store();
    }
    answer.into_reply()
}
