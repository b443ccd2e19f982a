//! Backups of a space: listing them, requesting one, restoring one, and removing files that were set aside.

mod files;

use axum::{
    Json,
    extract::State,
    http::{HeaderMap, StatusCode},
    response::Response,
};
use knot_api::{RestoreBackup, Space, SpaceBackups};
use knot_core::names::Purpose;
use knot_server_http::http::{
    body::Body,
    causality::{WithToken, document_token},
    extract::PathParam,
    idempotency::idempotency_key,
    list::ListQuery,
};
use knot_server_rules::spaces::{
    backups::{self, aside, new_space::Part, put_back::put_back, volumes::Choice},
    to_change,
};
use knot_server_state::{
    access::{Caller, Lookup, permissions::SpaceAction},
    app::App,
    problem::{Code, Problem},
};
use knot_server_views::spaces::backups::{files::unescape, show};

use super::{SpaceResult, respond, respond_created};
use crate::api::endpoint::handlers;

handlers! {
    mod files;

    /// Lists the backups of a space's home directory and volumes, and the files that it has set aside.
    LIST_BACKUPS => list { responses((status = 200, body = SpaceBackups)) }

    /// Asks the home to back up a space now. The list has the result once `requested` is false.
    REQUEST_BACKUP => request { responses((status = 202, body = SpaceBackups)) }

    /// Restores a backup into its space, or into a new one with the same template and parameters.
    ///
    /// For all files or for volumes, the backup's own space restarts if it is running, and its previous files are kept.
    /// Before a restore of volumes or of a path, the home writes a backup with the reason `before-restore`.
    ///
    /// Volumes that were set aside on the space's home return without that backup, and the replaced ones are set aside in
    /// turn. With all files of one of its `other_copies`, a space that was created twice continues on their server.
    ///
    /// Fails with `backup_pending` if it needs the backup of files that were set aside, until that is written.
    RESTORE_BACKUP => restore {
        request_body = RestoreBackup,
        responses(
            (status = 200, body = Space),
            (status = 201, body = Space, description = "The new space.")
        ),
        params((
            "idempotency-key" = Option<String>, Header,
            description = "Makes the creation of a space safe to retry."
        )),
    }

    /// Permanently deletes files that a space has set aside, or ends the notice about one of its `other_copies`.
    ///
    /// A running space keeps an unused volume until it stops. Backups stay, also those with newer work.
    DELETE_BACKUP => delete { responses((status = 204)) }
}

async fn list(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    query: ListQuery,
) -> Result<WithToken<Response>, Problem> {
    let space = Lookup::new(&app).find(&caller, &key, Purpose::Reading)?;
    query.answer(&caller, &show(&app, &caller, &space), &document_token(&space))
}

async fn request(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> Result<WithToken<(StatusCode, Json<SpaceBackups>)>, Problem> {
    let space = to_change(&app, &caller, &key, SpaceAction::Run)?;
    let shown = SpaceBackups { requested: true, ..show(&app, &caller, &space) };
    let committed = backups::request(&app, &caller, &space).await?;
    Ok(caller.answer((StatusCode::ACCEPTED, Json(shown)), &committed.token()))
}

async fn restore(
    State(app): State<App>,
    caller: Caller,
    headers: HeaderMap,
    PathParam((key, backup)): PathParam<(String, String)>,
    Body(wanted): Body<RestoreBackup>,
) -> SpaceResult {
    let RestoreBackup { name, path, delete, volumes, service } = wanted;
    if delete && (path.is_none() || name.is_some()) {
        let detail = "invalid request: `delete` needs a `path`, and no `name`";
        return Err(Problem::new(Code::MalformedRequest, detail));
    }
    let part = match (path, service, volumes.is_empty()) {
        (Some(path), None, true) => Part::Path(unescape(&path)),
        (None, Some(service), true) => Part::Volumes(Some(Choice::Service(service))),
        (None, None, false) => Part::Volumes(Some(Choice::Volumes(volumes))),
        (None, None, true) => Part::Volumes(None),
        _ => {
            let detail = "invalid request: expected only one of `path`, `volumes` and `service`";
            return Err(Problem::new(Code::MalformedRequest, detail));
        }
    };
    let from = (key.as_str(), backup.as_str());
    match (name, part) {
        (Some(name), part) => {
            let request = idempotency_key(&headers)?;
            let created = backups::restore_as(&app, &caller, from, name, part, request).await?;
            respond_created(&app, &caller, created)
        }
        (None, Part::Path(path)) => {
            let done = put_back(&app, &caller, from, &path, delete).await?;
            let mut response = respond(&app, &caller, StatusCode::OK, &done.request)?;
            let space = &mut response.body_mut().1.0;
            (space.undo, space.effects) = (done.undo, Vec::from_iter(done.kept));
            Ok(response)
        }
        (None, Part::Volumes(choice)) => {
            let committed = aside::restore(&app, &caller, from, choice).await?;
            respond(&app, &caller, StatusCode::OK, &committed)
        }
    }
}

async fn delete(
    State(app): State<App>,
    caller: Caller,
    PathParam((key, backup)): PathParam<(String, String)>,
) -> Result<WithToken<StatusCode>, Problem> {
    let token = aside::remove(&app, &caller, &key, &backup).await?;
    Ok(caller.answer(StatusCode::NO_CONTENT, &token))
}
