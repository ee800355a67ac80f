//! The charts of what each node believed about the others.

use super::canvas::{Canvas, Layer, Look};
use super::details;
use super::lanes::{self, Lane};
use crate::test_kit::incident::explanation::beliefs::{Tally, are_recorded};
use crate::test_kit::incident::explanation::{sides, wording};
use crate::test_kit::incident::history::{History, Nodes};

const TITLE: &str = "What the nodes believed about each other";
const ALIVE: Look = Look { label: "alive", colour: "#bfe0cd" };
const SUSPECT: Look = Look { label: "suspect", colour: "#f0a030" };
const ABSENT: Look = Look { label: "dead, ejected, left or not known yet", colour: "#59616d" };
const ROW_HEIGHT: f64 = 14.0;
/// Up to this size, one chart has a row for each pair of nodes.
const ONE_CHART_NODES_MAX: usize = 8;
/// Above this size, a row for each pair would make a page of many megabytes. The subjects are then grouped.
const PAIRS_NODES_MAX: usize = 64;

/// Nothing if the history has no beliefs.
pub(super) fn section(history: &History) -> String {
    if !are_recorded(history) || history.zones.len() < 2 {
        return String::new();
    }
    let sides = Vec::from_iter(sides::of(history).into_iter().map(|side| lane_of_side(history, side)));
    let caption = "Each row shows what the nodes of one side believed about those of another. Where they disagreed, \
                   the row is divided.";
    let overview = chart(history, &sides, &sides);
    let each_node = details("What each node believed about each other one", &of_each_node(history));
    format!("<h2>{TITLE}</h2>\n<p class=\"faint\">{caption}</p>\n{overview}{each_node}")
}

fn lane_of_side(history: &History, nodes: Nodes) -> Lane {
    Lane { label: wording::short_name(history, &nodes), nodes }
}

fn of_each_node(history: &History) -> String {
    let nodes = lanes::of_each_node(history);
    if nodes.len() <= ONE_CHART_NODES_MAX {
        return chart(history, &nodes, &nodes);
    }
    let groups = lanes::overview(history);
    let subjects = if nodes.len() <= PAIRS_NODES_MAX { &nodes } else { &groups };
    let chart_of =
        |observer: &Lane| details(&observer.label, &chart(history, std::slice::from_ref(observer), subjects));
    nodes.iter().map(chart_of).collect()
}

fn chart(history: &History, observers: &[Lane], subjects: &[Lane]) -> String {
    let mut canvas = Canvas::new(history);
    for observer in observers {
        canvas.subheading(&format!("as seen by {}", observer.label));
        for subject in subjects {
            let is_only_itself = subject.nodes.len() == 1 && subject.nodes == observer.nodes;
            if !is_only_itself {
                canvas.label(&subject.label);
                draw_row(&mut canvas, history, &observer.nodes, &subject.nodes);
            }
        }
        canvas.advance(4.0);
    }
    canvas.axis();
    // Histories began to have suspects together with sampled owners.
    if history.sampled_owners.is_empty() {
        canvas.legend("believed to be", &[Look { label: "alive or suspect", ..ALIVE }, ABSENT]);
    } else {
        canvas.legend("believed to be", &[ALIVE, SUSPECT, ABSENT]);
    }
    canvas.into_svg(TITLE)
}

fn draw_row(canvas: &mut Canvas, history: &History, observers: &Nodes, subjects: &Nodes) {
    for (period, tally) in history.periods(|snapshot| Tally::of(snapshot, observers, subjects)) {
        let pairs = tally.alive + tally.suspect + tally.absent;
        let layer = |look: Look, count: usize| {
            let how_many = if count == pairs { String::new() } else { format!(" in {count} of {pairs} pairs") };
            let title = format!("{}{how_many}, {}", look.label, wording::period(&period));
            Layer { colour: look.colour, share: count as f64 / pairs.max(1) as f64, title }
        };
        let layers = [layer(ABSENT, tally.absent), layer(SUSPECT, tally.suspect), layer(ALIVE, tally.alive)];
        canvas.stack(&period, ROW_HEIGHT, layers);
    }
    canvas.advance(ROW_HEIGHT + 2.0);
}
