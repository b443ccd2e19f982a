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

use crate::api::endpoint::handlers;

handlers! {
    /// Lists the channels that receive alarms. Requires the permission `servers`.
    LIST_CHANNELS => list { responses((status = 200, body = Channels)) }

    /// Adds a channel, or replaces its settings. Requires the permission `servers`.
    SET_CHANNEL => set {
        request_body = SetChannel,
        responses((status = 200, body = knot_api::Channel)),
    }

    /// Deletes a channel. Requires the permission `servers`.
    DELETE_CHANNEL => delete { responses((status = 204)) }

    /// Sends a test message from this server to a channel. Requires the permission `servers`.
    TEST_CHANNEL => test { responses((status = 200, body = Deliveries)) }

    /// Shows a message on every page, and sends it to all channels. Requires the permission `servers`.
    NOTIFY => notify { request_body = Notify, responses((status = 200, body = Deliveries)) }

    /// Removes the message from all pages. Requires the permission `servers`.
    CLEAR_BANNER => clear { responses((status = 204)) }
}

async fn list(
    State(app): State<App>,
    caller: Caller,
    query: ListQuery,
) -> Result<WithToken<Response>, Problem> {
    let channels = channels::all(&app, &caller)?.iter().map(Channel::to_api).collect();
    query.answer(&caller, &Channels { channels }, &recent::<Notifications>(&app.replica, |_| true))
}

async fn set(
    State(app): State<App>,
    caller: Caller,
    PathParam(name): PathParam,
    Body(settings): Body<SetChannel>,
) -> Result<WithToken<Json<knot_api::Channel>>, Problem> {
    let (channel, token) = channels::set(&app, &caller, name, settings).await?;
    Ok(caller.answer(Json(channel.to_api()), &token))
}

async fn delete(
    State(app): State<App>,
    caller: Caller,
    PathParam(name): PathParam,
) -> Result<WithToken<StatusCode>, Problem> {
    let token = channels::delete(&app, &caller, name).await?;
    Ok(caller.answer(StatusCode::NO_CONTENT, &token))
}

async fn test(
    State(app): State<App>,
    caller: Caller,
    PathParam(name): PathParam,
) -> Result<WithToken<Json<Deliveries>>, Problem> {
    let deliveries = channels::test(&app, &caller, &name).await?;
    Ok(caller.answer(Json(deliveries), &CausalityToken::new()))
}

async fn notify(
    State(app): State<App>,
    caller: Caller,
    Body(Notify { message: line }): Body<Notify>,
) -> Result<WithToken<Json<Deliveries>>, Problem> {
    let (deliveries, token) = channels::announce(&app, &caller, line).await?;
    Ok(caller.answer(Json(deliveries), &token))
}

async fn clear(State(app): State<App>, caller: Caller) -> Result<WithToken<StatusCode>, Problem> {
    let token = channels::clear_banner(&app, &caller).await?;
    Ok(caller.answer(StatusCode::NO_CONTENT, &token))
}
