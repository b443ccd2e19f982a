//! Removes the volumes that an emptying has left on the engine, however it has ended.
//!
//! The emptying first records all ids that it works with. Afterwards, each one goes to which no document leads.

use std::collections::BTreeMap;

use knot_core::{
    id::{Author, Id},
    model::Volume,
    replica::EditError,
};
use knot_engine::Driver;
use tokio::sync::RwLockReadGuard;
use uuid::Uuid;

use super::{change, orphans::drop_claimed, status};
use crate::context::Context;

/// Records ids on the engine that may be spare as soon as the result is dropped.
pub(in crate::files) async fn note<'a>(
    context: &'a Context,
    id: Id<Volume>,
    engine_ids: &[Uuid],
) -> Result<RwLockReadGuard<'a, ()>, EditError> {
    let guard = context.emptying.read().await;
    change(context, id, |status| status.spare.extend(engine_ids.iter().map(Uuid::to_string)))
        .await?;
    Ok(guard)
}

/// Records the id on the engine that is about to stand in for a volume.
pub(in crate::files) async fn note_substitute(
    context: &Context,
    id: Id<Volume>,
    engine: Uuid,
) -> Result<(), EditError> {
    change(context, id, |status| status.substitute = Some(engine.to_string())).await
}

/// Removes the spare volumes in this server's record of a volume. The next call repeats what fails.
pub(super) async fn remove(
    context: &Context,
    id: Id<Volume>,
    driver: &dyn Driver,
) -> Result<(), EditError> {
    let noted = status(context, id).spare;
    if noted.is_empty() {
        return Ok(());
    }
    let Ok(_guard) = context.emptying.try_write() else { return Ok(()) };
    // The last commit of a cancelled emptying can still be under way, and this one follows it.
    context.replica.edit(id, Author::Server(context.me), |_| Ok(())).await?;
    let mut spare =
        BTreeMap::from_iter(noted.iter().filter_map(|name| Some((name.parse().ok()?, name))));
    drop_claimed(context, &mut spare);
    let mut left = Vec::new();
    for (engine, name) in spare {
        // A helper or the space can still have it.
        if driver.remove_volume(engine).await.is_err() {
            left.push(name.clone());
        }
    }
    change(context, id, |status| {
        status.spare.retain(|one| left.contains(one) || !noted.contains(one))
    })
    .await
}
