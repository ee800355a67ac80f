//! Prints a plan as text, so that a generated plan can be stored, read and edited. The parser reads it back.

use std::fmt::{Formatter, Result};

pub(super) use swimring::test_kit::incident::script::words::time;

use swimring_membership::Preset;

use super::parse::MESH;
use super::{Keys, Latency, Limits, Pairs, Plan, Rest, Select, Side};

pub(super) fn plan(plan: &Plan, f: &mut Formatter<'_>) -> Result {
    let w = &plan.world;
    let preset = match w.preset {
        Preset::Lan => "lan",
        Preset::Wan => "wan",
        Preset::Local => "local",
    };
    writeln!(f, "plan 1")?;
    write!(f, "world nodes={} zones={} seeds={} preset={preset} arcs=2^{}", w.nodes, w.zones, w.seeds, w.arcs)?;
    write!(f, "{}", if w.balanced { " balanced=yes" } else { "" })?;
    write!(f, "{}", if w.formed { " formed=yes" } else { "" })?;
    write!(f, "{}", if w.limits == Limits::Shipped { " limits=shipped" } else { "" })?;
    if w.mesh != MESH {
        write!(f, " mesh={}", w.mesh)?;
    }
    if w.tags > 0 {
        write!(f, " tags={}", w.tags)?;
    }
    if w.boots > 0 {
        write!(f, " boots={}", w.boots)?;
    }
    writeln!(f)?;
    for rule in &plan.links {
        write!(f, "link latency={} loss={}", latency(rule.latency), percent(rule.loss))?;
        write!(f, " dup={} reorder={} corrupt={}", percent(rule.dup), time(rule.reorder), percent(rule.corrupt))?;
        match &rule.pairs {
            Pairs::All => writeln!(f)?,
            Pairs::Between(a, b) => writeln!(f, " between {a} {b}")?,
            Pairs::From(a, b) => writeln!(f, " from {a} to {b}")?,
        }
    }
    if let Some(load) = &plan.load {
        let keys = match load.keys {
            Keys::Uniform(count) => format!("uniform({count})"),
            Keys::Zipf(exponent, count) => {
                format!("zipf({}.{:03},{count})", exponent / 1_000, exponent % 1_000)
            }
        };
        write!(f, "load rate={} keys={keys} deadline={}", load.rate, time(load.deadline))?;
        writeln!(f, " idempotent={} handler={} body={}", percent(load.idempotent), latency(load.handler), load.body)?;
    }
    if let Some(data) = plan.data {
        writeln!(f, "data rate={} keys={} copies={}", data.rate, data.keys, data.copies)?;
    }
    for step in &plan.steps {
        write!(f, "at {} {}", time(step.at), step.action)?;
        if !step.lasts.is_zero() {
            write!(f, " for {}", time(step.lasts))?;
        }
        writeln!(f)?;
    }
    if let Some(quiet) = plan.quiet {
        write!(f, "quiet at {} core={}", time(quiet.at), quiet.core)?;
        if quiet.rest != Rest::Gone {
            write!(f, " rest={}", quiet.rest)?;
        }
        writeln!(f)?;
    }
    let served = if plan.expect.served { "all" } else { "none" };
    write!(f, "expect converged<={} served={served}", time(plan.expect.converged))?;
    let limits =
        [("false-downs", plan.expect.false_downs), ("sent", plan.expect.sent), ("handshakes", plan.expect.handshakes)];
    for (name, limit) in limits {
        limit.map_or(Ok(()), |limit| write!(f, " {name}<={limit}"))?;
    }
    writeln!(f)
}

pub(super) fn percent(millionths: u32) -> String {
    format!("{}.{:04}%", millionths / 10_000, millionths % 10_000)
}

fn latency(latency: Latency) -> String {
    match latency {
        Latency::Const(value) => format!("const({})", time(value)),
        Latency::Uniform(low, high) => format!("uniform({},{})", time(low), time(high)),
        Latency::Exp(mean) => format!("exp({})", time(mean)),
        Latency::Bimodal(usual, rare, share) => {
            format!("bimodal({},{},{})", time(usual), time(rare), percent(share))
        }
    }
}

pub(super) fn listed(nodes: &[usize]) -> String {
    nodes.iter().map(|node| format!("n{node}")).collect::<Vec<_>>().join(" ")
}

impl std::fmt::Display for Side {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::Node(node) => write!(f, "n{node}"),
            Self::Zone(zone) => write!(f, "zone:{zone}"),
        }
    }
}

impl std::fmt::Display for Select {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::Side(side) => side.fmt(f),
            Self::Nodes(nodes) => write!(f, "nodes({})", listed(nodes)),
            Self::Random(count) => write!(f, "random({count})"),
            Self::Owner(key) => write!(f, "owner(\"{key}\")"),
        }
    }
}

impl std::fmt::Display for Rest {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.write_str(match self {
            Self::Gone => "gone",
            Self::Paused => "paused",
            Self::Cut => "cut",
            Self::Deaf => "deaf",
            Self::Mute => "mute",
        })
    }
}
