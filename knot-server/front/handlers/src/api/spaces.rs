//! Spaces: listing, creating, starting, stopping and deleting them. Handlers write the desired
//! state, and the space's home acts on it.

#![allow(unused_qualifications, reason = "utoipa's macro produces them for handlers with a query")]

mod backups;
mod diagnostics;
mod edit;
mod lifetime;
mod parameters;
mod recover;
mod rehome;
mod resolve;
mod review;
mod select;
mod services;
mod stops;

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
    continuation, duplicate,
    lifecycle::{self, Created},
    place, start,
    twins::show as show_copies,
};
use knot_server_state::{
    access::{Caller, Lookup, permissions},
    app::App,
    problem::Problem,
};
use knot_server_views::spaces::{SpaceViews, second_copy};
use serde::Deserialize;
use utoipa::IntoParams;

use crate::api::endpoint::handlers;

handlers! {
    mod backups, diagnostics, edit, lifetime, parameters, recover, rehome, resolve, review, services, stops;

    /// Lists the spaces that the caller may see.
    LIST_SPACES => list { responses((status = 200, body = Spaces)) }

    /// Creates a space, which the caller owns.
    CREATE_SPACE => create {
        request_body = CreateSpace,
        responses(
            (status = 201, body = Space),
            (status = 200, body = Space, description = "The space already existed.")
        ),
        params((
            "idempotency-key" = Option<String>, Header,
            description = "Makes the request safe to retry, through any server. For example a \
                           UUID."
        )),
    }

    /// Copies a space. Only its owner may.
    ///
    /// The copy has the same home, template, parameters and repository, and the files of one moment, including those of
    /// attached volumes. It has no shares, public ports or consent. The response comes at once: the copy has
    /// `copying` until it has the files.
    COPY_SPACE => copy {
        request_body = CopySpace,
        responses(
            (status = 201, body = Space),
            (status = 200, body = Space, description = "The copy already existed.")
        ),
        params((
            "idempotency-key" = Option<String>, Header,
            description = "Makes the request safe to retry, through any server. For example a \
                           UUID."
        )),
    }

    /// Returns a space.
    GET_SPACE => get { responses((status = 200, body = Space)), params(GetQuery) }

    /// Starts a space. If its last start failed, starts it again.
    START_SPACE => start { responses((status = 200, body = Space)), params(StartQuery) }

    /// Restarts a space, whether it is running or not.
    RESTART_SPACE => restart { responses((status = 200, body = Space)) }

    /// Sets a space up again from the `devcontainer.json` in its checkout, and starts it.
    ///
    /// The checkout and all other volumes stay as they are.
    REBUILD_SPACE => rebuild { responses((status = 200, body = Space)), params(RebuildQuery) }

    /// Stops a space.
    STOP_SPACE => stop { responses((status = 200, body = Space)) }

    /// Deletes a space, with all volumes that are not marked to be kept.
    DELETE_SPACE => delete { responses((status = 204)) }
}

type SpaceResponse = WithToken<(StatusCode, Json<Space>)>;
type SpaceResult = Result<SpaceResponse, Problem>;

async fn list(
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

async fn create(
    State(app): State<App>,
    caller: Caller,
    headers: HeaderMap,
    Body(wanted): Body<CreateSpace>,
) -> SpaceResult {
    let created =
        lifecycle::create(&app, &caller, idempotency_key(&headers)?, wanted, None).await?;
    respond_created(&app, &caller, created)
}

async fn copy(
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
    /// Whether to include `files` and `continuation`.
    #[serde(default)]
    files: bool,
    /// Whether `home_reachable` needs a new answer from a home whose disk has not stalled. That takes up to five seconds.
    #[serde(default)]
    ask_home: bool,
}

async fn get(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    QueryParams(GetQuery { paths, files, ask_home }): QueryParams<GetQuery>,
) -> SpaceResult {
    let lookup = Lookup::new(&app);
    let views = SpaceViews::new(&app, &lookup);
    if let Some(space) = views.deleting_space(&caller, &key) {
        return Ok(caller.answer((StatusCode::OK, Json(space)), &CausalityToken::new()));
    }
    let space = lookup.find(&caller, &key, Purpose::Reading)?;
    let is_silent = ask_home && !place::answers_now(&app, space.placement.server).await;
    let persistent_paths =
        paths.then(|| knot_facts::persistence::persistent_paths(&app.replica, &space));
    let mut shown = Space {
        other_copies: show_copies(&app, files.then_some(&caller), &space),
        persistent_paths: persistent_paths.flatten(),
        service_volumes: match paths {
            true => knot_facts::persistence::service_volumes(&app.replica, &space),
            false => Vec::new(),
        },
        files: files.then(|| second_copy::show(&app, &space)).flatten(),
        continuation: files.then(|| continuation::show(&app, &caller, &space)).flatten(),
        ..views.show(&space)
    };
    shown.home_reachable &= !is_silent;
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

async fn start(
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

async fn restart(State(app): State<App>, caller: Caller, PathParam(key): PathParam) -> SpaceResult {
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

async fn rebuild(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    QueryParams(RebuildQuery { config }): QueryParams<RebuildQuery>,
) -> SpaceResult {
    let committed = start::rebuild(&app, &caller, &key, config.as_deref()).await?;
    respond(&app, &caller, StatusCode::OK, &committed)
}

async fn stop(State(app): State<App>, caller: Caller, PathParam(key): PathParam) -> SpaceResult {
    let committed = start::stop(&app, &caller, &key).await?;
    respond(&app, &caller, StatusCode::OK, &committed)
}

async fn delete(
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
