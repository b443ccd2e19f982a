//! The signed-in user who visits a page. Other visitors are sent to the sign-in page.

use axum::{
    extract::FromRequestParts,
    http::{Uri, request::Parts},
    response::{IntoResponse, Redirect, Response},
};
use knot_server_http::html::in_query;
use knot_server_state::{
    access::Caller,
    app::App,
    problem::{Code, Problem},
};

use super::{Chrome, chrome::chrome, error::problem_page};

/// A signed-in user who visits a page.
pub(super) struct Visitor {
    pub(super) caller: Caller,
    pub(super) chrome: Chrome,
}

impl FromRequestParts<App> for Visitor {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, app: &App) -> Result<Self, Response> {
        match Caller::admit(parts, app).await {
            Ok(caller) => {
                let chrome = chrome(app, Some(&caller));
                Ok(Self { caller, chrome })
            }
            Err(problem) if problem.code == Code::Unauthenticated => Err(to_sign_in(&parts.uri)),
            Err(problem) => Err(problem_page(chrome(app, None), problem)),
        }
    }
}

impl Visitor {
    pub(super) fn show_problem(self, problem: Problem) -> Response {
        problem_page(self.chrome, problem)
    }
}

fn to_sign_in(uri: &Uri) -> Response {
    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    let query = in_query(path);
    let to = if path == "/" { "/sign-in".to_owned() } else { format!("/sign-in?next={query}") };
    Redirect::to(&to).into_response()
}
