//! The fields that the changes in the activity log wrote, from the history of each document. Internal
//! fields are left out, and a new document shows only what tells it apart.
//!
//! Values name other objects by their current names, whereas an entry has the names of its own time.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use knot_api::{ActivityEntry, ActivityObject, FieldDifference};
use knot_core::{
    doc::history::{Change, History},
    id::{Author, DocId},
    model,
    schema::{Fields, Scalar},
};
use knot_server_state::{access::Caller, app::App, auth::roles::Permission};

use super::values::{Names, element, value};
use crate::templates::revisions::compare;

/// How long a request may take between its change and its entry. An older change is not its own: the
/// request left the document as it was.
const MAX_DELAY: Duration = Duration::from_secs(30);
/// The text that the log shows instead of a value that the caller may not see.
const CHANGED: &str = "changed";
/// The fields of users that contain no secrets.
const PLAIN_USER_FIELDS: &[&str] = &[
    "name",
    "roles",
    "disabled",
    "time_zone",
    "limits",
    "keys",
    "display_name",
    "email",
    "external_id",
    "external_name",
    "external_details",
    "git_name",
    "git_email",
    "dotfiles",
];
/// The fields of secrets that are not secret themselves.
const PLAIN_SECRET_FIELDS: &[&str] = &["name", "secret_kind", "repositories", "templates"];
/// The fields of identity providers that contain no secrets.
const PLAIN_PROVIDER_FIELDS: &[&str] = &[
    "name",
    "issuer",
    "client_id",
    "id_claim",
    "groups_claim",
    "audiences",
    "trusted_with",
    "roles",
];

/// An object of an entry that names a change.
struct Written {
    /// The beginning of the change's hash.
    change: String,
    user: ActivityObject,
    /// The time of the entry.
    time: String,
}

/// Adds the changed fields to all entries. Leaves out what this server cannot read.
pub(super) async fn add(app: &App, caller: &Caller, entries: &mut [ActivityEntry]) {
    let mut by_document: BTreeMap<DocId, Vec<_>> = BTreeMap::new();
    for ActivityEntry { user, time, objects, .. } in entries {
        for ActivityObject { kind, id, change, fields, .. } in objects {
            if let (Some(change), Ok(doc)) = (change.clone(), format!("{kind}/{id}").parse()) {
                let (user, time) = (user.clone().unwrap_or_default(), time.clone());
                by_document.entry(doc).or_default().push((Written { change, user, time }, fields));
            }
        }
    }
    for (doc, mut objects) in by_document {
        objects.sort_by(|(a, _), (b, _)| a.time.cmp(&b.time));
        let (written, targets): (Vec<_>, Vec<_>) = objects.into_iter().unzip();
        let found = read(app, doc, Visible::to(caller, doc.kind.as_str()), written).await;
        for (target, fields) in targets.into_iter().zip(found.unwrap_or_default()) {
            *target = fields;
        }
    }
}

/// Returns the fields that each change of a document wrote. That takes one pass over its history if the
/// oldest change comes first.
async fn read(
    app: &App,
    doc: DocId,
    visible: Visible,
    written: Vec<Written>,
) -> Option<Vec<Vec<FieldDifference>>> {
    let history = app.replica.history(doc).await.ok()?;
    let replica = app.replica.clone();
    let work = move || {
        let (mut replay, schema) = (history.replay(), model::schema());
        let names = |doc: DocId| replica.name_of(doc).unwrap_or_else(|| doc.uuid.to_string());
        let mut fields = |written: &Written| {
            let change = own_change(&history, written)?;
            let old = replay.at(&change.parents, doc.kind, &schema).ok()?.fields;
            let new = replay.at(&[change.hash], doc.kind, &schema).ok()?.fields;
            Some(differences(doc.kind.as_str(), &old, &new, visible, &names))
        };
        written.iter().map(|written| fields(written).unwrap_or_default()).collect()
    };
    // This takes some milliseconds per thousand changes.
    tokio::task::spawn_blocking(work).await.ok()
}

/// Returns the change, if it belongs to the request. A response also shows documents that others have
/// changed.
fn own_change(history: &History, Written { change, user, time }: &Written) -> Option<Change> {
    let change = history.change(history.find_by_prefix(change).first()?)?;
    let is_author = match change.author? {
        Author::User(id) => id.to_string() == user.id,
        // Servers write the changes of identity providers.
        Author::Server(_) => user.kind == "provider",
    };
    // Times in this format sort like text.
    (is_author && change.time.plus(MAX_DELAY).to_string() >= *time).then_some(change)
}

/// The fields of a document whose values a caller may see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Visible {
    All,
    Only(&'static [&'static str]),
}

impl Visible {
    /// Hides credentials, and values that the caller could not read elsewhere.
    fn to(caller: &Caller, kind: &str) -> Self {
        let (permission, fields) = match kind {
            "space" | "volume" => (Permission::SeeSpaces, Self::All),
            "template" => (Permission::Templates, Self::All),
            "user" => (Permission::Users, Self::Only(PLAIN_USER_FIELDS)),
            "secret" => (Permission::Users, Self::Only(PLAIN_SECRET_FIELDS)),
            "provider" => (Permission::Users, Self::Only(PLAIN_PROVIDER_FIELDS)),
            "group" | "role" | "token" | "default-limits" => (Permission::Users, Self::All),
            "editor" => (Permission::HostPolicy, Self::All),
            "keepers" => (Permission::Backups, Self::Only(&["enabled"])),
            "write-policy" => (Permission::Servers, Self::All),
            "notifications" => return Self::Only(&["banner"]),
            _ => return Self::Only(&[]),
        };
        if caller.may(permission) { fields } else { Self::Only(&[]) }
    }

    fn contains(self, field: &str) -> bool {
        match self {
            Self::All => true,
            Self::Only(fields) => fields.contains(&field),
        }
    }
}

/// Returns whether users know a field. The others are marks, counters and causality tokens, or say the
/// same as the entry itself.
fn is_known(kind: &str, field: &str) -> bool {
    let internal: &[&str] = match kind {
        "space" => &[
            "backup_request",
            "checked_shares",
            "copies",
            "created",
            "desired",
            "desired_after",
            "empty_after",
            "fill",
            "filled",
            "former_names",
            "former_owners",
            "given_volumes",
            "granted_by",
            "move_ended",
            "original",
            "port_services",
            "rebuild",
            "rebuilt",
            "recoveries",
            "restart",
            "restore_term",
            "restored_copy",
            "restored_from",
            "restores",
            "settled_copies",
            "share_numbers",
            "takeovers_seen",
            "template_heads",
            "trusted_repository",
            "undo_request",
            "variables_seen",
            "volume_restores",
            "volumes_reset_at",
        ],
        "keepers" => &["keys"],
        "secret" => &["basis"],
        "token" => &["basis", "created", "hash", "user"],
        "user" => &[
            "dotfiles_after",
            "ended_sessions",
            "groups_unknown",
            "provider_sign_in",
            "resets",
            "sign_outs",
            "takeovers",
        ],
        "volume" => &["discard", "dropped", "engine", "is_returning", "reattach"],
        _ => &[],
    };
    !internal.contains(&field)
}

/// Returns whether a field tells a new document apart from others. The entry has its name already.
fn is_telling(kind: &str, field: &str) -> bool {
    let telling: &[&str] = match kind {
        "group" => &["description"],
        "role" => &["permissions", "second_factor"],
        "secret" => &["repositories", "secret_kind", "templates"],
        "space" => &["placement", "repository", "template"],
        "template" => &["image", "platform"],
        "token" => &["expires", "scopes"],
        "user" => &["roles"],
        "volume" => &["platform", "server", "size"],
        _ => return true,
    };
    telling.contains(&field)
}

/// Returns the name of a field in the API.
fn label<'a>(kind: &str, field: &'a str) -> &'a str {
    match (kind, field) {
        ("secret", "login") => "user",
        ("secret", "repositories" | "templates") => "scope",
        ("secret", "secret_kind") => "kind",
        ("space", "moving") => "moving_to",
        ("space", "offers") => "offered_to",
        ("space", "ownership") => "owner",
        ("space", "placement") => "home",
        ("template", "millicpus") => "cpus",
        ("user", "passwords") => "password",
        ("user", "totp") => "second_factor",
        _ => field,
    }
}

/// Returns how two states of a document differ, as users know its fields. Sets are lists of what was
/// removed and added.
fn differences(
    kind: &str,
    old: &Fields,
    new: &Fields,
    visible: Visible,
    names: Names<'_>,
) -> Vec<FieldDifference> {
    let is_new = old.is_empty();
    let mut rows = BTreeMap::new();
    let mut sets: BTreeMap<&str, (Vec<String>, Vec<String>)> = BTreeMap::new();
    let keys: BTreeSet<_> = old.keys().chain(new.keys()).collect();
    for key in keys {
        let (field, entry) = key.split_once('/').unwrap_or((key.as_str(), ""));
        let (from, to) = (old.get(key), new.get(key));
        if from == to || !is_known(kind, field) || (is_new && !is_telling(kind, field)) {
            continue;
        }
        let name = label(kind, field);
        if !visible.contains(field) {
            // The entry may be part of the secret, such as its hash. A removal leaves nothing to show.
            if !is_new && to.is_some() {
                let changed = Scalar::Text(CHANGED.to_owned());
                rows.insert(name.to_owned(), compare(name, None, Some(&changed)));
            }
            continue;
        }
        let element = |value: &Scalar| element(kind, field, entry, value, names);
        let (removed, added) = (from.and_then(element), to.and_then(element));
        if removed.is_some() || added.is_some() {
            let set = sets.entry(name).or_default();
            if removed != added {
                set.0.extend(removed);
                set.1.extend(added);
            }
            continue;
        }
        let value = |scalar: &Scalar| value(kind, field, entry, scalar, names);
        let name = if entry.is_empty() { name.to_owned() } else { format!("{name}/{entry}") };
        let row = compare(&name, from.map(value).as_ref(), to.map(value).as_ref());
        rows.insert(name, row);
    }
    for (name, (removed, added)) in sets {
        let [removed, added] = [removed, added].map(|items| Scalar::Text(items.join(", ")));
        rows.insert(name.to_owned(), compare(name, Some(&removed), Some(&added)));
    }
    rows.into_values().filter(|row| row.from != row.to).collect()
}

#[cfg(test)]
mod tests {
    use knot_core::{
        id::{Id, ServerId},
        model::{Ownership, Placement},
        schema::FieldValue as _,
    };

    use super::*;

    const ID: &str = "01a28474-b332-7237-b961-41def32b9499";

    fn fields<const N: usize>(fields: [(&str, Scalar); N]) -> Fields {
        fields.map(|(key, value)| (key.to_owned(), value)).into()
    }

    fn text(text: &str) -> Scalar {
        Scalar::Text(text.to_owned())
    }

    /// Returns the differences as lines.
    fn shown(kind: &str, old: &Fields, new: &Fields, visible: Visible) -> Vec<String> {
        let names = |doc: DocId| format!("the {}", doc.kind);
        let rows = differences(kind, old, new, visible, &names);
        rows.iter().map(|row| format!("{}: {}", row.field, row.lines().join(" "))).collect()
    }

    #[test]
    fn a_new_space_shows_only_its_template_and_home() {
        let server = ServerId(ID.parse().unwrap());
        let new = fields([
            ("created", Scalar::Int(1_797_518_572_160)),
            ("desired", text("running")),
            ("name", text("web")),
            ("ownership", Ownership { term: 1, user: Id::default() }.to_scalar()),
            ("parameters/branch", text("main")),
            ("placement", Placement { term: 1, server }.to_scalar()),
            ("template", text(ID)),
            ("template_heads", text("259ef074\n")),
        ]);
        let shown = shown("space", &Fields::new(), &new, Visible::All);
        assert_eq!(shown, ["home: +the server", "template: +the template"]);
    }

    #[test]
    fn an_edit_shows_what_changed_from_what_to_what() {
        let old = fields([
            ("image", text("rust:1.94")),
            ("name", text("rust")),
            ("zones/eu", Scalar::Bool(true)),
        ]);
        let new = fields([
            ("environment/RUSTFLAGS", text("-g")),
            ("image", text("rust:1.95")),
            ("name", text("rust")),
            ("zones/asia", Scalar::Bool(true)),
            ("zones/us", Scalar::Bool(true)),
        ]);
        assert_eq!(
            shown("template", &old, &new, Visible::All),
            ["environment/RUSTFLAGS: +-g", "image: -rust:1.94 +rust:1.95", "zones: -eu +asia, us",]
        );
    }

    #[test]
    fn credentials_are_only_called_changed() {
        let old = fields([("name", text("anna"))]);
        let new = fields([
            ("name", text("anna")),
            ("passwords/0-000000000000000000000000", text("hash")),
            ("recovery_codes/0a1b", text("x")),
            ("recovery_codes/2c3d", text("x")),
            ("resets/4e5f", Scalar::Bool(true)),
            ("roles/admin", Scalar::Bool(true)),
        ]);
        let visible = Visible::Only(PLAIN_USER_FIELDS);
        let expected = ["password: +changed", "recovery_codes: +changed", "roles: +admin"];
        assert_eq!(shown("user", &old, &new, visible), expected);
        assert_eq!(shown("user", &new, &old, visible), ["roles: -admin"]);
        // A new account has them too, which tells nothing.
        assert_eq!(shown("user", &Fields::new(), &new, visible), ["roles: +admin"]);
    }
}
