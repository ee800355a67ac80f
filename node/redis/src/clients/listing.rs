//! `CLIENT LIST` for the whole cluster. Dashboards find the workers of a queue by their names in it.

use std::fmt::Write;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use swimring_membership::codec::{self, Slice};
use swimring_runtime::lock::Lock;
use swimring_runtime::service::{Entry, Request, ServiceError, handler};
use swimring_values::encode;

use super::list::Clients;
use super::nodes::ask_in_time;
use crate::clients::context::Redis;
use crate::commands::reply::Reply;
use crate::commands::run::CommandResult;

/// Takes the options of the command, and answers with the lines for the clients of its node. Since 0.1.6.
pub(crate) const SERVICE: &str = "swimring.redis.clients";

/// Each node numbers its own clients. In the list, those of other nodes get a number of their node in the higher bits, so that
/// `CLIENT KILL ID` hits no wrong client.
const OWN_ID_BITS: u32 = 40;

/// The clients of a node. An application may serve several sets of listeners.
#[derive(Default)]
pub(crate) struct ClientLists(Lock<Vec<Weak<Clients>>>);

impl ClientLists {
    pub(super) fn add(&self) -> Arc<Clients> {
        let clients = Arc::default();
        let mut all = self.0.lock();
        all.retain(|list| list.strong_count() > 0);
        all.push(Arc::downgrade(&clients));
        clients
    }

    fn lines(&self, question: &[u8]) -> Option<String> {
        let options: Vec<Slice<'_>> = codec::decode_long(question).ok()?;
        let options = Vec::from_iter(options.iter().map(|option| Bytes::copy_from_slice(option.0)));
        let lists = Vec::from_iter(self.0.lock().iter().filter_map(Weak::upgrade));
        lists.iter().map(|clients| clients.list(&options).ok()).collect()
    }
}

pub(crate) fn service(lists: Arc<ClientLists>) -> Entry {
    let answer = move |request: Request| {
        let lines = lists.lines(&request.body).map(Bytes::from);
        std::future::ready(lines.ok_or_else(|| ServiceError::from("this is not a question about clients")))
    };
    Entry::new(handler(answer)).everywhere()
}

/// The clients of this node come first. Members that do not answer in time are left out.
pub(super) async fn list(redis: &Redis, clients: &Clients, options: &[Bytes]) -> CommandResult {
    let mut lines = clients.list(options)?;
    if options.first().is_some_and(|option| option.eq_ignore_ascii_case(b"ID")) {
        return Ok(Reply::text(lines));
    }
    let question = encode(&Vec::from_iter(options.iter().map(|option| Slice(option))));
    for (answer, node) in ask_in_time(redis, SERVICE, &question).await.iter().zip(1_u64..) {
        for (id, rest) in String::from_utf8_lossy(answer).lines().filter_map(split_id) {
            _ = writeln!(lines, "id={} {rest}", node << OWN_ID_BITS | id);
        }
    }
    Ok(Reply::text(lines))
}

fn split_id(line: &str) -> Option<(u64, &str)> {
    let (id, rest) = line.strip_prefix("id=")?.split_once(' ')?;
    Some((id.parse().ok()?, rest))
}
