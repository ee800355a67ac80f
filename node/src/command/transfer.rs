//! `swimring data export` and `swimring data import`: their options, and their requests to a node.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use bytes::Bytes;
use clap::Subcommand;
use hyper::{Method, StatusCode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use swimring::membership::codec;
use swimring::server::admin::AdminAddress;
use swimring::server::transfer::{PARCEL_TIMEOUT, PATIENCE};

use self::export::Source;
use self::renumbering::{Change, Renumbering};
use super::consent::Consent;
use super::value_parsers::{path, switch};
use super::{AdminArgs, Failure, INTERNAL_ERROR, PROBLEM_FOUND, REFUSED, client};

mod destination;
mod export;
mod import;
mod renumbering;
mod saved_files;

#[derive(Subcommand)]
pub(super) enum Transfer {
    /// Write all values of the cluster to a file in Redis's format RDB
    Export {
        /// File to write, or `-` for standard output; it replaces an existing one once it is complete
        file: PathBuf,
        /// Export even if members are dead or cut off; the file then lacks the values that only they have
        #[arg(long, env = "SWIMRING_ALLOW_DEAD", value_parser = switch)]
        allow_dead: bool,
        /// Read saved files instead of asking a node: the directory of --save, or any one file of a set that was set
        /// aside. Can be repeated for several nodes; the latest version of a key wins
        #[arg(long, value_name = "PATH", value_parser = path())]
        from: Vec<PathBuf>,
        /// Give a Redis database another number in the file, such as 16=0. Can be repeated
        #[arg(long, value_name = "FROM=TO", value_parser = Change::parse)]
        database: Vec<Change>,
        #[command(flatten)]
        options: AdminArgs,
    },
    /// Store the values of an RDB file from Redis, Valkey or Swimring in the cluster
    Import {
        /// File to read, or `-` for standard input
        file: PathBuf,
        /// Replace the values of keys that exist; by default, they are kept
        #[arg(long, env = "SWIMRING_REPLACE", value_parser = switch)]
        replace: bool,
        /// Import a Redis database of the file into another one, such as 0=16. Can be repeated
        #[arg(long, value_name = "FROM=TO", value_parser = Change::parse)]
        database: Vec<Change>,
        #[command(flatten)]
        consent: Consent,
        #[command(flatten)]
        options: AdminArgs,
    },
}

pub(super) fn run(transfer: &Transfer) -> Result<ExitCode, Failure> {
    let runtime = super::client_runtime()?;
    match transfer {
        Transfer::Export { file, from, database, options, .. } if !from.is_empty() => {
            runtime.block_on(export_saved_files(from, &Renumbering::of(database)?, file, options.json))
        }
        Transfer::Export { file, allow_dead, database, options, .. } => {
            let source = Source::Cluster { node: &Endpoint::of(options)?, allow_dead: *allow_dead };
            let renumbering = Renumbering::of(database)?;
            runtime.block_on(export::run(source, &renumbering, file, options.json)).map(|()| ExitCode::SUCCESS)
        }
        Transfer::Import { file, replace, database, consent, options } => {
            let renumbering = Renumbering::of(database)?;
            runtime.block_on(import::run(&Endpoint::of(options)?, file, &renumbering, *replace, consent, options.json))
        }
    }
}

async fn export_saved_files(
    from: &[PathBuf],
    renumbering: &Renumbering,
    file: &Path,
    json: bool,
) -> Result<ExitCode, Failure> {
    let contents = saved_files::Contents::read(from)?;
    export::run(Source::Files(&contents.values), renumbering, file, json).await?;
    Ok(if contents.is_damaged { ExitCode::from(PROBLEM_FOUND) } else { ExitCode::SUCCESS })
}

fn is_standard_stream(file: &Path) -> bool {
    file.as_os_str() == "-"
}

/// The admin endpoint of the node that talks to the owners.
struct Endpoint {
    address: AdminAddress,
    token: Option<String>,
}

impl Endpoint {
    fn of(options: &AdminArgs) -> Result<Self, Failure> {
        Ok(Self { token: options.token()?, address: options.address()? })
    }

    async fn ask<T: DeserializeOwned>(&self, path: &str, question: &impl Serialize) -> Result<T, Failure> {
        codec::decode_huge(&self.ask_for_bytes(path, question).await?).map_err(cannot_parse)
    }

    /// `None` if the node does not know the path.
    async fn ask_if_known<T: DeserializeOwned>(
        &self,
        path: &str,
        question: &impl Serialize,
    ) -> Result<Option<T>, Failure> {
        let body = self.post(path, question).await?;
        body.map(|body| codec::decode_huge(&body).map_err(cannot_parse)).transpose()
    }

    async fn ask_for_bytes(&self, path: &str, question: &impl Serialize) -> Result<Bytes, Failure> {
        self.post(path, question).await?.ok_or_else(|| Failure(REFUSED, client::UNKNOWN_COMMAND.into()))
    }

    async fn post(&self, path: &str, question: &impl Serialize) -> Result<Option<Bytes>, Failure> {
        let Self { address, token } = self;
        let mut body = Vec::new();
        codec::encode(question, &mut body);
        // The node gives up first, and says why.
        let response =
            client::ask(address, token.as_deref(), Method::POST, path, body.into(), 2 * PATIENCE + PARCEL_TIMEOUT)
                .await;
        let response =
            response.map_err(|problem| Failure(REFUSED, format!("no answer from {address}: {problem:#}")))?;
        match response.status {
            StatusCode::OK => Ok(Some(response.body)),
            StatusCode::NOT_FOUND => Ok(None),
            _ => Err(Failure(REFUSED, String::from_utf8_lossy(&response.body).trim_end().into())),
        }
    }
}

fn cannot_parse(problem: codec::Malformed) -> Failure {
    Failure(INTERNAL_ERROR, format!("cannot parse the node's response: {problem}"))
}
