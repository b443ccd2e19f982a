//! The causality token of a list of secrets.

use knot_core::{model, replica::CausalityToken};
use knot_facts::secrets::Holder;
use knot_server_http::http::causality::recent;
use knot_server_state::app::App;

/// Returns the token for a list of the secrets of a user or a template.
pub fn token(app: &App, holder: Holder) -> CausalityToken {
    recent::<model::Secret>(&app.replica, |id| {
        app.replica.get(id).is_some_and(|secret| Holder::of(&secret) == Some(holder))
    })
}
