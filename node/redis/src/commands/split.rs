//! Commands on several keys: one command for each key, and how the answers are joined.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::refusal::{Answer, Refusal};
use super::reply::Reply;
use super::table::{Keys, Spec};

/// A command, by its arguments. The first one is the name.
pub type Command = Vec<Bytes>;

/// How the answers for the keys become the answer to the command.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Join {
    /// There is only one.
    Only,
    /// All of them.
    Array,
    /// The sum.
    Sum,
    /// `OK`, if nothing has failed.
    Ok,
}

/// Makes a command for each key.
pub fn split(spec: &'static Spec, command: Command) -> (Join, Vec<Command>) {
    match spec.keys {
        Keys::Each => {
            let (name, join) = match spec.name {
                "MGET" => ("GET", Join::Array),
                name if is_on_sets(name) => ("SMEMBERS", Join::Array),
                name => (name, Join::Sum),
            };
            let part = |key| vec![Bytes::from_static(name.as_bytes()), key];
            (join, command.into_iter().skip(1).map(part).collect())
        }
        Keys::Pairs => {
            let part = |pair: &[Bytes]| vec![Bytes::from_static(b"SET"), pair[0].clone(), pair[1].clone()];
            (Join::Ok, command[1..].chunks_exact(2).map(part).collect())
        }
        Keys::One if spec.has_two_keys() => (Join::Only, vec![undivided(spec, command)]),
        _ => (Join::Only, vec![command]),
    }
}

/// A command on several keys, with the name in upper case, by which their owner knows how many there are.
pub(crate) fn undivided(spec: &'static Spec, mut command: Command) -> Command {
    command[0] = Bytes::from_static(spec.name.as_bytes());
    command
}

/// Whether the command only has to look up the members of one set in the others.
pub(crate) fn probes_sets(name: &str) -> bool {
    matches!(name, "SINTER" | "SDIFF")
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
        }
    }
}

fn is_on_sets(name: &str) -> bool {
    matches!(name, "SUNION" | "SINTER" | "SDIFF")
}

/// Like [`answer`], for parts that may have been refused.
pub(crate) fn answer_or_refusal(spec: &Spec, join: Join, answers: Vec<Answer>) -> Answer {
    let Some(refusal) = answers.iter().find_map(Answer::refusal) else {
        return answer(spec, join, answers.into_iter().map(Answer::into_reply).collect()).into();
    };
    let may_have_changed = |answer: &Answer| answer.refusal().map_or(!answer.is_error(), Refusal::leaves_doubt);
    let has_first_parts = !spec.is_read && answers.iter().any(may_have_changed);
    if has_first_parts { refusal.clone().after_first_parts() } else { refusal.clone() }.into()
}

/// The answer to a command, from those to the parts that [`split`] has made.
pub(crate) fn answer(spec: &Spec, join: Join, answers: Vec<Reply>) -> Reply {
    if !is_on_sets(spec.name) || join == Join::Only {
        return join.join(answers);
    }
    if let Some(error) = answers.iter().find(|reply| matches!(reply, Reply::Error(_))) {
        return error.clone();
    }
    let members = |answer| {
        let members = if let Reply::Set(members) = answer { members } else { Vec::new() };
        members
            .into_iter()
            .filter_map(|member| if let Reply::Text(name) = member { Some(name.0) } else { None })
            .collect()
    };
    let joined = answers.into_iter().map(members).reduce(|mut all: BTreeSet<Vec<u8>>, next| {
        match spec.name {
            "SUNION" => all.extend(next),
            name => all.retain(|member| next.contains(member) == (name == "SINTER")),
        }
        all
    });
    Reply::Set(joined.into_iter().flatten().map(Reply::text).collect())
}

#[cfg(test)]
mod tests {
    use super::super::table::find;
    use super::*;

    #[test]
    fn a_write_that_has_run_for_some_keys_does_not_say_that_it_has_not_run() {
        let refused = || Answer::from(Refusal::NotRun("overloaded".into()));
        let of = |name: &[u8], first: Answer| answer_or_refusal(find(name).unwrap(), Join::Sum, vec![first, refused()]);
        assert_eq!(
            of(b"DEL", Reply::Integer(1).into()).into_reply(),
            Reply::Error("UNKNOWN it has run for some keys only: overloaded".into())
        );
        assert_eq!(of(b"DEL", refused()), refused());
        assert_eq!(of(b"EXISTS", Reply::Integer(1).into()), refused());
    }
}
