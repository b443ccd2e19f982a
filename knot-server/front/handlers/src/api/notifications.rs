//! Channels, and the banner on all pages.

use axum::{Json, extract::State, http::StatusCode, response::Response};
use knot_api::{Channels, Deliveries, Notify, SetChannel};
use knot_core::{model::Notifications, replica::CausalityToken};
use knot_server_http::http::{
    body::Body,
    causality::{WithToken, recent},
    extract::PathParam,
    list::ListQuery,
};
use knot_server_monitoring::notifications::Channel;
use knot_server_rules::cluster::channels;
use knot_server_state::{access::Caller, app::App, problem::Problem};

/// Lists the channels that receive alarms. Requires the permission `servers`.
#[utoipa::path(get, path = "/channels", tag = "notifications", responses((status = 200, body = Channels)))]
pub(super) async fn list(
    State(app): State<App>,
    caller: Caller,
    query: ListQuery,
) -> Result<WithToken<Response>, Problem> {
    let channels = channels::all(&app, &caller)?.iter().map(Channel::to_api).collect();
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
    let (channel, token) = channels::set(&app, &caller, name, settings).await?;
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
    let token = channels::delete(&app, &caller, name).await?;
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
    let deliveries = channels::test(&app, &caller, &name).await?;
    Ok(caller.answer(Json(deliveries), &CausalityToken::new()))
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
    let (deliveries, token) = channels::announce(&app, &caller, line).await?;
    Ok(caller.answer(Json(deliveries), &token))
}

/// Removes the message from all pages. Requires the permission `servers`.
#[utoipa::path(delete, path = "/banner", tag = "notifications", responses((status = 204)))]
pub(super) async fn clear(
    State(app): State<App>,
    caller: Caller,
) -> Result<WithToken<StatusCode>, Problem> {
    let token = channels::clear_banner(&app, &caller).await?;
    Ok(caller.answer(StatusCode::NO_CONTENT, &token))
}
