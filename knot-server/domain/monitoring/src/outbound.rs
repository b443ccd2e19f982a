//! Client settings and error messages for requests to identity providers, webhooks and trace collectors.

use std::error::Error;

use knot_engine::http_client::{self, with_advice};
use knot_input::outbound::{advice_on_authority, current};
use reqwest::{ClientBuilder, Response, StatusCode, Url, header::CONTENT_TYPE, redirect};

/// Maximum number of characters to quote from another system.
const MAX_QUOTE: usize = 300;

/// Returns the settings of a client for `url`. It follows no redirects.
pub fn client(url: &Url) -> ClientBuilder {
    http_client::builder(current(), url.as_str()).redirect(redirect::Policy::none())
}

/// Returns an error's message with its causes, and the remedy if a certificate authority is missing.
pub fn describe(error: &dyn Error) -> String {
    let complete = knot_core::with_causes(error);
    with_advice(quote(&complete), advice_on_authority(&complete).map(str::to_owned))
}

/// Like [`describe`], for a request to `url` without a response. Also names the proxy.
pub fn no_response(url: &str, error: &dyn Error) -> String {
    let complete = knot_core::with_causes(error);
    with_advice(quote(&complete), current().advice(url, &complete))
}

/// Like [`refusal`]. Also names the proxy for `url`, if the response may be the proxy's own.
pub fn refusal_of(url: &str, status: StatusCode, body: &str) -> String {
    with_advice(refusal(status, body), current().advice_on_status(url, status.as_u16()))
}

/// Returns the message for a response of an API that looks like the error page of the proxy.
pub fn page_of_proxy(response: &Response) -> Option<String> {
    let advice = current().advice_on_status(response.url().as_str(), response.status().as_u16())?;
    let kind = response.headers().get(CONTENT_TYPE);
    let is_page = kind.is_none_or(|kind| kind.as_bytes().starts_with(b"text/html"));
    is_page.then(|| format!("{}; {advice}", refusal(response.status(), "")))
}

/// Returns the message for a response that is not a success, with the start of its body.
pub fn refusal(status: StatusCode, body: &str) -> String {
    match quote(body) {
        body if body.is_empty() => format!("the response was {status}"),
        body => format!("the response was {status}: {body}"),
    }
}

/// Returns the start of another system's text, as one line without control characters.
pub fn quote(text: &str) -> String {
    let words = text.split(|c: char| c.is_whitespace() || c.is_control());
    let line = words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ");
    match line.char_indices().nth(MAX_QUOTE) {
        Some((end, _)) => format!("{}…", line.get(..end).unwrap_or_default()),
        None => line,
    }
}
