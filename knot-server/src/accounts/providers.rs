//! Finds identity providers, and decides who may change them.

use std::collections::BTreeSet;

use axum::response::IntoResponse as _;
use knot_core::{model, replica::Doc};

use crate::{
    access::{
        Caller,
        permissions::{self, Action},
    },
    app::App,
    auth::{openid::OpenIdError, roles::Permissions},
    problem::{Code, Problem},
};

/// The path to which providers return users.
pub(crate) const CALLBACK: &str = "/sign-in/callback";

/// Returns the names of the providers that sign users in, sorted.
pub(crate) fn for_sign_in(app: &App) -> Vec<String> {
    let providers = app.replica.list::<model::Provider>();
    let signing_in = providers.iter().filter(|provider| !provider.issuer.is_empty());
    let names: BTreeSet<_> = signing_in.map(|provider| provider.name.clone()).collect();
    names.into_iter().collect()
}

/// Returns the provider with this name.
pub(crate) fn find(app: &App, name: &str) -> Result<Doc<model::Provider>, Problem> {
    let mut providers = app.replica.list::<model::Provider>();
    providers.retain(|provider| provider.name == name);
    providers.sort_by_key(Doc::id);
    let first = providers.into_iter().next();
    first.ok_or_else(|| Problem::not_found("identity provider", name))
}

/// Returns an error unless the caller may change identity providers.
pub(crate) fn check_change(caller: &Caller) -> Result<(), Problem> {
    permissions::check(caller, Action::Users)?;
    permissions::check_all(caller, Permissions::all(), "change the identity providers")
}

/// Returns the problem for a provider that could not sign a user in.
pub(crate) fn problem(error: OpenIdError) -> Problem {
    let code = match error {
        OpenIdError::Busy => Code::Busy,
        OpenIdError::Provider(_) | OpenIdError::NoId(_) => Code::UpstreamFailed,
        OpenIdError::NotConfirmed(_) => Code::InvalidCredentials,
    };
    Problem::new(code, error.to_string())
}
