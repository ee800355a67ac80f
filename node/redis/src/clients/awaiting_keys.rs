//! Runs a blocking command at its client's node: tries its keys, and lets their owners say when to try again.

use std::pin::pin;

use futures_util::future::select_all;
use swimring_membership::codec::Blob;

use super::keyed::{self, Keyed, Origin};
use crate::clients::context::Redis;
use crate::commands::blocking::{Blocking, Wait};
use crate::commands::refusal::{Answer, Answered};
use crate::commands::reply::Reply;
use crate::commands::routing_key;
use crate::commands::split::Command;
use crate::owner::waiting::Waiter;

/// `interrupted` ends the wait like a timeout. It never cancels an attempt, whose element would be lost.
pub(super) async fn run(origin: Origin<'_>, mut command: Blocking, interrupted: impl Future<Output = ()>) -> Answered {
    let Origin { redis, database, .. } = origin;
    let since_us = redis.calls().clock.time_of_day().as_micros() as u64;
    let timeout = match command.wait {
        Wait::Never => return Ok(attempt(origin, &mut command).await?.unwrap_or(command.nothing_at_once())),
        Wait::For(timeout) => timeout,
        Wait::Forever => std::time::Duration::MAX,
    };
    let mut timeout = pin!(tokio::time::sleep(timeout));
    let mut interrupted = pin!(interrupted);
    let mut counted = None;
    loop {
        if let Some(answer) = attempt(origin, &mut command).await? {
            return Ok(answer);
        }
        counted.get_or_insert_with(|| redis.common.statistics.count_blocked());
        let watches = command.keys.iter().enumerate().map(|(at, key)| {
            Box::pin(woken(redis, Waiter { database, key: Blob(key.to_vec()), need: command.need(at), since_us }))
        });
        tokio::select! {
            biased;
            () = &mut interrupted => return Ok(Reply::NullArray),
            () = &mut timeout => return Ok(Reply::NullArray),
            _ = select_all(watches) => {}
        }
    }
}

/// Waits until the key may have something for a waiter, or has another owner.
async fn woken(redis: &Redis, waiter: Waiter) {
    let host = redis.host();
    let key_hash = host.hash(routing_key(waiter.database, &waiter.key.0));
    // Without an owner, the next attempt waits for one.
    let Ok(owner) = host.view().value_ring().owner(key_hash) else { return };
    tokio::select! {
        biased;
        () = redis.common.waiters.watch(host, owner, waiter) => {}
        _ = host.wait_for(|view| view.value_ring().owner(key_hash) != Ok(owner)) => {}
    }
}

async fn run_all(origin: Origin<'_>, commands: impl IntoIterator<Item = Command>) -> Vec<Answer> {
    let commands = Vec::from_iter(commands.into_iter().map(Keyed::of));
    keyed::run(origin, &commands).await
}

async fn attempt(origin: Origin<'_>, command: &mut Blocking) -> Result<Option<Reply>, Answer> {
    if command.is_read() { read(origin, command).await } else { take(origin, command).await }
}

async fn read(origin: Origin<'_>, command: &mut Blocking) -> Result<Option<Reply>, Answer> {
    let attempts = Vec::from_iter((0..command.keys.len()).map(|at| command.attempt(at)));
    let mut findings = Vec::new();
    for (at, reply) in run_all(origin, attempts).await.into_iter().enumerate() {
        findings.extend(command.finding(at, reply.into_result()?)?);
    }
    Ok(command.answer(findings))
}

async fn take(origin: Origin<'_>, command: &mut Blocking) -> Result<Option<Reply>, Answer> {
    let waits = command.wait != Wait::Never;
    let has_no_taker = || waits && origin.has_gone();
    for at in candidates(origin, command).await {
        if has_no_taker() {
            break;
        }
        // A pop is repeated even if its client goes, because only its reply says what to put back.
        let client = origin.client.filter(|_| !(waits && command.is_pop()));
        let reply = keyed::run_one(Origin { client, ..origin }, Keyed::of(command.attempt(at))).await?;
        if has_no_taker()
            && let Some(push) = command.undo(at, &reply)
        {
            put_back(origin, push).await;
        } else if let Some(answer) = command.finding(at, reply)? {
            return Ok(Some(answer));
        }
    }
    Ok(None)
}

/// The positions of the keys that may have elements. Most queues of a worker are empty, and reads can ask for all at once.
async fn candidates(origin: Origin<'_>, command: &Blocking) -> Vec<usize> {
    if command.keys.len() == 1 {
        return vec![0];
    }
    let questions = Vec::from_iter(command.keys.iter().map(|key| vec!["EXISTS".into(), key.clone()]));
    let replies = run_all(origin, questions).await;
    (0..replies.len()).filter(|at| replies[*at] != Reply::Integer(0).into()).collect()
}

async fn put_back(origin: Origin<'_>, push: Command) {
    if let Err(failure) = keyed::run_one(Origin { client: None, ..origin }, Keyed::of(push)).await
        && let Reply::Error(problem) = failure.into_reply()
    {
        tracing::warn!(problem, "a Redis client has gone during a blocking pop, and its element could not be put back");
    }
}
