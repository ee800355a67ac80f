//! Where a node gets its identity: from a directory, or by signing with a token. With a token, it also chooses its name.

use std::fmt::{self, Debug, Formatter};
use std::path::PathBuf;

use swimring_membership::{NAME_BYTES_MAX, Name};

use super::identity::{Identity, IdentityError, content_error};
use super::token::{Token, refuse_token_as_path};
use super::token_text::InvalidToken;
use crate::os::system::System;

/// How many digits of its hash stand for the end of a long host name.
const HASH_DIGITS: usize = 8;

/// What a node was configured with.
#[derive(Clone)]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum IdentitySource {
    /// An identity directory.
    Directory(PathBuf),
    /// A token that stays the same while the node runs.
    Token(Token),
    /// A file with a token.
    TokenFile(PathBuf),
    /// The token of the development cluster with this name, or of this program's.
    Development(Option<Name>),
}

/// What a source holds at one time.
pub(crate) enum Credentials {
    Issued(Box<Identity>),
    Token(Token),
}

impl IdentitySource {
    /// May wait for a disk.
    pub(crate) fn read(&self, system: &dyn System) -> Result<Credentials, IdentityError> {
        match self {
            Self::Directory(directory) => {
                refuse_token_as_path(directory)?;
                Ok(Credentials::Issued(Box::new(system.identity(directory)?)))
            }
            Self::Token(token) => Ok(Credentials::Token(token.clone())),
            Self::TokenFile(path) => Ok(Credentials::Token(system.token(path)?)),
            Self::Development(_) => unreachable!("a start replaces this with the token"),
        }
    }

    /// An error about one file of an identity directory, or about the token that stands for all of them.
    pub(crate) fn error_in(&self, file: &str, problem: String) -> IdentityError {
        match self {
            Self::Directory(directory) => content_error(&directory.join(file), problem),
            Self::Token(_) | Self::Development(_) => InvalidToken::cannot_sign(problem).into(),
            Self::TokenFile(path) => content_error(path, format!("the new token cannot be used: its {file} {problem}")),
        }
    }

    /// What the log calls it.
    pub fn noun(&self) -> &'static str {
        match self {
            Self::Directory(_) => "identity directory",
            Self::Token(_) | Self::Development(_) => "token",
            Self::TokenFile(_) => "token file",
        }
    }
}

impl Debug for IdentitySource {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Token(token) => token.fmt(f),
            Self::Development(cluster) => f.debug_tuple("Development").field(cluster).finish(),
            Self::Directory(path) | Self::TokenFile(path) => match refuse_token_as_path(path) {
                Ok(()) => path.fmt(f),
                Err(problem) => problem.fmt(f),
            },
        }
    }
}

/// The name of a node on a host: in lower case, with dashes for other characters. `None` if no letter or digit is left.
pub(crate) fn name_of_host(host: &str) -> Option<Name> {
    let dashed = host.to_ascii_lowercase().replace(|character: char| !character.is_ascii_alphanumeric(), "-");
    let name = dashed.trim_matches('-');
    if name.len() <= NAME_BYTES_MAX {
        return Name::new(name).ok();
    }
    // The names of pods differ at their ends.
    let start = &name[..NAME_BYTES_MAX - HASH_DIGITS - 1];
    let hash = blake3::hash(name.as_bytes()).to_hex();
    Name::new(&format!("{start}-{}", &hash[..HASH_DIGITS])).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_name_becomes_a_valid_name() {
        for (host, expected) in [
            ("web-5d8f7c9b6d-x2x7k", Some("web-5d8f7c9b6d-x2x7k")),
            ("ip-10-0-3-7.ec2.internal.", Some("ip-10-0-3-7-ec2-internal")),
            ("_Jürgens_MacBook", Some("j-rgens-macbook")),
            ("", None),
            ("…", None),
        ] {
            assert_eq!(name_of_host(host).as_ref().map(Name::as_str), expected, "{host}");
        }
    }

    #[test]
    fn long_host_names_that_differ_at_their_ends_stay_different() {
        let names = ["a", "b"].map(|end| name_of_host(&("x".repeat(NAME_BYTES_MAX) + end)).unwrap());
        assert_ne!(names[0], names[1]);
    }
}
