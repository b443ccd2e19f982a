//! Suggests a name for one that the server has not found.
//!
//! The candidates come from the lists of the API, so users see only names that they may list.

use std::time::Duration;

use knot_api::{
    UnknownResource, User,
    nearest::{nearest, question},
    routes::{self, Entry},
};
use serde_json::Value;
use tokio::time::timeout;

use crate::{context::Context, failure::Failure};

/// How long the list may delay an error message.
const PATIENCE: Duration = Duration::from_secs(2);

/// The servers' name for each kind of resource, the route that lists it, and the field with the items.
const LISTS: [(&str, Entry<0>, &str); 12] = [
    ("space", routes::LIST_SPACES, "spaces"),
    ("template", routes::LIST_TEMPLATES, "templates"),
    ("volume", routes::LIST_VOLUMES, "volumes"),
    ("secret", routes::LIST_SECRETS, "secrets"),
    ("variable", routes::LIST_VARIABLES, "variables"),
    ("server", routes::LIST_SERVERS, "servers"),
    ("invitation", routes::LIST_SERVER_INVITATIONS, "invitations"),
    ("user", routes::LIST_USERS, "users"),
    ("group", routes::LIST_GROUPS, "groups"),
    ("role", routes::LIST_ROLES, "roles"),
    ("identity provider", routes::LIST_PROVIDERS, "providers"),
    ("channel", routes::LIST_CHANNELS, "channels"),
];

/// Adds the nearest names to the failure for an unknown one.
pub(crate) async fn add_to(context: &Context, failure: Failure) -> Failure {
    let Some(unknown) = failure.unknown_resource() else { return failure };
    add(context, failure, suggestion(context, &unknown)).await
}

/// Adds the question that a search returns to the failure for an unknown name. JSON stays as the server has sent it.
pub(crate) async fn add(
    context: &Context,
    failure: Failure,
    search: impl Future<Output = Option<String>>,
) -> Failure {
    if !failure.has_code("not_found") || !context.shows_progress() {
        return failure;
    }
    match timeout(PATIENCE, search).await {
        Ok(Some(question)) => failure.with_advice(&question),
        _ => failure,
    }
}

/// Returns the question with the nearest names in the list of a resource.
async fn suggestion(context: &Context, unknown: &UnknownResource) -> Option<String> {
    let (what, typed) = (unknown.resource.as_str(), unknown.key.as_str());
    let (_, list, field) = LISTS.into_iter().find(|(known, ..)| *known == what)?;
    let client = context.client().ok()?;
    // All users name others, but few may list them, and the activity log would show the refusal.
    if what == "user" {
        let own = client.get::<User>(&routes::GET_ACCOUNT.at([])).await.ok()?.value;
        if !own.permissions.iter().any(|permission| permission == "users") {
            return None;
        }
    }
    let response = client.get::<Value>(&list.at([])).await.ok()?;
    let items = response.value.get(field)?.as_array()?;
    let name = |item: &Value| {
        let text = |field| item.get(field)?.as_str();
        match typed.contains('+') {
            true => Some(format!("{}+{}", text("owner")?, text("name")?)),
            false => text("name").map(str::to_owned),
        }
    };
    let names = items.iter().filter_map(name).filter(|name| name != typed);
    let typed = typed.strip_suffix(".knot").unwrap_or(typed);
    question(nearest(typed, names.map(|name| (name.clone(), name))))
}
