//! Terminals of a space: listing, renaming and ending them, and the WebSocket that attaches to one.

pub(super) mod bridge;
mod input;

use axum::{
    extract::State,
    http::StatusCode,
    response::{IntoResponse as _, Response},
};
use knot_api::terminals::{EditTerminal, TerminalList};
use knot_core::{agent::Open, model, replica::Doc};
use knot_server_http::http::{
    body::Body,
    causality::{WithToken, document_token},
    extract::PathParam,
    list::ListQuery,
};
use knot_server_state::{
    access::{Caller, Feature, Lookup, lookup::find_with_feature},
    app::App,
    problem::Problem,
};
use knot_server_views::terminals::{of_space, request_agent};
use uuid::Uuid;

use self::bridge::Bridge;
use super::websocket::Upgrade;

/// Maximum size of a message from a client, in bytes.
const MAX_MESSAGE: usize = 1 << 20;

/// Lists the terminals of a space.
#[utoipa::path(
    get, path = "/spaces/{space}/terminals", tag = "spaces",
    responses((status = 200, body = TerminalList)),
    params(("space" = String, Path, description = "The space's name or id."))
)]
pub(super) async fn list(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    query: ListQuery,
) -> Result<WithToken<Response>, Problem> {
    let space = find(&app, &caller, &key).await?;
    let terminals = of_space(&app, &space).await?;
    query.answer(&caller, &TerminalList { terminals }, &document_token(&space))
}

/// Renames a terminal.
#[utoipa::path(
    patch, path = "/spaces/{space}/terminals/{terminal}", tag = "spaces",
    request_body = EditTerminal, responses((status = 204)),
    params(
        ("space" = String, Path, description = "The space's name or id."),
        ("terminal" = Uuid, Path, description = "The terminal's id.")
    )
)]
pub(super) async fn edit(
    State(app): State<App>,
    caller: Caller,
    PathParam((key, terminal)): PathParam<(String, Uuid)>,
    Body(edit): Body<EditTerminal>,
) -> Result<StatusCode, Problem> {
    let space = find(&app, &caller, &key).await?;
    request_agent(&app, &space, &Open::Rename { terminal, name: edit.name }).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Ends a terminal, by hanging up its command.
#[utoipa::path(
    delete, path = "/spaces/{space}/terminals/{terminal}", tag = "spaces",
    responses((status = 204)),
    params(
        ("space" = String, Path, description = "The space's name or id."),
        ("terminal" = Uuid, Path, description = "The terminal's id.")
    )
)]
pub(super) async fn end(
    State(app): State<App>,
    caller: Caller,
    PathParam((key, terminal)): PathParam<(String, Uuid)>,
) -> Result<StatusCode, Problem> {
    let space = find(&app, &caller, &key).await?;
    request_agent(&app, &space, &Open::End(terminal)).await?;
    tracing::info!(space = %space.id(), %terminal, user = %caller.user, "terminal ended");
    Ok(StatusCode::NO_CONTENT)
}

/// Attaches to a terminal, over a WebSocket, and creates the terminal if the client asks for that.
///
/// The client's first message is a `TerminalView`, as text. After that, its binary messages are input, and its text
/// messages are `TerminalClientMessage`s. The server's binary messages are output or a snapshot, and its text
/// messages are `TerminalServerMessage`s. The last one says why the connection ends. The terminal continues to run
/// without viewers.
#[utoipa::path(
    get, path = "/spaces/{space}/terminals/{terminal}", tag = "spaces", responses((status = 101)),
    params(
        ("space" = String, Path, description = "The space's name or id."),
        ("terminal" = Uuid, Path, description = "A random UUID, chosen by the client that creates the terminal.")
    )
)]
pub(super) async fn view(
    State(app): State<App>,
    caller: Caller,
    PathParam((key, terminal)): PathParam<(String, Uuid)>,
    upgrade: Upgrade,
) -> Result<Response, Problem> {
    let space = Lookup::new(&app).find_to_enter(&caller, &key)?;
    // A removed server reports this over the WebSocket instead: browsers cannot read why a WebSocket was rejected.
    if app.drain.is_cancelled() {
        app.refuse_if_draining()?;
    }
    let sessions = app.sessions.clone();
    let origin = knot_core::net::Origin::current();
    let upgrade = upgrade.limited(MAX_MESSAGE);
    Ok(upgrade
        .on_upgrade(move |socket| {
            sessions.track_future(async move {
                tracing::info!(space = %space.id(), %terminal, user = %caller.user, "terminal attached");
                origin.scope(Bridge::new(app, caller, space, terminal).run(socket)).await;
                tracing::info!(%terminal, "terminal detached");
            })
        })
        .into_response())
}

async fn find(app: &App, caller: &Caller, key: &str) -> Result<Doc<model::Space>, Problem> {
    find_with_feature(app, caller, key, Feature::Terminal).await
}
