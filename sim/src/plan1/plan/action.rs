//! The actions of a plan: what each is, how it is written, and which nodes it names. `world/faults.rs` carries them out.

use std::fmt;
use std::time::Duration;

use swimring::proto::hello::Class;
use swimring_membership::WEIGHT_MAX;

use super::parse::{Parsed, delay, duration, many, node, number, pair, percent, select, side, zone_letter};
use super::{Select, Side, print};

/// The largest clock drift, in millionths. Clocks of real machines drift less.
const DRIFT_MAX: u32 = 1_000;
/// The largest factor of an overload.
const OVERLOAD_MAX: u32 = 1_000;

/// A fault or another action.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Action {
    /// Nothing passes between groups of nodes. Nodes in no group form one of their own.
    Cut(Cut),
    /// Nothing passes from the first side to the second.
    Oneway(Side, Side),
    /// Two sides can only reach each other through the node between them.
    Bridge(Side, usize, Side),
    /// A share of the packets is lost, in millionths: at the selected nodes or everywhere, of one kind or of all.
    Loss(u32, Option<Select>, Option<Carried>),
    /// A share of the datagrams arrives twice, in millionths.
    Dup(u32),
    /// Datagrams are delayed by up to this time, so that they overtake each other.
    Reorder(Duration),
    /// Each pair of nodes loses most packets now and then, for a while.
    Bursts(Bursts),
    /// No new connections of this class, or of any, can be opened to these nodes. They can still dial, and open connections stay.
    Firewall(Select, Option<Class>),
    /// Packets of more than this many bytes are lost, at the selected nodes or everywhere.
    Hole(usize, Option<Select>),
    /// Processes crash. They may be restarted after a delay.
    Crash(Select, Option<(Duration, Memory)>),
    /// Processes are paused.
    Pause(Select),
    /// Processes neither send nor receive, while their timers continue.
    Block(Select),
    /// Processes take this many times longer for everything.
    Slow(Select, u32),
    /// Clocks run fast or slow by this many millionths.
    Drift(Select, i32),
    /// Processes leave the cluster gracefully.
    Leave(Select),
    /// Processes leave the cluster gracefully, and start again once they have ended (a rolling restart).
    Roll(Select),
    /// Processes say goodbye and end at once.
    Quit(Select),
    /// Processes give up their keys and keep running.
    Drain(Select),
    /// Machines are removed, and new machines with other names get their addresses at once. Seeds are left out.
    Replace(Select),
    /// Nodes are behind routers that forget a flow after this time without a packet from the node.
    Router(Select, Duration),
    /// Machines get new addresses while their processes run. Seeds are left out.
    Renumber(Select),
    /// Machines are removed, and nodes of another cluster get their addresses at once, and their state directories. The first
    /// seed is left out.
    Foreign(Select),
    /// Duplicates of these nodes, with the same names, start on other machines with such copies of their state directories.
    Twin(Select, Memory),
    /// Processes end, and are replaced by processes of a later release.
    Upgrade(Select),
    /// Nodes get this weight.
    Weigh(Select, u16),
    /// This many new nodes join, spread over a time.
    Join(usize, Duration),
    /// The call rate is multiplied by this factor.
    Overload(u32),
    /// Rogue peers open this many connections to each of these nodes.
    Strangers(usize, Select),
    /// No fault: the traffic of this period is measured separately.
    Measure,
    /// No fault: these nodes ask all members how they are, as `swimring status` does.
    Status(Select),
}

/// How a partition divides the nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Cut {
    /// Two random halves.
    Half,
    /// The selected nodes, and all others.
    Isolate(Select),
    /// One zone, and all others.
    Zone(char),
    /// The listed groups.
    Groups(Vec<Vec<usize>>),
    /// No groups: each node reaches only its neighbours on a circle, about half of all nodes, and no two reach the same ones.
    Ring,
}

/// What a packet carries.
#[derive(Copy, Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Carried {
    /// Part of a QUIC handshake.
    Handshakes,
    /// An unreliable datagram.
    Datagrams,
    /// Stream data and acknowledgements.
    Streams,
}

/// Packet loss in bursts. Each pair of nodes has its own.
#[derive(Copy, Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Bursts {
    /// The share of packets lost during a burst, in millionths.
    pub loss: u32,
    /// The share of the time that is spent in bursts, in millionths.
    pub share: u32,
    /// The length of a burst.
    pub length: Duration,
}

/// What a restarted process finds of its state directory.
#[derive(Copy, Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Memory {
    /// The state directory as the last process left it.
    Kept,
    /// Nothing.
    Lost,
    /// An old copy of the state directory.
    Stale,
}

impl Action {
    /// The name of this kind of action, under which it is counted.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Cut(_) => "cut",
            Self::Oneway(..) => "oneway",
            Self::Bridge(..) => "bridge",
            Self::Loss(..) => "loss",
            Self::Dup(_) => "dup",
            Self::Reorder(_) => "reorder",
            Self::Bursts(_) => "bursts",
            Self::Firewall(..) => "firewall",
            Self::Hole(..) => "hole",
            Self::Quit(_) => "quit",
            Self::Drain(_) => "drain",
            Self::Replace(_) => "replace",
            Self::Router(..) => "router",
            Self::Renumber(_) => "renumber",
            Self::Foreign(_) => "foreign",
            Self::Twin(..) => "twin",
            Self::Upgrade(_) => "upgrade",
            Self::Weigh(..) => "weigh",
            Self::Crash(_, None | Some((_, Memory::Kept))) => "crash",
            Self::Crash(_, Some((_, Memory::Lost))) => "crash-lost",
            Self::Crash(_, Some((_, Memory::Stale))) => "crash-stale",
            Self::Pause(_) => "pause",
            Self::Block(_) => "block",
            Self::Slow(..) => "slow",
            Self::Drift(..) => "drift",
            Self::Leave(_) => "leave",
            Self::Roll(_) => "roll",
            Self::Join(..) => "join",
            Self::Overload(_) => "overload",
            Self::Strangers(..) => "strangers",
            Self::Measure => "measure",
            Self::Status(_) => "status",
        }
    }

    /// Whether it changes nothing in the cluster.
    pub fn is_observation(&self) -> bool {
        matches!(self, Self::Measure | Self::Status(_))
    }

    /// Whether it has no duration.
    pub(super) fn is_momentary(&self) -> bool {
        matches!(
            self,
            Self::Crash(..)
                | Self::Leave(_)
                | Self::Roll(_)
                | Self::Quit(_)
                | Self::Drain(_)
                | Self::Replace(_)
                | Self::Renumber(_)
                | Self::Foreign(_)
                | Self::Twin(..)
                | Self::Upgrade(_)
                | Self::Weigh(..)
                | Self::Join(..)
                | Self::Drift(..)
                | Self::Status(_)
        )
    }

    /// Calls `change` with the number of every node that the action names.
    pub(crate) fn for_each_node(&mut self, change: &mut dyn FnMut(&mut usize)) {
        match self {
            Self::Cut(Cut::Groups(groups)) => {
                for node in groups.iter_mut().flatten() {
                    change(node);
                }
            }
            Self::Bridge(_, through, _) => change(through),
            _ => {}
        }
        if let Some(Select::Nodes(nodes)) = self.selects() {
            for node in nodes {
                change(node);
            }
        }
        for side in self.sides() {
            if let Side::Node(node) = side {
                change(node);
            }
        }
    }

    /// The nodes and zones that the action names as sides.
    pub(super) fn sides(&mut self) -> Vec<&mut Side> {
        match self {
            Self::Oneway(a, b) | Self::Bridge(a, _, b) => vec![a, b],
            other => match other.selects() {
                Some(Select::Side(side)) => vec![side],
                _ => Vec::new(),
            },
        }
    }

    /// The selection of nodes that the action affects, if it has one.
    pub(crate) fn selects(&mut self) -> Option<&mut Select> {
        match self {
            Self::Cut(Cut::Isolate(who))
            | Self::Crash(who, _)
            | Self::Pause(who)
            | Self::Block(who)
            | Self::Firewall(who, _)
            | Self::Slow(who, _)
            | Self::Drift(who, _)
            | Self::Leave(who)
            | Self::Roll(who)
            | Self::Quit(who)
            | Self::Drain(who)
            | Self::Replace(who)
            | Self::Router(who, _)
            | Self::Renumber(who)
            | Self::Foreign(who)
            | Self::Twin(who, _)
            | Self::Upgrade(who)
            | Self::Weigh(who, _)
            | Self::Status(who)
            | Self::Strangers(_, who) => Some(who),
            Self::Loss(_, who, _) | Self::Hole(_, who) => who.as_mut(),
            Self::Cut(Cut::Half | Cut::Ring | Cut::Zone(_) | Cut::Groups(_))
            | Self::Oneway(..)
            | Self::Bridge(..)
            | Self::Bursts(_)
            | Self::Dup(_)
            | Self::Reorder(_)
            | Self::Join(..)
            | Self::Overload(_)
            | Self::Measure => None,
        }
    }
}

/// The actions that take the affected nodes as their only argument.
fn of_nodes(kind: &str) -> Option<fn(Select) -> Action> {
    Some(match kind {
        "quit" => Action::Quit,
        "drain" => Action::Drain,
        "replace" => Action::Replace,
        "renumber" => Action::Renumber,
        "foreign" => Action::Foreign,
        "upgrade" => Action::Upgrade,
        "block" => Action::Block,
        "pause" => Action::Pause,
        "leave" => Action::Leave,
        "roll" => Action::Roll,
        "status" => Action::Status,
        _ => return None,
    })
}

/// Parses an action from its first word and those after it.
pub(super) fn parse(kind: &str, words: &[&str]) -> Parsed<Action> {
    if let Some(action) = of_nodes(kind) {
        let [who] = words else { return Err(format!("{kind} takes one argument: {kind} WHO")) };
        return Ok(action(select(who)?));
    }
    Ok(match (kind, words) {
        ("cut", ["half"]) => Action::Cut(Cut::Half),
        ("cut", ["ring"]) => Action::Cut(Cut::Ring),
        ("cut", ["isolate", who]) => Action::Cut(Cut::Isolate(select(who)?)),
        ("cut", ["zone", zone]) => Action::Cut(Cut::Zone(zone_letter(zone)?)),
        ("cut", [groups]) if groups.starts_with("groups(") => Action::Cut(Cut::Groups(cut_groups(groups)?)),
        ("oneway", [from, "->", to]) => Action::Oneway(side(from)?, side(to)?),
        ("bridge", [a, through, b]) => Action::Bridge(side(a)?, node(through)?, side(b)?),
        ("loss", [rate, rest @ ..]) => loss(rate, rest)?,
        ("dup", [rate]) => Action::Dup(percent(rate)?),
        ("reorder", [span]) => Action::Reorder(delay(span)?),
        ("bursts", [loss, settings @ ..]) => Action::Bursts(bursts(loss, settings)?),
        ("hole", [bytes]) => Action::Hole(number(bytes)?, None),
        ("hole", [bytes, "of", who]) => Action::Hole(number(bytes)?, Some(select(who)?)),
        ("router", [who, setting]) => match pair(setting)? {
            ("memory", value) => Action::Router(select(who)?, duration(value)?),
            (name, _) => return Err(format!("unknown router setting {name:?}")),
        },
        ("twin", [who, setting]) => match pair(setting)? {
            ("memory", value) => Action::Twin(select(who)?, memory(value)?),
            (name, _) => return Err(format!("unknown twin setting {name:?}")),
        },
        ("weigh", [who, weight]) => match number(weight)? {
            weight if weight <= WEIGHT_MAX => Action::Weigh(select(who)?, weight),
            weight => return Err(format!("weight {weight} is above {WEIGHT_MAX}")),
        },
        ("crash", [who]) => Action::Crash(select(who)?, None),
        ("firewall", [who]) => Action::Firewall(select(who)?, None),
        ("firewall", [who, "only", "gossip"]) => Action::Firewall(select(who)?, Some(Class::Gossip)),
        ("firewall", [who, "only", "calls"]) => Action::Firewall(select(who)?, Some(Class::Calls)),
        ("slow", [who, factor]) => match number(factor.strip_prefix('x').ok_or("slow is written slow WHO xN")?)? {
            0 => return Err("a slowdown is at least x1".into()),
            factor => Action::Slow(select(who)?, factor),
        },
        ("clock", [who, setting]) => match pair(setting)? {
            ("drift", value) => Action::Drift(select(who)?, drift(value)?),
            // Plans of 0.1.0 may set the time of day, which no node reads.
            ("offset", value) => {
                duration(value.trim_start_matches(['-', '+'])).and(Ok(Action::Drift(select(who)?, 0)))?
            }
            (name, _) => return Err(format!("unknown clock setting {name:?}")),
        },
        ("join", [count]) => Action::Join(many(count)?, Duration::ZERO),
        ("join", [count, "over", span]) => Action::Join(many(count)?, duration(span)?),
        ("overload", [factor]) => {
            let factor = factor.strip_prefix('x').ok_or("overload is written overload xN")?;
            match number(factor)? {
                factor @ 1..=OVERLOAD_MAX => Action::Overload(factor),
                _ => return Err(format!("an overload is x1 to x{OVERLOAD_MAX}")),
            }
        }
        ("measure", []) => Action::Measure,
        ("strangers", [count, "of", who]) => Action::Strangers(many(count)?, select(who)?),
        _ => return Err(format!("unknown action or wrong arguments: {kind} {}", words.join(" "))),
    })
}

fn loss(rate: &str, rest: &[&str]) -> Parsed<Action> {
    let (who, only) = match rest {
        [] => (None, None),
        ["of", who] => (Some(select(who)?), None),
        ["only", only] => (None, Some(carried(only)?)),
        ["of", who, "only", only] => (Some(select(who)?), Some(carried(only)?)),
        _ => return Err("loss is written loss P% [of WHO] [only handshakes|datagrams|streams]".into()),
    };
    Ok(Action::Loss(percent(rate)?, who, only))
}

fn bursts(loss: &str, settings: &[&str]) -> Parsed<Bursts> {
    let mut bursts = Bursts { loss: percent(loss)?, share: 100_000, length: Duration::from_millis(500) };
    for word in settings {
        match pair(word)? {
            ("share", value) => bursts.share = percent(value)?,
            ("length", value) => bursts.length = duration(value)?,
            (name, _) => return Err(format!("unknown bursts setting {name:?}")),
        }
    }
    if bursts.length.is_zero() { Err("the length of bursts must not be zero".into()) } else { Ok(bursts) }
}

fn cut_groups(text: &str) -> Parsed<Vec<Vec<usize>>> {
    let inner = text.trim_start_matches("groups(").trim_end_matches(')');
    inner.split('|').map(|group| group.split_whitespace().map(node).collect()).collect()
}

fn drift(text: &str) -> Parsed<i32> {
    let ppm: i32 = number(text.trim_end_matches("ppm"))?;
    if ppm.unsigned_abs() <= DRIFT_MAX { Ok(ppm) } else { Err(format!("{text:?} is more than 1,000 ppm")) }
}

fn carried(text: &str) -> Parsed<Carried> {
    match text {
        "handshakes" => Ok(Carried::Handshakes),
        "datagrams" => Ok(Carried::Datagrams),
        "streams" => Ok(Carried::Streams),
        other => Err(format!("a loss can be limited to handshakes, datagrams or streams, not {other:?}")),
    }
}

pub(super) fn memory(text: &str) -> Parsed<Memory> {
    match text {
        "kept" => Ok(Memory::Kept),
        "lost" => Ok(Memory::Lost),
        "stale" => Ok(Memory::Stale),
        other => Err(format!("memory is kept, lost or stale, not {other:?}")),
    }
}

impl fmt::Display for Carried {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Handshakes => "handshakes",
            Self::Datagrams => "datagrams",
            Self::Streams => "streams",
        })
    }
}

impl fmt::Display for Memory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Kept => "kept",
            Self::Lost => "lost",
            Self::Stale => "stale",
        })
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let of = |who: &Option<Select>| who.as_ref().map(|who| format!(" of {who}")).unwrap_or_default();
        match self {
            Self::Cut(Cut::Half) => write!(f, "cut half"),
            Self::Cut(Cut::Ring) => write!(f, "cut ring"),
            Self::Cut(Cut::Isolate(who)) => write!(f, "cut isolate {who}"),
            Self::Cut(Cut::Zone(zone)) => write!(f, "cut zone {zone}"),
            Self::Cut(Cut::Groups(groups)) => {
                let groups: Vec<String> = groups.iter().map(|group| print::listed(group)).collect();
                write!(f, "cut groups({})", groups.join(" | "))
            }
            Self::Oneway(from, to) => write!(f, "oneway {from} -> {to}"),
            Self::Bridge(a, through, b) => write!(f, "bridge {a} n{through} {b}"),
            Self::Loss(rate, who, only) => {
                let only = only.map(|only| format!(" only {only}")).unwrap_or_default();
                write!(f, "loss {}{}{only}", print::percent(*rate), of(who))
            }
            Self::Dup(rate) => write!(f, "dup {}", print::percent(*rate)),
            Self::Reorder(span) => write!(f, "reorder {}", print::time(*span)),
            Self::Bursts(Bursts { loss, share, length }) => {
                let loss = print::percent(*loss);
                let share = print::percent(*share);
                write!(f, "bursts {loss} share={share} length={}", print::time(*length))
            }
            Self::Hole(bytes, who) => write!(f, "hole {bytes}{}", of(who)),
            Self::Quit(who) => write!(f, "quit {who}"),
            Self::Replace(who) => write!(f, "replace {who}"),
            Self::Router(who, memory) => write!(f, "router {who} memory={}", print::time(*memory)),
            Self::Renumber(who) => write!(f, "renumber {who}"),
            Self::Foreign(who) => write!(f, "foreign {who}"),
            Self::Twin(who, memory) => write!(f, "twin {who} memory={memory}"),
            Self::Upgrade(who) => write!(f, "upgrade {who}"),
            Self::Weigh(who, weight) => write!(f, "weigh {who} {weight}"),
            Self::Drain(who) => write!(f, "drain {who}"),
            Self::Crash(who, None) => write!(f, "crash {who}"),
            Self::Crash(who, Some((after, memory))) => {
                write!(f, "crash {who} ; restart after={} memory={memory}", print::time(*after))
            }
            Self::Firewall(who, None) => write!(f, "firewall {who}"),
            Self::Firewall(who, Some(Class::Gossip)) => write!(f, "firewall {who} only gossip"),
            Self::Firewall(who, Some(Class::Calls)) => write!(f, "firewall {who} only calls"),
            Self::Block(who) => write!(f, "block {who}"),
            Self::Pause(who) => write!(f, "pause {who}"),
            Self::Slow(who, factor) => write!(f, "slow {who} x{factor}"),
            Self::Drift(who, ppm) => write!(f, "clock {who} drift={ppm}ppm"),
            Self::Leave(who) => write!(f, "leave {who}"),
            Self::Roll(who) => write!(f, "roll {who}"),
            Self::Join(count, over) => write!(f, "join {count} over {}", print::time(*over)),
            Self::Overload(factor) => write!(f, "overload x{factor}"),
            Self::Measure => write!(f, "measure"),
            Self::Status(who) => write!(f, "status {who}"),
            Self::Strangers(count, who) => write!(f, "strangers {count} of {who}"),
        }
    }
}
