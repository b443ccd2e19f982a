//! Checks the scopes and the expiry of new API tokens, SSH keys and passkeys. No credential can create
//! another one that may do more.
//!
//! An expired key stays in its user's list until the user removes it, unless it has ended with an API token.

use std::{collections::BTreeSet, time::Duration};

use knot_api::KeyRestriction;
use knot_core::{
    clock::Timestamp,
    id::Id,
    model::{Restriction, Token, User},
    replica::Doc,
};
use knot_server_state::{
    access::{Caller, Rights, permissions},
    app::App,
    auth::{
        Credential,
        roles::{ALL_SCOPES, Permission, Permissions},
    },
    problem::{Code, Problem},
};

/// Maximum number of days until a credential expires: ten years.
const MAX_DAYS: u32 = 3_650;

/// Returns the restriction of a key that the caller adds. `what` completes "you may not …".
pub(crate) fn of_new_key(
    app: &App,
    caller: &Caller,
    user: &Doc<User>,
    wanted: KeyRestriction,
    what: &str,
) -> Result<Restriction, Problem> {
    let scopes = match wanted.scopes.as_deref().map(normal_scopes) {
        Some(scopes) => {
            check_scopes(app, caller, user, &scopes, what)?;
            (!scopes.contains(ALL_SCOPES)).then_some(scopes)
        }
        None => {
            let rights = Rights::of(&app.replica, user);
            let strong = caller.credential.has_second_factor(user);
            let what = format!("{what} without naming its scopes");
            permissions::check_all(caller, rights.permissions(strong), &what)?;
            // The user may get further permissions later.
            caller.credential.scopes(caller.claims, &app.replica, user)
        }
    };
    let after_days = wanted.days.map(expiry).transpose()?;
    let at_time = wanted.expires.as_deref().map(parse_time).transpose()?;
    let inherited = caller.credential.inherited_expiry(caller.claims, &app.replica, user);
    Ok(Restriction {
        scopes,
        expires: after_days.into_iter().chain(at_time).chain(inherited).min(),
        token: None,
    })
}

/// Returns the API token of the request, for a key that ends with it.
pub(super) fn own_token(caller: &Caller) -> Result<Id<Token>, Problem> {
    let Credential::Token { token, .. } = caller.credential else {
        let detail = "this request has no API token that the key could end with: send one";
        return Err(Problem::new(Code::InvalidValue, detail).of_field("ends_with_token"));
    };
    Ok(token)
}

/// Returns a restriction that also ends with an API token.
pub(super) fn until_token_ends(
    app: &App,
    token: Id<Token>,
    restriction: Restriction,
) -> Result<Restriction, Problem> {
    let document = app.replica.get(token).ok_or_else(|| {
        Problem::behind("this server has not received the API token yet: try again in a moment")
    })?;
    let expires = restriction.expires.into_iter().chain(document.expires).min();
    Ok(Restriction { expires, token: Some(token), ..restriction })
}

/// Returns scopes as they are stored, in lower case.
pub(crate) fn normal_scopes(scopes: &[String]) -> BTreeSet<String> {
    scopes.iter().map(|scope| knot_input::keyword::normal(scope)).collect()
}

/// Returns the scopes of a key as the API shows them.
pub fn scopes(restriction: &Restriction) -> Vec<String> {
    restriction.scopes.clone().map_or_else(|| vec![ALL_SCOPES.to_owned()], Vec::from_iter)
}

fn parse_time(text: &str) -> Result<Timestamp, Problem> {
    let time = text.trim().parse::<jiff::Timestamp>().map_err(|_| {
        let detail = "invalid expiry: expected a time such as 2027-03-31T18:00Z";
        Problem::new(Code::InvalidValue, detail).of_field("expires")
    })?;
    Ok(Timestamp(time.as_millisecond()))
}

/// Returns when a credential expires that is valid for this number of days.
pub(crate) fn expiry(days: u32) -> Result<Timestamp, Problem> {
    if !(1..=MAX_DAYS).contains(&days) {
        let detail = format!("invalid number of days: expected 1 to {MAX_DAYS}");
        return Err(Problem::new(Code::InvalidValue, detail).of_field("days"));
    }
    Ok(Timestamp::now().plus(Duration::from_secs(24 * 60 * 60 * u64::from(days))))
}

/// Returns an error if the caller may not create a credential with these scopes.
pub(crate) fn check_scopes(
    app: &App,
    caller: &Caller,
    user: &User,
    scopes: &BTreeSet<String>,
    what: &str,
) -> Result<(), Problem> {
    let is_known = |scope: &String| scope == ALL_SCOPES || Permission::from_name(scope).is_some();
    if scopes.is_empty() || !scopes.iter().all(is_known) {
        let all: Vec<_> = Permission::ALL.iter().map(|permission| permission.as_str()).collect();
        let detail =
            format!("invalid scopes: expected `{ALL_SCOPES}`, or some of {}", all.join(", "));
        return Err(Problem::new(Code::InvalidValue, detail).of_field("scopes"));
    }
    // With `all`, a credential may do what its owner may at any time. So only one without limits
    // can create it.
    if scopes.contains(ALL_SCOPES)
        && caller.credential.scopes(caller.claims, &app.replica, user).is_none()
    {
        return Ok(());
    }
    match permissions::check_all(caller, Permissions::of_scopes(scopes), what) {
        Err(problem) if scopes.contains(ALL_SCOPES) => {
            let detail = format!("you may not {what}: use a token with the scope `{ALL_SCOPES}`");
            Err(Problem { detail, ..problem })
        }
        result => result,
    }
}
