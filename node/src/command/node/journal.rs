//! Passes log lines on to the node's journal, which other members can ask for. Does not depend on `--log`.

use std::fmt::{Debug, Write};

use swimring::Journal;
use swimring::proto::report::Entry;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

/// A layer that writes to a journal.
pub(super) struct JournalLayer(pub(super) Journal);

impl<S: Subscriber> Layer<S> for JournalLayer {
    fn on_event(&self, event: &Event<'_>, _context: Context<'_, S>) {
        let mut line = Line::default();
        event.record(&mut line);
        let Line { mut entry, fields } = line;
        let is_warning = *event.metadata().level() <= Level::WARN;
        if entry.event.is_empty() && !is_warning {
            return;
        }
        // `status` reports a dead member by itself, so the event is no further problem.
        entry.is_problem = is_warning && !entry.event.is_empty() && entry.event != "down";
        if !fields.is_empty() {
            _ = write!(entry.text, " ({})", fields.join(", "));
        }
        self.0.note(entry);
    }
}

/// The parts of a log line.
#[derive(Default)]
struct Line {
    entry: Entry,
    fields: Vec<String>,
}

impl Line {
    fn add(&mut self, name: &str, value: String) {
        match name {
            "message" => self.entry.text = value,
            "event" => self.entry.event = value,
            // Details that only the log needs.
            "attempts" | "wait" | "wait_ms" => {}
            _ => {
                if ["name", "member", "seed", "address"].contains(&name) && self.entry.about.is_none() {
                    self.entry.about = Some(value.clone());
                }
                self.fields.push(format!("{name} {value}"));
            }
        }
    }
}

impl Visit for Line {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(field.name(), value.to_owned());
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.add(field.name(), format!("{value:?}"));
    }
}
