//! The admin commands that continue without members, and what each will discard by the node's own report.

use std::collections::BTreeSet;
use std::process::ExitCode;

use clap::Args;
use hyper::Method;
use swimring::server::overview::{MemberStatus, Status};
use swimring_proto::report::DataCounts;
use swimring_proto::wording::names;

use super::admin::{self, Request};
use super::consent::Consent;
use super::orders::{self, Target};
use super::{AdminArgs, Failure, client_runtime, maps};

const FILES_ARE_KEPT: &str =
    "Nodes that return later with saved files set them aside, and `swimring status` tells how to export them.";

#[derive(Args)]
pub(super) struct DiscardingArgs {
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    options: AdminArgs,
}

impl DiscardingArgs {
    pub(super) fn reset_majority(&self) -> Result<ExitCode, Failure> {
        self.run(&Request::ResetMajority, |status| Some(cost_of_reset(status)))
    }

    pub(super) fn resume(&self) -> Result<ExitCode, Failure> {
        self.run(&Request::Resume, |status| Some(cost_of_resume(status)))
    }

    pub(super) fn give_up(&self) -> Result<ExitCode, Failure> {
        self.run(&Request::GiveUp, |status| Some(cost_of_give_up(status)))
    }

    pub(super) fn leave(&self, target: &Target, wait: bool) -> Result<ExitCode, Failure> {
        // A script that stops a node may have no time for a survey.
        if self.consent.is_interactive() {
            self.ask_consent(&|status| cost_of_leave(status, target.member.as_ref().unwrap_or(&status.own)))?;
        }
        orders::leave(&self.options, target, wait)
    }

    fn run(&self, request: &Request, cost: fn(&Status) -> Option<String>) -> Result<ExitCode, Failure> {
        self.ask_consent(&cost)?;
        admin::run(&self.options, request)
    }

    fn ask_consent(&self, cost: &dyn Fn(&Status) -> Option<String>) -> Result<(), Failure> {
        let token = self.options.token()?;
        let address = self.options.address()?;
        let warning =
            match client_runtime()?.block_on(maps::request(&address, token.as_deref(), Method::GET, "/cluster")) {
                Ok(status) => cost(&status),
                // A repair must not depend on a survey.
                Err(Failure(_, why)) => Some(format!("This command can discard values, and cannot tell which: {why}")),
            };
        warning.map_or(Ok(()), |warning| self.consent.ask(&warning))
    }
}

fn cost_of_reset(status: &Status) -> String {
    let node = &status.own;
    let Some(majority) = own(status).and_then(|own| own.report.majority).filter(|report| !report.has_majority) else {
        return format!(
            "{node} has reported no lack of a majority, so it will probably refuse. If it has just lost its majority, \
             the reset continues with the members that it reaches, and discards the writes that only the others had."
        );
    };
    let reached = names_of(status, |member| member.answered);
    let mut absent = names_of(status, |member| !member.answered);
    absent.extend(status.lost.iter().filter(|lost| !lost.is_back).map(|lost| &lost.name));
    absent.extend(awaited(status));
    let absent = listed(&(&absent - &reached));
    if majority.voters == 0 {
        let absent = absent.unwrap_or("the other members".into());
        return format!(
            "{node} knows no cluster yet, and a reset begins a new one without {absent}. If these have a cluster, the \
             writes of one of the two are discarded when they meet.\n{FILES_ARE_KEPT}"
        );
    }
    // A node that is back on an empty disk answers, but is not the voter that it was.
    let absent = absent.unwrap_or("the missing voters or their lost disks".into());
    format!(
        "The cluster has {} voters. A reset continues with only {}, and discards the writes that only {absent} had.\n\
         {FILES_ARE_KEPT}\n\
         If the other voters are only cut off and still have their majority, they will refuse {node}, and what it has \
         accepted since the reset is set aside. In that case, repair the network instead.",
        majority.voters,
        names(&Vec::from_iter(reached)),
    )
}

fn cost_of_resume(status: &Status) -> String {
    let absent = listed(&awaited(status)).unwrap_or("absent nodes".into());
    if obeys_majority(status) {
        return final_loss(&absent);
    }
    format!("This continues without the values that only {absent} had. They are missing until their files are back.")
}

fn cost_of_give_up(status: &Status) -> String {
    // The order also ends the gaps that a store finds only after it has loaded its files.
    if gap_members(status).is_empty() && !status.members.iter().any(is_loading) {
        return "No member reports missing values, so this discards nothing unless that changes.".into();
    }
    let absent = listed(&awaited(status)).unwrap_or("absent nodes".into());
    if obeys_majority(status) {
        return final_loss(&absent);
    }
    format!(
        "This declares the values lost that only {absent} had. Values that were written under their keys meanwhile \
         replace them permanently."
    )
}

fn final_loss(absent: &str) -> String {
    format!(
        "This discards the writes that only {absent} had: their keys become absent, or get older values.\n{FILES_ARE_KEPT}"
    )
}

fn cost_of_leave(status: &Status, node: &String) -> Option<String> {
    let data = data_of(status.members.iter().find(|member| member.line.name == *node)?)?;
    let has_successor = status.members.iter().any(|member| member.line.name != *node && member.line.arcs > 0);
    let is_saved = data.saving.as_ref().is_some_and(|saving| saving.problem.is_none());
    (data.entries > 0 && !has_successor && !is_saved).then(|| {
        format!(
            "No other member can take the {} values of {node}, and those that it has not saved will be lost. \
             `swimring data export` makes a backup.",
            data.entries
        )
    })
}

fn own(status: &Status) -> Option<&MemberStatus> {
    status.members.iter().find(|member| member.line.name == status.own)
}

fn obeys_majority(status: &Status) -> bool {
    own(status).is_some_and(|own| own.report.majority.is_some())
}

fn data_of(member: &MemberStatus) -> Option<&DataCounts> {
    member.report.basics.as_ref()?.data.as_ref()
}

fn is_loading(member: &MemberStatus) -> bool {
    let saving = data_of(member).and_then(|data| data.saving.as_ref());
    saving.is_some_and(|saving| saving.is_loading)
}

fn names_of(status: &Status, is_meant: fn(&MemberStatus) -> bool) -> BTreeSet<&String> {
    status.members.iter().filter(|member| is_meant(member)).map(|member| &member.line.name).collect()
}

fn gap_members(status: &Status) -> BTreeSet<&String> {
    status.members.iter().flat_map(|member| &member.report.gap_members).collect()
}

/// The members for whose values or files any store waits.
fn awaited(status: &Status) -> BTreeSet<&String> {
    let saving = status.members.iter().filter_map(|member| data_of(member)?.saving.as_ref());
    saving.flat_map(|saving| &saving.awaited).chain(gap_members(status)).collect()
}

/// `None` if there are none.
fn listed(members: &BTreeSet<&String>) -> Option<String> {
    (!members.is_empty()).then(|| names(&Vec::from_iter(members)))
}
