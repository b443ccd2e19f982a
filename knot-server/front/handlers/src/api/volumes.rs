//! Volumes: storage that outlives stops of its space.

mod attach;

use axum::{Json, extract::State, http::StatusCode, response::Response};
use knot_api::{CreateVolume, EditVolume, Volume, Volumes};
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

use crate::api::endpoint::handlers;

handlers! {
    mod attach;

    /// Lists the caller's volumes, and those of spaces that the caller may see.
    LIST_VOLUMES => list { responses((status = 200, body = Volumes)) }

    /// Creates a volume on a server's engine. The caller owns it.
    CREATE_VOLUME => create {
        request_body = CreateVolume,
        responses((status = 201, body = Volume)),
    }

    /// Changes a volume: its size limit, and whether to keep it when its space is deleted.
    CHANGE_VOLUME => edit { request_body = EditVolume, responses((status = 200, body = Volume)) }

    /// Permanently deletes a volume that is unused or belongs to no space, with all its data.
    ///
    /// A running space keeps the files until it stops. New backups leave them out.
    DELETE_VOLUME => delete { responses((status = 204)) }
}

type VolumeResult = Result<WithToken<(StatusCode, Json<Volume>)>, Problem>;

async fn list(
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

async fn create(
    State(app): State<App>,
    caller: Caller,
    Body(wanted): Body<CreateVolume>,
) -> VolumeResult {
    let committed = volumes::create(&app, &caller, wanted).await?;
    respond(&app, &caller, StatusCode::CREATED, &committed)
}

async fn edit(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(wanted): Body<EditVolume>,
) -> VolumeResult {
    let committed = volumes::edit(&app, &caller, &key, wanted).await?;
    respond(&app, &caller, StatusCode::OK, &committed)
}

async fn delete(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> Result<WithToken<StatusCode>, Problem> {
    let token = volumes::delete(&app, &caller, &key).await?;
    Ok(caller.answer(StatusCode::NO_CONTENT, &token))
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
