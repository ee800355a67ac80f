//! Answers to Redis commands, and their form on a connection.

use serde::{Deserialize, Serialize};
use swimring_membership::codec::Blob;

/// The answer to a command. Nodes send it to each other, so new forms come at the end.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub enum Reply {
    /// There is no value.
    #[default]
    Null,
    /// A number.
    Integer(i64),
    /// A value, or a text.
    Text(Blob),
    /// A short text without line breaks, such as `OK`.
    Status(String),
    /// What went wrong, beginning with a code such as `ERR`.
    Error(String),
    /// Several answers.
    Array(Vec<Self>),
    /// Pairs. Clients of the second version get one array with all keys and values.
    Map(Vec<(Self, Self)>),
    /// There is no array: a transaction that did not run.
    NullArray,
    /// What a client has not asked for just now, such as a message.
    Push(Vec<Self>),
    /// Several answers to one command, one after the other.
    Several(Vec<Self>),
}

impl Reply {
    /// The answer to a command that has nothing to tell.
    pub fn ok() -> Self {
        Self::Status("OK".into())
    }

    /// A value, or a text.
    pub fn text(text: impl Into<Vec<u8>>) -> Self {
        Self::Text(Blob(text.into()))
    }

    /// An error with the code `ERR`.
    pub fn error(text: impl std::fmt::Display) -> Self {
        Self::Error(format!("ERR {text}"))
    }

    /// The bytes of all texts in the answer.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Text(text) => text.0.len(),
            Self::Array(parts) | Self::Push(parts) | Self::Several(parts) => parts.iter().map(Self::bytes).sum(),
            Self::Map(pairs) => pairs.iter().map(|(key, value)| key.bytes() + value.bytes()).sum(),
            _ => 0,
        }
    }

    /// Appends the answer as it is sent to a client. `is_third`: the client speaks the third version of the protocol.
    pub fn write(&self, is_third: bool, out: &mut Vec<u8>) {
        let mut line = |kind: char, text: &str| {
            out.extend_from_slice(kind.encode_utf8(&mut [0; 4]).as_bytes());
            // A line break would end the answer early.
            out.extend(text.bytes().map(|byte| if byte < b' ' { b' ' } else { byte }));
            out.extend_from_slice(b"\r\n");
        };
        match self {
            Self::Null | Self::NullArray if is_third => line('_', ""),
            Self::Null => line('$', "-1"),
            Self::NullArray => line('*', "-1"),
            Self::Integer(number) => line(':', &number.to_string()),
            Self::Status(text) => line('+', text),
            Self::Error(text) => line('-', text),
            Self::Text(Blob(text)) => {
                line('$', &text.len().to_string());
                out.extend_from_slice(text);
                out.extend_from_slice(b"\r\n");
            }
            Self::Array(parts) => {
                line('*', &parts.len().to_string());
                parts.iter().for_each(|part| part.write(is_third, out));
            }
            Self::Push(parts) => {
                line(if is_third { '>' } else { '*' }, &parts.len().to_string());
                parts.iter().for_each(|part| part.write(is_third, out));
            }
            Self::Several(replies) => replies.iter().for_each(|reply| reply.write(is_third, out)),
            Self::Map(pairs) => {
                if is_third {
                    line('%', &pairs.len().to_string());
                } else {
                    line('*', &(pairs.len() * 2).to_string());
                }
                pairs.iter().flat_map(|(key, value)| [key, value]).for_each(|part| part.write(is_third, out));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_texts_in_lists_and_maps_count_for_the_limits() {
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
        for (is_third, expected) in [
            (false, "*6\r\n$-1\r\n:-5\r\n$4\r\na\r\nb\r\n+OK\r\n-ERR two  lines\r\n*2\r\n$1\r\nk\r\n*-1\r\n"),
            (true, "*6\r\n_\r\n:-5\r\n$4\r\na\r\nb\r\n+OK\r\n-ERR two  lines\r\n%1\r\n$1\r\nk\r\n_\r\n"),
        ] {
            let mut out = Vec::new();
            reply.write(is_third, &mut out);
            assert_eq!(String::from_utf8(out).unwrap(), expected);
        }
    }
}
