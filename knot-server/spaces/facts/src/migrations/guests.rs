//! Finds the spaces that releases up to 0.4 have given away, or whose shares they have ended. Only their histories tell
//! that they had guests.

use knot_backups::volumes::lineage;
use knot_core::{
    id::{Author, Id},
    model::Space,
    replica::{Changed, Replica},
    schema::{Entity as _, Scalar},
};

use super::{makers, owners::read_changes, restores};
use crate::failure::Failure;

/// Marks each space that had guests, and names the [makers] of its grants and the [restores] before its shares, for as
/// long as the future is polled.
pub async fn follow(replica: Replica) {
    let is_space = |changed| matches!(changed, Changed::Document(doc) if doc.kind == Space::KIND);
    let mut changes = replica.watch_where(is_space).ignoring(&Space::REMARKS).relaxed();
    let mut spaces = Vec::from_iter(replica.list::<Space>().iter().map(|space| space.id()));
    loop {
        for space in spaces {
            if let Err(Failure(error)) = mark(&replica, space).await {
                tracing::warn!(%space, error, "cannot find out whether a space was shared");
            }
            if let Err(Failure(error)) = makers::name(&replica, space).await {
                tracing::warn!(%space, error, "cannot find out who has shared or offered a space");
            }
            if let Err(Failure(error)) = restores::name(&replica, space).await {
                tracing::warn!(%space, error, "cannot find out whether a share has followed a restore");
            }
        }
        spaces = vec![Id::from_uuid(changes.next().await.subject().uuid)];
    }
}

/// Marks a space that had guests or another owner under any of its ids, if that decides whether it is [apart](Space::is_apart).
///
/// # Errors
/// A history cannot be read, or the space cannot be written.
pub async fn mark(replica: &Replica, space: Id<Space>) -> Result<(), Failure> {
    let in_doubt = replica.get(space).filter(|space| {
        !space.is_apart() && space.valid_consent().is_none() && space.confined_to.is_none()
    });
    let Some(found) = in_doubt else { return Ok(()) };
    if !found.former_owners.is_empty() || was_shared(replica, space).await? {
        let marked = replica.edit(space, Author::Server(replica.me()), |edit| {
            edit.set(Space::had_guests, true);
            Ok(())
        });
        marked.await?;
    }
    Ok(())
}

async fn was_shared(replica: &Replica, space: Id<Space>) -> Result<bool, Failure> {
    let is_share =
        |(key, value): &(String, Scalar)| key.starts_with("shares/") && *value != Scalar::Null;
    for id in Vec::from_iter(lineage::ids(replica, space)) {
        if read_changes(replica, id).await?.iter().any(|one| one.fields.iter().any(is_share)) {
            return Ok(true);
        }
    }
    Ok(false)
}
