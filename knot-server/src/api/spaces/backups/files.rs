//! The files in a backup. Each server reads them from the backup store, without the space's home.

use std::sync::Arc;

use axum::{
    Json,
    body::Body,
    extract::State,
    http::header,
    response::{IntoResponse as _, Response},
};
use futures_util::StreamExt as _;
use knot_api::{BackupDirectory, BackupEntry};
use knot_backups::volumes::{self, Reader};
use knot_core::{
    agent::files::{Entry, Kind},
    clock::Timestamp,
    id::Id,
    model::{SnapshotRef, Space, User},
    replica::Doc,
};
use serde::Deserialize;
use utoipa::IntoParams;

use crate::{
    access::{self, Caller, Feature, Lookup},
    app::App,
    http::{
        causality::{WithToken, document_token},
        extract::{PathParam, QueryParams},
    },
    problem::{Code, Problem},
};

/// Maximum number of entries in a response.
const PAGE_SIZE: usize = 1_000;
/// Maximum number of backups that are open at once. Each has its repository's index in memory.
const MAX_OPEN: usize = 12;
/// Maximum number of those for one user.
const MAX_OPEN_PER_USER: usize = 3;

/// Selects a file or a page of a directory.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct FileQuery {
    /// Names as listings show them, joined by `/`: `home/notes.txt`, `volumes/data`.
    #[serde(default)]
    pub(crate) path: String,
    /// For a directory: the number of entries to skip.
    #[serde(default)]
    offset: usize,
}

/// Lists a directory in a backup.
#[utoipa::path(
    get, path = "/spaces/{space}/backups/{backup}/directory", tag = "spaces",
    responses((status = 200, body = BackupDirectory)),
    params(
        ("space" = String, Path, description = "The space's name or id."),
        ("backup" = String, Path, description = "The backup's id, its first digits, or `latest`."), FileQuery
    )
)]
pub(in crate::api) async fn list(
    State(app): State<App>,
    caller: Caller,
    PathParam((key, backup)): PathParam<(String, String)>,
    QueryParams(query): QueryParams<FileQuery>,
) -> Result<WithToken<Json<BackupDirectory>>, Problem> {
    let (space, directory) = directory(&app, &caller, &key, &backup, &query).await?;
    Ok(caller.answer(Json(directory), &document_token(&space)))
}

/// Downloads a file from a backup.
#[utoipa::path(
    get, path = "/spaces/{space}/backups/{backup}/file", tag = "spaces",
    responses((status = 200, body = String, content_type = "application/octet-stream")),
    params(
        ("space" = String, Path, description = "The space's name or id."),
        ("backup" = String, Path, description = "The backup's id, its first digits, or `latest`."), FileQuery
    )
)]
pub(in crate::api) async fn download(
    State(app): State<App>,
    caller: Caller,
    PathParam((key, backup)): PathParam<(String, String)>,
    QueryParams(FileQuery { path, .. }): QueryParams<FileQuery>,
) -> Result<Response, Problem> {
    let (space, snapshot) = find_readable(&app, &caller, &key, &backup).await?;
    let (reader, slot) = open(&app, &caller, &snapshot).await?;
    let (size, content) = reader.file(&unescape(&path)).await.map_err(problem)?;
    let name = path.rsplit('/').next().unwrap_or_default();
    let name: String = name.bytes().map(|byte| format!("%{byte:02X}")).collect();
    // The space chose the content, so no browser may render it or run it as a script.
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename*=UTF-8''{name}")),
        (header::CONTENT_SECURITY_POLICY, "sandbox; default-src 'none'".to_owned()),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff".to_owned()),
        (header::CACHE_CONTROL, "no-store".to_owned()),
        (header::CONTENT_LENGTH, size.to_string()),
    ];
    let revoked = async move {
        app.drain.run_until_cancelled(caller.access_revoked(&app, space.id())).await;
        drop(slot);
    };
    Ok((headers, Body::from_stream(content.take_until(revoked))).into_response())
}

/// Returns a space, and a page of a directory in one of its backups.
pub(crate) async fn directory(
    app: &App,
    caller: &Caller,
    key: &str,
    backup: &str,
    query: &FileQuery,
) -> Result<(Doc<Space>, BackupDirectory), Problem> {
    let (space, snapshot) = find_readable(app, caller, key, backup).await?;
    let (reader, _slot) = open(app, caller, &snapshot).await?;
    let all = reader.list(&unescape(&query.path)).await.map_err(problem)?;
    let next = Some(query.offset.saturating_add(PAGE_SIZE)).filter(|next| *next < all.len());
    let entries = all.iter().skip(query.offset).take(PAGE_SIZE).map(show).collect();
    Ok((space, BackupDirectory { backup: snapshot.id, entries, next }))
}

/// Finds a backup, if the caller could also copy files out of the running space.
async fn find_readable(
    app: &App,
    caller: &Caller,
    key: &str,
    backup: &str,
) -> Result<(Doc<Space>, SnapshotRef), Problem> {
    let space = Lookup::new(app).find_to_enter(caller, key)?;
    let allowed = access::check_feature(&app.replica, &space, Feature::Exec).await;
    allowed.map_err(|off| Problem::new(Code::Forbidden, off.to_string()))?;
    let snapshot = super::find(app, &space, backup)?;
    Ok((space, snapshot.reference))
}

/// Opens a backup. It counts towards the limits until the second value is dropped.
pub(super) async fn open(
    app: &App,
    caller: &Caller,
    snapshot: &SnapshotRef,
) -> Result<(Reader, Arc<Id<User>>), Problem> {
    let slot = Arc::new(caller.user);
    {
        let mut open = app.open_backups.lock();
        open.retain(|slot| Arc::strong_count(slot) > 1);
        let own = open.iter().filter(|other| **other == slot).count();
        if open.len() >= MAX_OPEN || own >= MAX_OPEN_PER_USER {
            let detail = "too many backups are being read: try again when a download has ended";
            return Err(Problem { retry_after: Some(1), ..Problem::new(Code::Busy, detail) });
        }
        open.push(Arc::clone(&slot));
    }
    Ok((app.backups.open(snapshot).await.map_err(problem)?, slot))
}

fn problem(error: volumes::Error) -> Problem {
    if let volumes::Error::NotFound(..) = error {
        let detail =
            format!("{error}: paths begin with `home` or `volumes`; see `knot backup files`");
        return Problem::new(Code::NotFound, detail);
    }
    tracing::error!(%error, "reading a backup failed");
    let detail =
        "cannot read the backup from the backup store: ask an admin to check the server's log";
    Problem::new(Code::UpstreamFailed, detail)
}

fn show(entry: &Entry) -> BackupEntry {
    let (kind, size, target) = match &entry.kind {
        Kind::Directory => ("directory", None, None),
        Kind::File { size } => ("file", Some(*size), None),
        Kind::Symlink { target } => ("symlink", None, Some(escape(target))),
        Kind::Fifo => ("fifo", None, None),
    };
    let seconds = entry.modified.0;
    let modified = (seconds != 0).then(|| Timestamp(seconds.saturating_mul(1_000)).to_string());
    BackupEntry { name: escape(&entry.path), kind: kind.to_owned(), size, target, modified }
}

fn escape(name: &[u8]) -> String {
    let hex = |byte: &u8| format!("\\x{byte:02x}");
    let mut text = String::new();
    for chunk in name.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character == '\\' || character.is_control() {
                true => text.extend(character.to_string().as_bytes().iter().map(hex)),
                false => text.push(character),
            }
        }
        text.extend(chunk.invalid().iter().map(hex));
    }
    text
}

fn unescape(path: &str) -> Vec<u8> {
    let mut parts = path.split("\\x");
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        match part.get(..2).and_then(|hex| u8::from_str_radix(hex, 16).ok()) {
            Some(byte) => bytes.extend([byte].into_iter().chain(part.bytes().skip(2))),
            None => bytes.extend("\\x".bytes().chain(part.bytes())),
        }
    }
    bytes
}
