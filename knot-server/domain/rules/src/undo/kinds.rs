//! The rules for undeleting spaces, templates, users and variables.

use knot_core::{
    id::Id,
    model::{DesiredState, Secret, Space, Template, User, UserKey, Variable},
    replica::Replica,
    schema::{Entity, Scalar},
};
use knot_server_state::names;

use super::{
    fields::{field_of, set},
    files::Files,
    grants,
    undelete::{Plan, Undeletable, UndeleteError},
};
use crate::{
    accounts::{
        keys,
        provider_accounts::{self, Provided as _},
    },
    spaces::before_share,
};

/// The fields that an undeleted space keeps. The others are [grants](super::grants), or requests to the home of the
/// deleted one.
const SPACE_FIELDS: &[&str] = &[
    "alt_names",
    "confined_to",
    "created",
    "depends_on",
    "description",
    "former_names",
    "former_owners",
    "had_guests",
    "name",
    "note",
    "ownership",
    "parameters",
    "placement",
    "repository",
    "restore_term",
    "settled_copies",
    "takeovers_seen",
    "template",
    "ttl",
    "volume_restores",
];

impl Undeletable for Space {
    fn adapt(plan: &mut Plan<Self>, replica: &Replica) -> Result<(), UndeleteError> {
        let space = plan.document();
        needs(replica, space.owner())?;
        needs(replica, space.template)?;
        plan.fields.retain(|key, _| SPACE_FIELDS.contains(&field_of(key)));
        if !before_share::has_unseen_backup(replica, &plan.old) {
            plan.fields.remove(Self::restore_term.key());
        }
        set(&mut plan.fields, Self::desired, DesiredState::Stopped);
        let is_taken = |name: &str| names::spaces::is_taken(replica, space.owner(), name, None);
        plan.choose_name(&space.name, is_taken);
        for name in space.alt_names.keys().filter(|name| is_taken(name)) {
            plan.fields.remove(&format!("alt_names/{name}"));
            plan.notes.push(format!("Another space has taken the alternative name {name}."));
        }
        if let Some(seconds) = space.time_to_live() {
            let time = knot_input::duration::format(seconds);
            plan.notes.push(format!(
                "It is deleted again in {time}, unless you run `knot space extend`."
            ));
        }
        Files::of(replica, &plan.old).add_to(replica, plan);
        grants::leave_out(replica, &space, plan);
        Ok(())
    }
}

impl Undeletable for Template {
    fn adapt(plan: &mut Plan<Self>, replica: &Replica) -> Result<(), UndeleteError> {
        let others = replica.list::<Self>();
        plan.choose_name(&plan.document().name, |name| {
            others.iter().any(|other| other.name == name)
        });
        let old = Some(plan.old.id());
        if replica.all_deleted::<Secret>().iter().any(|secret| secret.template == old) {
            plan.notes.push("Its deploy keys were deleted: add them again.".to_owned());
        }
        Ok(())
    }
}

impl Undeletable for User {
    fn adapt(plan: &mut Plan<Self>, replica: &Replica) -> Result<(), UndeleteError> {
        let user = plan.document();
        if let Some(provider) = user.provider {
            if provider_accounts::find::<Self>(replica, provider, user.external_key()).is_some() {
                return Err(UndeleteError::Replaced(user.name));
            }
            plan.id = provider_accounts::new_id(replica, provider, user.external_key());
        }
        plan.choose_name(&user.name, |name| !names::users::in_any_case(replica, name).is_empty());
        let has_token = |key: &UserKey| key.restriction.token.is_some();
        plan.fields.retain(|key, _| match key.split_once('/') {
            // The authenticator has stored the old id.
            Some(("passkeys", _)) => false,
            Some(("keys", key)) if user.key(key).is_some_and(has_token) => false,
            // A key of two users signs in neither.
            Some(("keys", key)) => keys::holders(replica, key).is_empty(),
            _ => true,
        });
        // The purpose of the deletion may have been to end the user's access.
        plan.fields.insert("disabled/undeleted".to_owned(), Scalar::Text("undeleted".to_owned()));
        plan.notes.push(format!(
            "The account is disabled until you run `knot user enable {}`. It has no passkeys, API tokens or secrets.",
            plan.document().name
        ));
        Ok(())
    }
}

impl Undeletable for Variable {
    fn adapt(plan: &mut Plan<Self>, replica: &Replica) -> Result<(), UndeleteError> {
        let Self { name, zones, .. } = plan.document();
        plan.id = names::natural_id(replica, |incarnation| Self::id_of(&name, &zones, incarnation));
        replica.get(plan.id).map_or(Ok(()), |_| Err(UndeleteError::Replaced(name)))
    }
}

/// Returns an error if a document is deleted.
fn needs<E: Entity>(replica: &Replica, id: Id<E>) -> Result<(), UndeleteError> {
    let Some(tombstone) = replica.tombstone(id) else { return Ok(()) };
    let name = replica.name_of(tombstone.doc).unwrap_or_else(|| id.to_string());
    Err(UndeleteError::Needs { doc: tombstone.doc, name })
}
