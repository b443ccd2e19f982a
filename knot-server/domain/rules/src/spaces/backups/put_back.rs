//! Puts a file or a directory of a backup back into a running space. The agent writes it with the rights of a terminal,
//! and destroys only what a [`checkpoint`] has.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use knot_api::{UndoRestore, short};
use knot_backups::volumes::{Error, Today, gaps};
use knot_core::{
    agent::{
        Exit,
        files::{OWN_PROGRAM, PUT_BACK, SHOW_FILE},
    },
    generation::Generation,
    model::{Space, SystemVolume, Tree},
    replica::{Committed, Doc},
};
use knot_records::{Snapshot, SpaceStatus};
use knot_server_state::{
    access::{Caller, Feature},
    app::{
        App, ReachError,
        agent_stream::{self, RunError},
    },
    problem::{Code, Problem},
};

use super::{Readable, checkpoint, find_readable, open, paths::tree_of, problem};
use crate::spaces::{before_share, change, volumes::unused::is_unused};

/// Maximum size of a file that is compared with today's, and of any other output of the agent, in bytes.
pub const MAX_COMPARED: usize = 256 << 10;
/// The status with which an agent refuses an argument that it does not know.
const UNKNOWN_ARGUMENT: i32 = 2;
/// How long the agent may write files. A client waits for half an hour, and the checkpoint can take half of that.
const WRITE_LIMIT: Duration = Duration::from_secs(14 * 60);
/// How long a comparison waits for today's file.
const READ_LIMIT: Duration = Duration::from_secs(3);

/// The outcome of [`put_back`].
pub struct Done {
    /// The last edit of the space.
    pub request: Committed<Space>,
    /// The restore that undoes this one.
    pub undo: Option<UndoRestore>,
    /// A sentence about today's files that no backup has, if there are any.
    pub kept: Option<String>,
}

/// Replaces the files at a path by those of a backup. With `deletes`, also deletes those that the backup lacks.
pub async fn put_back(
    app: &App,
    caller: &Caller,
    (key, backup): (&str, &str),
    typed: &[u8],
    deletes: bool,
) -> Result<Done, Problem> {
    let found = find_readable(app, caller, key, backup, typed).await?;
    let Readable { space, snapshot, paths, path, place, .. } = &found;
    let refuse = |code, why: &str| {
        Problem::new(code, format!("cannot restore `{}`: {why}", String::from_utf8_lossy(typed)))
    };
    if deletes && !lists_all(snapshot, path) {
        let why = "the backup does not say which files existed there, as outside volumes; restore without --delete";
        return Err(refuse(Code::InvalidValue, why));
    }
    // The slot is free again during the checkpoint.
    let missing = {
        let (reader, _slot) = open(app, caller, &snapshot.reference).await?;
        match reader.entry(path).await {
            Ok(_) => None,
            Err(error @ Error::NotFound(..)) if deletes => Some(found.problem(app, &error)),
            Err(error) => return Err(found.problem(app, &error)),
        }
    };
    let check_guests = || {
        let now = app.replica.get(space.id()).unwrap_or_else(|| space.clone());
        let trees = tree_of(path).map(|tree| vec![tree]);
        before_share::check_trees(&now, snapshot, trees.as_deref()).map(|()| now.numbered_shares())
    };
    let (top, below) = paths
        .in_space(place)
        .ok_or_else(|| refuse(Code::InvalidValue, &why_not_mounted(app, space, place)))?;
    if gaps::has_gap_in(snapshot, path) {
        let why = "this backup could not read all of it; name a part of it, or another backup";
        return Err(refuse(Code::InvalidValue, why));
    }
    check_guests()?;
    let status = app.replica.record::<SpaceStatus>(space.id(), space.placement.server);
    if !status.is_some_and(|status| status.is_usable()) {
        return Err(refuse(Code::NotRunning, &ReachError::NotRunning.to_string()));
    }
    let work = async {
        let today = checkpoint::write(app, caller, space).await?;
        if gaps::has_gap_in(&today, place) {
            let why = "no backup can read all of today's files there; name a part of it";
            return Err(refuse(Code::InvalidValue, why));
        }
        if before_share::is_hidden(caller, space, &today) {
            let why = "you could not undo that, because guests get no backup of the space at present; ask its owner";
            return Err(refuse(Code::Forbidden, why));
        }
        let (newer, _slot) = open(app, caller, &today.reference).await?;
        let exists = newer.entry(place).await.is_ok();
        missing.filter(|_| !exists).map_or(Ok(()), Err)?;
        let reader = app.backups.open_after(&newer, &snapshot.reference).await;
        let reader = reader.map_err(|error| problem(app, &snapshot.reference, &error))?;
        let checked = check_guests()?;
        let mark = || {
            let checked = checked.clone();
            // The space runs, so its owner sees the files without a start.
            change(app, caller, space, move |edit| {
                Space::mark_restore(edit, Generation::default(), &checked);
            })
        };
        mark().await?;
        let replaced = Today { reader: newer, path: place.clone(), deletes };
        let archive = reader.pack(path.clone(), below, Some(replaced));
        let archive = archive.map_err(|error| found.problem(app, &error).detail).boxed();
        let mut output = Vec::new();
        let written = run(app, space, [PUT_BACK, top], WRITE_LIMIT, archive, &mut output).await;
        // A share may have followed the first mark, but not the files.
        let request = mark().await?;
        let kept = String::from_utf8_lossy(output.trim_ascii());
        let kept = (!kept.is_empty()).then(|| {
            format!("knot has kept these files, because no backup has their content: {kept:.2000}")
        });
        if let Err(why) = written {
            let (before, kept) = (short(&today.reference.id), kept.map(|kept| format!("; {kept}")));
            let why = format!(
                "{why}; if it has replaced other files, backup {before} has those{}",
                kept.unwrap_or_default()
            );
            return Err(refuse(Code::UpstreamFailed, &why));
        }
        let delete = lists_all(&today, place);
        let undo = (exists || delete).then_some(UndoRestore { backup: today.reference.id, delete });
        Ok(Done { request, undo, kept })
    };
    tokio::select! {
        done = work => done,
        _ = caller.access_lost(app, space.id(), Feature::Exec) => {
            Err(refuse(Code::Forbidden, "you no longer have access to the space"))
        }
    }
}

/// Returns why a path of a backup has no place in a space, and how to get its files.
fn why_not_mounted(app: &App, space: &Doc<Space>, path: &[u8]) -> String {
    let volume = tree_of(path).and_then(|tree| app.replica.get(tree.volume(space.id())));
    let (why, step) = match volume.filter(|one| SystemVolume::parse(&one.name).is_none()) {
        Some(one) if is_unused(app, &one) => (
            "this volume is unused",
            format!("restore its set with `--volume {}=NAME`, or ", one.name),
        ),
        Some(one) if !one.dropped && !one.service.is_empty() => (
            "only a service has this volume",
            format!("restore all of it with `--service {}`, or ", one.service),
        ),
        _ => ("the space has no place for it", String::new()),
    };
    format!("{why}; {step}download a file with `knot backup get`")
}

/// Returns whether a file at a path did not exist if a snapshot lacks it. Of a system, a snapshot has only the changes.
fn lists_all(snapshot: &Snapshot, path: &[u8]) -> bool {
    tree_of(path).is_some_and(|tree| {
        snapshot.roots.contains_key(&tree.to_string())
            && !matches!(&tree, Tree::Volume(name) if SystemVolume::parse(name).is_some())
    })
}

/// Returns today's content of a file that a backup has, or why it cannot be read. A deleted file is empty.
pub async fn read_today(app: &App, found: &Readable) -> Result<Vec<u8>, String> {
    let path = found.paths.shown(&found.place).ok_or("only a service has this file")?;
    let (input, mut output) = (stream::empty().boxed(), Vec::new());
    run(app, &found.space, [SHOW_FILE, &path], READ_LIMIT, input, &mut output).await?;
    Ok(output)
}

/// Runs the agent's own program in a space.
async fn run(
    app: &App,
    space: &Doc<Space>,
    [mode, path]: [&str; 2],
    limit: Duration,
    input: BoxStream<'_, Result<Bytes, String>>,
    output: &mut Vec<u8>,
) -> Result<(), String> {
    let words = Vec::from([OWN_PROGRAM, mode, path].map(str::to_owned));
    let ran = agent_stream::run(&*app.reach, space.id(), words, limit, input, |data| {
        output.extend_from_slice(data);
        (output.len() <= MAX_COMPARED)
            .then_some(())
            .ok_or_else(|| "today's file is too large".to_owned())
    });
    ran.await.map_err(|error| match error {
        RunError::Reach(error) => error.to_string(),
        RunError::Late => "the space's agent has not finished in time; try again".to_owned(),
        RunError::Exit(Exit::Code(UNKNOWN_ARGUMENT), _) => {
            "the agent is too old; upgrade the space's home, and restart the space".to_owned()
        }
        RunError::Exit(_, why) | RunError::Other(why) => format!("{why:.2000}"),
    })
}
