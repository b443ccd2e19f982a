//! The terminal page.

use askama::Template;
use axum::http::header;
use axum::response::{IntoResponse, Response};

use super::{headers::TERMINAL_POLICY, html};

/// `/spaces/{id}/terminal`: a terminal that fills the window. The page has no navigation.
#[derive(Template)]
#[template(path = "terminal.html")]
pub struct TerminalPage {
    /// The space's id.
    pub id: String,
    /// The space's name.
    pub name: String,
    /// Name of the server that the terminal is connected through.
    pub server: String,
    /// The message of `knot notify`; empty for none.
    pub banner: String,
}

impl IntoResponse for TerminalPage {
    fn into_response(self) -> Response {
        ([(header::CONTENT_SECURITY_POLICY, TERMINAL_POLICY)], html(&self)).into_response()
    }
}
