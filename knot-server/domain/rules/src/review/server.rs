//! Compares a branch on this server, with the commits of its git host and the script `server.sh`.
//!
//! The machine's git does the work, because only git's own diff equals that of the owner's clone. The commits may be
//! hostile. So git checks nothing out, has limits, gets no token, and does not run as root.

use std::{
    env, io,
    os::unix::fs::chown,
    path::Path,
    process::{ExitStatus, Stdio},
    time::Duration,
};

use knot_api::review::ReviewChanges;
use knot_core::{
    id::Id,
    model::{Space, User},
    replica::Doc,
};
use knot_git_gate::Relay;
use knot_input::repository::Url;
use knot_server_state::app::{App, agent_stream::MAX_ERRORS};
use rustix::process::{Pid, Signal, geteuid, kill_process_group};
use tokio::{
    io::{AsyncReadExt as _, copy, sink},
    process::{Child, Command},
    sync::Semaphore,
    time::timeout,
};

use super::{
    output::Output,
    scratch::{self, STRANGER},
};

const SCRIPT: &str = concat!(include_str!("compare.sh"), include_str!("server.sh"));
/// How long one comparison may take, including the wait for its turn.
const TIME_LIMIT: Duration = Duration::from_secs(25);

/// Limits the number of comparisons that this process runs at once.
static TURNS: Semaphore = Semaphore::const_new(4);

/// A running script. Dropping it kills all of its programs.
struct Script(Child);

/// What merging a branch would change.
pub(super) struct Comparison {
    pub(super) changes: ReviewChanges,
    /// Whether the target has all changes of the branch.
    pub(super) is_merged: bool,
}

impl Comparison {
    /// Returns one that could not begin.
    pub(super) fn refused(why: String) -> Self {
        let changes = ReviewChanges { problem: Some(why), ..ReviewChanges::default() };
        Self { changes, is_merged: false }
    }
}

/// Returns what merging `commit` into `target` would change. Both are in the first repository.
pub(super) async fn compare(
    app: &App,
    space: &Doc<Space>,
    repositories: Vec<(Url, Id<User>)>,
    [commit, target]: [&str; 2],
    mut output: Output<'_>,
) -> Comparison {
    let mut late = "it is busy with other branches";
    let run = async {
        let failed = |error: io::Error| format!("running git has failed: {error}");
        let _turn = TURNS.acquire().await;
        late = "fetching the commits has taken too long";
        let relay = Relay::start(app.keys.keyring(), space, repositories).await.map_err(failed)?;
        let home = scratch::create().map_err(failed)?;
        let script = Script::start(home.path(), &relay, [commit, target]).map_err(failed)?;
        match script.read(&mut output).await.map_err(failed)? {
            (status, _) if status.success() => Ok(()),
            (_, errors) => Err(relay.failure().unwrap_or(errors)),
        }
    };
    let ran = timeout(TIME_LIMIT, run).await;
    let end = ran.unwrap_or_else(|_| Err(late.to_owned())).map_err(|why| {
        format!(
            "the server {} cannot compare the branch: {why}; try again, or use `knot space fetch`",
            app.name
        )
    });
    let is_merged = output.is_merged();
    Comparison { changes: ReviewChanges { is_from_host: true, ..output.finish(end) }, is_merged }
}

impl Script {
    fn start(home: &Path, relay: &Relay, commits: [&str; 2]) -> io::Result<Self> {
        let mut command = Command::new("/bin/sh");
        command
            .args(["-c", SCRIPT, "sh"])
            .arg(relay.url())
            .args(commits)
            .args(relay.repositories());
        command.env_clear().envs(env::var_os("PATH").map(|path| ("PATH", path))).env("HOME", home);
        // Other users can read arguments.
        command.env("GIT_CONFIG_PARAMETERS", format!("'http.extraHeader={}'", relay.header()));
        command.envs([("GIT_CONFIG_NOSYSTEM", "1"), ("GIT_ALLOW_PROTOCOL", "http")]);
        // The root of a user namespace may have no other user.
        if geteuid().is_root() && chown(home, Some(STRANGER), Some(STRANGER)).is_ok() {
            command.uid(STRANGER).gid(STRANGER);
        }
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.current_dir(home).process_group(0).spawn().map(Self)
    }

    /// Reads the diff. Returns the script's status, and its last message.
    async fn read(mut self, output: &mut Output<'_>) -> io::Result<(ExitStatus, String)> {
        let pipes = self.0.stdout.take().zip(self.0.stderr.take());
        let (mut stdout, mut stderr) = pipes.ok_or(io::ErrorKind::BrokenPipe)?;
        let (mut buffer, mut errors) = (vec![0; 64 << 10], Vec::new());
        let diff = async {
            loop {
                let count = stdout.read(&mut buffer).await?;
                let Some(bytes) = buffer.get(..count).filter(|_| count > 0) else { return Ok(()) };
                output.add(bytes).map_err(io::Error::other)?;
            }
        };
        let messages = async {
            (&mut stderr).take(MAX_ERRORS as u64).read_to_end(&mut errors).await?;
            copy(&mut stderr, &mut sink()).await
        };
        tokio::try_join!(diff, messages)?;
        let (status, errors) = (self.0.wait().await?, String::from_utf8_lossy(&errors));
        let last = errors.trim().lines().next_back();
        Ok((status, last.map_or_else(|| format!("git has ended with {status}"), str::to_owned)))
    }
}

impl Drop for Script {
    fn drop(&mut self) {
        // Until its end is read, no other process can have the id.
        if let Some(group) = self.0.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)) {
            kill_process_group(group, Signal::KILL).ok();
        }
    }
}
