//! The `knot` command of the admin. `knot-server dev` changes its cluster only as a user would.

use std::{io, path::PathBuf, process::Stdio};

use knot_cli::{eprintln, println, with_colours_only};
use serde::de::DeserializeOwned;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    process::{Child, Command},
};

use super::{Up, UpServer, advice::Advice};

/// The beginning of the line with which `knot` reports a failure.
const FAILURE: &str = "knot: ";

/// Runs `knot` on the first server. Errors are the messages of its failures.
pub(super) struct Knot<'a> {
    program: PathBuf,
    pub(super) server: &'a UpServer,
    /// The admin's name.
    pub(super) user: &'a str,
    token: &'a str,
    advice: Advice,
}

impl<'a> Knot<'a> {
    pub(super) fn of(up: &'a Up) -> io::Result<Self> {
        let (Some(bin), Some(server)) = (&up.bin, up.servers.first()) else {
            return Err(io::Error::other("the `knot` command is missing"));
        };
        let (program, advice) = (bin.join("knot"), Advice::default());
        Ok(Self { program, server, user: &up.admin.user, token: &up.admin.token, advice })
    }

    /// Returns a command that is killed on drop.
    pub(super) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command.args(arguments).env("KNOT_URL", &self.server.http).env("KNOT_TOKEN", self.token);
        command.kill_on_drop(true);
        command
    }

    /// Runs a command silently, and returns its result.
    pub(super) async fn json<T: DeserializeOwned>(&self, arguments: &[&str]) -> Result<T, String> {
        self.json_with_input(arguments, "").await
    }

    /// Like [`Knot::json`], with a text on stdin.
    pub(super) async fn json_with_input<T: DeserializeOwned>(
        &self,
        arguments: &[&str],
        input: &str,
    ) -> Result<T, String> {
        let mut child = self.spawn(&[&["--json"], arguments].concat(), Stdio::piped())?;
        if let Some(mut stdin) = child.stdin.take() {
            // If the command has ended already, its message says why.
            stdin.write_all(input.as_bytes()).await.ok();
        }
        let output = child.wait_with_output().await.map_err(cannot_run)?;
        if !output.status.success() {
            let errors = String::from_utf8_lossy(&output.stderr);
            let why = errors.lines().rev().find_map(|line| line.strip_prefix(FAILURE));
            return Err(why.map_or_else(|| cannot_run(output.status), str::to_owned));
        }
        serde_json::from_slice(&output.stdout).map_err(cannot_run)
    }

    /// Runs a command, and shows its progress and its output.
    ///
    /// Its progress comes through a pipe, and so in whole lines, which other commands cannot overwrite.
    pub(super) async fn show(&self, arguments: &[&str]) -> Result<(), String> {
        let (mut child, mut why) = (self.spawn(arguments, Stdio::inherit())?, None);
        if let Some(errors) = child.stderr.take() {
            let mut lines = BufReader::new(errors).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                eprintln!("{}", self.advice.once(&line));
                why = line.strip_prefix(FAILURE).map(str::to_owned).or(why);
            }
        }
        let status = child.wait().await.map_err(cannot_run)?;
        if status.success() { Ok(()) } else { Err(why.unwrap_or_else(|| cannot_run(status))) }
    }

    /// Shows the log that a command prints, until it ends or fails.
    pub(super) async fn show_log(&self, arguments: &[&str]) {
        let mut command = self.command(arguments);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
        let Ok(mut child) = command.spawn() else { return };
        let Some(output) = child.stdout.take() else { return };
        let mut lines = BufReader::new(output).split(b'\n');
        while let Ok(Some(line)) = lines.next_segment().await {
            let line = with_colours_only(line.strip_suffix(b"\r").unwrap_or(&line));
            println!("{}", self.advice.once(&line));
        }
    }

    /// Starts a command in a process group of its own. Otherwise Ctrl-C would look like its failure.
    fn spawn(&self, arguments: &[&str], output: Stdio) -> Result<Child, String> {
        let mut command = self.command(arguments);
        command.stdin(Stdio::piped()).stdout(output).stderr(Stdio::piped()).process_group(0);
        command.spawn().map_err(cannot_run)
    }
}

fn cannot_run(why: impl std::fmt::Display) -> String {
    format!("the `knot` command has failed: {why}; try again")
}
