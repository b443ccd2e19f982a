//! Filters the headers of requests to a space and of its responses.
//!
//! Neither side sees knot's own cookies and tokens. Cookies are recognised by name, because
//! browsers send them to every port of a host; tokens by their prefix.
//!
//! knot's cookies start with `knot_` or `knot-`, also after `__Host-` or `__Secure-`. Responses
//! lose such cookies, those without a name, the `Domain` of all others, and `Alt-Svc`.
//!
//! Without a domain, the host may be that of knot's pages. The `Path` of a space's cookies is then
//! set below its own, and headers that affect a whole host, such as `Clear-Site-Data`, are dropped.
//! Pages of other users' spaces get `Content-Security-Policy: sandbox` without `allow-same-origin`.
//! A script in a user's own space can still set a cookie with one of knot's names, if the browser has none.

use std::net::IpAddr;

use axum::http::{
    HeaderMap, HeaderName, HeaderValue,
    header::{
        ALT_SVC, AUTHORIZATION, CONNECTION, CONTENT_SECURITY_POLICY, COOKIE, EXPECT, LOCATION,
        PROXY_AUTHENTICATE, PROXY_AUTHORIZATION, SET_COOKIE, STRICT_TRANSPORT_SECURITY, TE,
        TRANSFER_ENCODING, UPGRADE,
    },
};
use knot_server_state::auth::TOKEN_PREFIX;

/// Header for knot's token if the space needs `Authorization` itself.
pub(super) const KNOT_AUTHORIZATION: HeaderName = HeaderName::from_static("knot-authorization");
/// Number of ports that a request has passed through. If a port leads back to knot, the number
/// rises until the request is rejected. If a program in a space removes this header, the limits on
/// requests in progress end the loop.
const KNOT_HOPS: HeaderName = HeaderName::from_static("knot-hops");
/// Number of ports from which on requests are rejected.
pub(super) const MAX_HOPS: u32 = 8;
const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const X_FORWARDED_PREFIX: HeaderName = HeaderName::from_static("x-forwarded-prefix");

/// Headers that apply to a single connection, in addition to those that `Connection` names.
const HOP_BY_HOP: [HeaderName; 8] = [
    CONNECTION,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
    HeaderName::from_static("http2-settings"),
    PROXY_AUTHENTICATE,
    PROXY_AUTHORIZATION,
    TRANSFER_ENCODING,
    UPGRADE,
];

/// Headers about the origin of a request. The client's values are dropped, since anybody can send
/// them.
const FORWARDING_HEADERS: [HeaderName; 8] = [
    HeaderName::from_static("forwarded"),
    HeaderName::from_static("x-real-ip"),
    HeaderName::from_static("x-forwarded-host"),
    HeaderName::from_static("x-forwarded-port"),
    HeaderName::from_static("x-forwarded-proto"),
    HeaderName::from_static("x-forwarded-server"),
    HeaderName::from_static("x-forwarded-ssl"),
    X_FORWARDED_PREFIX,
];

/// Headers that apply to an entire host name. They are dropped if a space shares its host with knot
/// or other spaces.
const HOST_WIDE_HEADERS: [HeaderName; 5] = [
    STRICT_TRANSPORT_SECURITY,
    HeaderName::from_static("clear-site-data"),
    HeaderName::from_static("service-worker-allowed"),
    HeaderName::from_static("nel"),
    HeaderName::from_static("report-to"),
];

/// Origin of a request, for the `X-Forwarded-…` headers.
#[derive(Clone, Debug)]
pub(super) struct ForwardedInfo<'a> {
    /// The host that the request was sent to.
    pub(super) host: &'a str,
    /// Whether the browser used HTTPS.
    pub(super) https: bool,
    /// Address of the client.
    pub(super) client: Option<IpAddr>,
    /// Path under which the space is served, if it has no host name of its own.
    pub(super) prefix: Option<&'a str>,
}

/// Rewrites a client's headers for the space. Returns the protocol that the client wants to upgrade
/// to.
pub(super) fn to_space(headers: &mut HeaderMap, from: &ForwardedInfo<'_>) -> Option<HeaderValue> {
    let upgrade = upgrade(headers);
    let trailers = headers.get(TE).is_some_and(|te| contains(te, "trailers"));
    let hops = hops(headers).saturating_add(1);
    remove_hop_by_hop(headers);
    let ours = [X_FORWARDED_FOR, TE, EXPECT, KNOT_AUTHORIZATION];
    for name in ours.iter().chain(&FORWARDING_HEADERS) {
        headers.remove(name);
    }
    headers.remove(knot_api::CAUSALITY_HEADER);
    if headers.get(AUTHORIZATION).is_some_and(is_knot_token) {
        headers.remove(AUTHORIZATION);
    }
    remove_knot_cookies(headers);
    let client = from.client.map(|client| client.to_string());
    let scheme = if from.https { "https" } else { "http" };
    let forwarded = [
        (X_FORWARDED_FOR, client.as_deref()),
        (HeaderName::from_static("x-forwarded-proto"), Some(scheme)),
        (HeaderName::from_static("x-forwarded-host"), Some(from.host)),
        (X_FORWARDED_PREFIX, from.prefix),
    ];
    for (name, value) in forwarded {
        if let Some(value) = value.and_then(|value| value.parse().ok()) {
            headers.insert(name, value);
        }
    }
    headers.insert(KNOT_HOPS, hops.into());
    if trailers {
        headers.insert(TE, HeaderValue::from_static("trailers"));
    }
    if let Some(protocol) = &upgrade {
        headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
        headers.insert(UPGRADE, protocol.clone());
    }
    upgrade
}

/// Returns the number of ports that a request has passed through.
pub(super) fn hops(headers: &HeaderMap) -> u32 {
    let value = headers.get(KNOT_HOPS).and_then(|value| value.to_str().ok());
    value.and_then(|value| value.parse().ok()).unwrap_or_default()
}

/// Rewrites a space's headers for the browser. `prefix` is the path under which the space is
/// served, if it has no host name of its own.
pub(super) fn to_client(headers: &mut HeaderMap, prefix: Option<&str>) {
    let upgrade = upgrade(headers);
    remove_hop_by_hop(headers);
    // `Alt-Svc` would redirect requests for this entire host to another port.
    headers.remove(ALT_SVC);
    let cookies: Vec<_> =
        headers.get_all(SET_COOKIE).iter().filter_map(|one| set_cookie(one, prefix)).collect();
    headers.remove(SET_COOKIE);
    for cookie in cookies {
        headers.append(SET_COOKIE, cookie);
    }
    if let Some(prefix) = prefix {
        HOST_WIDE_HEADERS.iter().for_each(|name| drop(headers.remove(name)));
        let local = headers.get(LOCATION).and_then(|value| value.to_str().ok());
        let local = local.filter(|to| to.starts_with('/') && !to.starts_with("//"));
        if let Some(to) = local.and_then(|to| format!("{prefix}{to}").parse().ok()) {
            headers.insert(LOCATION, to);
        }
    }
    if let Some(protocol) = upgrade {
        headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
        headers.insert(UPGRADE, protocol);
    }
}

/// Makes the browser treat a page as one without an origin: it cannot read other pages and sends no
/// cookies.
pub(super) fn sandbox(headers: &mut HeaderMap) {
    const SANDBOX: &str =
        "sandbox allow-scripts allow-forms allow-popups allow-modals allow-downloads";
    headers.append(CONTENT_SECURITY_POLICY, HeaderValue::from_static(SANDBOX));
}

/// Whether a cookie is one of knot's, by its name, with or without a prefix that browsers treat
/// specially.
pub(super) fn is_knot_cookie(name: &[u8]) -> bool {
    let name = name.trim_ascii().to_ascii_lowercase();
    let bare =
        [&b"__host-"[..], b"__secure-"].into_iter().find_map(|prefix| name.strip_prefix(prefix));
    let bare = bare.unwrap_or(&name);
    bare.starts_with(b"knot_") || bare.starts_with(b"knot-")
}

/// Whether the value of an `Authorization` header is one of knot's tokens, valid or not.
fn is_knot_token(value: &HeaderValue) -> bool {
    let text = value.as_bytes();
    let Some((scheme, token)) = text.split_at_checked(7) else { return false };
    scheme.eq_ignore_ascii_case(b"bearer ")
        && token.trim_ascii().starts_with(TOKEN_PREFIX.as_bytes())
}

fn upgrade(headers: &HeaderMap) -> Option<HeaderValue> {
    let requested = headers.get_all(CONNECTION).iter().any(|value| contains(value, "upgrade"));
    headers.get(UPGRADE).filter(|_| requested).cloned()
}

fn contains(list: &HeaderValue, word: &str) -> bool {
    let list = list.to_str().unwrap_or_default();
    list.split(',').any(|one| one.trim().eq_ignore_ascii_case(word))
}

fn remove_hop_by_hop(headers: &mut HeaderMap) {
    let named: Vec<HeaderName> = headers
        .get_all(CONNECTION)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .filter_map(|name| name.trim().parse().ok())
        .collect();
    for name in named.iter().chain(&HOP_BY_HOP) {
        headers.remove(name);
    }
}

/// Removes knot's cookies and joins the others in one `Cookie` header. HTTP/2 clients may send
/// several, which HTTP/1.1 does not allow.
fn remove_knot_cookies(headers: &mut HeaderMap) {
    let values = headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes);
    let pairs = values.flat_map(|value| value.split(|byte| *byte == b';')).map(<[u8]>::trim_ascii);
    let name = |pair: &[u8]| pair.split(|byte| *byte == b'=').next().unwrap_or_default().to_vec();
    let kept: Vec<_> =
        pairs.filter(|pair| !pair.is_empty() && !is_knot_cookie(&name(pair))).collect();
    let kept = HeaderValue::from_bytes(&kept.join(&b"; "[..]));
    headers.remove(COOKIE);
    if let Ok(kept) = kept
        && !kept.is_empty()
    {
        headers.insert(COOKIE, kept);
    }
}

/// Returns a cookie as the space may set it, or `None`. It must not be one of knot's, nor have no
/// name, because browsers send such a cookie as if its value had one. It applies only to the
/// space's own host and path.
fn set_cookie(value: &HeaderValue, prefix: Option<&str>) -> Option<HeaderValue> {
    let mut parts = value.as_bytes().split(|byte| *byte == b';');
    let pair = parts.next()?;
    let name = pair.get(..pair.iter().position(|byte| *byte == b'=')?)?.trim_ascii();
    if name.is_empty() || is_knot_cookie(name) {
        return None;
    }
    let mut kept = pair.to_vec();
    for attribute in parts {
        let (key, value) = match attribute.iter().position(|byte| *byte == b'=') {
            Some(at) => attribute.split_at_checked(at)?,
            None => (attribute, &b""[..]),
        };
        let key = key.trim_ascii();
        if key.eq_ignore_ascii_case(b"domain") {
            continue;
        }
        kept.push(b';');
        match prefix.filter(|_| key.eq_ignore_ascii_case(b"path")) {
            Some(prefix) => {
                let path = value.get(1..).unwrap_or_default().trim_ascii();
                kept.extend_from_slice(b" Path=");
                kept.extend_from_slice(prefix.as_bytes());
                kept.extend_from_slice(if path.starts_with(b"/") { path } else { b"/" });
            }
            None => kept.extend_from_slice(attribute),
        }
    }
    HeaderValue::from_bytes(&kept).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from() -> ForwardedInfo<'static> {
        ForwardedInfo {
            host: "8080--dev--anna.example.org",
            https: false,
            client: Some([10, 0, 0, 9].into()),
            prefix: None,
        }
    }

    fn headers(all: &[(&'static str, &str)]) -> HeaderMap {
        let mut map = HeaderMap::new();
        for (name, value) in all {
            map.append(*name, value.parse().unwrap());
        }
        map
    }

    #[test]
    fn a_space_sees_no_credentials_of_knot() {
        let mut map = headers(&[
            ("cookie", "a=1; knot_session=secret; __Host-knot-port=secret; b=2"),
            ("cookie", "__Secure-Knot-port=secret;knot_causality=secret; knots=3"),
            ("authorization", "Bearer knot_secret"),
            ("knot-authorization", "Bearer knot_secret"),
            ("knot-causality-token", "secret"),
            ("connection", "close, X-Private"),
            ("x-private", "secret"),
            ("x-forwarded-for", "1.2.3.4"),
            ("x-real-ip", "1.2.3.4"),
            ("transfer-encoding", "chunked"),
            ("accept", "*/*"),
        ]);
        assert_eq!(to_space(&mut map, &from()), None);
        let mut seen: Vec<_> = map
            .iter()
            .map(|(name, value)| format!("{name}: {}", value.to_str().unwrap()))
            .collect();
        seen.sort();
        assert_eq!(
            seen,
            [
                "accept: */*",
                "cookie: a=1; b=2; knots=3",
                "knot-hops: 1",
                "x-forwarded-for: 10.0.0.9",
                "x-forwarded-host: 8080--dev--anna.example.org",
                "x-forwarded-proto: http",
            ]
        );
    }

    #[test]
    fn a_space_sees_its_own_credentials() {
        for value in ["Basic a25vdF86eA==", "Bearer other", "Bearer", "Digest knot_x"] {
            let mut map = headers(&[("authorization", value)]);
            to_space(&mut map, &from());
            assert_eq!(map["authorization"], value);
        }
    }

    #[test]
    fn each_port_counts_as_a_hop() {
        let mut map = headers(&[]);
        for hop in 0..3 {
            assert_eq!(hops(&map), hop);
            to_space(&mut map, &from());
        }
        for (value, expected) in [("4294967295", u32::MAX), ("-1", 0), ("x", 0)] {
            assert_eq!(hops(&headers(&[("knot-hops", value)])), expected, "{value}");
        }
    }

    #[test]
    fn an_upgrade_is_forwarded() {
        let mut map = headers(&[
            ("connection", "keep-alive, Upgrade"),
            ("upgrade", "websocket"),
            ("sec-websocket-key", "x"),
        ]);
        assert_eq!(to_space(&mut map, &from()).unwrap(), "websocket");
        assert_eq!(
            (&map["connection"], &map["upgrade"]),
            (&"upgrade".parse().unwrap(), &"websocket".parse().unwrap())
        );
        let mut alone = headers(&[("upgrade", "h2c")]);
        assert_eq!(to_space(&mut alone, &from()), None);
        assert!(!alone.contains_key("upgrade"));
    }

    #[test]
    fn a_space_sets_only_its_own_cookies() {
        let mut map = headers(&[
            ("set-cookie", "a=1; Path=/; Domain=example.org; HttpOnly"),
            ("set-cookie", "knot_session=evil; Path=/"),
            ("set-cookie", "__Host-knot-port=evil; Secure; Path=/"),
            ("set-cookie", " KNOT_session =evil"),
            ("set-cookie", "=knot_session=evil"),
            ("set-cookie", "knot_session"),
            ("set-cookie", "b=knot_session=x"),
            ("alt-svc", "h3=\":443\""),
        ]);
        to_client(&mut map, None);
        let set: Vec<_> = map.get_all("set-cookie").iter().collect();
        assert_eq!(set, ["a=1; Path=/; HttpOnly", "b=knot_session=x"]);
        assert!(!map.contains_key("alt-svc"));
    }

    #[test]
    fn cookies_and_redirects_keep_the_path_prefix() {
        let prefix = Some("/spaces/anna/dev/8080");
        let mut map = headers(&[
            ("set-cookie", "a=1; Path=/admin; Domain=example.org"),
            ("set-cookie", "b=1; path=evil"),
            ("location", "/login?x=1"),
            ("strict-transport-security", "max-age=1"),
        ]);
        to_client(&mut map, prefix);
        let set: Vec<_> = map.get_all("set-cookie").iter().collect();
        assert_eq!(
            set,
            ["a=1; Path=/spaces/anna/dev/8080/admin", "b=1; Path=/spaces/anna/dev/8080/"]
        );
        assert_eq!(map["location"], "/spaces/anna/dev/8080/login?x=1");
        assert!(!map.contains_key("strict-transport-security"));
        for elsewhere in ["//evil.example/", "https://example.org/", "next"] {
            let mut map = headers(&[("location", elsewhere)]);
            to_client(&mut map, prefix);
            assert_eq!(map["location"], elsewhere);
        }
    }
}
