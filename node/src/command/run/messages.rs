//! What `swimring run` says on standard error. A reader that has stopped must not keep it from supervising.

use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::JoinHandle;

use crate::command::write_with_timeout;

/// Further lines are dropped while so many wait for the reader.
const WAITING_MAX: usize = 10_000;

pub(super) struct Messages {
    lines: SyncSender<String>,
    printer: JoinHandle<()>,
}

impl Messages {
    pub(super) fn start() -> Self {
        let (lines, waiting) = sync_channel::<String>(WAITING_MAX);
        Self {
            lines,
            printer: std::thread::spawn(move || {
                for line in waiting {
                    errln!("{line}");
                }
            }),
        }
    }

    pub(super) fn say(&self, line: impl std::fmt::Display) {
        _ = self.lines.try_send(format!("swimring: {line}"));
    }

    /// Gives the reader a moment for the last lines.
    pub(super) fn finish(self) {
        drop(self.lines);
        write_with_timeout(|| drop(self.printer.join()));
    }
}
