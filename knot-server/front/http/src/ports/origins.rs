//! Decides which pages may use a browser's pass for a port.
//!
//! `Sec-Fetch-Site`, or else `Origin`, shows which page has made a request. Scripts, styles, images
//! and frames have no `Origin`, so their `Referer` counts: a page can hide it, but cannot forge it.
//! A public port serves a rejected request as that of a stranger.
//!
//! A preflight request has no cookies, and so succeeds only on a public port. Any other `fetch`
//! needs a pass that the browser already has. It cannot get one by redirects, because browsers send
//! `Origin: null` after a detour through another origin.
//!
//! If knot's own address is in the same registered domain as its ports, a frame, a plain script, a
//! style or an image can get a pass. Otherwise the user must open the port in a tab.
//!
//! Below `localhost`, browsers send no cookies between ports. So a page there can request only public ports.

use axum::http::{
    header::{ORIGIN, REFERER},
    request::Parts,
};
use knot_core::{model::Space, replica::Doc};
use knot_rights::principal::reaches;
use knot_server_state::app::{
    App, PortSettings,
    ports::address::{Address, below},
};

use super::resolve::find;

fn header<'a>(parts: &'a Parts, name: &str) -> Option<&'a str> {
    parts.headers.get(name)?.to_str().ok()
}

/// Returns whether an origin or a URL is that of a port whose space [`reaches`] this one.
pub(super) fn is_trusted(
    app: &App,
    settings: &PortSettings,
    page: &str,
    space: &Doc<Space>,
) -> bool {
    let Some(domain) = &settings.domain else { return false };
    let authority = page.split_once("://").and_then(|(_, rest)| rest.split('/').next());
    let address = authority.and_then(|authority| below(authority, domain)).and_then(Address::parse);
    let other = address.and_then(|address| find(app, &address));
    other.is_some_and(|(other, _)| reaches(&other, space))
}

/// Returns whether a page of another port loads a script, a style or an image. Such a request follows redirects.
pub(super) fn is_embedded(parts: &Parts) -> bool {
    parts.method.is_safe()
        && header(parts, "sec-fetch-site").is_some_and(|site| site == "same-site")
        && header(parts, "sec-fetch-mode") == Some("no-cors")
}

/// Returns whether to accept a request from a browser that has a pass. It must come from a page of the port's `own`
/// origin, from one that `is_trusted`, or from a link that the user has followed.
pub(super) fn is_allowed(parts: &Parts, own: &str, is_trusted: impl Fn(&str) -> bool) -> bool {
    let origin = header(parts, ORIGIN.as_str());
    // Scripts, styles, images and frames name their page only there. A page can hide that header, but not forge it.
    let referrer = header(parts, REFERER.as_str()).filter(|_| parts.method.is_safe());
    let from_trusted = origin.or(referrer).is_some_and(is_trusted);
    match header(parts, "sec-fetch-site") {
        Some("same-origin" | "none") => true,
        Some(_) => {
            let is_link = header(parts, "sec-fetch-mode") == Some("navigate")
                && header(parts, "sec-fetch-dest") == Some("document")
                && parts.method.is_safe();
            from_trusted || is_link
        }
        None => origin.is_none_or(|origin| origin == own || from_trusted),
    }
}
