//! Finds the user that an SSH key or certificate signs in, and the space that a login name refers
//! to.

use std::collections::BTreeSet;

use knot_api::nearest::{nearest, question};
use knot_core::{
    id::Id,
    model::{Authority, Space},
    replica::Doc,
};
use knot_server_rules::accounts::keys;
use knot_server_state::{
    access::{
        Caller, Lookup,
        lookup::user_name,
        permissions::{may_see, scope_to_see},
    },
    app::App,
    auth::{self, Credential},
    names::users::stored_as,
    problem::Problem,
};

use super::keys::AuthorizedKey;

/// Returns the user that an SSH key signs in. If two users have the key, after concurrent edits in two partitions, it
/// signs in neither.
pub(super) fn by_key(app: &App, fingerprint: &str) -> Option<Caller> {
    match keys::holders(&app.replica, fingerprint).as_slice() {
        [user] => {
            let key = auth::read_fingerprint(fingerprint)?;
            Caller::with(app, Credential::Key { user: user.id(), key }).ok()
        }
        [] => None,
        _ => {
            tracing::warn!(fingerprint, "an SSH key belongs to several users: it signs in none");
            None
        }
    }
}

/// Returns whether there is any certificate authority.
pub(super) fn any_authority(app: &App) -> bool {
    !app.replica.list::<Authority>().is_empty()
}

/// Returns the user that a certificate signs in: the one whose name is a principal of the certificate. If it has several
/// such principals, the login name `USER+SPACE` selects one. A name that two users share, after concurrent edits in two
/// partitions, signs in neither.
pub(super) fn by_authority(
    app: &App,
    fingerprint: &str,
    principals: &[String],
    login: &str,
) -> Result<Caller, String> {
    let authorities = app.replica.list::<Authority>();
    let is_signer = |authority: &&Doc<Authority>| {
        AuthorizedKey::parse(&authority.line).is_ok_and(|key| key.fingerprint() == fingerprint)
    };
    let authority = authorities.iter().find(is_signer).ok_or("its authority is unknown")?.id();
    let names: BTreeSet<_> = principals.iter().collect();
    let mut users: Vec<_> = names.iter().flat_map(|name| stored_as(&app.replica, name)).collect();
    if users.len() > 1 {
        let selected = login.split_once('+').map_or(login, |(user, _)| user);
        users.retain(|user| user.name == selected);
    }
    match users.as_slice() {
        [user] => Caller::with(app, Credential::Certificate { user: user.id(), authority })
            .map_err(|_| format!("{} may not sign in", user.name)),
        [] => Err(format!("no user has the name of one of its principals {principals:?}")),
        _ => Err("several users have this name: rename one of them".to_owned()),
    }
}

/// Returns the id of the space that a login name `SPACE` or `USER+SPACE` refers to, and the caller's name for it.
pub(super) fn find_space(
    app: &App,
    caller: &Caller,
    login: &str,
) -> Result<(Id<Space>, String), Problem> {
    let (owner, name) = match login.split_once('+') {
        Some((owner, name)) => (Some(owner), name),
        None => (None, login),
    };
    let lookup = Lookup::new(app);
    let space = lookup.find_for_login(caller, owner, name)?;
    lookup.check_entry(caller, &space)?;
    Ok((space.id(), lookup.name_for(caller, &space)))
}

/// Returns the message for a login name that refers to no space. It offers the nearest of the caller's own and shared
/// spaces.
pub(super) fn not_found(app: &App, caller: &Caller, login: &str) -> String {
    let typed: String = login.chars().filter(|c| !c.is_control()).take(80).collect();
    let lookup = Lookup::new(app);
    let spaces = lookup.of_user(caller.user).into_iter().filter(|space| may_see(caller, space));
    let names = spaces.map(|space| match typed.contains('+') {
        true => format!("{}+{}", user_name(app, space.owner()), lookup.space_name(&space)),
        false => lookup.space_name(&space),
    });
    let advice = question(nearest(&typed, names.map(|name| (name.clone(), name))));
    let advice = advice.or_else(|| scope_to_see(caller));
    let advice = advice.as_deref().unwrap_or(
        "`knot space ls` lists your spaces; connect with `ssh SPACE.knot` or `ssh SPACE@SERVER`",
    );
    format!("there is no space `{typed}` that you can use: {advice}")
}
