//! Handlers of the web pages. They show the same data as the API, and redirect visitors who are not
//! signed in.

mod account;
mod activity;
mod cluster;
mod cluster_backups;
mod conflicts;
mod deleted;
mod failover;
mod frame;
mod invitation;
mod new_space;
mod palette;
mod recovery;
mod rows;
mod second_factor;
mod servers;
mod space;
mod spaces;
mod starts;
mod templates;
mod terminal;
mod users;
mod volumes;

use axum::{
    Router,
    extract::{FromRequestParts, OriginalUri, State},
    http::{StatusCode, Uri, header, request::Parts},
    middleware,
    response::{IntoResponse, Redirect, Response},
    routing::get,
};
use serde::Deserialize;

use self::{conflicts::conflict, frame::chrome};
use super::{
    caller::{QueryParams, clear_seen_if_behind},
    providers,
    sign_in::{code, openid},
};
use crate::{
    access::{App, Caller, Code, Problem, passkeys},
    pages::{
        Chrome, ErrorPage, LocalPath, SignInCodePage, SignInPage, html, security_headers,
        static_router,
    },
};

/// Returns the routes of the pages and their static files.
pub(super) fn router(app: &App) -> Router<App> {
    Router::new()
        .route("/", get(spaces::page))
        .route("/search", get(palette::options))
        .route("/sign-in", get(sign_in))
        .route("/sign-in/code", get(sign_in_code))
        .route("/sign-in/with/{provider}", get(openid::begin))
        .route(openid::CALLBACK, get(openid::callback))
        .route(failover::PATH, get(failover::probe).post(failover::arrive))
        .route("/failover/ticket", get(failover::ticket))
        .route("/invitation", get(invitation::page))
        .route("/account", get(account::page))
        .route("/account/second-factor", get(second_factor::page))
        .route("/spaces/new", get(new_space::page))
        .route("/spaces/{space}", get(space::overview::page))
        .route("/spaces/{space}/logs", get(space::logs))
        .route("/spaces/{space}/activity", get(space::activity))
        .route("/spaces/{space}/sharing", get(space::settings::sharing))
        .route("/spaces/{space}/settings", get(space::settings::page))
        .route("/spaces/{space}/backups", get(space::backups))
        .route("/spaces/{space}/backups/{backup}", get(space::backup))
        .route("/spaces/{space}/terminal", get(terminal::page))
        .route("/templates", get(templates::list))
        .route("/templates/new", get(templates::new))
        .route("/templates/{template}", get(templates::about::page))
        .route("/templates/{template}/file", get(templates::file))
        .route("/templates/{template}/spaces", get(templates::spaces::page))
        .route("/templates/{template}/history", get(templates::history::page))
        .route("/deleted", get(deleted::page))
        .route("/volumes", get(volumes::page))
        .route("/servers/{server}/recover", get(recovery::page))
        .route("/backups", get(cluster_backups::show))
        .route("/servers", get(servers::list))
        .route("/servers/{server}", get(servers::one))
        .route("/variables", get(cluster::variables))
        .route("/activity", get(activity::page))
        .route("/users", get(users::users))
        .route("/users/{user}", get(users::user))
        .route("/groups", get(users::groups))
        .route("/groups/{group}", get(users::group))
        .route("/roles", get(users::roles))
        .route("/providers", get(users::providers))
        .merge(static_router().route_layer(middleware::from_fn_with_state(
            app.clone(),
            cluster::asset_of_other_release,
        )))
        .fallback(not_found)
        .layer(middleware::map_response(security_headers))
        .layer(middleware::from_fn_with_state(app.clone(), failover::allow_targets))
}

/// A signed-in user who visits a page.
struct Visitor {
    caller: Caller,
    chrome: Chrome,
}

impl FromRequestParts<App> for Visitor {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, app: &App) -> Result<Self, Response> {
        let identified = Caller::identify(app, &parts.headers).await;
        if identified.is_err_and(|problem| problem.code == Code::Unauthenticated) {
            return Err(to_sign_in(&parts.uri));
        }
        match Caller::admit(parts, app).await {
            Ok(caller) => {
                let chrome = chrome(app, Some(&caller));
                Ok(Self { caller, chrome })
            }
            Err(problem) => {
                let response = problem_page(chrome(app, None), problem.clone());
                Err(clear_seen_if_behind(problem.code, app.https, response))
            }
        }
    }
}

impl Visitor {
    fn show_problem(self, problem: Problem) -> Response {
        problem_page(self.chrome, problem)
    }
}

/// Returns a problem as an HTML page.
fn problem_page(chrome: Chrome, problem: Problem) -> Response {
    match problem.code {
        Code::NotFound => ErrorPage::not_found(chrome),
        Code::Forbidden => ErrorPage::forbidden(chrome, problem.detail),
        Code::Internal => ErrorPage::internal(chrome),
        code => ErrorPage {
            chrome,
            status: code.status(),
            title: code.title().to_owned(),
            detail: problem.detail,
        },
    }
    .into_response()
}

fn to_sign_in(uri: &Uri) -> Response {
    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    let query = in_query(path);
    let to = if path == "/" { "/sign-in".to_owned() } else { format!("/sign-in?next={query}") };
    Redirect::to(&to).into_response()
}

/// Percent-encodes a string for the query of a URL.
fn in_query(text: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~/".contains(&byte);
    text.bytes()
        .map(|byte| if plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") })
        .collect()
}

/// The query that names the page to open after signing in.
#[derive(Deserialize)]
pub(super) struct Next {
    next: Option<String>,
}

impl Next {
    /// Returns the page if it is on this server, or else the first page.
    pub(super) fn path(&self) -> LocalPath {
        self.next.as_deref().and_then(LocalPath::parse).unwrap_or_else(LocalPath::root)
    }
}

async fn sign_in(
    State(app): State<App>,
    QueryParams(next): QueryParams<Next>,
    parts: Parts,
) -> Response {
    let next = next.path();
    if Caller::identify(&app, &parts.headers).await.is_ok() {
        return Redirect::to(&next.to_string()).into_response();
    }
    html(&SignInPage {
        chrome: chrome(&app, None),
        next,
        passkeys: passkeys::are_possible(&app),
        providers: providers::for_sign_in(&app),
    })
}

async fn sign_in_code(State(app): State<App>, parts: Parts) -> Response {
    let confirmed = code::confirmed(&app, &parts.headers);
    match confirmed.and_then(|confirmed| LocalPath::parse(&confirmed.next)) {
        Some(next) => html(&SignInCodePage { chrome: chrome(&app, None), next }),
        None => Redirect::to("/sign-in").into_response(),
    }
}

/// Responds to paths that do not exist: with a page for browsers, with a problem for programs.
async fn not_found(
    State(app): State<App>,
    OriginalUri(uri): OriginalUri,
    parts: Parts,
) -> Response {
    let accept = parts.headers.get(header::ACCEPT).and_then(|value| value.to_str().ok());
    if !accept.is_some_and(|accept| accept.contains("text/html")) {
        return Problem::new(Code::NotFound, format!("no such path: {}", uri.path()))
            .into_response();
    }
    let caller = Caller::identify(&app, &parts.headers).await.ok();
    ErrorPage::not_found(chrome(&app, caller.as_ref())).into_response()
}

/// Returns the page for an invalid sign-in link.
pub(super) fn bad_link(app: &App, detail: &str) -> Response {
    ErrorPage {
        chrome: chrome(app, None),
        status: StatusCode::UNAUTHORIZED,
        title: "Invalid sign-in link".to_owned(),
        detail: detail.to_owned(),
    }
    .into_response()
}

/// Returns the page for a failed sign-in that began on another site.
pub(super) fn not_signed_in(app: &App, problem: Problem) -> Response {
    let page = ErrorPage {
        chrome: chrome(app, None),
        status: problem.code.status(),
        title: "You are not signed in".to_owned(),
        detail: problem.detail,
    };
    let mut response = page.into_response();
    // The activity log recognises failed sign-ins by their code.
    response.extensions_mut().insert(problem.code);
    response
}
