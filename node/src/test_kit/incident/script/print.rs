//! Prints a script as the text that the parser reads.

use std::fmt::{Display, Formatter, Result};
use std::time::Duration;

use super::words::time;
use super::{
    Action, Bandwidth, Cluster, Data, Limit, Link, Load, Quality, Release, Script, Start, Step, Verb, Who, Work,
};

impl Display for Script {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        writeln!(f, "plan 2{}", if self.counts_from_zero { " first=n0" } else { "" })?;
        for equal in self.nodes.chunk_by(|one, next| one == next) {
            write!(f, "nodes {}", equal.len())?;
            if let Some(zone) = &equal[0].zone {
                write!(f, " zone={zone}")?;
            }
            match equal[0].release {
                Release::Current => {}
                Release::Of014 => write!(f, " older")?,
                release => write!(f, " release={}", release.word())?,
            }
            if equal[0].cluster == Cluster::Second {
                write!(f, " cluster=second")?;
            }
            if equal[0].is_namesake {
                write!(f, " namesakes")?;
            }
            writeln!(f, "{}{}", if equal[0].is_spare { " spare" } else { "" }, equal[0].overrides)?;
        }
        if !self.options.is_empty() {
            writeln!(f, "options {}", self.options)?;
        }
        if self.discovers_seeds {
            writeln!(f, "seeds discovered")?;
        }
        if let Some(advertised) = self.vpn {
            writeln!(f, "vpn advertise={}", advertised.word())?;
        }
        write_lines(f, &self.links)?;
        if self.bandwidth != Bandwidth::default() {
            writeln!(f, "{}", self.bandwidth)?;
        }
        write_lines(f, self.stored.as_slice())?;
        if self.data != Data::default() {
            writeln!(f, "{}", self.data)?;
        }
        write_lines(f, &self.work)?;
        for step in &self.steps {
            writeln!(f, "{} {step}", step.start)?;
        }
        write_lines(f, &self.limits)
    }
}

fn write_lines(f: &mut Formatter<'_>, statements: &[impl Display]) -> Result {
    statements.iter().try_for_each(|statement| writeln!(f, "{statement}"))
}

impl Display for Data {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        let kinds = Vec::from_iter(self.kinds.iter().map(|kind| kind.word())).join(",");
        write!(f, "data rate={} keys={} kinds={kinds} deadline={}", self.rate, self.keys, time(self.deadline))
    }
}

impl Display for Work {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::Shards { name, count } => write!(f, "work {name} shards={count}"),
            Self::Job { name, period } => write!(f, "job {name} every={}", time(*period)),
            Self::Tasks { keys, save } => write!(f, "tasks {keys} save={}", time(*save)),
            Self::Routed { keys, via } => write!(f, "routed {keys} via={}", via.word()),
            Self::Timers(count) => write!(f, "timers {count}"),
        }
    }
}

impl Display for Start {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match *self {
            Self::At(at) => write!(f, "at {}", time(at)),
            Self::Then(Duration::ZERO) => write!(f, "then"),
            Self::Then(after) => write!(f, "then {}", time(after)),
        }
    }
}

/// Without its start.
impl Display for Step {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        write!(f, "{}", self.action)?;
        if let Some(lasts) = self.lasts {
            write!(f, " for {}", time(lasts))?;
        }
        self.repeat.map_or(Ok(()), |repeat| write!(f, " every {} times {}", time(repeat.every), repeat.times))
    }
}

impl Display for Action {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::Link(link) => link.fmt(f),
            Self::Process(action, who) => write!(f, "{} {who}", action.word()),
            Self::Disk(action, who) => write!(f, "disk {who} {}", action.word()),
            Self::SlowDisk { who, sync_time } => write!(f, "disk {who} slow={}", time(*sync_time)),
            Self::Clock { who, ahead_ms } => {
                let direction = if *ahead_ms < 0 { "behind" } else { "ahead" };
                write!(f, "clock {who} {direction}={}", time(Duration::from_millis(ahead_ms.unsigned_abs())))
            }
            Self::Drift { who, ppm } => write!(f, "clock {who} drift={}%", f64::from(*ppm) / 10_000.0),
            Self::VpnDown(who) => write!(f, "vpn-down {who}"),
            Self::Run(command, who) => write!(f, "run {} at {who}", command.word()),
            Self::Load(load) => load.fmt(f),
            Self::Heal => write!(f, "heal"),
            Self::Settle => write!(f, "settle"),
        }
    }
}

impl Display for Load {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        write!(f, "load rate={}", self.rate)?;
        if self.verbs != Verb::ALL {
            write!(f, " ops={}", Vec::from_iter(self.verbs.iter().map(|verb| verb.word())).join(","))?;
        }
        if self.writers != Who::All {
            write!(f, " writers={}", self.writers)?;
        }
        if self.churn > 0 {
            write!(f, " churn={}", self.churn)?;
        }
        Ok(())
    }
}

impl Display for Link {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        let Self { quality, from, to, is_one_way } = self;
        if let Some(port) = quality.port.filter(|port| *self == Self::firewall(to.clone(), *port)) {
            return write!(f, "firewall {to} port={}", port.word());
        }
        let is_cut = *quality == Quality::cut();
        match (from, to) {
            _ if quality.rejects => write!(f, "reject {from} -> {to}"),
            _ if is_cut && *is_one_way => write!(f, "oneway {from} -> {to}"),
            (_, Who::Others) if is_cut => write!(f, "cut {from}"),
            _ if is_cut => write!(f, "cut {from} from {to}"),
            _ if *is_one_way => write!(f, "link {quality} from {from} to {to}"),
            (Who::All, Who::All) => write!(f, "link {quality}"),
            (_, Who::All) => write!(f, "link {quality} of {from}"),
            _ => write!(f, "link {quality} between {from} {to}"),
        }
    }
}

impl Display for Quality {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        let percent = |millionths: u32| f64::from(millionths) / 10_000.0;
        let settings = [
            self.loss.map(|loss| format!("loss={}%", percent(loss))),
            self.latency.as_ref().map(|range| match range.is_empty() {
                true => format!("latency={}", time(range.start)),
                false => format!("latency={}..{}", time(range.start), time(range.end)),
            }),
            self.duplicates.map(|share| format!("dup={}%", percent(share))),
            self.mtu.map(|mtu| format!("mtu={mtu}")),
            self.port.map(|port| format!("port={}", port.word())),
        ];
        f.write_str(&Vec::from_iter(settings.into_iter().flatten()).join(" "))
    }
}

impl Display for Who {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::All => write!(f, "all"),
            Self::Others => write!(f, "others"),
            Self::Zone(zone) => write!(f, "zone:{zone}"),
            Self::Nodes(numbers) if numbers.len() == 1 => write!(f, "n{}", numbers[0]),
            Self::Nodes(numbers) => {
                write!(f, "nodes({})", Vec::from_iter(numbers.iter().map(|number| format!("n{number}"))).join(" "))
            }
            Self::Random(count) => write!(f, "random({count})"),
            Self::Owner(key) => write!(f, "owner(\"{key}\")"),
        }
    }
}

impl Display for Limit {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        let bound =
            if self.measure.is_time() { time(Duration::from_millis(self.bound)) } else { self.bound.to_string() };
        write!(f, "expect {}{}{bound}", self.measure.word(), self.measure.relation())?;
        if self.callers == Who::All { Ok(()) } else { write!(f, " at {}", self.callers) }
    }
}
