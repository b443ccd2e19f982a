//! The rules for spaces and their volumes. The API, the pages, ports and the SSH gateway share them.

mod backup_access;
pub mod backups;
pub mod before_share;
pub mod confined;
pub mod continuation;
pub mod duplicate;
pub mod edit;
pub mod former_names;
pub mod former_owners;
pub mod inside;
mod keeper_reach;
pub mod lasting;
pub mod lifecycle;
pub mod lifetime;
pub mod new_names;
mod newer_work;
pub mod nodes;
pub mod order;
pub mod owners;
pub mod parameters;
pub mod place;
pub mod postpone;
pub mod programs;
pub mod quota;
pub mod recover;
pub mod rehome;
pub mod repository;
pub mod resolve;
pub mod service_commands;
pub mod services;
pub mod start;
mod time_zone;
pub mod twins;
pub mod volumes;

use knot_api::EditBasis;
use knot_core::{
    model::Space,
    replica::{Committed, Doc, EditError},
    schema::{Edit, FieldValue as _},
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

/// Like [`change`], but merges the edit with those since `base`. Refuses the edit if the space changes hands
/// first: a secret in it would count as the new owner's.
async fn change_since(
    app: &App,
    caller: &Caller,
    space: &Doc<Space>,
    base: Option<Base>,
    apply: impl FnOnce(&mut Edit<'_, Space>) + Send + 'static,
) -> Result<Committed<Space>, Problem> {
    let ownership = space.ownership;
    let Some(base) = base else {
        let edited = app.edit(space.id(), caller.author(), move |edit| {
            if edit.ownership != ownership {
                let why = "nothing was saved: the owner of the space has just changed";
                return Err(EditError::Refused(why.to_owned()));
            }
            apply(edit);
            Ok(())
        });
        return Ok(edited.await?);
    };
    let mut changes = base.changes(apply);
    Box::pin(base.check(app, space, &changes)).await?;
    // The commit checks that no key has changed, and skips equal values.
    changes.insert(Space::ownership.key().to_owned(), ownership.to_scalar());
    let has_text = Space::REMARKS.iter().any(|remark| changes.contains_key(remark.key()));
    let conflicts = if has_text { merge::Conflicts::Stay } else { merge::Conflicts::End };
    Box::pin(merge::commit(app, caller, space, changes, conflicts)).await
}
