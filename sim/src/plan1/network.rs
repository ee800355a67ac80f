//! The simulated network: which packets arrive, how long they take, and which connections exist.
//!
//! Decisions about a packet use the random stream of its sender, so that an additional packet of another host does not
//! change them. Faults are layers over the whole network, so no state is kept for each pair of hosts.

pub mod connections;
pub(crate) mod dials;
pub(crate) mod flow;

use std::collections::BTreeSet;
use std::time::Duration;

use swimring::proto::hello::Class;
use swimring_membership::{Instant, Rng};

use self::connections::Conns;
use crate::incident::history::Links;
use crate::incident::script::CERTAIN;
use crate::plan::{Bursts, Carried, Latency, LinkRule, Pairs, Side};

/// Latency of links without a rule.
const DEFAULT_LATENCY: Latency = Latency::Uniform(Duration::from_micros(200), Duration::from_millis(1));

/// A fault of the network.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Layer {
    /// Hosts in different groups cannot reach each other. Hosts that are not listed belong to group 0.
    Groups(Vec<u32>),
    /// No packets pass from the first hosts to the second ones.
    Oneway(BTreeSet<usize>, BTreeSet<usize>),
    /// The two sides cannot reach each other directly, only the bridge between them.
    Bridge(BTreeSet<usize>, BTreeSet<usize>),
    /// Packet loss in millionths, for these hosts or all, and for this kind of content or all.
    Loss(u32, Option<BTreeSet<usize>>, Option<Carried>),
    /// Packet duplication in millionths.
    Dup(u32),
    /// Additional random delay up to this limit, which reorders packets.
    Reorder(Duration),
    /// Bursts of packet loss. The salt decides when they occur.
    Bursts(Bursts, u64),
    /// No connection to these hosts can be opened, for this class or all. Existing ones continue.
    Firewall(BTreeSet<usize>, Option<Class>),
    /// Routers in front of these hosts forget a flow that the host has opened once it has been silent for this long.
    Router(BTreeSet<usize>, Duration),
    /// Packets above this size in bytes are lost, for these hosts or all.
    Hole(usize, Option<BTreeSet<usize>>),
    /// Each host has a position on a circle and can only reach the hosts near it, about half of all.
    Ring(Vec<usize>),
}

impl Layer {
    /// The name of the fault in plans.
    fn kind(&self) -> &'static str {
        match self {
            Self::Groups(_) | Self::Ring(_) => "cut",
            Self::Oneway(..) => "oneway",
            Self::Bridge(..) => "bridge",
            Self::Loss(..) => "loss",
            Self::Dup(_) => "dup",
            Self::Reorder(_) => "reorder",
            Self::Bursts(..) => "bursts",
            Self::Firewall(..) => "firewall",
            Self::Router(..) => "router",
            Self::Hole(..) => "hole",
        }
    }

    fn blocks(&self, from: usize, to: usize) -> bool {
        match self {
            Self::Groups(groups) => {
                let group = |host: usize| groups.get(host).copied().unwrap_or(0);
                group(from) != group(to)
            }
            Self::Oneway(a, b) => a.contains(&from) && b.contains(&to),
            Self::Bridge(a, b) => a.contains(&from) && b.contains(&to) || b.contains(&from) && a.contains(&to),
            Self::Ring(positions) => positions.get(from).zip(positions.get(to)).is_some_and(|(a, b)| {
                let apart = a.abs_diff(*b);
                apart.min(positions.len() - apart) > positions.len().div_ceil(4)
            }),
            Self::Loss(..) | Self::Dup(_) | Self::Reorder(_) | Self::Bursts(..) | Self::Hole(..) => false,
            // These affect new or silent connections only.
            Self::Firewall(..) | Self::Router(..) => false,
        }
    }

    /// Whether the layer can affect packets between two hosts.
    fn concerns(&self, a: usize, b: usize) -> bool {
        match self {
            Self::Loss(_, Some(hosts), _) | Self::Hole(_, Some(hosts)) => hosts.contains(&a) || hosts.contains(&b),
            Self::Firewall(hosts, _) | Self::Router(hosts, _) => hosts.contains(&a) || hosts.contains(&b),
            Self::Loss(_, None, _) | Self::Hole(_, None) | Self::Dup(_) | Self::Reorder(_) | Self::Bursts(..) => true,
            Self::Groups(_) | Self::Oneway(..) | Self::Bridge(..) | Self::Ring(_) => {
                self.blocks(a, b) || self.blocks(b, a)
            }
        }
    }
}

#[derive(Clone, Debug)]
struct AppliedLayer {
    layer: Layer,
    since: Instant,
    until: Option<Instant>,
    /// Whether it has affected any packet.
    has_hit: bool,
}

/// Packets, and their bytes with headers.
#[derive(Copy, Clone, Debug, Default, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Volume {
    /// Number of packets.
    pub packets: u64,
    /// Number of bytes.
    pub bytes: u64,
}

impl Volume {
    fn count(&mut self, bytes: usize) {
        self.packets += 1;
        self.bytes += bytes as u64;
    }
}

/// The traffic of a host.
#[derive(Copy, Clone, Debug, Default, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Traffic {
    /// Sent by the host.
    pub sent: Volume,
    /// Received by the host.
    pub received: Volume,
    /// Handshakes that the host started.
    pub handshakes: u64,
}

impl Traffic {
    fn add(&mut self, other: &Self) {
        self.sent.packets += other.sent.packets;
        self.sent.bytes += other.sent.bytes;
        self.received.packets += other.received.packets;
        self.received.bytes += other.received.bytes;
        self.handshakes += other.handshakes;
    }
}

/// What happens to a packet.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Fate {
    /// The delays of its arrivals: none if it is lost, two if it is duplicated.
    pub arrivals: [Option<Duration>; 2],
    /// Why it does not arrive.
    pub dropped: Option<&'static str>,
}

/// The links between hosts, and the faults applied to them.
#[derive(Debug)]
pub struct Network {
    rules: Vec<LinkRule>,
    zones: Vec<char>,
    layers: Vec<AppliedLayer>,
    /// Indices of the active layers.
    active_layers: Vec<usize>,
    streams: Vec<Rng>,
    seed: u64,
    /// Connections that at least one end considers open.
    pub conns: Conns,
    /// Traffic by host.
    pub traffic: Vec<Traffic>,
    /// World time.
    pub now: Instant,
}

impl Network {
    /// Creates a network with these link rules. If several rules match a pair of hosts, the last one applies.
    pub fn new(rules: Vec<LinkRule>, seed: u64) -> Self {
        Self {
            rules,
            zones: Vec::new(),
            layers: Vec::new(),
            active_layers: Vec::new(),
            streams: Vec::new(),
            seed,
            conns: Conns::default(),
            traffic: Vec::new(),
            now: Instant::ORIGIN,
        }
    }

    /// Adds a host in `zone`.
    pub fn add_host(&mut self, zone: char) {
        let index = self.streams.len() as u64;
        self.streams.push(Rng::new(self.seed).fork(index));
        self.zones.push(zone);
        self.traffic.push(Traffic::default());
    }

    /// The zone of a host.
    pub fn zone(&self, host: usize) -> char {
        self.zones[host]
    }

    /// The hosts on a side.
    pub fn hosts(&self, side: &Side) -> BTreeSet<usize> {
        match side {
            Side::Node(node) => BTreeSet::from([node - 1]),
            Side::Zone(zone) => (0..self.zones.len()).filter(|host| self.zones[*host] == *zone).collect(),
        }
    }

    /// Applies a fault. Returns its number for [`Self::lift`].
    pub fn lay(&mut self, layer: Layer) -> usize {
        self.layers.push(AppliedLayer { layer, since: self.now, until: None, has_hit: false });
        self.active_layers.push(self.layers.len() - 1);
        self.layers.len() - 1
    }

    /// Removes a fault.
    pub fn lift(&mut self, now: Instant, layer: usize) {
        self.layers[layer].until.get_or_insert(now);
        self.active_layers.retain(|active| *active != layer);
    }

    /// Removes all faults.
    pub fn lift_all(&mut self, now: Instant) {
        for layer in std::mem::take(&mut self.active_layers) {
            self.layers[layer].until = Some(now);
        }
    }

    pub(crate) fn layers_so_far(&self) -> usize {
        self.layers.len()
    }

    /// Whether a fault has affected packets since the last [`Self::take_hits`].
    pub(crate) fn has_hit(&self, layer: usize) -> bool {
        self.layers[layer].has_hit
    }

    /// The hosts that a fault separates from the first one.
    pub(crate) fn cut_off_by(&self, layer: usize, hosts: usize) -> impl Iterator<Item = usize> {
        let layer = &self.layers[layer].layer;
        (1..hosts).filter(|host| layer.blocks(0, *host) || layer.blocks(*host, 0))
    }

    /// The kinds of the faults that have affected packets since the last call.
    pub(crate) fn take_hits(&mut self) -> Vec<&'static str> {
        let hit = |applied: &mut AppliedLayer| std::mem::take(&mut applied.has_hit).then(|| applied.layer.kind());
        self.layers.iter_mut().filter_map(hit).collect()
    }

    fn active(&self) -> impl Iterator<Item = &Layer> {
        self.active_layers.iter().map(|layer| &self.layers[*layer].layer)
    }

    /// Whether packets from one host can currently reach the other.
    pub fn passes(&self, from: usize, to: usize) -> bool {
        !self.active().any(|layer| layer.blocks(from, to))
    }

    /// The links from a host, as the history records them. A fault that lets some packets pass makes a link poor.
    pub(crate) fn links_of(&self, from: usize) -> Links {
        let mut links = Links::default();
        for layer in self.active() {
            for to in (0..self.zones.len()).filter(|to| *to != from && layer.concerns(from, *to)) {
                if layer.blocks(from, to) {
                    links.without_gossip.insert(to);
                    links.without_calls.insert(to);
                } else if matches!(layer, Layer::Loss(CERTAIN, _, Some(Carried::Streams))) {
                    links.without_calls.insert(to);
                } else if !layer.blocks(to, from) {
                    links.poor.insert(to);
                }
            }
        }
        links
    }

    /// Whether new connections of this class can reach a host.
    pub fn lets_in(&mut self, host: usize, class: Class) -> bool {
        let shuts = |layer: &Layer| matches!(layer, Layer::Firewall(hosts, only) if hosts.contains(&host) && only.is_none_or(|only| only == class));
        let shut = self.active_layers.iter().copied().find(|layer| shuts(&self.layers[*layer].layer));
        if let Some(layer) = shut {
            self.layers[layer].has_hit = true;
        }
        shut.is_none()
    }

    /// Whether a router has forgotten a flow that `host` opened and that has been silent for this long.
    pub(crate) fn forgets(&mut self, host: usize, silence: Duration) -> bool {
        let forgets =
            |layer: &Layer| matches!(layer, Layer::Router(hosts, memory) if hosts.contains(&host) && silence > *memory);
        let forgotten = self.active_layers.iter().copied().find(|layer| forgets(&self.layers[*layer].layer));
        if let Some(layer) = forgotten {
            self.layers[layer].has_hit = true;
        }
        forgotten.is_some()
    }

    /// Since when two hosts can reach each other in both directions, or `None` if they cannot.
    pub fn reachable_since(&self, a: usize, b: usize) -> Option<Instant> {
        self.lifted_since(|layer| layer.blocks(a, b) || layer.blocks(b, a))
    }

    /// Since when no fault has affected packets between two hosts, or `None` while one does.
    pub fn undisturbed_since(&self, a: usize, b: usize) -> Option<Instant> {
        self.lifted_since(|layer| layer.concerns(a, b))
    }

    /// Since when two hosts have been unable to reach each other, while both reach a `third` one undisturbed. `None` if that is not
    /// so now.
    pub(crate) fn apart_since(&self, a: usize, b: usize, third: usize) -> Option<Instant> {
        let cuts = || self.layers.iter().filter(|applied| applied.layer.blocks(a, b) || applied.layer.blocks(b, a));
        if cuts().all(|applied| applied.until.is_some()) {
            return None;
        }
        let changed = cuts().flat_map(|applied| [Some(applied.since), applied.until]).flatten().max();
        let ways = self.undisturbed_since(a, third)?.max(self.undisturbed_since(third, b)?);
        Some(changed?.max(ways))
    }

    /// When the last matching layer was removed, or `None` while one is active.
    fn lifted_since(&self, these: impl Fn(&Layer) -> bool) -> Option<Instant> {
        let mut untils = self.layers.iter().filter(|applied| these(&applied.layer)).map(|applied| applied.until);
        untils.try_fold(Instant::ORIGIN, |latest, until| until.map(|until| latest.max(until)))
    }

    /// The longest round trip between two hosts without faults, or `None` if their link loses packets.
    pub fn round_trip(&self, a: usize, b: usize) -> Option<Duration> {
        let one_way = |from, to| match self.rule(from, to) {
            Some(rule) if rule.loss > 0 || rule.corrupt > 0 => None,
            Some(rule) => Some(rule.latency.longest() + rule.reorder),
            None => Some(DEFAULT_LATENCY.longest()),
        };
        Some(one_way(a, b)? + one_way(b, a)?)
    }

    /// The longest time by which a packet between two hosts can arrive after one that was sent later, without faults.
    pub fn overtaking(&self, a: usize, b: usize) -> Duration {
        let one_way = |from, to| {
            self.rule(from, to).map_or(DEFAULT_LATENCY.spread(), |rule| rule.latency.spread() + rule.reorder)
        };
        one_way(a, b).max(one_way(b, a))
    }

    /// The longest round trip between any two hosts without faults and losses.
    pub fn longest_round_trip(&self) -> Duration {
        let ways = self.rules.iter().map(|rule| rule.latency.longest() + rule.reorder);
        ways.max().unwrap_or(DEFAULT_LATENCY.longest()) * 2
    }

    /// The highest packet loss of any current fault or link, in millionths.
    pub fn worst_loss(&self) -> u32 {
        self.worst_loss_since(Instant::from_nanos(u64::MAX))
    }

    /// The highest packet loss of any fault or link since `then`, in millionths.
    pub fn worst_loss_since(&self, then: Instant) -> u32 {
        let lay = |applied: &&AppliedLayer| applied.until.is_none_or(|until| until > then);
        let layers = self.layers.iter().filter(lay).map(|applied| match &applied.layer {
            Layer::Loss(rate, ..) => *rate,
            Layer::Bursts(bursts, _) => bursts.loss,
            // Large packets are always lost.
            Layer::Hole(..) => 1_000_000,
            // They lose nothing, or everything, which is no matter of chance.
            Layer::Groups(_)
            | Layer::Oneway(..)
            | Layer::Bridge(..)
            | Layer::Dup(_)
            | Layer::Reorder(_)
            | Layer::Firewall(..)
            | Layer::Router(..)
            | Layer::Ring(_) => 0,
        });
        layers.chain(self.rules.iter().map(|rule| rule.loss)).max().unwrap_or(0)
    }

    fn rule(&self, from: usize, to: usize) -> Option<&LinkRule> {
        let on = |side: &Side, host: usize| match side {
            Side::Node(node) => node - 1 == host,
            Side::Zone(zone) => self.zones[host] == *zone,
        };
        self.rules.iter().rev().find(|rule| match &rule.pairs {
            Pairs::All => true,
            Pairs::Between(a, b) => on(a, from) && on(b, to) || on(b, from) && on(a, to),
            Pairs::From(a, b) => on(a, from) && on(b, to),
        })
    }

    /// Discards one value of a host's random stream.
    pub(crate) fn skip_draw(&mut self, host: usize) {
        _ = self.streams[host].next_u64();
    }

    /// Decides what happens to a packet of this size that leaves now, and counts its traffic.
    pub fn fate(&mut self, from: usize, to: usize, bytes: usize, carried: Carried) -> Fate {
        let fate = self.decide(from, to, bytes, carried);
        self.traffic[from].sent.count(bytes);
        for _ in fate.arrivals.iter().flatten() {
            self.traffic[to].received.count(bytes);
        }
        fate
    }

    /// Decides how long an acknowledgement will take that leaves soon. Returns `None` if it will be lost.
    pub(crate) fn draw_ack_delay(&mut self, from: usize, to: usize, bytes: usize) -> Option<Duration> {
        self.decide(from, to, bytes, Carried::Streams).arrivals[0]
    }

    /// Counts the traffic of an acknowledgement from [`Self::draw_ack_delay`], once it has left.
    pub(crate) fn count(&mut self, from: usize, to: usize, bytes: usize, arrives: bool) {
        self.traffic[from].sent.count(bytes);
        if arrives {
            self.traffic[to].received.count(bytes);
        }
    }

    /// The traffic of all hosts.
    pub fn total(&self) -> Traffic {
        let mut total = Traffic::default();
        for traffic in &self.traffic {
            total.add(traffic);
        }
        total
    }

    fn decide(&mut self, from: usize, to: usize, bytes: usize, carried: Carried) -> Fate {
        if let Some(cut) = self.active_layers.iter().find(|layer| self.layers[**layer].layer.blocks(from, to)) {
            self.layers[*cut].has_hit = true;
            return Fate { arrivals: [None; 2], dropped: Some("cut") };
        }
        let rule = self.rule(from, to).map(|rule| (rule.latency, rule.loss, rule.dup, rule.corrupt, rule.reorder));
        let (latency, mut loss, mut dup, corrupt, mut reorder) =
            rule.unwrap_or((DEFAULT_LATENCY, 0, 0, 0, Duration::ZERO));
        let mut loses = None;
        let mut doubles = None;
        for number in &self.active_layers {
            let applied = &mut self.layers[*number];
            let before = (loss, dup);
            match &applied.layer {
                Layer::Loss(rate, hosts, only)
                    if only.is_none_or(|only| only == carried)
                        && hosts.as_ref().is_none_or(|h| h.contains(&from) || h.contains(&to)) =>
                {
                    loss = loss.max(*rate);
                }
                Layer::Hole(most, hosts)
                    if bytes > *most && hosts.as_ref().is_none_or(|h| h.contains(&from) || h.contains(&to)) =>
                {
                    loss = 1_000_000;
                }
                Layer::Bursts(bursts, salt) if is_in_burst(bursts, *salt, from, to, self.now) => {
                    loss = loss.max(bursts.loss);
                }
                Layer::Dup(rate) => dup = dup.max(*rate),
                Layer::Reorder(span) => {
                    reorder = reorder.max(*span);
                    applied.has_hit = true;
                }
                _ => {}
            }
            if loss > before.0 {
                loses = Some(*number);
            } else if dup > before.1 {
                doubles = Some(*number);
            }
        }
        let rng = &mut self.streams[from];
        let lost = rng.chance(loss);
        let damaged = rng.chance(corrupt);
        let doubled = rng.chance(dup);
        let mut arrive = || draw(rng, latency) + rng.span(Duration::ZERO, reorder);
        if let Some(layer) = loses {
            self.layers[layer].has_hit |= lost;
        }
        if let Some(layer) = doubles {
            self.layers[layer].has_hit |= doubled;
        }
        match (lost, damaged, doubled) {
            (true, ..) => Fate { arrivals: [None; 2], dropped: Some("lost") },
            (_, true, _) => Fate { arrivals: [None; 2], dropped: Some("corrupted") },
            (.., doubled) => Fate { arrivals: [Some(arrive()), doubled.then(arrive)], dropped: None },
        }
    }
}

/// Whether a pair of hosts is within a burst of loss. This is computed from the pair and the time, so no state is kept.
fn is_in_burst(bursts: &Bursts, salt: u64, from: usize, to: usize, now: Instant) -> bool {
    let turn = now.as_nanos() / (bursts.length.as_nanos() as u64).max(1);
    let pair = (from as u64) << 32 | to as u64;
    Rng::new(salt).fork(pair).fork(turn).chance(bursts.share)
}

/// Draws a latency. Only integers are used, so that all platforms draw the same value.
pub fn draw(rng: &mut Rng, latency: Latency) -> Duration {
    match latency {
        Latency::Const(value) => {
            let _ = rng.next_u64();
            value
        }
        Latency::Uniform(low, high) => rng.span(low, high),
        Latency::Bimodal(usual, rare, share) => {
            if rng.chance(share) {
                rare
            } else {
                usual
            }
        }
        Latency::Exp(mean) => {
            // -ln(u) = -log2(u) * ln 2, with log2 from the position of the highest bit and a linear mantissa.
            let u = rng.next_u64() | 1;
            let zeros = u64::from(u.leading_zeros());
            let mantissa = (u << zeros << 1) >> 44;
            let log2_milli = (zeros + 1) * 1_000 - ((mantissa * 1_000) >> 20);
            let nanos = (mean.as_nanos() as u64 / 1_000).saturating_mul(log2_milli * 693 / 1_000);
            Duration::from_nanos(nanos.min(10 * mean.as_nanos() as u64))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exponential_latency_has_its_mean() {
        let mut rng = Rng::new(1);
        let mean = Duration::from_millis(10);
        let total: Duration = (0..10_000).map(|_| draw(&mut rng, Latency::Exp(mean))).sum();
        let seen = total.as_micros() / 10_000;
        assert!((9_000..11_500).contains(&seen), "{seen}");
    }

    #[test]
    fn a_cut_blocks_packets_and_its_end_is_recorded() {
        let mut network = Network::new(Vec::new(), 1);
        for _ in 0..3 {
            network.add_host('a');
        }
        let cut = network.lay(Layer::Groups(vec![0, 1, 1]));
        network.fate(1, 2, 100, Carried::Streams);
        assert!(network.take_hits().is_empty(), "no packet was affected yet");
        network.fate(0, 1, 100, Carried::Streams);
        assert_eq!(network.take_hits(), ["cut"]);
        assert!(network.take_hits().is_empty());
        assert!(!network.passes(0, 1) && network.passes(1, 2));
        assert_eq!(network.reachable_since(0, 1), None);
        network.lift(Instant::from_millis(5), cut);
        assert!(network.passes(0, 1));
        assert_eq!(network.reachable_since(0, 1), Some(Instant::from_millis(5)));
        assert_eq!(network.reachable_since(1, 2), Some(Instant::ORIGIN));
    }

    #[test]
    fn past_loss_counts_if_it_ended_after_the_given_time() {
        let mut network = Network::new(Vec::new(), 1);
        let hole = network.lay(Layer::Hole(600, None));
        assert_eq!(network.worst_loss(), 1_000_000);
        network.lift(Instant::from_millis(5), hole);
        let since = |ms| network.worst_loss_since(Instant::from_millis(ms));
        assert_eq!(network.worst_loss(), 0);
        assert_eq!(since(4), 1_000_000);
        assert_eq!(since(5), 0);
    }

    #[test]
    fn a_oneway_cut_blocks_one_direction() {
        let mut network = Network::new(Vec::new(), 1);
        for _ in 0..2 {
            network.add_host('a');
        }
        network.lay(Layer::Oneway(BTreeSet::from([0]), BTreeSet::from([1])));
        assert!(!network.passes(0, 1) && network.passes(1, 0));
    }
}
