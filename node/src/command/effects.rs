//! `swimring effects`: the effects and messages that have failed permanently.

use std::process::ExitCode;

use clap::Args;
use hyper::Method;
use serde::{Deserialize, Serialize};
use swimring_values::map::LISTED_MAX;

use super::cluster::plain;
use super::consent::Consent;
use super::maps::{NO_ANSWER, encoded, request};
use super::{AdminArgs, Failure, PROBLEM_FOUND};

#[derive(Args)]
#[command(group = clap::ArgGroup::new("selection").multiple(true))]
pub(super) struct EffectsArgs {
    /// Only the effects with this name, or the messages for this method. swimring.alarm selects the alarms of all
    /// kinds of actors that no member runs, and swimring.alarm:KIND those of one
    #[arg(group = "selection")]
    name: Option<String>,
    /// Only the effect with this id
    #[arg(long, group = "selection")]
    id: Option<String>,
    /// Run them again
    #[arg(long, requires = "selection")]
    retry: bool,
    /// Remove them from their values; they will never run
    #[arg(long, requires = "selection", conflicts_with = "retry")]
    discard: bool,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    options: AdminArgs,
}

#[derive(Serialize, Deserialize)]
struct Listing {
    effects: Vec<Effect>,
}

#[derive(Serialize, Deserialize)]
struct Effect {
    name: String,
    id: String,
    map: String,
    key: String,
    attempts: u32,
    reason: String,
}

/// The node continues with a request although the command has stopped waiting.
fn unfinished(Failure(code, why): Failure) -> Failure {
    let advice = if why.starts_with(NO_ANSWER) { "; some effects may have changed, so list them again" } else { "" };
    Failure(code, format!("{why}{advice}"))
}

pub(super) fn run(args: &EffectsArgs) -> Result<ExitCode, Failure> {
    let token = args.options.token()?;
    let address = args.options.address()?;
    let (method, route, verb) = if args.retry {
        (Method::POST, "/effects/retry", "retried")
    } else if args.discard {
        (Method::POST, "/effects/discard", "discarded")
    } else {
        (Method::GET, "/effects", "failed")
    };
    let parameter =
        |name: &str, value: &Option<String>| Some(format!("{name}={}", encoded(value.as_ref()?.trim().as_bytes())));
    let query: Vec<String> = [parameter("name", &args.name), parameter("id", &args.id)].into_iter().flatten().collect();
    let path = format!("{route}?{}", query.join("&"));
    if args.discard {
        let name = args.name.as_ref().map(|name| format!(" named {name}")).unwrap_or_default();
        let id = args.id.as_ref().map(|id| format!(" with the id {id}")).unwrap_or_default();
        args.consent.ask(&format!("This discards the failed effects and messages{name}{id}. They will never run."))?;
    }
    let runtime = super::client_runtime()?;
    let mut listing = Listing { effects: Vec::new() };
    let may_have_more = loop {
        let page = runtime.block_on(request(&address, token.as_deref(), method.clone(), &path));
        let page: Listing =
            page.map_err(|failure| if method == Method::GET { failure } else { unfinished(failure) })?;
        // A node of an earlier release lists retired alarms, but cannot discard them.
        if page.effects.last().zip(listing.effects.last()).is_some_and(|(new, old)| new.id == old.id) {
            return Err(Failure(
                PROBLEM_FOUND,
                "the node has not discarded them: ask one of the newest release".into(),
            ));
        }
        let is_full = page.effects.len() >= LISTED_MAX;
        listing.effects.extend(page.effects);
        if !is_full || !args.discard {
            break is_full;
        }
    };

    if args.options.json {
        outln!("{}", serde_json::json!(listing));
    } else {
        for Effect { name, id, map, key, attempts, reason } in &listing.effects {
            outln!("{verb} {id}  {name} of {map} {key}, attempt {attempts}: {}", plain(reason));
        }
    }
    if may_have_more {
        errln!("swimring: there may be more, because each member lists at most {LISTED_MAX} at a time");
    }
    if listing.effects.is_empty() && (args.retry || args.discard) {
        return Err(Failure(
            PROBLEM_FOUND,
            "no such effect has failed permanently; `swimring effects` lists those that have".into(),
        ));
    }
    if listing.effects.is_empty() && !args.options.json {
        errln!("swimring: no {}effect has failed permanently", if query.is_empty() { "" } else { "such " });
    }
    Ok(ExitCode::SUCCESS)
}
