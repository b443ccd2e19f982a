//! Runs the template's scripts and its main command, and logs their output.

use std::{fmt, io, time::Duration};

use knot_protocol::agent::{CommandSpec, Exit, excerpt};
use tokio::{io::AsyncWrite, task::JoinHandle, time::timeout};
use tokio_util::sync::CancellationToken;

use crate::{
    children::{Child, Children, hang_up},
    family::Family,
    interpreter::Script,
    output::{Sink, Tail},
    process,
    program::CommandContext,
};

/// How long to wait for the last output of a script that has ended, if background processes hold it
/// open.
const OUTPUT_TIMEOUT: Duration = Duration::from_millis(100);

/// Runs scripts in the space.
#[derive(Clone, Debug)]
pub struct Shell {
    /// The base environment of every command in the space.
    pub context: CommandContext,
    /// All children of this process.
    pub children: Children,
}

/// A script failed.
#[derive(Debug)]
pub enum Error {
    /// It could not be started.
    Start(process::Error),
    /// It could not be stored for its interpreter.
    Store(io::Error),
    /// It failed with this status. The string is the end of its output.
    Exit(Exit, String),
    /// It exceeded this time limit and was killed. The string is the end of its output.
    TimedOut(Duration, String),
    /// The caller cancelled it.
    Cancelled,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let output = match self {
            Self::Start(error) => return error.fmt(f),
            Self::Store(error) => return write!(f, "cannot store it in a temporary file: {error}"),
            Self::Cancelled => return f.write_str("cancelled"),
            Self::Exit(Exit::Code(code), output) => {
                write!(f, "exited with status {code}")?;
                output
            }
            Self::Exit(Exit::Signal(signal), output) => {
                write!(f, "killed by signal {signal}")?;
                output
            }
            Self::TimedOut(limit, output) => {
                write!(f, "timed out after {} s", limit.as_secs())?;
                output
            }
        };
        if output.is_empty() { Ok(()) } else { write!(f, ": {output}") }
    }
}

impl std::error::Error for Error {}

impl Shell {
    /// Runs a script, and returns the end of its output; `log_output` also copies all output to the
    /// log. Programs that the script leaves running keep that output.
    ///
    /// The script's session is killed after `limit`. If `cancel` is cancelled, the script is
    /// left to the stop of the space.
    ///
    /// # Errors
    /// Fails if the script cannot be started, exits with another status than 0, exceeds the limit,
    /// or is cancelled.
    pub async fn run(
        &self,
        script: &str,
        limit: Duration,
        log_output: bool,
        cancel: &CancellationToken,
    ) -> Result<String, Error> {
        let sink = if log_output { Sink::Stderr } else { Sink::Nowhere };
        let tail = Tail::default();
        let finished = self.run_into(script, limit, sink, &tail);
        cancel.run_until_cancelled(finished).await.unwrap_or(Err(Error::Cancelled))
    }

    /// Like [`Shell::run`], and keeps the end of both outputs in `tail`.
    ///
    /// # Errors
    /// As for [`Shell::run`].
    pub async fn run_into(
        &self,
        script: &str,
        limit: Duration,
        sink: Sink,
        tail: &Tail,
    ) -> Result<String, Error> {
        let script = Script::new(script, &self.context).map_err(Error::Store)?;
        let mut job = self.start(&script.spec, sink, sink, tail)?;
        if timeout(limit, job.child.ended()).await.is_ok() {
            return job.finished().await;
        }
        Family::of([&job.child]).hang_up(self).await;
        Err(Error::TimedOut(limit, job.last_output().await))
    }

    /// Starts a command without input. The end of both outputs goes to `tail` too.
    ///
    /// # Errors
    /// Fails if the command cannot be started.
    pub fn start(
        &self,
        spec: &CommandSpec,
        stdout_sink: Sink,
        stderr_sink: Sink,
        tail: &Tail,
    ) -> Result<Job, Error> {
        self.start_with_input(spec, stdout_sink, stderr_sink, tail).map(|(job, _)| job)
    }

    /// Like [`Shell::start`], and also returns the command's input, which ends when it is dropped.
    pub(crate) fn start_with_input(
        &self,
        spec: &CommandSpec,
        stdout_sink: Sink,
        stderr_sink: Sink,
        tail: &Tail,
    ) -> Result<(Job, Box<dyn AsyncWrite + Send + Unpin>), Error> {
        let process::Process { child, input, output, stderr, .. } =
            process::start(spec, &self.context, &self.children).map_err(Error::Start)?;
        let (outputs, errors) = (self.children.outputs(), Tail::default());
        let mut copies = vec![outputs.copy(output, stdout_sink, vec![tail.clone()])];
        let tails = vec![tail.clone(), errors.clone()];
        copies.extend(stderr.map(|stderr| outputs.copy(stderr, stderr_sink, tails)));
        Ok((Job { child, copies, output: tail.clone(), errors }, input))
    }
}

/// A running script or main command. It keeps running if this is dropped.
#[derive(Debug)]
pub struct Job {
    child: Child,
    copies: Vec<JoinHandle<()>>,
    output: Tail,
    errors: Tail,
}

impl Job {
    /// Waits for the first process to exit, and returns the end of the output.
    ///
    /// # Errors
    /// Fails if the exit status is not 0.
    pub async fn finished(mut self) -> Result<String, Error> {
        match (self.child.ended().await, self.last_output().await) {
            (Exit::Code(0), output) => Ok(output),
            (exit, output) => Err(Error::Exit(exit, output)),
        }
    }

    /// Like [`Job::finished`], but ends the process group once `stop` is cancelled.
    pub(crate) async fn finished_or_stopped(
        mut self,
        stop: &CancellationToken,
    ) -> Result<String, Error> {
        if stop.run_until_cancelled(self.child.ended()).await.is_some() {
            return self.finished().await;
        }
        let group = self.child.group();
        hang_up(group).await;
        Err(Error::Cancelled)
    }

    /// Returns the end of stderr, or of stdout if there is none.
    async fn last_output(self) -> String {
        let copied = async {
            for copy in self.copies {
                // A task that panicked has nothing more to deliver.
                let _ = copy.await;
            }
        };
        let _ = timeout(OUTPUT_TIMEOUT, copied).await;
        let errors = Some(excerpt(&self.errors.bytes())).filter(|errors| !errors.is_empty());
        errors.unwrap_or_else(|| excerpt(&self.output.bytes()))
    }
}
