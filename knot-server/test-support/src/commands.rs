//! Runs the programs of fixtures.

use std::{
    io::{Seek as _, Write as _},
    process::{Child, Command, Output},
};

use rustix::process::{Pid, Signal, kill_process};

/// Returns a command that runs `program` after `prefix`, which selects a network namespace or is empty.
pub(crate) fn on(prefix: &[String], program: &str) -> Command {
    let mut words = prefix.iter().map(String::as_str).chain([program]);
    let mut command = Command::new(words.next().unwrap());
    command.args(words);
    command
}

/// Runs a command that must succeed, with `input` on its stdin. Returns its stdout.
#[track_caller]
pub(crate) fn succeed(command: &mut Command, input: &[u8]) -> Vec<u8> {
    let output = with_input(command, input).output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

/// Gives a command its stdin as a file, so that neither side has to wait for the other.
pub(crate) fn with_input<'a>(command: &'a mut Command, input: &[u8]) -> &'a mut Command {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(input).unwrap();
    file.rewind().unwrap();
    command.stdin(file)
}

/// Returns the status and all output of a program, for a failed assertion.
pub fn describe(output: &Output) -> String {
    format!(
        "{}\n{}{}",
        output.status,
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    )
}

/// A program in the background, which is stopped on drop.
pub struct Process(pub Child);

impl Drop for Process {
    fn drop(&mut self) {
        // Not SIGINT: a shell that runs the tests in the background makes all their processes
        // ignore it.
        if let Ok(None) = self.0.try_wait() {
            kill_process(Pid::from_child(&self.0), Signal::TERM).ok();
        }
        self.0.wait().ok();
    }
}
