//! Finds the spaces whose shares releases up to 0.4 have ended. Only their histories tell that they had guests.

use knot_backups::volumes::lineage;
use knot_core::{
    id::{Author, Id},
    model::Space,
    replica::{Changed, Replica},
    schema::{Entity as _, Scalar},
};

use super::owners::read_changes;
use crate::failure::Failure;

/// Marks each space that had guests, for as long as the future is polled.
pub async fn follow(replica: Replica) {
    let is_space = |changed| matches!(changed, Changed::Document(doc) if doc.kind == Space::KIND);
    let mut changes = replica.watch_where(is_space).ignoring(&Space::REMARKS).relaxed();
    let mut spaces = Vec::from_iter(replica.list::<Space>().iter().map(|space| space.id()));
    loop {
        for space in spaces {
            if let Err(Failure(error)) = mark(&replica, space).await {
                tracing::warn!(%space, error, "cannot find out whether a space was shared");
            }
        }
        spaces = vec![Id::from_uuid(changes.next().await.subject().uuid)];
    }
}

/// Marks a space that had guests under any of its ids, if that decides whether it is [apart](Space::is_apart).
///
/// # Errors
/// A history cannot be read, or the space cannot be written.
pub async fn mark(replica: &Replica, space: Id<Space>) -> Result<(), Failure> {
    let is_in_doubt = replica.get(space).is_some_and(|space| {
        !space.is_apart() && space.valid_consent().is_none() && space.confined_to.is_none()
    });
    if !is_in_doubt {
        return Ok(());
    }
    let is_share =
        |(key, value): &(String, Scalar)| key.starts_with("shares/") && *value != Scalar::Null;
    for id in Vec::from_iter(lineage::ids(replica, space)) {
        if read_changes(replica, id).await?.iter().any(|one| one.fields.iter().any(is_share)) {
            let marked = replica.edit(space, Author::Server(replica.me()), |edit| {
                edit.set(Space::had_guests, true);
                Ok(())
            });
            marked.await?;
            break;
        }
    }
    Ok(())
}
