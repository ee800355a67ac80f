//! Parses the text of a plan.

use std::collections::BTreeSet;
use std::time::Duration;

pub(super) use swimring::test_kit::incident::script::words::{Parsed, delay, duration, number, pair, percent};
use swimring::test_kit::incident::script::words::{call, canonical, words};
use swimring_membership::{Preset, TAGS_MAX};

use self::ending::{expect, quiet};
use super::action::{self, memory};
use super::{
    Action, DataLoad, Expect, Keys, Latency, Limits, LinkRule, Load, Memory, Pairs, Plan, PlanError, Select, Side,
    Step, WorldSpec,
};

mod ending;

/// The highest number of nodes, including those that join, and of rogue peers that connect to one node at a time.
pub(super) const NODES_MAX: usize = 65_536;
/// The highest number of earlier processes that a node name can have had.
const BOOTS_MAX: u32 = 1_000_000;
/// Exponents of a Zipf distribution are below this.
const EXPONENT_MAX: u32 = 100;
/// The largest body of a call in bytes.
const BODY_MAX: usize = 16 << 20;

/// The largest full mesh with the settings that ship.
pub(crate) const MESH: usize = 256;

pub(super) fn plan(text: &str) -> Result<Plan, PlanError> {
    let mut plan = Plan {
        world: WorldSpec {
            nodes: 3,
            zones: 1,
            seeds: 1,
            preset: Preset::Lan,
            arcs: 14,
            balanced: false,
            formed: false,
            limits: Limits::Tight,
            mesh: MESH,
            tags: 0,
            boots: 0,
        },
        links: Vec::new(),
        load: None,
        data: None,
        steps: Vec::new(),
        quiet: None,
        expect: Expect::default(),
    };
    let mut versioned = false;
    // The lines of the steps and links, and of the last `expect`, for errors that are only found at the end.
    let mut steps = Vec::new();
    let mut links = Vec::new();
    let mut bounds = 1;
    let mut seen = BTreeSet::new();
    for (index, line) in text.lines().enumerate() {
        let line = line.split('#').next().unwrap_or_default();
        for part in line.split(';').map(str::trim).filter(|part| !part.is_empty()) {
            let at = |problem| PlanError { line: index + 1, problem };
            if !versioned {
                if part != "plan 1" {
                    let advice =
                        "a plan must begin with `plan 1` or `plan 2`: write it in lower case, and save it as UTF-8";
                    return Err(at(advice.into()));
                }
                versioned = true;
                continue;
            }
            let kind = part.split_whitespace().next().unwrap_or_default();
            if ["world", "load", "data", "quiet"].contains(&kind) && !seen.insert(kind) {
                return Err(at(format!("a plan has only one {kind:?} statement")));
            }
            statement(&mut plan, part).map_err(at)?;
            if kind == "expect" {
                bounds = index + 1;
            }
            steps.resize(plan.steps.len(), index + 1);
            links.resize(plan.links.len(), index + 1);
        }
    }
    if !versioned {
        return Err(PlanError { line: 1, problem: "a plan must begin with `plan 1` or `plan 2`".into() });
    }
    let wrong = super::named::wrong(&plan, &steps, &links);
    if let Some((line, problem)) = wrong.or_else(|| super::whole::wrong(&plan, &steps, bounds)) {
        return Err(PlanError { line, problem });
    }
    plan.steps.sort_by_key(|step| step.at);
    Ok(plan)
}

fn statement(plan: &mut Plan, text: &str) -> Parsed<()> {
    let words = words(text)?;
    let mut words = words.iter().map(String::as_str);
    match words.next().unwrap_or_default() {
        "world" => world(&mut plan.world, words),
        "link" => {
            plan.links.push(link(words)?);
            Ok(())
        }
        "load" => {
            plan.load = Some(load(words)?);
            Ok(())
        }
        "data" => {
            plan.data = Some(data(words)?);
            Ok(())
        }
        "at" => {
            plan.steps.push(step(words)?);
            Ok(())
        }
        "restart" => restart(plan, words),
        "quiet" => {
            plan.quiet = Some(quiet(words)?);
            Ok(())
        }
        "expect" => expect(&mut plan.expect, words),
        other => Err(format!("unknown statement {other:?}")),
    }
}

pub(super) fn many(text: &str) -> Parsed<usize> {
    let count = number(text)?;
    if count > NODES_MAX { Err(format!("{count} is more than 65,536")) } else { Ok(count) }
}

fn latency(text: &str) -> Parsed<Latency> {
    let (name, arguments) = call(text)?;
    match (name, arguments.as_slice()) {
        ("const", [value]) => Ok(Latency::Const(delay(value)?)),
        ("uniform", [low, high]) => match (delay(low)?, delay(high)?) {
            (low, high) if low <= high => Ok(Latency::Uniform(low, high)),
            _ => Err(format!("in {text:?} the lower bound is above the upper one")),
        },
        ("exp", [mean]) => Ok(Latency::Exp(delay(mean)?)),
        ("bimodal", [usual, rare, share]) => Ok(Latency::Bimodal(delay(usual)?, delay(rare)?, percent(share)?)),
        _ => Err(format!("{text:?} is not const(T), uniform(T,T), exp(T) or bimodal(T,T,P%)")),
    }
}

pub(super) fn node(text: &str) -> Parsed<usize> {
    let number = text.strip_prefix('n').and_then(|number| number.parse().ok()).filter(|number| *number > 0);
    number.ok_or_else(|| format!("{text:?} is not a node (n1, n2, ...)"))
}

pub(super) fn side(text: &str) -> Parsed<Side> {
    match text.strip_prefix("zone:") {
        Some(zone) => Ok(Side::Zone(zone_letter(zone)?)),
        None => Ok(Side::Node(node(text)?)),
    }
}

pub(super) fn zone_letter(text: &str) -> Parsed<char> {
    match text.chars().collect::<Vec<_>>()[..] {
        [letter] if letter.is_ascii_lowercase() => Ok(letter),
        _ => Err(format!("{text:?} is not a zone (a, b, ...)")),
    }
}

pub(super) fn select(text: &str) -> Parsed<Select> {
    if let Ok((name, arguments)) = call(text) {
        return match (name, arguments.as_slice()) {
            ("nodes", [list]) if !list.is_empty() => {
                Ok(Select::Nodes(list.split_whitespace().map(node).collect::<Parsed<_>>()?))
            }
            ("random", [count]) => Ok(Select::Random(many(count)?)),
            ("owner", [key]) => Ok(Select::Owner(key.trim_matches('"').into())),
            _ => Err(format!("{text:?} is not nodes(n1 n2), random(N) or owner(\"KEY\")")),
        };
    }
    Ok(Select::Side(side(text)?))
}

fn world<'a>(world: &mut WorldSpec, words: impl Iterator<Item = &'a str>) -> Parsed<()> {
    for word in words {
        match pair(word)? {
            ("nodes", value) => world.nodes = number(value)?,
            ("zones", value) => world.zones = number(value)?,
            ("seeds", value) => world.seeds = number(value)?,
            ("balanced", "yes") => world.balanced = true,
            ("balanced", "no") => world.balanced = false,
            ("formed", "yes") => world.formed = true,
            ("formed", "no") => world.formed = false,
            ("limits", "tight") => world.limits = Limits::Tight,
            ("limits", "shipped") => world.limits = Limits::Shipped,
            ("mesh", value) => world.mesh = number(value)?,
            ("tags", value) => world.tags = number(value)?,
            ("boots", value) => world.boots = number(value)?,
            ("preset", "lan") => world.preset = Preset::Lan,
            ("preset", "wan") => world.preset = Preset::Wan,
            ("preset", "local") => world.preset = Preset::Local,
            ("arcs", value) => {
                let power = value.strip_prefix("2^").ok_or("arcs is written 2^N")?;
                world.arcs = number(power)?;
            }
            (name, value) => return Err(format!("unknown world setting {name}={value}")),
        }
    }
    let bad = world.nodes == 0 || world.nodes > NODES_MAX || !(1..=26).contains(&world.zones);
    let bad = bad || world.mesh < 4 || world.tags > TAGS_MAX || world.boots > BOOTS_MAX;
    if bad || world.seeds == 0 || world.seeds > world.nodes || !(8..=24).contains(&world.arcs) {
        return Err("a world has 1 to 65,536 nodes, 1 to 26 zones, 2^8 to 2^24 arcs, at least one seed, \
                    a mesh of at least 4, at most 16 tags and at most 1,000,000 boots"
            .into());
    }
    Ok(())
}

fn link<'a>(words: impl Iterator<Item = &'a str>) -> Parsed<LinkRule> {
    let mut rule = LinkRule {
        latency: Latency::Uniform(Duration::from_micros(200), Duration::from_millis(1)),
        loss: 0,
        dup: 0,
        corrupt: 0,
        reorder: Duration::ZERO,
        pairs: Pairs::All,
    };
    let mut words = words.peekable();
    while let Some(word) = words.next() {
        match word {
            "between" => {
                let missing = "a link with `between` needs two sides";
                let a = words.next().ok_or(missing)?;
                let b = words.next().ok_or(missing)?;
                rule.pairs = Pairs::Between(side(a)?, side(b)?);
            }
            "from" => {
                let a = words.next();
                let to = words.next();
                let b = words.next();
                match (a, to, b) {
                    (Some(a), Some("to"), Some(b)) => rule.pairs = Pairs::From(side(a)?, side(b)?),
                    _ => return Err("a one-way link is written `from A to B`".into()),
                }
            }
            _ => match pair(word)? {
                ("latency", value) => rule.latency = latency(value)?,
                ("loss", value) => rule.loss = percent(value)?,
                ("dup", value) => rule.dup = percent(value)?,
                ("corrupt", value) => rule.corrupt = percent(value)?,
                ("reorder", value) => rule.reorder = delay(value)?,
                (name, _) => return Err(format!("unknown link setting {name:?}")),
            },
        }
    }
    Ok(rule)
}

fn load<'a>(words: impl Iterator<Item = &'a str>) -> Parsed<Load> {
    let mut load = Load {
        rate: 20,
        keys: Keys::Uniform(1_000),
        deadline: Duration::from_millis(800),
        idempotent: 500_000,
        handler: Latency::Exp(Duration::from_millis(3)),
        body: 128,
    };
    for word in words {
        match pair(word)? {
            ("rate", value) => load.rate = number(value.trim_end_matches("/s"))?,
            ("keys", value) => load.keys = keys(value)?,
            ("deadline", value) => load.deadline = duration(value)?,
            ("idempotent", value) => load.idempotent = percent(value)?,
            ("handler", value) => load.handler = latency(value)?,
            ("body", value) => load.body = number(value)?,
            (name, _) => return Err(format!("unknown load setting {name:?}")),
        }
    }
    if load.rate == 0 || load.rate > 1_000_000 {
        return Err("a rate is 1 to 1,000,000 calls per second".into());
    }
    if load.body > BODY_MAX {
        return Err("a body has 16 MiB at most".into());
    }
    Ok(load)
}

fn data<'a>(words: impl Iterator<Item = &'a str>) -> Parsed<DataLoad> {
    let mut data = DataLoad { rate: 20, keys: 32, copies: 1 };
    for word in words {
        match pair(word)? {
            ("rate", value) => data.rate = number(value.trim_end_matches("/s"))?,
            ("keys", value) => data.keys = number(value)?,
            ("copies", value) => data.copies = number(value)?,
            (name, _) => return Err(format!("unknown data setting {name:?}")),
        }
    }
    if !(1..=10_000).contains(&data.rate) || !(1..=10_000).contains(&data.keys) || data.copies > 2 {
        return Err(
            "data has a rate of 1 to 10,000 operations per second, 1 to 10,000 keys and at most 2 copies".into()
        );
    }
    Ok(data)
}

fn keys(text: &str) -> Parsed<Keys> {
    let (name, arguments) = call(text)?;
    let count = |text| {
        number(text).and_then(|count| if count > 0 { Ok(count) } else { Err("there must be at least one key".into()) })
    };
    match (name, arguments.as_slice()) {
        ("uniform", [keys]) => Ok(Keys::Uniform(count(keys)?)),
        ("zipf", [exponent, keys]) => {
            let (whole, fraction) = exponent.split_once('.').unwrap_or((exponent, ""));
            if fraction.len() > 3 {
                return Err("an exponent has at most three decimals".into());
            }
            let whole = number::<u32>(whole)?;
            let fraction = number::<u32>(&format!("{fraction:0<3}"))?;
            if whole >= EXPONENT_MAX {
                return Err(format!("an exponent is less than {EXPONENT_MAX}"));
            }
            Ok(Keys::Zipf(whole * 1_000 + fraction, count(keys)?))
        }
        _ => Err(format!("{text:?} is not uniform(N) or zipf(S,N)")),
    }
}

fn step<'a>(mut words: impl Iterator<Item = &'a str>) -> Parsed<Step> {
    let at = duration(words.next().ok_or("at what time?")?)?;
    let kind = words.next().ok_or("what happens?")?;
    let mut words: Vec<&str> = words.collect();
    let mut lasts = Duration::ZERO;
    if let [rest @ .., "for", time] = words.as_slice() {
        lasts = duration(time)?;
        words = rest.to_vec();
    }
    // The machines of this version send no ICMP.
    let kind = if canonical(kind) == "kill" { "crash" } else { canonical(kind) };
    let action = action::parse(kind, &words)?;
    let endless = action.is_momentary();
    if endless != lasts.is_zero() {
        return Err(if endless {
            format!("{kind} has no duration")
        } else {
            format!("{kind} needs a duration: for TIME")
        });
    }
    Ok(Step { at, action, lasts })
}

/// Adds `restart after=T memory=M` to the crash before it.
fn restart<'a>(plan: &mut Plan, words: impl Iterator<Item = &'a str>) -> Parsed<()> {
    let mut after = Duration::from_secs(10);
    let mut held = Memory::Kept;
    for word in words {
        match pair(word)? {
            ("after", value) => after = duration(value)?,
            ("memory", value) => held = memory(value)?,
            (name, _) => return Err(format!("unknown restart setting {name:?}")),
        }
    }
    match plan.steps.last_mut().map(|step| &mut step.action) {
        Some(Action::Crash(_, restart)) => {
            *restart = Some((after, held));
            Ok(())
        }
        _ => Err("a restart must directly follow a crash".into()),
    }
}
