//! The sign-in pages.

pub(super) mod openid;

use askama::Template;
use axum::{
    extract::State,
    http::{HeaderValue, header, request::Parts},
    response::{IntoResponse, Redirect, Response},
};
use knot_server_http::{
    html::{LocalPath, html},
    http::{extract::QueryParams, session::with_session},
};
use knot_server_rules::accounts::{
    attempts::ClientInfo,
    passkeys, providers,
    sign_in::{self, CONFIRMED, Confirmed},
};
use knot_server_state::{
    access::{Caller, settled},
    app::App,
    auth::Rejection,
};
use serde::Deserialize;

use super::{Chrome, chrome::chrome, error};

/// `/sign-in`: a form for user name and password. The page's script sends it to the API.
#[derive(Template)]
#[template(path = "sign_in.html")]
pub struct SignInPage {
    /// The frame of the page; its `user` is `None`.
    pub chrome: Chrome,
    /// Where to send the browser after signing in.
    pub next: LocalPath,
    /// Whether browsers can use passkeys at this server's address.
    pub passkeys: bool,
    /// Names of the identity providers that sign users in.
    pub providers: Vec<String>,
}

/// `/sign-in/code`: asks for the second factor after an identity provider has identified the user.
#[derive(Template)]
#[template(path = "sign_in_code.html")]
pub struct SignInCodePage {
    /// The frame of the page; its `user` is `None`.
    pub chrome: Chrome,
    /// Where to send the browser after signing in.
    pub next: LocalPath,
}

/// The query that names the page to open after signing in.
#[derive(Deserialize)]
pub(crate) struct Next {
    next: Option<String>,
}

impl Next {
    /// Returns the page if it is on this server, or else the first page.
    pub(crate) fn path(&self) -> LocalPath {
        self.next.as_deref().and_then(LocalPath::parse).unwrap_or_else(LocalPath::root)
    }
}

pub(super) async fn sign_in(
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

pub(super) async fn sign_in_code(State(app): State<App>, parts: Parts) -> Response {
    let confirmed: Option<Confirmed> = CONFIRMED.read(&app, &parts.headers);
    match confirmed.and_then(|confirmed| LocalPath::parse(&confirmed.next)) {
        Some(next) => html(&SignInCodePage { chrome: chrome(&app, None), next }),
        None => Redirect::to("/sign-in").into_response(),
    }
}

/// The query of a link that signs a user in.
#[derive(Deserialize)]
pub struct LinkCode {
    #[serde(default)]
    code: String,
    next: Option<String>,
}

/// `GET /sign-in/link`: signs a user in with the code of a link, and opens the page `next`.
pub async fn link(
    State(app): State<App>,
    client: ClientInfo,
    QueryParams(link): QueryParams<LinkCode>,
) -> Response {
    let proven = match settled(&app, || sign_in::with_link(&app, &link.code)).await {
        Ok(proven) => proven,
        Err(Rejection::Behind) => return error::early_link(&app),
        Err(Rejection::Invalid | Rejection::UnknownKey) => {
            return error::bad_link(
                &app,
                "It has expired, or belongs to another cluster. To create a new one, run \
                 `knot-server admin NAME` on a server.",
            );
        }
    };
    let next = Next { next: link.next }.path().to_string();
    let signed_in = with_session(&app, &proven, &client, Redirect::to(&next));
    let mut response = match signed_in.await {
        Ok(response) => response,
        Err(problem) => return problem.into_response(),
    };
    let headers = response.headers_mut();
    headers.insert(header::REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}
