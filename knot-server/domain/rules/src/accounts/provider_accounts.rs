//! Accounts and groups that belong to an identity provider.
//!
//! Their ids derive from the provider's ids. So if two servers learn of the same person at the same
//! time, there is one account. knot never recognises a user by an email address, which the provider
//! may give to another person later.

use std::collections::BTreeSet;

use knot_api::ActivityEntry;
use knot_core::{
    id::{Author, DocId, Id},
    model::{Group, Provider, ProviderTrust, User},
    replica::{Batch, Committed, Doc, EditError, Query, Replica},
    schema::{Edit, Entity},
    secrets::SecretLocation,
};
use knot_server_monitoring::activity::notes;
use knot_server_state::{
    app::App,
    auth::openid::{Identity, Registration},
    names,
    problem::{Code, Problem},
};

use super::users;

/// Maximum length of the names and ids that providers send, in bytes.
pub const MAX_TEXT_LEN: usize = 1_000;

/// An account or a group, which may belong to an identity provider.
pub trait Provided: Entity {
    /// Returns the provider that manages it.
    fn provider_id(&self) -> Option<Id<Provider>>;

    /// Returns what identifies it at its provider; see [`external_key`].
    fn external_key(&self) -> &str;

    /// Returns its name at its provider.
    fn name_at_provider(&self) -> &str;

    /// Returns the id of the document that was created with this key after `incarnation` others.
    fn derive_id(provider: Id<Provider>, key: &str, incarnation: u32) -> Id<Self>;
}

impl Provided for User {
    fn provider_id(&self) -> Option<Id<Provider>> {
        self.provider
    }

    fn external_key(&self) -> &str {
        external_key(&self.external_id, &self.external_name)
    }

    fn name_at_provider(&self) -> &str {
        &self.external_name
    }

    fn derive_id(provider: Id<Provider>, key: &str, incarnation: u32) -> Id<Self> {
        Self::id_at(provider, key, incarnation)
    }
}

impl Provided for Group {
    fn provider_id(&self) -> Option<Id<Provider>> {
        self.provider
    }

    fn external_key(&self) -> &str {
        external_key(&self.external_id, &self.external_name)
    }

    fn name_at_provider(&self) -> &str {
        &self.external_name
    }

    fn derive_id(provider: Id<Provider>, key: &str, incarnation: u32) -> Id<Self> {
        Self::id_at(provider, key, incarnation)
    }
}

/// Returns what identifies a user or group at its provider: the id, or the name if SCIM sent no id.
pub fn external_key<'a>(id: &'a str, name: &'a str) -> &'a str {
    if id.is_empty() { name } else { id }
}

/// Returns the accounts or the groups of a provider, sorted by id.
pub fn all<E: Provided>(replica: &Replica, provider: Id<Provider>) -> Vec<Doc<E>> {
    by_id(replica, provider).take(usize::MAX).docs
}

/// Like [`all`], but reads them when they are needed.
pub fn by_id<E: Provided>(replica: &Replica, provider: Id<Provider>) -> Query<E, Id<Provider>> {
    replica.shared_index(|one: &Doc<E>| one.provider_id()).key(provider)
}

/// Returns the accounts or the groups of a provider that have a text, in any case, as their key or their
/// name at the provider. They are sorted by id.
pub fn known_as<E: Provided>(replica: &Replica, provider: Id<Provider>, text: &str) -> Vec<Doc<E>> {
    with_text(replica, provider, text, |one: &E| [one.external_key(), one.name_at_provider()])
}

/// Returns the accounts or the groups of a provider that have a text, in any case, in one of two fields.
/// They are sorted by id. Each function `fields` gets an index, so it must capture nothing.
pub fn with_text<E: Provided>(
    replica: &Replica,
    provider: Id<Provider>,
    text: &str,
    fields: impl Fn(&E) -> [&str; 2] + Send + Sync + 'static,
) -> Vec<Doc<E>> {
    let index = replica.shared_index(move |one: &Doc<E>| {
        let keys = |provider| fields(one).map(|text| (provider, text.to_lowercase()));
        Vec::from_iter(one.provider_id().into_iter().flat_map(keys))
    });
    index.key((provider, text.to_lowercase())).take(usize::MAX).docs
}

/// Returns the account or group that a provider identifies by this key.
pub fn find<E: Provided>(replica: &Replica, provider: Id<Provider>, key: &str) -> Option<Doc<E>> {
    known_as::<E>(replica, provider, key).into_iter().find(|one| one.external_key() == key)
}

/// Returns the id for a new account or group. It skips earlier ones with this key: those that were
/// deleted, and those to which SCIM has given another key since.
pub fn new_id<E: Provided>(replica: &Replica, provider: Id<Provider>, key: &str) -> Id<E> {
    names::unused_id(replica, |incarnation| E::derive_id(provider, key, incarnation))
}

/// Returns whether an account was created for a provider's user, or has stopped belonging to one.
pub(super) fn has_had_account(replica: &Replica, provider: &Doc<Provider>, key: &str) -> bool {
    let first = User::id_at(provider.id(), key, 0);
    provider.former_users.contains(&first) || new_id::<User>(replica, provider.id(), key) != first
}

/// Signs in a user whom the provider has identified. Creates the account if the provider may do that.
///
/// A sign-in never brings back a deleted account. Otherwise, users who have left could return as long
/// as the provider still knows them.
///
/// # Errors
/// The user has no account, or may not use it.
pub(super) async fn sign_in(
    app: &App,
    provider: &Doc<Provider>,
    identity: Identity,
) -> Result<Doc<User>, Problem> {
    app.restored.check(None)?;
    let key = &identity.external_id;
    let id = match find::<User>(&app.replica, provider.id(), key) {
        Some(user) => {
            users::check_enabled(&user)?;
            update(app, provider, &user, &identity).await?;
            user.id()
        }
        None => create_from(app, provider, &identity).await?,
    };
    if let Some(groups) = &identity.groups {
        update_groups(app, provider, id, groups).await?;
    }
    let is_unknown = identity.groups.is_none() && !provider.groups_claim.is_empty();
    if app.replica.get(id).is_some_and(|user| user.groups_unknown != is_unknown) {
        let edit = app.replica.edit(id, Author::Server(app.replica.me()), move |edit| {
            edit.set(User::groups_unknown, is_unknown);
            Ok(())
        });
        edit.await?;
    }
    if let Some(user) = app.replica.get(id) {
        super::provider_sign_ins::note(app, &user).await;
    }
    app.replica.get(id).ok_or_else(Problem::internal)
}

fn forbidden(detail: &str) -> Problem {
    Problem::new(Code::Forbidden, detail)
}

/// Creates an account at a user's first sign-in.
async fn create_from(
    app: &App,
    provider: &Doc<Provider>,
    identity: &Identity,
) -> Result<Id<User>, Problem> {
    let Identity { external_id, name, display_name, email, .. } = identity.clone();
    let _guard = app.names.lock().await;
    if let Some(user) = find::<User>(&app.replica, provider.id(), &external_id) {
        // Another sign-in held the lock.
        return Ok(user.id());
    }
    if has_had_account(&app.replica, provider, &external_id) {
        return Err(forbidden("your account was deleted or unlinked: ask an admin for a new one"));
    }
    if !provider.trusted_with.contains(&ProviderTrust::NewUsers) {
        return Err(forbidden("you have no account here yet: ask an admin to create one"));
    }
    let free = free_name(&app.replica, if name.is_empty() { &display_name } else { &name });
    let author = Author::Server(app.replica.me());
    let created = create(app, provider, &external_id, free, author, move |edit| {
        if !name.is_empty() {
            edit.set(User::external_name, name);
        }
        edit.set(User::display_name, display_name);
        edit.set(User::email, email);
    });
    let created = created.await?;
    tracing::info!(user = %created.id, provider = %provider.id(), "account created at a first sign-in");
    record(app, provider, "create-user", &[created.id.into()]).await;
    Ok(created.id)
}

/// Creates the account of a provider's user, with the roles that the provider gives. Hold the lock on
/// names. `fill` sets the other fields.
///
/// # Errors
/// The account could not be written.
pub async fn create(
    app: &App,
    provider: &Doc<Provider>,
    external_id: &str,
    name: String,
    author: Author,
    fill: impl FnOnce(&mut Edit<'_, User>) + Send + 'static,
) -> Result<Committed<User>, EditError> {
    let id = new_id::<User>(&app.replica, provider.id(), external_id);
    let (provider, roles) = (provider.id(), provider.roles.clone());
    let external_id = external_id.to_owned();
    let put = app.replica.put(id, author, move |edit| {
        edit.set(User::name, name);
        edit.set(User::provider, Some(provider));
        edit.set(User::external_name, external_id.clone());
        edit.set(User::external_id, external_id);
        roles.iter().for_each(|role| edit.insert(User::roles, role));
        fill(edit);
        Ok(())
    });
    put.await
}

/// Updates what the provider says about a user, unless SCIM does that. Documents keep their history
/// forever, so this writes only changes.
///
/// While the database fails, a sign-in that must change the account or its groups fails too.
async fn update(
    app: &App,
    provider: &Doc<Provider>,
    user: &Doc<User>,
    identity: &Identity,
) -> Result<(), EditError> {
    let Identity { name, display_name, email, .. } = identity.clone();
    let same =
        [(&name, &user.external_name), (&display_name, &user.display_name), (&email, &user.email)]
            .into_iter()
            .all(|(new, old)| new.is_empty() || new == old);
    if same || !provider.scim_tokens.is_empty() || user.external_id.is_empty() {
        return Ok(());
    }
    let edit = app.replica.edit(user.id(), Author::Server(app.replica.me()), move |edit| {
        for (field, value) in
            [(User::external_name, name), (User::display_name, display_name), (User::email, email)]
        {
            if !value.is_empty() {
                edit.set(field, value);
            }
        }
        Ok(())
    });
    edit.await.map(drop)
}

/// Makes a user a member of exactly those groups of the provider that have one of these ids there.
async fn update_groups(
    app: &App,
    provider: &Doc<Provider>,
    user: Id<User>,
    external_ids: &BTreeSet<String>,
) -> Result<(), EditError> {
    let (mut batch, mut changed) = (Batch::new(Author::Server(app.replica.me())), Vec::new());
    for group in all::<Group>(&app.replica, provider.id()) {
        let belongs = external_ids.contains(group.external_key());
        if group.members.contains(&user) == belongs {
            continue;
        }
        batch.edit(group.id(), move |edit| {
            match belongs {
                true => edit.insert(Group::members, &user),
                false => edit.remove(Group::members, &user),
            }
            Ok(())
        });
        changed.push((if belongs { "add-member" } else { "remove-member" }, group.id()));
    }
    app.replica.commit_large(batch).await?;
    for (action, group) in changed {
        record(app, provider, action, &[group.into(), user.into()]).await;
    }
    Ok(())
}

/// Records in the activity log what a provider's claims have changed.
async fn record(app: &App, provider: &Doc<Provider>, action: &str, changed: &[DocId]) {
    let object = |doc: &DocId| {
        let name = app.replica.name_of(*doc).unwrap_or_default();
        notes::object(doc.kind.as_str(), doc.uuid.to_string(), &name)
    };
    let entry = ActivityEntry {
        action: action.to_owned(),
        user: Some(object(&provider.id().into())),
        credential: "id-token".to_owned(),
        objects: changed.iter().map(object).collect(),
        ..ActivityEntry::default()
    };
    app.activity.record(entry).await;
}

/// Returns how this cluster is registered with a provider.
///
/// # Errors
/// The provider signs nobody in, or this server cannot open its secret yet.
pub fn registration(app: &App, provider: &Doc<Provider>) -> Result<Registration, Problem> {
    if provider.issuer.is_empty() {
        return Err(Problem::not_found("identity provider that signs users in", &provider.name));
    }
    let client_secret = match provider.client_secret.is_empty() {
        true => None,
        false => {
            let location = secret_location(provider.id());
            let opened = app.keys.keyring().open(location, &provider.client_secret);
            let opened = opened.map_err(|error| {
                let retry_after = Some(1);
                Problem { retry_after, ..Problem::new(Code::Behind, error.to_string()) }
            })?;
            opened.expose_text().map(str::to_owned)
        }
    };
    Ok(Registration {
        provider: provider.id(),
        issuer: provider.issuer.clone(),
        client_id: provider.client_id.clone(),
        client_secret,
        id_claim: provider.id_claim.clone(),
        groups_claim: provider.groups_claim.clone(),
        audiences: provider.audiences.iter().cloned().collect(),
    })
}

/// Returns where the client secret of a provider is sealed for.
pub(crate) fn secret_location(provider: Id<Provider>) -> SecretLocation<'static> {
    SecretLocation { doc: provider.into(), field: "client_secret" }
}

/// Returns a name that no other user has, similar to the one at the provider: that may be an email
/// address. Hold the lock on names.
pub fn free_name(replica: &Replica, wanted: &str) -> String {
    let name = user_name(wanted);
    free(&name, |name| users::name_holder(replica, name, None).is_none())
}

/// Returns a name that no other group has, similar to the one at the provider. Hold the lock on names.
pub fn free_group_name(replica: &Replica, wanted: &str) -> String {
    let groups = replica.list::<Group>();
    free(&group_name(wanted), |name| groups.iter().all(|group| group.name != name))
}

/// Returns a name with the first number that makes it free.
fn free(name: &str, is_free: impl Fn(&str) -> bool) -> String {
    let numbered = (2..1_000).map(|number| format!("{name}-{number}"));
    let mut names = [name.to_owned()].into_iter().chain(numbered);
    names.find(|name| is_free(name)).unwrap_or_else(|| name.to_owned())
}

/// Leaves room for a number.
const MAX_NAME_LEN: usize = 50;

fn user_name(wanted: &str) -> String {
    let local = wanted.split('@').next().unwrap_or_default().to_lowercase();
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    let name: String = local.chars().map(|c| if allowed(c) { c } else { '-' }).collect();
    shorten(name.trim_matches(|c: char| !c.is_ascii_alphanumeric()), "user")
}

fn group_name(wanted: &str) -> String {
    let wanted = wanted.to_lowercase();
    let words = wanted.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let name = words.collect::<Vec<_>>().join("-");
    shorten(name.trim_start_matches(|c: char| !c.is_ascii_alphabetic()), "group")
}

fn shorten(name: &str, otherwise: &str) -> String {
    let name: String = name.chars().take(MAX_NAME_LEN).collect();
    match name.trim_end_matches(|c: char| !c.is_ascii_alphanumeric()) {
        "" => otherwise.to_owned(),
        name => name.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_providers_become_valid_ones() {
        let long = "a".repeat(100);
        for (wanted, user, group) in [
            ("Anna.Berg@example.org", "anna.berg", "anna-berg-example-org"),
            ("  Site Reliability ", "site-reliability", "site-reliability"),
            ("3rd floor", "3rd-floor", "rd-floor"),
            ("Ärzte", "rzte", "rzte"),
            ("日本", "user", "group"),
            ("", "user", "group"),
            (&long, &"a".repeat(50), &"a".repeat(50)),
        ] {
            assert_eq!(
                (user_name(wanted), group_name(wanted)),
                (user.to_owned(), group.to_owned())
            );
            users::check_name(&user_name(wanted)).unwrap();
            names::check(&group_name(wanted)).unwrap();
        }
    }

    #[test]
    fn a_taken_name_gets_the_first_free_number() {
        assert_eq!(free("anna", |_| true), "anna");
        assert_eq!(free("anna", |name| !["anna", "anna-2"].contains(&name)), "anna-3");
    }
}
