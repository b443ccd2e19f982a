//! SCIM 2.0 (RFC 7643 and 7644): identity providers create, change and delete accounts and groups.
//!
//! A provider sees and changes only its own. It sends no causality tokens, and its next request can
//! reach another server. So each response to a change waits until the connected servers hold it.

mod filter;
mod groups;
mod patch;
mod query;
mod resource;
mod schema;
mod users;

use std::future::ready;

use axum::{
    Json, Router,
    extract::{FromRequest, FromRequestParts, Request},
    http::{HeaderValue, StatusCode, header, request::Parts},
    response::{IntoResponse, Response},
    routing::{any, get, post},
};
use knot_core::{
    id::{Author, Id},
    model::{Group, Provider, User},
    replica::{CausalityToken, Doc, EditError},
};
use knot_server_http::http::body::Body;
use knot_server_monitoring::activity::notes::{self, note};
use knot_server_rules::{
    accounts::{
        provider_accounts::{self, MAX_TEXT_LEN, Provided},
        providers::{self, SCIM_PATH},
    },
    undo::Successors,
};
use knot_server_state::{
    app::App,
    auth,
    problem::{Code, Problem},
};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use self::{filter::get as attribute, patch::PatchError, query::Query};

/// The attributes of a resource, or of a part of it.
type Attributes = Map<String, Value>;

/// Returns the routes below [`SCIM_PATH`].
pub fn router() -> Router<App> {
    Router::new()
        .merge(resource::routes::<User>())
        .merge(resource::routes::<Group>())
        .route("/.search", post(search))
        .route("/ServiceProviderConfig", get(schema::service))
        .route("/ResourceTypes", get(schema::resource_types))
        .route("/ResourceTypes/{id}", get(schema::resource_type))
        .route("/Schemas", get(schema::schemas))
        .route("/Schemas/{id}", get(schema::schema))
        .fallback(any(|| ready(ScimError::not_found())))
}

/// Lists accounts and groups together.
async fn search(directory: Directory, Input(query): Input<Query>) -> ScimResult {
    use resource::{candidates, count, page};
    const FILTERED: &[&str] = &["id", "externalId", "userName", "displayName"];

    if let Some(filter) = query.filter(FILTERED)? {
        let mut found = candidates::<User>(&directory, &filter);
        found.extend(candidates::<Group>(&directory, &filter));
        return query.answer(found, FILTERED);
    }
    let users = count::<User>(&directory);
    query.answer_page(users + count::<Group>(&directory), |skipped, limit| {
        let mut found = page::<User>(&directory, skipped, limit);
        found.extend(page::<Group>(&directory, skipped.saturating_sub(users), limit - found.len()));
        found
    })
}

/// The accounts and groups of the provider that sent a request.
#[derive(Clone)]
struct Directory {
    app: App,
    provider: Doc<Provider>,
}

impl FromRequestParts<App> for Directory {
    type Rejection = ScimError;

    async fn from_request_parts(parts: &mut Parts, app: &App) -> Result<Self, ScimError> {
        app.restored.check(None)?;
        app.refuse_if_stalled()?;
        let value = parts.headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
        let provider =
            value.and_then(auth::bearer).and_then(|token| providers::by_token(app, token));
        let provider = provider.ok_or_else(|| {
            let detail = "invalid token: create one with `knot provider add-token`";
            ScimError { status: StatusCode::UNAUTHORIZED, kind: None, detail: detail.to_owned() }
        })?;
        note(|notes| {
            let id = provider.id().to_string();
            notes.user = Some(notes::object("provider", id, &provider.name));
            notes.credential = "scim-token";
        });
        Ok(Self { app: app.clone(), provider })
    }
}

impl Directory {
    /// Returns all of the provider's accounts or groups.
    fn all<E: Provided>(&self) -> Vec<Doc<E>> {
        provider_accounts::all(&self.app.replica, self.provider.id())
    }

    /// Returns the provider's accounts or groups that have a text as their key or name, in any case.
    fn known_as<E: Provided>(&self, text: &str) -> Vec<Doc<E>> {
        provider_accounts::known_as(&self.app.replica, self.provider.id(), text)
    }

    /// Returns the provider's account or group with this id.
    fn find<E: Provided>(&self, id: &str) -> Result<Doc<E>, ScimError> {
        let found = id.parse().ok().and_then(|id: Id<E>| self.app.replica.get(self.current(id)));
        let found = found.filter(|found| found.provider_id() == Some(self.provider.id()));
        found.ok_or_else(ScimError::not_found)
    }

    /// Returns the id that a document has now. The provider does not learn of the new id of an undeleted
    /// user, and must still be able to end the user's access.
    fn current<E: Provided>(&self, id: Id<E>) -> Id<E> {
        let replica = &self.app.replica;
        replica.tombstone(id).map_or(id, |_| Successors::read(replica).latest(id))
    }

    /// Replaces the old ids of undeleted users in the values and filters of a patch.
    fn update_ids(&self, patch: &mut Value) {
        let update = |part: &str| match part.parse().map(|id: Id<User>| (id, self.current(id))) {
            Ok((old, new)) if old != new => new.to_string(),
            _ => part.to_owned(),
        };
        match patch {
            Value::String(text) => {
                *text = text.split('"').map(update).collect::<Vec<_>>().join("\"")
            }
            Value::Array(values) => values.iter_mut().for_each(|value| self.update_ids(value)),
            Value::Object(values) => values.values_mut().for_each(|value| self.update_ids(value)),
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }

    /// Returns the author of the provider's changes.
    fn author(&self) -> Author {
        Author::Server(self.app.replica.me())
    }

    /// Returns the address of a resource, such as `Users/…`.
    fn location(&self, resource: &str) -> String {
        format!("{}{SCIM_PATH}/{resource}", self.app.address())
    }

    /// Returns the response to a change, once the connected servers hold it.
    async fn changed(&self, status: StatusCode, resource: Value, changes: CausalityToken) -> Scim {
        self.app.cluster.spread(&changes).await;
        note(|notes| notes.shown = changes);
        Scim(status, resource)
    }
}

/// A response with a resource, a list or a description.
struct Scim(StatusCode, Value);

type ScimResult = Result<Scim, ScimError>;

impl IntoResponse for Scim {
    fn into_response(self) -> Response {
        let Self(status, body) = self;
        if status == StatusCode::NO_CONTENT {
            return status.into_response();
        }
        let location = body.pointer("/meta/location").and_then(Value::as_str);
        let location = location.and_then(|location| location.parse::<HeaderValue>().ok());
        let mut response = (status, Json(body)).into_response();
        let headers = response.headers_mut();
        let kind = HeaderValue::from_static("application/scim+json");
        headers.insert(header::CONTENT_TYPE, kind);
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        if let Some(location) = location.filter(|_| status == StatusCode::CREATED) {
            headers.insert(header::LOCATION, location);
        }
        response
    }
}

/// A failed request.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ScimError {
    status: StatusCode,
    /// The name that SCIM gives to the reason.
    kind: Option<&'static str>,
    detail: String,
}

impl ScimError {
    fn invalid(kind: &'static str, detail: impl Into<String>) -> Self {
        Self { status: StatusCode::BAD_REQUEST, kind: Some(kind), detail: detail.into() }
    }

    fn not_found() -> Self {
        let detail = "there is no such resource of this provider".to_owned();
        Self { status: StatusCode::NOT_FOUND, kind: None, detail }
    }

    fn taken(detail: impl Into<String>) -> Self {
        Self { status: StatusCode::CONFLICT, kind: Some("uniqueness"), detail: detail.into() }
    }
}

impl From<Problem> for ScimError {
    fn from(problem: Problem) -> Self {
        let kind = (problem.code == Code::MalformedRequest).then_some("invalidSyntax");
        Self { status: problem.code.status(), kind, detail: problem.detail }
    }
}

impl From<EditError> for ScimError {
    fn from(error: EditError) -> Self {
        Problem::from(error).into()
    }
}

impl From<PatchError> for ScimError {
    fn from(PatchError { kind, detail }: PatchError) -> Self {
        Self::invalid(kind, detail)
    }
}

impl IntoResponse for ScimError {
    fn into_response(self) -> Response {
        let Self { status, kind, detail } = self;
        let body = without_empty(json!({
            "schemas": ["urn:ietf:params:scim:api:messages:2.0:Error"],
            "status": status.as_u16().to_string(),
            "scimType": kind,
            "detail": detail,
        }));
        let mut response = Scim(status, body.into()).into_response();
        if status == StatusCode::UNAUTHORIZED {
            let headers = response.headers_mut();
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        response
    }
}

/// The body of a request.
struct Input<T = Attributes>(T);

impl<T: DeserializeOwned + Send> FromRequest<App> for Input<T> {
    type Rejection = ScimError;

    async fn from_request(request: Request, app: &App) -> Result<Self, ScimError> {
        let (mut parts, body) = request.into_parts();
        let Body(value) =
            Body::<T>::from_request(Request::from_parts(parts.clone(), body), app).await?;
        // An admin may have deleted the token while the body arrived.
        Directory::from_request_parts(&mut parts, app).await?;
        Ok(Self(value))
    }
}

/// Returns an object without the attributes that have no value, as SCIM requires.
fn without_empty(resource: Value) -> Attributes {
    let Value::Object(mut attributes) = resource else { return Attributes::new() };
    attributes.retain(|_, value| {
        !value.is_null() && *value != "" && !value.as_array().is_some_and(Vec::is_empty)
    });
    attributes
}

/// Returns the text of an attribute that must have one.
fn required(resource: &Attributes, name: &str) -> Result<String, ScimError> {
    let found = text(resource, name)?.filter(|text| !text.is_empty());
    found.ok_or_else(|| ScimError::invalid("invalidValue", format!("`{name}` is missing")))
}

/// Returns the text of an attribute, or `None` if it is missing or null.
fn text(resource: &Attributes, name: &str) -> Result<Option<String>, ScimError> {
    match attribute(resource, name) {
        None | Some(Value::Null) => Ok(None),
        Some(Value::String(text)) if text.len() <= MAX_TEXT_LEN => Ok(Some(text.clone())),
        Some(_) => {
            let detail =
                format!("invalid `{name}`: expected a string of at most {MAX_TEXT_LEN} bytes");
            Err(ScimError::invalid("invalidValue", detail))
        }
    }
}
