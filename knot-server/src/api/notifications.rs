//! Channels, and the banner on all pages. Each route requires the permission `servers`, because a
//! channel lets servers send requests to any address.

use axum::{Json, extract::State, http::StatusCode, response::Response};
use futures_util::future::join_all;
use knot_api::{Channels, Deliveries, Notify, SetChannel};
use knot_core::{model::Notifications, replica::CausalityToken, schema::Edit};

use crate::{
    access::{
        Caller,
        permissions::{self, Action},
    },
    app::App,
    http::{
        body::Body,
        causality::{WithToken, recent},
        extract::PathParam,
        list::ListQuery,
    },
    names,
    notifications::{Channel, Message},
    problem::{Code, Problem},
};

/// Maximum number of channels.
const MAX_CHANNELS: usize = 16;
/// Maximum length of the banner, in characters.
const MAX_BANNER_LEN: usize = 500;

/// Lists the channels that receive alarms. Requires the permission `servers`.
#[utoipa::path(get, path = "/channels", tag = "notifications", responses((status = 200, body = Channels)))]
pub(super) async fn list(
    State(app): State<App>,
    caller: Caller,
    query: ListQuery,
) -> Result<WithToken<Response>, Problem> {
    let channels = channels(&app, &caller)?.iter().map(Channel::to_api).collect();
    query.answer(&caller, &Channels { channels }, &recent::<Notifications>(&app.replica, |_| true))
}

/// Adds a channel, or replaces its settings. Requires the permission `servers`.
#[utoipa::path(
    put, path = "/channels/{channel}", tag = "notifications", request_body = SetChannel,
    responses((status = 200, body = knot_api::Channel)),
    params(("channel" = String, Path, description = "The channel's name."))
)]
pub(super) async fn set(
    State(app): State<App>,
    caller: Caller,
    PathParam(name): PathParam,
    Body(settings): Body<SetChannel>,
) -> Result<WithToken<Json<knot_api::Channel>>, Problem> {
    if channels(&app, &caller)?.iter().filter(|other| other.name != name).count() >= MAX_CHANNELS {
        let detail = format!("the cluster has {MAX_CHANNELS} channels: delete one first");
        return Err(Problem::new(Code::InvalidValue, detail));
    }
    names::check(&name)?;
    let channel = Channel::new(name.clone(), settings)
        .map_err(|error| Problem::new(Code::InvalidValue, error.to_string()).of_field("target"))?;
    let sealed = channel
        .seal(app.keys.keyring())
        .map_err(|error| Problem::new(Code::Busy, error.to_string()))?;
    let token =
        write(&app, &caller, move |edit| edit.put(Notifications::channels, &name, sealed)).await?;
    Ok(caller.answer(Json(channel.to_api()), &token))
}

/// Deletes a channel. Requires the permission `servers`.
#[utoipa::path(
    delete, path = "/channels/{channel}", tag = "notifications", responses((status = 204)),
    params(("channel" = String, Path, description = "The channel's name."))
)]
pub(super) async fn delete(
    State(app): State<App>,
    caller: Caller,
    PathParam(name): PathParam,
) -> Result<WithToken<StatusCode>, Problem> {
    find(&app, &caller, &name)?;
    let token =
        write(&app, &caller, move |edit| edit.remove_entry(Notifications::channels, &name)).await?;
    Ok(caller.answer(StatusCode::NO_CONTENT, &token))
}

/// Sends a test message from this server to a channel. Requires the permission `servers`.
#[utoipa::path(
    post, path = "/channels/{channel}/test", tag = "notifications",
    responses((status = 200, body = Deliveries)),
    params(("channel" = String, Path, description = "The channel's name."))
)]
pub(super) async fn test(
    State(app): State<App>,
    caller: Caller,
    PathParam(name): PathParam,
) -> Result<WithToken<Json<Deliveries>>, Problem> {
    let channel = find(&app, &caller, &name)?;
    let message = Message::plain(&app.name, &format!("{} tests the channel {name}.", caller.name));
    let deliveries = vec![channel.send(&message).await];
    Ok(caller.answer(Json(Deliveries { deliveries }), &CausalityToken::new()))
}

/// Shows a message on every page, and sends it to all channels. Requires the permission `servers`.
#[utoipa::path(
    post, path = "/banner", tag = "notifications", request_body = Notify,
    responses((status = 200, body = Deliveries))
)]
pub(super) async fn notify(
    State(app): State<App>,
    caller: Caller,
    Body(Notify { message: line }): Body<Notify>,
) -> Result<WithToken<Json<Deliveries>>, Problem> {
    let mut channels = channels(&app, &caller)?;
    channels.retain(|channel| !channel.is_heartbeat());
    if !(1..=MAX_BANNER_LEN).contains(&line.chars().count()) || line.contains(char::is_control) {
        let detail =
            format!("invalid message: expected one line of 1 to {MAX_BANNER_LEN} characters");
        return Err(Problem::new(Code::InvalidValue, detail).of_field("message"));
    }
    let message = Message::plain(&app.name, &line);
    let token = write(&app, &caller, |edit| edit.set(Notifications::banner, line)).await?;
    let deliveries = join_all(channels.iter().map(|channel| channel.send(&message))).await;
    Ok(caller.answer(Json(Deliveries { deliveries }), &token))
}

/// Removes the message from all pages. Requires the permission `servers`.
#[utoipa::path(delete, path = "/banner", tag = "notifications", responses((status = 204)))]
pub(super) async fn clear(
    State(app): State<App>,
    caller: Caller,
) -> Result<WithToken<StatusCode>, Problem> {
    permissions::check(&caller, Action::Notifications)?;
    let token = write(&app, &caller, |edit| edit.set(Notifications::banner, String::new())).await?;
    Ok(caller.answer(StatusCode::NO_CONTENT, &token))
}

/// Returns all channels, if the caller may use them.
fn channels(app: &App, caller: &Caller) -> Result<Vec<Channel>, Problem> {
    permissions::check(caller, Action::Notifications)?;
    Ok(Channel::all(app.keys.keyring()))
}

fn find(app: &App, caller: &Caller, name: &str) -> Result<Channel, Problem> {
    let found = channels(app, caller)?.into_iter().find(|channel| channel.name == name);
    found.ok_or_else(|| Problem::not_found("channel", name))
}

async fn write(
    app: &App,
    caller: &Caller,
    apply: impl FnOnce(&mut Edit<'_, Notifications>) + Send + 'static,
) -> Result<CausalityToken, Problem> {
    let put = app.replica.put(Notifications::id(), caller.author(), |edit| {
        apply(edit);
        Ok(())
    });
    Ok(put.await?.token())
}
