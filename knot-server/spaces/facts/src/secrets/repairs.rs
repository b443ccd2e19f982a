//! Ends the grants of spaces that have lost their reason through another document, or that an older server, or one that
//! was cut off, has left in force.

use knot_core::{
    id::{Author, Id},
    model::{Space, User},
    replica::{Changed, Doc, EditError, Replica},
    schema::Entity as _,
};
use knot_rights::is_reset_since_share;

use super::parameters;
use crate::{failure::Failure, indexes::Among};

/// [Ends the grants](end_grants) of all spaces, and clears the secret parameters of earlier owners, for as long as the
/// future is polled.
pub async fn remove_ended_consents(replica: Replica) {
    let is_watched = |changed| matches!(changed, Changed::Document(doc) if [Space::KIND, User::KIND].contains(&doc.kind));
    let mut changes = replica.watch_where(is_watched).ignoring(&Space::REMARKS).relaxed();
    // This server may have stopped before a repair, or have been of an older release.
    for space in replica.list::<Space>() {
        repair(&replica, space.id()).await;
    }
    loop {
        let doc = changes.next().await.subject();
        let spaces = match doc.kind {
            Space::KIND => Vec::from_iter(replica.get(Id::from_uuid(doc.uuid))),
            _ => of_reset_user(&replica, Id::from_uuid(doc.uuid)),
        };
        for space in spaces {
            repair(&replica, space.id()).await;
        }
    }
}

/// Returns a user's own spaces and those shared with the user, if the account was ever taken over.
fn of_reset_user(replica: &Replica, user: Id<User>) -> Vec<Doc<Space>> {
    match replica.get(user).is_some_and(|user| user.takeover_count() > 0) {
        true => [Among::Owner(user).list(replica), Among::SharedWith(user).list(replica)].concat(),
        false => Vec::new(),
    }
}

async fn repair(replica: &Replica, id: Id<Space>) {
    if let Err(error) = end_grants(replica, id).await {
        tracing::warn!(space = %id, %error, "cannot end the grants of a space");
    }
    // Each start checks this too, unless the home is of an older release.
    if let Some(space) = replica.get(id).filter(|space| space.ownership.term > 1)
        && let Err(Failure(error)) = parameters::settle(replica, &space).await
    {
        tracing::warn!(space = %id, error, "cannot clear the secret parameters of an earlier owner");
    }
}

/// Removes the consent of a space if a share has ended it. Ends the shares that predate a takeover of their guest's
/// account, and takes the space back if it predates one of its owner's.
///
/// Older servers share a space without removing its consent. The consent must not return when the
/// share ends, because the guest may have left a program behind.
///
/// # Errors
/// The edit cannot be stored.
pub async fn end_grants(replica: &Replica, id: Id<Space>) -> Result<(), EditError> {
    let Some(space) = replica.get(id) else { return Ok(()) };
    let owner = space.owner();
    let takeovers = replica.get(owner).map_or(0, |owner| owner.takeover_count());
    let reset = space.shared_with().filter(|guest| is_reset_since_share(replica, &space, *guest));
    let reset = Vec::from_iter(reset.filter_map(|guest| replica.get(guest)));
    if !has_ended_consent(&space) && !space.predates(takeovers) && reset.is_empty() {
        return Ok(());
    }
    let edit = replica.edit(id, Author::Server(replica.me()), move |edit| {
        if has_ended_consent(edit) {
            edit.set(Space::consent, None);
        }
        for guest in reset {
            if edit.share_predates(guest.id(), guest.takeover_count()) {
                Space::end_share(edit, guest.id());
            }
        }
        if edit.owner() == owner {
            Space::take_back(edit, takeovers);
        }
        Ok(())
    });
    edit.await.map(drop)
}

fn has_ended_consent(space: &Space) -> bool {
    space.consent.as_ref().is_some_and(|consent| consent.ownership == space.ownership)
        && space.valid_consent().is_none()
}
