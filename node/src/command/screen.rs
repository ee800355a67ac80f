//! The progress of `swimring dev` and `swimring demo`: lines with their time, and on a terminal a last line that changes.
//! All goes to standard error, so that standard output has only results.

use std::io::{IsTerminal, Write};
use std::sync::Arc;
use std::time::Instant;

use swimring_runtime::lock::Lock;

#[derive(Clone)]
pub(super) struct Screen {
    begun: Instant,
    is_live: bool,
    /// The line that changes.
    last_line: Arc<Lock<String>>,
}

impl Screen {
    pub(super) fn new(is_json: bool) -> Self {
        let is_live = !is_json && std::io::stderr().is_terminal();
        Self { begun: Instant::now(), is_live, last_line: Arc::default() }
    }

    /// Whether there is a line that changes.
    pub(super) fn is_live(&self) -> bool {
        self.is_live
    }

    /// Prints a permanent line.
    pub(super) fn say(&self, text: &str) {
        let last_line = self.last_line.lock();
        let seconds = self.begun.elapsed().as_secs_f64();
        replace(&last_line, &format!("{seconds:>6.1} s  {text}\n{last_line}"));
    }

    /// Sets the line that changes.
    pub(super) fn show(&self, text: &str) {
        let mut last_line = self.last_line.lock();
        if self.is_live && *last_line != text {
            replace(&last_line, text);
            *last_line = text.into();
        }
    }

    pub(super) fn clear(&self) {
        self.show("");
    }
}

fn replace(last_line: &str, text: &str) {
    let wipe = if last_line.is_empty() { String::new() } else { format!("\r{}\r", " ".repeat(last_line.len())) };
    // If this fails, the output has no reader any more.
    _ = std::io::stderr().write_all((wipe + text).as_bytes());
}
