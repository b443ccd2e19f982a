//! How responses show concurrent values, authors and secrets.

use knot_core::{
    id::{Author, Id},
    model::{Space, User},
    replica::Doc,
    schema::{Entity, Scalar},
};
use knot_templates::template_file::notation::{SEALED, is_sealed};

use crate::app::{App, cluster::server_id};

/// Returns the fields of a document that have concurrent values.
pub fn conflicts<E: Entity>(app: &App, doc: &Doc<E>) -> Vec<knot_api::Conflict> {
    doc.conflicts()
        .filter(|(field, _)| *field != Space::desired_after.key())
        .map(|(field, values)| knot_api::Conflict {
            field: field.to_owned(),
            values: values
                .iter()
                .map(|value| knot_api::ConflictValue {
                    value: json(&value.value),
                    author: author(app, value.author),
                    time: value.time.to_string(),
                })
                .collect(),
            proposal: None,
        })
        .collect()
}

/// Returns the display name of an author.
pub fn author(app: &App, author: Option<Author>) -> String {
    match author {
        Some(Author::User(id)) => app
            .replica
            .get(Id::<User>::from_uuid(id))
            .map_or_else(|| format!("user {id}"), |user| user.name.clone()),
        Some(Author::Server(id)) => app
            .replica
            .get(server_id(id))
            .map_or_else(|| format!("server {id}"), |server| format!("server {}", server.name)),
        None => "unknown".to_owned(),
    }
}

fn json(value: &Scalar) -> serde_json::Value {
    match value {
        Scalar::Null => serde_json::Value::Null,
        Scalar::Bool(value) => (*value).into(),
        Scalar::Int(value) => (*value).into(),
        Scalar::Text(text) if is_sealed(text) => SEALED.into(),
        Scalar::Text(text) => text.as_str().into(),
    }
}
