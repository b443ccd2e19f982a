//! Backups of the cluster's data, and keepers. The store and the keys are not part of the API: only an
//! operator can change them, on a server's own machine.

use axum::{Json, extract::State};
use knot_api::{
    BackupSchedule, ClusterBackups,
    routes::{Keepers, SetKeepers},
};
use knot_core::{
    model::{BackupSettings, KeeperSettings},
    replica::CausalityToken,
};
use knot_server_http::http::{
    body::Body,
    causality::{WithToken, document_token},
};
use knot_server_monitoring::backups::{self, Error};
use knot_server_rules::cluster::keepers;
use knot_server_state::{
    access::{
        Caller,
        permissions::{self, Action},
    },
    app::App,
    problem::{Code, Problem},
};

use crate::api::endpoint::handlers;

handlers! {
    /// Returns the state of the cluster's backups and drills. Requires the permission `backups`.
    GET_CLUSTER_BACKUPS => get { responses((status = 200, body = ClusterBackups)) }

    /// Changes when backups and drills run. Requires the permission `backups`.
    CHANGE_BACKUPS => schedule {
        request_body = BackupSchedule,
        responses((status = 200, body = ClusterBackups)),
    }

    /// Requests a backup of all cluster data. Requires the permission `backups`.
    ///
    /// `backup_pending` is true until the backup is complete.
    BACK_UP_CLUSTER => request { responses((status = 200, body = ClusterBackups)) }

    /// Requests a drill. Requires the permission `backups`.
    ///
    /// `drill_pending` is true until the drill has ended.
    REQUEST_DRILL => drill { responses((status = 200, body = ClusterBackups)) }

    /// Returns whether servers keep each other's spaces, and which spaces have no second copy.
    ///
    /// Requires the permission `backups`.
    GET_KEEPERS => get_keepers { responses((status = 200, body = Keepers)) }

    /// Turns keepers on or off. Requires the permission `backups`.
    ///
    /// Turning keepers off deletes their copies. A backup store takes precedence.
    SET_KEEPERS => set_keepers {
        request_body = SetKeepers,
        responses((status = 200, body = Keepers)),
    }

    /// Asks every home to test the copies of its spaces. Requires the permission `backups`.
    ///
    /// `drill_pending` is true until the homes that can be reached have finished.
    DRILL_KEEPERS => drill_keepers { responses((status = 200, body = Keepers)) }
}

type Answer = Result<WithToken<Json<ClusterBackups>>, Problem>;

async fn get(State(app): State<App>, caller: Caller) -> Answer {
    answer(&app, &caller, async { Ok(()) }).await
}

async fn schedule(
    State(app): State<App>,
    caller: Caller,
    Body(new): Body<BackupSchedule>,
) -> Answer {
    answer(&app, &caller, backups::set_schedule(app.keys.keyring(), caller.author(), new)).await
}

async fn request(State(app): State<App>, caller: Caller) -> Answer {
    answer(&app, &caller, backups::request_base(app.keys.keyring(), caller.author())).await
}

async fn drill(State(app): State<App>, caller: Caller) -> Answer {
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

type KeepersAnswer = Result<WithToken<Json<Keepers>>, Problem>;

async fn get_keepers(State(app): State<App>, caller: Caller) -> KeepersAnswer {
    let state = keepers::get(&app, &caller)?;
    let settings = app.replica.get(KeeperSettings::id());
    let token = settings.as_ref().map_or_else(CausalityToken::new, document_token);
    Ok(caller.answer(Json(state), &token))
}

async fn set_keepers(
    State(app): State<App>,
    caller: Caller,
    Body(new): Body<SetKeepers>,
) -> KeepersAnswer {
    keepers::set(&app, &caller, new.enabled).await?;
    get_keepers(State(app), caller).await
}

async fn drill_keepers(State(app): State<App>, caller: Caller) -> KeepersAnswer {
    keepers::request_drill(&app, &caller).await?;
    // The request changes no document, so the activity log must name none.
    Ok(caller.answer(Json(keepers::get(&app, &caller)?), &CausalityToken::new()))
}
