//! `knot space fetch`: fetches the commits of a space into the clone in the current directory.
//!
//! git runs the same command line again with `--upload-pack`, as its connection to the space. The space is a remote
//! that may be hostile: it chooses no name in the clone, git checks its objects, and nothing is checked out.
//!
//! The commits go to `refs/knot/NAME`, and replace an earlier fetch. Submodules and the files of
//! Git LFS are not fetched. Like any remote, the space learns the ids of the clone's recent
//! commits.
//!
//! The confined token of the space needs no right to push.

use std::{collections::BTreeMap, env, process::Stdio};

use knot_api::{Space, exec::Open, review::visible, routes};
use serde_json::json;
use tokio::{io::AsyncReadExt as _, process::Command};

use crate::client::ApiResponse;
use crate::context::Context;
use crate::exec;
use crate::failure::Failure;
use crate::lasting::Reconnect;
use crate::ssh_config::started_path;

/// Maximum size of git's messages, in bytes. The space can add to them.
const MAX_MESSAGES: u64 = 64 << 10;

pub(super) async fn run(
    context: &Context,
    name: &str,
    branch: Option<&str>,
) -> Result<(), Failure> {
    let space: ApiResponse<Space> = context.client()?.get(&routes::GET_SPACE.at([name])).await?;
    let source = branch.map_or_else(|| "HEAD".to_owned(), |branch| format!("refs/heads/{branch}"));
    let target = format!("knot/{}", space.value.name);
    let transport = transport().ok_or_else(|| {
        Failure::local("cannot pass this command to git: its path or the current directory is missing, or not UTF-8")
    })?;
    let failed = |error: std::io::Error| Failure::local(format!("cannot run git: {error}"));
    let mut git = Command::new("git")
        .args([
            "-c",
            "fetch.fsckObjects=true",
            "fetch",
            "--quiet",
            "--no-tags",
            "--no-recurse-submodules",
        ])
        .args(["--upload-pack", transport.as_str(), "."])
        .arg(format!("+{source}:refs/{target}"))
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(failed)?;
    let mut messages = Vec::new();
    if let Some(stderr) = git.stderr.take() {
        stderr.take(MAX_MESSAGES).read_to_end(&mut messages).await.map_err(failed)?;
    }
    let messages = visible(&String::from_utf8_lossy(&messages));
    if !git.wait().await.map_err(failed)?.success() {
        // Further lines only report the lost connection.
        let is_cause =
            |line: &&str| ["knot:", "fatal:", "error:"].iter().any(|mark| line.starts_with(mark));
        let cause = messages.lines().find(is_cause).unwrap_or(messages.trim());
        return Err(Failure::operation(format!("cannot fetch from {name}: {cause}")));
    }
    eprint!("{messages}");
    context.output.show(&json!({"ref": format!("refs/{target}")}), |_| {
        visible(&format!("Fetched {target}; read it with `git diff HEAD...{target}`\n"))
    })
}

/// Connects stdin and stdout to `git upload-pack` in the space.
pub(super) async fn upload_pack(context: &Context, name: &str) -> Result<(), Failure> {
    let script = r#"directory=$(git rev-parse --git-dir) && exec git upload-pack "$directory""#;
    let open = Open {
        command: ["sh", "-c", script].map(str::to_owned).into(),
        environment: BTreeMap::new(),
        directory: None,
        terminal: None,
        timeout: None,
    };
    match exec::run(context, name, None, open, Reconnect::default()).await? {
        0 => Ok(()),
        code => Err(Failure::operation(format!("git has ended with exit code {code} in {name}"))),
    }
}

/// Returns the shell command that repeats this one, with the same options. git appends a path.
fn transport() -> Option<String> {
    let directory = env::current_dir().ok()?;
    let program = started_path(&env::args_os().next()?, &env::var_os("PATH").unwrap_or_default());
    let mut line = format!("cd {} && exec", shlex::try_quote(directory.to_str()?).ok()?);
    for word in std::iter::once(program.into_os_string()).chain(env::args_os().skip(1)) {
        line = format!("{line} {}", shlex::try_quote(word.to_str()?).ok()?);
    }
    Some(line + " --upload-pack")
}
