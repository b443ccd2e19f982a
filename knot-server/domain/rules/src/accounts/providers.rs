//! The rules for identity providers.
//!
//! A provider can become each of its users, and give them its roles. So only those who may do
//! everything can change the list.

use std::{collections::BTreeSet, net::IpAddr};

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use knot_api::{AddProvider, ChangeProvider, EditProvider};
use knot_core::{
    id::Id,
    model::{Provider, ProviderTrust},
    replica::{Committed, Doc},
    schema::Edit,
    secrets::Sealed,
};
use knot_server_monitoring::health::Service;
use knot_server_state::{
    access::{
        Caller,
        permissions::{self, Action},
    },
    app::{App, seal::seal_if_changed},
    auth::{openid::OpenIdError, roles::Permissions},
    names,
    problem::{Code, Problem},
};
use reqwest::Url;
use sha2::{Digest as _, Sha256};

use super::{provider_accounts::secret_location, roles, users::DEFAULT_ROLE};
use crate::merge::list;

/// The path to which providers return users.
pub const CALLBACK: &str = knot_api::routes::outside::SIGN_IN_CALLBACK.path;
/// The path below which SCIM is served.
pub const SCIM_PATH: &str = "/scim/v2";
/// Maximum length of an address, a client id, a client secret or the name of a claim, in bytes.
const MAX_SETTING_LEN: usize = 2_000;
/// Maximum number of further audiences of a provider.
const MAX_AUDIENCES: usize = 100;
/// Maximum number of tokens of a provider: enough to replace one.
const MAX_TOKENS: usize = 10;
/// The beginning of each SCIM token, so that tools that search for leaked secrets recognise them.
const TOKEN_PREFIX: &str = "knot_scim_";

/// Returns the names of the providers that sign users in, sorted.
pub fn for_sign_in(app: &App) -> Vec<String> {
    let providers = app.replica.list::<Provider>();
    let signing_in = providers.iter().filter(|provider| !provider.issuer.is_empty());
    let names: BTreeSet<_> = signing_in.map(|provider| provider.name.clone()).collect();
    names.into_iter().collect()
}

/// Returns the provider with this name.
pub fn find(app: &App, name: &str) -> Result<Doc<Provider>, Problem> {
    let mut providers = app.replica.list::<Provider>();
    providers.retain(|provider| provider.name == name);
    providers.sort_by_key(Doc::id);
    let first = providers.into_iter().next();
    first.ok_or_else(|| Problem::not_found("identity provider", name))
}

/// Returns an error unless the caller may change identity providers.
pub fn check_change(caller: &Caller) -> Result<(), Problem> {
    permissions::check(caller, Action::Users)?;
    permissions::check_all(caller, Permissions::all(), "change the identity providers")
}

/// Returns the problem for a provider that could not sign a user in.
pub fn problem(error: OpenIdError) -> Problem {
    let code = match error {
        OpenIdError::Busy => Code::Busy,
        OpenIdError::Provider(_)
        | OpenIdError::Settings(_)
        | OpenIdError::NoId(_)
        | OpenIdError::TooManyGroups => Code::UpstreamFailed,
        OpenIdError::Unverified(_) => Code::Forbidden,
        OpenIdError::NotConfirmed(_) => Code::InvalidCredentials,
    };
    Problem::new(code, error.to_string())
}

/// Reads the configuration of a provider that signs users in, and reports the outcome to `doctor`.
pub async fn check_issuer(app: &App, provider: &Doc<Provider>) {
    if provider.issuer.is_empty() {
        return;
    }
    let failure = match app.openid.check(provider.id(), &provider.issuer).await {
        Ok(()) => None,
        Err(OpenIdError::Provider(cause)) => Some(cause),
        Err(_) => return,
    };
    Service::issuer(provider).report(&app.replica, failure).await;
}

/// Reports the outcome of a sign-in to `doctor`, unless it says nothing about other users.
pub(super) async fn report_sign_in(app: &App, provider: &Provider, error: Option<&OpenIdError>) {
    let failure = match error {
        None => None,
        Some(OpenIdError::Provider(cause) | OpenIdError::Settings(cause)) => Some(cause.clone()),
        Some(OpenIdError::NoId(claim)) => {
            Some(format!("the provider did not send the claim `{claim}`; check `--id-claim`"))
        }
        Some(_) => return,
    };
    Service::sign_in(provider).report(&app.replica, failure).await;
}

/// Adds a provider, after checking that its issuer responds.
pub async fn add(
    app: &App,
    caller: &Caller,
    AddProvider { name, issuer, client_id, settings }: AddProvider,
) -> Result<Committed<Provider>, Problem> {
    check_change(caller)?;
    names::check(&name).map_err(|problem| problem.of_field("name"))?;
    let change = Change::check(app, settings)?;
    let id_of = |incarnation| Provider::id_of(&name, incarnation);
    let id = names::natural_id(&app.replica, id_of);
    check_registration(app, id, &issuer, &client_id).await?;
    let _guard = app.names.lock().await;
    if find(app, &name).is_ok() {
        let detail = format!("the identity provider {name} already exists: choose another name");
        return Err(Problem::new(Code::NameTaken, detail).of_field("name"));
    }
    let secret = change.seal(app, id, None)?;
    let put = app.replica.put::<Provider, _>(id, caller.author(), move |edit| {
        edit.set(Provider::name, name);
        edit.set(Provider::issuer, issuer);
        edit.set(Provider::client_id, client_id);
        edit.set(Provider::id_claim, "sub".to_owned());
        edit.insert(Provider::roles, &DEFAULT_ROLE.to_owned());
        change.write(edit, secret);
        Ok(())
    });
    let committed = put.await?;
    tracing::info!(provider = %committed.id, user = %caller.user, "identity provider added");
    Ok(committed)
}

/// Changes the settings of a provider.
pub async fn edit(
    app: &App,
    caller: &Caller,
    name: &str,
    wanted: ChangeProvider,
) -> Result<Committed<Provider>, Problem> {
    check_change(caller)?;
    let provider = find(app, name)?;
    check_changes(app, &provider, &wanted).await?;
    let ChangeProvider { issuer, client_id, settings, .. } = wanted;
    let change = Change::check(app, settings)?;
    let secret = change.seal(app, provider.id(), Some(provider.client_secret.clone()))?;
    let edit = app.replica.edit(provider.id(), caller.author(), move |edit| {
        if let Some(issuer) = issuer {
            edit.set(Provider::issuer, issuer);
        }
        if let Some(client_id) = client_id {
            edit.set(Provider::client_id, client_id);
        }
        change.write(edit, secret);
        Ok(())
    });
    let committed = edit.await?;
    tracing::info!(provider = %committed.id, user = %caller.user, "identity provider changed");
    Ok(committed)
}

/// Deletes a provider. Its users stay.
pub async fn delete(app: &App, caller: &Caller, name: &str) -> Result<Id<Provider>, Problem> {
    check_change(caller)?;
    let provider = find(app, name)?;
    app.replica.delete(provider.id(), caller.author()).await?;
    tracing::info!(provider = %provider.id(), user = %caller.user, "identity provider deleted");
    Ok(provider.id())
}

/// Creates a SCIM token of a provider, and returns its secret.
pub async fn add_token(
    app: &App,
    caller: &Caller,
    provider: &str,
    label: String,
) -> Result<(String, Committed<Provider>), Problem> {
    check_change(caller)?;
    let provider = find(app, provider)?;
    let invalid = |detail| Err(Problem::new(Code::InvalidValue, detail).of_field("label"));
    names::check_label(&label)?;
    if provider.scim_tokens.values().any(|taken| *taken == label) {
        return invalid(format!("another token has the label {label}: choose another one"));
    }
    if provider.scim_tokens.len() >= MAX_TOKENS {
        return invalid(format!("there are {MAX_TOKENS} tokens: delete one first"));
    }
    let random: [u8; 32] = rand::random();
    let secret = format!("{TOKEN_PREFIX}{}", BASE64_URL_SAFE_NO_PAD.encode(random));
    let hash = token_hash(&secret);
    let edit = app.replica.edit(provider.id(), caller.author(), move |edit| {
        edit.put(Provider::scim_tokens, &hash, label);
        Ok(())
    });
    let committed = edit.await?;
    tracing::info!(provider = %committed.id, user = %caller.user, "SCIM token created");
    // The provider's first request may reach another server.
    app.cluster.spread(&committed.token()).await;
    Ok((secret, committed))
}

/// Deletes the SCIM tokens of a provider that have this label.
pub async fn delete_token(
    app: &App,
    caller: &Caller,
    provider: &str,
    label: &str,
) -> Result<Committed<Provider>, Problem> {
    check_change(caller)?;
    let provider = find(app, provider)?;
    let tokens = provider.scim_tokens.iter().filter(|(_, named)| **named == label);
    let hashes: Vec<_> = tokens.map(|(hash, _)| hash.clone()).collect();
    if hashes.is_empty() {
        return Err(Problem::not_found("token", label));
    }
    let edit = app.replica.edit(provider.id(), caller.author(), move |edit| {
        hashes.iter().for_each(|hash| edit.remove_entry(Provider::scim_tokens, hash));
        Ok(())
    });
    let committed = edit.await?;
    tracing::info!(provider = %committed.id, user = %caller.user, "SCIM token deleted");
    Ok(committed)
}

/// Returns the provider that a SCIM token belongs to.
pub fn by_token(app: &App, token: &str) -> Option<Doc<Provider>> {
    let hash = token_hash(token);
    app.replica
        .list::<Provider>()
        .into_iter()
        .find(|provider| provider.scim_tokens.contains_key(&hash))
}

/// Returns the form in which a provider's document stores a token.
fn token_hash(token: &str) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(Sha256::digest(token))
}

/// Returns an error if a request changes what cannot change, or names an unusable issuer or client.
async fn check_changes(
    app: &App,
    provider: &Doc<Provider>,
    wanted: &ChangeProvider,
) -> Result<(), Problem> {
    if wanted.name.as_ref().is_some_and(|name| *name != provider.name) {
        return invalid(
            "name",
            "the name cannot change: add another provider, and link the accounts",
        );
    }
    let labels = BTreeSet::from_iter(provider.scim_tokens.values());
    if wanted.scim_tokens.as_ref().is_some_and(|wanted| BTreeSet::from_iter(wanted) != labels) {
        let detail =
            "this request cannot change tokens: use `knot provider add-token` or `delete-token`";
        return invalid("scim_tokens", detail);
    }
    let issuer = wanted.issuer.as_ref().unwrap_or(&provider.issuer);
    let client_id = wanted.client_id.as_ref().unwrap_or(&provider.client_id);
    if (issuer, client_id) == (&provider.issuer, &provider.client_id) {
        return Ok(());
    }
    // Otherwise a mistyped issuer would receive the secret of the old one.
    let keeps_secret =
        wanted.settings.client_secret.is_none() && !provider.client_secret.is_empty();
    if keeps_secret && !issuer.is_empty() && *issuer != provider.issuer {
        return invalid(
            "client_secret",
            "a new issuer does not get the stored secret: enter it again",
        );
    }
    check_registration(app, provider.id(), issuer, client_id).await
}

/// Returns an error unless the issuer and the client id are both empty, or the issuer responds.
async fn check_registration(
    app: &App,
    provider: Id<Provider>,
    issuer: &str,
    client_id: &str,
) -> Result<(), Problem> {
    if issuer.is_empty() && client_id.is_empty() {
        return Ok(());
    }
    if client_id.is_empty() || client_id.len() > MAX_SETTING_LEN {
        return invalid("client_id", "invalid client id: enter the one that the provider shows");
    }
    if !is_valid_issuer(issuer) {
        return invalid("issuer", "invalid issuer: expected a URL that begins with https://");
    }
    match app.openid.check(provider, issuer).await {
        Err(OpenIdError::Provider(cause)) => invalid(
            "issuer",
            &format!("cannot read the issuer's configuration: {cause}; check the URL"),
        ),
        checked => checked.map_err(problem),
    }
}

/// Returns whether an issuer is a URL with HTTPS, or one on this machine.
fn is_valid_issuer(issuer: &str) -> bool {
    let is_valid = Url::parse(issuer).is_ok_and(|url| {
        let host = url.host_str().unwrap_or_default();
        let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
        let is_here = host == "localhost" || address.is_ok_and(|address| address.is_loopback());
        (url.scheme() == "https" || (url.scheme() == "http" && is_here))
            && url.query().is_none()
            && url.fragment().is_none()
    });
    is_valid && issuer.len() <= MAX_SETTING_LEN
}

fn invalid(field: &str, detail: &str) -> Result<(), Problem> {
    Err(Problem::new(Code::InvalidValue, detail).of_field(field))
}

/// Checked changes to a provider.
struct Change {
    wanted: EditProvider,
    /// The roles as documents store them.
    roles: Option<BTreeSet<String>>,
    roles_before: Option<BTreeSet<String>>,
}

impl Change {
    fn check(app: &App, wanted: EditProvider) -> Result<Self, Problem> {
        for (field, value) in [
            ("client_secret", &wanted.client_secret),
            ("id_claim", &wanted.id_claim),
            ("groups_claim", &wanted.groups_claim),
        ] {
            let is_missing = field == "id_claim" && value.as_ref().is_some_and(String::is_empty);
            if is_missing || value.as_ref().is_some_and(|value| value.len() > MAX_SETTING_LEN) {
                let detail = format!("invalid value: expected at most {MAX_SETTING_LEN} bytes");
                return Err(Problem::new(Code::InvalidValue, detail).of_field(field));
            }
        }
        let audiences = wanted.audiences.as_deref().unwrap_or_default();
        let is_valid = |id: &String| (1..=MAX_SETTING_LEN).contains(&id.len());
        if audiences.len() > MAX_AUDIENCES || !audiences.iter().all(is_valid) {
            let detail = format!(
                "invalid audiences: expected at most {MAX_AUDIENCES}, each of 1 to {MAX_SETTING_LEN} bytes"
            );
            return Err(Problem::new(Code::InvalidValue, detail).of_field("audiences"));
        }
        let roles = wanted.roles.as_ref().map(|names| {
            let found: Result<BTreeSet<_>, _> =
                names.iter().map(|name| roles::find(app, name)).collect();
            found.map_err(|problem: Problem| problem.of_field("roles"))
        });
        let roles_before =
            wanted.roles_before.as_deref().map(|names| roles::find_existing(app, names));
        Ok(Self { roles: roles.transpose()?, roles_before, wanted })
    }

    /// Returns the sealed client secret; `None` if it stays as it is.
    fn seal(
        &self,
        app: &App,
        provider: Id<Provider>,
        stored: Option<Sealed>,
    ) -> Result<Option<Sealed>, Problem> {
        match self.wanted.client_secret.as_deref() {
            None => Ok(None),
            Some("") => Ok(Some(Sealed::default())),
            Some(secret) => {
                seal_if_changed(app, secret_location(provider), secret, stored).map(Some)
            }
        }
    }

    fn write(self, edit: &mut Edit<'_, Provider>, secret: Option<Sealed>) {
        let EditProvider {
            id_claim,
            groups_claim,
            audiences,
            audiences_before,
            new_users,
            second_factor,
            ..
        } = self.wanted;
        if let Some(secret) = secret {
            edit.set(Provider::client_secret, secret);
        }
        if let Some(claim) = id_claim {
            edit.set(Provider::id_claim, claim);
        }
        if let Some(claim) = groups_claim {
            edit.set(Provider::groups_claim, claim);
        }
        if let Some(audiences) = audiences {
            let before = audiences_before.map(BTreeSet::from_iter);
            let audiences =
                list::merged(&edit.audiences, before.as_ref(), BTreeSet::from_iter(audiences));
            for id in edit.audiences.clone().difference(&audiences) {
                edit.remove(Provider::audiences, id);
            }
            audiences.iter().for_each(|id| edit.insert(Provider::audiences, id));
        }
        let trust =
            [(ProviderTrust::NewUsers, new_users), (ProviderTrust::SecondFactor, second_factor)];
        for (trust, wanted) in trust {
            match wanted {
                Some(true) => edit.insert(Provider::trusted_with, &trust),
                Some(false) => edit.remove(Provider::trusted_with, &trust),
                None => {}
            }
        }
        if let Some(roles) = self.roles {
            let roles = list::merged(&edit.roles, self.roles_before.as_ref(), roles);
            // A new provider has the default role in this edit only.
            let before = edit.roles.clone().into_iter().chain([DEFAULT_ROLE.to_owned()]);
            for role in before.filter(|role| !roles.contains(role)).collect::<Vec<_>>() {
                edit.remove(Provider::roles, &role);
            }
            roles.iter().for_each(|role| edit.insert(Provider::roles, role));
        }
    }
}
