//! The page for errors.

use askama::Template;
use axum::{
    extract::{OriginalUri, State},
    http::{StatusCode, header, request::Parts},
    response::{IntoResponse, Response},
};
use knot_server_http::html::html_with_status;
use knot_server_state::{
    access::Caller,
    app::App,
    problem::{Code, Problem},
};

use super::{Chrome, chrome::chrome};

/// An error page: what happened, and what to do.
#[derive(Template)]
#[template(path = "error.html")]
pub struct ErrorPage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// Status of the response.
    pub status: StatusCode,
    /// What happened, in a few words.
    pub title: String,
    /// Details, and what to do.
    pub detail: String,
}

impl ErrorPage {
    /// Returns the page for status 404. Users who may not know that something exists get it too.
    #[must_use]
    pub fn not_found(chrome: Chrome) -> Self {
        Self {
            chrome,
            status: StatusCode::NOT_FOUND,
            title: "Page not found".to_owned(),
            detail: "This page does not exist, its content was deleted, or you may not see it."
                .to_owned(),
        }
    }

    /// Returns the page for status 403. `detail` names the missing permission.
    #[must_use]
    pub fn forbidden(chrome: Chrome, detail: String) -> Self {
        Self {
            chrome,
            status: StatusCode::FORBIDDEN,
            title: "Permission denied".to_owned(),
            detail,
        }
    }

    /// Returns the page for status 500. The cause is only logged.
    #[must_use]
    pub fn internal(chrome: Chrome) -> Self {
        let detail = format!(
            "Nothing was changed. Try again. If the error persists, see the log of server {}.",
            chrome.server
        );
        Self {
            chrome,
            status: StatusCode::INTERNAL_SERVER_ERROR,
            title: "Server error".to_owned(),
            detail,
        }
    }
}

impl IntoResponse for ErrorPage {
    fn into_response(self) -> Response {
        html_with_status(self.status, &self)
    }
}

/// Returns a problem as an HTML page.
pub(super) fn problem_page(chrome: Chrome, problem: Problem) -> Response {
    let code = problem.code;
    let page = match code {
        Code::NotFound => ErrorPage::not_found(chrome),
        Code::Forbidden => ErrorPage::forbidden(chrome, problem.detail),
        Code::Internal => ErrorPage::internal(chrome),
        code => ErrorPage {
            chrome,
            status: code.status(),
            title: code.title().to_owned(),
            detail: problem.detail,
        },
    };
    let mut response = page.into_response();
    if code == Code::Behind {
        // Marks and metrics recognise a refusal by its code.
        response.extensions_mut().insert(code);
    }
    response
}

/// Returns the page for a link whose user or key this server has not received yet.
pub(super) fn early_link(app: &App) -> Response {
    let why = match app.is_cut_off() {
        true => "The link comes from a server that cannot be reached at the moment.",
        false => "The account that the link is for has not arrived here.",
    };
    ErrorPage {
        chrome: chrome(app, None),
        status: StatusCode::SERVICE_UNAVAILABLE,
        title: "This link does not work here yet".to_owned(),
        detail: format!("{why} The link is not used up: try again later."),
    }
    .into_response()
}

/// Responds to paths that do not exist: with a page for browsers, with a problem for programs.
pub(super) async fn not_found(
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
pub(crate) fn bad_link(app: &App, detail: &str) -> Response {
    ErrorPage {
        chrome: chrome(app, None),
        status: StatusCode::UNAUTHORIZED,
        title: "Invalid sign-in link".to_owned(),
        detail: detail.to_owned(),
    }
    .into_response()
}

/// Returns the page for a failed sign-in that began on another site.
pub(crate) fn not_signed_in(app: &App, problem: Problem) -> Response {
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
