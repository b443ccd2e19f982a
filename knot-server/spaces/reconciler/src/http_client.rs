//! The start of each HTTP client of a server: its proxy and its CAs.

use std::sync::Arc;

use knot_input::outbound::{Outbound, Proxy};
use reqwest::{Certificate, ClientBuilder};

/// Web application firewalls block requests without this header.
const USER_AGENT: &str = concat!("knot-server/", env!("CARGO_PKG_VERSION"));

/// Returns the settings of a client whose first request goes to `url`.
pub fn builder(outbound: Arc<Outbound>, url: &str) -> ClientBuilder {
    let further = Certificate::from_pem_bundle(outbound.authorities.as_bytes()).unwrap_or_default();
    match url.to_ascii_lowercase().starts_with("https:") {
        true => routed(outbound).tls_certs_merge(further),
        // A machine without any CA certificates can still use plain HTTP.
        false => routed(outbound).tls_certs_only(further),
    }
}

/// Like [`builder`], for a service whose own settings name the only CAs to trust.
pub fn trusting_only(outbound: Arc<Outbound>, authorities: Vec<Certificate>) -> ClientBuilder {
    routed(outbound).tls_certs_only(authorities)
}

fn routed(outbound: Arc<Outbound>) -> ClientBuilder {
    let proxy =
        reqwest::Proxy::custom(move |url| outbound.proxy_for(url.as_str()).map(Proxy::secret_url));
    ClientBuilder::new().user_agent(USER_AGENT).proxy(proxy)
}

/// Returns the remedy for a failed request, if a proxy or a missing CA can be its cause.
pub fn advice(outbound: &Outbound, error: &reqwest::Error) -> Option<String> {
    let url = error.url().map(reqwest::Url::as_str).unwrap_or_default();
    match error.status() {
        Some(status) => outbound.advice_on_status(url, status.as_u16()),
        None => outbound.advice(url, &knot_core::with_causes(error)),
    }
}

/// Appends the remedy to a message, if there is one.
pub fn with_advice(message: String, advice: Option<String>) -> String {
    advice.into_iter().fold(message, |message, advice| format!("{message}; {advice}"))
}
