//! Passes log lines on to the node's journal, which other members can ask for. Does not depend on `--log`.

use std::fmt::Debug;

use swimring::Journal;
use swimring_runtime::telemetry::event_log::Line;
use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

/// A layer that writes to a journal.
pub(super) struct JournalLayer(pub(super) Journal);

impl<S: Subscriber> Layer<S> for JournalLayer {
    fn on_event(&self, event: &Event<'_>, _context: Context<'_, S>) {
        let mut line = Line::default();
        event.record(&mut Fields(&mut line));
        line.write_to(&self.0, *event.metadata().level());
    }
}

/// Adds the fields of an event to a line.
struct Fields<'a>(&'a mut Line);

impl Visit for Fields<'_> {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.0.add(field.name(), &value);
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.0.add(field.name(), &format_args!("{value:?}"));
    }
}
