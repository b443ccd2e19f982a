//! Calls every route that has an action, and reads its entry in the activity log.

use knot_api::{
    Activity, ActivityEntry,
    routes::{self, ActionKind},
};
use reqwest::Method;

use super::{Requests, Route};

/// Returns the placeholders of a phrase for which an entry has no name.
fn unnamed<'a>(phrase: &'a str, entry: &ActivityEntry) -> Vec<&'a str> {
    let is_named = |kind: &str| {
        let kind = if kind == "keys" { "key" } else { kind };
        entry.objects.iter().any(|object| object.kind == kind && !object.name.is_empty())
    };
    // Users need no name for their own things, and not every volume has a space or every restore an original.
    let is_optional = |kind: &str| {
        matches!(
            (kind, &*entry.action),
            ("owner", _)
                | ("original", "restore-backup")
                | ("space", "change-volume" | "delete-volume")
        )
    };
    let kinds = phrase.split(['{', '}']).skip(1).step_by(2);
    kinds.filter(|kind| !is_optional(kind) && !is_named(kind)).collect()
}

#[tokio::test]
async fn every_entry_names_who_did_it_and_to_what() {
    let requests = Requests::start().await;
    let mut faults = Vec::new();
    for (number, route) in Route::all().iter().enumerate() {
        let declared = routes::find(route.method.as_str(), &format!("/api/v1{}", route.path));
        let action = declared.unwrap().action.filter(|action| action.kind == ActionKind::Ordinary);
        let Some(action) = action else { continue };
        let name = format!("admin-{number}");
        let admin = requests.server.create_user_with(&name, &["admin"]).await;
        // The table of roles tests the routes that fail.
        if !route.call(&requests, &admin).await.1.is_empty() {
            continue;
        }
        let query = format!("/activity?user={name}&action={}", action.name);
        let found = requests.root.get(&query).await.ok();
        let Activity { entries, .. } = serde_json::from_value(found).unwrap();
        let Some(entry) = entries.first() else {
            // A read has an entry only if it enters a space.
            faults.extend((route.method != Method::GET).then(|| format!("{}: none", route.name())));
            continue;
        };
        let sentence: String = entry.sentence().iter().map(ToString::to_string).collect();
        let objects = Vec::from_iter(entry.objects.iter().map(|one| (&one.kind, one.label())));
        println!("{sentence}: {objects:?}");
        let unnamed = unnamed(action.phrase, entry);
        if !unnamed.is_empty() {
            faults.push(format!("{}: `{sentence}` lacks {unnamed:?}", route.name()));
        }
    }
    assert!(faults.is_empty(), "name these objects with `note_document`:\n{}", faults.join("\n"));
}
