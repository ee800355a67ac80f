//! Commands on several keys: one command for each key, and how the answers are joined.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::reply::Reply;
use super::table::{Keys, Spec};

/// A command, by its arguments. The first one is the name.
pub type Command = Vec<Bytes>;

/// How the answers for the keys become the answer to the command.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub enum Join {
    /// There is only one.
    Only,
    /// All of them.
    Array,
    /// The sum.
    Sum,
    /// `OK`, if nothing has failed.
    Ok,
    /// The members of any of the sets.
    Union,
    /// The members of all sets.
    Intersection,
    /// The members of the first set that no other one has.
    Difference,
}

/// Makes a command for each key.
pub fn split(spec: &'static Spec, command: Command) -> (Join, Vec<Command>) {
    match spec.keys {
        Keys::Each => {
            let (name, join) = match spec.name {
                "MGET" => ("GET", Join::Array),
                "SUNION" => ("SMEMBERS", Join::Union),
                "SINTER" => ("SMEMBERS", Join::Intersection),
                "SDIFF" => ("SMEMBERS", Join::Difference),
                name => (name, Join::Sum),
            };
            let part = |key| vec![Bytes::from_static(name.as_bytes()), key];
            (join, command.into_iter().skip(1).map(part).collect())
        }
        Keys::Pairs => {
            let part = |pair: &[Bytes]| vec![Bytes::from_static(b"SET"), pair[0].clone(), pair[1].clone()];
            (Join::Ok, command[1..].chunks_exact(2).map(part).collect())
        }
        Keys::Two => {
            let name = std::iter::once(Bytes::from_static(spec.name.as_bytes()));
            (Join::Only, vec![name.chain(command.into_iter().skip(1)).collect()])
        }
        _ => (Join::Only, vec![command]),
    }
}

impl Join {
    /// The answer to the command.
    pub fn join(self, answers: Vec<Reply>) -> Reply {
        if self == Self::Only {
            return answers.into_iter().next().unwrap_or(Reply::Null);
        }
        let is_other_kind =
            |reply: &Reply| matches!(reply, Reply::Error(why) if why.starts_with("WRONGTYPE") && self == Self::Array);
        let mut failed = answers.iter().filter(|reply| matches!(reply, Reply::Error(_)) && !is_other_kind(reply));
        if let Some(error) = failed.next() {
            return error.clone();
        }
        let number = |reply: &Reply| if let Reply::Integer(number) = reply { *number } else { 0 };
        match self {
            Self::Sum => Reply::Integer(answers.iter().map(number).sum()),
            Self::Array => {
                let value = |reply: Reply| if is_other_kind(&reply) { Reply::Null } else { reply };
                Reply::Array(answers.into_iter().map(value).collect())
            }
            Self::Only | Self::Ok => Reply::ok(),
            Self::Union | Self::Intersection | Self::Difference => self.join_sets(answers),
        }
    }

    fn join_sets(self, answers: Vec<Reply>) -> Reply {
        let members = |answer| {
            let members = if let Reply::Set(members) = answer { members } else { Vec::new() };
            members
                .into_iter()
                .filter_map(|member| if let Reply::Text(name) = member { Some(name.0) } else { None })
                .collect()
        };
        let joined = answers.into_iter().map(members).reduce(|mut all: BTreeSet<Vec<u8>>, next| {
            match self {
                Self::Union => all.extend(next),
                _ => all.retain(|member| next.contains(member) == (self == Self::Intersection)),
            }
            all
        });
        Reply::Set(joined.into_iter().flatten().map(Reply::text).collect())
    }
}
