//! The files in a backup. Each server reads them from the backup store, without the space's home.

use axum::{
    Json,
    body::Body,
    extract::State,
    http::header,
    response::{IntoResponse as _, Response},
};
use futures_util::StreamExt as _;
use knot_api::BackupDirectory;
use knot_server_http::http::{
    causality::{WithToken, document_token},
    extract::{PathParam, QueryParams},
};
use knot_server_rules::spaces::backups::{find_readable, is_directory, open, problem};
use knot_server_state::{
    access::{Caller, Feature},
    app::App,
    problem::{Code, Problem},
};
use knot_server_views::spaces::backups::files::{FileQuery, directory, unescape};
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
}

async fn list(
    State(app): State<App>,
    caller: Caller,
    PathParam((key, backup)): PathParam<(String, String)>,
    QueryParams(query): QueryParams<FileQuery>,
) -> Result<WithToken<Json<BackupDirectory>>, Problem> {
    let (space, directory) = directory(&app, &caller, &key, &backup, &query).await?;
    Ok(caller.answer(Json(directory), &document_token(&space)))
}

async fn download(
    State(app): State<App>,
    caller: Caller,
    PathParam((key, backup)): PathParam<(String, String)>,
    QueryParams(FileQuery { path, .. }): QueryParams<FileQuery>,
) -> Result<Response, Problem> {
    let (space, snapshot) = find_readable(&app, &caller, &key, &backup, &unescape(&path)).await?;
    let (reader, slot) = open(&app, &caller, &snapshot).await?;
    let unescaped = unescape(&path);
    let (size, content) = match reader.clone().file(&unescaped).await {
        Ok(file) => file,
        Err(error) => {
            let problem = problem(&app, &snapshot, &error);
            let can_list = problem.code == Code::NotFound && reader.list(&unescaped).await.is_ok();
            return Err(if can_list { is_directory(&path) } else { problem });
        }
    };
    let name = path.rsplit('/').next().unwrap_or_default();
    let name: String = name.bytes().map(percent_encode_byte).collect();
    // The body ends before its `content-length` if the data is damaged, or if the caller may no longer read it.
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
        tokio::select! {
            _ = app.unavailable() => {}
            _ = caller.access_lost(&app, space.id(), Feature::Exec) => {}
        }
        drop(slot);
    };
    Ok((headers, Body::from_stream(content.take_until(revoked))).into_response())
}
