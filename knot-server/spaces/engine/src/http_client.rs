//! The start of each HTTP client of a server: its proxy, its CAs, and the addresses of its host.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use knot_input::outbound::{Outbound, Proxy};
use reqwest::{Certificate, ClientBuilder, Url};

/// Time limit for resolving a name. It lets the system ask a second name server.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(12);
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
    let url = error.url().map(Url::as_str).unwrap_or_default();
    match error.status() {
        Some(status) => outbound.advice_on_status(url, status.as_u16()),
        None => outbound.advice(url, &knot_core::with_causes(error)),
    }
}

/// Appends the remedy to a message, if there is one.
pub fn with_advice(message: String, advice: Option<String>) -> String {
    advice.into_iter().fold(message, |message, advice| format!("{message}; {advice}"))
}

fn literal_address(url: &Url) -> Option<IpAddr> {
    url.host_str()?.trim_matches(['[', ']']).parse().ok()
}

/// Returns whether a URL names `localhost` or a loopback address.
pub fn is_loopback(url: &Url) -> bool {
    url.host_str() == Some("localhost")
        || literal_address(url).is_some_and(|address| address.is_loopback())
}

/// Returns the addresses of a URL's host; none if the look-up fails or takes too long.
pub async fn resolve(url: &Url) -> Vec<SocketAddr> {
    if let Some(address) = literal_address(url) {
        return vec![(address, 0).into()];
    }
    let lookup = tokio::net::lookup_host((url.host_str().unwrap_or_default(), 0));
    let found = tokio::time::timeout(RESOLVE_TIMEOUT, lookup).await.ok().and_then(Result::ok);
    found.map(Iterator::collect).unwrap_or_default()
}

/// Returns whether an address belongs to the internet, and not to a machine or its own networks.
pub fn is_public(address: IpAddr) -> bool {
    let embedded = |high: u16, low: u16| {
        is_public(Ipv4Addr::from((u32::from(high) << 16) | u32::from(low)).into())
    };
    match address.to_canonical() {
        IpAddr::V4(address) => !matches!(
            address.octets(),
            [0 | 10 | 127 | 224..=255, ..]
                | [100, 64..=127, ..]
                | [169, 254, ..]
                | [172, 16..=31, ..]
                | [192, 168, ..]
                | [192, 0, 0, _]
                | [198, 18..=19, ..]
        ),
        IpAddr::V6(address) => match address.segments() {
            // NAT64 and 6to4 lead to an IPv4 address.
            [0x64, 0xff9b, 0, 0, 0, 0, high, low] | [0x2002, high, low, ..] => embedded(high, low),
            // Teredo hides one.
            [0x2001, 0, ..] => false,
            [first, ..] => (0x2000..0x4000).contains(&first),
        },
    }
}
