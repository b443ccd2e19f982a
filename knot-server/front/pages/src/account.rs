//! The page of the user's own account.

use askama::Template;
use axum::{
    extract::State,
    response::{IntoResponse as _, Response},
};
use knot_api::{Credentials, ResourceUsage, User};
use knot_core::model::Token;
use knot_facts::confinement::obstacle;
use knot_server_http::{
    html::html_with_values,
    http::causality::{document_token, recent},
};
use knot_server_rules::accounts::passkeys;
use knot_server_state::{
    access::{
        Caller,
        lookup::{own_account, template_names},
        permissions::may_use_template,
    },
    app::App,
};
use knot_server_views::{
    limits,
    users::{credentials, to_api},
};

use super::{Chrome, visitor::Visitor};

/// `/account`: the password, keys, API tokens and sessions of the signed-in user.
#[derive(Template)]
#[template(path = "account.html")]
pub struct AccountPage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The user.
    pub user: User,
    /// What the user's spaces use of each resource, and how much they may.
    pub usage: Vec<ResourceUsage>,
    /// Everything that the user can sign in with, except the password.
    pub credentials: Credentials,
    /// Whether the user has a password. Users of an identity provider usually have none.
    pub has_password: bool,
    /// Whether browsers can use passkeys at this server's address.
    pub passkeys: bool,
    /// The permissions that the user can give an API token or a key.
    pub scopes: Vec<String>,
}

impl AccountPage {
    fn has_working_passkey(&self) -> bool {
        self.credentials.passkeys.iter().any(|passkey| !passkey.expired)
    }
}

pub(super) async fn page(State(app): State<App>, visitor: Visitor) -> Response {
    let user = match own_account(&app, &visitor.caller) {
        Ok(user) => user,
        Err(problem) => return visitor.show_problem(problem),
    };
    let Visitor { caller, chrome } = visitor;
    let scopes = caller.permissions.iter().map(|permission| permission.as_str().to_owned());
    let page = AccountPage {
        chrome,
        user: to_api(&app, &user),
        usage: limits::of(&app, &user).usage,
        credentials: credentials::show(&app, &caller, &user),
        has_password: user.password().is_some(),
        passkeys: passkeys::are_possible(&app),
        scopes: scopes.collect(),
    };
    let page = html_with_values(
        &page,
        &[("address", &app.address()), ("templates", &confining_templates(&app, &caller))],
    );
    let mut token = document_token(&user);
    token.extend(&recent::<Token>(&app.replica, |_| true));
    caller.answer(page, &token).into_response()
}

/// Returns the ids and names of the templates that a caller can give a confined token.
fn confining_templates(app: &App, caller: &Caller) -> Vec<(String, String)> {
    let (mut templates, names) = template_names(app);
    templates
        .retain(|one| !one.retired && may_use_template(caller, one) && obstacle(one).is_none());
    templates.sort_by(|a, b| a.name.cmp(&b.name));
    let name = |id| names.of(id).unwrap_or_default().to_owned();
    templates.iter().map(|one| (one.id().to_string(), name(one.id().uuid()))).collect()
}
