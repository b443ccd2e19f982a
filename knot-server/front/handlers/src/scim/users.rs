//! Accounts as SCIM resources.

use std::collections::BTreeMap;

use knot_core::{
    model::User,
    replica::{Batch, Committed, Doc},
    schema::Edit,
};
use knot_server_rules::accounts::{
    provider_accounts::{self, Provided as _, external_key, free_name, with_text},
    provider_links,
    users::{SCIM_MARK, lift, scim_marks},
};
use knot_server_state::auth::mark;
use serde_json::{Value, json};

use super::{
    Attributes, Directory, ScimError,
    filter::{Filter, get},
    required,
    resource::Resource,
    schema, text, without_empty,
};

/// The key of the type of the email address among a user's `external_details`.
const EMAIL_TYPE: &str = "emailType";
/// The key that is among them if the provider sent no `displayName`, so that knot derived it.
const DERIVED_NAME: &str = "derivedName";

impl Resource for User {
    const NAME: &str = "User";
    const SCHEMA: &str = schema::USER;
    const REQUIRED: &str = "userName";
    const FILTERED: &[&str] = &["id", "externalId", "userName", "displayName", "active", "emails"];

    fn attributes(&self, _: &Directory) -> Attributes {
        let details = &self.external_details;
        let email = json!({"value": self.email, "type": details.get(EMAIL_TYPE)});
        let email = (!self.email.is_empty()).then(|| without_empty(email));
        let name: BTreeMap<_, _> =
            schema::NAME_PARTS.iter().filter_map(|part| details.get_key_value(*part)).collect();
        without_empty(json!({
            "externalId": self.external_id,
            "userName": self.external_name,
            "displayName": (!details.contains_key(DERIVED_NAME)).then_some(&self.display_name),
            "name": (!name.is_empty()).then_some(name),
            "emails": email.as_slice(),
            "active": (!self.active_omitted).then(|| scim_marks(self).next().is_none()),
        }))
    }

    fn look_up(directory: &Directory, filter: &Filter) -> Option<Vec<Doc<Self>>> {
        let text = filter.text_of("emails").or_else(|| filter.text_of("displayName"))?;
        let (replica, provider) = (&directory.app.replica, directory.provider.id());
        Some(with_text(replica, provider, text, |user: &Self| [&user.email, &user.display_name]))
    }

    async fn write(
        directory: &Directory,
        existing: Option<&Doc<Self>>,
        attributes: &Attributes,
    ) -> Result<Committed<Self>, ScimError> {
        let Directory { app, provider } = directory;
        let wanted = Wanted::read(attributes)?;
        wanted.check_unique(directory, existing)?;
        let provider_name = provider.name.clone();
        let Some(user) = existing else {
            let (key, name) = (wanted.key().to_owned(), free_name(&app.replica, &wanted.name));
            let fill = move |edit: &mut Edit<'_, Self>| wanted.write(&provider_name, edit);
            return Ok(provider_accounts::create(
                app,
                provider,
                &key,
                name,
                directory.author(),
                fill,
            )
            .await?);
        };
        let edit = app.replica.edit(user.id(), directory.author(), move |edit| {
            wanted.write(&provider_name, edit);
            Ok(())
        });
        Ok(edit.await?)
    }

    async fn delete(directory: &Directory, user: &Doc<Self>) -> Result<(), ScimError> {
        let (replica, mut batch) = (&directory.app.replica, Batch::new(directory.author()));
        provider_links::delete_user(replica, user, &mut batch);
        replica.commit_large(batch).await?;
        Ok(())
    }
}

/// A user, as a provider describes one.
#[derive(Debug)]
struct Wanted {
    name: String,
    external_id: String,
    display_name: String,
    email: String,
    details: BTreeMap<String, String>,
    /// Whether the user may sign in; `None` leaves it as it is.
    active: Option<bool>,
}

impl Wanted {
    fn read(resource: &Attributes) -> Result<Self, ScimError> {
        Ok(Self {
            name: required(resource, User::REQUIRED)?,
            external_id: text(resource, "externalId")?.unwrap_or_default(),
            display_name: display_name(resource)?,
            email: email(resource, "value")?.unwrap_or_default(),
            details: details(resource)?,
            active: active(resource)?,
        })
    }

    fn key(&self) -> &str {
        external_key(&self.external_id, &self.name)
    }

    /// Returns an error if another user has the id or the name. A user may keep both: two partitions
    /// can give out the same name, and the provider must still be able to disable either user.
    fn check_unique(
        &self,
        directory: &Directory,
        existing: Option<&Doc<User>>,
    ) -> Result<(), ScimError> {
        let name = self.name.to_lowercase();
        let users = [self.key(), &name].map(|text| directory.known_as::<User>(text)).concat();
        let is_taken =
            |has: &dyn Fn(&Doc<User>) -> bool| !existing.is_some_and(has) && users.iter().any(has);
        if is_taken(&|user| user.external_key() == self.key())
            || is_taken(&|user| user.external_name.to_lowercase() == name)
        {
            return Err(ScimError::taken("another user has this `externalId` or `userName`"));
        }
        Ok(())
    }

    fn write(self, provider: &str, edit: &mut Edit<'_, User>) {
        edit.set(User::external_id, self.external_id);
        edit.set(User::external_name, self.name);
        edit.set(User::display_name, self.display_name);
        edit.set(User::email, self.email);
        let details = edit.external_details.clone();
        edit.replace(User::external_details, &details, &self.details);
        edit.set_sparse(User::active_omitted, self.active.is_none());
        let Some(active) = self.active else { return };
        let old: Vec<_> = scim_marks(edit).cloned().collect();
        if !active {
            // Always a new mark, since another partition may have lifted the old ones.
            let reason = format!("inactive at {provider}");
            edit.put(User::disabled, &format!("{SCIM_MARK}{}", mark()), reason);
        }
        lift(edit, old);
    }
}

fn display_name(resource: &Attributes) -> Result<String, ScimError> {
    if let Some(name) = text(resource, "displayName")? {
        return Ok(name);
    }
    let Some(Value::Object(name)) = get(resource, "name") else { return Ok(String::new()) };
    if let Some(name) = text(name, "formatted")? {
        return Ok(name);
    }
    let parts = [text(name, "givenName")?, text(name, "familyName")?];
    Ok(parts.into_iter().flatten().collect::<Vec<_>>().join(" "))
}

/// Returns the attributes that knot does not use, but that providers expect to read back.
fn details(resource: &Attributes) -> Result<BTreeMap<String, String>, ScimError> {
    let mut details = vec![(EMAIL_TYPE, email(resource, "type")?)];
    if let Some(Value::Object(name)) = get(resource, "name") {
        details.push((DERIVED_NAME, text(resource, "displayName")?.is_none().then(String::new)));
        for part in schema::NAME_PARTS {
            details.push((part, text(name, part)?));
        }
    }
    Ok(details.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect())
}

/// Returns a part of the primary email address, or else of the last one: patches append addresses.
fn email(resource: &Attributes, part: &str) -> Result<Option<String>, ScimError> {
    let Some(Value::Array(emails)) = get(resource, "emails") else {
        return Ok(None);
    };
    let emails: Vec<_> = emails.iter().filter_map(Value::as_object).collect();
    let is_primary = |email: &&&Attributes| get(email, "primary").is_some_and(is_true);
    let chosen = emails.iter().find(is_primary).or(emails.last());
    Ok(chosen.map(|email| text(email, part)).transpose()?.flatten())
}

fn active(resource: &Attributes) -> Result<Option<bool>, ScimError> {
    match get(resource, "active") {
        None | Some(Value::Null) => Ok(None),
        Some(value) if is_true(value) => Ok(Some(true)),
        Some(Value::Bool(false)) => Ok(Some(false)),
        Some(Value::String(text)) if text.eq_ignore_ascii_case("false") => Ok(Some(false)),
        Some(_) => Err(ScimError::invalid("invalidValue", "invalid `active`: expected a boolean")),
    }
}

/// Some providers send booleans as strings.
fn is_true(value: &Value) -> bool {
    *value == Value::Bool(true)
        || value.as_str().is_some_and(|text| text.eq_ignore_ascii_case("true"))
}
