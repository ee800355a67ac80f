//! Answers to Redis commands, and their form on a connection.

use serde::{Deserialize, Serialize};
use swimring_membership::codec::Blob;

use super::number::shortest;

/// The answer to a command. Nodes send it to each other, so new forms come at the end.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Reply {
    /// There is no value.
    #[default]
    Null,
    /// A number.
    Integer(i64),
    /// A bulk string.
    Text(Blob),
    /// A simple string without line breaks, such as `OK`.
    Status(String),
    /// What went wrong, beginning with a code such as `ERR`.
    Error(String),
    /// Several answers.
    Array(Vec<Self>),
    /// Pairs. RESP2 clients get one array with all keys and values.
    Map(Vec<(Self, Self)>),
    /// There is no array: a transaction that did not run.
    NullArray,
    /// Data that the client has not just asked for, such as a pub/sub message.
    Push(Vec<Self>),
    /// Several answers to one command, one after the other.
    Several(Vec<Self>),
    /// A score. RESP2 clients get a string.
    Double(f64),
    /// The members of a set. RESP2 clients get an array.
    Set(Vec<Self>),
    /// Members with their scores: an array of pairs, or for RESP2 clients one flat array.
    Scored(Vec<(Blob, f64)>),
}

impl Reply {
    /// The answer to a command that has nothing to tell.
    pub fn ok() -> Self {
        Self::Status("OK".into())
    }

    /// A bulk string.
    pub fn text(text: impl Into<Vec<u8>>) -> Self {
        Self::Text(Blob(text.into()))
    }

    /// An error with the code `ERR`.
    pub fn error(text: impl std::fmt::Display) -> Self {
        Self::Error(format!("ERR {text}"))
    }

    /// One array in which members and their scores alternate.
    pub(crate) fn flat(scored: Vec<(Blob, f64)>) -> Self {
        Self::Array(scored.into_iter().flat_map(|(member, score)| [Self::Text(member), Self::Double(score)]).collect())
    }

    /// A score as RESP2 has it.
    pub(crate) fn score_string(score: f64) -> Self {
        Self::text(shortest(score))
    }

    /// The bytes of all strings in the answer.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Text(text) => text.0.len(),
            Self::Array(parts) | Self::Push(parts) | Self::Several(parts) | Self::Set(parts) => {
                parts.iter().map(Self::bytes).sum()
            }
            Self::Scored(scored) => scored.iter().map(|(member, _)| member.0.len() + size_of::<f64>()).sum(),
            Self::Map(pairs) => pairs.iter().map(|(key, value)| key.bytes() + value.bytes()).sum(),
            _ => 0,
        }
    }

    /// About how much memory the answer takes. Empty parts take some too.
    pub(crate) fn memory(&self) -> usize {
        let inside = match self {
            Self::Array(parts) | Self::Push(parts) | Self::Several(parts) | Self::Set(parts) => {
                parts.iter().map(Self::memory).sum()
            }
            Self::Map(pairs) => pairs.iter().map(|(key, value)| key.memory() + value.memory()).sum(),
            Self::Scored(scored) => self.bytes() + scored.len() * size_of::<Blob>(),
            _ => self.bytes(),
        };
        size_of::<Self>() + inside
    }

    /// Appends the answer as it is sent to a client. `is_resp3`: the client speaks RESP3.
    pub fn write(&self, is_resp3: bool, out: &mut Vec<u8>) {
        match self {
            Self::Null | Self::NullArray if is_resp3 => write_line(b'_', "", out),
            Self::Null => write_number(b'$', -1, out),
            Self::NullArray => write_number(b'*', -1, out),
            Self::Integer(number) => write_number(b':', *number, out),
            Self::Status(text) => write_line(b'+', text, out),
            Self::Error(text) => write_line(b'-', text, out),
            Self::Text(Blob(text)) => write_string(text, out),
            Self::Double(score) if is_resp3 => write_line(b',', &shortest(*score), out),
            Self::Double(score) => write_string(shortest(*score).as_bytes(), out),
            Self::Set(parts) => {
                write_number(if is_resp3 { b'~' } else { b'*' }, parts.len(), out);
                for part in parts {
                    part.write(is_resp3, out);
                }
            }
            Self::Scored(scored) => {
                write_number(b'*', if is_resp3 { scored.len() } else { scored.len() * 2 }, out);
                for (Blob(member), score) in scored {
                    if is_resp3 {
                        write_number(b'*', 2, out);
                    }
                    write_string(member, out);
                    Self::Double(*score).write(is_resp3, out);
                }
            }
            Self::Array(parts) => {
                write_number(b'*', parts.len(), out);
                for part in parts {
                    part.write(is_resp3, out);
                }
            }
            Self::Push(parts) => {
                write_number(if is_resp3 { b'>' } else { b'*' }, parts.len(), out);
                for part in parts {
                    part.write(is_resp3, out);
                }
            }
            Self::Several(replies) => {
                for reply in replies {
                    reply.write(is_resp3, out);
                }
            }
            Self::Map(pairs) => {
                if is_resp3 {
                    write_number(b'%', pairs.len(), out);
                } else {
                    write_number(b'*', pairs.len() * 2, out);
                }
                for part in pairs.iter().flat_map(|(key, value)| [key, value]) {
                    part.write(is_resp3, out);
                }
            }
        }
    }
}

pub(crate) fn write_string(text: &[u8], out: &mut Vec<u8>) {
    write_number(b'$', text.len(), out);
    out.reserve(text.len() + 2);
    out.extend_from_slice(text);
    out.extend_from_slice(b"\r\n");
}

fn write_line(kind: u8, text: &str, out: &mut Vec<u8>) {
    out.push(kind);
    // A line break would end the answer early.
    out.extend(text.bytes().map(|byte| byte.max(b' ')));
    out.extend_from_slice(b"\r\n");
}

pub(crate) fn write_number(kind: u8, number: impl itoa::Integer, out: &mut Vec<u8>) {
    write_line(kind, itoa::Buffer::new().format(number), out);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_strings_in_lists_and_maps_count_for_the_limits() {
        let pair =
            (Reply::text("key"), Reply::Array(vec![Reply::text("four"), Reply::Integer(1), Reply::text("five5")]));
        assert_eq!(Reply::Map(vec![pair]).bytes(), 12);
    }

    #[test]
    fn answers_have_the_form_of_the_clients_version() {
        let reply = Reply::Array(vec![
            Reply::Null,
            Reply::Integer(-5),
            Reply::text("a\r\nb"),
            Reply::ok(),
            Reply::error("two\r\nlines"),
            Reply::Map(vec![(Reply::text("k"), Reply::NullArray)]),
        ]);
        for (is_resp3, expected) in [
            (false, "*6\r\n$-1\r\n:-5\r\n$4\r\na\r\nb\r\n+OK\r\n-ERR two  lines\r\n*2\r\n$1\r\nk\r\n*-1\r\n"),
            (true, "*6\r\n_\r\n:-5\r\n$4\r\na\r\nb\r\n+OK\r\n-ERR two  lines\r\n%1\r\n$1\r\nk\r\n_\r\n"),
        ] {
            let mut out = Vec::new();
            reply.write(is_resp3, &mut out);
            assert_eq!(String::from_utf8(out).unwrap(), expected);
        }
    }
}
