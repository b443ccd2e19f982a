//! The files in a backup. Each server reads them from the backup store, without the space's home.

use axum::{
    Json,
    body::Body,
    extract::State,
    http::header,
    response::{IntoResponse as _, Response},
};
use futures_util::StreamExt as _;
use knot_api::{BackupDirectory, BackupEntry};
use knot_core::{
    agent::files::{Entry, Kind},
    clock::Timestamp,
    model::Space,
    replica::Doc,
};
use percent_encoding::percent_encode_byte;
use serde::Deserialize;
use utoipa::IntoParams;

use crate::{
    access::Caller,
    app::App,
    http::{
        causality::{WithToken, document_token},
        extract::{PathParam, QueryParams},
    },
    problem::Problem,
    spaces::backups::{find_readable, open, problem},
};

/// Maximum number of entries in a response.
const PAGE_SIZE: usize = 1_000;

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
    let name: String = name.bytes().map(percent_encode_byte).collect();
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
