//! `knot backup restore`: brings back all files of a space, some of its volumes, or one path.

use std::time::Duration;

use clap::Args;
use knot_api::{Desired, RestoreBackup, Space, UndoRestore, routes, short};

use super::{Backup, LATEST};
use crate::{
    client::{ApiResponse, Body, Client},
    context::Context,
    create,
    ensure_running::{Entry, ensure_running},
    failure::Failure,
    progress::Progress,
    spaces::{Wait, wait_and_print},
    text::clean,
    wait::{Expectation, Goal},
};

/// How often to ask again while files that were set aside wait for their backup.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub(crate) struct Restore {
    #[command(flatten)]
    from: Backup,
    /// File or directory to put back, such as src/main.rs; without --delete, files that the backup lacks stay [default: replace all files]
    #[arg(group = "part")]
    path: Option<String>,
    /// Also delete the files at PATH that the backup lacks
    #[arg(long, requires = "path", conflicts_with = "new")]
    delete: bool,
    /// Replace only this volume, and restart the space; OLD=NEW puts files that were set aside into another one; can be repeated
    #[arg(long = "volume", value_name = "NAME", group = "part")]
    volumes: Vec<String>,
    /// Replace only the volumes of this service, and restart the space
    #[arg(long, value_name = "NAME", group = "part")]
    service: Option<String>,
    /// Start a new space with this name and these files instead; for PATH, it gets the whole volume
    #[arg(long, value_name = "NAME")]
    new: Option<String>,
    #[command(flatten)]
    wait: Wait,
}

pub(super) async fn run(
    context: &Context,
    client: &Client,
    options: Restore,
) -> Result<(), Failure> {
    let Restore { from, path, delete, volumes, service, new, wait } = options;
    let mut from = from.resolve(context, client).await?;
    let before: Space = client.get(&routes::GET_SPACE.at([&from.space])).await?.value;
    let term = before.term;
    let expectation = match new {
        Some(_) => Expectation::new(Goal::Running, None),
        None => Expectation::new(Goal::Restarted, Some(&before)),
    };
    if let Some(path) = &path {
        // The newest backup lacks a file that was deleted.
        if from.backup == LATEST
            && let Some(last) = from.versions(client, path).await?.value.versions.first()
        {
            from.choose(context, &last.backup, &last.time);
        }
        if new.is_none() {
            ensure_running(context, client, before, Entry::Program).await?;
        }
    }
    let request = RestoreBackup { name: new, path, delete, volumes, service };
    let target = from.target(routes::RESTORE_BACKUP);
    let progress = Progress::new(&from.space, context.shows_progress());
    let space: ApiResponse<Space> = loop {
        let sent = match request.name {
            Some(_) => create::space(client, &target, &request, None).await,
            None => client.transfer(&target, &[], Body::Json(&request)).await,
        };
        let is_patient = wait.limit().is_some_and(|limit| progress.elapsed() < limit);
        match sent {
            Err(why) if why.has_code("backup_pending") && is_patient => {
                progress.report(&why.to_string())
            }
            sent => break sent?,
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    };
    drop(progress);
    let name = clean(&space.value.name);
    if let (Some(path), None) = (&request.path, &request.name) {
        for note in &space.value.effects {
            eprintln!("Note: {}", clean(note));
        }
        let undo = space.value.undo.as_ref().map(undoing).unwrap_or_default();
        return context.output.show(&space.raw, |_| format!("Restored {}\n{undo}", clean(path)));
    }
    if request.name.is_none() && context.shows_progress() {
        // Only a restore of all files begins a new term.
        let is_whole = space.value.term > term;
        eprintln!("{}", undoing_restart(&name, is_whole, &space.value.shares));
    }
    if space.value.desired != Desired::Running {
        return context.output.show(&space.raw, |_| {
            format!("{name} gets the files at its next start: `knot space start {name}`\n")
        });
    }
    let progress = Progress::new(&name, context.shows_progress());
    wait_and_print(context, client, expectation, space, &wait, progress).await
}

/// Returns the line that says how to undo the restore of a path.
fn undoing(undo: &UndoRestore) -> String {
    let (id, delete) = (clean(&short(&undo.backup)), if undo.delete { " --delete" } else { "" });
    format!("To undo this, restore the same with `--backup {id}{delete}`\n")
}

/// Returns the line that says how to undo any other restore. No guest may have the set with all files of a space.
fn undoing_restart(name: &str, is_whole: bool, shares: &[String]) -> String {
    let first = match is_whole && !shares.is_empty() {
        true => format!("end the shares with `knot space unshare {name} USER`, then "),
        false => String::new(),
    };
    format!("To undo this, {first}restore the replaced files from `knot backup ls {name}`")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_undoing_a_restore_of_all_files_needs_the_end_of_the_shares() {
        let shares = ["bert".to_owned()];
        assert!(undoing_restart("app", true, &shares).contains("`knot space unshare app USER`"));
        let plain = "To undo this, restore the replaced files from `knot backup ls app`";
        assert_eq!(undoing_restart("app", false, &shares), plain);
        assert_eq!(undoing_restart("app", true, &[]), plain);
    }
}
