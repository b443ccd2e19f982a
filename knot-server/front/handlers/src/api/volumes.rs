//! Volumes: storage that outlives stops of its space.

pub(super) mod attach;
pub(super) mod reattach;

use axum::{Json, extract::State, http::StatusCode, response::Response};
use knot_api::{CreateVolume, DiscardVolume, EditVolume, Volume, Volumes};
use knot_core::{
    model::{self, Server},
    replica::Committed,
};
use knot_server_http::http::{
    body::Body, causality::WithToken, extract::PathParam, list::ListQuery,
};
use knot_server_rules::spaces::volumes;
use knot_server_state::{
    access::{Caller, Lookup},
    app::App,
    auth::roles::Permission,
    problem::Problem,
    table::Table,
};
use knot_server_views::volumes::{all, orphans, recent_changes, show, table::ListedVolume};

type VolumeResult = Result<WithToken<(StatusCode, Json<Volume>)>, Problem>;

/// Lists the caller's volumes, and those of spaces that the caller may see.
#[utoipa::path(get, path = "/volumes", tag = "volumes", responses((status = 200, body = Volumes)))]
pub(super) async fn list(
    State(app): State<App>,
    caller: Caller,
    query: ListQuery,
) -> Result<WithToken<Response>, Problem> {
    let lookup = Lookup::new(&app);
    let servers = app.replica.list::<Server>();
    let volumes = match volumes::sees_all(&caller) && !query.is_plain() {
        true => Table::<ListedVolume>::read(&app, |table| {
            let rows = table.rows_from(&query.position(), |field| query.condition(field));
            query.enough::<Volumes>(rows.map(|row| row.0.clone()))
        }),
        false => all(&app, &lookup, &servers, &caller),
    };
    let token = recent_changes(&app, &caller);
    let orphans =
        if caller.may(Permission::ChangeSpaces) { orphans(&app, &servers) } else { Vec::new() };
    query.answer(&caller, &Volumes { volumes, orphans }, &token)
}

/// Creates a volume on a server's engine. The caller owns it.
#[utoipa::path(
    post, path = "/volumes", tag = "volumes", request_body = CreateVolume,
    responses((status = 201, body = Volume))
)]
pub(super) async fn create(
    State(app): State<App>,
    caller: Caller,
    Body(wanted): Body<CreateVolume>,
) -> VolumeResult {
    let committed = volumes::create(&app, &caller, wanted).await?;
    respond(&app, &caller, StatusCode::CREATED, &committed)
}

/// Changes a volume: its size limit, and whether to keep it when its space is deleted.
#[utoipa::path(
    patch, path = "/volumes/{volume}", tag = "volumes", request_body = EditVolume,
    responses((status = 200, body = Volume)),
    params(("volume" = String, Path, description = "The volume's id or name, or `SPACE:NAME`."))
)]
pub(super) async fn edit(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(wanted): Body<EditVolume>,
) -> VolumeResult {
    let committed = volumes::edit(&app, &caller, &key, wanted).await?;
    respond(&app, &caller, StatusCode::OK, &committed)
}

/// Permanently deletes a volume that belongs to no space, with all its data.
#[utoipa::path(
    delete, path = "/volumes/{volume}", tag = "volumes", responses((status = 204)),
    params(("volume" = String, Path, description = "The volume's id or name."))
)]
pub(super) async fn delete(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> Result<WithToken<StatusCode>, Problem> {
    let token = volumes::delete(&app, &caller, &key).await?;
    Ok(caller.answer(StatusCode::NO_CONTENT, &token))
}

/// Deletes an archived volume, which was left behind when its space moved or was recovered.
#[utoipa::path(
    post, path = "/volumes/{volume}/discard", tag = "volumes", request_body = DiscardVolume,
    responses((status = 200, body = Volume)),
    params(("volume" = String, Path, description = "The volume's id, or `SPACE:NAME`."))
)]
pub(super) async fn discard(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(DiscardVolume { engine_id }): Body<DiscardVolume>,
) -> VolumeResult {
    let committed = volumes::discard(&app, &caller, &key, engine_id).await?;
    respond(&app, &caller, StatusCode::OK, &committed)
}

fn respond(
    app: &App,
    caller: &Caller,
    status: StatusCode,
    committed: &Committed<model::Volume>,
) -> VolumeResult {
    let Some(volume) = app.replica.get(committed.id) else {
        return Err(Problem::not_found("volume", &committed.id.to_string()));
    };
    let shown = show(app, &Lookup::new(app), &volume);
    Ok(caller.answer((status, Json(shown)), &committed.token()))
}
