//! Reads what earlier releases have left: credentials, which users hold, and templates from their starters.

use knot_core::{
    id::Id,
    model::{Template, Token, User},
};
use uuid::Uuid;

/// Decodes the payload of an API token of release `0fe145f`, which knew neither resets nor second factors: two ids and
/// 16 random bytes.
pub(crate) fn first_token(payload: &[u8]) -> Option<(Id<Token>, Id<User>)> {
    let (token, rest) = payload.split_first_chunk::<16>()?;
    let (user, random) = rest.split_first_chunk::<16>()?;
    let (token, user) = (Uuid::from_bytes(*token), Uuid::from_bytes(*user));
    (random.len() == 16).then(|| (Id::from_uuid(token), Id::from_uuid(user)))
}

/// Returns the port of the editor in a template from the starter `code-server` of releases up to 0.4, which had no
/// `private_ports`. That editor has a terminal, and no password.
pub(crate) fn port_of_starters_editor(template: &Template) -> Option<u16> {
    const SCRIPT: &str =
        "exec ~/.editor/node_modules/.bin/code-server --auth none --bind-addr 127.0.0.1:8080 ";
    template.command.last()?.starts_with(SCRIPT).then_some(8080)
}
