//! Prints the addresses of the nodes, and commands to try.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use super::launcher::Launcher;
use crate::command::child_node::{ChildNode, Listening};
use crate::command::node::image::is_image;

/// One address of a node, with the heading of its column.
struct Url {
    heading: &'static str,
    text: String,
}

fn urls_of(node: &Listening) -> Vec<Url> {
    let services = [
        ("DASHBOARD", "http", node.metrics),
        ("HTTP", "http", Some(node.http)),
        ("REDIS", "redis", node.redis),
        ("REDIS WITH TLS", "rediss", node.redis_tls),
        ("FRONT DOOR", "http", node.front),
        ("FRONT DOOR WITH TLS", "https", node.front_tls),
    ];
    let mut urls = Vec::new();
    for (heading, scheme, address) in services {
        urls.extend(address.map(as_reached).map(|address| Url { heading, text: format!("{scheme}://{address}") }));
    }
    urls
}

/// Browsers refuse the address that stands for all.
fn as_reached(address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() { (Ipv4Addr::LOCALHOST, address.port()).into() } else { address }
}

/// There is at least one node.
pub(super) fn print(launcher: &Launcher, nodes: &[&ChildNode], has_keys: bool) {
    if launcher.is_json {
        for node in nodes {
            print_started(launcher, node);
        }
        return;
    }
    let first = &nodes[0].listening;
    let is_published = [first.metrics, first.redis, first.redis_tls].iter().flatten().any(|at| !at.ip().is_loopback());
    let reach = if is_published { ", and other machines can reach some of its ports" } else { " only" };
    outln!("The development cluster {} runs on this machine{reach}.\n", launcher.registry.cluster());
    print_row("NODE", "PID", urls_of(&nodes[0].listening).iter().map(|url| url.heading));
    for node in nodes {
        let pid = node.pid().unwrap_or_default().to_string();
        print_row(node.name(), &pid, urls_of(&node.listening).iter().map(|url| &*url.text));
    }
    if is_image() {
        return print_container_advice(first);
    }
    outln!("\nTry these in another shell, in this directory:\n");
    print_commands(launcher, &nodes[nodes.len() - 1].listening);
    let advice = if has_keys { "Press k and a node's number to kill it" } else { "Try `kill -9 PID` too" };
    outln!("\n{advice}. Ctrl-C stops the cluster.\n");
}

fn print_container_advice(first: &Listening) {
    outln!("\nThese are the container's own ports. The HTTP store stays inside it.");
    outln!("If you have published the other ports with -p and the same numbers, try these on the host:\n");
    outln!("  docker exec CONTAINER swimring status");
    match first.redis.filter(|redis| !redis.ip().is_loopback()) {
        Some(redis) => outln!("  redis-cli -p {} --askpass incr visits\n", redis.port()),
        None => outln!("\nThe Redis ports stay inside too. To open them from 6379 on, set SWIMRING_REDIS_PASSWORD.\n"),
    }
}

fn print_row<'a>(name: &str, pid: &str, cells: impl Iterator<Item = &'a str>) {
    let mut row = format!("{name:<4} {pid:<7}");
    for cell in cells {
        row += &format!(" {cell:<22}");
    }
    outln!("{}", row.trim_end());
}

fn print_commands(launcher: &Launcher, node: &Listening) {
    if launcher.is_cluster_named {
        outln!("  export SWIMRING_DEV_CLUSTER={}", launcher.registry.cluster());
    }
    let swimring = as_typed(&launcher.program);
    outln!("  {swimring} put greeting hello");
    outln!("  {swimring} lookup greeting");
    outln!("  curl http://{}/kv/greeting", node.http);
    if let Some(redis) = node.redis {
        let login = if redis.ip().is_loopback() { "" } else { " --askpass" };
        outln!("  redis-cli -u redis://{}{login} incr visits", as_reached(redis));
    }
    outln!("  {swimring} status");
}

/// How the user can run this program. After `cargo run`, it is not in `PATH`.
fn as_typed(program: &Path) -> String {
    let typed = std::env::args_os().next().unwrap_or_else(|| program.into());
    let typed = typed.to_string_lossy();
    let is_one_word = typed.chars().all(|letter| letter.is_alphanumeric() || "/._-".contains(letter));
    if is_one_word { typed.into() } else { format!("'{}'", typed.replace('\'', r"'\''")) }
}

pub(super) fn print_started(launcher: &Launcher, node: &ChildNode) {
    let pid = node.pid().unwrap_or_default();
    if launcher.is_json {
        let mut line = serde_json::json!(node.listening);
        line["event"] = "listening".into();
        line["cluster"] = launcher.registry.cluster().as_str().into();
        line["pid"] = pid.into();
        return outln!("{line}");
    }
    launcher.screen.say(&format!("started {} as process {pid}", node.name()));
    for Url { heading, text } in urls_of(&node.listening) {
        launcher.screen.say(&format!("  {:<9} {text}", heading.to_lowercase()));
    }
}
