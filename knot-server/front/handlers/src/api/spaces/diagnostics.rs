//! Logs, generations and resource usage of spaces. Only the home has them, so handlers query it.

#![allow(unused_qualifications, reason = "utoipa's macro produces them for handlers with a query")]

use std::io;

use axum::{
    Json,
    body::Body,
    extract::State,
    http::{HeaderName, header},
    response::{IntoResponse as _, Response},
};
use futures_util::{StreamExt as _, stream};
use knot_api::{Generations, SpaceUsage};
use knot_core::{id::Id, model::Space, names::Purpose};
use knot_facts::home_queries::{HomeQuery, HomeReply};
use knot_server_http::http::{
    causality::{WithToken, document_token},
    extract::{PathParam, QueryParams},
    list::ListQuery,
};
use knot_server_state::{
    access::{Caller, Lookup, permissions::SpaceAction},
    app::{AgentReader, App},
    problem::Problem,
};
use knot_server_views::spaces::diagnostics::{
    LogQuery, ServiceLogOptions, generations_of, query_home, query_service_log, usage_of,
};
use tokio_util::io::ReaderStream;

use crate::api::endpoint::handlers;

handlers! {
    /// Returns a log of a space, as text.
    ///
    /// The response header `knot-generation` names the generation that the log belongs to.
    GET_LOGS => logs {
        responses((status = 200, body = String, content_type = "text/plain")),
        params(LogQuery),
    }

    /// Returns the last 256 KiB of a service's output as text, with secrets masked.
    ///
    /// The log of a service that has ended stays until its next start. Of a stopped space, the home keeps the last
    /// 64 KiB before the stop. The response header `knot-generation` names the generation.
    GET_SERVICE_LOGS => service_logs {
        responses((status = 200, body = String, content_type = "text/plain")),
        params(ServiceLogOptions),
    }

    /// Returns the shell command that starts the agent of a space, for spaces on platform `manual`.
    ///
    /// Keep the command secret: it contains the agent's enrolment secret.
    GET_AGENT_COMMAND => launch {
        responses((status = 200, body = String, content_type = "text/plain")),
    }

    /// Returns the resource usage of a space: the current one, and one sample per minute of the last
    /// day.
    GET_USAGE => usage { responses((status = 200, body = SpaceUsage)) }

    /// Lists the generations of a space whose logs its home has kept.
    LIST_GENERATIONS => generations { responses((status = 200, body = Generations)) }
}

/// The header that names the generation of a log.
const GENERATION: HeaderName = HeaderName::from_static("knot-generation");

async fn logs(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    QueryParams(wanted): QueryParams<LogQuery>,
) -> Result<Response, Problem> {
    let space = Lookup::new(&app).find(&caller, &key, Purpose::Reading)?;
    let query = wanted.for_home(&space, wanted.follow)?;
    let reply = query_home(&app, &space, query).await?;
    stream_log(app, caller, space.id(), reply)
}

async fn service_logs(
    State(app): State<App>,
    caller: Caller,
    PathParam((key, service)): PathParam<(String, String)>,
    QueryParams(wanted): QueryParams<ServiceLogOptions>,
) -> Result<Response, Problem> {
    let space = Lookup::new(&app).find(&caller, &key, Purpose::Reading)?;
    let reply = query_service_log(&app, &space, &service, &wanted).await?;
    stream_log(app, caller, space.id(), reply)
}

/// Passes on the log in a home's reply, for as long as the caller may see the space.
fn stream_log(
    app: App,
    caller: Caller,
    space: Id<Space>,
    (reply, reader): (HomeReply, AgentReader),
) -> Result<Response, Problem> {
    let HomeReply::Text(generation) = reply else { return Err(Problem::internal()) };
    let server = app.clone();
    let revoked = async move {
        tokio::select! {
            _ = app.unavailable() => {}
            () = caller.sight_revoked(&app, space) => {}
        }
    };
    // Without an error, clients would take the log for complete, and not ask another server.
    let cut = async move {
        stream::iter(
            server.is_unavailable().then(|| Err(io::Error::other("the server stops or stalls"))),
        )
    };
    let text = ReaderStream::new(reader).take_until(revoked).chain(stream::once(cut).flatten());
    let headers = [
        (header::CONTENT_TYPE, "text/plain; charset=utf-8".to_owned()),
        (GENERATION, generation.to_string()),
    ];
    Ok((headers, Body::from_stream(text)).into_response())
}

async fn launch(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> Result<Response, Problem> {
    let space = Lookup::new(&app).find_for(&caller, &key, SpaceAction::AgentCommand)?;
    let (reply, reader) = query_home(&app, &space, HomeQuery::Launch(space.id().uuid())).await?;
    let HomeReply::Text(generation) = reply else { return Err(Problem::internal()) };
    let headers = [
        (header::CONTENT_TYPE, "text/plain; charset=utf-8".to_owned()),
        (header::CACHE_CONTROL, "no-store".to_owned()),
        (GENERATION, generation.to_string()),
    ];
    Ok((headers, Body::from_stream(ReaderStream::new(reader))).into_response())
}

async fn usage(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> Result<Json<SpaceUsage>, Problem> {
    let space = Lookup::new(&app).find(&caller, &key, Purpose::Reading)?;
    usage_of(&app, &space).await.map(Json)
}

async fn generations(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    query: ListQuery,
) -> Result<WithToken<Response>, Problem> {
    let space = Lookup::new(&app).find(&caller, &key, Purpose::Reading)?;
    let generations = generations_of(&app, &space).await?;
    query.answer(&caller, &Generations { generations }, &document_token(&space))
}
