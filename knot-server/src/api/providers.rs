//! Identity providers: other systems that sign users in or manage their accounts.
//!
//! A provider can become each of its users, and give them its roles. So only those who may do
//! everything can change the list.

pub(super) mod tokens;
pub(super) mod users;

use std::{collections::BTreeSet, net::IpAddr};

use axum::{Json, extract::State, http::StatusCode, response::Response};
use knot_api::{AddProvider, EditProvider, Provider, Providers};
use knot_core::{
    id::Id,
    model::{self, ProviderTrust, Server},
    replica::{Committed, Doc},
    schema::Edit,
    secrets::Sealed,
};
use reqwest::Url;

use crate::{
    access::{
        Caller,
        permissions::{self, Action},
    },
    accounts::{
        provider_accounts::secret_location,
        providers::{self, check_change, find},
        roles,
        users::DEFAULT_ROLE,
    },
    app::{App, seal::seal_if_changed},
    auth::{
        openid::{OpenIdError, Registration},
        roles::role_names,
    },
    http::{
        body::Body,
        causality::{WithToken, recent, tombstone_token},
        extract::PathParam,
        list::ListQuery,
    },
    names,
    problem::{Code, Problem},
    scim,
};

type ProviderResult<T = Json<Provider>> = Result<WithToken<T>, Problem>;

/// Maximum length of an address, a client id, a client secret or the name of a claim, in bytes.
const MAX_SETTING_LEN: usize = 2_000;

/// Lists the identity providers. Requires the permission `users`.
#[utoipa::path(
    get, path = "/providers", tag = "providers", responses((status = 200, body = Providers))
)]
pub(super) async fn list(
    State(app): State<App>,
    caller: Caller,
    query: ListQuery,
) -> Result<WithToken<Response>, Problem> {
    permissions::check(&caller, Action::Users)?;
    let providers = all(&app);
    query.answer(
        &caller,
        &Providers { providers },
        &recent::<model::Provider>(&app.replica, |_| true),
    )
}

/// Returns all identity providers, sorted by name.
pub(crate) fn all(app: &App) -> Vec<Provider> {
    let mut providers = app.replica.list::<model::Provider>();
    providers.sort_by(|a, b| (&a.name, a.id()).cmp(&(&b.name, b.id())));
    providers.iter().map(|provider| show(app, provider)).collect()
}

/// Adds an identity provider. Requires all permissions.
#[utoipa::path(
    post, path = "/providers", tag = "providers", request_body = AddProvider,
    responses((status = 201, body = Provider))
)]
pub(super) async fn add(
    State(app): State<App>,
    caller: Caller,
    Body(AddProvider { name, issuer, client_id, settings }): Body<AddProvider>,
) -> ProviderResult<(StatusCode, Json<Provider>)> {
    check_change(&caller)?;
    names::check(&name).map_err(|problem| problem.of_field("name"))?;
    check_issuer(&issuer, &client_id)?;
    let change = Change::check(&app, settings)?;
    let id_of = |incarnation| model::Provider::id_of(&name, incarnation);
    let id = names::natural_id(&app.replica, id_of);
    if !issuer.is_empty() {
        let registration = Registration {
            provider: id,
            issuer: issuer.clone(),
            client_id: client_id.clone(),
            client_secret: None,
            id_claim: String::new(),
            groups_claim: String::new(),
        };
        let checked = app.openid.check(&registration).await;
        checked.map_err(|error| match error {
            OpenIdError::Provider(cause) => {
                let detail =
                    format!("cannot read the issuer's configuration: {cause}; check the URL");
                Problem::new(Code::InvalidValue, detail).of_field("issuer")
            }
            error => providers::problem(error),
        })?;
    }
    let _guard = app.names.lock().await;
    if find(&app, &name).is_ok() {
        let detail = format!("the identity provider {name} already exists: choose another name");
        return Err(Problem::new(Code::NameTaken, detail).of_field("name"));
    }
    let secret = change.seal(&app, id, None)?;
    let put = app.replica.put::<model::Provider, _>(id, caller.author(), move |edit| {
        edit.set(model::Provider::name, name);
        edit.set(model::Provider::issuer, issuer);
        edit.set(model::Provider::client_id, client_id);
        edit.set(model::Provider::id_claim, "sub".to_owned());
        edit.insert(model::Provider::roles, &DEFAULT_ROLE.to_owned());
        change.write(edit, secret);
        Ok(())
    });
    let committed = put.await?;
    tracing::info!(provider = %committed.id, user = %caller.user, "identity provider added");
    answer(&app, &caller, &committed, |provider| (StatusCode::CREATED, Json(provider)))
}

/// Changes an identity provider. Requires all permissions.
///
/// The name, the issuer and the client id never change: add another provider instead.
#[utoipa::path(
    patch, path = "/providers/{provider}", tag = "providers", request_body = EditProvider,
    responses((status = 200, body = Provider)),
    params(("provider" = String, Path, description = "The provider's name."))
)]
pub(super) async fn edit(
    State(app): State<App>,
    caller: Caller,
    PathParam(name): PathParam,
    Body(wanted): Body<EditProvider>,
) -> ProviderResult {
    check_change(&caller)?;
    let provider = find(&app, &name)?;
    let change = Change::check(&app, wanted)?;
    let secret = change.seal(&app, provider.id(), Some(provider.client_secret.clone()))?;
    let edit = app.replica.edit(provider.id(), caller.author(), move |edit| {
        change.write(edit, secret);
        Ok(())
    });
    let committed = edit.await?;
    tracing::info!(provider = %committed.id, user = %caller.user, "identity provider changed");
    answer(&app, &caller, &committed, Json)
}

/// Deletes an identity provider. Requires all permissions.
///
/// Its users stay, with their spaces and other credentials. They can no longer sign in there.
#[utoipa::path(
    delete, path = "/providers/{provider}", tag = "providers", responses((status = 204)),
    params(("provider" = String, Path, description = "The provider's name."))
)]
pub(super) async fn delete(
    State(app): State<App>,
    caller: Caller,
    PathParam(name): PathParam,
) -> ProviderResult<StatusCode> {
    check_change(&caller)?;
    let provider = find(&app, &name)?;
    app.replica.delete(provider.id(), caller.author()).await?;
    tracing::info!(provider = %provider.id(), user = %caller.user, "identity provider deleted");
    Ok(caller.answer(StatusCode::NO_CONTENT, &tombstone_token(provider.id().into())))
}

/// Returns an error unless the issuer is a URL with HTTPS, or one on this machine.
fn check_issuer(issuer: &str, client_id: &str) -> Result<(), Problem> {
    if issuer.is_empty() && client_id.is_empty() {
        return Ok(());
    }
    let invalid =
        |field: &str, detail: &str| Err(Problem::new(Code::InvalidValue, detail).of_field(field));
    if client_id.is_empty() || client_id.len() > MAX_SETTING_LEN {
        return invalid("client_id", "invalid client id: enter the one that the provider shows");
    }
    let is_valid = Url::parse(issuer).is_ok_and(|url| {
        let host = url.host_str().unwrap_or_default();
        let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
        let is_here = host == "localhost" || address.is_ok_and(|address| address.is_loopback());
        (url.scheme() == "https" || (url.scheme() == "http" && is_here))
            && url.query().is_none()
            && url.fragment().is_none()
    });
    if is_valid && issuer.len() <= MAX_SETTING_LEN {
        return Ok(());
    }
    invalid("issuer", "invalid issuer: expected a URL that begins with https://")
}

/// Checked changes to a provider.
struct Change {
    wanted: EditProvider,
    /// The roles as documents store them.
    roles: Option<BTreeSet<String>>,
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
        let roles = wanted.roles.as_ref().map(|names| {
            let found: Result<BTreeSet<_>, _> =
                names.iter().map(|name| roles::find(app, name)).collect();
            found.map_err(|problem: Problem| problem.of_field("roles"))
        });
        Ok(Self { roles: roles.transpose()?, wanted })
    }

    /// Returns the sealed client secret; `None` if it stays as it is.
    fn seal(
        &self,
        app: &App,
        provider: Id<model::Provider>,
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

    fn write(self, edit: &mut Edit<'_, model::Provider>, secret: Option<Sealed>) {
        let EditProvider { id_claim, groups_claim, new_users, second_factor, .. } = self.wanted;
        if let Some(secret) = secret {
            edit.set(model::Provider::client_secret, secret);
        }
        if let Some(claim) = id_claim {
            edit.set(model::Provider::id_claim, claim);
        }
        if let Some(claim) = groups_claim {
            edit.set(model::Provider::groups_claim, claim);
        }
        let trust =
            [(ProviderTrust::NewUsers, new_users), (ProviderTrust::SecondFactor, second_factor)];
        for (trust, wanted) in trust {
            match wanted {
                Some(true) => edit.insert(model::Provider::trusted_with, &trust),
                Some(false) => edit.remove(model::Provider::trusted_with, &trust),
                None => {}
            }
        }
        if let Some(roles) = self.roles {
            // A new provider has the default role in this edit only.
            let before = edit.roles.clone().into_iter().chain([DEFAULT_ROLE.to_owned()]);
            for role in before.filter(|role| !roles.contains(role)).collect::<Vec<_>>() {
                edit.remove(model::Provider::roles, &role);
            }
            roles.iter().for_each(|role| edit.insert(model::Provider::roles, role));
        }
    }
}

/// Returns the response to a change of a provider.
fn answer<T>(
    app: &App,
    caller: &Caller,
    committed: &Committed<model::Provider>,
    body: impl FnOnce(Provider) -> T,
) -> ProviderResult<T>
where
    T: axum::response::IntoResponse,
{
    let provider = app.replica.get(committed.id).ok_or_else(Problem::internal)?;
    Ok(caller.answer(body(show(app, &provider)), &committed.token()))
}

fn show(app: &App, provider: &Doc<model::Provider>) -> Provider {
    let addresses: BTreeSet<_> = app
        .replica
        .list::<Server>()
        .iter()
        .filter(|server| !server.http.is_empty())
        .map(|server| format!("{}{}", server.http.trim_end_matches('/'), providers::CALLBACK))
        .collect();
    let redirect_uris = if provider.issuer.is_empty() { BTreeSet::new() } else { addresses };
    let labels: BTreeSet<_> = provider.scim_tokens.values().cloned().collect();
    Provider {
        name: provider.name.clone(),
        issuer: provider.issuer.clone(),
        client_id: provider.client_id.clone(),
        id_claim: provider.id_claim.clone(),
        groups_claim: provider.groups_claim.clone(),
        new_users: provider.trusted_with.contains(&ProviderTrust::NewUsers),
        second_factor: provider.trusted_with.contains(&ProviderTrust::SecondFactor),
        roles: role_names(&app.replica, &provider.roles),
        scim_tokens: labels.into_iter().collect(),
        redirect_uris: redirect_uris.into_iter().collect(),
        scim_url: format!("{}{}", app.address(), scim::PATH),
    }
}
