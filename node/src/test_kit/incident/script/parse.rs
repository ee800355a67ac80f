//! Reads the text of a script, one statement at a time.

use std::fmt::Display;
use std::ops::{Range, RangeInclusive};
use std::str::FromStr;
use std::time::Duration;

use super::validate::Statement;
use super::version_1;
use super::words::{Parsed, call, canonical, delay, duration, number, pair, percent, statements, time, unknown, words};
use super::{
    Action, Advertised, Data, Limit, Link, Load, Machine, Measure, Overrides, ProcessAction, Quality, Release, Repeat,
    Script, Start, Step, Stored, Who, Work,
};

/// The majority rule allows no more, and whole nodes are too slow for more.
const NODES_MAX: usize = 256;
const RATES: RangeInclusive<u32> = 0..=10_000;
const SECOND: Duration = Duration::from_secs(1);
const TASKS_SAVE_IN: Duration = Duration::from_millis(200);
const SAVE_MAX: Duration = Duration::from_secs(5);
const DRIFT_PPM_MAX: u32 = 500_000;
const STATEMENTS: [&str; 16] = [
    "nodes",
    "options",
    "seeds",
    "vpn",
    "link",
    "bandwidth",
    "data",
    "stored",
    "work",
    "job",
    "timers",
    "tasks",
    "routed",
    "at",
    "then",
    "expect",
];
/// Each action, and how it is written.
const USAGES: [(&str, &str); 12] = [
    ("cut", "cut WHO [from WHO]"),
    ("oneway", "oneway WHO -> WHO"),
    ("reject", "reject WHO -> WHO"),
    ("firewall", "firewall WHO port=calls|gossip"),
    (
        "link",
        "link [loss=P%] [latency=T] [dup=P%] [mtu=N] [port=calls|gossip] [of WHO | between WHO WHO | from WHO to WHO]",
    ),
    ("disk", "disk WHO FAULT|slow=T"),
    ("clock", "clock WHO ahead=T|behind=T|drift=P%"),
    ("vpn-down", "vpn-down WHO"),
    ("run", "run COMMAND at WHO"),
    ("load", "load rate=N [ops=read,update,put,delete] [writers=WHO] [churn=N]"),
    ("heal", "heal"),
    ("settle", "settle"),
];

/// A mistake in the text of a script.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {problem}")]
pub struct ScriptError {
    pub line: usize,
    pub problem: String,
}

impl Script {
    /// Whether a text claims to be a plan of version 2.
    pub fn is_version_of(text: &str) -> bool {
        statements(text).next().is_some_and(|(_, first)| first.split_whitespace().take(2).eq(["plan", "2"]))
    }

    pub fn parse(text: &str) -> Result<Self, ScriptError> {
        let mut statements = statements(text);
        let (line, first) = statements.next().unwrap_or((1, ""));
        let counts_from_zero = match Vec::from_iter(first.split_whitespace())[..] {
            ["plan", "2"] => false,
            ["plan", "2", "first=n0"] => true,
            _ => return Err(ScriptError { line, problem: "begin with `plan 2`, or `plan 2 first=n0`".into() }),
        };
        let mut script = Self { counts_from_zero, ..Self::default() };
        let mut lines = Vec::new();
        for (line, text) in statements {
            let explain = |problem| ScriptError { line, problem: version_1::advice(text).unwrap_or(problem) };
            let statement = script.add(text).map_err(explain)?;
            lines.push((statement, line));
        }
        script.validate().map_err(|(wrong, problem)| {
            let found = lines.iter().rfind(|(statement, _)| *statement == wrong);
            ScriptError { line: found.map_or(line, |(_, line)| *line), problem }
        })?;
        Ok(script)
    }

    fn add(&mut self, text: &str) -> Parsed<Statement> {
        let words = words(text)?;
        match &Vec::from_iter(words.iter().map(String::as_str))[..] {
            ["nodes", rest @ ..] => return self.add_nodes(rest).map(|()| Statement::Nodes(self.nodes.len() - 1)),
            ["data", rest @ ..] => return set_data(&mut self.data, rest).map(|()| Statement::Data),
            ["link", rest @ ..] => return Ok(Statement::Link(push(&mut self.links, link(rest)?))),
            all @ ["at" | "then", ..] => return Ok(Statement::Step(push(&mut self.steps, step(all)?))),
            all @ ["work" | "job" | "timers" | "tasks" | "routed", ..] => {
                return Ok(Statement::Work(push(&mut self.work, work(all)?)));
            }
            ["expect", rest @ ..] => return Ok(Statement::Limit(push(&mut self.limits, limit(rest)?))),
            ["options", flags @ ..] => return self.options.add(&flags.join(" ")).map(|()| Statement::Options),
            ["bandwidth", rest @ ..] => return self.bandwidth.set(rest).map(|()| Statement::Bandwidth),
            ["stored", ..] if self.stored.is_some() => return Err("a plan has one `stored`: remove one".into()),
            ["stored", rest @ ..] => self.stored = Some(Stored::parse(rest)?),
            ["seeds", "discovered"] => self.discovers_seeds = true,
            ["seeds", ..] => return Err("write `seeds discovered`, or leave it out for the first three nodes".into()),
            ["vpn", rest @ ..] => self.vpn = Some(advertised(rest)?),
            ["restart", rest @ ..] => self.add_restart(rest)?,
            other if actions().contains(&canonical(other[0])) => {
                return Err(format!("a step needs a time: `at 30s {text}`"));
            }
            other => return Err(unknown(other[0], &STATEMENTS)),
        }
        Ok(Statement::Other)
    }

    fn add_nodes(&mut self, words: &[&str]) -> Parsed<()> {
        let usage =
            "write `nodes N [zone=NAME] [release=VERSION] [older] [spare] [cluster=second [namesakes]] [FLAGS]`";
        let (count, settings) = words.split_first().ok_or(usage)?;
        let count = within("the number of nodes", count, 1..=NODES_MAX)?;
        if self.nodes.len() + count > NODES_MAX {
            return Err(format!("a plan has at most {NODES_MAX} nodes: `plan 1` simulates larger clusters"));
        }
        let first_flag = settings.iter().position(|word| word.starts_with("--")).unwrap_or(settings.len());
        let (settings, flags) = settings.split_at(first_flag);
        let is_setting = |word: &&str| {
            ["older", "spare", "namesakes"].contains(word)
                || ["zone=", "release=", "cluster="].iter().any(|start| word.starts_with(start))
        };
        if flags.iter().any(is_setting) {
            return Err(format!("{usage}, in this order"));
        }
        let mut machine = Machine { overrides: Overrides::parse(flags)?, ..Machine::default() };
        for word in settings {
            match word.split_once('=') {
                Some(("zone", zone)) => machine.zone = Some(name(zone)?),
                Some(("release", release)) => machine.release = release.parse()?,
                Some(("cluster", cluster)) => machine.cluster = cluster.parse()?,
                None if *word == "namesakes" => machine.is_namesake = true,
                None if *word == "older" => machine.release = Release::Of014,
                None if *word == "spare" => machine.is_spare = true,
                _ => return Err(usage.into()),
            }
        }
        self.nodes.extend(std::iter::repeat_n(machine, count));
        Ok(())
    }

    /// `crash WHO ; restart after=T` of version 1 means `crash WHO for T`.
    fn add_restart(&mut self, words: &[&str]) -> Parsed<()> {
        let usage = "write `crash WHO for T`, or `then T start WHO`";
        let ([after] | [after, "memory=kept"]) = words else { return Err(usage.into()) };
        let is_crash = |step: &&mut Step| {
            matches!(
                step.action,
                Action::Process(ProcessAction::Crash | ProcessAction::Kill | ProcessAction::PowerCut, _)
            )
        };
        let crash = self.steps.last_mut().filter(is_crash).ok_or(usage)?;
        crash.lasts = Some(duration(after.strip_prefix("after=").ok_or(usage)?)?);
        Ok(())
    }
}

/// Returns the index of the new item.
fn push<T>(list: &mut Vec<T>, item: T) -> usize {
    list.push(item);
    list.len() - 1
}

pub(super) fn within<T: FromStr + PartialOrd + Display>(what: &str, text: &str, range: RangeInclusive<T>) -> Parsed<T> {
    let value = text.parse().ok().filter(|value| range.contains(value));
    value.ok_or_else(|| format!("{what} is a number from {} to {}, not {text:?}", range.start(), range.end()))
}

fn time_within(what: &str, text: &str, range: RangeInclusive<Duration>) -> Parsed<Duration> {
    let value = Some(duration(text)?).filter(|value| range.contains(value));
    value.ok_or_else(|| format!("{what} is from {} to {}", time(*range.start()), time(*range.end())))
}

fn name(text: &str) -> Parsed<String> {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-_".contains(letter);
    let is_name = (1..=32).contains(&text.len()) && text.chars().all(is_allowed);
    is_name.then(|| text.into()).ok_or_else(|| format!("{text:?} is no name: use 1 to 32 letters, digits, - and _"))
}

fn list<T: FromStr<Err = String>>(text: &str) -> Parsed<Vec<T>> {
    text.split(',').map(str::parse).collect()
}

fn kinds(text: &str) -> Parsed<Vec<super::Kind>> {
    let mut kinds = Vec::new();
    for word in text.split(',') {
        match word {
            "all" => kinds.extend(super::Kind::of_every_mode()),
            one => kinds.push(one.parse()?),
        }
    }
    Ok(kinds)
}

fn set_data(data: &mut Data, words: &[&str]) -> Parsed<()> {
    for word in words {
        match pair(word)? {
            ("rate", value) => data.rate = within("a rate", value.trim_end_matches("/s"), RATES)?,
            ("keys", value) => data.keys = within("keys", value, 1..=10_000)?,
            ("kinds", value) => data.kinds = kinds(value)?,
            ("deadline", value) => data.deadline = time_within("a deadline", value, SECOND..=60 * SECOND)?,
            (other, _) => return Err(unknown(other, &["rate", "keys", "kinds", "deadline"])),
        }
    }
    Ok(())
}

fn advertised(words: &[&str]) -> Parsed<Advertised> {
    let what = if let [only] = words { only.strip_prefix("advertise=") } else { None };
    what.ok_or("write `vpn advertise=address|interface|network|route`")?.parse()
}

fn work(words: &[&str]) -> Parsed<Work> {
    let setting = words.last().and_then(|last| last.split_once('='));
    Ok(match (words, setting) {
        (["work", of, _], Some(("shards", count))) => {
            Work::Shards { name: name(of)?, count: within("shards", count, 1..=4_096)? }
        }
        (["job", of, _], Some(("every", period))) => {
            Work::Job { name: name(of)?, period: time_within("a period", period, SECOND..=3_600 * SECOND)? }
        }
        (["timers", count], None) => Work::Timers(within("timers", count, 1..=100)?),
        (["tasks", keys], None) => tasks(keys, TASKS_SAVE_IN)?,
        (["tasks", keys, _], Some(("save", save))) => {
            tasks(keys, time_within("a save", save, Duration::ZERO..=SAVE_MAX)?)?
        }
        (["routed", keys, _], Some(("via", way))) => {
            Work::Routed { keys: within("routed", keys, 1..=100)?, via: way.parse()? }
        }
        (["routed", ..], _) => return Err("write `routed N via=service|router|front`".into()),
        _ => return Err("write `work NAME shards=N`, `job NAME every=T`, `timers N` or `tasks N [save=T]`".into()),
    })
}

fn tasks(keys: &str, save: Duration) -> Parsed<Work> {
    Ok(Work::Tasks { keys: within("tasks", keys, 1..=100)?, save })
}

fn limit(words: &[&str]) -> Parsed<Limit> {
    let usage = "write one limit without spaces, such as `expect lost<=0` or `expect unavailable<=10s at zone:east`";
    let (comparison, callers) = match words {
        [comparison] => (comparison, Who::All),
        [comparison, "at", callers] => (comparison, who(callers)?),
        _ => return Err(usage.into()),
    };
    let (measure, rest) = comparison.split_at(comparison.find(['<', '>', '=']).ok_or(usage)?);
    let measure: Measure = measure.parse()?;
    let bound = rest.strip_prefix(measure.relation());
    let bound = bound.ok_or_else(|| format!("write `{}{}` before the limit", measure.word(), measure.relation()))?;
    let bound = if measure.is_time() { duration(bound)?.as_millis() as u64 } else { number(bound)? };
    Ok(Limit { measure, bound, callers })
}

fn step(words: &[&str]) -> Parsed<Step> {
    let is_time = |word: &str| word.starts_with(|first: char| first.is_ascii_digit());
    let (start, mut words) = match words {
        ["at", at, rest @ ..] if is_time(at) => (Start::At(duration(at)?), rest),
        ["then", after, rest @ ..] if is_time(after) => (Start::Then(duration(after)?), rest),
        ["then", rest @ ..] => (Start::Then(Duration::ZERO), rest),
        _ => return Err("`at` needs a time, such as `at 30s`".into()),
    };
    let mut repeat = None;
    if let [rest @ .., "every", every, "times", times] = words {
        repeat = Some(Repeat { every: duration(every)?, times: within("times", times, 1..=1_000)? });
        words = rest;
    }
    let mut lasts = None;
    if let [rest @ .., "for", time] = words {
        lasts = Some(duration(time)?);
        words = rest;
    }
    if words.iter().any(|word| ["for", "every", "times"].contains(word)) {
        return Err("a step ends with `[for T] [every T times N]`, in this order".into());
    }
    Ok(Step { start, action: action(words)?, lasts, repeat })
}

fn actions() -> Vec<&'static str> {
    ProcessAction::ALL.iter().map(|action| action.word()).chain(USAGES.map(|(word, _)| word)).collect()
}

fn usage(action: &str) -> String {
    match USAGES.iter().find(|(word, _)| *word == action) {
        Some((_, usage)) => format!("write `{usage}`, where WHO is a word such as n1, zone:east or nodes(n1 n2)"),
        None if actions().contains(&action) => format!("write `{action} WHO`, such as `{action} nodes(n1 n2)`"),
        None => unknown(action, &actions()),
    }
}

fn action(words: &[&str]) -> Parsed<Action> {
    let (first, arguments) = words.split_first().ok_or("a step needs an action, such as `crash n1`")?;
    let first = canonical(first);
    let words = &[&[first], arguments].concat()[..];
    let setting = words.last().and_then(|last| last.split_once('='));
    let milliseconds = |text| duration(text).map(|time| time.as_millis() as i64);
    Ok(match (words, setting) {
        (["cut", side], _) => Action::Link(Link::cut(who(side)?, Who::Others)),
        (["cut", one, "from", other], _) => Action::Link(Link::cut(who(one)?, who(other)?)),
        (["oneway", from, "->", to], _) => Action::Link(Link { is_one_way: true, ..Link::cut(who(from)?, who(to)?) }),
        (["reject", from, "->", to], _) => Action::Link(Link::rejected(who(from)?, who(to)?)),
        (["firewall", at, _], Some(("port", port))) => Action::Link(Link::firewall(who(at)?, port.parse()?)),
        (["link", rest @ ..], _) => Action::Link(link(rest)?),
        (["disk", of, _], Some(("slow", time))) => Action::SlowDisk { who: who(of)?, sync_time: sync_time(time)? },
        (["disk", _, "slow"], _) => return Err("say how long a sync takes, such as `slow=900ms`".into()),
        (["disk", of, action], _) => Action::Disk(action.parse()?, who(of)?),
        (["clock", of, _], Some(("ahead", by))) => Action::Clock { who: who(of)?, ahead_ms: milliseconds(by)? },
        (["clock", of, _], Some(("behind", by))) => Action::Clock { who: who(of)?, ahead_ms: -milliseconds(by)? },
        (["clock", of, _], Some(("drift", by))) => Action::Drift { who: who(of)?, ppm: drift(by)? },
        (["vpn-down", at], _) => Action::VpnDown(who(at)?),
        (["run", command @ .., "at", at], _) => Action::Run(command.join(" ").parse()?, who(at)?),
        (["load", rest @ ..], _) => Action::Load(load(rest)?),
        (["heal"], _) => Action::Heal,
        (["settle"], _) => Action::Settle,
        ([_, of], _) => Action::Process(first.parse().map_err(|_| usage(first))?, who(of)?),
        _ => return Err(usage(first)),
    })
}

/// In percent, or in `ppm` as in version 1.
fn drift(text: &str) -> Parsed<i32> {
    let size = text.strip_prefix(['-', '+']).unwrap_or(text);
    let ppm = size.strip_suffix("ppm").map_or_else(|| percent(size), number).ok().filter(|ppm| *ppm <= DRIFT_PPM_MAX);
    let ppm = ppm.ok_or_else(|| format!("{text:?} is no drift: write up to 50% either way, such as -5% or 200ppm"))?;
    Ok(if text.starts_with('-') { -(ppm as i32) } else { ppm as i32 })
}

fn sync_time(text: &str) -> Parsed<Duration> {
    delay(text).and_then(|_| time_within("a sync", text, Duration::from_millis(1)..=60 * SECOND))
}

fn load(words: &[&str]) -> Parsed<Load> {
    if !words.iter().any(|word| word.starts_with("rate=")) {
        return Err(usage("load"));
    }
    let mut load = Load::at_rate(0);
    for word in words {
        match pair(word)? {
            ("rate", value) => load.rate = within("a rate", value, RATES)?,
            ("ops", value) => load.verbs = list(value)?,
            ("writers", value) => load.writers = who(value)?,
            ("churn", value) => load.churn = within("churn", value, RATES)?,
            _ => return Err(usage("load")),
        }
    }
    Ok(load)
}

fn link(words: &[&str]) -> Parsed<Link> {
    let (settings, from, to) = match words {
        [settings @ .., "of", side] => (settings, who(side)?, Who::All),
        [settings @ .., "between", from, to] | [settings @ .., "from", from, "to", to] => {
            (settings, who(from)?, who(to)?)
        }
        settings => (settings, Who::All, Who::All),
    };
    let mut quality = Quality::default();
    for word in settings {
        match word.split_once('=') {
            Some(("loss", value)) => quality.loss = Some(percent(value)?),
            Some(("latency", value)) => quality.latency = Some(latency(value)?),
            Some(("dup", value)) => quality.duplicates = Some(percent(value)?),
            Some(("mtu", value)) => quality.mtu = Some(within("an MTU", value, 1..=1_500)?),
            Some(("port", value)) => quality.port = Some(value.parse()?),
            _ => return Err(usage("link")),
        }
    }
    if quality == (Quality { port: quality.port, ..Quality::default() }) {
        return Err(usage("link"));
    }
    Ok(Link { quality, from, to, is_one_way: words.contains(&"from") })
}

fn latency(text: &str) -> Parsed<Range<Duration>> {
    let (least, most) = text.split_once("..").unwrap_or((text, text));
    match (delay(least), delay(most)) {
        (Ok(least), Ok(most)) if least <= most => Ok(least..most),
        _ => Err(format!("{text:?} is no latency: write a time such as 30ms, or a range such as 20ms..40ms")),
    }
}

fn who(text: &str) -> Parsed<Who> {
    let wrong = || unknown(text, &["n1", "nodes(n1 n2)", "zone:NAME", "all", "others", "random(N)", "owner(\"KEY\")"]);
    let node = |name: &str| name.strip_prefix('n').and_then(|number| number.parse().ok()).ok_or_else(wrong);
    if let Some(zone) = text.strip_prefix("zone:") {
        return Ok(Who::Zone(name(zone)?));
    }
    let (function, arguments) = call(text).unwrap_or((text, Vec::new()));
    Ok(match (function, &arguments[..]) {
        ("all", []) => Who::All,
        ("others", []) => Who::Others,
        ("nodes", [first, ..]) if !first.is_empty() => {
            Who::Nodes(arguments.iter().flat_map(|names| names.split_whitespace()).map(node).collect::<Parsed<_>>()?)
        }
        ("random", [count]) => Who::Random(within("the number of nodes", count, 1..=NODES_MAX)?),
        ("owner", [key]) => Who::Owner(key.trim_matches(['"', '“', '”']).into()),
        _ => Who::Nodes(vec![node(text)?]),
    })
}
