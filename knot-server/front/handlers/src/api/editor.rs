//! The editor in the browser. All routes require the permissions `host-policy` and `enter-spaces`.

#![allow(unused_qualifications, reason = "utoipa's macro produces them for handlers with a query")]

use axum::{
    Json,
    extract::State,
    http::{HeaderMap, header::CONTENT_LENGTH},
};
use futures_util::TryStreamExt as _;
use knot_api::{Editor, FetchEditor, MAX_EDITOR_SIZE};
use knot_core::{model, replica::CausalityToken};
use knot_server_http::http::{
    body::Body,
    causality::{WithToken, document_token},
    extract::QueryParams,
};
use knot_server_rules::cluster::editor;
use knot_server_state::{
    access::Caller,
    app::App,
    problem::{Code, Problem},
};
use serde::Deserialize;
use tokio_util::io::StreamReader;
use utoipa::IntoParams;

use crate::api::endpoint::handlers;

handlers! {
    /// Returns the releases of the editor that all spaces get in the browser.
    GET_EDITOR => get { responses((status = 200, body = Editor)) }

    /// Adds a standalone release of code-server from an address, in place of that for the same architecture.
    FETCH_EDITOR => fetch { request_body = FetchEditor, responses((status = 200, body = Editor)) }

    /// Adds the standalone release of code-server in the body, in place of that for the same architecture.
    UPLOAD_EDITOR => upload {
        params(UploadQuery),
        request_body(content = String, content_type = "application/gzip"),
        responses((status = 200, body = Editor)),
    }

    /// Removes the editor from all spaces. Its settings stay in them.
    REMOVE_EDITOR => remove { responses((status = 200, body = Editor)) }
}

type EditorResult = Result<WithToken<Json<Editor>>, Problem>;

async fn get(State(app): State<App>, caller: Caller) -> EditorResult {
    editor::check(&caller)?;
    Ok(answer(&app, &caller))
}

async fn fetch(
    State(app): State<App>,
    caller: Caller,
    Body(wanted): Body<FetchEditor>,
) -> EditorResult {
    editor::fetch(&app, &caller, &wanted.url, &wanted.sha256).await?;
    Ok(answer(&app, &caller))
}

/// Checks an upload.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct UploadQuery {
    /// The SHA-256 checksum that the archive must have.
    sha256: Option<String>,
}

async fn upload(
    State(app): State<App>,
    caller: Caller,
    QueryParams(UploadQuery { sha256 }): QueryParams<UploadQuery>,
    headers: HeaderMap,
    body: axum::body::Body,
) -> EditorResult {
    let size = headers.get(CONTENT_LENGTH).and_then(|size| size.to_str().ok()?.parse().ok());
    if size > Some(MAX_EDITOR_SIZE) {
        return Err(Problem::new(
            Code::TooLarge,
            "the archive is too large: expected at most 512 MiB",
        ));
    }
    let archive = StreamReader::new(body.into_data_stream().map_err(std::io::Error::other));
    editor::upload(&app, &caller, archive, sha256.as_deref()).await?;
    Ok(answer(&app, &caller))
}

async fn remove(State(app): State<App>, caller: Caller) -> EditorResult {
    editor::remove(&app, &caller).await?;
    Ok(answer(&app, &caller))
}

fn answer(app: &App, caller: &Caller) -> WithToken<Json<Editor>> {
    let token = app
        .replica
        .get(model::Editor::id())
        .map_or_else(CausalityToken::new, |one| document_token(&one));
    caller.answer(Json(knot_server_views::editor::show(app)), &token)
}
