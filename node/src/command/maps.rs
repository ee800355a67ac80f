//! `swimring get --map` and `swimring keys --map`.

use std::process::ExitCode;

use hyper::body::Bytes;
use hyper::{Method, StatusCode};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use swimring::server::admin::AdminAddress;

use super::{AdminArgs, Failure, INTERNAL_ERROR, PROBLEM_FOUND, REFUSED, WRONG_USAGE, client};

/// How the failure of a request begins if the node has not responded.
pub(super) const NO_ANSWER: &str = "no answer";

/// Prints a value with its version, expiry, timers and effects.
pub(super) fn get(options: &AdminArgs, map: &str, key: &str, is_encoded: bool) -> Result<ExitCode, Failure> {
    let token = options.token()?;
    let address = options.address()?;
    let key: Vec<u8> = if is_encoded { percent_decode_str(key).collect() } else { key.into() };
    let path = format!("/maps/value?map={}&key={}", encoded(map.as_bytes()), encoded(&key));
    super::client_runtime()?.block_on(async {
        let shown: Value = ask(&address, token.as_deref(), &path).await?;
        if options.json {
            outln!("{shown}");
        }
        if shown["version"].is_null() {
            if !options.json && shown["effects"].as_array().is_some_and(|effects| !effects.is_empty()) {
                // The effects of a value outlast it.
                outln!("{shown:#}");
            }
            let notes = shown["notes"].as_array().into_iter().flatten().filter_map(Value::as_str);
            let mut lines = vec![format!("the map {map:?} has no value under this key")];
            lines.extend(notes.map(str::to_owned));
            lines.extend(other_maps(&address, token.as_deref(), map).await);
            return Err(Failure(PROBLEM_FOUND, lines.join("; ")));
        }
        if !options.json {
            outln!("{shown:#}");
        }
        Ok(ExitCode::SUCCESS)
    })
}

#[derive(Deserialize)]
struct Page {
    keys: Vec<String>,
    next: Option<u64>,
}

/// Prints all keys of a map, sorted.
pub(super) fn keys(options: &AdminArgs, map: &str) -> Result<ExitCode, Failure> {
    let token = options.token()?;
    let address = options.address()?;
    super::client_runtime()?.block_on(async {
        let mut keys = Vec::new();
        let mut next = Some(0);
        while let Some(from) = next {
            let path = format!("/maps/keys?map={}&from={from}", encoded(map.as_bytes()));
            let page: Page = ask(&address, token.as_deref(), &path).await?;
            keys.extend(page.keys);
            next = page.next;
        }
        keys.sort_unstable();
        if options.json {
            outln!("{}", json!({ "keys": keys }));
            return Ok(ExitCode::SUCCESS);
        }
        if keys.is_empty() {
            let mut lines = vec![format!("the map {map:?} has no values")];
            lines.extend(other_maps(&address, token.as_deref(), map).await);
            errln!("swimring: {}", lines.join("; "));
        }
        for key in &keys {
            outln!("{key}");
        }
        Ok(ExitCode::SUCCESS)
    })
}

/// Tells a user who has asked the key-value store in vain about `command`.
pub(super) async fn hint(address: &AdminAddress, token: Option<&str>, command: &str) -> String {
    let names = names(address, token).await;
    let advice = format!("To look into a map, use `swimring {command}`");
    if names.is_empty() { advice } else { format!("{advice}; {}", listed(&names)) }
}

/// Names the node's maps if `map` is not among them, because it may be misspelt.
async fn other_maps(address: &AdminAddress, token: Option<&str>, map: &str) -> Option<String> {
    let names = names(address, token).await;
    let is_unknown = !names.is_empty() && !names.iter().any(|name| name == map);
    is_unknown.then(|| listed(&names))
}

fn listed(names: &[String]) -> String {
    let quoted: Vec<String> = names.iter().map(|name| format!("{name:?}")).collect();
    format!("this node has values of {}", quoted.join(", "))
}

#[derive(Deserialize)]
struct Names {
    maps: Vec<String>,
}

/// Empty if the node does not tell: the names only add to another message.
async fn names(address: &AdminAddress, token: Option<&str>) -> Vec<String> {
    ask(address, token, "/maps").await.map(|Names { maps }| maps).unwrap_or_default()
}

pub(super) fn encoded(bytes: &[u8]) -> String {
    percent_encode(bytes, NON_ALPHANUMERIC).to_string()
}

async fn ask<T: DeserializeOwned>(address: &AdminAddress, token: Option<&str>, path: &str) -> Result<T, Failure> {
    request(address, token, Method::GET, path).await
}

pub(super) async fn request<T: DeserializeOwned>(
    address: &AdminAddress,
    token: Option<&str>,
    method: Method,
    path: &str,
) -> Result<T, Failure> {
    let response = client::ask(address, token, method, path, Bytes::new(), client::TIMEOUT).await;
    let response = response.map_err(|problem| Failure(REFUSED, format!("{NO_ANSWER} from {address}: {problem:#}")))?;
    let text = || String::from_utf8_lossy(&response.body).trim_end().to_owned();
    match response.status {
        StatusCode::OK => serde_json::from_slice(&response.body)
            .map_err(|problem| Failure(INTERNAL_ERROR, format!("cannot parse the node's response: {problem}"))),
        StatusCode::NOT_FOUND => Err(Failure(REFUSED, client::UNKNOWN_COMMAND.into())),
        StatusCode::BAD_REQUEST => Err(Failure(WRONG_USAGE, text())),
        _ => Err(Failure(REFUSED, text())),
    }
}
