//! Erases a deleted user at once: the account, the secrets and the API tokens, each with its history.
//! Secret parameters are cleared, but stay sealed in the histories of their spaces.
//!
//! Each member also removes its list of the user's sign-ins. Those that a removed server has
//! recorded stay.

use std::collections::BTreeSet;

use knot_core::{
    id::Id,
    model::{Secret, Space, Token, User},
    replica::{Batch, CausalityToken, Doc, Replica},
    schema::Entity,
};
use knot_facts::secrets::parameters;
use knot_server_state::{
    access::{
        Caller,
        permissions::{self, Action},
    },
    app::App,
    problem::{Code, Problem},
};

use super::{Successors, bin::Bin};
use crate::merge::unreadable;

/// Erases a deleted user, by name or id. With the id, it can be repeated for secrets that arrive later.
pub async fn erase_user(app: &App, caller: &Caller, key: &str) -> Result<CausalityToken, Problem> {
    permissions::check(caller, Action::Users)?;
    let _guard = app.names.lock().await;
    let replica = &app.replica;
    let is_gone =
        |id: &Id<User>| replica.tombstone(*id).is_some() && replica.deleted(*id).is_none();
    let user = match key.parse().ok().filter(is_gone) {
        Some(user) => user,
        None => Bin::new(app, caller).user_to_erase(key)?,
    };
    let successors = Successors::read(replica);
    let latest = successors.latest(user);
    if let Some(again) = replica.get(latest) {
        let detail = format!("the user was undeleted as {}: delete that account first", again.name);
        return Err(Problem::new(Code::UserInUse, detail));
    }
    let ids = BTreeSet::from_iter(successors.all_ids(latest));
    let mut batch = Batch::new(caller.author());
    erase_all(replica, &mut batch, |secret: &Secret| {
        secret.owner.is_some_and(|id| ids.contains(&id))
    });
    erase_all(replica, &mut batch, |token: &Token| ids.contains(&token.user));
    ids.iter().filter(|id| replica.tombstone(**id).is_some()).for_each(|id| batch.erase(*id));
    clear_parameters(replica, &mut batch, &ids).await?;
    let writes = replica.commit_large(batch).await?;
    tracing::info!(user = %latest, by = %caller.user, "user erased");
    Ok(writes.get(user).ok_or_else(Problem::internal)?.token())
}

/// Lets a batch clear the secret parameters of these users, and all that an older server has handed over.
async fn clear_parameters(
    replica: &Replica,
    batch: &mut Batch,
    users: &BTreeSet<Id<User>>,
) -> Result<(), Problem> {
    for space in replica.list::<Space>() {
        if users.contains(&space.owner()) {
            batch.edit(space.id(), |edit| {
                parameters::clear(edit);
                Ok(())
            });
            continue;
        }
        let usable = parameters::usable(replica, &space).await.map_err(unreadable)?;
        if usable != space.parameters {
            batch.edit(space.id(), move |edit| {
                parameters::correct(edit, &space, usable);
                Ok(())
            });
        }
    }
    Ok(())
}

/// Lets a batch erase the live and deleted documents that `belongs` selects.
fn erase_all<E: Entity>(replica: &Replica, batch: &mut Batch, belongs: impl Fn(&E) -> bool) {
    let all = replica.list::<E>().into_iter().chain(replica.all_deleted());
    all.filter(|doc: &Doc<E>| belongs(doc)).for_each(|doc| batch.erase(doc.id()));
}
