//! Serves the deprecated routes, header and error codes of the HTTP API.
//!
//! A request is translated before it is routed. So permissions, limits and the activity log see only
//! current names.

use axum::{
    body::{Body, to_bytes},
    extract::Request,
    http::{HeaderMap, Method, Uri, header},
    response::{IntoResponse as _, Response},
};
use knot_api::{
    CAUSALITY_HEADER,
    compat::{CODES, OLD_CAUSALITY_HEADER, ROUTES, Renamed, STARTS},
};
use knot_server_http::steps::Next;
use knot_server_state::problem::{Code, Problem};
use serde_json::{Map, Value};

/// Maximum size of a response that is translated, in bytes.
const MAX_BODY_SIZE: usize = 1 << 20;
/// Maximum length of a causality token that a response has under both names, in bytes. Proxies limit
/// the size of headers.
const MAX_REPEATED_TOKEN: usize = 4 << 10;

/// The release that a client was written for, as far as the name of its causality token tells.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Client {
    Old,
    Current,
    Unknown,
}

/// Runs a request that may use deprecated names.
pub(crate) async fn translate(mut request: Request, next: impl Next) -> Response {
    if !request.uri().path().starts_with("/api/v1/") {
        return next.run(request).await;
    }
    let client = rename_token(request.headers_mut());
    if client == Client::Old && is_transfer(&request) {
        let detail = "cannot transfer the space: it changes hands only if its new owner accepts it; \
                      offer it with `knot space give` of a newer `knot`";
        return Problem::new(Code::NotSupported, detail).into_response();
    }
    let route = rename_route(request.uri_mut());
    if route == Some(STARTS) {
        // `edit_body` needs the plain text.
        request.headers_mut().remove(header::ACCEPT_ENCODING);
    }
    let mut response = next.run(request).await;
    add_old_token(&mut response, client);
    let code = response.extensions().get::<Code>().filter(|_| client == Client::Old);
    if let Some(name) = code.and_then(|code| CODES.iter().find(|name| name.new == code.as_str())) {
        return edit_body(response, |body| drop(body.insert("code".into(), name.old.into()))).await;
    }
    if route == Some(STARTS) && response.status().is_success() {
        return edit_body(response, |body| {
            let items = body.remove(STARTS.new);
            body.extend(items.map(|items| (STARTS.old.to_owned(), items)));
        })
        .await;
    }
    response
}

/// Gives a request's causality token its current name. An empty one only identifies an old client.
fn rename_token(headers: &mut HeaderMap) -> Client {
    let client = if headers.contains_key(CAUSALITY_HEADER) {
        Client::Current
    } else if headers.contains_key(OLD_CAUSALITY_HEADER) {
        // `edit_body` needs the plain text.
        headers.remove(header::ACCEPT_ENCODING);
        Client::Old
    } else {
        Client::Unknown
    };
    let tokens: Vec<_> = headers.get_all(OLD_CAUSALITY_HEADER).iter().cloned().collect();
    for token in tokens.into_iter().filter(|token| !token.is_empty()) {
        headers.append(CAUSALITY_HEADER, token);
    }
    client
}

fn add_old_token(response: &mut Response, client: Client) {
    let headers = response.headers_mut();
    let token = match client {
        Client::Old => headers.remove(CAUSALITY_HEADER),
        // A browser keeps the token in a cookie.
        Client::Unknown if !headers.contains_key(header::SET_COOKIE) => {
            headers.get(CAUSALITY_HEADER).filter(|token| token.len() <= MAX_REPEATED_TOKEN).cloned()
        }
        Client::Unknown | Client::Current => None,
    };
    if let Some(token) = token {
        headers.insert(OLD_CAUSALITY_HEADER, token);
    }
}

/// Returns whether a request offers a space. An old client would report that it has a new owner.
fn is_transfer(request: &Request) -> bool {
    request.method() == Method::POST
        && last_segment(request.uri().path(), "/api/v1/spaces/{space}") == Some("transfer")
}

/// Replaces a deprecated path, and returns the names of its last segment.
fn rename_route(uri: &mut Uri) -> Option<Renamed> {
    let is_meant =
        |(resource, name): &(&str, Renamed)| last_segment(uri.path(), resource) == Some(name.old);
    let (_, name) = ROUTES.into_iter().find(is_meant)?;
    let resource = uri.path().strip_suffix(name.old)?;
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(format!("{resource}{}{query}", name.new).parse().ok()?);
    *uri = Uri::from_parts(parts).ok()?;
    Some(name)
}

/// Returns the rest of a path after a resource such as `/api/v1/spaces/{space}`.
fn last_segment<'a>(path: &'a str, resource: &str) -> Option<&'a str> {
    let (collection, _) = resource.split_once('{')?;
    path.strip_prefix(collection)?.split_once('/').map(|(_, rest)| rest)
}

/// Changes the JSON object in a response. Leaves other bodies as they are, such as the empty one of
/// `HEAD`.
async fn edit_body(response: Response, edit: impl FnOnce(&mut Map<String, Value>)) -> Response {
    let (mut parts, body) = response.into_parts();
    let bytes = match to_bytes(body, MAX_BODY_SIZE).await {
        Ok(bytes) => bytes,
        Err(error) => {
            tracing::error!(%error, "translating a response for an old client failed");
            return Problem::internal().into_response();
        }
    };
    let Ok(mut object) = serde_json::from_slice(&bytes) else {
        return Response::from_parts(parts, Body::from(bytes));
    };
    edit(&mut object);
    parts.headers.remove(header::CONTENT_LENGTH);
    Response::from_parts(parts, Body::from(Value::Object(object).to_string()))
}
