//! The rules for spaces and their volumes. The API, the pages, ports and the SSH gateway share them.

pub mod backups;
pub mod confined;
pub mod copies;
pub mod duplicate;
pub mod edit;
pub mod lifecycle;
pub mod lifetime;
pub mod nodes;
pub mod order;
pub mod owners;
pub mod parameters;
pub mod place;
pub mod postpone;
pub mod quota;
pub mod recover;
pub mod rehome;
pub mod repository;
pub mod resolve;
pub mod start;
pub mod volumes;

use knot_api::EditBasis;
use knot_core::{
    model::Space,
    replica::{Committed, Doc},
    schema::Edit,
};
use knot_server_state::{
    access::{Caller, Lookup, permissions::SpaceAction},
    app::App,
    problem::Problem,
};

use crate::merge::{self, Base};

/// Edits a space, without checking permissions.
pub async fn change(
    app: &App,
    caller: &Caller,
    space: &Doc<Space>,
    apply: impl FnOnce(&mut Edit<'_, Space>) + Send + 'static,
) -> Result<Committed<Space>, Problem> {
    let edited = app.edit(space.id(), caller.author(), move |edit| {
        apply(edit);
        Ok(())
    });
    Ok(edited.await?)
}

/// Returns the space that a name or id refers to, if the caller may perform an action on it.
pub fn to_change(
    app: &App,
    caller: &Caller,
    key: &str,
    action: SpaceAction,
) -> Result<Doc<Space>, Problem> {
    Lookup::new(app).find_for(caller, key, action)
}

/// Returns the state of a space that an edit is based on, if the edit names one.
async fn base_of(
    app: &App,
    space: &Doc<Space>,
    basis: &EditBasis,
) -> Result<Option<Base>, Problem> {
    match basis.heads.is_empty() {
        true => Ok(None),
        false => Box::pin(Base::read(app, space, basis.clone())).await.map(Some),
    }
}

/// Like [`change`], but merges the edit with those since `base`.
async fn change_since(
    app: &App,
    caller: &Caller,
    space: &Doc<Space>,
    base: Option<Base>,
    apply: impl FnOnce(&mut Edit<'_, Space>) + Send + 'static,
) -> Result<Committed<Space>, Problem> {
    let Some(base) = base else { return change(app, caller, space, apply).await };
    let changes = base.changes(apply);
    Box::pin(base.check(app, space, &changes)).await?;
    Box::pin(merge::commit(app, caller, space, changes)).await
}
