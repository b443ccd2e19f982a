//! Finds out which restores the shares of releases up to 0.4 have followed. Only the history of their space tells that.

use knot_core::{
    id::{Author, Id},
    model::{Grant, Space},
    replica::Replica,
    schema::{Elements as _, Entity as _},
};

use crate::failure::Failure;

/// Lets each such share name the marks that its server has held.
///
/// # Errors
/// The history cannot be read, or the space cannot be written.
pub async fn name(replica: &Replica, id: Id<Space>) -> Result<(), Failure> {
    let Some(space) = replica.get(id) else { return Ok(()) };
    let guests = Vec::from_iter(space.shared_with().filter(|one| space.has_missed_restore(*one)));
    for guest in guests {
        let history = replica.history(id).await?;
        let change = history.last_writer(&Grant::Share(guest).key());
        let Some(change) = change.and_then(|hash| history.change(&hash)) else { continue };
        let number = Space::share_numbers.key_of(&guest);
        // Later releases number their shares, and name the marks themselves.
        if change.fields.iter().any(|(key, _)| *key == number) {
            continue;
        }
        let then = replica.view_at(id.into(), &[change.hash]).await?;
        let mut seen = Space::read(&then.fields).restore_marks();
        let named = replica.edit(id, Author::Server(replica.me()), move |edit| {
            seen.retain(|mark| edit.restores.contains_key(mark));
            if edit.is_shared_with(guest) {
                Space::number_share(edit, guest, &seen);
            }
            Ok(())
        });
        named.await?;
    }
    Ok(())
}
