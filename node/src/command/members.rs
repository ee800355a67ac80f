//! `swimring members`: the members that a node knows, or those with some tags.

use std::process::ExitCode;

use clap::Args;
use hyper::body::Bytes;
use serde_json::Value;
use swimring::server::admin::{MemberLine, MemberTable};
use swimring_proto::view::RESERVED_PREFIX;

use super::admin::{self, Request, width};
use super::cluster::plain;
use super::{AdminArgs, Failure};

#[derive(Args)]
pub(super) struct MembersArgs {
    /// List only the members that have this tag, with any value if there is only a KEY; can be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = Selector::parse)]
    tag: Vec<Selector>,
    #[command(flatten)]
    options: AdminArgs,
}

/// A tag that a member has to have.
#[derive(Clone)]
pub(super) struct Selector {
    key: String,
    /// `None`: any.
    value: Option<String>,
}

impl Selector {
    fn parse(text: &str) -> Result<Self, &'static str> {
        let text = text.trim();
        let (key, value) = text.split_once('=').map_or((text, None), |(key, value)| (key, Some(value.into())));
        if key.is_empty() { Err("a tag is KEY=VALUE, or a KEY") } else { Ok(Self { key: key.into(), value }) }
    }

    fn matches(&self, member: &Value) -> bool {
        let held = member["tags"][&self.key].as_str();
        held.is_some_and(|held| self.value.as_deref().is_none_or(|wanted| wanted == held))
    }
}

pub(super) fn run(MembersArgs { tag, options }: MembersArgs) -> Result<ExitCode, Failure> {
    admin::run(&options, &Request::Members(tag))
}

/// Removes the members that lack a tag from a response. The command does that, so that it works with nodes of any release.
pub(super) fn select(body: &Bytes, selectors: &[Selector]) -> serde_json::Result<Bytes> {
    let mut table: Value = serde_json::from_slice(body)?;
    if let Some(Value::Array(members)) = table.get_mut("members") {
        members.retain(|member| selectors.iter().all(|selector| selector.matches(member)));
    }
    serde_json::to_vec(&table).map(Bytes::from)
}

/// Without those of Swimring itself.
fn tags_of(member: &MemberLine) -> String {
    let tags = member.tags.iter().filter(|(key, _)| !key.starts_with(RESERVED_PREFIX));
    plain(&Vec::from_iter(tags.map(|(key, value)| format!("{key}={value}"))).join(","))
}

pub(super) fn show(MemberTable { members, ejected, .. }: &MemberTable) {
    let all = || members.members.iter();
    let names = width(all().map(|member| &*member.name), 20);
    let addresses = width(all().map(|member| &*member.gossip), 22);
    let zones = width(all().filter_map(|member| member.zone.as_deref()), "ZONE".len());
    let has_tags = all().any(|member| !tags_of(member).is_empty());
    let line = |[name, state, phase, incarnation, share, gossip, zone, tags]: [&str; 8]| {
        let start = format!("{name:<names$} {state:<8} {phase:<9} {incarnation:>8} {share:>7} {gossip:<addresses$}");
        if has_tags { format!("{start} {zone:<zones$} {tags}") } else { format!("{start} {zone}") }
    };
    outln!("cluster {} as {} sees it, view {}", members.cluster, members.own, members.view);
    outln!("{}", line(["NAME", "STATE", "PHASE", "INC", "SHARE", "GOSSIP", "ZONE", "TAGS"]));
    for member in all() {
        let phase = match &*member.state {
            // A member that is gone owns no keys, whatever phase it reported last.
            "down" | "left" => "-",
            _ if ejected.contains(&member.name) => "ejected",
            _ => &member.phase,
        };
        let share = format!("{:.2}%", member.share * 100.0);
        let zone = member.zone.as_deref().unwrap_or("-");
        let tags = Some(tags_of(member)).filter(|tags| !tags.is_empty()).unwrap_or("-".into());
        outln!(
            "{}",
            line([&member.name, &member.state, phase, &member.incarnation, &share, &member.gossip, zone, &tags])
        );
    }
}
