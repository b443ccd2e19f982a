//! The rules for turning keepers on and off, and for their drills.

use knot_api::routes::Keepers;
use knot_backups::{keepers::set_enabled, settings};
use knot_server_monitoring::health::keepers::{
    drills::{self, RequestError},
    show,
};
use knot_server_state::{
    access::{
        Caller,
        permissions::{self, Action},
    },
    app::App,
    problem::{Code, Problem},
};

/// Returns the state of the keepers, if the caller may see it.
pub fn get(app: &App, caller: &Caller) -> Result<Keepers, Problem> {
    permissions::check(caller, Action::Backups)?;
    Ok(show(&app.replica))
}

/// Turns keepers on or off. While the cluster has a store, new backups go there in either case.
pub async fn set(app: &App, caller: &Caller, enabled: bool) -> Result<(), Problem> {
    permissions::check(caller, Action::Backups)?;
    match set_enabled(app.keys.keyring(), caller.author(), enabled).await {
        Ok(_) => Ok(()),
        Err(settings::Error::Edit(error)) => Err(error.into()),
        Err(error) => {
            tracing::error!(%error, "cannot create the key of keepers");
            Err(Problem::internal())
        }
    }
}

/// Asks every home to restore its spaces from their keepers.
pub async fn request_drill(app: &App, caller: &Caller) -> Result<(), Problem> {
    permissions::check(caller, Action::Backups)?;
    drills::request(&app.replica).await.map_err(|error| match error {
        RequestError::NotInUse => Problem::new(Code::NotSupported, error.to_string()),
        RequestError::Edit(error) => error.into(),
    })
}
