//! What this server supports, in the form that SCIM defines.

use axum::{extract::Path, http::StatusCode};
use serde_json::{Value, json};

use super::{
    Directory, Scim, ScimError, ScimResult,
    query::{MAX_COUNT, Query},
    without_empty,
};

/// The schema of accounts.
pub(super) const USER: &str = "urn:ietf:params:scim:schemas:core:2.0:User";
/// The schema of groups.
pub(super) const GROUP: &str = "urn:ietf:params:scim:schemas:core:2.0:Group";
/// The parts of the attribute `name` that knot stores.
pub(super) const NAME_PARTS: [&str; 3] = ["formatted", "givenName", "familyName"];

pub(super) async fn service(directory: Directory) -> Scim {
    let off = json!({"supported": false});
    let service = json!({
        "schemas": ["urn:ietf:params:scim:schemas:core:2.0:ServiceProviderConfig"],
        "patch": {"supported": true},
        "bulk": {"supported": false, "maxOperations": 0, "maxPayloadSize": 0},
        "filter": {"supported": true, "maxResults": MAX_COUNT},
        "changePassword": off,
        "sort": off,
        "etag": off,
        "authenticationSchemes": [{
            "type": "oauthbearertoken", "name": "Token", "primary": true,
            "description": "A token that an admin creates with `knot provider add-token`",
        }],
        "meta": {
            "resourceType": "ServiceProviderConfig",
            "location": directory.location("ServiceProviderConfig"),
        },
    });
    Scim(StatusCode::OK, service)
}

pub(super) async fn resource_types(directory: Directory) -> ScimResult {
    Query::default().answer(all_resource_types(&directory), &[])
}

pub(super) async fn resource_type(directory: Directory, Path(id): Path<String>) -> ScimResult {
    one(all_resource_types(&directory), &id)
}

pub(super) async fn schemas(directory: Directory) -> ScimResult {
    Query::default().answer(all_schemas(&directory), &[])
}

pub(super) async fn schema(directory: Directory, Path(id): Path<String>) -> ScimResult {
    one(all_schemas(&directory), &id)
}

fn one(resources: Vec<Value>, id: &str) -> ScimResult {
    let found =
        resources.into_iter().find(|resource| resource.get("id").is_some_and(|own| own == id));
    found.map(|found| Scim(StatusCode::OK, found)).ok_or_else(ScimError::not_found)
}

fn all_resource_types(directory: &Directory) -> Vec<Value> {
    let resource_type = |name: &str, endpoint: &str, schema: &str, description: &str| {
        let location = directory.location(&format!("ResourceTypes/{name}"));
        json!({
            "schemas": ["urn:ietf:params:scim:schemas:core:2.0:ResourceType"],
            "id": name, "name": name, "endpoint": endpoint, "schema": schema,
            "description": description,
            "meta": {"resourceType": "ResourceType", "location": location},
        })
    };
    vec![
        resource_type("User", "/Users", USER, "Accounts"),
        resource_type("Group", "/Groups", GROUP, "Groups of accounts"),
    ]
}

fn all_schemas(directory: &Directory) -> Vec<Value> {
    let schema = |id: &str, name: &str, attributes: Vec<Value>| {
        json!({
            "schemas": ["urn:ietf:params:scim:schemas:core:2.0:Schema"],
            "id": id, "name": name, "description": name, "attributes": attributes,
            "meta": {
                "resourceType": "Schema",
                "location": directory.location(&format!("Schemas/{id}")),
            },
        })
    };
    let list_of = |parts: &[Value]| json!({"multiValued": true, "subAttributes": parts});
    let string = |name| attribute(name, "string", json!({}));
    let user = vec![
        attribute("userName", "string", json!({"required": true, "uniqueness": "server"})),
        attribute("displayName", "string", json!({})),
        attribute("name", "complex", json!({"subAttributes": NAME_PARTS.map(string)})),
        attribute("active", "boolean", json!({})),
        attribute("emails", "complex", list_of(&["value", "type"].map(string))),
    ];
    let member = [
        attribute("value", "string", json!({"mutability": "immutable", "caseExact": true})),
        attribute(
            "$ref",
            "reference",
            json!({"mutability": "immutable", "referenceTypes": ["User"]}),
        ),
    ];
    let group = vec![
        attribute("displayName", "string", json!({"required": true})),
        attribute("members", "complex", list_of(&member)),
    ];
    vec![schema(USER, "User", user), schema(GROUP, "Group", group)]
}

/// Describes an attribute. `special` has the characteristics that differ from SCIM's defaults.
fn attribute(name: &str, kind: &str, special: Value) -> Value {
    let mut description = without_empty(json!({
        "name": name, "type": kind, "multiValued": false, "required": false, "caseExact": false,
        "mutability": "readWrite", "returned": "default", "uniqueness": "none",
    }));
    description.extend(without_empty(special));
    description.into()
}
