//! Progress of long commands: a line on the terminal, and a file from which the command can continue.

use std::collections::BTreeSet;
use std::io::{IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// How often the file is written and the line is drawn, in seconds.
const EVERY_S: f64 = 1.0;
/// The width of the progress bar in characters.
const WIDTH: usize = 24;

/// Why a command cannot read or write its progress file.
#[derive(Debug, thiserror::Error)]
pub enum ProgressError {
    /// The file cannot be read or written.
    #[error("{}: {}", .0.display(), .1)]
    File(PathBuf, std::io::Error),
    /// The file is no progress file of this command.
    #[error("{} is not a progress file of this command: {}", .0.display(), .1)]
    Strange(PathBuf, serde_json::Error),
    /// The file belongs to other plans or another experiment.
    #[error("{} holds the progress of {}; use another file", .0.display(), .1)]
    Other(PathBuf, String),
}

impl ProgressError {
    /// Reports that the results so far were printed, but the progress file could not be written.
    pub(crate) fn exit_code(&self) -> ExitCode {
        eprintln!("swimring-sim: stopped, because the progress file cannot be written: {self}");
        ExitCode::from(FAILED)
    }
}

/// The exit code if the code under test panicked or the simulator itself failed.
pub(crate) const FAILED: u8 = 4;

/// The results of a command so far.
#[derive(Serialize, Deserialize)]
pub(crate) struct Progress<T> {
    /// What the command runs. Results of different plans or experiments must not be added up.
    of: String,
    pub(crate) sum: T,
    /// The seeds, or other run numbers, that are done, as half-open ranges.
    done: Vec<(u64, u64)>,
}

impl<T: Default + Serialize + DeserializeOwned> Progress<T> {
    pub(crate) fn new(of: String) -> Self {
        Self { of, sum: T::default(), done: Vec::new() }
    }

    /// Reads the results of an earlier run from `path`. Without such a file the progress is empty.
    pub(crate) fn read(path: Option<&Path>, of: String) -> Result<Self, ProgressError> {
        let Some(path) = path else { return Ok(Self::new(of)) };
        let text = match std::fs::File::open(path).and_then(crate::tools::text::read) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Self::new(of)),
            Err(error) => return Err(ProgressError::File(path.into(), error)),
        };
        let held: Self = serde_json::from_str(&text).map_err(|error| ProgressError::Strange(path.into(), error))?;
        if held.of != of {
            return Err(ProgressError::Other(path.into(), held.of));
        }
        Ok(held)
    }

    /// Replaces the file as a whole, so that a crash leaves either the old or the new one.
    pub(crate) fn write(&self, path: Option<&Path>) -> Result<(), ProgressError> {
        let Some(path) = path else { return Ok(()) };
        let failed = |error| ProgressError::File(path.into(), error);
        let mut beside = path.as_os_str().to_owned();
        beside.push(".new");
        let text = serde_json::to_vec(self).expect("progress has only text keys");
        std::fs::write(&beside, text).map_err(failed)?;
        std::fs::rename(&beside, path).map_err(failed)
    }

    /// Calls `run` for each number that is not done yet, on `jobs` threads, and `add` for each result, with the seconds since the
    /// start. Writes the progress file about once a second, and at the end.
    ///
    /// # Errors
    /// If the file cannot be written. Then no further runs are started.
    #[expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "long commands show their own wall time")]
    pub(crate) fn go_through<O: Send>(
        &mut self,
        numbers: impl Iterator<Item = u64>,
        jobs: usize,
        kept_in: Option<&Path>,
        run: impl Fn(u64) -> O + Sync,
        mut add: impl FnMut(&mut T, u64, O, f64) -> Step,
    ) -> Result<(), ProgressError> {
        let started = std::time::Instant::now();
        let numbers: Vec<u64> = numbers.filter(|number| !self.is_done(*number)).collect();
        let mut line = Line::new();
        let mut done = 0;
        let mut kept = Ok(());
        crate::tools::parallel::each(&numbers, jobs, run, |number, outcome| {
            let now = started.elapsed().as_secs_f64();
            let step = add(&mut self.sum, number, outcome, now);
            self.finish(number);
            done += 1;
            if let Some(text) = step.say {
                line.clear();
                crate::say!("{text}");
            }
            if line.is_due(now) {
                line.draw(now, done, numbers.len(), &step.remark);
                kept = self.write(kept_in);
            }
            kept.is_ok() && !step.is_enough
        });
        line.clear();
        kept.and_then(|()| self.write(kept_in))
    }

    pub(crate) fn is_done(&self, seed: u64) -> bool {
        self.done.iter().any(|(from, to)| (*from..*to).contains(&seed))
    }

    pub(crate) fn finish(&mut self, seed: u64) {
        // Seeds are run nearly in order, so there are only few ranges.
        let mut seeds: BTreeSet<(u64, u64)> = self.done.drain(..).collect();
        seeds.insert((seed, seed + 1));
        for (from, to) in seeds {
            match self.done.last_mut() {
                Some(last) if last.1 == from => last.1 = to,
                _ => self.done.push((from, to)),
            }
        }
    }
}

/// What to do after one more run is done.
#[derive(Default)]
pub(crate) struct Step {
    /// A line to print.
    pub(crate) say: Option<String>,
    /// Text for the progress line.
    pub(crate) remark: String,
    /// Whether to start no further runs.
    pub(crate) is_enough: bool,
}

/// The progress line on the terminal. Draws nothing if standard error is no terminal.
pub(crate) struct Line {
    drawn_at: f64,
    on: bool,
}

impl Line {
    pub(crate) fn new() -> Self {
        Self { drawn_at: f64::NEG_INFINITY, on: std::io::stderr().is_terminal() }
    }

    /// Whether it is time to draw again, `now` seconds after the start.
    pub(crate) fn is_due(&mut self, now: f64) -> bool {
        let due = now - self.drawn_at >= EVERY_S;
        if due {
            self.drawn_at = now;
        }
        due
    }

    /// Draws the line: `done` of `all` runs took `now` seconds.
    pub(crate) fn draw(&self, now: f64, done: usize, all: usize, remark: &str) {
        if self.on && all > 0 {
            let full = WIDTH * done / all;
            let left = now / done.max(1) as f64 * (all - done) as f64;
            let bar = format!("{}{}", "█".repeat(full), "░".repeat(WIDTH - full));
            let text = format!("{bar} {done}/{all}, {remark}{left:.0} s left");
            _ = write!(std::io::stderr(), "\r\x1b[K{text}");
            _ = std::io::stderr().flush();
        }
    }

    /// Clears the line, so that other text can be printed.
    pub(crate) fn clear(&self) {
        if self.on {
            _ = write!(std::io::stderr(), "\r\x1b[K");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finished_seeds_are_merged_into_ranges() {
        let mut progress = Progress::<()>::new("pr".into());
        for seed in [3, 1, 2, 9, 0] {
            progress.finish(seed);
        }
        assert_eq!(progress.done, [(0, 4), (9, 10)]);
        assert!(progress.is_done(2) && progress.is_done(9) && !progress.is_done(4));
    }
}
