//! Removes the consents that name a former guest, so that they do not return with the guest's right.

use knot_core::{
    id::{Author, Id, Kind},
    model::{Group, Role, Secret, Space, Template, User, Variable},
    replica::{Changed, Doc, EditError, Replica},
    schema::Entity as _,
};

use crate::{freshness::DataFreshness, guests::has_lapsed_consent};

/// The kinds of the documents that decide whether a user is a guest.
const WATCHED: [Kind; 7] = [
    Space::KIND,
    User::KIND,
    Group::KIND,
    Role::KIND,
    Template::KIND,
    Secret::KIND,
    Variable::KIND,
];

/// Removes each consent that has lapsed, for as long as the future is polled. It waits until the server has caught up:
/// a guest whose group has not arrived yet looks like a former one.
pub async fn end_lapsed_consents(replica: Replica, freshness: DataFreshness) {
    freshness.until_certain(&replica).await;
    let is_watched =
        |changed| matches!(changed, Changed::Document(doc) if WATCHED.contains(&doc.kind));
    let mut changes = replica.watch_where(is_watched).ignoring(&Space::REMARKS).relaxed();
    let trusting = replica.shared_index(|space: &Doc<Space>| space.trusts_guests().then_some(()));
    let all = || Vec::from_iter(trusting.key(()).take(usize::MAX).docs.iter().map(Doc::id));
    let mut spaces = all();
    loop {
        for id in spaces {
            if let Err(error) = end_lapsed_consent(&replica, id).await {
                tracing::warn!(space = %id, %error, "cannot remove the consent of a space");
            }
        }
        let doc = changes.next().await.subject();
        spaces = if doc.kind == Space::KIND { vec![Id::from_uuid(doc.uuid)] } else { all() };
    }
}

/// Removes the consent of a space if it names a former guest.
///
/// # Errors
/// The edit cannot be stored.
pub async fn end_lapsed_consent(replica: &Replica, id: Id<Space>) -> Result<(), EditError> {
    let Some(space) = replica.get(id).filter(|space| has_lapsed_consent(replica, space)) else {
        return Ok(());
    };
    let edit = replica.edit(id, Author::Server(replica.me()), move |edit| {
        if edit.consent == space.consent {
            edit.set(Space::consent, None);
        }
        Ok(())
    });
    edit.await.map(drop)
}
