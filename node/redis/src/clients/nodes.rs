//! Commands that look at the keys of all nodes.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use swimring_membership::codec::{self, Slice};
use swimring_proto::view::View;
use swimring_runtime::host::CALL_TIMEOUT;
use swimring_values::encode;
use swimring_values::replica::GROUPS_LOG2;
use swimring_values::replica::stored::entries::rank_of;
use swimring_values::store::Store;
use tokio::time::timeout;

use super::calling::{not_joined, result};
use super::keyed::{self, Keyed, Origin};
use super::session::no_handler;
use crate::clients::context::Redis;
use crate::commands::outbox::LATE_AFTER;
use crate::commands::parser::number;
use crate::commands::refusal::{Answer, Answered, OwnerRefusal, Refusal};
use crate::commands::reply::Reply;
use crate::commands::run::{integer, syntax_error};
use crate::commands::split::Command;
use crate::commands::{ALL_DATABASES, common_routing_key, routing_key, stored_key};
use crate::owner::key_listing::{self, Cursor, KeysRequest, KeysResponse, Scan, decode_appended};
use crate::owner::keyspace::{self, Keyspace};
use crate::wire::ask;

/// Most keys that each node looks at for one answer, so that their names fit into it.
const KEYS_AT_ONCE: u64 = 10_000;
/// Most names in one question to other nodes, which answer nothing else meanwhile.
pub(super) const NAMES_AT_ONCE_MAX: usize = 10_000;
/// The longest answer to `KEYS`, in bytes of all names.
const NAMES_BYTES_MAX: usize = 64 << 20;

pub(super) async fn run(redis: &Redis, name: &str, database: u8, command: &Command) -> Answered {
    match name {
        "SCAN" => scan(redis, database, command).await,
        "KEYS" => all_keys(redis, database, &command[1]).await,
        "DBSIZE" => count(redis, database).await,
        _ if !is_flush_option(&command[1..]) => Err(syntax_error().into()),
        "FLUSHDB" => flush(redis, database..=database).await,
        "FLUSHALL" => flush(redis, 0..=ALL_DATABASES - 1).await,
        _ => Err(no_handler(name).into()),
    }
}

/// Whether these can be the options of a command that deletes everything: nothing, `ASYNC` or `SYNC`.
pub(super) fn is_flush_option(options: &[Bytes]) -> bool {
    let is_known = |option: &Bytes| option.eq_ignore_ascii_case(b"ASYNC") || option.eq_ignore_ascii_case(b"SYNC");
    options.len() < 2 && options.iter().all(is_known)
}

async fn scan(redis: &Redis, database: u8, command: &Command) -> Answered {
    let invalid = || Reply::error("invalid cursor");
    let cursor =
        number(&command[1]).and_then(|cursor| u64::try_from(cursor).ok()).map(Cursor::decode).ok_or_else(invalid)?;
    let mut pattern = &b"*"[..];
    let mut count = 10;
    let mut kind = String::new();
    for option in command[2..].chunks(2) {
        let [name, value] = option else { return Err(syntax_error().into()) };
        match &*name.to_ascii_uppercase() {
            b"MATCH" => pattern = value,
            b"COUNT" => {
                count = integer(value)?;
                if count < 1 {
                    return Err(syntax_error().into());
                }
            }
            b"TYPE" => kind = String::from_utf8_lossy(value).to_ascii_lowercase(),
            _ => return Err(syntax_error().into()),
        }
    }
    let count = (count as u64).min(KEYS_AT_ONCE);
    let (names, next) =
        keys(redis, Scan { database, cursor: 0, count, pattern: Slice(pattern), kind: &kind }, cursor).await?;
    let names = names.into_iter().map(Reply::text).collect();
    Ok(Reply::Array(vec![Reply::text(next.encode().to_string()), Reply::Array(names)]))
}

async fn all_keys(redis: &Redis, database: u8, pattern: &[u8]) -> Answered {
    let mut all = Vec::new();
    let mut bytes = 0;
    let mut cursor = Cursor::START;
    let scan = Scan { database, cursor: 0, count: KEYS_AT_ONCE, pattern: Slice(pattern), kind: "" };
    loop {
        let (names, next) = keys(redis, scan, cursor).await?;
        bytes += names.iter().map(Vec::len).sum::<usize>();
        if bytes > NAMES_BYTES_MAX {
            return Err(Reply::error("the names of all keys are longer than 64 MiB: use SCAN").into());
        }
        all.extend(names.into_iter().map(Reply::text));
        if next == Cursor::END {
            return Ok(Reply::Array(all));
        }
        cursor = next;
    }
}

/// Some keys of all nodes from a cursor on, and the cursor to continue with.
async fn keys(redis: &Redis, scan: Scan<'_>, from: Cursor) -> Result<(BTreeSet<Vec<u8>>, Cursor), Answer> {
    let group_of = |name: &[u8]| (redis.host().hash(routing_key(scan.database, name)).0 >> (64 - GROUPS_LOG2)) as u32;
    let only_group = common_routing_key(scan.database).map(group_of);
    let from = only_group.map_or(from, |group| from.max(Cursor::before(group)));
    let request = KeysRequest::Scan(Scan { cursor: from.group, ..scan });
    let with_rank = encode(&(&request, from.rank));
    let mut pages = ask_for_pages(redis, &with_rank).await?;
    // A node has only indexed a large group.
    while pages.next == from && from < Cursor::END {
        pages = ask_for_pages(redis, &with_rank).await?;
    }
    // An earlier release would send the whole group for each page, and would refuse the cursor from a client.
    if pages.has_earlier_release && pages.next.rank > 0 {
        pages = ask_for_pages(redis, &encode(&request)).await?;
    }
    let cursor_of = |name: &[u8]| Cursor { group: group_of(name), rank: rank_of(&stored_key(scan.database, name)) };
    let Pages { names, next, .. } = pages;
    let next = if only_group.is_some_and(|group| next.group > group) { Cursor::END } else { next };
    Ok((names.into_iter().filter(|name| (from..next).contains(&cursor_of(name))).collect(), next))
}

/// One page of each node.
struct Pages {
    names: Vec<Vec<u8>>,
    /// All nodes have scanned up to here. Keys beyond it are left for the next page.
    next: Cursor,
    has_earlier_release: bool,
}

async fn ask_for_pages(redis: &Redis, request: &Bytes) -> Result<Pages, Answer> {
    let mut pages = Pages { names: Vec::new(), next: Cursor::END, has_earlier_release: false };
    for (response, cursor) in ask_about_keys(redis, request).await? {
        if let KeysResponse::Page { names, next } = response {
            let next_group = if next == 0 { Cursor::END } else { Cursor::before(next) };
            pages.names.extend(names.into_iter().map(|name| name.0));
            pages.next = pages.next.min(cursor.unwrap_or(next_group));
            pages.has_earlier_release |= cursor.is_none();
        }
    }
    Ok(pages)
}

async fn count(redis: &Redis, database: u8) -> Answered {
    let mut sum = 0;
    for (response, _) in ask_about_keys(redis, &encode(&KeysRequest::Count(database))).await? {
        if let KeysResponse::Count(count) = response {
            sum += count;
        }
    }
    Ok(Reply::Integer(sum as i64))
}

/// Deletes all keys, each at its owner.
async fn flush(redis: &Redis, databases: RangeInclusive<u8>) -> Answered {
    let mut has_deleted = false;
    for database in databases.filter(|database| redis.check_database(*database).is_ok()) {
        if let Err(error) = flush_database(redis, database, &mut has_deleted).await {
            return Err(if has_deleted { error.map_refusal(Refusal::after_first_parts) } else { error });
        }
    }
    Ok(Reply::ok())
}

async fn flush_database(redis: &Redis, database: u8, has_deleted: &mut bool) -> Result<(), Answer> {
    let mut cursor = Cursor::START;
    let scan = Scan { database, cursor: 0, count: KEYS_AT_ONCE, pattern: Slice(b"*"), kind: "" };
    loop {
        let (names, next) = keys(redis, scan, cursor).await?;
        let command = std::iter::once(Bytes::from_static(b"DEL")).chain(names.into_iter().map(Bytes::from));
        let deleted = keyed::run_one(Origin { redis, database, client: None }, Keyed::of(command.collect())).await?;
        *has_deleted |= deleted != Reply::Integer(0);
        if next == Cursor::END {
            return Ok(());
        }
        cursor = next;
    }
}

/// The keys of all members that answer in time.
pub(super) async fn keyspace(redis: &Redis) -> Keyspace {
    let count = async {
        let own = async {
            let Some(store) = redis.store() else { return Keyspace::default() };
            keyspace::count_own(store).await
        };
        let question = keyspace::question();
        let (mut sum, answers) = tokio::join!(own, ask_in_time(redis, keyspace::SERVICE, &question));
        for of_member in answers.iter().filter_map(|answer| Keyspace::decode(answer)) {
            sum.add(of_member);
        }
        sum
    };
    redis.common.all_keys.or_count(count).await
}

async fn ask_about_keys(redis: &Redis, request: &Bytes) -> Result<Vec<(KeysResponse, Option<Cursor>)>, Answer> {
    let check =
        || if redis.store().is_some_and(Store::refuses_to_list) { Err(OwnerRefusal::MayBeMissing) } else { Ok(()) };
    check()?;
    let answers = ask_all(redis, key_listing::SERVICE, request).await?;
    // Members may have been lost meanwhile.
    check()?;
    let responses = answers.iter().map(|answer| {
        let (response, appended) = codec::decode_long_prefix(answer)?;
        decode_appended(appended).map(|cursor| (response, cursor))
    });
    responses.collect::<Result<_, _>>().map_err(|_| Reply::error("a member runs another release").into())
}

/// Waits until this node has joined its cluster. Until then it knows no other members.
pub(super) async fn wait_until_joined(redis: &Redis) -> Result<Arc<View>, Answer> {
    let joined = timeout(CALL_TIMEOUT, redis.host().wait_for(View::has_joined)).await;
    joined.ok().flatten().ok_or_else(|| not_joined("this node has not joined its cluster"))
}

/// Asks all members. Those that have gone meanwhile, or run an earlier release, are left out.
pub(super) async fn ask_all(redis: &Redis, service: &'static str, body: &Bytes) -> Result<Vec<Bytes>, Answer> {
    let view = wait_until_joined(redis).await?;
    let members = view.members().filter(|member| member.is_in_service()).map(|member| member.record.id());
    let ask = |member| ask(redis.calls(), member, service, true, body.clone());
    join_all(members.map(ask)).await.into_iter().flatten().map(result).collect()
}

/// Asks all other members, and leaves out those that do not answer in time.
pub(super) async fn ask_in_time(redis: &Redis, service: &'static str, body: &Bytes) -> Vec<Bytes> {
    let view = redis.host().view();
    let members = view.members().filter(|member| member.is_in_service()).map(|member| member.record.id());
    let ask = async |member| {
        let answer = timeout(LATE_AFTER, ask(redis.calls(), member, service, true, body.clone())).await;
        answer.ok().flatten().and_then(|outcome| result(outcome).ok())
    };
    join_all(members.filter(|member| *member != view.me().node).map(ask)).await.into_iter().flatten().collect()
}
