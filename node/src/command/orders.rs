//! The commands that control one member: the node that is asked, or any other one by its name.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Args;
use hyper::{Method, StatusCode};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use swimring::server::admin::{AdminAddress, MemberLine, Members};
use swimring::server::overview::Preview;
use swimring_runtime::host::Order;
use swimring_runtime::options::parsers;

use super::client::{self, FullResponse};
use super::cluster::preview::{self, Changes};
use super::cluster::{encoded, plain};
use super::leaving::{LEAVE_TIMEOUT, leave_and_wait};
use super::{AdminArgs, ClientRuntime, Failure, PROBLEM_FOUND, REFUSED, WRONG_USAGE, admin, client_runtime, maps};

/// How often `leave NAME --wait` looks whether the member has left.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// The member that a command is about.
#[derive(Args)]
pub(super) struct Target {
    /// Name of the member; by default, the node that is asked
    #[arg(value_name = "NAME", value_parser = name)]
    pub(super) member: Option<String>,
}

/// An empty name may be a script's unset variable, and must not stand for the node that is asked.
fn name(text: &str) -> Result<String, &'static str> {
    let name = text.trim();
    if name.is_empty() { Err("the name is empty") } else { Ok(name.into()) }
}

#[derive(Args)]
pub(super) struct TagArgs {
    /// Name of the member, unless it is the node that is asked, and then the tags to set
    #[arg(value_name = "[NAME] KEY=VALUE")]
    words: Vec<String>,
    /// Remove the tag with this key; can be repeated
    #[arg(long, value_name = "KEY")]
    delete: Vec<String>,
    #[command(flatten)]
    options: AdminArgs,
}

pub(super) fn tag(TagArgs { words, delete, options }: TagArgs) -> Result<ExitCode, Failure> {
    let wrong = |problem: String| Failure(WRONG_USAGE, problem);
    let (member, tags) = match words.split_first() {
        Some((first, rest)) if !first.contains('=') => (Some(name(first).map_err(Failure::with(WRONG_USAGE))?), rest),
        _ => (None, &words[..]),
    };
    let set = tags.iter().map(|text| parsers::tag(text).map_err(|problem| wrong(format!("{text:?}: {problem}"))));
    let set = set.collect::<Result<Vec<_>, _>>()?;
    if set.is_empty() && delete.is_empty() {
        return Err(wrong("name a tag to set, as KEY=VALUE, or one to remove, with --delete KEY".into()));
    }
    let delete = delete.iter().map(|key| key.trim().into()).collect();
    run(&options, &Target { member }, &Order::Tag { set, delete })
}

pub(super) fn run(options: &AdminArgs, target: &Target, order: &Order) -> Result<ExitCode, Failure> {
    let response = Endpoint::of(options)?.send(target, order)?;
    Ok(report(options, &response, &done(order)))
}

pub(super) fn weigh(options: &AdminArgs, target: &Target, weight: u16) -> Result<ExitCode, Failure> {
    let endpoint = Endpoint::of(options)?;
    let forecast = endpoint.forecast(target, weight);
    let order = Order::Weigh { weight };
    let response = endpoint.send(target, &order)?;
    let mut result = done(&order);
    match forecast {
        _ if response.status != StatusCode::NO_CONTENT => {}
        Ok((member, preview)) => {
            if !options.json {
                outln!("{}", preview::movement(&preview, &member));
            }
            let warning = preview::lack_of_room(&preview);
            if let Some(warning) = &warning {
                errln!("swimring: warning: {warning}. The weight has changed all the same; set a better one now");
            }
            result["moved"] = preview.plan.moved.into();
            result["warnings"] = Vec::from_iter(warning).into();
        }
        // A change of the weight must not depend on a survey.
        Err(Failure(_, why)) => errln!("swimring: the weight has changed, but the node cannot tell what moves: {why}"),
    }
    Ok(report(options, &response, &result))
}

pub(super) fn leave(options: &AdminArgs, target: &Target, wait: bool) -> Result<ExitCode, Failure> {
    let endpoint = Endpoint::of(options)?;
    let response = if wait { endpoint.leave_and_wait(target)? } else { endpoint.send(target, &Order::Leave)? };
    Ok(report(options, &response, &json!({ "left": wait })))
}

/// The JSON output of a command that has succeeded.
fn done(order: &Order) -> Value {
    match order {
        Order::Cordon { keep: false, .. } => json!({ "cordoned": true }),
        Order::Cordon { keep: true, .. } => json!({ "cordoned": true, "kept": true }),
        Order::Uncordon => json!({ "cordoned": false }),
        Order::Weigh { weight } => json!({ "weight": weight }),
        Order::Leave => json!({ "left": false }),
        Order::Log { level } => json!({ "log": level }),
        Order::Tag { set, delete } => json!({ "set": Value::from_iter(set.iter().cloned()), "deleted": delete }),
    }
}

fn report(options: &AdminArgs, response: &FullResponse, result: &Value) -> ExitCode {
    // The order may have been carried out. That need not be a timeout.
    if response.status == StatusCode::GATEWAY_TIMEOUT {
        errln!("swimring: {}", plain(String::from_utf8_lossy(&response.body).trim_end()));
        return ExitCode::from(PROBLEM_FOUND);
    }
    if response.status != StatusCode::NO_CONTENT {
        return admin::failed(response);
    }
    if options.json {
        outln!("{result}");
    }
    ExitCode::SUCCESS
}

/// Nodes of all releases know these routes, for themselves.
fn path(target: &Target, order: &Order) -> String {
    match (&target.member, order) {
        (Some(member), _) => format!("/order?member={}", encoded(member)),
        (None, Order::Cordon { keep: true, .. } | Order::Tag { .. }) => "/order".into(),
        (None, Order::Cordon { force, .. }) => format!("/cordon?force={force}"),
        (None, Order::Uncordon) => "/uncordon".into(),
        (None, Order::Weigh { weight }) => format!("/weigh?weight={weight}"),
        (None, Order::Leave) => "/leave?wait=false".into(),
        (None, Order::Log { level }) => format!("/log?level={}", encoded(level)),
    }
}

/// The admin endpoint that is asked.
struct Endpoint {
    address: AdminAddress,
    token: Option<String>,
    runtime: ClientRuntime,
}

impl Endpoint {
    fn of(options: &AdminArgs) -> Result<Self, Failure> {
        let token = options.token()?;
        Ok(Self { address: options.address()?, token, runtime: client_runtime()? })
    }

    fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Failure> {
        self.runtime.block_on(maps::request(&self.address, self.token.as_deref(), Method::GET, path))
    }

    fn send(&self, target: &Target, order: &Order) -> Result<FullResponse, Failure> {
        let path = path(target, order);
        let body = serde_json::to_vec(order).expect("texts and numbers can be encoded").into();
        self.await_response(client::ask(
            &self.address,
            self.token.as_deref(),
            Method::POST,
            &path,
            body,
            client::TIMEOUT,
        ))
    }

    fn await_response(
        &self,
        asking: impl Future<Output = anyhow::Result<FullResponse>>,
    ) -> Result<FullResponse, Failure> {
        let response = self.runtime.block_on(asking);
        response.map_err(|problem| Failure(REFUSED, format!("no answer from {}: {problem:#}", self.address)))
    }

    /// The member's name, and what its new weight would change.
    fn forecast(&self, target: &Target, weight: u16) -> Result<(String, Preview), Failure> {
        let member = match &target.member {
            Some(name) => name.clone(),
            None => self.get::<Members>("/members")?.own,
        };
        let changes = Changes::of_weight(&member, weight);
        let preview = self.get(&changes.path())?;
        if !changes.are_covered_by(&preview) {
            return Err(Failure(REFUSED, "it runs an earlier release".into()));
        }
        Ok((member, preview))
    }

    fn leave_and_wait(&self, target: &Target) -> Result<FullResponse, Failure> {
        if let Some(name) = &target.member {
            let before: Members = self.get("/members")?;
            if *name != before.own {
                let response = self.send(target, &Order::Leave)?;
                if let Some(leaver) = before.members.iter().find(|member| member.name == *name)
                    && response.status == StatusCode::NO_CONTENT
                {
                    self.await_departure(leaver)?;
                }
                return Ok(response);
            }
        }
        self.await_response(leave_and_wait(&self.address, self.token.as_deref()))
    }

    /// A service manager may start the next process before this command has seen that the member has left.
    fn await_departure(&self, leaver: &MemberLine) -> Result<(), Failure> {
        let boot = |member: &MemberLine| member.incarnation.split('.').next().map(str::to_owned);
        let began = Instant::now();
        while began.elapsed() < LEAVE_TIMEOUT {
            let Members { members, .. } = self.get("/members")?;
            let process = members.iter().find(|member| member.name == leaver.name && boot(member) == boot(leaver));
            match process.map(|member| &*member.state) {
                None | Some("left") => return Ok(()),
                Some("down") => {
                    let text = format!("{} has ended or is cut off, without saying that it has left", leaver.name);
                    return Err(Failure(PROBLEM_FOUND, text));
                }
                Some(_) => std::thread::sleep(LOOK_EVERY),
            }
        }
        Err(Failure(PROBLEM_FOUND, format!("{} has not left within a day", leaver.name)))
    }
}
