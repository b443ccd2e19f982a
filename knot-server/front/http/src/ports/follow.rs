//! The requests with which a window of the editor outlasts its server, and a stop of its space. The agent adds the
//! script that makes them, `knot-agent/src/editor/page/watch.js`.
//!
//! 1. A visible window requests `/_knot/status` from its own host every second. The server answers by itself, so this
//!    neither starts the space nor counts as its use.
//! 2. If the server is silent for 5 s, the window asks the other members for `/failover?editor=LABEL`. One that is
//!    ready redirects to `/_knot/arrive` on its own host name for that editor.
//! 3. The window opens that page, with its encrypted state in the fragment. The page stores the fragment in the tab,
//!    so that it outlasts a sign-in and a wait for the space.
//!
//! The space controls that script. So unlike knot's own pages, it gets no ticket, and the browser must have a session
//! on the other server or sign in there.

use axum::{
    Json,
    http::{
        HeaderValue,
        header::{ACCESS_CONTROL_ALLOW_ORIGIN, CACHE_CONTROL, CONTENT_SECURITY_POLICY},
    },
    response::{Html, IntoResponse as _, Response},
};
use knot_core::{model::Space, replica::Doc};
use knot_server_state::{
    access::{
        Caller,
        permissions::{self, SpaceAction},
    },
    app::{
        App,
        origins::{self, WebOrigin},
        ports::address::{Address, PortName},
    },
    auth,
};
use serde::Serialize;

use super::{
    editor,
    request::{PortRequest, redirect},
    start::{self, State, sentence},
};

/// Path of the status, on the editor's host.
pub(super) const STATUS_PATH: &str = "/_knot/status";
/// Path of the page that receives a window, on the editor's host.
pub(super) const ARRIVAL_PATH: &str = "/_knot/arrive";
/// The policy of that page, whose text is constant.
const ARRIVAL_POLICY: &str =
    "default-src 'none'; script-src 'unsafe-inline'; frame-ancestors 'none'; base-uri 'none'";

/// The state of a window's server and space. Agents of older releases read it too, so it only gains fields.
#[derive(Serialize)]
struct Status {
    /// The name of this server.
    server: String,
    is_ready: bool,
    /// The members that the window may move to.
    servers: Vec<WebOrigin>,
    /// The key for the state of this user's windows in this space.
    key: Option<[u8; 32]>,
    /// A window cannot reconnect to another generation.
    generation: String,
    notice: Option<Notice>,
}

/// Why a space cannot be used now, and what the user can do.
#[derive(Serialize)]
struct Notice {
    title: String,
    detail: String,
    /// The text of the button.
    label: &'static str,
    /// The page that the button opens; `None` for the editor itself.
    url: Option<String>,
}

/// Returns whether a request is for the host of an editor, which need not exist.
pub(super) fn is_for_editor(target: &PortRequest) -> bool {
    target.prefix.is_none()
        && matches!(
            target.address,
            Some(
                Address::Named { port: PortName::Number(editor::PORT), .. }
                    | Address::ById { port: editor::PORT, .. }
            )
        )
}

/// `GET /failover?editor=LABEL`: redirects to the page that receives this editor here. Any page may ask, so the answer
/// does not depend on whether the space exists.
pub fn invite(app: &App, label: &str) -> Option<Response> {
    let accepts = editor::is_offered(app) && is_for_editor(&PortRequest::by_host(label));
    let origin = app.ports().filter(|_| accepts)?.origin_of_label(label)?;
    Some(for_any_page(redirect(&format!("{origin}{ARRIVAL_PATH}"))))
}

/// `GET /_knot/arrive`. It continues to the waiting page, so that a window which moves by itself undoes no stop.
pub(super) fn arrive() -> Response {
    let headers = [(CONTENT_SECURITY_POLICY, ARRIVAL_POLICY), (CACHE_CONTROL, "no-store")];
    for_any_page((headers, Html(include_str!("arrival.html"))).into_response())
}

fn for_any_page(mut response: Response) -> Response {
    response.headers_mut().insert(ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*"));
    response
}

/// `GET /_knot/status`, for a user of the space. `offer` is the offer to continue it on another server.
pub(super) async fn status(
    app: &App,
    caller: &Caller,
    space: &Doc<Space>,
    offer: Option<&str>,
) -> Response {
    let status = Status {
        server: app.name.clone(),
        is_ready: app.health.readiness().is_ready(),
        servers: origins::others(app),
        key: auth::ports::editor_key(&app.keys, caller.user, space.id()).ok(),
        generation: start::status(app, space).generation.to_string(),
        notice: notice(app, caller, space, offer).await,
    };
    ([(CACHE_CONTROL, "no-store")], Json(status)).into_response()
}

/// The space's scripts can press the button, so it does only what a link to the editor or to knot's page does.
async fn notice(
    app: &App,
    caller: &Caller,
    space: &Doc<Space>,
    offer: Option<&str>,
) -> Option<Notice> {
    let page = app.ports()?.page(&format!("/spaces/{}?then=editor", space.id()));
    let (news, detail, needs_start) = match (offer, start::state(app, space)) {
        (Some(offer), _) => ("cannot be reached", sentence(offer), false),
        (None, State::Running) => return None,
        (None, State::Starting(state)) => {
            ("is starting", start::progress(app, space, state).to_owned(), false)
        }
        (None, State::Failed(cause)) => {
            ("has failed", sentence(cause.as_deref().unwrap_or("its page shows the cause")), true)
        }
        (None, State::Stopped) => {
            let why = start::why_stopped(app, space);
            ("is stopped", why.unwrap_or_else(|| "Stopped on request.".to_owned()), true)
        }
    };
    let (label, url) = if !(needs_start && permissions::may(caller, space, SpaceAction::Run)) {
        ("Open space", Some(page))
    } else if start::starts_for(app, space, Some(caller)).await {
        ("Start", None)
    } else {
        ("Start on its page", Some(page))
    };
    Some(Notice { title: format!("{} {news}", start::name(app, space)), detail, label, url })
}
