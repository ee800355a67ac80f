//! Reads single keys from the terminal, and restores its mode afterwards.

use std::io::{self, IsTerminal, Read, stdin};

use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcgetpgrp, tcsetattr};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;

pub(super) struct Terminal {
    original: Termios,
    keys: mpsc::Receiver<u8>,
    /// After Ctrl-Z and `fg`, the terminal has the mode of the shell.
    continued: Signal,
}

impl Terminal {
    /// `None` if standard input is no terminal, or if this is a background job, which reading would stop.
    pub(super) fn open() -> io::Result<Option<Self>> {
        if !stdin().is_terminal() || is_in_background() {
            return Ok(None);
        }
        let continued = signal(SignalKind::from_raw(rustix::process::Signal::CONT.as_raw()))?;
        let (pressed, keys) = mpsc::channel(1);
        let terminal = Self { original: tcgetattr(stdin())?, keys, continued };
        terminal.read_single_keys()?;
        // A plain thread, because the runtime would wait for a blocking read that never ends.
        std::thread::spawn(move || {
            stdin().lock().bytes().map_while(Result::ok).try_for_each(|key| pressed.blocking_send(key))
        });
        Ok(Some(terminal))
    }

    /// `None` once the terminal is gone.
    pub(super) async fn next_key(&mut self) -> Option<u8> {
        loop {
            tokio::select! {
                key = self.keys.recv() => return key,
                _ = self.continued.recv() => self.read_single_keys().ok()?,
            }
        }
    }

    /// Ctrl-C remains a signal, and the output stays as it is.
    fn read_single_keys(&self) -> io::Result<()> {
        let mut mode = self.original.clone();
        mode.local_modes -= LocalModes::ICANON | LocalModes::ECHO;
        mode.special_codes[SpecialCodeIndex::VMIN] = 1;
        mode.special_codes[SpecialCodeIndex::VTIME] = 0;
        set_mode(&mode)
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // This fails only if the terminal is gone.
        _ = set_mode(&self.original);
    }
}

fn is_in_background() -> bool {
    tcgetpgrp(stdin()).is_ok_and(|foreground| foreground != rustix::process::getpgrp())
}

fn set_mode(mode: &Termios) -> io::Result<()> {
    if is_in_background() {
        return Ok(());
    }
    Ok(tcsetattr(stdin(), OptionalActions::Now, mode)?)
}
