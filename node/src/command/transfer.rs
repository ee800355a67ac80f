//! `swimring data export` and `swimring data import`: their options, and their requests to a node.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Subcommand;
use hyper::{Method, StatusCode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use swimring::membership::codec;
use swimring::server::admin::AdminAddress;
use swimring::server::transfer::PATIENCE;

use super::value_parsers::switch;
use super::{AdminArgs, Failure, INTERNAL_ERROR, REFUSED, client};

mod destination;
mod export;
mod import;

#[derive(Subcommand)]
pub(super) enum Transfer {
    /// Write all values of the cluster to a file in Redis's format RDB
    Export {
        /// File to write, or `-` for standard output; it replaces an existing one once it is complete
        file: PathBuf,
        /// Export even if members are dead or cut off; the file then lacks the values that only they have
        #[arg(long, env = "SWIMRING_ALLOW_DEAD", value_parser = switch)]
        allow_dead: bool,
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
        #[command(flatten)]
        options: AdminArgs,
    },
}

pub(super) fn run(transfer: &Transfer) -> Result<ExitCode, Failure> {
    let (Transfer::Export { options, .. } | Transfer::Import { options, .. }) = transfer;
    let token = options.token()?;
    let node = Endpoint { address: options.address()?, token };
    let runtime = super::client_runtime()?;
    match transfer {
        Transfer::Export { file, allow_dead, .. } => {
            runtime.block_on(export::run(&node, file, *allow_dead, options.json))
        }
        Transfer::Import { file, replace, .. } => runtime.block_on(import::run(&node, file, *replace, options.json)),
    }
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
    async fn ask<T: DeserializeOwned>(&self, path: &str, question: &impl Serialize) -> Result<T, Failure> {
        let Self { address, token } = self;
        let mut body = Vec::new();
        codec::encode(question, &mut body);
        // The node gives up first, and says why.
        let response = client::ask(address, token.as_deref(), Method::POST, path, body.into(), 2 * PATIENCE).await;
        let response =
            response.map_err(|problem| Failure(REFUSED, format!("no answer from {address}: {problem:#}")))?;
        match response.status {
            StatusCode::OK => codec::decode_long(&response.body)
                .map_err(|problem| Failure(INTERNAL_ERROR, format!("cannot parse the node's response: {problem}"))),
            StatusCode::NOT_FOUND => Err(Failure(REFUSED, client::UNKNOWN_COMMAND.into())),
            _ => Err(Failure(REFUSED, String::from_utf8_lossy(&response.body).trim_end().into())),
        }
    }
}
