//! Stores when a provider without SCIM last signed each user in. [`provider`] says what follows from that.

use std::time::Duration;

use knot_core::{clock::Timestamp, id::Author, model::User, replica::Doc};
use knot_server_state::{app::App, auth::provider};

/// How old the stored time may be before a sign-in replaces it. A document keeps each of its changes.
const PRECISION: Duration = Duration::from_secs(24 * 60 * 60);
/// How often to look for users without a time.
const INTERVAL: Duration = Duration::from_secs(60 * 60);

/// Notes a sign-in, which succeeds even if this server cannot store that.
pub(super) async fn note(app: &App, user: &Doc<User>) {
    let now = Timestamp::now();
    if user.provider_sign_in.plus(PRECISION) > now
        || !provider::depends_on_sign_ins(&app.replica, user)
        || app.health.stall().is_some()
    {
        return;
    }
    let edit = app.replica.edit(user.id(), Author::Server(app.replica.me()), move |edit| {
        edit.set(User::provider_sign_in, now);
        Ok(())
    });
    if let Err(error) = edit.await {
        tracing::warn!(user = %user.id(), %error, "cannot store a sign-in at a provider");
    }
}

/// Begins the period of each user who has no stored sign-in: after an upgrade, a link, or the end of SCIM.
pub async fn begin_periods(app: &App) {
    for user in app.replica.list::<User>() {
        if user.provider_sign_in == Timestamp::default() {
            note(app, &user).await;
        }
    }
}

/// Calls [`begin_periods`] for as long as the future is polled.
pub async fn follow(app: App) {
    let mut ticks = tokio::time::interval(INTERVAL);
    loop {
        ticks.tick().await;
        if app.restored.check(None).is_ok() {
            begin_periods(&app).await;
        }
    }
}
