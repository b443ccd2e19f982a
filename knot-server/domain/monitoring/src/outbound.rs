//! What requests to identity providers, webhooks and trace collectors share: the client's settings, and
//! messages about failures.

use std::error::Error;

use reqwest::{ClientBuilder, Url, redirect};

/// Web application firewalls block requests without this header.
const USER_AGENT: &str = concat!("knot-server/", env!("CARGO_PKG_VERSION"));
/// Maximum number of characters to quote from another system.
const MAX_QUOTE: usize = 300;

/// Returns the settings of a client for `url`. It follows no redirects.
pub fn client(url: &Url) -> ClientBuilder {
    let client =
        reqwest::Client::builder().user_agent(USER_AGENT).redirect(redirect::Policy::none());
    // A machine without any CA certificates can still use plain HTTP.
    if url.scheme() == "https" { client } else { client.tls_certs_only([]) }
}

/// Returns an error's message with its causes, and the remedy if a certificate authority is missing.
pub fn describe(error: &dyn Error) -> String {
    let complete = knot_core::with_causes(error);
    let message = quote(&complete);
    if complete.contains("UnknownIssuer") || complete.contains("No CA certificates") {
        return format!(
            "{message}; install the certificate authority, or name its file in SSL_CERT_FILE"
        );
    }
    message
}

/// Returns the message for a response that is not a success, with the start of its body.
pub fn refusal(status: reqwest::StatusCode, body: &str) -> String {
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
