//! Runs git for a checkout, without prompts and with a time limit.

use std::{collections::BTreeMap, fs, os::unix::fs::MetadataExt as _, path::Path, time::Duration};

use knot_protocol::agent::{CommandSpec, Exit};
use rustix::process::{Signal, geteuid};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _},
    time::timeout,
};

use super::runner::{Runner, Task};
use crate::{
    credentials::git_gate,
    interpreter::program,
    output::Sink,
    process::{self, Process},
    script::Error,
    user::User,
};

/// How long each command of git may take.
pub(super) const LIMIT: Duration = Duration::from_secs(3_600);
/// The variable with which Git LFS leaves pointers in a checkout.
pub(super) const SKIP_SMUDGE: &str = "GIT_LFS_SKIP_SMUDGE";
/// How long a command that only reads the checkout may take.
const QUERY_LIMIT: Duration = Duration::from_secs(120);
/// Maximum size of its output, in bytes.
const MAX_OUTPUT: u64 = 64 << 20;

pub(super) struct Git {
    pub(super) runner: Runner,
    environment: BTreeMap<String, String>,
    limit: Duration,
}

/// Returns the user that must work in a checkout, if the agent is root and the checkout is another user's.
pub(crate) fn other_owner(checkout: &Path) -> Option<(u32, u32)> {
    let found = fs::symlink_metadata(checkout.join(".git")).ok()?;
    (geteuid().is_root() && found.uid() != 0).then(|| (found.uid(), found.gid()))
}

impl Git {
    /// `url` is the checkout's address. Only a repository on plain HTTP may name others there, unless
    /// the space uses the git gate, which git reaches with plain HTTP too.
    pub(super) fn new(runner: &Runner, url: &str, limit: Duration) -> Self {
        let git = Self { runner: runner.clone(), environment: BTreeMap::new(), limit };
        let needs_http = url.starts_with("http://") || git.is_switched_on(git_gate::VARIABLE);
        let protocols = if needs_http { "http:https:ssh" } else { "https:ssh" };
        // Files in Git LFS come in a step of their own, whose failure does not fail the clone.
        let environment =
            [("GIT_ALLOW_PROTOCOL", protocols), ("GIT_TERMINAL_PROMPT", "0"), (SKIP_SMUDGE, "1")];
        let environment = environment.map(|(name, value)| (name.to_owned(), value.to_owned()));
        Self { environment: environment.into(), ..git }
    }

    /// Runs git as the owner of an existing checkout, if it would otherwise run as root.
    pub(super) fn in_checkout(mut self, checkout: &Path) -> Self {
        let context = &mut self.runner.shell.context;
        if let (None, Some((uid, gid))) = (context.owner(), other_owner(checkout)) {
            *context = context.clone().with_user(Some(User { uid, gid }));
        }
        self
    }

    /// Runs a command, and passes its output on.
    pub(super) async fn run(&self, directory: &Path, arguments: &[&str]) -> Result<(), Error> {
        let words = ["git"].iter().chain(arguments).map(|word| (*word).to_owned());
        let (programs, directory) = ([words.collect()], Some(directory));
        let (environment, limit) = (&self.environment, self.limit);
        self.runner.run(Task { programs: &programs, environment, directory, limit }).await
    }

    /// Returns the output of a command that only reads; `None` if it fails, or prints too much.
    pub(super) async fn query(&self, directory: &Path, arguments: &[&str]) -> Option<String> {
        Some(self.read(directory, arguments, false).await?.0)
    }

    /// Like [`Git::query`], and also returns the command's stderr, in English.
    pub(super) async fn query_with_warnings(
        &self,
        directory: &Path,
        arguments: &[&str],
    ) -> Option<(String, String)> {
        self.read(directory, arguments, true).await
    }

    async fn read(
        &self,
        directory: &Path,
        arguments: &[&str],
        keeps_warnings: bool,
    ) -> Option<(String, String)> {
        let mut spec = CommandSpec {
            environment: self.environment.clone(),
            directory: Some(directory.display().to_string()),
            ..program(&[&["git"], arguments].concat())
        };
        if keeps_warnings {
            spec.environment.insert("LC_ALL".to_owned(), "C".to_owned());
        }
        let shell = &self.runner.shell;
        let Process { mut child, output, mut stderr, .. } =
            process::start(&spec, &shell.context, &shell.children).ok()?;
        if let Some(stderr) = stderr.take_if(|_| !keeps_warnings) {
            shell.children.outputs().copy(stderr, Sink::Nowhere, Vec::new());
        }
        let read = async {
            let (output, warnings) = tokio::join!(read_all(Some(output)), read_all(stderr));
            let texts = output.zip(warnings)?;
            (child.ended().await == Exit::Code(0)).then_some(texts)
        };
        let read = timeout(QUERY_LIMIT, read).await;
        read.inspect_err(|_| child.signal(Signal::KILL)).ok()?
    }

    /// Returns whether the image has a program.
    pub(super) fn has_program(&self, name: &str) -> bool {
        self.runner.shell.context.resolve(&program(&[name])).is_ok()
    }

    /// Returns whether the space's own variables set this one to true.
    pub(super) fn is_switched_on(&self, variable: &str) -> bool {
        let git = self.runner.shell.context.resolve(&program(&["git"]));
        let value =
            git.ok().and_then(|mut git| git.environment.remove(std::ffi::OsStr::new(variable)));
        value.is_some_and(|value| {
            ["1", "true", "on", "yes"].iter().any(|word| value.eq_ignore_ascii_case(word))
        })
    }
}

/// Reads an output, if there is one, to its end; `None` if it reaches [`MAX_OUTPUT`].
async fn read_all(output: Option<Box<dyn AsyncRead + Send + Unpin>>) -> Option<String> {
    let mut bytes = Vec::new();
    if let Some(output) = output {
        output.take(MAX_OUTPUT).read_to_end(&mut bytes).await.ok()?;
    }
    ((bytes.len() as u64) < MAX_OUTPUT).then(|| String::from_utf8_lossy(&bytes).into_owned())
}
