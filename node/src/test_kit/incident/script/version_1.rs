//! What to write in a plan of version 2 in place of a statement of version 1.

use super::words::{canonical, words};

/// Something that only version 1 has.
struct Replaced {
    /// The statement or the action.
    name: &'static str,
    /// The beginning of one of its further words. Empty if the name is enough.
    mark: &'static str,
    /// Empty: version 2 cannot simulate it.
    examples: &'static [&'static str],
}

const fn by(name: &'static str, mark: &'static str, examples: &'static [&'static str]) -> Replaced {
    Replaced { name, mark, examples }
}

const fn lacking(name: &'static str, mark: &'static str) -> Replaced {
    Replaced { name, mark, examples: &[] }
}

const STATEMENTS: &[Replaced] = &[
    by("world", "", &["nodes 2 zone=a ; nodes 3 zone=b ; options --preset lan"]),
    by("load", "", &["data rate=20 keys=100 deadline=5s"]),
    by("data", "copies=", &["options --copies 2"]),
    by("link", "latency=const(", &["link latency=30ms"]),
    by("link", "latency=uniform(", &["link latency=20ms..40ms"]),
    by("link", "latency=exp(", &["link latency=20ms..40ms"]),
    by("link", "latency=bimodal(", &["link latency=20ms..40ms"]),
    by("link", "reorder=", &["link latency=1ms..20ms"]),
    // QUIC drops a corrupt packet.
    by("link", "corrupt=", &["link loss=0.01%"]),
    by("restart", "memory=lost", &["then disk n1 wiped ; then 10s start n1"]),
    by(
        "restart",
        "memory=stale",
        &["at 0s disk n1 snapshot ; at 30s crash n1 ; then disk n1 restored ; then start n1"],
    ),
    by("quiet", "", &["at 300s heal ; then settle"]),
    by("expect", "converged", &["expect unavailable<=10s"]),
    by("expect", "served=", &["expect failed<=0"]),
    lacking("expect", "false-downs"),
    lacking("expect", "sent"),
    lacking("expect", "handshakes"),
];

const ACTIONS: &[Replaced] = &[
    by("cut", "half", &["cut nodes(n1 n2)", "cut random(2)"]),
    by("cut", "isolate", &["cut WHO", "cut n3"]),
    by("cut", "zone ", &["cut WHO", "cut zone:east"]),
    by("cut", "groups(", &["cut nodes(n1 n2) from nodes(n3 n4)"]),
    by("cut", "ring", &["at 30s cut n1 from n3 for 20s ; at 30s cut n2 from n4 for 20s"]),
    by("bridge", "", &["cut WHO from WHO"]),
    by("loss", "", &["link loss=40% of WHO"]),
    by("bursts", "", &["at 30s link loss=80% for 200ms every 5s times 10"]),
    by("dup", "", &["link dup=5%"]),
    by("reorder", "", &["link latency=1ms..20ms"]),
    by("hole", "", &["link mtu=1300 of WHO"]),
    by("firewall", "only", &["firewall WHO port=calls", "firewall WHO port=gossip"]),
    by("block", "", &["cut WHO"]),
    by("slow", "", &["link latency=200ms of WHO", "disk WHO slow=900ms"]),
    by("clock", "offset=", &["clock WHO ahead=1h", "clock WHO behind=1h"]),
    by("replace", "", &["nodes 1 zone=new spare ; at 30s crash n1 ; then start zone:new"]),
    by("join", "", &["nodes 1 zone=new spare ; at 30s start zone:new"]),
    by("roll", "", &["deploy WHO"]),
    by("quit", "", &["leave WHO", "kill WHO"]),
    by("drain", "", &["cordon WHO"]),
    by("weigh", "", &["nodes 1 --weight 2"]),
    by("overload", "", &["at 30s load rate=200 ; then 10s load rate=20"]),
    by("status", "", &["run status at WHO"]),
    by("measure", "", &["bandwidth link=100MiB/s ; at 30s settle"]),
    lacking("router", ""),
    lacking("renumber", ""),
    lacking("foreign", ""),
    lacking("twin", ""),
    lacking("strangers", ""),
];

/// For a statement that version 2 has refused. `None` if it is not one of version 1.
pub(super) fn advice(statement: &str) -> Option<String> {
    let words = words(statement).ok()?;
    let words = Vec::from_iter(words.iter().map(String::as_str));
    let is_time = |word: &str| word.starts_with(|first: char| first.is_ascii_digit());
    let found = match words[..] {
        ["at" | "then", time, ref action @ ..] if is_time(time) => find(ACTIONS, action),
        ["then", ref action @ ..] => find(ACTIONS, action),
        ref all => find(STATEMENTS, all).or_else(|| find(ACTIONS, all)),
    }?;
    let name = format!("{} {}", found.name, found.mark.trim_end_matches('('));
    let name = name.trim_end();
    Some(match found.examples.join("` or `") {
        examples if !examples.is_empty() => {
            format!("`{name}` belongs to plan 1: in plan 2, write for example `{examples}`")
        }
        _ => format!("`{name}` belongs to plan 1, and plan 2 has nothing like it: remove it, or write a `plan 1`"),
    })
}

fn find(known: &'static [Replaced], words: &[&str]) -> Option<&'static Replaced> {
    let (name, arguments) = words.split_first()?;
    let has = |mark: &str| mark.is_empty() || arguments.iter().any(|word| format!("{word} ").starts_with(mark));
    known.iter().find(|replaced| replaced.name == canonical(name) && has(replaced.mark))
}
