//! Draws charts as SVG. Each has the faults at its top and the same time axis, so that charts can be compared.

use std::cmp::Reverse;
use std::ops::Range;
use std::time::Duration;

use super::escape;
use crate::test_kit::incident::history::{History, Period};

const WIDTH: f64 = 1_100.0;
/// Room for the labels of the rows.
const LEFT: f64 = 190.0;
const RIGHT: f64 = WIDTH - 20.0;
const LETTER_WIDTH: f64 = 6.6;
const LINE_HEIGHT: f64 = 19.0;
const NOTE_HEIGHT: f64 = 14.0;
/// Shorter periods are drawn this wide, so that they remain visible.
const BAR_WIDTH_MIN: f64 = 1.5;
const FAULT_COLOUR: &str = "#c9bfa5";
const INK: &str = "#1b1f24";

#[derive(Copy, Clone, PartialEq)]
pub(super) struct Look {
    pub(super) label: &'static str,
    pub(super) colour: &'static str,
}

/// A part of a bar.
pub(super) struct Layer {
    pub(super) colour: &'static str,
    /// Of the height of the row, from 0 to 1.
    pub(super) share: f64,
    /// Shown under the pointer.
    pub(super) title: String,
}

/// A remark about a period.
pub(super) struct Note {
    pub(super) time: Period,
    pub(super) text: String,
}

/// Draws from the top down.
pub(super) struct Canvas {
    end: Duration,
    shapes: Vec<String>,
    y: f64,
}

impl Canvas {
    /// Begins a chart with a bar for each fault.
    pub(super) fn new(history: &History) -> Self {
        let mut canvas = Self { end: history.end.max(Duration::from_secs(1)), shapes: Vec::new(), y: 0.0 };
        for fault in history.steps.iter().filter(|step| step.is_fault) {
            for period in &fault.periods {
                canvas.bar(period, LINE_HEIGHT - 2.0, FAULT_COLOUR, &fault.text);
            }
            canvas.label(if fault.has_hit { "fault" } else { "hit nothing" });
            let start = fault.periods.first().map_or(LEFT, |first| canvas.x(first.start));
            canvas.text(fitted(start + 5.0, &fault.text), INK, &fault.text);
            canvas.advance(LINE_HEIGHT);
        }
        canvas.advance(5.0);
        canvas
    }

    /// The time at the right edge.
    pub(super) fn end(&self) -> Duration {
        self.end
    }

    pub(super) fn advance(&mut self, height: f64) {
        self.y += height;
    }

    /// Names the current row. A name that does not fit is shown in full under the pointer.
    pub(super) fn label(&mut self, label: &str) {
        let room = (LEFT / LETTER_WIDTH) as usize;
        if label.chars().count() <= room {
            return self.text(0.0, INK, label);
        }
        let beginning = escape(&String::from_iter(label.chars().take(room - 1)));
        let title = escape(label);
        self.shapes.push(format!(r#"<text y="{:.1}">{beginning}…<title>{title}</title></text>"#, self.y + 12.0));
    }

    /// A line of bold text above some rows.
    pub(super) fn subheading(&mut self, text: &str) {
        self.shapes.push(format!(r#"<text y="{:.1}" font-weight="bold">{}</text>"#, self.y + 13.0, escape(text)));
        self.advance(LINE_HEIGHT);
    }

    /// Writes into the current row, if the text fits into the period.
    pub(super) fn inscribe(&mut self, period: &Period, text: &str) {
        let x = self.x(period.start) + 4.0;
        if x + width_of(text) <= self.x(period.end) {
            self.text(x, INK, text);
        }
    }

    /// Piles up layers from the bottom of the current row.
    pub(super) fn stack(&mut self, period: &Period, height: f64, layers: impl IntoIterator<Item = Layer>) {
        let top = self.y;
        self.y += height;
        for layer in layers.into_iter().filter(|layer| layer.share > 0.0) {
            self.y -= height * layer.share;
            self.bar(period, height * layer.share, layer.colour, &layer.title);
        }
        self.y = top;
    }

    /// Adds a row that underlines the period of each note, unless there are none. Where texts would overlap, that of
    /// the longer period is written.
    pub(super) fn notes(&mut self, colour: &str, notes: &[Note]) {
        let mut longest_first = Vec::from_iter(notes);
        longest_first.sort_by_key(|note| Reverse(note.time.end.saturating_sub(note.time.start)));
        let mut taken: Vec<Range<f64>> = Vec::new();
        for note in longest_first {
            self.bar(&note.time, 3.0, colour, &note.text);
            let left = fitted(self.x(note.time.start), &note.text);
            let right = left + width_of(&note.text);
            if taken.iter().all(|other| right < other.start || other.end < left) {
                self.text(left, colour, &note.text);
                taken.push(left..right);
            }
        }
        if !notes.is_empty() {
            self.advance(NOTE_HEIGHT + 3.0);
        }
    }

    /// Draws a line between two lanes, so that it is clear to which one a note belongs.
    pub(super) fn separator(&mut self) {
        self.shapes.push(format!(r##"<path d="M0 {:.1}H{RIGHT}" stroke="#0002"/>"##, self.y + 3.0));
        self.advance(9.0);
    }

    /// Ends the rows with the time axis.
    pub(super) fn axis(&mut self) {
        let length = self.end.as_secs();
        let step = [1, 5, 10, 30, 60, 300, 1_800].into_iter().find(|step| length / step <= 14).unwrap_or(length / 10);
        for second in (0..=length).step_by(step as usize) {
            let x = self.x(Duration::from_secs(second));
            self.shapes.push(format!(r##"<path d="M{x:.1} 0V{:.1}" stroke="#0002"/>"##, self.y));
            let label = format!("{second} s");
            self.text(x - width_of(&label) / 2.0, INK, &label);
        }
        self.advance(1.3 * LINE_HEIGHT);
    }

    pub(super) fn legend(&mut self, subject: &str, looks: &[Look]) {
        self.label(subject);
        let mut x = LEFT;
        for look in looks {
            let square = format!(r#"x="{x:.1}" y="{:.1}" width="12" height="12""#, self.y + 1.0);
            self.shapes.push(format!(r#"<rect {square} fill="{}"/>"#, look.colour));
            self.text(x + 17.0, INK, look.label);
            x += width_of(look.label) + 45.0;
        }
        self.advance(LINE_HEIGHT);
    }

    /// `description` is for screen readers.
    pub(super) fn into_svg(self, description: &str) -> String {
        let label = escape(description);
        let style = r#"font-size="12" font-family="sans-serif" shape-rendering="crispEdges""#;
        let attributes = format!(r#"role="img" aria-label="{label}" {style}"#);
        format!("<svg viewBox=\"0 0 {WIDTH} {:.0}\" {attributes}>\n{}\n</svg>", self.y, self.shapes.join("\n"))
    }

    fn x(&self, time: Duration) -> f64 {
        LEFT + (RIGHT - LEFT) * time.min(self.end).div_duration_f64(self.end)
    }

    fn text(&mut self, x: f64, colour: &str, text: &str) {
        let y = self.y + 13.0;
        self.shapes.push(format!(r#"<text x="{x:.1}" y="{y:.1}" fill="{colour}">{}</text>"#, escape(text)));
    }

    fn bar(&mut self, period: &Period, height: f64, colour: &str, title: &str) {
        let x = self.x(period.start);
        let width = (self.x(period.end) - x).max(BAR_WIDTH_MIN);
        let place = format!(r#"x="{x:.1}" y="{:.1}" width="{width:.1}" height="{height:.1}""#, self.y);
        self.shapes.push(format!(r#"<rect {place} fill="{colour}"><title>{}</title></rect>"#, escape(title)));
    }
}

fn width_of(text: &str) -> f64 {
    LETTER_WIDTH * text.chars().count() as f64
}

/// Moves the beginning of a text to the left until its end is in the chart.
fn fitted(x: f64, text: &str) -> f64 {
    x.min(RIGHT - width_of(text)).max(LEFT)
}
