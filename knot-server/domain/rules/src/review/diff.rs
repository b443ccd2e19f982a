//! Asks a space for the changes in its checkout. The answer is the output of a program that may be hostile.
//!
//! git runs there with the filters that the checkout configures, so the space must be running.

use std::time::Duration;

use knot_core::{
    agent::{Command, CommandSpec, Exit, FromAgent, Job, Open},
    model::Space,
    replica::Doc,
    wire::{MAX_AGENT_FRAME, read_frame},
};
use knot_facts::mask::Mask;
use knot_server_state::{
    access::{self, Caller, Feature, Lookup},
    app::{App, agent_stream},
};
use tokio::time::timeout;

/// Maximum size of a diff, in bytes.
const MAX_DIFF: usize = 512 << 10;
/// The size from which further messages of git are dropped, in bytes.
const MAX_ERRORS: usize = 4 << 10;
const TIME_LIMIT: Duration = Duration::from_secs(10);

/// Prints the changes since the commit `$1`. It adds the untracked files to a copy of the index.
const SCRIPT: &str = r#"git() { command git -c core.fsmonitor= -c core.hooksPath=/dev/null -c core.quotePath=false "$@"; }
index=$(git rev-parse --git-path index)
copy=$(mktemp -d)
trap 'rm -rf "$copy"' EXIT
test ! -e "$index" || cp -p "$index" "$copy/index"
export GIT_INDEX_FILE="$copy/index"
git add --intent-to-add :/
git diff --no-color --no-ext-diff --no-textconv "$1" --"#;

/// Returns the diff against a commit, and the reason why it is missing or incomplete.
pub(super) async fn of(
    app: &App,
    caller: &Caller,
    space: &Doc<Space>,
    base: Option<&str>,
    mask: &Mask,
) -> (Option<String>, Option<String>) {
    let mut output = Vec::new();
    let ran = timeout(TIME_LIMIT, run(app, caller, space, base, &mut output)).await;
    let late = "the space has not sent the diff in time: try again, or use `knot space fetch`";
    let problem = ran.unwrap_or_else(|_| Err(late.to_owned())).err();
    if problem.is_some() {
        // The mask would miss a secret in an incomplete line.
        output.truncate(output.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1));
    }
    let diff = mask.text(&String::from_utf8_lossy(&output));
    match problem {
        None => (Some(diff), None),
        Some(why) => (Some(diff).filter(|diff| !diff.is_empty()), Some(mask.text(&why))),
    }
}

async fn run(
    app: &App,
    caller: &Caller,
    space: &Doc<Space>,
    base: Option<&str>,
    output: &mut Vec<u8>,
) -> Result<(), String> {
    let base = base.filter(|base| base.bytes().all(|byte| byte.is_ascii_hexdigit()));
    let base = base.ok_or(if space.confined_to.is_some() && space.repository.is_some() {
        "no starting commit is known: the clone is incomplete, or no server that stores the commit has answered; use `knot space fetch`"
    } else {
        "no starting commit is known: only a confined space with a repository has one"
    })?;
    if app.replica.get(space.id()).is_none() {
        return Err("the space was deleted: undelete it and start it to see the diff".to_owned());
    }
    Lookup::new(app).check_entry(caller, space).map_err(|problem| problem.detail)?;
    let allowed = access::check_feature(&app.replica, space, Feature::Exec).await;
    allowed.map_err(|disabled| disabled.to_string())?;
    let open = Open::Exec(CommandSpec {
        command: Command::Program(["sh", "-ec", SCRIPT, "sh", base].map(str::to_owned).into()),
        // An open page must not keep the space running.
        unattended: true,
        job: Some(Job::limited_to(TIME_LIMIT.as_secs())),
        ..CommandSpec::default()
    });
    let opened = agent_stream::open(&*app.reach, space.id(), &open).await;
    let (mut session, mut errors) = (opened.map_err(|error| error.to_string())?, Vec::<u8>::new());
    while output.len() <= MAX_DIFF {
        let frame: Option<FromAgent> =
            read_frame(&mut session.reader, MAX_AGENT_FRAME).await.ok().flatten();
        match frame.ok_or("lost the connection to the space's agent: try again")? {
            FromAgent::Stdout(data) => output.extend_from_slice(&data),
            FromAgent::Stderr(data) if errors.len() < MAX_ERRORS => errors.extend_from_slice(&data),
            FromAgent::Stderr(_) => {}
            FromAgent::Exit(Exit::Code(0)) => return Ok(()),
            FromAgent::Exit(_) => {
                return Err(format!(
                    "git has failed in the space: {}",
                    String::from_utf8_lossy(&errors).trim()
                ));
            }
            FromAgent::Failed(why) => return Err(why),
        }
    }
    Err("the diff is too long to show in full: use `knot space fetch`".to_owned())
}
