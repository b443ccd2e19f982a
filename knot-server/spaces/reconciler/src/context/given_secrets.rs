//! The secret values that each generation of a space was given. The home masks them in all output that
//! it stores or sends, because more users can read that than may use the secrets.

use knot_core::{
    generation::Generation,
    id::Id,
    model::{SecretKind, Space},
    replica::Doc,
    secrets::SecretLocation,
};
use knot_facts::{
    mask::Mask,
    resolved_template::{ResolvedTemplate, secret_values},
    secrets::granted_values,
};
use serde::{Deserialize, Serialize};

use super::outbound;
use crate::context::Context;

/// The values at the time of a start. They may be replaced or withheld later, while a log still has them.
#[derive(Default, Serialize, Deserialize)]
struct Given {
    /// Those in the environment, and in the template's scripts.
    variables: Vec<String>,
    /// Those that programs could ask for.
    tokens: Vec<String>,
}

fn location(space: Id<Space>) -> SecretLocation<'static> {
    SecretLocation { doc: space.into(), field: "given" }
}

/// Returns the values that a start would put into the environment and the scripts now.
fn variables(context: &Context, space: &Doc<Space>, template: &ResolvedTemplate) -> Vec<String> {
    let keyring = context.net.keyring();
    let mut variables = granted_values(keyring, space, SecretKind::Variable);
    variables.extend(secret_values(keyring, space, template));
    variables
}

fn load(context: &Context, space: Id<Space>, generation: Generation) -> Given {
    let stored = context.logs.secrets(space.uuid(), generation);
    let opened =
        stored.and_then(|sealed| context.net.keyring().open(location(space), &sealed).ok());
    opened.and_then(|json| serde_json::from_slice(json.expose()).ok()).unwrap_or_default()
}

/// Returns whether a generation has a value that a start would no longer get.
pub(crate) fn has_withdrawn(
    context: &Context,
    space: &Doc<Space>,
    template: &ResolvedTemplate,
    generation: Generation,
) -> bool {
    let now = variables(context, space, template);
    load(context, space.id(), generation).variables.iter().any(|value| !now.contains(value))
}

/// Stores the values that a starting generation gets, sealed, next to its logs.
pub(crate) fn remember(
    context: &Context,
    space: &Doc<Space>,
    template: &ResolvedTemplate,
    generation: Generation,
) {
    let keyring = context.net.keyring();
    let variables = variables(context, space, template);
    let mut tokens = granted_values(keyring, space, SecretKind::Token);
    // A confined space could test its guesses with the mask.
    if space.confined_to.is_none() && !template.limits_outgoing() {
        tokens.extend(outbound::secrets(&context.engines.outbound()));
    }
    if variables.is_empty() && tokens.is_empty() {
        return;
    }
    let json = serde_json::to_vec(&Given { variables, tokens }).unwrap_or_default();
    match keyring.seal(location(space.id()), &json) {
        Ok(sealed) => context.logs.store_secrets(space.id().uuid(), generation, &sealed),
        Err(error) => tracing::warn!(space = %space.id(), %error, "cannot store what to mask"),
    }
}

/// Returns the mask for the output of a generation.
pub(crate) fn mask(context: &Context, space: Id<Space>, generation: Generation) -> Mask {
    let (keyring, mut mask) = (context.net.keyring(), Mask::default());
    let Given { variables, mut tokens } = load(context, space, generation);
    variables.iter().for_each(|value| mask.add_pieces(value));
    // A token may have been added since, and an older release stored nothing.
    if let Some(space) = context.replica.get(space).or_else(|| context.replica.deleted(space)) {
        for kind in [SecretKind::Token, SecretKind::Variable] {
            tokens.extend(granted_values(keyring, &space, kind));
        }
    }
    tokens.iter().for_each(|value| mask.add_whole(value));
    mask
}
