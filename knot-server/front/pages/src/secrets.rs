//! The page with a user's settings for git and secrets, and the consent on the page of a space.

use std::collections::BTreeSet;

use askama::Template;
use axum::{
    extract::State,
    response::{IntoResponse as _, Response},
};
use knot_api::{ConsentState, Secret, SecretKind, SpaceConsent};
use knot_core::{
    model::{Space, User},
    replica::Doc,
};
use knot_facts::{guests, indexes::repositories_of, secrets::Holder};
use knot_server_http::{html::html, http::causality::document_token};
use knot_server_rules::secrets::{self, consent};
use knot_server_state::{
    access::{
        Caller,
        lookup::own_account,
        permissions::{self, SpaceAction},
    },
    app::App,
};
use knot_server_views as api;
use knot_templates::template_file::notation::is_sealed;

use super::{Chrome, visitor::Visitor};

/// The secrets of a user or a template, as `secret_list.html` shows them.
pub(super) struct SecretList {
    /// The path of the list in the API.
    pub(super) path: String,
    pub(super) secrets: Vec<Secret>,
    pub(super) may_change: bool,
    /// The scopes that the forms suggest.
    pub(super) scopes: BTreeSet<String>,
}

/// The words for one kind of secret.
pub(super) struct KindText {
    pub(super) kind: SecretKind,
    pub(super) label: &'static str,
    pub(super) icon: &'static str,
}

impl SecretList {
    /// Returns all kinds, in the order of the page.
    pub(super) fn kinds(&self) -> [KindText; 4] {
        [SecretKind::Token, SecretKind::SshKey, SecretKind::Variable, SecretKind::Registry]
            .map(|kind| self.text(&kind))
    }

    pub(super) fn text(&self, kind: &SecretKind) -> KindText {
        let (label, icon) = match kind {
            SecretKind::Token => ("git token", "lock"),
            SecretKind::SshKey => ("SSH key", "key"),
            SecretKind::Variable => ("variable", "variable"),
            SecretKind::Registry => ("registry login", "space"),
        };
        KindText { kind: *kind, label, icon }
    }
}

/// `/account/secrets`: the git identity, dotfiles and secrets of the signed-in user.
#[derive(Template)]
#[template(path = "secrets.html")]
struct SecretsPage {
    chrome: Chrome,
    user: Doc<User>,
    /// The name and the address that apply if the user sets none.
    defaults: (String, String),
    list: SecretList,
}

pub(super) async fn page(State(app): State<App>, visitor: Visitor) -> Response {
    let user = match own_account(&app, &visitor.caller) {
        Ok(user) => user,
        Err(problem) => return visitor.show_problem(problem),
    };
    let (Visitor { caller, chrome }, holder) = (visitor, Holder::User(user.id()));
    let mut token = document_token(&user);
    token.extend(&api::secrets::token(&app, holder));
    let unset = User { git_name: String::new(), git_email: String::new(), ..(*user).clone() };
    let defaults = (unset.author_name(), unset.author_email());
    let (path, secrets) =
        (knot_api::routes::LIST_SECRETS.at([]).unescaped_path(), secrets::list(&app, holder));
    let scopes = repositories_of(&app.replica, caller.user).into_iter().collect();
    let list = SecretList { path, secrets, may_change: true, scopes };
    caller.answer(html(&SecretsPage { chrome, user, defaults, list }), &token).into_response()
}

/// The notice that a space lacks its owner's consent, or has it although others can use the space.
#[derive(Template)]
#[template(path = "space_consent.html")]
struct ConsentBanner {
    /// The id of the space.
    space: String,
    consent: SpaceConsent,
    is_shared: bool,
    was_given_away: bool,
    /// Whether the caller owns the space, and it is [apart](Space::is_apart).
    is_apart: bool,
    /// The names of the secret parameters.
    parameters: Vec<String>,
    /// Whether guests wait for a restart, which the caller may request.
    offers_restart: bool,
}

/// Returns the HTML of the notice about a space's consent. It is hidden unless the caller owns the
/// space, and the consent decides something. A second notice offers the restart that guests wait for.
pub(crate) fn consent_banner(app: &App, caller: &Caller, space: &Doc<Space>) -> String {
    let status = knot_facts::status::of(&app.replica, space.id(), space.placement.server);
    let secret = space.parameters.iter().filter(|(_, value)| is_sealed(value));
    let banner = ConsentBanner {
        is_apart: space.is_apart() && space.owner() == caller.user,
        parameters: secret.map(|(name, _)| name.clone()).collect(),
        offers_restart: status.is_some_and(|status| guests::awaits_restart(space, &status))
            && permissions::may(caller, space, SpaceAction::Run),
        space: space.id().to_string(),
        consent: consent::show(app, caller, space),
        is_shared: space.shared_with().next().is_some(),
        was_given_away: space.ownership.term > 1,
    };
    let rendered = banner.render();
    rendered.inspect_err(|error| tracing::error!(%error, "cannot render page")).unwrap_or_default()
}
