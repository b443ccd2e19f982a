//! ETags: clients do not receive again what they already have, and can make an edit depend on the
//! version that they have seen.
//!
//! An ETag contains a hash of the response and, if it shows one resource, the version of that
//! resource: a causality token of its document. `If-None-Match` compares all of it. `If-Match`
//! compares only the version: an edit does not depend on whether the space has started in the
//! meantime.
//!
//! Two servers can accept edits of the same version at the same time. These edits merge.

use axum::{
    body::{Body, to_bytes},
    extract::{FromRequestParts as _, Request},
    http::{HeaderValue, Method, StatusCode, header},
    response::{IntoResponse as _, Response},
};
use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use knot_core::{
    id::{ChangeHash, DocId, Id},
    model::{Secret, Server, Space, Template, User, Variable, Volume},
    replica::{CausalityToken, Precondition, Replica},
    schema::Entity,
};
use knot_server_state::{
    access::Caller,
    app::{App, causality},
    problem::{Code, Problem},
};
use ring::digest::{SHA256, digest};
use serde::Deserialize;
use uuid::{Uuid, fmt::Hyphenated};

use super::causality::Shown;
use crate::steps::Next;

/// Checks the conditions in the headers of a request to the API, and adds an ETag to each JSON response that shows
/// resources.
pub async fn check(app: &App, request: Request, next: impl Next) -> Response {
    if !request.uri().path().starts_with("/api/v1/") {
        return next.run(request).await;
    }
    let method = request.method().clone();
    let known = request.headers().get(header::IF_NONE_MATCH).cloned();
    let expected = request.headers().get(header::IF_MATCH).filter(|_| !method.is_safe()).cloned();
    let response = match expected {
        Some(_) if method == Method::POST => {
            let detail = "`if-match` works only with PATCH, PUT and DELETE: leave it out";
            Problem::new(Code::MalformedRequest, detail).into_response()
        }
        Some(expected) => {
            // Boxed, so that other requests need no room for it.
            Box::pin(edit(app, &expected, request, next))
                .await
                .unwrap_or_else(|rejection| rejection)
        }
        None => next.run(request).await,
    };
    match method {
        Method::GET => tag(response, known.as_ref()).await,
        Method::PATCH | Method::PUT => tag(response, None).await,
        // Responses to others contain new credentials, or nothing.
        _ => response,
    }
}

/// Carries out a request if it changes the resource of an ETag, and that still has the ETag's version.
/// With the ETag of another resource, the request gets status 412.
async fn edit(
    app: &App,
    etag: &HeaderValue,
    request: Request,
    next: impl Next,
) -> Result<Response, Response> {
    let version = parse(etag).unwrap_or_default();
    let (doc, heads) = version.entries().next().ok_or_else(|| {
        let detail = "invalid `if-match`: expected the ETag of an earlier response that shows this \
                      resource alone";
        Problem::new(Code::MalformedRequest, detail).into_response()
    })?;
    let (mut parts, body) = request.into_parts();
    Caller::from_request_parts(&mut parts, app).await?;
    causality::require(app, &version).await.map_err(Problem::into_response)?;
    if !is_current(&app.replica, &version) {
        return Err(edited());
    }
    let precondition = Precondition::new(doc, heads);
    let response = precondition.scope(next.run(Request::from_parts(parts, body))).await;
    // A request that has nothing to change writes nothing.
    let shows_other = |shown: &Shown| shown.token.entries().all(|(other, _)| other != doc);
    let is_about_other = !precondition.is_concerned()
        && response.status().is_success()
        && response.extensions().get().is_some_and(shows_other);
    if precondition.has_failed() || is_about_other { Err(edited()) } else { Ok(response) }
}

/// Returns the response to an edit of an older version.
fn edited() -> Response {
    let detail = "it was changed or deleted after you read it, or the ETag is that of another resource, so \
                  nothing was saved: read it again, and repeat your change";
    Problem::new(Code::ChangedMeanwhile, detail).into_response()
}

/// Adds an ETag to a successful JSON response. If the client knows this ETag, leaves out the body.
async fn tag(response: Response, known: Option<&HeaderValue>) -> Response {
    let kind = response.headers().get(header::CONTENT_TYPE);
    if !response.status().is_success() || kind.is_none_or(|kind| kind != "application/json") {
        return response;
    }
    let (mut parts, body) = response.into_parts();
    // Handlers build JSON in memory, so this copies and waits for nothing.
    let Ok(body) = to_bytes(body, usize::MAX).await else {
        return Problem::internal().into_response();
    };
    let etag = etag(parts.extensions.get::<Shown>().map(|shown| &shown.token), &body);
    let is_known = known.is_some_and(|known| contains(known, &etag));
    if let Ok(value) = etag.parse() {
        parts.headers.insert(header::ETAG, value);
    }
    if !is_known {
        return Response::from_parts(parts, Body::from(body));
    }
    parts.status = StatusCode::NOT_MODIFIED;
    parts.headers.remove(header::CONTENT_TYPE);
    parts.headers.remove(header::CONTENT_LENGTH);
    Response::from_parts(parts, Body::empty())
}

/// Returns the ETag of a response: `"VERSION.HASH"`.
fn etag(shown: Option<&CausalityToken>, body: &[u8]) -> String {
    let version = shown.and_then(|shown| version(shown, body));
    let version = version.map(|version| version.to_text()).unwrap_or_default();
    format!("\"{version}.{}\"", BASE64_URL_SAFE_NO_PAD.encode(digest(&SHA256, body)))
}

/// Returns the version of the resource that a response shows, if it shows a single one. The token
/// of what the response shows contains it.
fn version(shown: &CausalityToken, body: &[u8]) -> Option<CausalityToken> {
    #[derive(Deserialize)]
    struct Resource {
        id: Uuid,
    }
    // Most resources begin with their id, and the rest need not be parsed.
    let first = body.strip_prefix(b"{\"id\":\"").and_then(|rest| rest.get(..Hyphenated::LENGTH));
    let parsed = || serde_json::from_slice(body).ok().map(|Resource { id }| id);
    let id = first.and_then(|id| Uuid::try_parse_ascii(id).ok()).or_else(parsed)?;
    let (doc, heads) = shown.entries().find(|(doc, _)| doc.uuid == id)?;
    let mut version = CausalityToken::new();
    version.add(doc, heads);
    Some(version)
}

/// Returns the version in an ETag. Proxies that compress responses mark ETags as weak, with `W/`.
fn parse(etag: &HeaderValue) -> Option<CausalityToken> {
    let etag = etag.to_str().ok()?.trim();
    let text = etag.strip_prefix("W/").unwrap_or(etag).strip_prefix('"')?.strip_suffix('"')?;
    let version = CausalityToken::from_text(text.split_once('.')?.0).ok()?;
    (version.entries().count() == 1).then_some(version)
}

/// Returns whether an `If-None-Match` header contains an ETag.
fn contains(known: &HeaderValue, etag: &str) -> bool {
    let known = known.to_str().unwrap_or_default().split(',').map(str::trim);
    known
        .map(|known| known.strip_prefix("W/").unwrap_or(known))
        .any(|known| known == etag || known == "*")
}

/// Returns whether this server holds exactly this version of a resource.
fn is_current(replica: &Replica, version: &CausalityToken) -> bool {
    version.entries().all(|(doc, heads)| {
        let current = current_heads(replica, doc);
        current.is_some_and(|current| {
            current.len() == heads.len() && heads.iter().all(|head| current.contains(head))
        })
    })
}

/// Returns the heads of a live document of one of the types whose resources have an `id`.
fn current_heads(replica: &Replica, doc: DocId) -> Option<Vec<ChangeHash>> {
    fn of<E: Entity>(replica: &Replica, id: Uuid) -> Option<Vec<ChangeHash>> {
        replica.get::<E>(Id::from_uuid(id)).map(|doc| doc.heads().to_vec())
    }
    match doc.kind {
        kind if kind == Secret::KIND => of::<Secret>(replica, doc.uuid),
        kind if kind == Server::KIND => of::<Server>(replica, doc.uuid),
        kind if kind == Space::KIND => of::<Space>(replica, doc.uuid),
        kind if kind == Template::KIND => of::<Template>(replica, doc.uuid),
        kind if kind == User::KIND => of::<User>(replica, doc.uuid),
        kind if kind == Variable::KIND => of::<Variable>(replica, doc.uuid),
        kind if kind == Volume::KIND => of::<Volume>(replica, doc.uuid),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(id: Uuid) -> (CausalityToken, Vec<u8>, CausalityToken) {
        let mut version = CausalityToken::new();
        version.add(Id::<Space>::from_uuid(id).into(), &[ChangeHash([1; 32])]);
        let mut shown = version.clone();
        shown.add(Id::<User>::from_uuid(Uuid::from_u128(9)).into(), &[ChangeHash([2; 32])]);
        let body = format!("{{\"id\":\"{id}\",\"name\":\"web\"}}").into_bytes();
        (shown, body, version)
    }

    #[test]
    fn an_etag_contains_the_version_of_the_resource_that_is_shown() {
        let (shown, body, version) = response(Uuid::from_u128(7));
        let text = etag(Some(&shown), &body);
        assert_eq!(parse(&text.parse().unwrap()), Some(version.clone()));
        assert_eq!(parse(&format!("W/{text}").parse().unwrap()), Some(version));
    }

    #[test]
    fn the_etag_of_a_list_has_no_version() {
        let (shown, ..) = response(Uuid::from_u128(7));
        let text = etag(Some(&shown), b"{\"spaces\":[]}");
        assert!(text.starts_with("\"."), "{text}");
        assert_eq!(parse(&text.parse().unwrap()), None);
    }

    #[test]
    fn one_of_several_known_etags_is_enough() {
        let known = HeaderValue::from_static("\"a\", W/\"b\"");
        assert!(contains(&known, "\"a\"") && contains(&known, "\"b\""));
        assert!(!contains(&known, "\"c\""));
        assert!(contains(&HeaderValue::from_static("*"), "\"c\""));
    }
}
