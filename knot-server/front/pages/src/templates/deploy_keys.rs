//! The tab of a template with its deploy keys.

use askama::Template;
use axum::{
    extract::State,
    response::{IntoResponse as _, Response},
};
use knot_api::SecretKind;
use knot_facts::secrets::Holder;
use knot_server_http::{html::html, http::causality::document_token};
use knot_server_rules::secrets;
use knot_server_state::{access::permissions, app::App};
use knot_server_views as api;

use super::{SavedTemplate, Tab, saved};
use crate::{Chrome, secrets::SecretList};

/// `/templates/{id}/secrets`: the secrets that all users of the template can use.
#[derive(Template)]
#[template(path = "template_secrets.html")]
struct DeployKeysPage {
    chrome: Chrome,
    saved: SavedTemplate,
    list: SecretList,
}

pub(crate) async fn page(State(app): State<App>, tab: Tab) -> Response {
    let Tab { visitor, template, shown, members } = tab;
    let holder = Holder::Template(template.id());
    let list = SecretList {
        path: knot_api::routes::LIST_DEPLOY_KEYS.at([&template.id().to_string()]).unescaped_path(),
        secrets: secrets::list(&app, holder),
        may_change: permissions::may_write_templates(&visitor.caller),
        scopes: template.repositories.iter().filter(|prefix| *prefix != "*").cloned().collect(),
    };
    let mut token = document_token(&template);
    token.extend(&api::secrets::token(&app, holder));
    let page = DeployKeysPage { chrome: visitor.chrome, saved: saved(shown, &members), list };
    visitor.caller.answer(html(&page), &token).into_response()
}
