//! The tab with the backups of a space, and the files in one of them.

use axum::{
    extract::State,
    response::{IntoResponse as _, Redirect, Response},
};
use knot_api::{BackupDirectory, BackupEntry, BackupVersion, SpaceBackups};
use knot_core::{
    agent::files::Kind,
    model::{SystemVolume, Tree},
};
use knot_server_http::http::extract::{PathParam, QueryParams};
use knot_server_rules::spaces::backups::{
    LATEST, Readable, find_readable, open, volumes::replaceable,
};
use knot_server_state::{
    access::{Caller, permissions::SpaceAction},
    app::App,
    problem::{Code, Problem},
};
use knot_server_views::spaces::backups::{
    self,
    files::{self, FileQuery, escape, unescape},
};

use super::{SpaceVisit, Tab};
use knot_server_http::html::in_query;

/// The backups of a space.
#[derive(Clone, Debug, Default)]
pub struct BackupsTab {
    /// All backups.
    pub list: SpaceBackups,
    /// Whether the user may replace the space's files.
    pub may_replace: bool,
    /// The backup that the page shows instead of the list.
    pub opened: Option<OpenedBackup>,
    /// Why the page shows the list instead of a backup.
    pub problem: Option<String>,
}

/// A path in a backup.
#[derive(Clone, Debug)]
pub struct OpenedBackup {
    /// The id of the backup.
    pub id: String,
    /// The path, as the API takes it.
    pub path: String,
    /// The same in the space, unless only a service has it.
    pub in_space: Option<String>,
    /// The name and the path of each directory on the way, and of the entry itself.
    pub steps: Vec<(String, String)>,
    /// What is there.
    pub content: BackupContent,
}

/// The content of a backup at a path.
#[derive(Clone, Debug)]
pub enum BackupContent {
    /// The volumes, at the top.
    Parts(Vec<BackupPart>),
    /// A page of a directory.
    Directory(BackupDirectory),
    /// Any other entry, with the diff from today's version or why there is none, and all versions.
    File(BackupEntry, Result<String, String>, Vec<BackupVersion>),
}

/// A volume, a system or the home directory in a backup.
#[derive(Clone, Debug, Default)]
pub struct BackupPart {
    /// Its path in the backup.
    pub path: String,
    /// Its path in the space, or else its name.
    pub name: String,
    /// What it is, for users.
    pub what: String,
    /// The size of its files.
    pub size: u64,
    /// The field and the value of the request that restores it, if it can be restored alone.
    pub request: Option<(&'static str, String)>,
}

pub(crate) async fn list(State(app): State<App>, visit: SpaceVisit) -> Response {
    let tab = tab(&app, &visit);
    visit.show(&app, Ok(Tab::Backups(tab))).await
}

pub(crate) async fn one(
    State(app): State<App>,
    visit: SpaceVisit,
    PathParam((key, backup)): PathParam<(String, String)>,
    QueryParams(query): QueryParams<FileQuery>,
) -> Response {
    let caller = &visit.visitor.caller;
    let problem = match Box::pin(look_up(&app, caller, (&key, &backup), &query)).await {
        Ok(Outcome::Opened(opened)) => {
            let tab = BackupsTab { opened: Some(*opened), ..tab(&app, &visit) };
            return visit.show(&app, Ok(Tab::Backups(tab))).await;
        }
        Ok(Outcome::Earlier(id)) => {
            let (space, path) = (visit.space.id(), in_query(&query.path));
            let to = format!("/spaces/{space}/backups/{id}?path={path}");
            return Redirect::to(&to).into_response();
        }
        Err(problem) => problem,
    };
    if ![Code::NotFound, Code::BackupPending, Code::UpstreamFailed].contains(&problem.code) {
        return visit.show(&app, Err(problem)).await;
    }
    let tab = BackupsTab { problem: Some(problem.detail), ..tab(&app, &visit) };
    // With the status 404, the page's script would take the space for deleted.
    visit.show(&app, Ok(Tab::Backups(tab))).await
}

fn tab(app: &App, visit: &SpaceVisit) -> BackupsTab {
    let list = backups::show(app, &visit.visitor.caller, &visit.space);
    BackupsTab { list, may_replace: visit.may(SpaceAction::Volumes), ..BackupsTab::default() }
}

/// The result of the search for a path.
enum Outcome {
    Opened(Box<OpenedBackup>),
    /// The file was deleted, and the backup with this id is the last one that has it.
    Earlier(String),
}

async fn look_up(
    app: &App,
    caller: &Caller,
    (key, backup): (&str, &str),
    query: &FileQuery,
) -> Result<Outcome, Problem> {
    let typed = unescape(&query.path);
    let found = &find_readable(app, caller, key, backup, &typed).await?;
    let (reader, _slot) = open(app, caller, &found.snapshot.reference).await?;
    let entry = match reader.entry(&found.path).await.map_err(|error| found.problem(app, &error)) {
        Err(problem) if problem.code == Code::NotFound && backup == LATEST => {
            let versions = files::versions(app, caller, found, true, Some(reader)).await?;
            let last = versions.into_iter().next().map(|last| Outcome::Earlier(last.backup));
            let detail = format!("no backup has `{}`", query.path);
            return last.ok_or_else(|| Problem::new(Code::NotFound, detail));
        }
        entry => entry?,
    };
    let (parts, path) = (parts(app, found), escape(&found.path));
    let mut steps = Vec::new();
    for part in &parts {
        let Some(rest) =
            format!("{path}/").strip_prefix(&format!("{}/", part.path)).map(str::to_owned)
        else {
            continue;
        };
        let mut walked = part.path.clone();
        steps.push((part.name.clone(), walked.clone()));
        for name in rest.split_terminator('/') {
            walked = format!("{walked}/{name}");
            steps.push((name.to_owned(), walked.clone()));
        }
    }
    let content = match entry.kind {
        _ if steps.is_empty() => BackupContent::Parts(parts),
        Kind::Directory => {
            BackupContent::Directory(files::directory(app, found, &reader, query.offset).await?)
        }
        _ => {
            let changes = files::changes(app, found, reader.clone()).await;
            let versions = files::versions(app, caller, found, true, Some(reader)).await?;
            BackupContent::File(files::show(&entry), changes, versions)
        }
    };
    found.confirm(app, caller).await?;
    let (id, in_space) = (found.id.clone(), found.paths.shown(&found.place));
    Ok(Outcome::Opened(Box::new(OpenedBackup { id, path, in_space, steps, content })))
}

/// Returns the trees of a backup that have files of users.
fn parts(app: &App, Readable { space, snapshot, paths, .. }: &Readable) -> Vec<BackupPart> {
    let replaceable = replaceable(app, space);
    let part = |(path, size): (&String, &u64)| {
        let (tree, shown) = (path.parse::<Tree>().ok()?, paths.shown(path.as_bytes()));
        let volume = replaceable.iter().find(|one| one.tree(one.id()) == tree);
        let of_service = volume.filter(|one| shown.is_none() && !one.service.is_empty());
        let what = match &tree {
            Tree::Home => "Home directory".to_owned(),
            Tree::Attached(_) => "Attached volume".to_owned(),
            Tree::Volume(name) => match (SystemVolume::parse(name), of_service) {
                (Some(SystemVolume::Recipe), _) => return None,
                (Some(SystemVolume::Current("")), _) => "Changes to the system".to_owned(),
                (Some(SystemVolume::Current(of)), _) => format!("Changes to the system of {of}"),
                (Some(_), _) => "Changes to an earlier system".to_owned(),
                (None, Some(one)) => format!("Volume of the service {}", one.service),
                (None, None) if volume.is_none() => "Unused volume".to_owned(),
                (None, None) => format!("Volume {name}"),
            },
        };
        let request = match of_service {
            Some(one) => Some(("service", one.service.clone())),
            None => volume.map(|one| ("volumes", one.name.clone())),
        };
        let shown = shown.map(|at| if at == "/" { "/ (outside volumes)".to_owned() } else { at });
        let name = shown.unwrap_or_else(|| path.rsplit('/').next().unwrap_or(path).to_owned());
        Some(BackupPart { path: path.clone(), name, what, size: *size, request })
    };
    let mut parts = Vec::from_iter(snapshot.roots.iter().filter_map(part));
    parts.sort_by_key(|part| (part.request.is_none(), part.name.clone()));
    parts
}
