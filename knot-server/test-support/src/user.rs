//! A user of a cluster, who runs the `knot` command.

use std::{
    path::PathBuf,
    process::{Command, Output, Stdio},
    time::Duration,
};

use crate::{
    commands::{Words, describe, outcome, output_within},
    programs,
    wait::TIMEOUT,
};

/// The `knot` command with an API token. A fixture that dereferences to a user has these verbs too.
#[derive(Clone)]
pub struct User {
    /// The server that gets the requests, counted from 0.
    pub through: usize,
    pub token: String,
    /// The home directory. If it exists, `knot` sees its own writes through every server.
    pub home: PathBuf,
    /// The working directory, unless it is that of the test.
    pub directory: Option<PathBuf>,
    /// How long a command may take.
    pub limit: Duration,
    pub(crate) program: Option<PathBuf>,
    urls: Vec<String>,
}

impl User {
    pub(crate) fn new(urls: Vec<String>, through: usize, token: &str) -> Self {
        let (token, home) = (token.to_owned(), "/nonexistent".into());
        Self { through, token, home, directory: None, limit: TIMEOUT, program: None, urls }
    }

    /// Returns this user with a directory as both its home and its working directory.
    pub fn at_home(self, directory: impl Into<PathBuf>) -> Self {
        let home = directory.into();
        Self { directory: Some(home.clone()), home, ..self }
    }

    pub fn with_token(&self, token: &str) -> Self {
        Self { token: token.to_owned(), ..self.clone() }
    }

    /// Returns `knot` with these arguments, for a test that needs more than its output.
    pub fn command(&self, arguments: impl Words) -> Command {
        let mut knot =
            Command::new(self.program.clone().unwrap_or_else(|| programs::knot().into()));
        knot.env("KNOT_URL", &self.urls[self.through]).env("KNOT_TOKEN", &self.token);
        knot.env("HOME", &self.home).env_remove("XDG_CONFIG_HOME").stdin(Stdio::null());
        knot.args(arguments.words());
        if let Some(directory) = &self.directory {
            knot.current_dir(directory);
        }
        knot
    }

    /// Runs `knot`, whatever its exit status.
    pub fn output(&self, arguments: impl Words) -> Output {
        output_within(self.limit, &mut self.command(arguments))
    }

    /// Returns the stdout of `knot`, or all its output if it fails.
    pub fn try_knot(&self, arguments: impl Words) -> Result<String, String> {
        outcome(self.output(arguments))
    }

    /// Returns the stdout of `knot`, which must succeed.
    #[track_caller]
    pub fn knot(&self, arguments: impl Words) -> String {
        let words = arguments.words();
        let output = self.output(&words);
        assert!(output.status.success(), "knot {words:?}: {}", describe(&output));
        String::from_utf8(output.stdout).unwrap()
    }

    /// Returns the stderr of `knot`, which must fail.
    #[track_caller]
    pub fn refused(&self, arguments: impl Words) -> String {
        let words = arguments.words();
        let output = self.output(&words);
        assert!(!output.status.success(), "knot {words:?}: {}", describe(&output));
        String::from_utf8(output.stderr).unwrap()
    }

    /// Like [`User::try_knot`], for a script in a space.
    pub fn try_shell(&self, space: &str, script: &str) -> Result<String, String> {
        self.try_knot(&exec(space, script))
    }

    /// Like [`User::knot`], for a script in a space.
    #[track_caller]
    pub fn shell(&self, space: &str, script: &str) -> String {
        self.knot(&exec(space, script))
    }
}

/// Returns the arguments of `knot` that run a script in a space. The script ends at its first failure.
pub fn exec<'a>(space: &'a str, script: &'a str) -> [&'a str; 7] {
    ["space", "exec", space, "--", "sh", "-ec", script]
}
