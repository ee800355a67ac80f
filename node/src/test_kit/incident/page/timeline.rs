//! The chart of the operations: for each node the outcomes of its callers, their waits, and whether it was ready.

use std::collections::BTreeMap;

use super::canvas::{Canvas, Layer, Look, Note};
use super::lanes::{self, Lane};
use crate::test_kit::incident::explanation::changes::LASTING_REASON;
use crate::test_kit::incident::explanation::{waits, wording};
use crate::test_kit::incident::history::{History, NodeState, Nodes, Operation, Process, Snapshot};

const LANE_HEIGHT: f64 = 20.0;
const STATE_HEIGHT: f64 = 5.0;
const COLUMNS: u32 = 100;
const TITLE: &str = "Faults and operations over time";

const READY: Look = Look { label: "ready", colour: "#2b7a4b" };
const NOT_READY: Look = Look { label: "not ready", colour: "#d2690f" };
const STALLED: Look = Look { label: "paused or stuck", colour: "#1b1f24" };
const DOWN: Look = Look { label: "not running", colour: "#d9dde3" };
const STATES: [Look; 4] = [READY, NOT_READY, STALLED, DOWN];

#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fate {
    Lost,
    Stale,
    Failed,
    /// It succeeded after a noticeable time.
    Waited,
    Succeeded,
}

impl Fate {
    /// `None` for what the impact does not count.
    pub(super) fn of(operation: &Operation) -> Option<Self> {
        match operation {
            Operation { lost_at: Some(_), .. } => Some(Self::Lost),
            Operation { is_probe: true, .. } => None,
            Operation { is_stale: true, .. } => Some(Self::Stale),
            _ if waits::wait_of(operation).is_some() => Some(Self::Waited),
            _ if operation.is_done() => Some(Self::Succeeded),
            _ => Some(Self::Failed),
        }
    }

    pub(super) fn look(self) -> Look {
        match self {
            Self::Succeeded => Look { label: "succeeded", colour: "#bfe0cd" },
            Self::Waited => Look { label: "succeeded after 0.5 s or more", colour: "#2f6fc4" },
            Self::Failed => Look { label: "failed", colour: "#c0392b" },
            Self::Stale => Look { label: "stale read", colour: "#f0c429" },
            Self::Lost => Look { label: "lost write", colour: "#5b2a86" },
        }
    }
}

fn look_of(state: &NodeState) -> Look {
    match state.process {
        Process::Paused | Process::Stuck => STALLED,
        Process::Spare | Process::Left | Process::Crashed => DOWN,
        Process::Running | Process::Leaving if state.is_ready => READY,
        Process::Running | Process::Leaving => NOT_READY,
    }
}

pub(super) fn section(history: &History) -> String {
    let mut section = format!("<h2>{TITLE}</h2>\n{}", chart(history, &lanes::overview(history)));
    if lanes::are_grouped(history) {
        section += &super::details("Each node", &chart(history, &lanes::of_each_node(history)));
    }
    section
}

fn chart(history: &History, lanes: &[Lane]) -> String {
    let mut canvas = Canvas::new(history);
    for Lane { label, nodes } in lanes {
        canvas.label(label);
        draw_operations(&mut canvas, history, nodes);
        draw_states(&mut canvas, history, nodes);
        canvas.notes(NOT_READY.colour, &reasons(history, nodes));
        canvas.notes(Fate::Waited.look().colour, &waiting(history, nodes));
        canvas.separator();
    }
    canvas.axis();
    canvas
        .legend("operations", &[Fate::Succeeded, Fate::Waited, Fate::Failed, Fate::Stale, Fate::Lost].map(Fate::look));
    if history.snapshots.iter().any(|snapshot| !snapshot.nodes.is_empty()) {
        canvas.legend("node (thin line)", &STATES);
    }
    canvas.into_svg(TITLE)
}

/// Each column shows the shares of the fates of the operations that began in it.
fn draw_operations(canvas: &mut Canvas, history: &History, nodes: &Nodes) {
    let width = canvas.end() / COLUMNS;
    let mut columns = BTreeMap::<u32, BTreeMap<Fate, u32>>::new();
    for operation in history.operations.iter().filter(|operation| nodes.contains(&operation.node)) {
        let Some(fate) = Fate::of(operation) else { continue };
        let column = operation.time.start.div_duration_f64(width) as u32;
        *columns.entry(column).or_default().entry(fate).or_default() += 1;
    }
    for (column, fates) in columns {
        let period = width * column..width * (column + 1);
        let all: u32 = fates.values().sum();
        let layers = fates.into_iter().map(|(fate, count)| Layer {
            colour: fate.look().colour,
            share: f64::from(count) / f64::from(all),
            title: format!("{}: {count} of {all} at {}", fate.look().label, wording::time(period.start)),
        });
        canvas.stack(&period, LANE_HEIGHT, layers);
    }
    canvas.advance(LANE_HEIGHT + 1.0);
}

/// The line of several nodes is divided by how many are in each state.
fn draw_states(canvas: &mut Canvas, history: &History, nodes: &Nodes) {
    let height = if nodes.len() == 1 { STATE_HEIGHT } else { 2.0 * STATE_HEIGHT };
    let counts_at = |snapshot: &Snapshot| {
        STATES.map(|look| states_of(snapshot, nodes).filter(|state| look_of(state) == look).count())
    };
    for (period, counts) in history.periods(counts_at) {
        let layers = STATES.into_iter().zip(counts).map(|(look, count)| Layer {
            colour: look.colour,
            share: count as f64 / nodes.len() as f64,
            title: format!("{}: {count} of {}, {}", look.label, nodes.len(), wording::period(&period)),
        });
        canvas.stack(&period, height, layers);
    }
    canvas.advance(height + 1.0);
}

fn states_of<'a>(snapshot: &'a Snapshot, nodes: &'a Nodes) -> impl Iterator<Item = &'a NodeState> {
    nodes.iter().filter_map(|node| snapshot.nodes.get(*node))
}

/// Why the first unready node of a lane was not ready, if that lasted.
fn reasons(history: &History, nodes: &Nodes) -> Vec<Note> {
    let reason_at = |snapshot: &Snapshot| {
        states_of(snapshot, nodes).filter(|state| look_of(state) == NOT_READY).find_map(|state| state.reason.clone())
    };
    let mut notes = Vec::new();
    for (time, code) in history.periods(reason_at) {
        if let Some(code) = code.filter(|_| time.start + LASTING_REASON <= time.end) {
            notes.push(Note { time, text: format!("not ready: {}", wording::reason(&code)) });
        }
    }
    notes
}

fn waiting(history: &History, nodes: &Nodes) -> Vec<Note> {
    let note_of = |waiting: waits::Waiting| Note {
        text: format!("{} waited up to {}", waiting.operations, wording::time(waiting.longest)),
        time: waiting.time,
    };
    waits::at(history, nodes).into_iter().map(note_of).collect()
}
