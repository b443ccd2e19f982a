//! Shows the values of documents as users know them: names instead of ids, times as dates, sizes with
//! their unit.

use knot_api::{amount, size};
use knot_core::{
    clock::Timestamp,
    id::{DocId, Id},
    model::{
        Amount, Consent, Forward, Group, Move, MovedVolumes, Ownership, Placement, PortGrant, Role,
        Server, ServiceRestart, Space, Template, User, UserKey,
    },
    schema::{Entity, FieldValue as _, Scalar},
};
use knot_server_monitoring::health::minute;
use knot_templates::template_file::notation;

/// Returns the name of a document, or its id if the name is unknown.
pub(super) type Names<'a> = &'a dyn Fn(DocId) -> String;

/// Returns the value of a field for users. `entry` is the key in a map, and empty for other fields.
pub(super) fn value(
    kind: &str,
    field: &str,
    entry: &str,
    value: &Scalar,
    names: Names<'_>,
) -> Scalar {
    let text = match value {
        Scalar::Int(number) => number_value(kind, field, *number),
        Scalar::Text(text) => match (kind, field) {
            ("space", "ownership") => owner(text, names),
            ("space", "consent") => consent(text),
            ("space", "placement") => home(text, names),
            ("space", "moving") => new_home(text, names),
            ("space", "port_access") => visitors(text),
            ("space", "repository") => Some(text.trim_end().to_owned()),
            ("space", "forwards") => forward(text, names),
            ("space", "service_restarts") => service_restart(text),
            ("space", "template") => name::<Template>(text, names),
            ("volume", "space") => name::<Space>(text, names),
            ("volume", "owner") => name::<User>(text, names),
            ("volume", "server") => name::<Server>(text, names),
            ("template", "command") => list(value),
            ("template", "services") => Some(notation::text(&format!("services/{entry}"), value)),
            (_, "limits") => limit(entry, text),
            _ => None,
        },
        Scalar::Null | Scalar::Bool(_) => None,
    };
    text.map_or_else(|| value.clone(), Scalar::Text)
}

/// Returns an element of a set for users, or `None` if the field is not a set. Some maps are sets for
/// users, because their values are internal.
pub(super) fn element(
    kind: &str,
    field: &str,
    entry: &str,
    value: &Scalar,
    names: Names<'_>,
) -> Option<String> {
    let shown = match (kind, field, value) {
        ("space", "shares" | "offers", _) | ("group", "members", _) => name::<User>(entry, names),
        ("space", "port_guests", _) => entry.split_once('/').and_then(|(port, user)| {
            Some(format!("{} on port {port}", name::<User>(user, names)?))
        }),
        ("space", "depends_on", _) => name::<Space>(entry, names),
        ("secret", "templates", _) => {
            name::<Template>(entry, names).map(|name| format!("template:{name}"))
        }
        ("template", "groups", _) => name::<Group>(entry, names),
        // Built-in roles have no id.
        ("user" | "group", "roles", _) => name::<Role>(entry, names),
        ("user", "keys", Scalar::Text(text)) => Some(key(entry, text)),
        // The entries are random marks.
        ("user", "disabled", Scalar::Text(reason)) => Some(reason.clone()),
        ("role", "second_factor", _) => Some("required".to_owned()),
        (_, _, Scalar::Bool(true)) if !entry.is_empty() => None,
        _ => return None,
    };
    Some(shown.unwrap_or_else(|| entry.to_owned()))
}

fn number_value(kind: &str, field: &str, number: i64) -> Option<String> {
    let amount_of = |resource| amount(resource, u64::try_from(number).ok());
    match (kind, field) {
        ("token", "expires") => Some(minute(Timestamp(number))),
        ("template", "memory" | "volume_sizes") | ("volume", "size") => {
            u64::try_from(number).ok().map(size)
        }
        ("template", "millicpus") => Some(amount_of("cpus")),
        _ => None,
    }
}

/// Returns the name of the document with an id. It is empty for the nil id, which stands for none.
fn name<E: Entity>(id: &str, names: Names<'_>) -> Option<String> {
    Some(name_of(id.parse::<Id<E>>().ok()?.into(), names))
}

fn name_of(doc: DocId, names: Names<'_>) -> String {
    if doc.uuid.is_nil() { String::new() } else { names(doc) }
}

/// Only this tells whether a restart has emptied volumes.
fn service_restart(request: &str) -> Option<String> {
    let request = request.parse::<ServiceRestart>().ok()?;
    let volumes = if request.empties_volumes { "empty volumes" } else { "its volumes" };
    Some(format!("restart {} with {volumes}", request.restarts.saturating_add(1)))
}

fn owner(ownership: &str, names: Names<'_>) -> Option<String> {
    Some(name_of(ownership.parse::<Ownership>().ok()?.user.into(), names))
}

fn home(placement: &str, names: Names<'_>) -> Option<String> {
    Some(server(placement.parse::<Placement>().ok()?, names))
}

fn new_home(requested: &str, names: Names<'_>) -> Option<String> {
    let Move { placement, volumes } = requested.parse::<Move>().ok()?;
    let home = server(placement, names);
    Some(if volumes == MovedVolumes::Empty { format!("{home}, with empty volumes") } else { home })
}

fn server(placement: Placement, names: Names<'_>) -> String {
    name_of(Id::<Server>::from_uuid(placement.server.0).into(), names)
}

fn consent(consent: &str) -> Option<String> {
    Some(
        if consent.parse::<Consent>().ok()?.clone_only { "clone-only" } else { "given" }.to_owned(),
    )
}

fn visitors(grant: &str) -> Option<String> {
    Some(grant.parse::<PortGrant>().ok()?.access.to_string())
}

fn forward(to: &str, names: Names<'_>) -> Option<String> {
    let Forward { space, port } = to.parse::<Forward>().ok()?;
    Some(format!("port {port} of {}", name_of(space.into(), names)))
}

fn list(items: &Scalar) -> Option<String> {
    Some(Vec::<String>::from_scalar(items)?.join(" "))
}

fn limit(resource: &str, limit: &str) -> Option<String> {
    Some(amount(resource, limit.parse::<Amount>().ok()?.number()))
}

/// Returns the fingerprint of an SSH key with its label.
fn key(fingerprint: &str, key: &str) -> String {
    let key = key.parse::<UserKey>().unwrap_or_default();
    let label = key.line.splitn(3, ' ').nth(2).unwrap_or_default();
    format!("{fingerprint} {label}").trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use knot_core::{id::ServerId, model::PortAccess};

    use super::*;

    const ID: &str = "01a28474-b332-7237-b961-41def32b9499";

    fn names(doc: DocId) -> String {
        format!("the {}", doc.kind)
    }

    fn shown(kind: &str, field: &str, entry: &str, scalar: &Scalar) -> String {
        match value(kind, field, entry, scalar, &names) {
            Scalar::Text(text) => text,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn ids_are_shown_as_names() {
        let placement = Placement { term: 1, server: ServerId(ID.parse().unwrap()) };
        let ownership = Ownership { term: 1, user: ID.parse().unwrap() };
        let grant = PortGrant { access: PortAccess::SignedIn, ownership };
        let forward = Forward { space: ID.parse().unwrap(), port: 80 };
        let moving = Move { placement, volumes: MovedVolumes::Empty };
        for (kind, field, value, expected) in [
            ("space", "ownership", ownership.to_scalar(), "the user"),
            ("space", "placement", placement.to_scalar(), "the server"),
            ("space", "moving", moving.to_scalar(), "the server, with empty volumes"),
            ("space", "port_access", grant.to_scalar(), "signed-in"),
            ("space", "forwards", forward.to_scalar(), "port 80 of the space"),
            ("space", "template", ID.to_owned().to_scalar(), "the template"),
            ("volume", "space", Id::<Space>::default().to_scalar(), ""),
            ("space", "template", "unreadable".to_owned().to_scalar(), "unreadable"),
        ] {
            assert_eq!(shown(kind, field, "", &value), expected, "{field}");
        }
    }

    #[test]
    fn numbers_and_lists_are_readable() {
        let command = ["sleep", "60"].map(str::to_owned).to_vec();
        for (kind, field, entry, value, expected) in [
            ("token", "expires", "", Scalar::Int(1_795_357_504_123), "2026-11-22 14:25 UTC"),
            ("template", "memory", "", Scalar::Int(3 << 29), "1.5 GiB"),
            ("template", "millicpus", "", Scalar::Int(500), "0.5"),
            ("template", "command", "", command.to_scalar(), "sleep 60"),
            ("user", "limits", "memory", Amount::Number(1 << 30).to_scalar(), "1 GiB"),
            ("group", "limits", "spaces", Amount::Unlimited.to_scalar(), "unlimited"),
        ] {
            assert_eq!(shown(kind, field, entry, &value), expected, "{field}");
        }
    }

    #[test]
    fn elements_of_sets_are_names_without_marks() {
        let is_set = Scalar::Bool(true);
        let line = "ssh-ed25519 AAAA old laptop".to_owned();
        let key = UserKey { second_factor: true, line, ..UserKey::default() };
        for (kind, field, entry, value, expected) in [
            ("group", "members", ID, &is_set, Some("the user")),
            ("space", "shares", ID, &Ownership::default().to_scalar(), Some("the user")),
            ("user", "roles", ID, &is_set, Some("the role")),
            ("user", "roles", "admin", &is_set, Some("admin")),
            ("user", "keys", "SHA256:x", &key.to_scalar(), Some("SHA256:x old laptop")),
            ("user", "disabled", "0a1b", &Scalar::Text("left".to_owned()), Some("left")),
            ("template", "zones", "eu", &is_set, Some("eu")),
            ("template", "retired", "", &is_set, None),
            ("space", "parameters", "branch", &Scalar::Text("main".to_owned()), None),
        ] {
            let shown = element(kind, field, entry, value, &names);
            assert_eq!(shown.as_deref(), expected, "{field}");
        }
    }
}
