//! `knot backup`: backs up the files of spaces, and gets them back.

mod remove;
mod restore;

use std::{
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use clap::{Args, Subcommand};
use jiff::{Timestamp, ZonedDateTime, tz::TimeZone};
use knot_api::routes::{self, Entry, Target};
use knot_api::{
    BackupDirectory, BackupEntry, BackupVersion, BackupVersions, Space, SpaceBackup, SpaceBackups,
    counted, short, size,
};
use reqwest::Response;
use serde_json::json;

use super::client::{ApiResponse, Client, EMPTY};
use super::context::Context;
use super::download::Download;
use super::failure::Failure;
use super::moment;
use super::progress::Progress;
use super::spaces::Wait;
use super::text::{Cell, Colour, clean, table};
use super::time::age;

/// How often to ask for the result of a backup.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The name for the newest backup.
const LATEST: &str = "latest";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Back up the home directory and the volumes of a space now
    Now {
        /// Name or id of the space
        space: String,
        #[command(flatten)]
        wait: Wait,
    },
    /// List the backups of a space and the files that it has set aside, or the versions of one of its files
    #[command(visible_alias = "list")]
    Ls {
        /// Name or id of the space
        space: String,
        /// File or directory, such as src/main.rs; lists only the backups in which it differs
        path: Option<String>,
    },
    /// List a directory in a backup
    Files {
        #[command(flatten)]
        from: Backup,
        /// Directory, such as src, /etc or volumes/data [default: the top of the backup]
        path: Option<String>,
    },
    /// Get one file out of a backup
    Get {
        #[command(flatten)]
        from: Backup,
        /// File, such as src/main.rs or /etc/motd
        path: String,
        /// New file to write, or - for stdout [default: the file's name]
        to: Option<PathBuf>,
    },
    /// Bring back all files of a space, a volume, or one file or directory; each restore can be undone
    Restore(restore::Restore),
    /// Permanently delete files that a space has set aside, or end the notice about newer work
    #[command(visible_alias = "delete")]
    Rm(remove::Remove),
}

/// Selects a backup.
#[derive(Debug, Args)]
pub(crate) struct Backup {
    /// Name or id of the space
    space: String,
    /// Id of the backup, or latest for the newest one; earlier ones supply the files that it could not read
    #[arg(long, short, visible_alias = "snapshot", value_name = "ID", default_value = LATEST)]
    backup: String,
    /// Use the last backup up to this local time, such as 14:00, yesterday, "2 hours ago" or "2027-01-08 14:00"
    #[arg(long, value_name = "TIME", conflicts_with = "backup")]
    at: Option<String>,
}

impl Backup {
    fn target(&self, entry: Entry<2>) -> Target {
        entry.at([&self.space, &self.backup])
    }

    /// Replaces a time by the id of its backup, and says which one that is.
    async fn resolve(mut self, context: &Context, client: &Client) -> Result<Self, Failure> {
        let Some(text) = self.at.take() else { return Ok(self) };
        let at = moment::parse(&text, &ZonedDateTime::now()).map_err(Failure::usage)?;
        let all: SpaceBackups = client.get(&routes::LIST_BACKUPS.at([&self.space])).await?.value;
        // Archived files are older than the time of their backup.
        let mut states = all.backups;
        states.retain(|one| one.reason != "archived" && one.set_aside.is_none());
        let is_in_time =
            |one: &&SpaceBackup| one.time.parse().is_ok_and(|time: Timestamp| time <= at);
        let found = states.iter().find(is_in_time).ok_or_else(|| {
            let oldest =
                states.last().map(|one| format!("; the oldest is of {}", local(&one.time)));
            let (space, at) = (clean(&self.space), local(&at.to_string()));
            Failure::operation(format!(
                "{space} has no backup up to {at}{}",
                oldest.unwrap_or_default()
            ))
        })?;
        self.choose(context, &found.id, &found.time);
        Ok(self)
    }

    fn choose(&mut self, context: &Context, id: &str, time: &str) {
        if context.shows_progress() {
            eprintln!("Using backup {} of {}", clean(&short(id)), local(time));
        }
        id.clone_into(&mut self.backup);
    }

    async fn versions(
        &self,
        client: &Client,
        path: &str,
    ) -> Result<ApiResponse<BackupVersions>, Failure> {
        let target = self.target(routes::LIST_VERSIONS);
        let response: ApiResponse<BackupVersions> =
            client.query(&target, &[("path", path)]).await?;
        if response.value.versions.is_empty() {
            let (space, path) = (clean(&self.space), clean(path));
            let hint = match path.starts_with('/') {
                true => "outside volumes, backups have only files that were changed",
                false => "a relative path begins where its terminals open",
            };
            return Err(Failure::operation(format!(
                "no backup of {space} has {path}: {hint}; see `knot backup files {space}`"
            )));
        }
        Ok(response)
    }
}

/// Returns a time of the API in this machine's zone, as `--at` takes it.
fn local(time: &str) -> String {
    let zoned = time.parse().map(|time: Timestamp| time.to_zoned_datetime(TimeZone::system()));
    zoned.map_or_else(|_| clean(time), |zoned| zoned.strftime("%F %T").to_string())
}

/// Runs a subcommand.
pub(crate) async fn run(context: &Context, command: Command) -> Result<(), Failure> {
    let client = context.client()?;
    match command {
        Command::Now { space, wait } => now(context, &client, &space, &wait).await,
        Command::Ls { space, path: None } => list(context, &client, &space).await,
        Command::Ls { space, path: Some(path) } => versions(context, &client, space, &path).await,
        Command::Files { from, path } => {
            let from = from.resolve(context, &client).await?;
            files(context, &client, from, &path.unwrap_or_default()).await
        }
        Command::Get { from, path, to } => {
            get(context, &client, &from.resolve(context, &client).await?, &path, to).await
        }
        Command::Restore(options) => restore::run(context, &client, options).await,
        Command::Rm(options) => remove::run(context, &client, options).await,
    }
}

async fn now(context: &Context, client: &Client, space: &str, wait: &Wait) -> Result<(), Failure> {
    let mut list: ApiResponse<SpaceBackups> =
        client.send(&routes::REQUEST_BACKUP.at([space]), EMPTY).await?;
    let hint = format!("see `knot backup ls {}`", clean(space));
    let Some(limit) = wait.limit() else {
        return context.output.show(&list.raw, |_| format!("Request accepted; {hint}\n"));
    };
    let progress = Progress::new(space, context.shows_progress());
    // A guest may not see the new backup.
    let earlier = if list.value.requested { list.value.backups.clone() } else { Vec::new() };
    while list.value.requested {
        if progress.elapsed() > limit {
            return Err(Failure::timed_out(format!("the backup has not ended yet: {hint}")));
        }
        progress.report(list.value.progress.as_deref().unwrap_or("waiting for its server"));
        tokio::time::sleep(POLL_INTERVAL).await;
        list = client.get(&routes::LIST_BACKUPS.at([space])).await?;
    }
    drop(progress);
    let SpaceBackups { backups, disabled, failure, .. } = list.value;
    if let Some(cause) = disabled.or(failure) {
        return Err(Failure::operation(format!("the backup failed: {cause}")));
    }
    let is_new = |backup: &SpaceBackup| earlier.iter().all(|one| one.id != backup.id);
    let backup = backups.into_iter().find(|backup| backup.reason == "requested" && is_new(backup));
    let Some(backup) = backup else {
        let own = client.get::<knot_api::User>(&routes::GET_ACCOUNT.at([])).await?.value;
        let shown = client.get::<Space>(&routes::GET_SPACE.at([space])).await?.value;
        if !shown.shares.contains(&own.name) {
            return Err(Failure::operation("the space has no files to back up"));
        }
        let text =
            "The backup has ended; it has files that are not for guests, so you do not see it\n";
        return context.output.show(&list.raw, |_| text.to_owned());
    };
    if !backup.complete {
        return Err(Failure::operation(incomplete(&backup)));
    }
    context.output.show(&json!(backup), |_| {
        let (id, all, added) = (clean(&short(&backup.id)), size(backup.size), size(backup.added));
        let place = if backup.keeper.is_none() { " to the store" } else { "" };
        format!(
            "Backup {id} is complete: {}, {all}; {added} added{place}\n",
            counted(backup.files, "file")
        )
    })
}

fn incomplete(backup: &SpaceBackup) -> String {
    let problems = match backup.problems.as_slice() {
        [] => "the space's users can see why".to_owned(),
        problems => problems.join("; "),
    };
    format!("backup {} is incomplete: {problems}", short(&backup.id))
}

async fn list(context: &Context, client: &Client, space: &str) -> Result<(), Failure> {
    let response: ApiResponse<SpaceBackups> = client.get(&routes::LIST_BACKUPS.at([space])).await?;
    let SpaceBackups { backups, disabled, progress, failure, .. } = response.value;
    let row = |backup: &SpaceBackup| {
        let state = match backup.complete {
            _ if backup.refusal.is_some() => Cell::coloured("unavailable", Some(Colour::Bad)),
            _ if backup.newer_work => Cell::coloured("newer work", Some(Colour::Busy)),
            _ if backup.set_aside.is_some() => "set aside".into(),
            true => "complete".into(),
            false => Cell::coloured("incomplete", Some(Colour::Bad)),
        };
        let (files, volumes) = match &backup.set_aside {
            Some(set) => (String::new(), set.names()),
            None => (backup.files.to_string(), String::new()),
        };
        [
            short(&backup.id).into(),
            local(&backup.time).into(),
            age(&backup.time, response.now).into(),
            backup.reason.as_str().into(),
            files.into(),
            backup.size_label().into(),
            state,
            backup.keeper.as_deref().unwrap_or("store").into(),
            backup.kept().into(),
            volumes.into(),
        ]
    };
    context.output.show(&response.raw, |colour| {
        let heading = [
            "ID", "TIME", "AGE", "REASON", "FILES", "SIZE", "STATE", "PLACE", "KEPT AS", "VOLUMES",
        ];
        let mut text = match backups.is_empty() {
            true => "The space has no backups that you can use\n".to_owned(),
            false => table(heading, backups.iter().map(row).collect(), colour),
        };
        let notes = backups.iter().filter(|backup| !backup.complete).map(incomplete);
        let mut refusals = Vec::from_iter(backups.iter().filter_map(|one| one.refusal.clone()));
        refusals.dedup();
        let notes = notes
            .chain(refusals)
            .chain(failure.map(|cause| format!("the last backup failed: {cause}")));
        let notes =
            notes.chain(progress.map(|progress| format!("a backup is running: {progress}")));
        text.extend(notes.chain(disabled).map(|note| format!("Note: {}\n", clean(&note))));
        text
    })
}

async fn versions(
    context: &Context,
    client: &Client,
    space: String,
    path: &str,
) -> Result<(), Failure> {
    let from = Backup { space, backup: LATEST.to_owned(), at: None };
    let response = from.versions(client, path).await?;
    let row = |BackupVersion { backup, time, entry }| {
        let (size, modified) = (entry.size.map(size), entry.modified.as_deref().map(local));
        [
            short(&backup),
            local(&time),
            age(&time, response.now),
            size.unwrap_or_default(),
            modified.unwrap_or_default(),
        ]
        .map(Cell::from)
    };
    let rows = response.value.versions.into_iter().map(row).collect();
    context.output.show(&response.raw, |colour| {
        table(["ID", "TIME", "AGE", "SIZE", "MODIFIED"], rows, colour)
    })
}

async fn files(
    context: &Context,
    client: &Client,
    mut from: Backup,
    path: &str,
) -> Result<(), Failure> {
    let (mut entries, mut next) = (Vec::new(), Some(0));
    while let Some(offset) = next {
        let query = [("path", path), ("offset", &offset.to_string())];
        let page: BackupDirectory =
            client.query(&from.target(routes::LIST_BACKUP_FILES), &query).await?.value;
        entries.extend(page.entries);
        (from.backup, next) = (page.backup, page.next);
    }
    let row = |entry: BackupEntry| {
        let name = match (entry.kind.as_str(), entry.target) {
            ("directory", _) => entry.name + "/",
            (_, Some(target)) => format!("{} -> {target}", entry.name),
            _ => entry.name,
        };
        [Some(name), entry.size.map(size), entry.modified.as_deref().map(local)]
            .map(|text| text.unwrap_or_default().into())
    };
    context.output.show(&json!({ "backup": from.backup, "entries": entries }), |colour| {
        table(["NAME", "SIZE", "MODIFIED"], entries.into_iter().map(row).collect(), colour)
    })
}

async fn get(
    context: &Context,
    client: &Client,
    from: &Backup,
    path: &str,
    to: Option<PathBuf>,
) -> Result<(), Failure> {
    let open =
        async || client.stream(&from.target(routes::DOWNLOAD_BACKUP_FILE), &[("path", path)]).await;
    let download = Download::open(client, open).await?;
    if to.as_deref() == Some(Path::new("-")) {
        return copy(download, io::stdout(), Progress::new(path, false)).await.map(drop);
    }
    let name = Path::new(path).file_name().unwrap_or_default();
    let to = to.map_or_else(|| name.into(), |to| if to.is_dir() { to.join(name) } else { to });
    let shown = clean(&to.to_string_lossy());
    let file = File::options().write(true).create_new(true).mode(0o600).open(&to);
    let file = file.map_err(|error| {
        Failure::local(format!("cannot create {shown}: {error}; name another file"))
    })?;
    let copied = copy(download, file, Progress::new(path, context.shows_progress())).await;
    let bytes = copied.inspect_err(|_| drop(fs::remove_file(&to)))?;
    let result = json!({ "file": shown, "size": bytes });
    context.output.show(&result, |_| format!("Wrote {shown} ({})\n", size(bytes)))
}

/// Writes a file, and returns its length.
async fn copy(
    mut from: Download<'_, impl AsyncFn() -> Result<Response, Failure>>,
    mut to: impl Write,
    progress: Progress,
) -> Result<u64, Failure> {
    let total = size(from.length().unwrap_or_default());
    let (mut copied, mut seconds) = (0, 0);
    while let Some(chunk) = from.chunk().await? {
        to.write_all(&chunk).and_then(|()| to.flush()).map_err(|error| Failure::output(&error))?;
        copied += chunk.len() as u64;
        if progress.elapsed().as_secs() > seconds {
            seconds = progress.elapsed().as_secs();
            progress.report(&format!("{} of {total}", size(copied)));
        }
    }
    Ok(copied)
}
