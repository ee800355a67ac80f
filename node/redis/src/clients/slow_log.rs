//! `SLOWLOG`: the latest slow commands of this node's clients.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use swimring_runtime::lock::Lock;

use super::session::unknown_subcommand;
use crate::commands::reply::Reply;
use crate::commands::run::{CommandResult, integer, wrong_number};

pub(super) const ENTRIES_MAX: usize = 128;
/// How many entries `SLOWLOG GET` returns without a count.
const USUAL_COUNT: i64 = 10;

pub(super) struct SlowCommand {
    pub(super) time_of_day: Duration,
    pub(super) took: Duration,
    /// In place of its arguments, which may be large or secret.
    pub(super) words: Vec<String>,
    pub(super) client_address: String,
    pub(super) client_name: Bytes,
}

#[derive(Default)]
pub(super) struct SlowLog(Lock<Entries>);

#[derive(Default)]
struct Entries {
    /// The latest first.
    replies: VecDeque<Reply>,
    next_id: i64,
}

impl SlowLog {
    pub(super) fn add(&self, command: SlowCommand) {
        let mut entries = self.0.lock();
        let reply = Reply::Array(vec![
            Reply::Integer(entries.next_id),
            Reply::Integer(command.time_of_day.as_secs() as i64),
            Reply::Integer(command.took.as_micros() as i64),
            Reply::Array(command.words.into_iter().map(Reply::text).collect()),
            Reply::text(command.client_address),
            Reply::text(&*command.client_name),
        ]);
        entries.next_id += 1;
        entries.replies.push_front(reply);
        entries.replies.truncate(ENTRIES_MAX);
    }

    /// `words`: the arguments in upper case.
    pub(super) fn run(&self, words: &[String]) -> CommandResult {
        match Vec::from_iter(words.iter().map(String::as_str))[..] {
            ["GET"] => self.latest(USUAL_COUNT),
            ["GET", count] => self.latest(integer(count.as_bytes()).unwrap_or(i64::MIN)),
            ["LEN"] => Ok(Reply::Integer(self.0.lock().replies.len() as i64)),
            ["RESET"] => {
                self.0.lock().replies.clear();
                Ok(Reply::ok())
            }
            ["HELP"] => Ok(Reply::Array(vec![Reply::Status("SLOWLOG GET [<count>] | LEN | RESET".into())])),
            [known @ ("GET" | "LEN" | "RESET" | "HELP"), ..] => Err(wrong_number(&format!("slowlog|{known}"))),
            _ => Err(unknown_subcommand("SLOWLOG", &words[0])),
        }
    }

    fn latest(&self, count: i64) -> CommandResult {
        if count < -1 {
            return Err(Reply::error("count should be greater than or equal to -1"));
        }
        let count = usize::try_from(count).unwrap_or(ENTRIES_MAX);
        Ok(Reply::Array(self.0.lock().replies.iter().take(count).cloned().collect()))
    }
}
