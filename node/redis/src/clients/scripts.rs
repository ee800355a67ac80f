//! The commands for scripts: `EVAL`, `EVALSHA` and `SCRIPT`. A script that was sent to one node is known at all.

use bytes::Bytes;
use swimring_membership::codec::{self, Slice};
use swimring_ring::KEY_BYTES_MAX;
use swimring_values::encode;

use super::keyed::{Keyed, Step};
use super::nodes::{NAMES_AT_ONCE_MAX, ask_in_time, is_flush_option};
use crate::clients::context::Redis;
use crate::commands::reply::Reply;
use crate::commands::run::integer;
use crate::commands::split::Command;
use crate::commands::table::Definition;
use crate::commands::{common_routing_key, cross_slot, live_together, routing_key};
use crate::owner::known_scripts::{SERVICE, ScriptsRequest, ScriptsResponse};
use crate::owner::scripts::check;

/// `SCRIPT LOAD`, `SCRIPT EXISTS` and `SCRIPT FLUSH`.
pub(super) async fn manage(redis: &Redis, arguments: &[Bytes]) -> Reply {
    let scripts = &redis.common.resources.scripts;
    match (&*arguments[0].to_ascii_uppercase(), &arguments[1..]) {
        (b"LOAD", [text]) => match check(text.clone()).await {
            Ok(()) => Reply::text(scripts.add(text)),
            Err(error) => error,
        },
        (b"EXISTS", names) if !names.is_empty() => {
            let mut known: Vec<bool> = names.iter().map(|name| scripts.get(name).is_some()).collect();
            for (known, names) in known.chunks_mut(NAMES_AT_ONCE_MAX).zip(names.chunks(NAMES_AT_ONCE_MAX)) {
                if !known.contains(&false) {
                    continue;
                }
                let question = ScriptsRequest::Which(names.iter().map(|name| Slice(name)).collect());
                for answer in ask_others(redis, &question).await {
                    for (known, has) in known.iter_mut().zip(answer.which) {
                        *known |= has;
                    }
                }
            }
            Reply::Array(known.into_iter().map(|known| Reply::Integer(known.into())).collect())
        }
        (b"FLUSH", options) if !is_flush_option(options) => Reply::error("SCRIPT FLUSH only support SYNC|ASYNC option"),
        (b"FLUSH", _) => {
            scripts.forget();
            ask_others(redis, &ScriptsRequest::Forget).await;
            Reply::ok()
        }
        (other, _) => super::session::unknown_subcommand("SCRIPT", &String::from_utf8_lossy(other)),
    }
}

async fn ask_others(redis: &Redis, question: &ScriptsRequest<'_>) -> Vec<ScriptsResponse> {
    let answers = ask_in_time(redis, SERVICE, &encode(question)).await;
    answers.iter().filter_map(|answer| codec::decode_long(answer).ok()).collect()
}

/// The text of a script that a client has sent to this node or another one.
async fn find(redis: &Redis, name: &Bytes) -> Option<Bytes> {
    if let Some(text) = redis.common.resources.scripts.get(name) {
        return Some(text);
    }
    let answers = ask_others(redis, &ScriptsRequest::Text(Slice(name))).await;
    let text = Bytes::from(answers.into_iter().find_map(|answer| answer.text)?.0);
    redis.common.resources.scripts.add(&text);
    Some(text)
}

/// Prepares a script for the owner of its keys: `EVAL text number-of-keys key... argument...`.
pub(super) async fn prepare(
    redis: &Redis,
    database: u8,
    definition: &'static Definition,
    mut command: Command,
) -> Result<Keyed, Reply> {
    let count = integer(&command[2])?;
    let count = usize::try_from(count).map_err(|_| Reply::error("Number of keys can't be negative"))?;
    let Some(keys) = command.get(3..).and_then(|rest| rest.get(..count)) else {
        return Err(Reply::error("Number of keys can't be greater than number of args"));
    };
    if keys.iter().any(|key| key.len() > KEY_BYTES_MAX) {
        return Err(Reply::error("a key has 1 to 1,024 bytes"));
    }
    // Libraries pass their key prefix as a key, and it may be empty.
    let mut named = keys.iter().filter(|key| !key.is_empty());
    if !live_together(database, named.clone()) {
        return Err(cross_slot());
    }
    let without_keys = common_routing_key(database).unwrap_or(b"script");
    let first_tag = named.next().map_or(without_keys, |key| routing_key(database, key)).to_vec();
    let (text, digest) = if definition.spec.name.starts_with("EVALSHA") {
        let missing = || Reply::Error("NOSCRIPT No matching script. Please use EVAL.".into());
        (find(redis, &command[1]).await.ok_or_else(missing)?, command[1].to_ascii_lowercase())
    } else {
        (command[1].clone(), redis.common.resources.scripts.add(&command[1]).into_bytes())
    };
    command[0] = if definition.spec.is_read { "EVALSHA_RO" } else { "EVALSHA" }.into();
    command[1] = digest.into();
    Ok(Keyed::in_program(
        definition,
        command,
        Step { tag: first_tag.into(), text: Some(text), answers_with_map: false },
    ))
}
