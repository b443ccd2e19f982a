//! The middleware that catches up with a request's causality token, and gives its response the next
//! token and a mark.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use axum::{
    extract::Request,
    http::{HeaderMap, HeaderValue, header},
    response::Response,
};
use knot_api::{
    BEHIND_HEADER, BEHIND_REASON_HEADER, BEHIND_URL_HEADER, CAUSALITY_HEADER, PREFER_AVAILABLE,
    PREFER_CURRENT_NAMES, STALLED_HEADER, UNKNOWN_HOLDER, routes,
};
use knot_core::{
    clock::Timestamp,
    replica::{Absence, ParseTokenError, Seen, Sight},
};
use knot_facts::servers::is_stalled;
use knot_server_monitoring::{activity::notes::is_identified, metrics::METRICS};
use knot_server_state::{
    app::{App, causality},
    auth::cookies::{cookie, session_cookie_name},
    lag::{Lag, Mark, Tolerance},
    names::deletions,
    problem::Code,
};

use super::{Shown, cookies::TokenCookie};
use crate::{
    http::prefer::{PREFERENCE_APPLIED, preference},
    steps::Next,
};

/// The beginnings of the paths whose responses do not depend on what a client has seen.
const UNTRACKED: [&str; 6] = [
    "/static/",
    routes::outside::FAILOVER.path,
    "/health",
    "/agent/",
    "/scim/",
    routes::SIGN_OUT.route.path,
];

/// The kind of a request's client, which decides how it learns of missing changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Client {
    /// A program that gets an error instead of older data.
    Strict,
    /// A program that gets older data with a mark.
    Available,
    /// A browser, whose user reads the banner of a page. Also a stream without the preference.
    Interactive,
}

impl Client {
    fn of(request: &Request, prefers_available: bool, https: bool) -> Self {
        let (path, headers) = (request.uri().path(), request.headers());
        let accept = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok());
        let has_session = !headers.contains_key(header::AUTHORIZATION)
            && cookie(headers, session_cookie_name(https)).is_some();
        // Browsers cannot add a header to links, WebSockets and event streams.
        let is_link = has_session && accept.is_some_and(|accept| accept.contains("text/html"));
        let is_stream = headers.contains_key(header::SEC_WEBSOCKET_KEY)
            || path == routes::FOLLOW_EVENTS.route.path;
        let is_page = !path.starts_with("/api/");
        if prefers_available && !has_session && !is_page {
            Self::Available
        } else if prefers_available || is_page || is_link || is_stream {
            Self::Interactive
        } else {
            Self::Strict
        }
    }
}

/// Runs a request once this server holds what its client has seen, or cannot get it.
pub async fn track(app: &App, request: Request, next: impl Next) -> Response {
    if UNTRACKED.iter().any(|path| request.uri().path().starts_with(path)) {
        // Boxed, so that other requests need no room for it.
        return Box::pin(next.run(request)).await;
    }
    let headers = request.headers();
    let prefers_available = preference(headers, PREFER_AVAILABLE).is_some();
    let may_repeat_change =
        !request.method().is_safe() && preference(headers, PREFER_CURRENT_NAMES).is_none();
    let has_header = headers.contains_key(CAUSALITY_HEADER);
    let cookies = headers.contains_key(header::COOKIE).then(TokenCookie::all).into_iter().flatten();
    let (cookies, stored): (Vec<_>, Vec<_>) =
        cookies.filter_map(|cookie| Some((cookie, cookie.read(headers, app.https)?))).unzip();
    let client = Client::of(&request, prefers_available, app.https);
    let sight = if request.method().is_safe() { Sight::Read } else { Sight::Written };
    let (mut seen, tolerance) = match merge(stored.into_iter(), headers) {
        Ok(seen) if client == Client::Strict => (seen, Tolerance::Strict),
        Ok(seen) => (seen, Tolerance::Available),
        Err(ParseTokenError) => (Seen::default(), Tolerance::Invalid),
    };
    let missing = causality::fetch(app, &mut seen).await;
    let replica = app.replica.clone();
    let lag = Arc::new(Lag { replica, missing, tolerance, has_banner: false.into() });

    let mut response =
        lag.scope(deletions::scope(may_repeat_change, std::pin::pin!(next.run(request)))).await;

    let is_refused = response.extensions().get::<Code>() == Some(&Code::Behind);
    let mark = if is_refused { lag.mark(|_| true) } else { lag.own_mark() };
    let mark = mark.filter(|_| is_identified());
    let may_be_older = mark.is_some() || (sight == Sight::Read && is_identified());
    if may_be_older && is_stalled(&app.replica, app.replica.me()) {
        response.headers_mut().insert(STALLED_HEADER, HeaderValue::from_static("true"));
    }
    if let Some(mark) = mark {
        METRICS.http_older_responses.add([], u64::from(!is_refused));
        add_mark(response.headers_mut(), &mark);
    }
    // A lost change leaves the token with the response that reports it.
    let reports_loss = match client {
        Client::Strict => is_refused,
        Client::Available => is_identified(),
        Client::Interactive => lag.has_banner.load(Relaxed),
    };
    if reports_loss {
        seen.remove_lost();
    }
    let shown = response.extensions_mut().remove::<Shown>();
    if let Some(shown) = &shown {
        seen.add(&shown.token, sight, app.replica.me(), Timestamp::now());
    }
    let headers = response.headers_mut();
    if prefers_available {
        headers.append(PREFERENCE_APPLIED, HeaderValue::from_static(PREFER_AVAILABLE));
    }
    // Even an empty token is sent, if it must replace that of the request.
    let is_new = shown.is_some() && !seen.is_empty();
    if (is_new || (has_header && tolerance != Tolerance::Invalid))
        && let Ok(value) = seen.to_text().parse()
    {
        headers.insert(CAUSALITY_HEADER, value);
    }
    let has_changed = !cookies.is_empty() && reports_loss && !lag.missing.is_empty();
    let has_lost = has_changed && lag.missing.iter().any(|one| one.absence == Absence::Lost);
    let for_browser = shown.filter(|shown| is_new && shown.to_browser);
    let mut set = Vec::new();
    if has_changed || for_browser.is_some() {
        set.extend(TokenCookie::Seen.set(&seen, app.https));
    }
    if has_lost {
        let singles = cookies.iter().filter(|cookie| matches!(cookie, TokenCookie::Single(_)));
        set.extend(singles.filter_map(|cookie| cookie.clear(app.https)));
    }
    let written = for_browser.filter(|_| sight == Sight::Written);
    if has_lost || written.is_some() {
        set.extend(TokenCookie::Written.set(&seen.written(), app.https));
    }
    if let Some(written) = written {
        let mut single = Seen::default();
        single.add(&written.token, sight, app.replica.me(), Timestamp::now());
        set.extend(TokenCookie::next_single(app).set(&single, app.https));
    }
    for cookie in set {
        headers.append(header::SET_COOKIE, cookie);
    }
    response
}

/// Returns what a client has seen, from the tokens in its cookies and in its headers.
fn merge(stored: impl Iterator<Item = Seen>, headers: &HeaderMap) -> Result<Seen, ParseTokenError> {
    let mut seen = Seen::default();
    stored.for_each(|token| seen.merge(token));
    for value in headers.get_all(CAUSALITY_HEADER) {
        seen.merge(Seen::from_text(value.to_str().unwrap_or_default(), Timestamp::now())?);
    }
    Ok(seen)
}

fn add_mark(headers: &mut HeaderMap, Mark { reason, names, urls }: &Mark) {
    let names = HeaderValue::from_str(&names.join(", ")).ok().filter(|names| !names.is_empty());
    headers.insert(BEHIND_HEADER, names.unwrap_or(HeaderValue::from_static(UNKNOWN_HOLDER)));
    headers.insert(BEHIND_REASON_HEADER, HeaderValue::from_static(reason.as_str()));
    for url in urls.iter().filter_map(|url| url.parse().ok()) {
        headers.append(BEHIND_URL_HEADER, url);
    }
}
