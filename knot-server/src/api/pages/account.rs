//! The page of the caller's own account.

use axum::{
    extract::State,
    response::{IntoResponse as _, Response},
};
use knot_core::model::Token;

use super::Visitor;
use crate::{
    access::{App, lookup::own_account, passkeys},
    api::{
        causality::{document_token, recent},
        limits,
        users::{credentials, to_api},
    },
    pages::{AccountPage, html},
};

pub(super) async fn page(State(app): State<App>, visitor: Visitor) -> Response {
    let user = match own_account(&app, &visitor.caller) {
        Ok(user) => user,
        Err(problem) => return visitor.show_problem(problem),
    };
    let Visitor { caller, chrome } = visitor;
    let scopes = caller.permissions.iter().map(|permission| permission.as_str().to_owned());
    let page = html(&AccountPage {
        chrome,
        user: to_api(&app, &user),
        usage: limits::of(&app, &user).usage,
        credentials: credentials::show(&app, &caller, &user),
        has_password: user.password().is_some(),
        passkeys: passkeys::are_possible(&app),
        scopes: scopes.collect(),
    });
    let mut token = document_token(&user);
    token.extend(&recent::<Token>(&app.replica, |_| true));
    caller.answer(page, &token).into_response()
}
