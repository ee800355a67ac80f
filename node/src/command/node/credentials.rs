//! With what a node proves that it belongs to its cluster: an identity directory, a token, or a token file.

use std::path::{Path, PathBuf};

use clap::error::ErrorKind;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use swimring::Builder;
use swimring::certs::InvalidToken;

#[derive(Args)]
struct CredentialArgs {
    /// Identity directory that `swimring certs issue` created; or use a token
    #[arg(long, env = "SWIMRING_IDENTITY")]
    identity: Option<PathBuf>,
    /// Token that `swimring certs token` printed, with which the node signs its own certificate. Better set SWIMRING_TOKEN:
    /// other users can see the options of a process
    // Parsed later, because clap would print an invalid value.
    #[arg(long, env = "SWIMRING_TOKEN", hide_env_values = true, allow_hyphen_values = true)]
    token: Option<String>,
    /// File with the token; read again every minute
    #[arg(long, env = "SWIMRING_TOKEN_FILE", value_name = "FILE")]
    token_file: Option<PathBuf>,
}

/// The one of the three options that counts. As for any option, the command line overrides the environment, and that overrides the
/// configuration file. Within one of these, the last variant wins, because an image may set `SWIMRING_IDENTITY` for all its containers.
pub(super) enum Credentials {
    Identity(PathBuf),
    Token(String),
    TokenFile(PathBuf),
}

impl Credentials {
    pub(super) fn builder(&self) -> Result<Builder, InvalidToken> {
        Ok(match self {
            Self::Identity(directory) => Builder::new(directory),
            Self::Token(text) => Builder::from_token(text.parse()?),
            Self::TokenFile(path) => Builder::from_token_file(path),
        })
    }

    pub(super) fn identity_directory(&self) -> Option<&Path> {
        match self {
            Self::Identity(directory) => Some(directory),
            Self::Token(_) | Self::TokenFile(_) => None,
        }
    }

    /// What the log calls it.
    pub(super) fn noun(&self) -> &'static str {
        match self {
            Self::Identity(_) => "identity directory",
            Self::Token(_) => "token",
            Self::TokenFile(_) => "token file",
        }
    }
}

impl FromArgMatches for Credentials {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let CredentialArgs { identity, token, token_file } = CredentialArgs::from_arg_matches(matches)?;
        let given = [
            ("identity", identity.map(Self::Identity)),
            ("token", token.map(Self::Token)),
            ("token_file", token_file.map(Self::TokenFile)),
        ];
        let strongest = given.into_iter().max_by_key(|(id, _)| matches.value_source(id));
        let missing = "a node needs SWIMRING_TOKEN, --token-file or --identity: see `swimring certs --help`";
        strongest
            .and_then(|(_, credentials)| credentials)
            .ok_or_else(|| clap::Error::raw(ErrorKind::MissingRequiredArgument, missing))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for Credentials {
    fn augment_args(command: Command) -> Command {
        CredentialArgs::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        CredentialArgs::augment_args_for_update(command)
    }
}
