//! Runs the `swimring` command, and owns the processes that a test starts.

use std::ops::{Deref, DerefMut};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};

use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};

use super::{TIMEOUT, eventually, text};

/// The `swimring` program that was built with these tests.
pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_swimring");

/// The `swimring` command, without any `SWIMRING_` variable of the caller's environment.
pub(crate) fn swimring() -> Command {
    swimring_at(Path::new(PROGRAM))
}

pub(super) fn swimring_at(program: &Path) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("SWIMRING_")) {
        command.env_remove(name);
    }
    command.env_remove("XDG_RUNTIME_DIR");
    command
}

/// Runs `swimring` with these arguments and waits until it exits.
pub(crate) fn run(arguments: &[&str]) -> Output {
    swimring().args(arguments).stdin(Stdio::null()).output().expect("the command runs")
}

/// Runs a command to its end. Returns its exit code and everything that it has printed.
pub(crate) fn outcome(command: &mut Command) -> (Option<i32>, String) {
    let output = command.stdin(Stdio::null()).output().expect("the command runs");
    (output.status.code(), text(&output.stdout) + &text(&output.stderr))
}

/// Expects this exit code, and `cause` on stderr.
#[track_caller]
pub(crate) fn assert_fails(output: &Output, code: i32, cause: &str) {
    let message = text(&output.stderr);
    assert!(output.status.code() == Some(code) && message.contains(cause), "{cause}: {}: {message}", output.status);
}

/// A process that is killed at the end of the test.
pub(crate) struct Process(Child);

impl Process {
    pub(crate) fn spawn(command: &mut Command) -> Self {
        Self(command.spawn().unwrap_or_else(|problem| panic!("{:?}: {problem}", command.get_program())))
    }

    /// Sends a signal. After `STOP`, waits until the process is really stopped.
    pub(crate) fn signal(&self, signal: Signal) {
        let process = Pid::from_child(&self.0);
        kill_process(process, signal).expect("the process runs");
        if signal == Signal::STOP {
            waitpid(Some(process), WaitOptions::UNTRACED).expect("it is a child of this process");
        }
    }

    /// Waits until the process has exited, and returns its exit code.
    pub(crate) fn wait_for_exit(&mut self) -> Option<i32> {
        eventually("the process exits", TIMEOUT, || self.0.try_wait().ok().flatten()).code()
    }

    /// Stops the process gracefully, which has to succeed.
    pub(crate) fn stop(&mut self) {
        self.signal(Signal::TERM);
        assert_eq!(self.wait_for_exit(), Some(0));
    }
}

impl Deref for Process {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.0
    }
}

impl DerefMut for Process {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.0
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        _ = self.0.kill();
        _ = self.0.wait();
    }
}
