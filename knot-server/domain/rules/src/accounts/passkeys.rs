//! Passkeys: keys on a user's phone, computer or security key, with which browsers sign in.
//!
//! The authenticator checks the user's fingerprint or PIN each time, so a passkey counts as two
//! factors. Each belongs to the host name of the pages: browsers do not use it for another one.
//!
//! Adding a passkey does not disable the user's password.

use std::fmt::Display;

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use knot_api::AddPasskey;
use knot_core::{
    clock::Timestamp,
    id::Id,
    model::{self, User},
    replica::{Committed, Doc, EditError, Replica},
};
use knot_server_monitoring::activity::notes::{note, object};
use knot_server_state::{
    access::{Caller, lookup::own_account},
    app::App,
    auth::Factors,
    names,
    problem::{Code, Problem},
};
use reqwest::Url;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use webauthn_rs::{
    Webauthn, WebauthnBuilder,
    prelude::{
        DiscoverableAuthentication, Passkey, PasskeyRegistration, PublicKeyCredential,
        RegisterPublicKeyCredential,
    },
};

use super::{restriction, second_factor::check_may_set_up, users};

/// Maximum number of passkeys of a user.
const MAX_PASSKEYS: usize = 20;

/// A passkey that is being added. The browser keeps it until the authenticator has answered.
#[derive(Debug, Serialize, Deserialize)]
pub struct Adding {
    user: Id<User>,
    state: PasskeyRegistration,
}

/// A sign-in that has begun. The browser keeps it until the authenticator has answered.
#[derive(Debug, Serialize, Deserialize)]
pub struct SigningIn(DiscoverableAuthentication);

/// A passkey as the user's document stores it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Added {
    /// The id that the authenticator has chosen, in base64url.
    id: String,
    /// The public key, as JSON.
    credential: String,
}

/// A sign-in that an authenticator has confirmed.
#[derive(Clone, Debug)]
pub(crate) struct Confirmed {
    pub(crate) user: Doc<User>,
    pub(crate) factors: Factors,
    /// Identifies the confirmation, which must not count twice.
    pub(crate) once: String,
}

/// Returns whether browsers can use passkeys on this server's pages.
pub fn are_possible(app: &App) -> bool {
    site(app).is_ok()
}

/// Begins to add a passkey. Returns what the browser gives to the authenticator, as JSON.
///
/// # Errors
/// This server's pages have no host name.
pub fn begin_adding(app: &App, user: &Doc<User>) -> Result<(Value, Adding), Problem> {
    let site = site(app)?;
    let begun = site.start_passkey_registration(user.id().uuid(), &user.name, &user.name, None);
    let (options, state) = begun.map_err(not_added)?;
    let mut options = json!(options.public_key);
    if let Some(options) = options.as_object_mut() {
        // The authenticator then stores whose passkey it is, so users need not enter their names.
        let selection = json!({
            "residentKey": "required", "requireResidentKey": true, "userVerification": "required",
        });
        let known = user.valid_passkeys().map(|(id, _)| json!({"type": "public-key", "id": id}));
        options.insert("authenticatorSelection".to_owned(), selection);
        options.insert("excludeCredentials".to_owned(), known.collect());
    }
    Ok((options, Adding { user: user.id(), state }))
}

/// Completes the addition of a passkey with the authenticator's answer.
///
/// # Errors
/// The answer is not valid, or another user has the passkey.
fn finish_adding(
    app: &App,
    user: &Doc<User>,
    adding: &Adding,
    answer: Value,
) -> Result<Added, Problem> {
    if adding.user != user.id() {
        return Err(not_added("it was created for another user"));
    }
    let answer: RegisterPublicKeyCredential = serde_json::from_value(answer).map_err(not_added)?;
    let added =
        site(app)?.finish_passkey_registration(&answer, &adding.state).map_err(not_added)?;
    let id = BASE64_URL_SAFE_NO_PAD.encode(added.cred_id());
    if owner(&app.replica, &id).is_some() {
        return Err(not_added("it was already added"));
    }
    let credential = serde_json::to_string(&added).map_err(not_added)?;
    Ok(Added { id, credential })
}

fn owner(replica: &Replica, passkey: &str) -> Option<Id<User>> {
    let by_passkey =
        replica.shared_index(|user: &Doc<User>| Vec::from_iter(user.passkeys.keys().cloned()));
    by_passkey.key(passkey.to_owned()).first().map(|user| user.id())
}

/// Begins a sign-in. Returns what the browser gives to the authenticator, as JSON.
///
/// # Errors
/// This server's pages have no host name.
pub fn begin_sign_in(app: &App) -> Result<(Value, SigningIn), Problem> {
    let (options, state) = site(app)?.start_discoverable_authentication().map_err(not_confirmed)?;
    Ok((json!(options.public_key), SigningIn(state)))
}

/// Checks the authenticator's answer to a sign-in, and returns the user.
///
/// The answer contains a counter. It is not compared with earlier ones: only a document could store
/// them for all servers, and its history would keep each sign-in forever.
///
/// # Errors
/// The answer is not valid, or this server does not know the passkey.
pub(super) fn finish_sign_in(
    app: &App,
    begun: SigningIn,
    answer: Value,
) -> Result<Confirmed, Problem> {
    let site = site(app)?;
    let answer: PublicKeyCredential = serde_json::from_value(answer).map_err(not_confirmed)?;
    let (user, id) = site.identify_discoverable_authentication(&answer).map_err(not_confirmed)?;
    let id = BASE64_URL_SAFE_NO_PAD.encode(id);
    let unknown = || {
        let detail = "this passkey signs nobody in: it was removed, or belongs to another cluster; \
                      use another one or your password";
        Problem::new(Code::InvalidCredentials, detail)
    };
    let user = app.replica.get(Id::<User>::from_uuid(user)).ok_or_else(unknown)?;
    let stored = user.valid_passkeys().find(|(valid, _)| *valid == id).ok_or_else(unknown)?.1;
    let passkey: Passkey = serde_json::from_str(&stored.credential).map_err(not_confirmed)?;
    let checked = site.finish_discoverable_authentication_v2(&answer, begun.0, &passkey);
    checked.map_err(not_confirmed)?;
    if stored.restriction.has_expired(Timestamp::now()) {
        let detail =
            "this passkey has expired: sign in another way, or ask an admin to reset your account";
        return Err(Problem::new(Code::InvalidCredentials, detail));
    }
    let factors = Factors::of_passkey(&id, stored);
    // The signature covers this part, and it contains the challenge.
    let once = Sha256::digest(&answer.response.client_data_json);
    let once = format!("passkey {}", BASE64_URL_SAFE_NO_PAD.encode(once));
    Ok(Confirmed { user, factors, once })
}

/// Returns the site that passkeys belong to.
fn site(app: &App) -> Result<Webauthn, Problem> {
    let address = Url::parse(&app.address()).ok();
    // Browsers accept no IP addresses, and pages over plain HTTP only from the same machine.
    let host = address.as_ref().and_then(|url| Some((url, url.domain()?)));
    let site = host.and_then(|(url, host)| {
        let is_secure = url.scheme() == "https" || host == "localhost";
        WebauthnBuilder::new(host, url).ok().filter(|_| is_secure)?.rp_name("knot").build().ok()
    });
    site.ok_or_else(|| {
        let detail = "passkeys do not work on this server, because its address is an IP address or \
                      has no HTTPS: ask an admin to set `http.url`";
        Problem::new(Code::NotSupported, detail)
    })
}

fn not_added(error: impl Display) -> Problem {
    let detail = format!("the passkey could not be added ({error}): try again");
    Problem::new(Code::InvalidValue, detail)
}

fn not_confirmed(error: impl Display) -> Problem {
    let detail = format!("the passkey did not sign you in ({error}): try again");
    Problem::new(Code::InvalidCredentials, detail)
}

/// Returns the caller's account, if the caller may add a passkey to it.
pub fn check_may_add(app: &App, caller: &Caller) -> Result<Doc<User>, Problem> {
    let user = own_account(app, caller)?;
    if !caller.is_browser() {
        let detail = "an API token cannot add a passkey: use the page Account";
        return Err(Problem::new(Code::Forbidden, detail));
    }
    check_may_set_up(caller, &user)?;
    if user.valid_passkeys().count() < MAX_PASSKEYS {
        return Ok(user);
    }
    let detail = format!("you have {MAX_PASSKEYS} passkeys: remove one first");
    Err(Problem::new(Code::InvalidValue, detail))
}

/// Adds a passkey to the caller's account, and returns it with its id. `state` is what the browser holds
/// from [`begin_adding`].
pub async fn add(
    app: &App,
    caller: &Caller,
    AddPasskey { label, answer, restriction }: AddPasskey,
    state: Option<Adding>,
) -> Result<(String, model::Passkey, Committed<User>), Problem> {
    let user = check_may_add(app, caller)?;
    names::check_label(&label)?;
    let restriction = restriction::of_new_key(app, caller, &user, restriction, "add this passkey")?;
    let state = state.ok_or_else(|| {
        let detail = "this took too long, or did not begin in this browser: try again";
        Problem::new(Code::InvalidValue, detail)
    })?;
    let added = finish_adding(app, &user, &state, answer)?;
    let (basis, created) = (user.basis(), Timestamp::now());
    let passkey =
        model::Passkey { basis, created, credential: added.credential, label, restriction };
    let (id, stored) = (added.id.clone(), passkey.clone());
    let edit = app.replica.edit(user.id(), caller.author(), move |edit| {
        users::check_basis(edit, basis)?;
        edit.put(User::passkeys, &added.id, stored);
        Ok(())
    });
    let committed = edit.await?;
    tracing::info!(user = %user.id(), "passkey added");
    Ok((id, passkey, committed))
}

/// Removes a passkey of the caller.
pub async fn remove_own(
    app: &App,
    caller: &Caller,
    id: String,
) -> Result<Committed<User>, Problem> {
    let user = own_account(app, caller)?;
    // Otherwise a stolen password could remove the passkey, and then set up another second factor.
    check_may_set_up(caller, &user)?;
    remove(app, caller, &user, id).await
}

/// Removes a passkey of a user.
pub async fn remove(
    app: &App,
    caller: &Caller,
    user: &Doc<User>,
    id: String,
) -> Result<Committed<User>, Problem> {
    let passkey = user.passkeys.get(&id).ok_or_else(|| Problem::not_found("passkey", &id))?;
    note(|notes| notes.about.push(object("passkey", id.clone(), &passkey.label)));
    let edit = app.replica.edit(user.id(), caller.author(), move |edit| {
        edit.remove_entry(User::passkeys, &id);
        Ok::<_, EditError>(())
    });
    let committed = edit.await?;
    tracing::info!(user = %user.id(), by = %caller.user, "passkey removed");
    Ok(committed)
}
