//! Identity providers, without their secrets.

use std::collections::BTreeSet;

use knot_api::Provider;
use knot_core::{
    model::{self, ProviderTrust, Server},
    replica::Doc,
};
use knot_server_rules::accounts::providers::{self, SCIM_PATH};
use knot_server_state::{app::App, auth::roles::role_names};

/// Returns all identity providers, sorted by name.
pub fn all(app: &App) -> Vec<Provider> {
    let mut providers = app.replica.list::<model::Provider>();
    providers.sort_by(|a, b| (&a.name, a.id()).cmp(&(&b.name, b.id())));
    providers.iter().map(|provider| show(app, provider)).collect()
}

/// Returns a provider in the API's form.
pub fn show(app: &App, provider: &Doc<model::Provider>) -> Provider {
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
        audiences: provider.audiences.iter().cloned().collect(),
        new_users: provider.trusted_with.contains(&ProviderTrust::NewUsers),
        second_factor: provider.trusted_with.contains(&ProviderTrust::SecondFactor),
        roles: role_names(&app.replica, &provider.roles),
        scim_tokens: labels.into_iter().collect(),
        redirect_uris: redirect_uris.into_iter().collect(),
        scim_url: format!("{}{}", app.address(), SCIM_PATH),
    }
}
