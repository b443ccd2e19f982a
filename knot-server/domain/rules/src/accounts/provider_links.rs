//! Decides which account belongs to which user of an identity provider, if an admin says so: creates,
//! links and unlinks accounts.

use knot_api::{AddProviderUser, LinkProviderUser};
use knot_core::{
    id::Id,
    model::{Group, Provider, User},
    replica::{Batch, Committed, Doc, Replica},
};
use knot_facts::secrets::Holder;
use knot_server_state::{
    access::{Caller, lookup::find_user},
    app::App,
    problem::{Code, Problem},
};

use super::{
    own_rights::{self, Loss},
    provider_accounts::{self, MAX_TEXT_LEN, Provided as _},
    providers,
    users::check_new_name,
};
use crate::secrets;

/// Creates the account of a provider's user.
pub async fn create(
    app: &App,
    caller: &Caller,
    provider: &str,
    AddProviderUser { external_id, name }: AddProviderUser,
) -> Result<Doc<User>, Problem> {
    providers::check_change(caller)?;
    let provider = providers::find(app, provider)?;
    let _guard = app.names.lock().await;
    check_new_id(app, provider.id(), &external_id)?;
    check_new_name(app, &name, None)?;
    let author = caller.author();
    let created =
        provider_accounts::create(app, &provider, &external_id, name, author, |_| ()).await?;
    tracing::info!(user = %created.id, by = %caller.user, "account of a provider's user created");
    app.replica.get(created.id).ok_or_else(Problem::internal)
}

/// Lets a provider sign in and manage an existing account. The account keeps its credentials.
pub async fn link(
    app: &App,
    caller: &Caller,
    provider: &str,
    user: &str,
    LinkProviderUser { external_id, external_name }: LinkProviderUser,
) -> Result<Committed<User>, Problem> {
    providers::check_change(caller)?;
    let _guard = app.names.lock().await;
    let (provider, user) = (providers::find(app, provider)?.id(), find_user(app, user)?);
    if external_name.as_ref().is_some_and(|name| name.is_empty() || name.len() > MAX_TEXT_LEN) {
        let detail = "invalid name: enter the one that the provider has for the user";
        return Err(Problem::new(Code::InvalidValue, detail).of_field("external_name"));
    }
    let mut batch = Batch::new(caller.author());
    if user.provider != Some(provider) || user.external_key() != external_id {
        check_new_id(app, provider, &external_id)?;
        release(app, caller, &user, &mut batch)?;
    }
    let known = Some(user.external_name.clone()).filter(|name| *name != user.external_id);
    let external_name = external_name.or(known).unwrap_or_else(|| external_id.clone());
    batch.edit(user.id(), move |edit| {
        edit.set(User::provider, Some(provider));
        edit.set(User::external_id, external_id);
        edit.set(User::external_name, external_name);
        Ok(())
    });
    let committed = app.replica.commit_large(batch).await?.get(user.id());
    tracing::info!(user = %user.id(), by = %caller.user, "account linked to a provider");
    committed.ok_or_else(Problem::internal)
}

/// Takes an account from its provider, so that only admins manage it. It keeps its id at the provider.
pub async fn unlink(
    app: &App,
    caller: &Caller,
    provider: &str,
    key: &str,
) -> Result<Committed<User>, Problem> {
    providers::check_change(caller)?;
    let _guard = app.names.lock().await;
    let (provider, user) = (providers::find(app, provider)?, find_user(app, key)?);
    if user.provider != Some(provider.id()) {
        return Err(Problem::not_found(&format!("user of {}", provider.name), key));
    }
    let mut batch = Batch::new(caller.author());
    release(app, caller, &user, &mut batch)?;
    batch.edit(user.id(), |edit| {
        edit.set(User::provider, None);
        Ok(())
    });
    let committed = app.replica.commit_large(batch).await?.get(user.id());
    tracing::info!(user = %user.id(), by = %caller.user, "account unlinked from its provider");
    committed.ok_or_else(Problem::internal)
}

/// Returns an error if the id of a provider's user is invalid, or if an account has it.
fn check_new_id(app: &App, provider: Id<Provider>, id: &str) -> Result<(), Problem> {
    if id.is_empty() || id.len() > MAX_TEXT_LEN {
        let detail = "invalid id: enter the one that the provider has for the user";
        return Err(Problem::new(Code::InvalidValue, detail).of_field("external_id"));
    }
    let Some(user) = provider_accounts::find::<User>(&app.replica, provider, id) else {
        return Ok(());
    };
    let detail = format!("this user already has the account {}: use or delete it", user.name);
    Err(Problem::new(Code::NameTaken, detail).of_field("external_id"))
}

/// Lets a batch delete an account. If it belongs to a provider, no sign-in creates it again.
pub fn delete_user(replica: &Replica, user: &Doc<User>, batch: &mut Batch) {
    note_former_user(replica, user, batch);
    secrets::delete_all(replica, Holder::User(user.id()), batch);
    batch.delete(user.id());
}

/// Lets a batch remove a user from the groups of the current provider, which could no longer do that.
fn release(app: &App, caller: &Caller, user: &Doc<User>, batch: &mut Batch) -> Result<(), Problem> {
    let Some(provider) = user.provider.and_then(|id| app.replica.get(id)) else { return Ok(()) };
    let (id, mut groups) =
        (user.id(), provider_accounts::all::<Group>(&app.replica, provider.id()));
    groups.retain(|group| group.members.contains(&id));
    let groups: Vec<_> = groups.iter().map(Doc::id).collect();
    if id == caller.user {
        own_rights::check(app, caller, Loss::Groups(&groups))?;
    }
    for group in groups {
        batch.edit(group, move |edit| {
            edit.remove(Group::members, &id);
            Ok(())
        });
    }
    note_former_user(&app.replica, user, batch);
    Ok(())
}

/// Notes that a provider's user has had an account, unless the account's id already proves that.
fn note_former_user(replica: &Replica, user: &User, batch: &mut Batch) {
    let Some(provider) = user.provider.and_then(|id| replica.get(id)) else { return };
    if provider_accounts::has_had_account(replica, &provider, user.external_key()) {
        return;
    }
    let first = User::id_at(provider.id(), user.external_key(), 0);
    batch.edit(provider.id(), move |edit| {
        edit.insert(Provider::former_users, &first);
        Ok(())
    });
}
