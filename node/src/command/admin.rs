//! Commands that ask a running node, and how they print its response.

use std::io::{Read, Write};
use std::process::ExitCode;

use anyhow::Context;
use hyper::body::Bytes;
use hyper::{Method, StatusCode};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use swimring::forwarder::wire::Refusal;
use swimring::server::admin::{AdminAddress, DataAnswer, Large, Lookup, RingLines};
use swimring::server::http::VALUE_BYTES_MAX;
use swimring::server::kv::Keys;
use swimring::server::readiness::{Health, HealthReport};
use swimring_runtime::options::numbers::readable;
use swimring_runtime::options::text_file;

use super::client::{self, FullResponse};
use super::members::{self, Selector};
use super::{AdminArgs, Failure, INTERNAL_ERROR, PROBLEM_FOUND, REFUSED, WRONG_USAGE, maps, record_output_error};

const NOT_IN_THIS_STORE: &str = "the key-value store has no value under this key
Redis keys and maps are separate from that store. Read a Redis key with `redis-cli GET KEY`,
and the value of a map with `swimring get --map NAME KEY`.";

/// A request to the admin endpoint.
pub(super) enum Request {
    Members(Vec<Selector>),
    Ring,
    Lookup(String),
    Put { key: String, value: String, ttl_s: Option<u64> },
    Get(String),
    Del(String),
    Health,
    Data,
    Resume,
    GiveUp,
    ResetMajority,
    Keys,
}

pub(super) fn run(options: &AdminArgs, request: &Request) -> Result<ExitCode, Failure> {
    let token = options.token()?;
    let value = match request {
        Request::Put { value, .. } => value_of(value).map_err(Failure::with(WRONG_USAGE))?,
        _ => Bytes::new(),
    };
    let runtime = super::client_runtime()?;
    let address = options.address()?;
    let response = runtime.block_on(ask(&address, token.as_deref(), request, value));
    // A put or delete that was sent may have taken effect, even without a response.
    let changes = matches!(request, Request::Put { .. } | Request::Del(_));
    let code = |problem: &anyhow::Error| {
        if changes && problem.is::<client::Unanswered>() { PROBLEM_FOUND } else { REFUSED }
    };
    let mut response =
        response.map_err(|problem| Failure(code(&problem), format!("no answer from {address}: {problem:#}")))?;
    if let Request::Members(selectors) = request
        && !selectors.is_empty()
        && response.status == StatusCode::OK
    {
        response.body = members::select(&response.body, selectors).map_err(Failure::with(INTERNAL_ERROR))?;
    }
    if matches!(request, Request::Put { .. } | Request::Get(_) | Request::Del(_)) && lacks_service(&response) {
        let hint = runtime.block_on(maps::hint(&address, token.as_deref(), "get --map NAME KEY"));
        return Err(Failure(
            REFUSED,
            format!("the key's owner is an embedded node, which has no key-value store. {hint}"),
        ));
    }
    if matches!(request, Request::Keys) && !options.json && lists_no_keys(&response) {
        let hint = runtime.block_on(maps::hint(&address, token.as_deref(), "keys --map NAME"));
        errln!("swimring: this node owns no keys of the key-value store. {hint}");
        errln!("To list Redis keys, use `redis-cli --scan`");
    }
    Ok(show(options, request, &response))
}

fn lacks_service(response: &FullResponse) -> bool {
    let text = String::from_utf8_lossy(&response.body);
    response.status == StatusCode::SERVICE_UNAVAILABLE && text.contains(&Refusal::NoService.to_string())
}

fn lists_no_keys(response: &FullResponse) -> bool {
    serde_json::from_slice(&response.body).is_ok_and(|Keys { keys, .. }| keys.is_empty())
}

impl AdminArgs {
    /// Reads the token, if the user has named a file. The error does not contain the path, because an operator may have passed the
    /// token itself, and errors end up in logs.
    pub(super) fn token(&self) -> Result<Option<String>, Failure> {
        let Some(path) = &self.admin_token else { return Ok(None) };
        let token = text_file::read(path)
            .map_err(anyhow::Error::msg)
            .context("cannot read the file that --admin-token names (it takes a path, not the token itself)")
            .map_err(Failure::with(WRONG_USAGE))?;
        Ok(Some(token.trim().to_owned()))
    }
}

async fn ask(
    admin: &AdminAddress,
    token: Option<&str>,
    request: &Request,
    body: Bytes,
) -> anyhow::Result<FullResponse> {
    let encoded = |key: &str| utf8_percent_encode(key, NON_ALPHANUMERIC).to_string();
    let (method, path) = match request {
        Request::Members(_) => (Method::GET, "/members".to_owned()),
        Request::Ring => (Method::GET, "/ring".to_owned()),
        Request::Health => (Method::GET, "/health".to_owned()),
        Request::Lookup(key) => (Method::GET, format!("/lookup?key={}", encoded(key))),
        Request::Put { key, .. } => (Method::PUT, format!("/kv/{}", encoded(key))),
        Request::Get(key) => (Method::GET, format!("/kv/{}", encoded(key))),
        Request::Del(key) => (Method::DELETE, format!("/kv/{}", encoded(key))),
        Request::Data => (Method::GET, "/data?largest=true".to_owned()),
        Request::Resume => (Method::POST, "/data/resume".to_owned()),
        Request::GiveUp => (Method::POST, "/data/give-up".to_owned()),
        Request::ResetMajority => (Method::POST, "/majority/reset".to_owned()),
        Request::Keys => return ask_for_keys(admin, token).await,
    };
    if let Request::Put { ttl_s: Some(seconds), .. } = request {
        let put = hyper::Request::builder().method(method).uri(path).header("x-ttl-s", *seconds);
        return client::send_request(admin, token, put, body, client::TIMEOUT).await;
    }
    client::ask(admin, token, method, &path, body, client::TIMEOUT).await
}

/// Fetches all pages of a node's keys, and joins them into one response.
async fn ask_for_keys(admin: &AdminAddress, token: Option<&str>) -> anyhow::Result<FullResponse> {
    let mut all = Keys::default();
    let mut from = Some(0);
    while let Some(next) = from {
        let path = format!("/keys?from={next}");
        let response = client::ask(admin, token, Method::GET, &path, Bytes::new(), client::TIMEOUT).await?;
        if response.status != StatusCode::OK {
            return Ok(response);
        }
        let more: Keys = serde_json::from_slice(&response.body).context("cannot parse the node's response")?;
        all.keys.extend(more.keys);
        from = more.next;
    }
    all.keys.sort_unstable();
    let body = serde_json::to_vec(&serde_json::json!({ "keys": all.keys }))?.into();
    Ok(FullResponse { status: StatusCode::OK, headers: hyper::HeaderMap::new(), body })
}

fn value_of(value: &str) -> anyhow::Result<Bytes> {
    let mut bytes = value.as_bytes().to_vec();
    if value == "-" {
        bytes.clear();
        std::io::stdin().take(VALUE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    }
    anyhow::ensure!(bytes.len() <= VALUE_BYTES_MAX, "a value has at most {VALUE_BYTES_MAX} bytes");
    Ok(bytes.into())
}

fn show(options: &AdminArgs, request: &Request, response: &FullResponse) -> ExitCode {
    match request {
        Request::Put { .. } | Request::Get(_) | Request::Del(_) => {
            return show_value(options, request, response);
        }
        _ if response.status == StatusCode::NO_CONTENT => {
            if options.json {
                outln!("{}", done(request));
            }
            return ExitCode::SUCCESS;
        }
        _ if response.status != StatusCode::OK => return failed(response),
        _ if options.json => {
            outln!("{}", String::from_utf8_lossy(&response.body));
            return verdict(request, response);
        }
        _ => {}
    }
    let shown = match request {
        Request::Members(_) => serde_json::from_slice(&response.body).map(|table| members::show(&table)),
        Request::Ring => serde_json::from_slice(&response.body).map(|ring| show_ring(&ring)),
        Request::Lookup(_) => serde_json::from_slice(&response.body).map(|lookup| show_lookup(&lookup)),
        Request::Health => serde_json::from_slice(&response.body).map(|health| show_health(&health)),
        Request::Data => serde_json::from_slice(&response.body).map(|data| show_data(&data)),
        Request::Keys => serde_json::from_slice(&response.body).map(|Keys { keys, .. }| {
            for key in &keys {
                outln!("{key}");
            }
        }),
        _ => Ok(()),
    };
    match shown {
        Ok(()) => verdict(request, response),
        Err(problem) => {
            errln!("swimring: cannot parse the node's response: {problem}");
            ExitCode::from(INTERNAL_ERROR)
        }
    }
}

/// The JSON output of a command that changed something, and to which the node responds without a body.
fn done(request: &Request) -> serde_json::Value {
    match request {
        Request::Resume => serde_json::json!({ "resumed": true }),
        Request::GiveUp => serde_json::json!({ "given_up": true }),
        Request::ResetMajority => serde_json::json!({ "reset": true }),
        _ => serde_json::json!({}),
    }
}

/// The exit code for a successful response: whether the node is ready, or the key has an owner.
fn verdict(request: &Request, response: &FullResponse) -> ExitCode {
    let wrong = match request {
        Request::Health => serde_json::from_slice::<Health>(&response.body).is_ok_and(|health| !health.ready),
        Request::Lookup(_) => {
            serde_json::from_slice::<Lookup>(&response.body).is_ok_and(|lookup| lookup.owner.is_none())
        }
        _ => false,
    };
    if wrong { ExitCode::from(PROBLEM_FOUND) } else { ExitCode::SUCCESS }
}

pub(super) fn failed(response: &FullResponse) -> ExitCode {
    if response.status == StatusCode::NOT_FOUND && response.body.is_empty() {
        errln!("swimring: {}", client::UNKNOWN_COMMAND);
    } else {
        errln!("swimring: {}: {}", response.status, String::from_utf8_lossy(&response.body).trim_end());
    }
    ExitCode::from(match response.status {
        StatusCode::BAD_REQUEST | StatusCode::PAYLOAD_TOO_LARGE => WRONG_USAGE,
        // The call ran and failed, or it may have run.
        StatusCode::INTERNAL_SERVER_ERROR | StatusCode::GATEWAY_TIMEOUT => PROBLEM_FOUND,
        _ => REFUSED,
    })
}

fn show_value(options: &AdminArgs, request: &Request, response: &FullResponse) -> ExitCode {
    match response.status {
        StatusCode::OK | StatusCode::NO_CONTENT if options.json => {
            let value = matches!(request, Request::Get(_)).then_some(&response.body);
            outln!("{}", value_json(response, value));
            ExitCode::SUCCESS
        }
        StatusCode::OK => {
            record_output_error(std::io::stdout().write_all(&response.body).and_then(|()| std::io::stdout().flush()));
            ExitCode::SUCCESS
        }
        StatusCode::NO_CONTENT => ExitCode::SUCCESS,
        StatusCode::NOT_FOUND => {
            if options.json {
                outln!("{}", value_json(response, None));
            }
            errln!("swimring: {NOT_IN_THIS_STORE}");
            ExitCode::from(PROBLEM_FOUND)
        }
        _ => failed(response),
    }
}

/// The JSON output for a value: text as a string, other bytes as an array of numbers.
fn value_json(response: &FullResponse, value: Option<&Bytes>) -> serde_json::Value {
    let header = |name| response.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    serde_json::json!({
        "owner": header("x-swimring-owner"),
        "hops": header("x-swimring-hops").parse::<u8>().unwrap_or_default(),
        "fence": header("x-swimring-fence").parse::<u64>().unwrap_or_default(),
        "value": value.map(|value| match std::str::from_utf8(value) {
            Ok(text) => serde_json::json!(text),
            Err(_) => serde_json::json!(value.as_ref()),
        }),
    })
}

/// The width of the longest text, but at least `usual`.
pub(super) fn width<'a>(texts: impl Iterator<Item = &'a str>, usual: usize) -> usize {
    texts.map(|text| text.chars().count()).max().unwrap_or_default().max(usual)
}

fn show_ring(ring: &RingLines) {
    outln!("{} arcs, digest {}, largest share {:.3} of the mean", ring.arcs, ring.digest, ring.max_over_mean);
    let names = width(ring.owners.keys().map(|owner| &**owner), 20);
    for (owner, arcs) in &ring.owners {
        outln!("{owner:<names$} {arcs:>9} arcs {:>6.2}%", f64::from(*arcs) / f64::from(ring.arcs) * 100.0);
    }
}

fn show_lookup(lookup: &Lookup) {
    let owner = lookup.owner.as_deref().unwrap_or("nobody");
    outln!("{:?} is on arc {} (hash {}), owned by {owner}", lookup.key, lookup.arc, lookup.hash);
    if let Some(successor) = &lookup.heir {
        outln!("{successor} is the next owner if that node goes away");
    }
    if !lookup.replicas.is_empty() {
        outln!("further owners: {}", lookup.replicas.join(", "));
    }
}

fn show_data(report: &DataAnswer) {
    let DataAnswer { stored: data, saving, memory, largest, .. } = report;
    if saving.as_ref().is_some_and(|saving| saving.is_loading) {
        return outln!("the node has not taken its saved values yet; `swimring status` says what it waits for");
    }
    outln!("values: {} of at most {}", data.entries, data.entries_max);
    outln!("memory: {} of at most {}, for keys and values", readable(data.bytes), readable(data.bytes_max));
    if let Some(memory) = memory {
        outln!("in all: {}", super::memory::summary(memory));
    }
    if let Some(saving) = saving {
        let problem =
            saving.problem.as_ref().map(|problem| format!(", but nothing for {} s: {problem}", saving.unsaved_for_s));
        outln!("saved:  {} in files{}", readable(saving.file_bytes as usize), problem.unwrap_or_default());
    }
    let rows = [
        (data.claiming, "groups of keys (of 4,096) are new here, and their values still arrive"),
        (data.copying, "values or groups of keys still need copies at other nodes"),
        (data.offering, "groups of keys belong to other nodes, which still have to take over their values"),
        (data.checking, "groups of keys are still to be checked since the members have changed"),
    ];
    for (count, what) in rows.iter().filter(|(count, _)| *count > 0) {
        outln!("{count} {what}");
    }
    if rows.iter().all(|(count, _)| *count == 0) {
        outln!("nothing moves, and all values have their copies");
    }
    if let Some(largest) = largest {
        show_largest("keys", &largest.keys);
        show_largest("tags", &largest.tags);
    }
}

fn show_largest(what: &str, largest: &[Large]) {
    if !largest.is_empty() {
        outln!("largest {what}:");
    }
    for Large { name, of, keys, bytes, .. } in largest {
        let count = if *keys > 1 { format!(", {keys} keys") } else { String::new() };
        outln!("{:>12}  {name:?} ({}{count})", readable(*bytes), of.escape_debug());
    }
}

fn show_health(report: &HealthReport) {
    let health = &report.health;
    outln!("{}", if health.ready { "ready" } else { "not ready" });
    for missing in &health.missing {
        let counted = match &report.readyz {
            Some(readyz) if readyz.missing.contains(missing) => " (/readyz answers 503 because of this)",
            Some(_) => " (/readyz does not count this)",
            // Nodes of 0.1.0 do not report this.
            None => "",
        };
        outln!("missing: {missing}{counted}");
    }
    let counts: Vec<String> = health.members.iter().map(|(state, count)| format!("{count} {state}")).collect();
    outln!("members: {}", counts.join(", "));
    for lost in &report.lost {
        let by = if lost.by.is_empty() { "others".into() } else { lost.by.join(", ") };
        let back = if lost.is_back { "; it is back" } else { "" };
        outln!("lost: {} at {}, found silent by {by}{back}", lost.name, lost.at);
    }
}
