//! The requests that accounts and groups have in common.

use axum::{
    Router,
    extract::Path,
    http::StatusCode,
    routing::{get, post},
};
use knot_core::replica::{Committed, Doc};
use knot_server_http::http::causality::tombstone_token;
use knot_server_rules::accounts::provider_accounts::{self, Provided};
use knot_server_state::app::App;
use serde_json::{Value, json};

use super::{
    Attributes, Directory, Input, Scim, ScimError, ScimResult,
    filter::{self, Filter},
    patch,
    query::Query,
};

/// A type of document that providers manage.
pub(super) trait Resource: Provided {
    /// The name of the type in SCIM. Its path is the plural.
    const NAME: &str;
    /// The id of its schema.
    const SCHEMA: &str;
    /// The attribute that every resource of this type has.
    const REQUIRED: &str;
    /// The attributes that filters can use.
    const FILTERED: &[&str];

    /// Returns the attributes that the provider can write.
    fn attributes(&self, directory: &Directory) -> Attributes;

    /// Returns the resources that may fulfil a filter, if this type has an index of its own for it.
    fn look_up(_: &Directory, _: &Filter) -> Option<Vec<Doc<Self>>> {
        None
    }

    /// Writes these attributes to an existing document, or to a new one. Hold the lock on names.
    fn write(
        directory: &Directory,
        existing: Option<&Doc<Self>>,
        attributes: &Attributes,
    ) -> impl Future<Output = Result<Committed<Self>, ScimError>> + Send;

    /// Deletes a document.
    fn delete(
        directory: &Directory,
        doc: &Doc<Self>,
    ) -> impl Future<Output = Result<(), ScimError>> + Send;
}

/// Returns the routes for a type of resource.
pub(super) fn routes<R: Resource>() -> Router<App> {
    let all = format!("/{}s", R::NAME);
    let one = format!("{all}/{{{}}}", R::KIND);
    Router::new()
        .route(&all, get(list::<R>).post(create::<R>))
        .route(&format!("{all}/"), get(list::<R>))
        .route(&format!("{all}/.search"), post(search::<R>))
        .route(&one, get(read::<R>).put(replace::<R>).patch(change::<R>).delete(delete::<R>))
}

async fn list<R: Resource>(directory: Directory, query: Query) -> ScimResult {
    match query.filter(R::FILTERED)? {
        Some(filter) => query.answer(candidates::<R>(&directory, &filter), R::FILTERED),
        None => query.answer_page(count::<R>(&directory), |skipped, limit| {
            page::<R>(&directory, skipped, limit)
        }),
    }
}

/// Returns the number of a provider's resources of one type.
pub(super) fn count<R: Resource>(directory: &Directory) -> usize {
    provider_accounts::by_id::<R>(&directory.app.replica, directory.provider.id()).count()
}

/// Returns some of a provider's resources of one type, sorted by id.
pub(super) fn page<R: Resource>(directory: &Directory, skipped: usize, limit: usize) -> Vec<Value> {
    let all = provider_accounts::by_id::<R>(&directory.app.replica, directory.provider.id());
    all.skip(skipped).take(limit).iter().map(|one| show(directory, one)).collect()
}

/// Returns the resources that may fulfil a filter, sorted by id. A provider sends one for each resource
/// that it manages, so they come from an index if possible.
pub(super) fn candidates<R: Resource>(directory: &Directory, filter: &Filter) -> Vec<Value> {
    let key = ["externalId", R::REQUIRED].into_iter().find_map(|name| filter.text_of(name));
    let found: Vec<Doc<R>> = match (filter.text_of("id"), key) {
        _ if !filter.uses_only(R::FILTERED) => Vec::new(),
        (Some(id), _) => directory.find(id).into_iter().collect(),
        (None, Some(text)) => directory.known_as(text),
        (None, None) => R::look_up(directory, filter).unwrap_or_else(|| directory.all()),
    };
    found.iter().map(|one| show(directory, one)).collect()
}

async fn search<R: Resource>(directory: Directory, Input(query): Input<Query>) -> ScimResult {
    list::<R>(directory, query).await
}

async fn read<R: Resource>(
    directory: Directory,
    Path(id): Path<String>,
    query: Query,
) -> ScimResult {
    let found = directory.find::<R>(&id)?;
    Ok(Scim(StatusCode::OK, query.select(show(&directory, &found))))
}

async fn create<R: Resource>(directory: Directory, Input(attributes): Input) -> ScimResult {
    let guard = directory.app.names.lock().await;
    let committed = R::write(&directory, None, &attributes).await?;
    drop(guard);
    answer(&directory, StatusCode::CREATED, committed).await
}

async fn replace<R: Resource>(
    directory: Directory,
    Path(id): Path<String>,
    Input(mut attributes): Input,
) -> ScimResult {
    // Okta can leave out the id by which sign-ins find the account.
    let with_id = |before: &R| {
        if filter::get(&attributes, "externalId").is_none() {
            attributes.extend(before.attributes(&directory).remove_entry("externalId"));
        }
        Ok(attributes)
    };
    update(&directory, &id, with_id).await
}

async fn change<R: Resource>(
    directory: Directory,
    Path(id): Path<String>,
    Input(mut patch): Input<Value>,
) -> ScimResult {
    directory.update_ids(&mut patch);
    let patched = |before: &R| {
        let mut attributes = before.attributes(&directory);
        patch::apply(&mut attributes, &patch)?;
        if !attributes.contains_key(R::REQUIRED) {
            return Err(ScimError::invalid(
                "mutability",
                format!("`{}` cannot be removed", R::REQUIRED),
            ));
        }
        Ok(attributes)
    };
    update(&directory, &id, patched).await
}

/// Replaces the attributes of a resource. The lock keeps simultaneous patches from undoing each other.
async fn update<R: Resource>(
    directory: &Directory,
    id: &str,
    attributes: impl FnOnce(&R) -> Result<Attributes, ScimError>,
) -> ScimResult {
    let guard = directory.app.names.lock().await;
    let before = directory.find::<R>(id)?;
    let committed = R::write(directory, Some(&before), &attributes(&before)?).await?;
    drop(guard);
    answer(directory, StatusCode::OK, committed).await
}

/// Deletes a resource, even if it is in use. The spaces of a user then stop, and only admins can use
/// the templates of a group.
async fn delete<R: Resource>(directory: Directory, Path(id): Path<String>) -> ScimResult {
    let found = directory.find::<R>(&id)?;
    R::delete(&directory, &found).await?;
    let id = found.id();
    tracing::info!(kind = %R::KIND, %id, "deleted by an identity provider");
    Ok(directory.changed(StatusCode::NO_CONTENT, Value::Null, tombstone_token(id.into())).await)
}

async fn answer<R: Resource>(
    directory: &Directory,
    status: StatusCode,
    committed: Committed<R>,
) -> ScimResult {
    tracing::info!(kind = %R::KIND, id = %committed.id, "written by an identity provider");
    let written = directory.app.replica.get(committed.id).ok_or_else(ScimError::not_found)?;
    Ok(directory.changed(status, show(directory, &written), committed.token()).await)
}

fn show<R: Resource>(directory: &Directory, resource: &Doc<R>) -> Value {
    let location = directory.location(&format!("{}s/{}", R::NAME, resource.id()));
    let mut shown = resource.attributes(directory);
    shown.extend([
        ("schemas".to_owned(), json!([R::SCHEMA])),
        ("id".to_owned(), resource.id().to_string().into()),
        ("meta".to_owned(), json!({"resourceType": R::NAME, "location": location})),
    ]);
    shown.into()
}
