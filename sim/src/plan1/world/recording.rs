//! Records what happens in a run, for reports and other tools. The file has one JSON object a line.

use std::collections::{BTreeMap, VecDeque};
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_membership::{Instant, NodeId, State};

use crate::checks::{Counts, Violation};
use crate::incident::history::History;
use crate::world::World;
use crate::world::host::Home;

/// Recent steps that are kept, to explain a violation.
const RECENT_STEPS_MAX: usize = 20_000;
/// Violations that are recorded with the steps before them.
const EXPLAINED_VIOLATIONS_MAX: usize = 10;
/// Steps that are recorded for a violation.
const EXPLANATION_STEPS_MAX: usize = 200;
/// Only the events of the first calls are recorded, up to this number.
pub(crate) const CALLS_MAX: u64 = 20_000;
/// Limit on the recorded events. Violations are recorded beyond it.
const EVENTS_MAX: usize = 4_000_000;
/// Packets in flight whose send time is kept. Above this number, old packets are forgotten, because most of them were
/// lost.
const SEND_TIMES_MAX: usize = 200_000;
/// How often the owners of arcs are recorded during a run.
const OWNER_SAMPLES: u32 = 240;
/// The number of arcs whose owners are recorded.
pub(crate) const ARCS: u32 = 96;

/// A recorded event.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub(crate) enum Event {
    /// A process started.
    Up { node: usize },
    /// A process ended.
    Down { node: usize },
    /// A fault began. It affects these nodes, or all if there are none.
    Fault { kind: String, text: String, until_ms: u64, nodes: Vec<usize> },
    /// The state of `of` changed in the view of `by`.
    Belief { by: usize, of: usize, state: Believed },
    /// The number of different views in the cluster changed.
    Views { count: usize },
    /// The nodes that consider themselves the owner, for each of the sampled arcs.
    Owners { claims: Vec<Vec<usize>> },
    /// A node made a call.
    Call { call: u64, key: String, node: usize },
    /// A node started the handler of a call.
    Run { call: u64, node: usize },
    /// A node refused a call.
    Refused { call: u64, node: usize, why: String },
    /// A call ended.
    Outcome { call: u64, outcome: String, hops: u8 },
    /// The faults ended, and these nodes are the core.
    Quiet { core: Vec<usize> },
    /// A check failed, after these steps.
    Violation { violation: Violation, past: Vec<Step> },
}

impl Event {
    /// Converts the event to steps at the nodes that it concerns.
    fn steps(&self) -> Vec<(usize, String)> {
        match self {
            Self::Up { node } => vec![(*node, "starts".into())],
            Self::Down { node } => vec![(*node, "ends".into())],
            Self::Fault { text, nodes, .. } => nodes.iter().map(|node| (*node, format!("fault: {text}"))).collect(),
            Self::Call { call, key, node } => vec![(*node, format!("begins call {call}, for {key}"))],
            Self::Run { call, node } => vec![(*node, format!("runs call {call}"))],
            Self::Refused { call, node, why } => vec![(*node, format!("refuses call {call}: {why}"))],
            Self::Belief { .. }
            | Self::Views { .. }
            | Self::Owners { .. }
            | Self::Outcome { .. }
            | Self::Quiet { .. }
            | Self::Violation { .. } => Vec::new(),
        }
    }
}

/// The state of a node in the view of another.
#[derive(Copy, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Believed {
    Unknown,
    Alive,
    Suspect,
    Down,
    Left,
}

impl From<State> for Believed {
    fn from(state: State) -> Self {
        match state {
            State::Alive => Self::Alive,
            State::Suspect => Self::Suspect,
            State::Down => Self::Down,
            State::Left => Self::Left,
        }
    }
}

/// A step that may explain a violation. It happened at one node, perhaps because of a packet from another.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Step {
    pub(crate) at_ms: f64,
    pub(crate) node: usize,
    pub(crate) what: String,
    /// The sender of the packet that caused it, and the send time in milliseconds.
    pub(crate) from: Option<(usize, f64)>,
}

/// The first line of the file: what was run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Head {
    pub(crate) plan: String,
    pub(crate) seed: u64,
}

/// The last line of the file: the results.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Tail {
    pub(crate) verdict: String,
    pub(crate) hash: String,
    pub(crate) end_ms: u64,
    pub(crate) zones: Vec<char>,
    pub(crate) events: u64,
    /// Number of calls, recorded or not.
    pub(crate) calls: u64,
    /// Number of events that were dropped because of the limits.
    pub(crate) not_kept: u64,
    pub(crate) node_seconds: f64,
    pub(crate) converged_ms: Option<u64>,
    /// The time limit for the agreement.
    pub(crate) agrees_within_ms: u64,
    /// The message of the panic that ended the run.
    pub(crate) panic: Option<String>,
    pub(crate) checks: Counts,
    pub(crate) faults: BTreeMap<String, u64>,
    /// Recordings before 0.1.4 have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) history: Option<History>,
}

/// The recording of a run.
#[derive(Clone, Debug)]
pub struct Recording {
    pub(crate) head: Head,
    pub(crate) events: Vec<(f64, Event)>,
    pub(crate) tail: Tail,
}

/// An error when a recording is read or written.
#[derive(Debug, thiserror::Error)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum RecordingError {
    /// The file cannot be read or written.
    #[error("{}: {}", .0.display(), .1)]
    File(PathBuf, std::io::Error),
    /// A line is invalid.
    #[error("{}: line {}: {}", .0.display(), .1, .2)]
    Line(PathBuf, usize, String),
}

#[derive(Serialize, Deserialize)]
struct At {
    at_ms: f64,
    #[serde(flatten)]
    event: Event,
}

impl Recording {
    /// Writes the recording to a file.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn write(&self, path: &Path) -> Result<(), RecordingError> {
        let failed = |error| RecordingError::File(path.into(), error);
        let mut file = BufWriter::new(std::fs::File::create(path).map_err(failed)?);
        writeln!(file, "{}", text(&self.head)).map_err(failed)?;
        for (at_ms, event) in &self.events {
            writeln!(file, "{}", text(&At { at_ms: *at_ms, event: event.clone() })).map_err(failed)?;
        }
        writeln!(file, "{}", text(&self.tail)).map_err(failed)?;
        file.flush().map_err(failed)
    }

    /// Reads a recording from a file.
    ///
    /// # Errors
    /// If the file cannot be read, or is not a recording.
    pub fn read(path: &Path) -> Result<Self, RecordingError> {
        let failed = |error| RecordingError::File(path.into(), error);
        let text = std::fs::File::open(path).and_then(crate::tools::text::read).map_err(failed)?;
        let lines: Vec<&str> = text.lines().collect();
        let strange =
            |index: usize, error: serde_json::Error| RecordingError::Line(path.into(), index + 1, error.to_string());
        let [first, between @ .., last] = lines.as_slice() else {
            return Err(RecordingError::Line(path.into(), lines.len(), "a recording has at least two lines".into()));
        };
        let head = serde_json::from_str(first).map_err(|error| strange(0, error))?;
        let tail = serde_json::from_str(last).map_err(|error| strange(lines.len() - 1, error))?;
        let events = between.iter().enumerate().map(|(index, line)| {
            let At { at_ms, event } = serde_json::from_str(line).map_err(|error| strange(index + 1, error))?;
            Ok((at_ms, event))
        });
        Ok(Self { head, events: events.collect::<Result<_, RecordingError>>()?, tail })
    }
}

fn text(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("a recording contains only string keys")
}

/// Records the events of a running world.
#[derive(Debug, Default)]
pub(crate) struct Recorder {
    events: Vec<(f64, Event)>,
    not_kept: u64,
    /// The number of nodes with each view, by digest, and the view of each node.
    views: BTreeMap<u128, usize>,
    held: BTreeMap<usize, u128>,
    by_id: BTreeMap<NodeId, usize>,
    /// Send times of packets in flight.
    sent: BTreeMap<PacketId, Instant>,
    /// The packet that is being handled.
    reading: Option<Delivery>,
    steps: VecDeque<Step>,
    violations: usize,
}

#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct PacketId {
    conn: u64,
    /// The receiving end.
    end: usize,
    number: u64,
}

/// Between which hosts a packet has travelled, and since when.
#[derive(Copy, Clone, Debug)]
struct Delivery {
    from: usize,
    to: usize,
    sent: Instant,
}

/// The longest time that a packet can be in flight, including the wait for a paused receiver.
const IN_FLIGHT_MAX: Duration = Duration::from_secs(30);

fn ms(at: Instant) -> f64 {
    (at.as_nanos() / 1_000) as f64 / 1_000.0
}

impl World {
    /// Starts recording. Call it before the run.
    pub fn record(&mut self) {
        self.recorder = Some(Box::default());
        self.keep_history();
        let end = self.plan.end() + crate::checks::recovery::SERVED;
        for sample in 1..=OWNER_SAMPLES {
            self.schedule(Instant::ORIGIN + end * sample / OWNER_SAMPLES, crate::world::WorldEvent::RecordOwners);
        }
    }

    /// Ends recording. Returns the result, or `None` if [`Self::record`] was not called.
    pub fn recording(&mut self) -> Option<Recording> {
        let recorder = self.recorder.take()?;
        let tail = Tail {
            verdict: self.verdict().name().into(),
            hash: self.trace.hash(),
            end_ms: self.now.as_millis(),
            zones: (0..self.hosts.len()).map(|host| self.network.zone(host)).collect(),
            events: self.trace.events,
            calls: self.ledger.calls(),
            not_kept: recorder.not_kept,
            node_seconds: self.node_seconds(),
            converged_ms: self.converged_after.map(|after| after.as_millis() as u64),
            agrees_within_ms: self.agrees_within().as_millis() as u64,
            panic: self.panic.clone(),
            history: self.history(),
            checks: self.findings.checks.clone(),
            faults: self.faults.iter().map(|(kind, count)| ((*kind).into(), *count)).collect(),
        };
        let head = Head { plan: self.plan.to_string(), seed: self.seed };
        Some(Recording { head, events: recorder.events, tail })
    }

    pub(crate) fn note(&mut self, event: impl FnOnce() -> Event) {
        if let Some(recorder) = &mut self.recorder {
            let event = event();
            for (node, what) in event.steps() {
                recorder.step(self.now, node, what);
            }
            recorder.keep(self.now, event);
        }
    }

    /// Records that the state of a node changed in the view of `by`.
    pub(crate) fn note_belief(&mut self, by: usize, id: NodeId, state: Believed) {
        if self.recorder.is_none() || self.hosts[by].home == Home::Foreign {
            return;
        }
        let Some(recorder) = &mut self.recorder else { return };
        let of = recorder.by_id.get(&id).copied().or_else(|| self.named.get(&id)?.first().copied());
        let Some(of) = of else { return };
        recorder.by_id.insert(id, of);
        let what = format!("believes n{} to be {state:?}", of + 1).to_lowercase();
        recorder.step(self.now, by, what);
        recorder.keep(self.now, Event::Belief { by, of, state });
    }

    /// Records the view of a host if it has changed, or that the host has none any more.
    pub(crate) fn note_view(&mut self, host: usize) {
        if self.hosts[host].home == Home::Foreign {
            // Views of another cluster are not counted.
            return;
        }
        let control = self.hosts[host].control.as_ref().filter(|control| control.membership().is_joined());
        let digest = control.map(|control| control.membership().roster().digest());
        let whole = self.hosts[host].whole.as_ref().filter(|whole| whole.view.has_joined());
        let digest = digest.or(whole.map(|whole| whole.view.digest()));
        let Some(recorder) = &mut self.recorder else { return };
        let before = match digest {
            Some(digest) => recorder.held.insert(host, digest),
            None => recorder.held.remove(&host),
        };
        if before == digest {
            return;
        }
        let count = recorder.views.len();
        if let Some(digest) = digest {
            *recorder.views.entry(digest).or_insert(0) += 1;
        }
        if let Some(before) = before {
            let held = recorder.views.entry(before).or_insert(1);
            *held -= 1;
            if *held == 0 {
                recorder.views.remove(&before);
            }
        }
        let now = recorder.views.len();
        if now != count {
            recorder.keep(self.now, Event::Views { count: now });
        }
    }

    pub(crate) fn record_owners(&mut self) {
        let arcs = 1_u64 << self.plan.world.arcs;
        let mut claims = vec![Vec::new(); ARCS as usize];
        for (index, host) in self.hosts.iter().enumerate().filter(|(_, host)| host.home == Home::Here) {
            let whole = host.whole.as_ref().map(|whole| &*whole.view);
            let Some(view) = host.app.as_ref().and_then(crate::world::calls::App::view).or(whole) else { continue };
            for (position, owners) in claims.iter_mut().enumerate() {
                let arc = swimring::ring::Arc((position as u64 * arcs / u64::from(ARCS)) as u32);
                if view.ring().owner_of_arc(arc) == Some(host.id) {
                    owners.push(index);
                }
            }
        }
        self.note(|| Event::Owners { claims });
    }

    /// Records that a packet was sent.
    pub(crate) fn note_sent(&mut self, conn: u64, end: usize, number: u64) {
        let now = self.now;
        if let Some(recorder) = &mut self.recorder {
            recorder.sent.insert(PacketId { conn, end, number }, now);
            if recorder.sent.len() > SEND_TIMES_MAX {
                // Lost packets are never read, so only their age tells that they can be forgotten.
                recorder.sent.retain(|_, sent| now.since(*sent) < IN_FLIGHT_MAX);
            }
        }
    }

    /// Records that `to` handles a packet from `from`.
    pub(crate) fn note_reading(&mut self, conn: u64, end: usize, number: u64, [from, to]: [usize; 2]) {
        if let Some(recorder) = &mut self.recorder {
            recorder.reading =
                recorder.sent.remove(&PacketId { conn, end, number }).map(|sent| Delivery { from, to, sent });
        }
    }

    /// Records that a host handles a message.
    pub(crate) fn note_message(&mut self, host: usize, kind: impl FnOnce() -> String) {
        if let Some(recorder) = &mut self.recorder {
            recorder.step(self.now, host, kind());
        }
    }

    /// Records the violations that the last event has caused, with the steps before them.
    pub(crate) fn note_violations(&mut self) {
        let Some(recorder) = &mut self.recorder else { return };
        recorder.reading = None;
        while let Some(violation) = self.findings.violations.get(recorder.violations).cloned() {
            recorder.violations += 1;
            let past = if recorder.violations <= EXPLAINED_VIOLATIONS_MAX {
                recorder.past(&violation.hosts, ms(self.now))
            } else {
                Vec::new()
            };
            recorder.events.push((ms(self.now), Event::Violation { violation, past }));
        }
    }
}

impl Recorder {
    fn keep(&mut self, now: Instant, event: Event) {
        let fits = match event {
            Event::Call { call, .. }
            | Event::Run { call, .. }
            | Event::Refused { call, .. }
            | Event::Outcome { call, .. } => call <= CALLS_MAX,
            _ => true,
        };
        if fits && self.events.len() < EVENTS_MAX {
            self.events.push((ms(now), event));
        } else {
            self.not_kept += 1;
        }
    }

    fn step(&mut self, now: Instant, node: usize, what: String) {
        let from = self.reading.filter(|packet| packet.to == node).map(|packet| (packet.from, ms(packet.sent)));
        self.steps.push_back(Step { at_ms: ms(now), node, what, from });
        if self.steps.len() > RECENT_STEPS_MAX {
            self.steps.pop_front();
        }
    }

    /// The latest steps that may have caused what these nodes did at `now`: their own, and those of other nodes before
    /// they sent a packet that these nodes handled.
    fn past(&self, nodes: &[usize], now: f64) -> Vec<Step> {
        let mut until: BTreeMap<usize, f64> = nodes.iter().map(|node| (*node, now)).collect();
        let mut past = Vec::new();
        for step in self.steps.iter().rev() {
            if past.len() >= EXPLANATION_STEPS_MAX {
                break;
            }
            if until.get(&step.node).is_some_and(|until| step.at_ms <= *until) {
                if let Some((from, sent)) = step.from {
                    let known = until.entry(from).or_insert(sent);
                    *known = known.max(sent);
                }
                past.push(step.clone());
            }
        }
        past.reverse();
        past
    }
}
