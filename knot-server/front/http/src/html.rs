//! What all HTML responses share: rendering, static files, icons and security headers.

pub mod advice;
pub mod assets;
pub mod headers;
pub mod icons;
mod local_path;

use std::any::Any;

use askama::Template;
use axum::{
    http::{HeaderValue, StatusCode, header},
    response::{Html, IntoResponse, Response},
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

pub(crate) use assets::asset;
pub use assets::{asset_set, foreign_asset, static_router, static_url};
pub use headers::{allow_requests_to, security_headers};
pub use icons::icon_names;
pub use local_path::LocalPath;

/// Renders a page as a response with status 200.
pub fn html(page: &impl Template) -> Response {
    html_with_status(StatusCode::OK, page)
}

/// Renders a page as a response. Browsers must not cache it, because it shows one user's data and
/// is soon out of date.
pub fn html_with_status(status: StatusCode, page: &impl Template) -> Response {
    respond(status, page.render())
}

/// Like [`html`], with a value that the page reads by `askama::get_value`.
pub fn html_with_value(page: &impl Template, name: &str, value: &dyn Any) -> Response {
    respond(StatusCode::OK, page.render_with_values(&(name, value)))
}

/// Like [`html_with_value`], with several values.
pub fn html_with_values(page: &impl Template, values: &[(&str, &dyn Any)]) -> Response {
    respond(StatusCode::OK, page.render_with_values(&values))
}

fn respond(status: StatusCode, page: askama::Result<String>) -> Response {
    match page {
        Ok(body) => {
            let no_store = (header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
            (status, [no_store], Html(body)).into_response()
        }
        Err(error) => {
            tracing::error!(%error, "cannot render page");
            (
                StatusCode::INTERNAL_SERVER_ERROR,
                "This page could not be rendered. The server's log shows the cause.\n",
            )
                .into_response()
        }
    }
}

/// Percent-encodes a string as a value in a URL's query.
pub fn in_query(text: &str) -> String {
    const ENCODED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/');
    utf8_percent_encode(text, ENCODED).to_string()
}
