//! The rules for SSH keys and certificate authorities. Only `ssh` parses keys, so these functions take
//! lines in the format of `authorized_keys`, and fingerprints.
//!
//! An authority can become every user. So only those who may do everything can change their list.

use knot_api::{AddKey, KeyRestriction};
use knot_core::{
    id::Id,
    model::{Authority, Restriction, User, UserKey},
    replica::{Committed, Doc, Replica},
};
use knot_server_state::{
    access::{
        Caller,
        lookup::own_account,
        permissions::{self, Action},
    },
    app::App,
    auth::roles::Permissions,
    names,
    problem::{Code, Problem},
};

use super::{restriction, token_keys, users};

/// Maximum number of keys per user.
const MAX_KEYS: usize = 64;

/// Adds an SSH key to the caller's account, or replaces its label, and the limits that the request names. A key that ends with an API
/// token still does so. Returns the restriction that it gets.
pub async fn add(
    app: &App,
    caller: &Caller,
    line: String,
    fingerprint: String,
    wanted: &AddKey,
) -> Result<(Restriction, Committed<User>), Problem> {
    let _guard = app.names.lock().await;
    let user = own_account(app, caller)?;
    let ended = token_keys::ended(&app.replica, &user);
    let kept = user.valid_keys().count().saturating_sub(ended.len());
    if kept >= MAX_KEYS && user.key(&fingerprint).is_none() {
        let detail = format!("you have reached the limit of {MAX_KEYS} keys: remove one first");
        return Err(Problem::new(Code::InvalidValue, detail));
    }
    if holders(&app.replica, &fingerprint).iter().any(|holder| holder.id() != caller.user) {
        return Err(Problem::new(
            Code::KeyTaken,
            "another user has this key, and a key identifies one user: use a different one",
        ));
    }
    let strong = caller.credential.has_second_factor(&user);
    let mut limits = wanted.restriction.clone();
    let has_scopes = caller.credential.scopes(caller.claims, &app.replica, &user).is_some();
    if wanted.ends_with_token && has_scopes {
        let of_token = caller.permissions.iter().map(|permission| permission.as_str().to_owned());
        limits.scopes.get_or_insert_with(|| of_token.collect());
    }
    let mut restriction = restriction::of_new_key(app, caller, &user, limits, "add this SSH key")?;
    let token = match wanted.ends_with_token {
        true => Some(restriction::own_token(caller)?),
        false if ended.contains(&fingerprint) => None,
        false => user.key(&fingerprint).and_then(|key| key.restriction.token),
    };
    if let Some(token) = token {
        restriction = restriction::until_token_ends(app, token, restriction)?;
    }
    if let Some(key) = user.key(&fingerprint).filter(|key| key.restriction.token.is_none()) {
        check_limits_named(&key.restriction, &restriction, &wanted.restriction)?;
    }
    let (added, basis) = ((fingerprint.clone(), restriction.clone()), user.basis());
    let edit = app.replica.edit(caller.user, caller.author(), move |user| {
        users::check_basis(user, basis)?;
        user.retain_keys(User::keys, |fingerprint| !ended.contains(fingerprint));
        // A password alone must not widen a key that was added with a second factor.
        let unchanged = user.key(&fingerprint).filter(|key| key.restriction == restriction);
        let second_factor = strong || unchanged.is_some_and(|key| key.second_factor);
        user.put(User::keys, &fingerprint, UserKey { basis, second_factor, line, restriction });
        Ok(())
    });
    let committed: Committed<User> = edit.await?;
    let (fingerprint, restriction) = added;
    tracing::info!(user = %caller.user, fingerprint, "SSH key added");
    Ok((restriction, committed))
}

/// Returns an error if adding a key again would end a limit that the request does not mention.
fn check_limits_named(
    stored: &Restriction,
    new: &Restriction,
    wanted: &KeyRestriction,
) -> Result<(), Problem> {
    let may_do_more = stored
        .scopes
        .as_ref()
        .is_some_and(|old| new.scopes.as_ref().is_none_or(|new| !new.is_subset(old)));
    let lasts_longer = stored.expires.is_some_and(|old| new.expires.is_none_or(|new| new > old));
    let (field, limit) = if may_do_more && wanted.scopes.is_none() {
        ("scopes", "limited scopes")
    } else if lasts_longer && wanted.days.is_none() && wanted.expires.is_none() {
        ("days", "an expiry")
    } else {
        return Ok(());
    };
    let detail =
        format!("you already have this key, with {limit}: name its new limits, or remove it first");
    Err(Problem::new(Code::InvalidValue, detail).of_field(field))
}

/// Removes an SSH key from a user.
pub async fn remove(
    app: &App,
    caller: &Caller,
    user: &Doc<User>,
    fingerprint: String,
) -> Result<Committed<User>, Problem> {
    let edit = app.replica.edit(user.id(), caller.author(), move |user| {
        user.remove_entry(User::keys, &fingerprint);
        Ok(())
    });
    let committed: Committed<User> = edit.await?;
    tracing::info!(user = %user.id(), by = %caller.user, "SSH key removed");
    Ok(committed)
}

/// Returns the users who have a key. There are several only after concurrent edits in two partitions.
pub fn holders(replica: &Replica, fingerprint: &str) -> Vec<Doc<User>> {
    let by_key = replica.shared_index(|user: &Doc<User>| Vec::from_iter(user.keys.keys().cloned()));
    let mut users = by_key.key(fingerprint.to_owned()).take(usize::MAX).docs;
    users.retain(|user| user.key(fingerprint).is_some());
    users
}

/// Returns an error unless the caller may change the certificate authorities.
pub fn check_authorities(caller: &Caller) -> Result<(), Problem> {
    permissions::check(caller, Action::Users)?;
    permissions::check_all(caller, Permissions::all(), "change the SSH certificate authorities")
}

/// Adds a certificate authority, or replaces its label. Call [`check_authorities`] first.
pub async fn add_authority(
    app: &App,
    caller: &Caller,
    line: String,
    fingerprint: &str,
) -> Result<Committed<Authority>, Problem> {
    let id = authority_id(app, fingerprint);
    let put = app.replica.put::<Authority, _>(id, caller.author(), move |authority| {
        authority.set(Authority::line, line);
        Ok(())
    });
    let committed = put.await?;
    tracing::info!(authority = %committed.id, user = %caller.user, "SSH authority added");
    Ok(committed)
}

/// Removes a certificate authority. Call [`check_authorities`] first.
pub async fn remove_authority(
    app: &App,
    caller: &Caller,
    fingerprint: &str,
) -> Result<Id<Authority>, Problem> {
    let id = authority_id(app, fingerprint);
    app.replica.delete(id, caller.author()).await?;
    tracing::info!(authority = %id, user = %caller.user, "SSH authority removed");
    Ok(id)
}

fn authority_id(app: &App, fingerprint: &str) -> Id<Authority> {
    names::natural_id(&app.replica, |incarnation| Authority::id_of(fingerprint, incarnation))
}
