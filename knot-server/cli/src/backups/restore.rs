//! `knot backup restore`: brings back all files of a space, some of its volumes, or one path.

use clap::Args;
use knot_api::{Desired, RestoreBackup, Space, SpaceBackups, routes, short};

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

#[derive(Debug, Args)]
pub(crate) struct Restore {
    #[command(flatten)]
    from: Backup,
    /// File or directory to put back, such as src/main.rs; files that the backup lacks stay [default: replace all files]
    #[arg(group = "part")]
    path: Option<String>,
    /// Replace only this volume, and restart the space; OLD=NEW puts files that were set aside into another one; can be repeated
    #[arg(long = "volume", value_name = "NAME", group = "part")]
    volumes: Vec<String>,
    /// Replace only the volumes of this service, and restart the space
    #[arg(long, value_name = "NAME", group = "part")]
    service: Option<String>,
    /// Start a new space with this name and the backup's files instead
    #[arg(long, value_name = "NAME", group = "part")]
    new: Option<String>,
    #[command(flatten)]
    wait: Wait,
}

pub(super) async fn run(
    context: &Context,
    client: &Client,
    options: Restore,
) -> Result<(), Failure> {
    let Restore { from, path, volumes, service, new, wait } = options;
    let mut from = from.resolve(context, client).await?;
    let before: Space = client.get(&routes::GET_SPACE.at([&from.space])).await?.value;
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
        ensure_running(context, client, before, Entry::Program).await?;
    }
    let request = RestoreBackup { name: new, path, volumes, service };
    let target = from.target(routes::RESTORE_BACKUP);
    let takes_back =
        request.name.is_none() && request.path.is_none() && is_set(client, &from).await;
    let space: ApiResponse<Space> = match request.name {
        Some(_) => create::space(client, &target, &request, None).await?,
        None => client.transfer(&target, &[], Body::Json(&request)).await?,
    };
    let name = clean(&space.value.name);
    let undo = match takes_back {
        true => format!("To undo this, restore the replaced files from `knot backup ls {name}`\n"),
        false => undo(client, &from.space, &request).await.unwrap_or_default(),
    };
    if let Some(path) = &request.path {
        return context.output.show(&space.raw, |_| format!("Restored {}\n{undo}", clean(path)));
    }
    if context.shows_progress() {
        eprint!("{undo}");
    }
    if space.value.desired != Desired::Running {
        return context.output.show(&space.raw, |_| {
            format!("{name} gets the files at its next start: `knot space start {name}`\n")
        });
    }
    let progress = Progress::new(&name, context.shows_progress());
    wait_and_print(context, client, expectation, space, &wait, progress).await
}

/// Returns whether an id is that of files which were set aside.
async fn is_set(client: &Client, from: &Backup) -> bool {
    let list = client.get::<SpaceBackups>(&routes::LIST_BACKUPS.at([&from.space])).await;
    let all = list.map(|list| list.value.backups).unwrap_or_default();
    all.iter().any(|one| one.set_aside.is_some() && one.id.starts_with(&from.backup))
}

/// Returns the line that names the backup with the files from before the restore of a part.
async fn undo(client: &Client, space: &str, request: &RestoreBackup) -> Option<String> {
    if request.path.is_none() && request.service.is_none() && request.volumes.is_empty() {
        return None;
    }
    let list = client.get::<SpaceBackups>(&routes::LIST_BACKUPS.at([space])).await.ok()?;
    let mut all = list.value.backups.into_iter();
    let id = all.find(|one| ["before-restore", "requested"].contains(&&*one.reason))?.id;
    if let Some(path) = &request.path {
        // Nothing was replaced if the path did not exist.
        let before = Backup { space: space.to_owned(), backup: id.clone(), at: None };
        let found = before.versions(client, path).await.ok()?.value.versions;
        found.first().filter(|one| one.backup == id)?;
    }
    Some(format!("To undo this, restore the same with `--backup {}`\n", clean(&short(&id))))
}
