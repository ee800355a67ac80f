//! The chart of which share of the keys each node claimed, and of the keys that had several owners or none.

use std::time::Duration;

use super::canvas::{Canvas, Layer, Look};
use super::details;
use super::lanes::{self, Lane};
use crate::test_kit::incident::explanation::claims::{Claims, DisputeKind};
use crate::test_kit::incident::explanation::wording;
use crate::test_kit::incident::history::{History, Period};

const TITLE: &str = "Which share of the keys each node claimed";
const CAPTION: &str = "A node claims a key if it runs, is ready, and is the key's owner in its own ring. Services, \
                       routers and the front door follow that ring. In majority mode, values can fail over earlier.";
const ALONE: Look = Look { label: "by one node", colour: "#a9c7ec" };
const DOUBLED: Look = Look { label: "by two or more nodes at once", colour: "#f08c84" };
const UNCLAIMED: Look = Look { label: "by no node", colour: "#a3a9b3" };
const BACKGROUND: &str = "#f3f4f6";
const ROW_HEIGHT: f64 = 26.0;

/// What one row shows at one time, as shares of all keys.
#[derive(Copy, Clone, PartialEq, Default)]
struct Shares {
    alone: f64,
    doubled: f64,
    unclaimed: f64,
}

struct Row<'a> {
    label: &'a str,
    periods: Vec<(Period, Shares)>,
}

/// Nothing if the history has no sampled owners.
pub(super) fn section(history: &History) -> String {
    let claims = Claims::over_time(history);
    if claims.is_empty() {
        return String::new();
    }
    let overview = chart(history, &claims, &lanes::overview(history));
    let mut section = format!("<h2>{TITLE}</h2>\n<p class=\"faint\">{CAPTION}</p>\n{overview}");
    if lanes::are_grouped(history) {
        section += &details("Each node", &chart(history, &claims, &lanes::of_each_node(history)));
    }
    section
}

fn chart(history: &History, claims: &[(Period, Claims)], lanes: &[Lane]) -> String {
    let mut canvas = Canvas::new(history);
    let rows = Vec::from_iter(lanes.iter().map(|lane| Row::of_lane(claims, lane)));
    // The share of one node among many would be too thin to see.
    let largest = rows.iter().map(Row::largest_share).fold(f64::EPSILON, f64::max);
    for row in &rows {
        row.draw(&mut canvas, largest);
    }
    canvas.subheading("all keys");
    let doubled = |now: &Claims| Shares { doubled: now.disputed_share(DisputeKind::Doubled), ..Shares::default() };
    Row::new("claimed twice or more", claims, doubled).draw(&mut canvas, 1.0);
    let unclaimed =
        |now: &Claims| Shares { unclaimed: now.disputed_share(DisputeKind::Unclaimed), ..Shares::default() };
    Row::new("claimed by no node", claims, unclaimed).draw(&mut canvas, 1.0);
    canvas.axis();
    canvas.legend("claimed", &[ALONE, DOUBLED, UNCLAIMED]);
    canvas.into_svg(TITLE)
}

impl Shares {
    fn total(self) -> f64 {
        self.alone + self.doubled + self.unclaimed
    }
}

impl<'a> Row<'a> {
    /// Joins the periods in which the row stays the same.
    fn new(label: &'a str, claims: &[(Period, Claims)], shares_of: impl Fn(&Claims) -> Shares) -> Self {
        let mut periods: Vec<(Period, Shares)> = Vec::new();
        for (period, claims) in claims {
            let shares = shares_of(claims);
            match periods.last_mut() {
                Some((last, same)) if *same == shares => last.end = period.end,
                _ => periods.push((period.clone(), shares)),
            }
        }
        Self { label, periods }
    }

    fn of_lane(claims: &[(Period, Claims)], lane: &'a Lane) -> Self {
        Self::new(&lane.label, claims, |now| {
            let doubled = now.doubled_share_of(&lane.nodes);
            Shares { alone: now.share_of(&lane.nodes) - doubled, doubled, unclaimed: 0.0 }
        })
    }

    fn largest_share(&self) -> f64 {
        self.periods.iter().map(|(_, shares)| shares.total()).fold(0.0, f64::max)
    }

    /// `full` is the share that fills the height of the row.
    fn draw(&self, canvas: &mut Canvas, full: f64) {
        canvas.label(self.label);
        let background = Layer { colour: BACKGROUND, share: 1.0, title: self.label.into() };
        canvas.stack(&(Duration::ZERO..canvas.end()), ROW_HEIGHT, [background]);
        for (period, shares) in &self.periods {
            let layer = |look: Look, share: f64| Layer {
                colour: look.colour,
                share: share / full,
                title: format!("{} {}, {}", wording::percent(share), look.label, wording::period(period)),
            };
            let layers =
                [layer(ALONE, shares.alone), layer(DOUBLED, shares.doubled), layer(UNCLAIMED, shares.unclaimed)];
            canvas.stack(period, ROW_HEIGHT, layers);
            canvas.inscribe(period, &wording::percent(shares.total()));
        }
        canvas.advance(ROW_HEIGHT + 4.0);
    }
}
