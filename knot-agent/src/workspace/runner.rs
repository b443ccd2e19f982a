//! Runs the programs of one step, and passes their output on.

use std::{collections::BTreeMap, path::Path, time::Duration};

use bytes::Bytes;
use knot_protocol::agent::{CommandSpec, Exit, excerpt, workspace::Lines};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, stderr},
    sync::mpsc,
    task::JoinHandle,
    time::timeout,
};

use crate::{
    family::Family,
    interpreter::program,
    output::Tail,
    process::{self, Process},
    reception::Audience,
    script::{Error, Shell},
};

/// How long to wait for the last output of a program, if background processes hold it open.
const OUTPUT_TIMEOUT: Duration = Duration::from_millis(100);
/// Maximum number of lines of output that a failure quotes.
const MAX_SUMMARY_LINES: usize = 5;
/// Maximum number of bytes that one read accepts.
const READ_SIZE: usize = 8 << 10;

/// Where the output of a step goes.
#[derive(Clone, Debug)]
pub(crate) enum Output {
    /// To the agent's log, with this text before each line.
    Log(String),
    /// To the log in the same way, and to the users who have attached.
    Shown(String, Audience),
    /// To the server of a builder.
    Server(mpsc::Sender<Bytes>),
}

/// Runs programs without input.
#[derive(Clone, Debug)]
pub(crate) struct Runner {
    pub(crate) shell: Shell,
    pub(crate) output: Output,
}

/// Programs that run in parallel.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Task<'a> {
    pub(crate) programs: &'a [Vec<String>],
    pub(crate) environment: &'a BTreeMap<String, String>,
    /// The working directory, if it is not that of terminals.
    pub(crate) directory: Option<&'a Path>,
    /// The time after which the programs are killed.
    pub(crate) limit: Duration,
}

impl<'a> Task<'a> {
    pub(crate) fn new(programs: &'a [Vec<String>], limit: Duration) -> Self {
        static NONE: BTreeMap<String, String> = BTreeMap::new();
        Self { programs, environment: &NONE, directory: None, limit }
    }
}

impl Runner {
    /// Waits for all programs, and returns the first failure. What they leave running keeps its output.
    pub(crate) async fn run(&self, task: Task<'_>) -> Result<(), Error> {
        self.shell.context.refresh_user().await;
        let (mut running, mut failure) = (Vec::new(), None);
        for words in task.programs.iter().filter(|words| !words.is_empty()) {
            let spec = CommandSpec {
                environment: task.environment.clone(),
                directory: task.directory.map(|path| path.display().to_string()),
                ..program(words)
            };
            match process::start(&spec, &self.shell.context, &self.shell.children) {
                Ok(Process { child, output, stderr, .. }) => {
                    let tail = Tail::default();
                    let outputs = stderr.into_iter().chain([output]);
                    let copies: Vec<_> = outputs.map(|from| self.copy(from, &tail)).collect();
                    running.push((child, copies, tail));
                }
                Err(error) => failure = failure.or(Some(Error::Start(error))),
            }
        }
        let ended = async {
            for (child, ..) in &mut running {
                child.ended().await;
            }
        };
        if timeout(task.limit, ended).await.is_err() {
            let mut family = Family::of(running.iter().map(|(child, ..)| child));
            family.hang_up(&self.shell).await;
            failure = Some(Error::TimedOut(task.limit, String::new()));
        }
        for (mut child, copies, tail) in running {
            for copy in copies {
                let _ = timeout(OUTPUT_TIMEOUT, copy).await;
            }
            if failure.is_none() {
                let exit = Some(child.ended().await).filter(|exit| *exit != Exit::Code(0));
                failure = exit.map(|exit| Error::Exit(exit, summary(&tail.bytes())));
            }
        }
        failure.map_or(Ok(()), Err)
    }

    /// Adds a line of the agent's own to the output.
    pub(crate) async fn say(&self, text: &str) {
        let line = std::io::Cursor::new(format!("{text}\n").into_bytes());
        let _ = self.copy(line, &Tail::default()).await;
    }

    fn copy(
        &self,
        mut from: impl AsyncRead + Send + Unpin + 'static,
        tail: &Tail,
    ) -> JoinHandle<()> {
        let (output, tail) = (self.output.clone(), tail.clone());
        tokio::spawn(async move {
            let (mut buffer, mut lines) = (vec![0; READ_SIZE], Lines::default());
            while let Ok(count @ 1..) = from.read(&mut buffer).await {
                let new = buffer.get(..count).unwrap_or_default();
                tail.push(new);
                match &output {
                    Output::Log(_) | Output::Shown(..) => log(&output, lines.push(new)).await,
                    // After the step, the output of background processes is discarded.
                    Output::Server(sender) => drop(sender.send(Bytes::copy_from_slice(new)).await),
                }
            }
            log(&output, Vec::from_iter(lines.finish())).await;
        })
    }
}

/// Returns the last lines of an output, or the advice of knot's credential program or git gate.
fn summary(output: &[u8]) -> String {
    let text = String::from_utf8_lossy(output);
    let lines =
        || text.lines().filter_map(|line| line.rsplit('\r').find(|part| !part.trim().is_empty()));
    if let Some(advice) =
        lines().rev().find_map(|line| line.trim_start_matches("remote: ").strip_prefix("knot: "))
    {
        return excerpt(advice.as_bytes());
    }
    let mut last: Vec<_> = lines().rev().take(MAX_SUMMARY_LINES).collect();
    last.reverse();
    excerpt(last.join(" ").as_bytes())
}

async fn log(output: &Output, lines: Vec<String>) {
    let (Output::Log(prefix) | Output::Shown(prefix, _)) = output else { return };
    let text: String =
        lines.iter().flat_map(|line| [prefix.as_str(), line.as_str(), "\n"]).collect();
    if let Output::Shown(_, audience) = output
        && !text.is_empty()
    {
        audience.send(Some(text.clone())).ok();
    }
    let mut log = stderr();
    if log.write_all(text.as_bytes()).await.and(log.flush().await).is_err() {
        tracing::debug!("cannot log the output of a step");
    }
}
