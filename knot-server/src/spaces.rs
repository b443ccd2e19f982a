//! The rules for spaces and their volumes. The API, the pages, ports and the SSH gateway share them.

pub(crate) mod backups;
pub(crate) mod copies;
pub(crate) mod edit;
pub(crate) mod lifecycle;
pub(crate) mod nodes;
pub(crate) mod order;
pub(crate) mod owners;
pub(crate) mod parameters;
pub(crate) mod place;
pub(crate) mod quota;
pub(crate) mod recover;
pub(crate) mod rehome;
pub(crate) mod repository;
pub(crate) mod resolve;
pub(crate) mod start;
pub(crate) mod volumes;

use knot_api::EditBasis;
use knot_core::{
    model::Space,
    replica::{Committed, Doc},
    schema::Edit,
};

use crate::{
    access::{Caller, Lookup, permissions::SpaceAction},
    app::App,
    merge::{self, Base},
    problem::Problem,
};

/// Edits a space, without checking permissions.
pub(crate) async fn change(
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
pub(crate) fn to_change(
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
