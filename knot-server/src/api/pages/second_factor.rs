//! The page on which users set up an authenticator app.

use axum::{
    extract::State,
    http::Uri,
    response::{IntoResponse as _, Response},
};
use knot_core::replica::CausalityToken;

use super::Visitor;
use crate::{
    access::{App, Problem, auth::Authenticator, lookup::own_account},
    api::account::second_factor::check_may_set_up,
    pages::{QrImage, SecondFactorPage, html},
};

pub(super) async fn page(State(app): State<App>, visitor: Visitor) -> Response {
    let user = own_account(&app, &visitor.caller);
    let user = match user.and_then(|user| check_may_set_up(&visitor.caller, &user).map(|()| user)) {
        Ok(user) => user,
        Err(problem) => return visitor.show_problem(problem),
    };
    let authenticator = Authenticator::new();
    let Some(image) = QrImage::new(&authenticator.url(&user.name, &host(&app))) else {
        tracing::error!(user = %user.id(), "the address of an authenticator app is too long");
        return visitor.show_problem(Problem::internal());
    };
    let Visitor { caller, chrome } = visitor;
    let page = html(&SecondFactorPage { chrome, secret: authenticator.secret(), image });
    caller.answer(page, &CausalityToken::new()).into_response()
}

/// Returns the host name of this server. It tells the clusters in an authenticator app apart.
fn host(app: &App) -> String {
    let address = app.address().parse::<Uri>().ok();
    let host = address.as_ref().and_then(Uri::host);
    // The brackets of an IPv6 address would have to be escaped.
    host.filter(|host| !host.starts_with('[')).unwrap_or("knot").to_owned()
}
