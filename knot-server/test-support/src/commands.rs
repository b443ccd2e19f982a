//! Runs the programs of fixtures.

use std::{
    io::{Seek as _, Write as _},
    process::{Child, Command, Output, Stdio},
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};

use crate::wait::{TIMEOUT, bounded_by};

/// The arguments of a command: a list, or a line that white space divides.
pub trait Words {
    fn words(&self) -> Vec<&str>;
}

impl Words for &str {
    fn words(&self) -> Vec<&str> {
        self.split_whitespace().collect()
    }
}

impl Words for &String {
    fn words(&self) -> Vec<&str> {
        self.split_whitespace().collect()
    }
}

impl Words for &[&str] {
    fn words(&self) -> Vec<&str> {
        self.to_vec()
    }
}

impl Words for &Vec<&str> {
    fn words(&self) -> Vec<&str> {
        self.to_vec()
    }
}

impl<const N: usize> Words for &[&str; N] {
    fn words(&self) -> Vec<&str> {
        self.to_vec()
    }
}

/// Runs a command for a limited time.
pub fn output(command: &mut Command) -> Output {
    output_within(TIMEOUT, command)
}

/// Like [`output`], for a command that may take longer.
pub fn output_within(limit: Duration, command: &mut Command) -> Output {
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    bounded_by(limit, child.id(), || child.wait_with_output()).unwrap()
}

/// Runs a command that must succeed in a limited time, and returns its stdout.
#[track_caller]
pub fn stdout(command: &mut Command) -> String {
    let output = output(command);
    assert!(output.status.success(), "{:?}: {}", command.get_args(), describe(&output));
    String::from_utf8(output.stdout).unwrap()
}

/// Returns the stdout of a command that must have succeeded.
#[track_caller]
pub fn succeeded(output: Output) -> String {
    assert!(output.status.success(), "{}", describe(&output));
    String::from_utf8(output.stdout).unwrap()
}

/// Returns the stdout of a command, or all its output if it has failed.
pub fn outcome(output: Output) -> Result<String, String> {
    let [out, errors] = [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
    if output.status.success() { Ok(out) } else { Err(out + &errors) }
}

/// Returns a command that runs `program` after `prefix`, which selects a network namespace or is empty.
pub fn on(prefix: &[String], program: &str) -> Command {
    let mut words = prefix.iter().map(String::as_str).chain([program]);
    let mut command = Command::new(words.next().unwrap());
    command.args(words);
    command
}

/// Runs a command that must succeed, with `input` on its stdin. Returns its stdout.
#[track_caller]
pub fn succeed(command: &mut Command, input: &[u8]) -> Vec<u8> {
    let output = with_input(command, input).output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

/// Gives a command its stdin as a file, so that neither side has to wait for the other.
pub fn with_input<'a>(command: &'a mut Command, input: &[u8]) -> &'a mut Command {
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
