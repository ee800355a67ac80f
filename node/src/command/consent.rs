//! Tells the operator what a command will discard, and asks in a terminal whether to continue.

use std::io::{self, IsTerminal, Write};

use clap::Args;

use super::cluster::plain;
use super::{Failure, REFUSED};

// No variable sets `--yes`: a forgotten one would turn off all questions.
#[derive(Args)]
pub(super) struct Consent {
    /// Do not ask before data is discarded; without a terminal, the command never asks
    #[arg(long, short)]
    yes: bool,
}

impl Consent {
    /// Whether a person sees the question and can answer it.
    pub(super) fn is_interactive(&self) -> bool {
        !self.yes && io::stdin().is_terminal() && io::stderr().is_terminal()
    }

    /// Prints the warning to standard error. Fails if the operator does not agree.
    pub(super) fn ask(&self, warning: &str) -> Result<(), Failure> {
        for line in warning.lines() {
            errln!("swimring: {}", plain(line));
        }
        if !self.is_interactive() || read_agreement().map_err(Failure::with(REFUSED))? {
            return Ok(());
        }
        Err(Failure(REFUSED, "cancelled; nothing was changed".into()))
    }
}

fn read_agreement() -> io::Result<bool> {
    write!(io::stderr(), "Continue? [y/N] ")?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    Ok(matches!(&*answer.trim().to_lowercase(), "y" | "yes"))
}
