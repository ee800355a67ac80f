//! The picture of a history: a bar for each fault, and for each node its state and the outcomes of its callers.

use std::time::Duration;

use swimring_membership::ordered::{OrderedMap, sort_by_key};

use super::escape;
use crate::test_kit::incident::history::{History, NodeState, Nodes, Operation, Period, Process};

const WIDTH: f64 = 1_100.0;
/// Room for the labels of the lanes.
const LEFT: f64 = 130.0;
const RIGHT: f64 = WIDTH - 20.0;
const LETTER_WIDTH: f64 = 6.8;
const LINE_HEIGHT: f64 = 19.0;
const LANE_HEIGHT: f64 = 20.0;
const STATE_HEIGHT: f64 = 5.0;
const COLUMNS: u32 = 100;
/// Larger clusters get a lane for each zone.
const LANES_MAX: usize = 40;

#[derive(Copy, Clone, PartialEq)]
pub(super) struct Look {
    pub(super) label: &'static str,
    colour: &'static str,
}

const READY: Look = Look { label: "ready", colour: "#2b7a4b" };
const NOT_READY: Look = Look { label: "not ready", colour: "#e67e22" };
const STALLED: Look = Look { label: "paused or stuck", colour: "#1b1f24" };
const DOWN: Look = Look { label: "not running", colour: "#d9dde3" };
const FAULT_COLOUR: &str = "#b9cbe8";

#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fate {
    Lost,
    Stale,
    Failed,
    Succeeded,
}

impl Fate {
    /// `None` for what the impact does not count.
    pub(super) fn of(operation: &Operation) -> Option<Self> {
        match operation {
            Operation { lost_at: Some(_), .. } => Some(Self::Lost),
            Operation { is_probe: true, .. } => None,
            Operation { is_stale: true, .. } => Some(Self::Stale),
            _ if operation.is_done() => Some(Self::Succeeded),
            _ => Some(Self::Failed),
        }
    }

    pub(super) fn look(self) -> Look {
        match self {
            Self::Succeeded => Look { label: "succeeded", colour: "#bfe0cd" },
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

/// Draws from the top down.
struct Canvas<'a> {
    history: &'a History,
    end: Duration,
    shapes: Vec<String>,
    y: f64,
}

pub(super) fn draw(history: &History) -> String {
    let mut canvas = Canvas { history, end: history.end.max(Duration::from_secs(1)), shapes: Vec::new(), y: 0.0 };
    canvas.draw_faults();
    for (label, nodes) in lanes(history) {
        canvas.draw_lane(&label, &nodes);
    }
    canvas.draw_axis();
    canvas.draw_legend("operations", [Fate::Succeeded, Fate::Failed, Fate::Stale, Fate::Lost].map(Fate::look));
    if history.snapshots.iter().any(|snapshot| !snapshot.nodes.is_empty()) {
        canvas.draw_legend("node (thin line)", [READY, NOT_READY, STALLED, DOWN]);
    }
    let attributes =
        r#"role="img" aria-label="Faults and operations over time" font-size="13" font-family="sans-serif""#;
    format!("<svg viewBox=\"0 0 {WIDTH} {}\" {attributes}>\n{}\n</svg>", canvas.y, canvas.shapes.join("\n"))
}

/// The label and the nodes of each lane, by zone.
fn lanes(history: &History) -> Vec<(String, Nodes)> {
    let mut zones = OrderedMap::<_, Nodes>::new();
    for (node, zone) in history.zones.iter().enumerate() {
        zones.entry(zone.as_ref().map(|zone| format!(" in {zone}")).unwrap_or_default()).or_default().insert(node);
    }
    let mut zones = Vec::from_iter(zones);
    sort_by_key(&mut zones, |(_, nodes)| nodes.first().copied());
    if history.zones.len() > LANES_MAX {
        return zones.into_iter().map(|(place, nodes)| (format!("{} nodes{place}", nodes.len()), nodes)).collect();
    }
    zones
        .iter()
        .flat_map(|(place, nodes)| nodes.iter().map(move |node| (history.name(*node) + place, [*node].into())))
        .collect()
}

impl Canvas<'_> {
    fn x(&self, time: Duration) -> f64 {
        LEFT + (RIGHT - LEFT) * time.min(self.end).div_duration_f64(self.end)
    }

    fn text(&mut self, x: f64, text: &str) {
        self.shapes.push(format!(r#"<text x="{x:.1}" y="{:.1}">{}</text>"#, self.y + 13.0, escape(text)));
    }

    fn bar(&mut self, period: &Period, height: f64, colour: &str, title: &str) {
        let x = self.x(period.start);
        let width = (self.x(period.end) - x).max(2.0);
        let place = format!(r#"x="{x:.1}" y="{:.1}" width="{width:.1}" height="{height:.1}""#, self.y);
        self.shapes.push(format!(r#"<rect {place} fill="{colour}"><title>{}</title></rect>"#, escape(title)));
    }

    fn draw_faults(&mut self) {
        for fault in self.history.steps.iter().filter(|step| step.is_fault) {
            for period in &fault.periods {
                self.bar(period, LINE_HEIGHT - 2.0, FAULT_COLOUR, &fault.text);
            }
            self.text(0.0, if fault.has_hit { "fault" } else { "hit nothing" });
            let last_that_fits = (RIGHT - LETTER_WIDTH * fault.text.len() as f64).max(LEFT);
            self.text(last_that_fits.min(self.x(fault.periods[0].start) + 5.0), &fault.text);
            self.y += LINE_HEIGHT;
        }
        self.y += STATE_HEIGHT;
    }

    fn draw_lane(&mut self, label: &str, nodes: &Nodes) {
        self.text(0.0, label);
        self.draw_operations(nodes);
        self.y += LANE_HEIGHT + 1.0;
        let only = nodes.first().filter(|_| nodes.len() == 1);
        for (period, look) in self.history.periods(|snapshot| snapshot.nodes.get(*only?).map(look_of)) {
            if let Some(look) = look {
                self.bar(&period, STATE_HEIGHT, look.colour, look.label);
            }
        }
        self.y += 3.0 * STATE_HEIGHT;
    }

    /// Each column shows the shares of the fates of the operations that began in it.
    fn draw_operations(&mut self, nodes: &Nodes) {
        let width = self.end / COLUMNS;
        let mut columns = OrderedMap::<u32, OrderedMap<Fate, u32>>::new();
        for operation in self.history.operations.iter().filter(|operation| nodes.contains(&operation.node)) {
            let Some(fate) = Fate::of(operation) else { continue };
            let column = operation.time.start.div_duration_f64(width) as u32;
            *columns.entry(column).or_default().entry(fate).or_default() += 1;
        }
        let top = self.y;
        for (column, fates) in columns {
            let period = width * column..width * (column + 1);
            let all: u32 = fates.values().sum();
            for (fate, count) in fates {
                let height = LANE_HEIGHT * f64::from(count) / f64::from(all);
                let title = format!("{}: {count} of {all} at {:.1} s", fate.look().label, period.start.as_secs_f64());
                self.bar(&period, height, fate.look().colour, &title);
                self.y += height;
            }
            self.y = top;
        }
    }

    fn draw_axis(&mut self) {
        let length = self.end.as_secs();
        let step = [1, 5, 10, 30, 60, 300, 1_800].into_iter().find(|step| length / step <= 14).unwrap_or(length / 10);
        for second in (0..=length).step_by(step as usize) {
            let x = self.x(Duration::from_secs(second));
            self.shapes.push(format!(r##"<path d="M{x:.1} 0V{:.1}" stroke="#0002"/>"##, self.y));
            let label = format!("{second} s");
            self.text(x - LETTER_WIDTH * label.len() as f64 / 2.0, &label);
        }
        self.y += 1.5 * LINE_HEIGHT;
    }

    fn draw_legend(&mut self, subject: &str, looks: [Look; 4]) {
        self.text(0.0, subject);
        for (place, look) in (0..).zip(looks) {
            let x = LEFT + 150.0 * f64::from(place);
            self.shapes.push(format!(
                r#"<rect x="{x}" y="{:.1}" width="12" height="12" fill="{}"/>"#,
                self.y + 2.0,
                look.colour
            ));
            self.text(x + 17.0, look.label);
        }
        self.y += LINE_HEIGHT;
    }
}
