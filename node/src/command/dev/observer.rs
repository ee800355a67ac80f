//! Tells what the cluster makes of the user's actions: the states of its members, their shares of the keys, and the
//! verdict of `swimring status`.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use serde::de::DeserializeOwned;
use swimring::server::admin::{MemberLine, Members};
use swimring::server::overview::Status;
use swimring::status::Severity;
use tokio::sync::watch;

use crate::command::child_node::AdminClient;
use crate::command::cluster::plain;
use crate::command::screen::Screen;

const MEMBERS_EVERY: Duration = Duration::from_millis(200);
/// A node that takes longer for its own list is paused, perhaps by a debugger.
const MEMBERS_PATIENCE: Duration = Duration::from_secs(1);
const STATUS_EVERY: Duration = Duration::from_secs(2);
/// For the status, the node waits for members that are silent.
const STATUS_PATIENCE: Duration = Duration::from_secs(5);

type Endpoints = watch::Receiver<Vec<AdminClient>>;

pub(super) async fn observe(endpoints: Endpoints, screen: &Screen) -> Infallible {
    tokio::select! {
        never = follow_members(Witness { endpoints: endpoints.clone(), asked: None }, screen) => never,
        never = follow_status(Witness { endpoints, asked: None }, screen) => never,
    }
}

/// Asks the same node for as long as it answers. One that has just started or resumed has an outdated view.
struct Witness {
    endpoints: Endpoints,
    asked: Option<AdminClient>,
}

impl Witness {
    async fn ask<T: DeserializeOwned>(&mut self, path: &str, patience: Duration) -> Option<T> {
        let mut endpoints = self.endpoints.borrow().clone();
        endpoints.sort_by_key(|endpoint| self.asked.as_ref() != Some(endpoint));
        for endpoint in endpoints {
            if let Ok(Ok(answer)) = tokio::time::timeout(patience, endpoint.get(path)).await {
                self.asked = Some(endpoint);
                return Some(answer);
            }
        }
        None
    }
}

async fn follow_members(mut witness: Witness, screen: &Screen) -> Infallible {
    let mut conditions = BTreeMap::new();
    let mut last_shares = String::new();
    loop {
        if let Some(Members { own, members, .. }) = witness.ask("/members", MEMBERS_PATIENCE).await {
            let is_first_view = conditions.is_empty();
            for member in &members {
                let condition = condition_of(member);
                let before = conditions.insert(member.name.clone(), condition);
                if before != Some(condition) && !is_first_view {
                    screen.say(&format!("  {own} sees that {} {condition}", member.name));
                }
            }
            let shares = shares_of(&members);
            if shares != last_shares {
                screen.say(&format!("  keys: {shares}"));
                last_shares = shares;
            }
        }
        tokio::time::sleep(MEMBERS_EVERY).await;
    }
}

fn condition_of(member: &MemberLine) -> &'static str {
    match (&*member.state, &*member.phase) {
        ("suspect", _) => "does not answer",
        ("down", _) => "is dead",
        ("left", _) => "has left",
        (_, "joining") => "is alive, and takes no keys yet",
        (_, "draining") => "gives up its keys",
        _ => "is ready",
    }
}

fn shares_of(members: &[MemberLine]) -> String {
    let owners = members.iter().filter(|member| member.arcs > 0);
    let shares: Vec<String> = owners.map(|owner| format!("{} {:.0} %", owner.name, 100.0 * owner.share)).collect();
    if shares.is_empty() { "no node owns any".into() } else { shares.join(", ") }
}

/// Says each problem once, although its text changes with time.
async fn follow_status(mut witness: Witness, screen: &Screen) -> Infallible {
    let mut known = Vec::new();
    loop {
        tokio::time::sleep(STATUS_EVERY).await;
        let Some(mut status) = witness.ask::<Status>("/cluster", STATUS_PATIENCE).await else { continue };
        status.problems.retain(|problem| problem.severity != Severity::Note);
        if status.problems.is_empty() && !known.is_empty() {
            screen.say(&format!("  status: {}", plain(&status.summary)));
        }
        let before = std::mem::take(&mut known);
        for problem in status.problems {
            let subject = (problem.kind, problem.members);
            if !before.contains(&subject) {
                screen.say(&format!("  status: {}", plain(&problem.text)));
            }
            known.push(subject);
        }
    }
}
