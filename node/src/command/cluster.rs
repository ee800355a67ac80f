//! Commands about the whole cluster: they ask one node, which asks all others. Those about one node are in `admin.rs`.

mod front;
mod keys;
mod live;
mod members;
pub(super) mod preview;
pub(super) mod table;
mod work;

use std::io::IsTerminal;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::Context;
use hyper::body::Bytes;
use hyper::{Method, StatusCode};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use swimring::proto::diagnosis::Severity;
use swimring::server::admin::AdminAddress;
use swimring::server::overview::{DescribedEvent, DescribedEvents, Explanation, MemberStatus, Preview, Status};
use swimring_proto::member_report::MemberReport;

use self::members::Earlier;
use self::preview::Changes;
use super::client::{self, FullResponse};
use super::{AdminArgs, Failure, INTERNAL_ERROR, PROBLEM_FOUND, REFUSED, WRONG_USAGE};

/// How often `top` and `--watch` ask again.
const WATCH_EVERY: Duration = Duration::from_secs(2);
/// How often `events --follow` and `check --wait` ask again.
const FOLLOW_EVERY: Duration = Duration::from_secs(1);
/// Moves the cursor to the first column and row, and clears the screen.
const CLEAR: &str = "\x1b[H\x1b[J";
/// Most rows in a table.
const MEMBERS_MAX: usize = 40;
/// Most problems of one kind that are shown.
const ALIKE_MAX: usize = 4;
/// Most reasons against a restart that are shown.
const REASONS_MAX: usize = 10;
/// The widest line.
const COLUMNS: usize = 100;
/// Like `/cluster`, with hot keys beside their hashes. At a TCP port, it needs the token.
const WITH_KEYS: &str = "/cluster/keys";

/// What an operator wants to know.
pub(super) enum Inquiry {
    Status {
        watch: bool,
    },
    Check {
        /// How many seconds to wait until the next member may be restarted.
        wait: u64,
    },
    Views,
    Explain(String),
    Preview(Changes),
    Events {
        follow: bool,
    },
    Top {
        /// Whether to show hot keys instead of members.
        keys: bool,
    },
    Bundle,
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Failure> {
    serde_json::from_slice(body).context("cannot parse the node's response").map_err(Failure::with(INTERNAL_ERROR))
}

/// The reports of the members that are not gone, with their names.
fn reports(overview: &Status) -> impl Iterator<Item = (&String, &MemberReport)> {
    let present = overview.members.iter().filter(|member| member.line.state != "down" && member.line.state != "left");
    present.map(|member| (&member.line.name, &member.report))
}

/// The admin endpoint that is asked.
struct Endpoint {
    /// Whether the output is JSON.
    json: bool,
    address: AdminAddress,
    token: Option<String>,
}

pub(super) fn run(options: &AdminArgs, inquiry: &Inquiry) -> Result<ExitCode, Failure> {
    let token = options.token()?;
    let endpoint = Endpoint { json: options.json, address: options.address()?, token };
    super::client_runtime()?.block_on(async {
        match inquiry {
            Inquiry::Status { watch: false } => endpoint.status().await,
            Inquiry::Status { watch: true } => endpoint.watch_status().await,
            Inquiry::Check { wait } => endpoint.check(Duration::from_secs(*wait)).await,
            Inquiry::Views => endpoint.views().await,
            Inquiry::Explain(key) => endpoint.explain(key).await,
            Inquiry::Preview(changes) => endpoint.preview(changes).await,
            Inquiry::Events { follow } => endpoint.events(*follow).await,
            Inquiry::Top { keys: false } => endpoint.top().await,
            Inquiry::Top { keys: true } => endpoint.top_keys().await,
            Inquiry::Bundle => endpoint.bundle().await,
        }
    })
}

fn clear() {
    if std::io::stdout().is_terminal() {
        outln!("{CLEAR}");
    }
}

/// Colours a text, unless the output is no terminal or `NO_COLOR` is set.
fn coloured(text: &str, colour: u8) -> String {
    let is_plain = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    if is_plain || !std::io::stdout().is_terminal() { text.into() } else { format!("\x1b[{colour}m{text}\x1b[0m") }
}

const DEFAULT_COLOUR: u8 = 0;
const RED: u8 = 31;
const GREEN: u8 = 32;
const YELLOW: u8 = 33;

/// Text from other machines, without control characters that a terminal would obey.
pub(super) fn plain(text: &str) -> String {
    text.chars().map(|letter| if letter.is_control() { ' ' } else { letter }).collect()
}

pub(super) fn encoded(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

impl Endpoint {
    async fn ask(&self, method: Method, path: &str) -> Result<FullResponse, Failure> {
        let asking = client::ask(&self.address, self.token.as_deref(), method, path, Bytes::new(), client::TIMEOUT);
        let response = asking.await;
        let response =
            response.map_err(|problem| Failure(REFUSED, format!("no answer from {}: {problem:#}", self.address)))?;
        match response.status {
            StatusCode::OK => Ok(response),
            StatusCode::NOT_FOUND => Err(Failure(REFUSED, client::UNKNOWN_COMMAND.into())),
            status => {
                let code = if status == StatusCode::BAD_REQUEST { WRONG_USAGE } else { REFUSED };
                Err(Failure(code, plain(String::from_utf8_lossy(&response.body).trim_end())))
            }
        }
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<(T, Bytes), Failure> {
        let body = self.ask(Method::GET, path).await?.body;
        Ok((parse(&body)?, body))
    }

    async fn status(&self) -> Result<ExitCode, Failure> {
        let (mut overview, mut body): (Status, _) = self.get("/cluster").await?;
        // Scripts store the JSON, so only the text names a key. If the node refuses, the note has at most the key's hash.
        let may_see_keys = !self.json && (self.token.is_some() || matches!(self.address, AdminAddress::Socket(_)));
        if may_see_keys
            && overview.problems.iter().any(|problem| matches!(&*problem.kind, "uneven_load" | "requests_slow"))
            && let Ok(with_keys) = self.get(WITH_KEYS).await
        {
            (overview, body) = with_keys;
        }
        let is_healthy = overview.problems.iter().all(|problem| problem.severity == Severity::Note);
        if self.json {
            show_json(&body);
        } else {
            show_problems(&overview, is_healthy);
            outln!("");
            outln!("cluster {}, as {} sees it at {}", overview.cluster, overview.own, overview.at);
            show_lines(members::table(&overview.members, &overview.problems, None));
            show_lines(super::memory::lines(reports(&overview)));
            show_lines(front::table(front::proxies(&overview.members), &front::Rates::new()));
            show_lines(work::table(reports(&overview)));
            show_lines(live::table(reports(&overview)));
            show_jobs(&overview);
        }
        Ok(if is_healthy { ExitCode::SUCCESS } else { ExitCode::from(PROBLEM_FOUND) })
    }

    async fn watch_status(&self) -> Result<ExitCode, Failure> {
        loop {
            clear();
            let code = self.status().await?;
            if super::is_output_closed() {
                return Ok(code);
            }
            tokio::time::sleep(WATCH_EVERY).await;
        }
    }

    async fn check(&self, wait: Duration) -> Result<ExitCode, Failure> {
        let began = Instant::now();
        let Status { restart_blockers: reasons, problems, .. } = loop {
            let status = self.get::<Status>("/cluster").await.map(|(status, _)| status);
            // Errors are retried too, because a node that is being restarted does not answer for a moment.
            if status.as_ref().is_ok_and(|status| status.restart_blockers.is_empty()) || began.elapsed() >= wait {
                break status?;
            }
            tokio::time::sleep(FOLLOW_EVERY).await;
        };
        // A lack of reserve blocks no restart, because higher limits need one.
        let warnings = problems.iter().filter(|problem| problem.kind == "no_reserve");
        let warnings = Vec::from_iter(warnings.map(|problem| &problem.text));
        if self.json {
            let may_restart = reasons.is_empty();
            outln!("{}", serde_json::json!({ "may_restart": may_restart, "reasons": reasons, "warnings": warnings }));
        } else {
            show_restart_blockers(&reasons);
            for warning in warnings {
                outln!("warning: {}", plain(warning));
            }
        }
        Ok(if reasons.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(PROBLEM_FOUND) })
    }

    async fn views(&self) -> Result<ExitCode, Failure> {
        let (overview, body): (Status, _) = self.get("/cluster").await?;
        if self.json {
            show_json(&body);
        } else {
            show_views(&overview);
            show_suspects(&overview.members);
        }
        Ok(if overview.views.len() == 1 { ExitCode::SUCCESS } else { ExitCode::from(PROBLEM_FOUND) })
    }

    async fn explain(&self, key: &str) -> Result<ExitCode, Failure> {
        let (explained, body): (Explanation, _) = self.get(&format!("/explain?key={}", encoded(key))).await?;
        if self.json {
            show_json(&body);
        } else {
            for line in &explained.text {
                outln!("{}", plain(line));
            }
        }
        Ok(if explained.owner.is_some() { ExitCode::SUCCESS } else { ExitCode::from(PROBLEM_FOUND) })
    }

    async fn preview(&self, changes: &Changes) -> Result<ExitCode, Failure> {
        let (preview, body): (Preview, _) = self.get(&changes.path()).await?;
        if !changes.are_covered_by(&preview) {
            return Err(Failure(REFUSED, client::UNKNOWN_COMMAND.into()));
        }
        if self.json {
            show_json(&body);
        } else {
            preview::show(&preview);
        }
        Ok(ExitCode::SUCCESS)
    }

    async fn events(&self, follow: bool) -> Result<ExitCode, Failure> {
        let mut path = "/events".to_owned();
        loop {
            let (events, body): (DescribedEvents, _) = self.get(&path).await?;
            if !follow {
                if self.json {
                    show_json(&body);
                } else {
                    for event in events.events {
                        show_event(&event);
                    }
                }
                return Ok(ExitCode::SUCCESS);
            }
            for event in events.events {
                match serde_json::to_string(&event) {
                    Ok(line) if self.json => outln!("{line}"),
                    _ => show_event(&event),
                }
            }
            if super::is_output_closed() {
                return Ok(ExitCode::SUCCESS);
            }
            path = format!("/events?after={}", events.next);
            tokio::time::sleep(FOLLOW_EVERY).await;
        }
    }

    async fn top(&self) -> Result<ExitCode, Failure> {
        let mut before: Option<Snapshot> = None;
        loop {
            let (overview, body): (Status, _) = self.get("/cluster").await?;
            let now = Snapshot { at: Instant::now(), overview };
            if self.json {
                show_json(&body);
            } else {
                show_top(&now, before.as_ref());
            }
            if super::is_output_closed() {
                return Ok(ExitCode::SUCCESS);
            }
            before = Some(now);
            tokio::time::sleep(WATCH_EVERY).await;
        }
    }

    async fn top_keys(&self) -> Result<ExitCode, Failure> {
        loop {
            let (overview, body): (Status, _) = self.get(WITH_KEYS).await?;
            if self.json {
                show_json(&body);
            } else {
                clear();
                outln!("{}", plain(&overview.summary));
                show_lines(keys::table(reports(&overview)));
            }
            if super::is_output_closed() {
                return Ok(ExitCode::SUCCESS);
            }
            tokio::time::sleep(WATCH_EVERY).await;
        }
    }

    /// Prints everything that a bug report needs as one JSON object.
    async fn bundle(&self) -> Result<ExitCode, Failure> {
        let mut parts = serde_json::Map::new();
        for name in ["cluster", "events", "ring", "members", "health", "data"] {
            let response = self.ask(Method::GET, &format!("/{name}")).await;
            let part = response
                .and_then(|response| serde_json::from_slice(&response.body).map_err(Failure::with(INTERNAL_ERROR)));
            let part = part.unwrap_or_else(|Failure(_, problem)| serde_json::json!({ "missing": problem }));
            parts.insert(name.into(), part);
        }
        let metrics = self.ask(Method::GET, "/metrics").await?;
        parts.insert("metrics".into(), String::from_utf8_lossy(&metrics.body).into());
        parts.insert("release".into(), env!("CARGO_PKG_VERSION").into());
        parts.insert("system".into(), format!("{} {}", std::env::consts::OS, std::env::consts::ARCH).into());
        let all = serde_json::to_string_pretty(&parts).map_err(Failure::with(INTERNAL_ERROR))?;
        outln!("{all}");
        Ok(ExitCode::SUCCESS)
    }
}

/// Prints the node's response unchanged.
fn show_json(body: &Bytes) {
    outln!("{}", String::from_utf8_lossy(body));
}

fn show_problems(overview: &Status, is_healthy: bool) {
    outln!("{}", coloured(&plain(&overview.summary), if is_healthy { GREEN } else { RED }));
    for alike in overview.problems.chunk_by(|one, next| one.kind == next.kind) {
        for problem in alike.iter().take(ALIKE_MAX) {
            if problem.text != overview.summary {
                let colour = if problem.severity == Severity::Note { DEFAULT_COLOUR } else { YELLOW };
                outln!("{}", coloured(&plain(&problem.text), colour));
            }
            show_wrapped("  > ", &problem.advice);
        }
        if alike.len() > ALIKE_MAX {
            outln!("and {} more problems like these, which --json lists", alike.len() - ALIKE_MAX);
        }
    }
}

fn show_restart_blockers(reasons: &[String]) {
    if reasons.is_empty() {
        return outln!("{}", coloured("the next member may be restarted", GREEN));
    }
    outln!("{}", coloured("do not restart a member now:", RED));
    for reason in reasons.iter().take(REASONS_MAX) {
        outln!("  {}", plain(reason));
    }
    if reasons.len() > REASONS_MAX {
        outln!("  and {} more reasons, which --json lists", reasons.len() - REASONS_MAX);
    }
}

fn show_views(overview: &Status) {
    if let [all] = &*overview.views {
        let silent = overview.members.iter().filter(|member| member.line.state == "alive" && !member.answered);
        match (all.members.len(), silent.count()) {
            (1, 0) => outln!("{} is the only member that it knows", all.members[0]),
            (members, 0) => outln!("all {members} members agree"),
            (members, silent) => outln!("the {members} members that answer agree; {silent} do not answer"),
        }
        return;
    }
    for group in &overview.views {
        outln!("{}", group.members.join(", "));
        for difference in &group.differences {
            let theirs = difference.state.as_deref().unwrap_or("no member");
            let here = difference.here.as_deref().unwrap_or("no member");
            outln!("  {} is {theirs}; {} believes: {here}", difference.name, overview.own);
        }
    }
}

fn show_suspects(members: &[MemberStatus]) {
    for member in members {
        if let Some(report) = &member.report.basics
            && !report.suspects.is_empty()
        {
            outln!("{} suspects {}", member.line.name, report.suspects.join(", "));
        }
    }
}

/// One answer that `top` has got.
struct Snapshot {
    at: Instant,
    overview: Status,
}

/// Shows rates if there is an earlier answer, and otherwise totals.
fn show_top(now: &Snapshot, before: Option<&Snapshot>) {
    let proxies = front::proxies(&now.overview.members);
    let mut earlier = None;
    let mut requests = front::Rates::new();
    if let Some(before) = before {
        let ago = now.at - before.at;
        earlier = Some(Earlier { totals: members::totals(&before.overview.members), ago });
        requests = front::rates(&front::proxies(&before.overview.members), &proxies, ago);
    }
    clear();
    outln!("{}", plain(&now.overview.summary));
    show_lines(members::table(&now.overview.members, &now.overview.problems, earlier.as_ref()));
    show_lines(front::table(proxies, &requests));
    show_lines(work::table(reports(&now.overview)));
    show_lines(live::table(reports(&now.overview)));
}

fn show_jobs(overview: &Status) {
    let jobs = swimring_proto::jobs::newest_reports(reports(overview).map(|(_, report)| report));
    if !jobs.is_empty() {
        outln!();
        show_lines(super::jobs::table(jobs));
    }
}

fn show_lines(lines: Vec<String>) {
    for line in lines {
        outln!("{line}");
    }
}

/// Prints a text in lines of at most [`COLUMNS`] letters, the first after `start`, and all others below the text.
fn show_wrapped(start: &str, text: &str) {
    let mut line = start.to_owned();
    let indent = start.chars().count();
    let mut is_empty = true;
    for word in unbreakable_parts(&plain(text)) {
        if !is_empty && line.chars().count() + 1 + word.chars().count() > COLUMNS {
            outln!("{line}");
            line = " ".repeat(indent);
            is_empty = true;
        }
        if !is_empty {
            line.push(' ');
        }
        line.push_str(word);
        is_empty = false;
    }
    outln!("{line}");
}

/// The words of a text. A command in backticks counts as one, so that it can be pasted.
fn unbreakable_parts(text: &str) -> impl Iterator<Item = &str> {
    let mut is_in_command = false;
    let is_break = move |letter: char| {
        is_in_command ^= letter == '`';
        letter.is_whitespace() && !is_in_command
    };
    text.split(is_break).filter(|part| !part.is_empty())
}

fn show_event(DescribedEvent { event, sentence, .. }: &DescribedEvent) {
    let sentence = if sentence.is_empty() { &event.text } else { sentence };
    show_wrapped(&format!("{} {:<10} {:<9} ", event.at, event.node, event.kind), sentence);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_line_ends_within_a_command() {
        assert!(unbreakable_parts("run  `ls 'a  b'`. Then").eq(["run", "`ls 'a  b'`.", "Then"]));
    }
}
