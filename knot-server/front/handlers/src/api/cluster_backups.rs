//! Backups of the cluster's data. The store and the keys are not part of the API: only an operator
//! can change them, on a server's own machine.

use axum::{Json, extract::State};
use knot_api::{BackupSchedule, ClusterBackups};
use knot_core::{model::BackupSettings, replica::CausalityToken};
use knot_server_http::http::{
    body::Body,
    causality::{WithToken, document_token},
};
use knot_server_monitoring::backups::{self, Error};
use knot_server_state::{
    access::{
        Caller,
        permissions::{self, Action},
    },
    app::App,
    problem::{Code, Problem},
};

type Answer = Result<WithToken<Json<ClusterBackups>>, Problem>;

/// Returns the state of the cluster's backups and drills. Requires the permission `backups`.
#[utoipa::path(
    get, path = "/backups", tag = "cluster-backups", responses((status = 200, body = ClusterBackups))
)]
pub(super) async fn get(State(app): State<App>, caller: Caller) -> Answer {
    answer(&app, &caller, async { Ok(()) }).await
}

/// Changes when backups and drills run. Requires the permission `backups`.
#[utoipa::path(
    patch, path = "/backups/schedule", tag = "cluster-backups", request_body = BackupSchedule,
    responses((status = 200, body = ClusterBackups))
)]
pub(super) async fn schedule(
    State(app): State<App>,
    caller: Caller,
    Body(new): Body<BackupSchedule>,
) -> Answer {
    answer(&app, &caller, backups::set_schedule(app.keys.keyring(), caller.author(), new)).await
}

/// Requests a backup of all cluster data. Requires the permission `backups`.
///
/// `backup_pending` is true until the backup is complete.
#[utoipa::path(
    post, path = "/backups", tag = "cluster-backups", responses((status = 200, body = ClusterBackups))
)]
pub(super) async fn request(State(app): State<App>, caller: Caller) -> Answer {
    answer(&app, &caller, backups::request_base(app.keys.keyring(), caller.author())).await
}

/// Requests a drill. Requires the permission `backups`.
///
/// `drill_pending` is true until the drill has ended.
#[utoipa::path(
    post, path = "/backups/drills", tag = "cluster-backups",
    responses((status = 200, body = ClusterBackups))
)]
pub(super) async fn drill(State(app): State<App>, caller: Caller) -> Answer {
    answer(&app, &caller, backups::request_drill(app.keys.keyring(), caller.author())).await
}

/// Makes a change if the caller may, and returns the state afterwards.
async fn answer(
    app: &App,
    caller: &Caller,
    change: impl Future<Output = Result<(), Error>>,
) -> Answer {
    permissions::check(caller, Action::Backups)?;
    change.await.map_err(|error| match error {
        Error::Off | Error::NoDrills => Problem::new(Code::NotSupported, error.to_string()),
        Error::Range { field, .. } => {
            Problem::new(Code::InvalidValue, error.to_string()).of_field(field)
        }
        Error::UnreachableGoal => Problem::new(Code::InvalidValue, error.to_string()),
        Error::Edit(error) => error.into(),
    })?;
    let settings = app.replica.get(BackupSettings::id());
    let token = settings.as_ref().map_or_else(CausalityToken::new, document_token);
    Ok(caller.answer(Json(backups::show(app.keys.keyring())), &token))
}
