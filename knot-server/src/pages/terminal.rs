//! The terminal page.

use askama::Template;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use uuid::Uuid;

use super::{headers::TERMINAL_POLICY, html};

/// `/spaces/{id}/terminal`: the terminals of a space, in tabs and splits. The page has no navigation.
#[derive(Default, Template)]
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
    /// The id for the user's first terminal. Its first group of digits is the user's mark.
    pub first: Uuid,
    /// The other users of the space, as mark and name.
    pub others: Vec<(String, String)>,
    /// The named ports that a browser can open, as name and URL.
    pub apps: Vec<(String, String)>,
}

impl IntoResponse for TerminalPage {
    fn into_response(self) -> Response {
        ([(header::CONTENT_SECURITY_POLICY, TERMINAL_POLICY)], html(&self)).into_response()
    }
}
