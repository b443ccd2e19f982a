//! Groups as SCIM resources.

use std::collections::BTreeSet;

use knot_core::{
    id::Id,
    model::{Group, User},
    replica::{Committed, Doc},
};
use serde_json::{Value, json};

use super::{
    Attributes, Directory, ScimError, filter::get, required, resource::Resource, schema, text,
    without_empty,
};
use crate::accounts::provider_accounts::{self, Provided as _, external_key, free_group_name};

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
}

/// Returns the members of a group, except for deleted users.
fn known_members(directory: &Directory, group: &Group) -> BTreeSet<Id<User>> {
    let members = group.members.iter().copied();
    members.filter(|user| directory.app.replica.get(*user).is_some()).collect()
}

/// Returns the members that a request names. Each must be a user of the provider.
fn members(
    directory: &Directory,
    attributes: &Attributes,
) -> Result<BTreeSet<Id<User>>, ScimError> {
    let member = |member: &Value| {
        let id = get(member.as_object()?, "value")?.as_str()?;
        Some(directory.find::<User>(id).ok()?.id())
    };
    let members = match get(attributes, "members") {
        None | Some(Value::Null) => Some(BTreeSet::new()),
        Some(members) => members.as_array().and_then(|all| all.iter().map(member).collect()),
    };
    members.ok_or_else(|| {
        let detail = "invalid `members`: expected a list with ids of this provider's users";
        ScimError::invalid("invalidValue", detail)
    })
}
