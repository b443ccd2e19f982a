//! Groups as SCIM resources.

use std::collections::BTreeSet;

use knot_core::{
    id::Id,
    model::{Group, User},
    replica::{Committed, Doc},
};
use knot_server_rules::accounts::provider_accounts::{
    self, Provided as _, external_key, free_group_name,
};
use serde_json::json;

use super::{
    Attributes, Directory, ScimError, filter::get, required, resource::Resource, schema, text,
    without_empty,
};

impl Resource for Group {
    const NAME: &str = "Group";
    const SCHEMA: &str = schema::GROUP;
    const REQUIRED: &str = "displayName";
    const FILTERED: &[&str] = &["id", "externalId", "displayName", "members"];

    fn attributes(&self, directory: &Directory) -> Attributes {
        let show = |user| json!({"value": format!("{user}"), "$ref": directory.location(&format!("Users/{user}"))});
        let members: Vec<_> = known_members(directory, self).into_iter().map(show).collect();
        without_empty(json!({
            "externalId": self.external_id,
            "displayName": self.external_name,
            "members": members,
        }))
    }

    async fn write(
        directory: &Directory,
        existing: Option<&Doc<Self>>,
        attributes: &Attributes,
    ) -> Result<Committed<Self>, ScimError> {
        let (replica, provider) = (&directory.app.replica, directory.provider.id());
        let external_name = required(attributes, Self::REQUIRED)?;
        let external_id = text(attributes, "externalId")?.unwrap_or_default();
        let members = members(directory, attributes)?;
        let key = external_key(&external_id, &external_name);
        let is_new_key = existing.is_none_or(|group| group.external_key() != key);
        if is_new_key && provider_accounts::find::<Self>(replica, provider, key).is_some() {
            return Err(ScimError::taken("another group has this `externalId` or `displayName`"));
        }
        // The name stays if the provider renames the group, because template files contain it.
        let (id, name, before) = match existing {
            Some(group) => (group.id(), group.name.clone(), known_members(directory, group)),
            None => {
                let id = provider_accounts::new_id(replica, provider, key);
                (id, free_group_name(replica, &external_name), BTreeSet::new())
            }
        };
        let put = replica.put::<Self, _>(id, directory.author(), move |edit| {
            edit.set(Self::name, name);
            edit.set(Self::provider, Some(provider));
            edit.set(Self::external_id, external_id);
            edit.set(Self::external_name, external_name);
            // Only the difference, so that changes from other servers in the meantime stay.
            before.difference(&members).for_each(|user| edit.remove(Self::members, user));
            members.difference(&before).for_each(|user| edit.insert(Self::members, user));
            Ok(())
        });
        Ok(put.await?)
    }

    async fn delete(directory: &Directory, group: &Doc<Self>) -> Result<(), ScimError> {
        directory.app.replica.delete(group.id(), directory.author()).await?;
        Ok(())
    }
}

/// Returns the members of a group, except for deleted users.
fn known_members(directory: &Directory, group: &Group) -> BTreeSet<Id<User>> {
    let members = group.members.iter().copied();
    members.filter(|user| directory.app.replica.get(*user).is_some()).collect()
}

/// Returns the members that a request names. Each must be a user of the provider.
///
/// Deleted and unlinked users are skipped: the provider may not know of that, and the request can also
/// remove members.
fn members(
    directory: &Directory,
    attributes: &Attributes,
) -> Result<BTreeSet<Id<User>>, ScimError> {
    let replica = &directory.app.replica;
    let is_gone = |id: Id<User>| match replica.get(id) {
        Some(user) => !user.external_key().is_empty(),
        None => replica.tombstone(id).is_some(),
    };
    let invalid = || {
        let detail = "invalid `members`: expected a list with ids of this provider's users";
        ScimError::invalid("invalidValue", detail)
    };
    let Some(named) = get(attributes, "members").filter(|named| !named.is_null()) else {
        return Ok(BTreeSet::new());
    };
    let mut members = BTreeSet::new();
    for member in named.as_array().ok_or_else(invalid)? {
        let id = member.as_object().and_then(|member| get(member, "value")?.as_str());
        let id = id.ok_or_else(invalid)?;
        match directory.find::<User>(id) {
            Ok(user) => members.extend([user.id()]),
            Err(_) if id.parse().is_ok_and(is_gone) => {}
            Err(_) => return Err(invalid()),
        }
    }
    Ok(members)
}
