//! Writes a node's events both to the log and to its journal, so that `swimring events` needs no `tracing` subscriber.

use std::fmt::{Display, Write};
use std::io::{self, Write as _};

use swimring_proto::member_report::EntryParts;
use swimring_proto::report::Entry;
use tracing::Level;
use tracing::subscriber::NoSubscriber;

use super::journal::Journal;

/// Where [`log_event!`](crate::log_event) writes besides the log. The default is nowhere, for a journal that is filled from the log.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct EventLog(Option<Journal>);

impl EventLog {
    pub fn writing_to(journal: Journal) -> Self {
        Self(Some(journal))
    }

    pub fn write(&self, level: Level, fill: &mut dyn FnMut(&mut Line)) {
        let Some(journal) = &self.0 else { return };
        let mut line = Line::default();
        fill(&mut line);
        line.write_to(journal, level);
    }
}

/// The parts of a log line.
#[doc(hidden)]
#[derive(Default)]
pub struct Line {
    entry: Entry,
    fields: Vec<(String, String)>,
}

impl Line {
    pub fn add(&mut self, name: &str, value: &dyn Display) {
        match name {
            "message" => self.entry.text = value.to_string(),
            "event" => self.entry.event = value.to_string(),
            // Details that only the log needs.
            "attempts" | "wait" | "wait_ms" => {}
            _ => {
                if ["name", "member", "seed", "address"].contains(&name) && self.entry.about.is_none() {
                    self.entry.about = Some(value.to_string());
                }
                self.fields.push((name.into(), value.to_string()));
            }
        }
    }

    /// Skips a line that is neither an event nor a warning.
    pub fn write_to(self, journal: &Journal, level: Level) {
        let Self { mut entry, fields } = self;
        let is_warning = level <= Level::WARN;
        if entry.event.is_empty() && !is_warning {
            return;
        }
        // `status` reports a dead member by itself, so the event is no further problem.
        entry.is_problem = is_warning && !entry.event.is_empty() && entry.event != "down";
        let message = entry.text.clone();
        if !fields.is_empty() {
            let listed = Vec::from_iter(fields.iter().map(|(name, value)| format!("{name} {value}")));
            _ = write!(entry.text, " ({})", listed.join(", "));
        }
        journal.note_with_parts(entry, EntryParts { message, fields });
    }
}

/// Like `tracing::event!`, and also writes to an [`EventLog`]: `log_event!(log, WARN, event = "down", %name, "a member is down")`.
///
/// The fields are evaluated twice. Those without `?` need `Display`.
#[doc(hidden)]
#[macro_export]
macro_rules! log_event {
    (@add $line:ident $name:ident = % $value:expr, $($rest:tt)+) => {
        $crate::log_event!(@add $line $name = $value, $($rest)+)
    };
    (@add $line:ident $name:ident = $value:expr, $($rest:tt)+) => {{
        $line.add(stringify!($name), &$value);
        $crate::log_event!(@add $line $($rest)+)
    }};
    (@add $line:ident $(%)? $name:ident, $($rest:tt)+) => {
        $crate::log_event!(@add $line $name = $name, $($rest)+)
    };
    (@add $line:ident ? $name:ident, $($rest:tt)+) => {
        $crate::log_event!(@add $line $name = format_args!("{:?}", $name), $($rest)+)
    };
    (@add $line:ident $($message:tt)+) => {
        $line.add("message", &format_args!($($message)+))
    };
    ($log:expr, $level:ident, $($fields:tt)+) => {{
        ::tracing::event!(::tracing::Level::$level, $($fields)+);
        $log.write(::tracing::Level::$level, &mut |line| $crate::log_event!(@add line $($fields)+));
    }};
}

/// Logs what the user has to see even in a program without a log, which gets it on standard error.
pub(crate) fn tell_user(text: &str) {
    tracing::info!("{text}");
    print_without_log(text);
}

/// Like `tell_user`, for a warning that also goes to the journal.
#[doc(hidden)]
pub fn warn_user(log: &EventLog, text: &str) {
    log_event!(log, WARN, "{text}");
    print_without_log(text);
}

fn print_without_log(text: &str) {
    if tracing::dispatcher::get_default(|subscriber| subscriber.is::<NoSubscriber>()) {
        // Unlike `eprintln!`, this does not panic if standard error is closed.
        _ = writeln!(io::stderr(), "swimring: {text}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_and_warnings_reach_the_journal_without_a_subscriber() {
        let journal = Journal::default();
        let log = EventLog::writing_to(journal.clone());
        let seed = "a:7946";
        let tried = [1, 2];
        log_event!(log, WARN, event = "seed_unknown", %seed, ?tried, attempts = 3, why = %"timeout", "cannot find {seed}");
        log_event!(log, INFO, seed, "neither an event nor a warning");
        log_event!(log, ERROR, "{} warning", "a plain");

        let [event, warning] = &*journal.after(0, 10) else { panic!("{journal:?}") };
        assert_eq!(event.text, "cannot find a:7946 (seed a:7946, tried [1, 2], why timeout)");
        assert_eq!(event.about.as_deref(), Some(seed));
        assert!(event.is_problem);
        assert_eq!(warning.text, "a plain warning");
        assert!(!warning.is_problem);
    }
}
