//! The files in a backup. Each server reads them from the backup store, without the space's home.

use std::io;

use axum::{
    Json,
    body::Body,
    extract::State,
    http::header,
    response::{IntoResponse as _, Response},
};
use bytes::Bytes;
use futures_util::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use knot_api::{BackupDirectory, BackupVersions};
use knot_backups::volumes::Error;
use knot_server_http::http::{
    causality::{WithToken, document_token},
    extract::{PathParam, QueryParams},
};
use knot_server_rules::spaces::backups::{LATEST, Readable, find_readable, is_directory, open};
use knot_server_state::{
    access::{Caller, Feature},
    app::{App, open_backups::Slot},
    problem::{Code, Problem},
};
use knot_server_views::spaces::backups::files::{self, FileQuery, unescape};
use percent_encoding::percent_encode_byte;

use crate::api::endpoint::handlers;

handlers! {
    /// Lists a directory in a backup.
    LIST_BACKUP_FILES => list {
        responses((status = 200, body = BackupDirectory)),
        params(FileQuery),
    }

    /// Downloads a file from a backup.
    DOWNLOAD_BACKUP_FILE => download {
        responses((status = 200, body = String, content_type = "application/octet-stream")),
        params(FileQuery),
    }

    /// Downloads a directory from a backup, as a `tar` archive.
    DOWNLOAD_BACKUP_ARCHIVE => archive {
        responses((status = 200, body = String, content_type = "application/octet-stream")),
        params(FileQuery),
    }

    /// Lists the versions of a file or a directory in a backup and in the earlier ones.
    LIST_VERSIONS => versions {
        responses((status = 200, body = BackupVersions)),
        params(FileQuery),
    }
}

async fn list(
    State(app): State<App>,
    caller: Caller,
    PathParam((key, backup)): PathParam<(String, String)>,
    QueryParams(query): QueryParams<FileQuery>,
) -> Result<WithToken<Json<BackupDirectory>>, Problem> {
    let found = find_readable(&app, &caller, &key, &backup, &unescape(&query.path)).await?;
    let (reader, _slot) = open(&app, &caller, &found.snapshot.reference).await?;
    let directory = files::directory(&app, &found, &reader, query.offset).await?;
    found.confirm(&app, &caller).await?;
    Ok(caller.answer(Json(directory), &document_token(&found.space)))
}

async fn versions(
    State(app): State<App>,
    caller: Caller,
    PathParam((key, backup)): PathParam<(String, String)>,
    QueryParams(FileQuery { path, .. }): QueryParams<FileQuery>,
) -> Result<WithToken<Json<BackupVersions>>, Problem> {
    let found = find_readable(&app, &caller, &key, &backup, &unescape(&path)).await?;
    let _slot = app.open_backups.wait(caller.user).await?;
    let versions = files::versions(&app, &caller, &found, backup == LATEST, None).await?;
    Ok(caller.answer(Json(BackupVersions { versions }), &document_token(&found.space)))
}

async fn download(
    State(app): State<App>,
    caller: Caller,
    PathParam((key, backup)): PathParam<(String, String)>,
    QueryParams(FileQuery { path, .. }): QueryParams<FileQuery>,
) -> Result<Response, Problem> {
    let found = find_readable(&app, &caller, &key, &backup, &unescape(&path)).await?;
    let (reader, slot) = open(&app, &caller, &found.snapshot.reference).await?;
    let (size, content) = match reader.clone().file(&found.path).await {
        Ok(file) => file,
        Err(error) => {
            let problem = found.problem(&app, &error);
            let can_list = problem.code == Code::NotFound && reader.list(&found.path).await.is_ok();
            return Err(if can_list { is_directory(&path) } else { problem });
        }
    };
    found.confirm(&app, &caller).await?;
    let response = attachment(app, caller, (&found, slot), name_of(&found), content.boxed());
    Ok(([(header::CONTENT_LENGTH, size.to_string())], response).into_response())
}

async fn archive(
    State(app): State<App>,
    caller: Caller,
    PathParam((key, backup)): PathParam<(String, String)>,
    QueryParams(FileQuery { path, .. }): QueryParams<FileQuery>,
) -> Result<Response, Problem> {
    let found = find_readable(&app, &caller, &key, &backup, &unescape(&path)).await?;
    let (reader, slot) = open(&app, &caller, &found.snapshot.reference).await?;
    reader.entry(&found.path).await.map_err(|error| found.problem(&app, &error))?;
    found.confirm(&app, &caller).await?;
    let content = reader.pack(found.path.clone(), name_of(&found).to_vec(), None);
    Ok(attachment(app, caller, (&found, slot), &[name_of(&found), b".tar"].concat(), content))
}

fn name_of(found: &Readable) -> &[u8] {
    let last = found.path.rsplit(|byte| *byte == b'/').find(|name| !name.is_empty());
    last.unwrap_or(found.space.name.as_bytes())
}

/// Returns a response that breaks off if the data is damaged, or if the caller may no longer read it.
fn attachment(
    app: App,
    caller: Caller,
    (found, slot): (&Readable, Slot),
    name: &[u8],
    content: BoxStream<'static, Result<Bytes, Error>>,
) -> Response {
    let name: String = name.iter().copied().map(percent_encode_byte).collect();
    // The space chose the content, so no browser may render it or run it as a script.
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename*=UTF-8''{name}")),
        (header::CONTENT_SECURITY_POLICY, "sandbox; default-src 'none'".to_owned()),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff".to_owned()),
        (header::CACHE_CONTROL, "no-store".to_owned()),
    ];
    let space = found.space.id();
    let revoked = async move {
        tokio::select! {
            _ = app.unavailable() => {}
            _ = caller.access_lost(&app, space, Feature::Exec) => {}
        }
        drop(slot);
    };
    // An archive has no length, so only an error tells its end from a break.
    let pieces =
        stream::try_unfold((content, Box::pin(revoked)), |(mut content, mut revoked)| async {
            let piece = tokio::select! {
                biased;
                () = &mut revoked => return Err(io::Error::other("the access has ended")),
                piece = content.try_next() => piece.map_err(io::Error::other)?,
            };
            Ok(piece.map(|piece| (piece, (content, revoked))))
        });
    (headers, Body::from_stream(pieces)).into_response()
}
