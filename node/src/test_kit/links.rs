//! The rules that say how packets travel between the simulated nodes.

use std::ops::Range;
use std::time::Duration;

use super::incident::history::{Links, Nodes};
use super::incident::script::{CERTAIN, Port, Quality};

/// The default delays between two nodes: those of a busy local network.
const LATENCY: Range<Duration> = Duration::from_millis(1)..Duration::from_millis(3);

pub(super) struct Rule {
    pub(super) from: Nodes,
    pub(super) to: Nodes,
    pub(super) is_one_way: bool,
    pub(super) quality: Quality,
}

#[derive(Copy, Clone, PartialEq, Eq)]
pub(super) struct RuleId(u64);

struct Applied {
    id: RuleId,
    rule: Rule,
    /// Whether a packet has travelled under it.
    has_hit: bool,
}

/// The way of a packet.
#[derive(Copy, Clone)]
pub(super) struct Path {
    pub(super) from: usize,
    pub(super) to: usize,
    pub(super) port: Port,
}

/// Later rules override earlier ones, but none opens a cut.
pub(super) struct LinkRules {
    /// For paths without a rule.
    pub(super) usual: Quality,
    rules: Vec<Applied>,
    added: u64,
}

impl Rule {
    fn covers(&self, path: Path) -> bool {
        let leads = |from, to| self.from.contains(&from) && self.to.contains(&to);
        let has_ends = leads(path.from, path.to) || !self.is_one_way && leads(path.to, path.from);
        has_ends && path.from != path.to && self.quality.port.is_none_or(|port| port == path.port)
    }
}

impl LinkRules {
    pub(super) fn new() -> Self {
        Self { usual: Quality { latency: Some(LATENCY), ..Quality::default() }, rules: Vec::new(), added: 0 }
    }

    pub(super) fn add(&mut self, rule: Rule) -> RuleId {
        self.added += 1;
        let id = RuleId(self.added);
        self.rules.push(Applied { id, rule, has_hit: false });
        id
    }

    /// Returns whether a packet has travelled under the rule.
    pub(super) fn remove(&mut self, id: RuleId) -> bool {
        let index = self.rules.iter().position(|applied| applied.id == id);
        index.is_some_and(|index| self.rules.remove(index).has_hit)
    }

    /// Ends all cuts and losses. Latencies stay.
    pub(super) fn heal(&mut self) {
        self.usual.loss = None;
        self.rules.retain(|applied| applied.rule.quality.loss.is_none());
    }

    pub(super) fn quality(&self, path: Path) -> Quality {
        let mut all = self.usual.clone();
        let mut is_cut = false;
        for Rule { quality, .. } in self.rules.iter().map(|applied| &applied.rule).filter(|rule| rule.covers(path)) {
            is_cut |= quality.drops_all();
            all.loss = if is_cut { Some(CERTAIN) } else { quality.loss.or(all.loss) };
            all.latency = quality.latency.clone().or(all.latency);
            all.duplicates = quality.duplicates.or(all.duplicates);
            all.rejects |= quality.rejects;
            all.mtu = quality.mtu.or(all.mtu);
        }
        all
    }

    pub(super) fn note_packet(&mut self, path: Path) {
        for applied in self.rules.iter_mut().filter(|applied| !applied.has_hit) {
            applied.has_hit = applied.rule.covers(path);
        }
    }

    /// The links from one of `count` nodes.
    pub(super) fn of(&self, from: usize, count: usize) -> Links {
        let receivers = |port, holds: fn(&Quality) -> bool| -> Nodes {
            (0..count).filter(|to| holds(&self.quality(Path { from, to: *to, port }))).collect()
        };
        let is_poor = |quality: &Quality| quality.is_poor() && !quality.drops_all();
        Links {
            without_gossip: receivers(Port::Gossip, Quality::drops_all),
            without_calls: receivers(Port::Calls, Quality::drops_all),
            poor: &receivers(Port::Gossip, is_poor) | &receivers(Port::Calls, is_poor),
        }
    }
}
