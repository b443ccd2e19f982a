//! Spaces: listing, creating, starting, stopping and deleting them. Handlers write the desired
//! state, and the space's home acts on it.

#![allow(unused_qualifications, reason = "utoipa's macro produces them for handlers with a query")]

pub(crate) mod backups;
pub(super) mod copies;
pub(crate) mod diagnostics;
pub(super) mod edit;
pub(super) mod lifetime;
pub(super) mod parameters;
pub(super) mod recover;
pub(super) mod rehome;
pub(super) mod resolve;
mod select;
pub(super) mod stops;

use axum::{
    extract::State,
    http::{HeaderMap, StatusCode},
    response::Response,
};
use knot_api::{CopySpace, CreateSpace, Space, Spaces};
use knot_core::{
    model,
    names::Purpose,
    replica::{CausalityToken, Committed},
};
use knot_server_http::http::{
    body::Body,
    causality::{WithToken, document_token, recent, tombstone_token},
    extract::{PathParam, QueryParams},
    idempotency::idempotency_key,
    json::Json,
    list::ListQuery,
};
use knot_server_rules::spaces::{
    duplicate,
    lifecycle::{self, Created},
    start,
};
use knot_server_state::{
    access::{Caller, Lookup, permissions},
    app::App,
    problem::Problem,
};
use knot_server_views::spaces::SpaceViews;
use serde::Deserialize;
use utoipa::IntoParams;

type SpaceResponse = WithToken<(StatusCode, Json<Space>)>;
type SpaceResult = Result<SpaceResponse, Problem>;

/// Lists the spaces that the caller may see.
#[utoipa::path(get, path = "/spaces", tag = "spaces", responses((status = 200, body = Spaces)))]
pub(super) async fn list(
    State(app): State<App>,
    caller: Caller,
    query: ListQuery,
) -> Result<WithToken<Response>, Problem> {
    let lookup = Lookup::new(&app);
    let views = SpaceViews::new(&app, &lookup);
    let page = select::select(&app, &caller, &views, &query)?;
    let spaces = page.rows.iter().map(|space| views.show(space)).collect();
    let token = recent(&app.replica, |id| {
        lookup.space(id).is_some_and(|space| permissions::may_see(&caller, &space))
    });
    query.answer_page(&caller, &Spaces { spaces }, page.next, &token)
}

/// Creates a space, which the caller owns.
#[utoipa::path(
    post, path = "/spaces", tag = "spaces", request_body = CreateSpace,
    responses(
        (status = 201, body = Space),
        (status = 200, body = Space, description = "The space already existed.")
    ),
    params(("idempotency-key" = Option<String>, Header,
        description = "Makes the request safe to retry, through any server. For example a UUID."))
)]
pub(super) async fn create(
    State(app): State<App>,
    caller: Caller,
    headers: HeaderMap,
    Body(wanted): Body<CreateSpace>,
) -> SpaceResult {
    let created =
        lifecycle::create(&app, &caller, idempotency_key(&headers)?, wanted, None).await?;
    respond_created(&app, &caller, created)
}

/// Copies a space. Only its owner may.
///
/// The copy has the same home, template, parameters and repository, and the files of one moment. It has no shares,
/// public ports or consent. The response comes at once: the copy has `copying` until it has the files.
#[utoipa::path(
    post, path = "/spaces/{space}/copy", tag = "spaces", request_body = CopySpace,
    responses(
        (status = 201, body = Space),
        (status = 200, body = Space, description = "The copy already existed.")
    ),
    params(
        ("space" = String, Path, description = "The original's name or id."),
        ("idempotency-key" = Option<String>, Header,
            description = "Makes the request safe to retry, through any server. For example a UUID.")
    )
)]
pub(super) async fn copy(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    headers: HeaderMap,
    Body(wanted): Body<CopySpace>,
) -> SpaceResult {
    let created = duplicate::copy(&app, &caller, &key, wanted, idempotency_key(&headers)?).await?;
    respond_created(&app, &caller, created)
}

/// Returns the response to the creation of a space.
fn respond_created(app: &App, caller: &Caller, created: Created) -> SpaceResult {
    match created {
        Created::Now(committed) => respond(app, caller, StatusCode::CREATED, &committed),
        Created::Before(space) => {
            let shown = SpaceViews::new(app, &Lookup::new(app)).show(&space);
            Ok(caller.answer((StatusCode::OK, Json(shown)), &document_token(&space)))
        }
    }
}

/// Options of a request for one space.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct GetQuery {
    /// Whether to include `persistent_paths`.
    #[serde(default)]
    paths: bool,
}

/// Returns a space.
#[utoipa::path(
    get, path = "/spaces/{space}", tag = "spaces", responses((status = 200, body = Space)),
    params(GetQuery, ("space" = String, Path, description = "The space's name or id."))
)]
pub(super) async fn get(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    QueryParams(GetQuery { paths }): QueryParams<GetQuery>,
) -> SpaceResult {
    let lookup = Lookup::new(&app);
    let views = SpaceViews::new(&app, &lookup);
    if let Some(space) = views.deleting_space(&caller, &key) {
        return Ok(caller.answer((StatusCode::OK, Json(space)), &CausalityToken::new()));
    }
    let space = lookup.find(&caller, &key, Purpose::Reading)?;
    let persistent_paths = paths.then(|| knot_reconciler::persistent_paths(&app.replica, &space));
    let shown = Space { persistent_paths: persistent_paths.flatten(), ..views.show(&space) };
    Ok(caller.answer((StatusCode::OK, Json(shown)), &document_token(&space)))
}

/// Options of a start.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct StartQuery {
    /// Whether the start is for a connection. If so, a stopped space only starts if its template has
    /// `start_on_connect`, and a failed one only if it cannot be entered.
    #[serde(default)]
    connecting: bool,
    /// Whether to replace volumes that have disappeared by empty ones, instead of restoring them.
    #[serde(default)]
    empty_volumes: bool,
}

/// Starts a space. If its last start failed, starts it again.
#[utoipa::path(
    post, path = "/spaces/{space}/start", tag = "spaces", responses((status = 200, body = Space)),
    params(StartQuery, ("space" = String, Path, description = "The space's name or id."))
)]
pub(super) async fn start(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    QueryParams(StartQuery { connecting, empty_volumes }): QueryParams<StartQuery>,
) -> SpaceResult {
    let committed = match empty_volumes {
        true => start::start_empty(&app, &caller, &key).await?,
        false => start::start(&app, &caller, &key, connecting).await?,
    };
    respond(&app, &caller, StatusCode::OK, &committed)
}

/// Restarts a space, whether it is running or not.
#[utoipa::path(
    post, path = "/spaces/{space}/restart", tag = "spaces", responses((status = 200, body = Space)),
    params(("space" = String, Path, description = "The space's name or id."))
)]
pub(super) async fn restart(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> SpaceResult {
    let committed = start::restart(&app, &caller, &key).await?;
    respond(&app, &caller, StatusCode::OK, &committed)
}

/// Options of a rebuild.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct RebuildQuery {
    /// The path of the `devcontainer.json` to use from now on; empty for the default one. Requires the
    /// right to set the space's parameters.
    config: Option<String>,
}

/// Sets a space up again from the `devcontainer.json` in its checkout, and starts it.
///
/// The checkout and all other volumes stay as they are.
#[utoipa::path(
    post, path = "/spaces/{space}/rebuild", tag = "spaces", responses((status = 200, body = Space)),
    params(RebuildQuery, ("space" = String, Path, description = "The space's name or id."))
)]
pub(super) async fn rebuild(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    QueryParams(RebuildQuery { config }): QueryParams<RebuildQuery>,
) -> SpaceResult {
    let committed = start::rebuild(&app, &caller, &key, config.as_deref()).await?;
    respond(&app, &caller, StatusCode::OK, &committed)
}

/// Stops a space.
#[utoipa::path(
    post, path = "/spaces/{space}/stop", tag = "spaces", responses((status = 200, body = Space)),
    params(("space" = String, Path, description = "The space's name or id."))
)]
pub(super) async fn stop(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> SpaceResult {
    let committed = start::stop(&app, &caller, &key).await?;
    respond(&app, &caller, StatusCode::OK, &committed)
}

/// Deletes a space, with all volumes that are not marked to be kept.
#[utoipa::path(
    delete, path = "/spaces/{space}", tag = "spaces", responses((status = 204)),
    params(("space" = String, Path, description = "The space's name or id."))
)]
pub(super) async fn delete(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> Result<WithToken<StatusCode>, Problem> {
    let space = lifecycle::delete(&app, &caller, &key).await?;
    Ok(caller.answer(StatusCode::NO_CONTENT, &tombstone_token(space.into())))
}

/// Returns the response to a write, with the space's new state.
pub(super) fn respond(
    app: &App,
    caller: &Caller,
    status: StatusCode,
    committed: &Committed<model::Space>,
) -> SpaceResult {
    let change = committed.heads.first().map(ToString::to_string);
    tracing::info!(space = %committed.id, change, "change accepted");
    respond_quietly(app, caller, status, committed)
}

/// Like [`respond`], for a write that no home acts on. Only the activity log records it.
fn respond_quietly(
    app: &App,
    caller: &Caller,
    status: StatusCode,
    committed: &Committed<model::Space>,
) -> SpaceResult {
    let lookup = Lookup::new(app);
    let Some(space) = lookup.space(committed.id) else {
        return Err(Problem::not_found("space", &committed.id.to_string()));
    };
    let mut token: CausalityToken = committed.token();
    token.extend(&document_token(&space));
    let shown = SpaceViews::new(app, &lookup).show(&space);
    Ok(caller.answer((status, Json(shown)), &token))
}
