//! `SINTER` and `SDIFF`. Their cost follows the smallest or the first set, whose members are looked up in the others.

use bytes::Bytes;

use super::keyed::{self, Keyed, Origin};
use crate::commands::live_together;
use crate::commands::refusal::{Answer, Answered};
use crate::commands::reply::Reply;
use crate::commands::split::{Command, probes_sets};
use crate::commands::table::Spec;

/// Sets with so many members together cost less to fetch than another round trip.
const FETCHED_MEMBERS_MAX: i64 = 1_000;
/// About how many bytes of members are looked up with one command.
const PROBE_BYTES: usize = 256 << 10;
/// What a member takes in a command besides its bytes.
const MEMBER_BYTES: usize = 32;

/// Whether it is such a command, and one owner can run it.
pub(super) fn are_together(database: u8, spec: &Spec, command: &Command) -> bool {
    probes_sets(spec.name) && live_together(database, &command[1..])
}

/// Whether it is such a command, and has to be [`run`] in steps.
pub(super) fn are_apart(database: u8, spec: &Spec, command: &Command) -> bool {
    probes_sets(spec.name) && !live_together(database, &command[1..])
}

pub(super) async fn run(origin: Origin<'_>, name: &str, command: Command) -> Answered {
    let is_intersection = name == "SINTER";
    let mut sets = sizes(origin, &command[1..]).await?;
    if sets.iter().map(|(size, _)| size).sum::<i64>() <= FETCHED_MEMBERS_MAX {
        return ask(origin, command).await;
    }
    if is_intersection {
        sets.sort_unstable();
    }
    let mut members = members_of(origin, &sets[0].1).await?;
    for (size, key) in &sets[1..] {
        let are_members = if (*size as usize) < members.len() {
            let theirs = members_of(origin, key).await?;
            Vec::from_iter(members.iter().map(|member| theirs.binary_search(member).is_ok()))
        } else {
            look_up(origin, key, &members).await?
        };
        let mut are_members = are_members.into_iter();
        members.retain(|_| are_members.next() == Some(is_intersection));
    }
    Ok(Reply::Set(members.into_iter().map(Reply::text).collect()))
}

async fn ask(origin: Origin<'_>, command: Command) -> Answered {
    keyed::run_one(origin, Keyed::of(command)).await
}

fn command_on(name: &'static str, key: &Bytes) -> Command {
    vec![Bytes::from_static(name.as_bytes()), key.clone()]
}

/// The number of members of each set, with its key.
async fn sizes(origin: Origin<'_>, keys: &[Bytes]) -> Result<Vec<(i64, Bytes)>, Answer> {
    let commands = Vec::from_iter(keys.iter().map(|key| Keyed::of(command_on("SCARD", key))));
    let with_key = |(reply, key): (Answer, &Bytes)| match reply {
        Answer::Given(Reply::Integer(size)) => Ok((size, key.clone())),
        error => Err(error),
    };
    keyed::run(origin, &commands).await.into_iter().zip(keys).map(with_key).collect()
}

/// Sorted.
async fn members_of(origin: Origin<'_>, key: &Bytes) -> Result<Vec<Vec<u8>>, Answer> {
    let Reply::Set(members) = ask(origin, command_on("SMEMBERS", key)).await? else { return Ok(Vec::new()) };
    let name = |member| if let Reply::Text(name) = member { Some(name.0) } else { None };
    let mut members = Vec::from_iter(members.into_iter().filter_map(name));
    members.sort_unstable();
    Ok(members)
}

/// Whether the set has each of these members.
async fn look_up(origin: Origin<'_>, key: &Bytes, members: &[Vec<u8>]) -> Result<Vec<bool>, Answer> {
    let mut found = Vec::new();
    let mut members = members.iter().peekable();
    while members.peek().is_some() {
        let mut command = command_on("SMISMEMBER", key);
        let mut bytes = 0;
        while let Some(member) = members.next_if(|member| bytes == 0 || bytes + member.len() <= PROBE_BYTES) {
            bytes += MEMBER_BYTES + member.len();
            command.push(Bytes::copy_from_slice(member));
        }
        if let Reply::Array(replies) = ask(origin, command).await? {
            found.extend(replies.iter().map(|reply| *reply == Reply::Integer(1)));
        }
    }
    Ok(found)
}
