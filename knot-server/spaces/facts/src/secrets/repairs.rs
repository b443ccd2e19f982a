//! Ends the grants of spaces that an older server, or one that was cut off, has left in force.

use knot_core::{
    id::{Author, Id},
    model::{Space, User},
    replica::{Changed, Replica},
    schema::Entity as _,
};

use super::parameters;
use crate::{failure::Failure, indexes::Among};

/// Removes each consent that a share has ended, takes back each space that predates a takeover of
/// its owner's account, and clears the secret parameters of earlier owners, for as long as the future is polled.
///
/// Older servers share a space without removing its consent. The consent must not return when the
/// share ends, because the guest may have left a program behind.
pub async fn remove_ended_consents(replica: Replica) {
    let is_watched = |changed| matches!(changed, Changed::Document(doc) if [Space::KIND, User::KIND].contains(&doc.kind));
    let mut changes = replica.watch_where(is_watched).ignoring(&Space::REMARKS).relaxed();
    // This server may have stopped before a repair, or have been of an older release.
    for space in replica.list::<Space>() {
        repair(&replica, space.id()).await;
    }
    loop {
        let doc = changes.next().await.subject();
        match doc.kind {
            User::KIND => repair_all(&replica, Id::from_uuid(doc.uuid)).await,
            _ => repair(&replica, Id::from_uuid(doc.uuid)).await,
        }
    }
}

async fn repair_all(replica: &Replica, user: Id<User>) {
    if replica.get(user).is_some_and(|user| user.takeover_count() > 0) {
        for space in Among::Owner(user).list(replica) {
            repair(replica, space.id()).await;
        }
    }
}

async fn repair(replica: &Replica, id: Id<Space>) {
    end_grants(replica, id).await;
    // Each start checks this too, unless the home is of an older release.
    if let Some(space) = replica.get(id).filter(|space| space.ownership.term > 1)
        && let Err(Failure(error)) = parameters::settle(replica, &space).await
    {
        tracing::warn!(space = %id, error, "cannot clear the secret parameters of an earlier owner");
    }
}

async fn end_grants(replica: &Replica, id: Id<Space>) {
    let Some(space) = replica.get(id) else { return };
    let owner = space.owner();
    let takeovers = replica.get(owner).map_or(0, |owner| owner.takeover_count());
    if !has_ended_consent(&space) && !space.predates(takeovers) {
        return;
    }
    let edit = replica.edit(id, Author::Server(replica.me()), move |edit| {
        if has_ended_consent(edit) {
            edit.set(Space::consent, None);
        }
        if edit.owner() == owner {
            Space::take_back(edit, takeovers);
        }
        Ok(())
    });
    if let Err(error) = edit.await {
        tracing::warn!(space = %id, %error, "cannot end the grants of a space");
    }
}

fn has_ended_consent(space: &Space) -> bool {
    space.consent.as_ref().is_some_and(|consent| consent.ownership == space.ownership)
        && space.valid_consent().is_none()
}
