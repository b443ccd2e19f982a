//! The requests with which `web/static/failover.js` moves a page to another server, and the page that
//! receives it there.
//!
//! 1. While its server works, the page fetches `/failover/ticket` every 10 s. It gets the addresses
//!    of up to 12 other members, and a *ticket*: its session cookie, encrypted with the cluster's
//!    data key.
//! 2. A visible page requests `/livez` every second, and `/readyz` if a connection is lost for 2 s.
//!    Without a good answer within 0.75 s, it asks the others for `/failover`, and takes the first
//!    one that is ready.
//! 3. It gives its own server another 1.5 s, because the user's network may have just returned.
//! 4. It posts a form to `/failover` on the other server. The form has the ticket, the page's
//!    address, and the storage entries whose keys begin with `knot.`. These are drafts, settings,
//!    terminal layouts and unacknowledged keystrokes.
//! 5. That server sets the session cookie, and returns a page that stores the entries and opens the
//!    address.
//!
//! A page also moves if its server refuses a change with `not_writable`, and another one is ready
//! for writes. It never repeats a change there. The next page says that the change was not saved,
//! or that its outcome is unknown.
//!
//! A page gets no ticket if its host is not that of the server's `http.url`, or if another member
//! has the same URL. A load balancer then chooses the server.
//!
//! If the user was typing, the next page says so, and ignores further keys until a pause of a
//! second. So the rest of that line does not run without the lost keys. At most 2 MB of drafts go
//! along. The old host keeps its drafts, and offers them again if the user returns.

mod tickets;

use askama::Template;
use axum::{
    Json,
    body::Body,
    extract::{RawQuery, Request, State},
    http::{HeaderMap, HeaderValue, StatusCode, header, request::Parts},
    middleware::Next,
    response::{IntoResponse, Response},
};
use futures_util::StreamExt as _;
use knot_server_http::{
    html::{LocalPath, allow_requests_to, html_with_status},
    http::body::{self, MAX_ANONYMOUS_SIZE},
    ports::follow,
};
use knot_server_state::{
    access::{
        Caller,
        admission::{FromOwnPages, host},
    },
    app::{
        App,
        origins::{self, WebOrigin},
    },
    auth::cookies::{cookie, session_cookie, session_cookie_name},
    problem::{Code, Problem},
};
use serde::Serialize;

use super::error::not_signed_in;

/// The only path that a page may request from another server.
pub(super) const PATH: &str = knot_api::routes::outside::FAILOVER.path;
/// Maximum size of a form with a ticket, in bytes. `failover.js` sends less.
const MAX_FORM_SIZE: usize = 4 << 20;

/// Everything that a page needs once its server is gone.
#[derive(Serialize)]
struct Plan {
    targets: Vec<WebOrigin>,
    ticket: String,
}

/// `GET /failover/ticket`: the browser's ticket, or null if the page has nowhere to go.
pub(super) async fn ticket(
    State(app): State<App>,
    _: FromOwnPages,
    parts: Parts,
) -> Result<impl IntoResponse, Problem> {
    let session = cookie(&parts.headers, session_cookie_name(app.https))
        .filter(|_| Caller::by_session(&app, &parts.headers).is_some())
        .ok_or_else(|| Problem::new(Code::Unauthenticated, "no valid session: sign in again"))?;
    let targets = origins::targets(&app, host(&parts).unwrap_or_default());
    let plan = match targets.is_empty() {
        true => None,
        false => Some(Plan { targets, ticket: tickets::issue(&app, session)? }),
    };
    Ok(([(header::CACHE_CONTROL, "no-store")], Json(plan)))
}

/// `GET /failover`: whether this server would accept the page that asks. With `?writes`, being ready
/// for reads is not enough. With `?editor=LABEL`, a window of the editor asks.
pub(super) async fn probe(
    State(app): State<App>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Response {
    let readiness = app.health.readiness();
    let is_ready = match query.as_deref() {
        Some("writes") => readiness.is_ready_for_writes(),
        _ => readiness.is_ready(),
    };
    if let Some(label) = query.as_deref().and_then(|query| query.strip_prefix("editor=")) {
        let invitation = follow::invite(&app, label).filter(|_| is_ready);
        return invitation.unwrap_or_else(|| StatusCode::CONFLICT.into_response());
    }
    let accepts = source(&app, &headers).is_some() && is_ready;
    match headers.get(header::ORIGIN).filter(|_| accepts) {
        Some(origin) => [(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin)].into_response(),
        None => StatusCode::CONFLICT.into_response(),
    }
}

/// `POST /failover`: continues a page of another member, with its session and its drafts.
pub(super) async fn arrive(State(app): State<App>, headers: HeaderMap, body: Body) -> Response {
    admit(&app, &headers, body).await.unwrap_or_else(|problem| not_signed_in(&app, problem))
}

async fn admit(app: &App, headers: &HeaderMap, body: Body) -> Result<Response, Problem> {
    // Otherwise any page could sign its visitors in as another user, or give them drafts.
    let from = source(app, headers).ok_or_else(|| {
        let detail = "The page that sent you here does not belong to a server of this cluster.";
        Problem::new(Code::CrossOrigin, detail)
    })?;
    let form = body::arrive(app, None, read_form(app, body)).await?.ok_or_else(|| {
        Problem::new(Code::MalformedRequest, "The previous page sent too much, or broke off.")
    })?;
    let page = ArrivalPage {
        from,
        to: app.name.clone(),
        next: field(&form, "next").and_then(LocalPath::parse).unwrap_or_else(LocalPath::root),
        storage: field(&form, "storage").unwrap_or_default().to_owned(),
    };
    // After the end of a session, the drafts still arrive, and the user signs in again.
    let Some(cookie) = redeem(app, &form).await else {
        return Ok(html_with_status(StatusCode::UNAUTHORIZED, &page));
    };
    Ok(([(header::SET_COOKIE, cookie)], html_with_status(StatusCode::OK, &page)).into_response())
}

/// Returns the name of the member whose page has sent a request.
fn source(app: &App, headers: &HeaderMap) -> Option<String> {
    origins::source(app, headers.get(header::ORIGIN)?.to_str().ok()?)
}

/// Reads a form. It may only be large if it begins with a ticket.
async fn read_form(app: &App, body: Body) -> Option<Vec<u8>> {
    let (mut chunks, mut form) = (body.into_data_stream(), Vec::new());
    let mut limit = MAX_ANONYMOUS_SIZE;
    while let Some(chunk) = chunks.next().await {
        form.extend_from_slice(&chunk.ok()?);
        if form.len() > limit && session(app, &form).is_some() {
            limit = MAX_FORM_SIZE;
        }
        if form.len() > limit {
            return None;
        }
    }
    Some(form)
}

/// Returns a field of a form in the encoding `text/plain`, which has a line for each field.
fn field<'a>(form: &'a [u8], name: &str) -> Option<&'a str> {
    let mut lines = form.split(|byte| *byte == b'\n');
    let value = lines.find_map(|line| line.strip_prefix(name.as_bytes())?.strip_prefix(b"="))?;
    str::from_utf8(value.trim_ascii_end()).ok()
}

fn session(app: &App, form: &[u8]) -> Option<String> {
    tickets::open(app, field(form, "ticket")?)
}

/// Returns the `Set-Cookie` header for the form's session, if that is still valid.
async fn redeem(app: &App, form: &[u8]) -> Option<HeaderValue> {
    let session = session(app, form)?;
    let cookie = format!("{}={session}", session_cookie_name(app.https)).parse().ok()?;
    Caller::identify(app, &HeaderMap::from_iter([(header::COOKIE, cookie)])).await.ok()?;
    session_cookie(Some(&session), app.https)
}

/// Adds the other servers to the content security policy of a page. Only signed-in users learn of them.
pub(super) async fn allow_targets(
    State(app): State<App>,
    parts: Parts,
    request: Request,
    next: Next,
) -> Response {
    let mut response = next.run(request).await;
    let kind = response.headers().get(header::CONTENT_TYPE);
    let is_page = kind.is_some_and(|kind| kind.as_bytes().starts_with(b"text/html"));
    if is_page && Caller::by_session(&app, &parts.headers).is_some() {
        let targets = origins::targets(&app, host(&parts).unwrap_or_default());
        allow_requests_to(&mut response, targets.iter().map(|origin| format!("{origin}{PATH}")));
    }
    response
}

/// `/failover`: stores the drafts from another server's page, and then opens that page here.
#[derive(Template)]
#[template(path = "arrival.html")]
pub struct ArrivalPage {
    /// Name of the server that has failed.
    pub from: String,
    /// Name of this server.
    pub to: String,
    /// The page to open.
    pub next: LocalPath,
    /// The entries of the browser's storage, as JSON.
    pub storage: String,
}
